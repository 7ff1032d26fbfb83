/** Large rooms of join(), and what their paths cost, in virtual time. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Client } from '../src/api.js'
import { INTRO, JOIN, PING, STREAM, decode } from '../src/wire/packet.js'
import { isSessionFrame } from '../src/wire/session.js'
import { Lab, peerOf } from './rooms.js'

const SECRET = 'a secret of sufficient length'
const WHOLE_ROOM = Uint8Array.of(1)

async function enter(lab, home) {
  const host = await lab.join(home, { metered: true })
  host.room.leave()
  host.room = await new Client(host.net, 'test').join(SECRET)
  host.room.onStatus(() => {})
  host.room.onMembers(members => (host.members = members))
  host.room.onBroadcast('news', ({ data }) => host.heard.push(data))
  return host
}

/** The packets that arrive anywhere from now on. */
function tap(lab) {
  const packets = []
  lab.isDropped = (from, to, datagram) => {
    packets.push({ ...decode(datagram), from, to, size: datagram.length })
    return false
  }
  return packets
}

/** Pupils behind one address. They meet only the teacher, which saves thousands of handshakes. */
async function holdClass(count, mark) {
  const lab = new Lab()
  const router = lab.router()
  const pupils = []
  let teacher = null
  for (const core of lab.node.cores) {
    const send = core.send.bind(core)
    core.send = (to, packet) => {
      if (packet.type !== INTRO) return send(to, packet)
      const ends = [to.id, packet.json.requesterPeerId]
      if (ends.includes(teacher?.net.peerId)) send(to, { ...packet, usr4: mark })
    }
  }
  while (pupils.length < count) pupils.push(await enter(lab, { router }))
  await lab.pass(2000)
  teacher = await enter(lab)
  return { lab, pupils, teacher }
}

test('a newcomer lists a hundred members, and its first broadcast reaches them [full]', async t => {
  const { mock } = t.mock.method(console, 'warn', () => {})
  const { lab, pupils, teacher } = await holdClass(100, WHOLE_ROOM)
  lab.loss = 0.01

  const sent = teacher.room.broadcast('news', 'task')
  await lab.expect(() => pupils.every(pupil => pupil.heard.length), 10_000)

  assert.deepEqual([await sent, teacher.members.length, mock.callCount()], [100, 100, 0])
})

test('a large room warns unless the node says that it introduces everybody [full]', async t => {
  const { mock } = t.mock.method(console, 'warn', () => {})
  const { lab, teacher } = await holdClass(33)
  await lab.wait(teacher.room.broadcast('news', 'task'))
  assert.match(String(mock.calls[0].arguments), /more members than the server introduces/)
})

test('the first broadcast waits as long as handshakes succeed', async () => {
  const { lab, pupils, teacher } = await holdClass(7, WHOLE_ROOM)
  const startMs = lab.nowMs
  lab.isDropped = (from, _, datagram) =>
    isSessionFrame(decode(datagram)) && lab.nowMs - startMs < 1200 * pupils.indexOf(from)
  // Each pupil is cut off for 1.2 s longer than the last, and then repeats its offer at once.
  for (const [i, { net }] of pupils.entries()) {
    lab.after(1200 * i + 1, () => {
      const [{ roster }] = net.rooms.couriers.values()
      for (const each of roster.candidates.values()) roster.repeatOffer(each, each.offer ?? {}, 0)
    })
  }
  assert.equal(await lab.wait(teacher.room.broadcast('news', 'task')), 7)
})

/** From now on, a host needs so long for each datagram. As in Node.js, 32 precede the timers. */
function slowDown(lab, host, costMs) {
  const { clock, link } = host.net
  const [after, take] = [clock.after.bind(clock), link.take.bind(link)]
  const timers = []
  let isBusy = false
  function turn() {
    const batch = host.unread.splice(0, 32)
    isBusy = batch.length > 0
    if (!isBusy) return
    lab.after(batch.length * costMs, () => {
      for (const what of batch) take(...what)
      for (const callback of timers.splice(0)) callback()
      turn()
    })
  }
  host.unread = []
  clock.after = (ms, callback) => after(ms, () => (isBusy ? timers.push(callback) : callback()))
  link.take = (...what) => {
    host.unread.push(what)
    if (!isBusy) turn()
  }
}

test('a class of slow members meets, and catches up with its datagrams [full]', async () => {
  const lab = new Lab()
  const router = lab.router()
  const pupils = []
  while (pupils.length < 12) {
    pupils.push(await enter(lab, { router }))
    slowDown(lab, pupils.at(-1), 40)
    await lab.pass(500)
  }

  await lab.pass(70_000)

  assert.deepEqual(new Set(pupils.map(pupil => pupil.members.length)), new Set([11]))
  assert.ok(pupils.every(pupil => pupil.unread.length < 25))
  assert.ok(lab.node.bytes < 5_000_000, `${lab.node.bytes} bytes`)
})

/** Two members who take themselves for a crowd, which saves the handshakes of seven more. */
async function talkInCrowd(pauseMs) {
  const lab = new Lab()
  const [a, b] = [await enter(lab), await enter(lab)]
  for (const { net } of [a, b])
    Object.defineProperty(net.core.timeouts, 'isInCrowd', { value: true })
  await lab.pass(5000)
  a.net.clock.every(500, () => a.room.broadcast('news', 'word'))
  b.net.clock.every(pauseMs, () => b.net.core.contacts.ask(b.net.core.peers.byId.get(a.net.peerId)))
  await lab.pass(2000)
  return { lab, a, b }
}

test('a busy crowd repeats its lost messages while the server is down [full]', async () => {
  const { lab, a, b } = await talkInCrowd(6)
  lab.node.crash()
  lab.isDropped = (_from, _to, datagram) => decode(datagram).type === STREAM
  await lab.pass(10_000)
  b.heard.length = 0

  lab.mend()

  await lab.expect(() => b.heard.length && a.events.includes('#offline'), 5000)
})

test('a member of a crowd notices that it can receive but not send', async () => {
  const { lab, a } = await talkInCrowd(100)

  lab.isDropped = from => from === a

  await lab.expect(() => a.events.includes('#offline'), 12_000)
})

test('a crowd leaves a dead path quickly, also soon after an outage', async () => {
  const { lab, a, b } = await talkInCrowd(60_000)
  lab.isolate(b)
  await lab.pass(8000)
  lab.mend()
  await lab.pass(6000)

  lab.part(a, b)

  const kindAt = (host, other) => host.net.core.paths.routes.get(other.net.peerId).kind
  await lab.expect(() => kindAt(a, b) === 'relay' && kindAt(b, a) === 'relay', 3000)
})

// It holds the timeout by hand, because a real backlog of this length takes many members.
test('a timeout that was held for long ends no session', async () => {
  const { lab, a } = await talkInCrowd(60_000)
  const { timeouts } = a.net.core
  let expire
  timeouts.expire = (_, callback) => (expire ??= callback)
  lab.isDropped = (_from, _to, datagram) => isSessionFrame(decode(datagram))
  await lab.pass(50_000)
  delete timeouts.expire

  expire()

  await lab.pass(100)
  assert.equal(a.members.length, 1)
})

test('members meet although their direct path carries only pings', async () => {
  const lab = new Lab()
  lab.isDropped = (from, to, datagram) =>
    decode(datagram).type === STREAM && (lab.nowMs < 2000 || ![from, to].includes(lab.node))
  const members = [await enter(lab), await enter(lab)]

  await lab.expect(() => members.every(each => each.members?.length), 20_000)
})

test('only the rooms of join() ask for every member', async () => {
  const lab = new Lab()
  const packets = tap(lab)
  const hosts = [await enter(lab), await lab.join()]
  await lab.pass(3000)
  const joins = hosts.map(host => packets.findLast(p => p.type === JOIN && p.from === host))
  assert.deepEqual([joins[0].usr4[0], joins[1].usr4[0]], [1, 0])
})

for (const [path, isSymmetric] of [
  ['direct', false],
  ['relayed', true]
]) {
  test(`a position each second needs next to no probes on a ${path} path`, async () => {
    const lab = new Lab()
    const driver = await enter(lab, { router: lab.router(isSymmetric) })
    const watcher = await enter(lab, { router: lab.router(isSymmetric) })
    driver.net.clock.every(1000, () => driver.room.setPresence(lab.nowMs))
    await lab.pass(5000)

    const packets = tap(lab)
    await lab.pass(100_000)

    const isProbe = each => each.type === PING || (each.type === STREAM && !isSessionFrame(each))
    assert.ok(packets.filter(each => each.from !== lab.node && isProbe(each)).length < 25)
    assert.ok(!watcher.events.includes('#leave'))
  })
}

for (const lost of [['data'], ['acknowledgements'], ['data', 'acknowledgements']]) {
  test(`a confirmed path that loses ${lost.join(' and ')} is left within 2 s`, async () => {
    const lab = new Lab()
    const [a, b] = await lab.gather({}, {})
    a.net.clock.every(200, () => a.room.stream('news', 'position'))
    await lab.pass(5000)

    lab.isDropped = (from, to) =>
      ![from, to].includes(lab.node) && lost.includes(from === a ? 'data' : 'acknowledgements')

    await lab.expect(() => [peerOf(a, b), peerOf(b, a)].every(p => p.path === 'relay'), 2000)
  })
}

test('members measure the MTU only for a large message, which a narrow path carries', async () => {
  const lab = new Lab()
  const packets = tap(lab)
  const a = await enter(lab)
  const b = await enter(lab, { maxDatagram: 700 })
  await lab.pass(10_000)
  assert.ok(!packets.some(({ from, to, size }) => from === a && to === b && size >= 548))

  await lab.wait(a.room.broadcast('news', 'x'.repeat(100_000)))

  await lab.expect(() => b.heard.length, 5000)
})
