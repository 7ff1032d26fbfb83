/** Seeded changes to a group at a real server. Usage: node groups.js URL SEED [TOKEN] */

import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { Encryption, network } from 'srpnode'
import { Group, toHex } from '../examples/group.js'

const ROUNDS = 6
const [peers, seed, token] = process.argv.slice(2)
const clusterId = await Encryption.createClusterId('chat')
const [adminKeys, ...memberKeys] = await Promise.all(
  Array.from({ length: 4 }, () => Encryption.createKeyPair())
)
const address = { admin: toHex(adminKeys.publicKey), key: await Encryption.createId() }

let draws = 0
const draw = most => createHash('sha256').update(`${seed} ${draws++}`).digest()[0] % most

class Device {
  constructor(signingKeys) {
    this.signingKeys = signingKeys
    this.key = toHex(signingKeys.publicKey)
  }

  async start(how) {
    if (this.net) return
    this.net = await network({ clusterId, peers, token, signingKeys: this.signingKeys })
    this.group = await Group.join(this.net, address, how)
    this.group.addEventListener('error', ({ error }) => assert.fail(error))
  }

  async stop() {
    await this.net?.close()
    this.net = null
  }

  get texts() {
    return this.group.lines.map(String)
  }

  async until(isMet) {
    while (!isMet(this.group)) {
      await new Promise(resolve => this.group.addEventListener('change', resolve, { once: true }))
    }
  }
}

const admins = [new Device(adminKeys), new Device(adminKeys)]
const members = memberKeys.map(keys => new Device(keys))
const everybody = [...admins, ...members]
const invited = new Set()
const said = []

async function say(device, text) {
  await device.group.say(text)
  said.push(text)
}

function toggle({ group }, member) {
  if (invited.delete(member)) return group.remove(member.key)
  invited.add(member)
  return group.invite(member.key)
}

// Both admins change the group at once, while a member talks and another device stops.
for (let round = 0; round < ROUNDS; round++) {
  await Promise.all(admins.map(admin => admin.start()))
  const first = draw(3)
  const [one, other, bystander] = [0, 1, 2].map(i => members[(first + i) % 3])
  if (draw(3)) await bystander.start()
  const talks = bystander.net && invited.has(bystander)
  await Promise.all([
    toggle(admins[0], one),
    toggle(admins[1], other),
    talks && say(bystander, `member ${round}`)
  ])
  await say(admins[draw(2)], `admin ${round}`)
  // A line that its author's removal overtakes would not count.
  for (const admin of admins) await admin.until(() => admin.texts.length === said.length)
  await everybody[draw(everybody.length)].stop()
}

// A member is removed, and goes on with all that it has.
await Promise.all(everybody.map(device => device.start()))
const [admin] = admins
const removed = members[draw(3)]
await admin.group.invite(removed.key)
await removed.until(({ number }) => number === 2 * ROUNDS + 1)
await removed.until(({ epochs, rooms }) => rooms.has(epochs.at(-1).key))
await admin.group.remove(removed.key)
invited.delete(removed)
await removed.until(({ isMember }) => !isMember)
await assert.rejects(removed.group.say('refused'), /not a member/)
await assert.rejects(removed.group.invite(removed.key), { code: 'denied' })
const old = removed.group.epochs.at(-1).key
const { room } = removed.group.rooms.get(old)
await room.emit('line', 'after my removal')
await room.flush()
await say(admin, 'last')
await admin.until(({ rooms }) => rooms.get(old).lines.length)

// All agree, also those that start while the admin is offline.
await admin.until(() => admin.texts.includes('last'))
const { epochs, number } = admin.group
const { texts } = admin
assert.equal(number, 2 * ROUNDS + 2)
assert.deepEqual(texts.toSorted(), said.toSorted())
assert.deepEqual(new Set(admin.group.members), new Set([admin, ...invited].map(({ key }) => key)))
async function checkAgreement(device) {
  await device.until(group => group.number === number && device.texts.length >= texts.length)
  assert.deepEqual([device.group.epochs, device.texts], [epochs, texts])
}
await Promise.all([...admins, ...invited].map(checkAgreement))
await Promise.all(everybody.map(device => device.stop()))
await Promise.all(members.map(device => device.start()))
await Promise.all([...invited].map(checkAgreement))
await removed.until(group => group.number === number)
assert.ok(!removed.group.rooms.has(epochs.at(-1).key) && !removed.texts.includes('last'))
await Promise.all(members.map(device => device.stop()))

// Bob's link dies silently while Eve is removed. His line waits for the new key.
const [bob, eve] = members
await Promise.all([admin, bob, eve].map(device => device.start()))
for (const { key } of [bob, eve]) await admin.group.invite(key)
await bob.until(group => group.number === number + 2 && group.notices.synced)
bob.group.notices.courier.reader.logReader.sink.take = () => new Promise(() => {})
await admin.group.remove(eve.key)
assert.deepEqual(await bob.group.say('secret'), [])
await eve.until(group => group.number === number + 3)
assert.ok(!eve.group.rooms.has(bob.group.epochs.at(-1).key))

// Her next removal overtakes his line. He is told, and her later line never counts.
await admin.group.invite(eve.key)
const { key } = admin.group.epochs.at(-1)
for (const device of [bob, eve]) await device.until(({ rooms }) => rooms.has(key))
const [his, hers] = [bob, eve].map(({ group }) => group.rooms.get(key).room)
const emit = his.emit.bind(his)
his.emit = async (...line) => {
  await admin.group.remove(eve.key)
  await hers.emit('line', 'after my removal')
  await hers.flush()
  await emit(...line)
}
console.warn = () => {}
assert.deepEqual(await bob.group.say('late'), [eve.key])
await admin.until(() => admin.texts.includes('late'))
await admin.group.remove(bob.key)
assert.deepEqual(admin.texts.slice(-2), ['secret', 'late'])

// A line waits for the removal before it, and is not sent if that fails.
await admin.group.invite(eve.key)
await eve.until(group => group.number === admin.group.number)
const { notices } = admin.group
notices.emit = () => Promise.reject(new Error('the room is full'))
await Promise.all([
  assert.rejects(admin.group.remove(eve.key), /is full/),
  assert.rejects(admin.group.say('not for Eve'), /a removal before this line has failed/)
])
delete notices.emit
await Promise.all([admin.group.remove(eve.key), admin.group.say('without Eve')])
await admin.until(() => admin.texts.includes('without Eve'))
await eve.until(group => !group.isMember)
assert.deepEqual([admin.texts.at(-2), eve.texts.at(-1)], ['late', 'late'])

// A device that starts with the latest lines can change the group, and can read all older lines.
for (const text of 'abc') await admin.group.say(text)
await admin.until(() => admin.texts.includes('c'))
await admins[1].start({ latest: 2 })
const { group } = admins[1]
await group.catchUp()
assert.deepEqual([admins[1].texts, group.hasOlder], [['b', 'c'], true])
await group.invite(bob.key)
while (group.hasOlder) await group.readOlder()
assert.deepEqual(admins[1].texts, admin.texts)

// A removed member that fills the latest page of its old room hides nothing.
await bob.until(group => group.number === admins[1].group.number && group.isMember)
await bob.group.say('goodbye')
await admin.until(() => admin.texts.includes('goodbye'))
const last = bob.group.rooms.get(bob.group.epochs.at(-1).key).room
await admin.group.remove(bob.key)
for (const text of 'xyz') await last.emit('line', text)
await last.flush()
await admins[1].stop()
await admins[1].start({ latest: 2 })
await admins[1].until(() => admins[1].texts.at(-1) === 'goodbye')
await Promise.all(everybody.map(device => device.stop()))

// An admin that names an invalid room keeps nobody waiting.
await admin.start()
await admin.group.catchUp()
admin.group.rooms.set('00', admin.group.rooms.get(admin.group.epochs[0].key))
admin.group.epochs.push({ key: '00' })
await admin.group.invite(bob.key)
const options = { clusterId, peers, token, signingKeys: bob.signingKeys }
const net = await network(options)
const broken = await Group.join(net, address)
await assert.rejects(broken.catchUp(), /32 bytes/)
await assert.rejects(broken.say('lost'), /32 bytes/)
await Promise.all([net.close(), admin.stop()])
console.log('agreed')
