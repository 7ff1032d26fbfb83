/** The formats of rooms with an owner, and their restrictions in virtual time. */

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { mock, test } from 'node:test'
import { Budget } from '../src/base/budget.js'
import { Clock } from '../src/base/clock.js'
import { concat, fromHex, toBytes, toHex, toText } from '../src/base/bytes.js'
import { BEST_EFFORT } from '../src/core/membership.js'
import { History } from '../src/delivery/reading/history.js'
import { readRecord, writeOpen } from '../src/wire/logwire.js'
import { INBOX_KEY } from '../src/wire/ownership.js'
import { decode, encode } from '../src/wire/packet.js'
import { Packer, hashName } from '../src/wire/packing.js'
import { Encryption } from '../src/wire/crypto.js'
import { LogService } from './logservice.js'
import { Lab } from './rooms.js'

const vectors = JSON.parse(readFileSync(new URL('../../tests/vectors/owned.json', import.meta.url)))
const keysOf = name => Encryption.createKeyPair(fromHex(vectors.keys[name].seed))
const [owner, stranger] = await Promise.all(['owner', 'stranger'].map(keysOf))
const [cluster, nonce] = [vectors.cluster, vectors.nonce].map(fromHex)
const key = new Uint8Array(32).fill(9)
const SECRET = vectors.box.value
mock.method(console, 'warn', () => {})

async function packerOf(role, signingKeys = owner) {
  const keys = await Encryption.createKeyPair(fromHex(vectors.rooms[role].shared_key))
  return new Packer(cluster, keys, signingKeys, new Clock(), { role, owner: owner.publicKey })
}

for (const [role, { open }] of Object.entries(vectors.rooms)) {
  test(`the ID and the proofs of a ${role} room match the shared vectors`, async () => {
    const { op: _op, ...asOwner } = open
    const { owner_proof: _proof, ...asMember } = asOwner

    assert.deepEqual(writeOpen(await packerOf(role), nonce, vectors.host), asOwner)
    assert.deepEqual(writeOpen(await packerOf(role, stranger), nonce, vectors.host), asMember)
  })
}

test('the key of inboxes and the constant signature match the shared vectors', async () => {
  const [{ sig }] = (await packerOf('writer')).pack('note', SECRET)

  assert.equal(toHex(sig), vectors.keys.owner.constant_signature)
  assert.equal(toHex(INBOX_KEY), vectors.rooms.reader.shared_key)
})

for (const { name, room, author, value, bytes } of vectors.records) {
  test(`${name} is ${author ? 'delivered' : 'dropped'}`, async () => {
    const message = (await packerOf(room)).openRecord(readRecord(fromHex(bytes)))

    const seen = message ? [toHex(message.author), String(message)] : [undefined, null]
    assert.deepEqual(seen, [vectors.keys[author]?.public_key, value])
  })
}

test("a feed drops its owner's event from the ordinary room of the same key", async () => {
  const feed = await packerOf('writer')
  const ordinary = new Packer(cluster, feed.sealer.keys, owner, new Clock())
  const record = packer => packer.packOwn('note', 'text', { clock: 1 }).packets

  assert.equal(String(feed.openRecord(record(feed))), 'text')
  assert.equal(feed.openRecord(record(ordinary)), null)
  assert.equal(ordinary.openRecord(record(feed)), null)
})

test('only its recipient opens a sealed box', async () => {
  const box = await Encryption.seal('news', owner.publicKey)

  assert.equal(toText(await Encryption.open(box, owner)), 'news')
  assert.equal(toText(await Encryption.open(fromHex(vectors.box.bytes), owner)), SECRET)
  await assert.rejects(Encryption.open(box, stranger), { name: 'SealError' })
  await assert.rejects(Encryption.seal('news', new Uint8Array(32)), { name: 'KeyLengthError' })
})

test("an owner who publishes chosen bytes does not sign an owner's proof", async () => {
  const { room, owner_proof: proof } = vectors.rooms.writer.open
  const challenge = [toBytes('srpnode\0srp-log-open1'), nonce, cluster, fromHex(room)]
  const chosen = concat(new Uint8Array(64), ...challenge, toBytes(vectors.host))

  const [{ sig }] = new Packer(cluster, stranger, owner, new Clock()).pack('note', chosen)

  assert.notEqual(toHex(sig), proof)
})

test('a thousand rooms keep to their common memory', () => {
  const budget = new Budget(1_000_000)
  const rooms = Array.from({ length: 1000 }, () => new History())
  for (const room of rooms) room.share(budget)

  const totals = rooms.slice(0, 50).map(room => {
    room.add(new Uint8Array(100_000))
    return rooms.reduce((sum, { bytes }) => sum + bytes, 0)
  })

  assert.ok(Math.max(...totals) <= budget.bytes)
})

test('a hosted application is refused every restriction', async t => {
  let host
  globalThis.parent = { postMessage: (_, __, [port]) => (host = port) }
  const hosted = await import('../src/hosted.js')
  t.after(() => host.close())
  host.onmessage = ({ data: { number } }) => host.postMessage({ number, result: {} })
  const net = await hosted.network({ clusterId: cluster })
  const refusal = { name: 'PlatformError' }

  await assert.rejects(net.subcluster({ key, presence: false }), refusal)
  await assert.rejects(net.subcluster({ sharedKey: key, writer: owner.publicKey }), refusal)
  await assert.rejects(net.subcluster({ key, socketPeers: true }), refusal)
  await assert.rejects(net.inbox(owner.publicKey), refusal)
  await assert.rejects(hosted.network({ clusterId: cluster, stat: 'notes' }), /no option 'stat'/)
  const unset = await Encryption.createSharedKey('undefined')
  await assert.rejects(net.subcluster({ sharedKey: unset }), /anybody can join it/)
})

/** Two members at a service without gossip, each in one more room with these options. */
async function meet(options) {
  const lab = new Lab()
  const [a, b] = await lab.gather({}, {})
  const service = new LogService(lab)
  service.operations.hello = () => ({ gossip: false, owners: true })
  const rooms = []
  for (const host of [a, b]) {
    service.serve(host)
    rooms.push(await host.net.subcluster({ key, ...options(a.net.publicKey) }))
  }
  const heard = []
  rooms[1].on('note', message => heard.push(String(message)))
  await lab.pass(5000)
  return { lab, service, a, b, rooms, heard }
}

for (const [kind, options] of Object.entries({
  'without presence': () => ({ presence: false }),
  'with a writer': writer => ({ writer, presence: true })
})) {
  test(`a room ${kind} gossips nothing while the log is down`, async () => {
    const { lab, service, a, rooms, heard } = await meet(options)
    const gossiped = mock.method(a.net.core.relay, 'publish')
    service.isDown = true

    rooms[0].emit('note', SECRET)
    await lab.pass(20_000)
    assert.deepEqual([heard, gossiped.mock.callCount()], [[], 0])
    service.isDown = false

    await lab.expect(() => heard.length)
  })
}

test('an ordinary room gossips for its members while the log is down', async () => {
  const { lab, service, rooms, heard } = await meet(() => ({}))
  service.isDown = true
  service.cut()

  rooms[0].emit('note', SECRET)

  await lab.expect(() => heard.length)
})

test('a room with a writer drops gossip, also with the proof of its owner', async () => {
  const { lab, a, rooms, heard } = await meet(writer => ({ writer, presence: true }))

  a.net.core.relay.publish(encode(rooms[0].packer.pack('note', SECRET, { clock: 1 })[0]))
  await lab.pass(10_000)

  assert.deepEqual(heard, [])
})

test('by default, a member that looks like a Socket peer gets and sends nothing', async () => {
  const lab = new Lab()
  const [a, b] = await lab.gather({}, {})
  const older = await a.net.subcluster({ key })
  Object.assign(older.courier.roster, { sendHello() {}, receive() {} })
  const room = await b.net.subcluster({ key })
  const heard = []
  room.on('note', message => heard.push(message))
  await lab.pass(5000)

  room.courier.roster.noteClaim(a.net.peerId, BEST_EFFORT)
  const route = [b.net.peerId, a.net.peerId].map(fromHex)
  a.net.core.relay.stream(b.net.peerId, encode(older.packer.pack('note', SECRET, { route })[0]))
  await lab.pass(30_000)

  assert.deepEqual([heard, room.peers.size, b.net.counters.drop_sessionless], [[], 0, 1])
  await assert.rejects(b.net.subcluster({ key, socketPeers: true }), /socketPeers: false/)
})

for (const socketPeers of [false, true]) {
  test(`a renamed event is delivered only with socketPeers: ${socketPeers}`, async () => {
    const lab = new Lab()
    const [a, b] = await lab.gather({}, {})
    const sender = await a.net.subcluster({ key, socketPeers: true })
    const room = await b.net.subcluster({ key, socketPeers })
    const [heard, warnings] = [[], []]
    room.on('unlock', ({ signed, verified }) => heard.push({ signed, verified }))
    room.on('#warning', ({ message }) => warnings.push(message))

    for (const size of [100, 3000]) {
      for (const packet of sender.packer.pack('lock', new Uint8Array(size), { clock: 1 })) {
        b.net.rooms.unpack(decode(encode({ ...packet, usr1: hashName('unlock') })), false)
      }
    }
    await lab.pass(1000)

    const unverified = { signed: false, verified: false }
    assert.deepEqual(heard, socketPeers ? [unverified, unverified] : [])
    assert.equal(warnings.filter(text => /socketPeers: true/.test(text)).length, +!socketPeers)
  })
}

test('an option for Socket peers is refused where they cannot be', async () => {
  const { net } = await new Lab().join()
  for (const how of [{ clearSignatures: true }, { socketPeers: true, presence: false }]) {
    await assert.rejects(net.subcluster({ key, ...how }), /TypeError.*socketPeers/)
  }
})

test('an event waits only briefly for a silent log, and flush() waits for the event', async () => {
  const lab = new Lab()
  const [a, b] = await lab.gather({}, {})
  const prepare = net => net.log.use(null, () => {})
  const { net, room } = await lab.join({ prepare })

  const emitting = room.emit('news', SECRET)
  let isFlushed = false
  net.flush(Infinity).then(() => (isFlushed = true))

  await lab.wait(emitting, 2500)
  await lab.expect(() => a.heard.length && b.heard.length)
  assert.equal(isFlushed, false)
})
