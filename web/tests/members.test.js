/** Presence, broadcasts and calls, in virtual time. */

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { CallError, Client, Encryption } from '../src/api.js'
import { fromHex, toHex } from '../src/base/bytes.js'
import * as wire from '../src/rooms/members/wire.js'
import { Lab } from './rooms.js'

const SECRET = 'a secret of sufficient length'
const vectors = JSON.parse(
  readFileSync(new URL('../../tests/vectors/members.json', import.meta.url))
)
const never = () => new Promise(() => {})
const logOf = mock => mock.mock.calls.map(call => call.arguments.join(' ')).join('\n')

async function enter(lab, home, options) {
  const host = await lab.join(home, { metered: true, ...options })
  host.room.leave()
  const client = new Client(host.net, 'test')
  const room = await client.join(SECRET)
  room.onStatus(() => {})
  return Object.assign(host, { room, client, id: client.id })
}

function watch(host) {
  host.lists = []
  host.room.onMembers(members => host.lists.push((host.members = members)))
  host.room.onBroadcast('news', ({ data }) => host.heard.push(data))
  host.room.handle('echo', ({ data }) => data)
  return host
}

async function gather(count = 2, makeHome = () => ({})) {
  const lab = new Lab()
  const hosts = []
  while (hosts.length < count) hosts.push(watch(await enter(lab, makeHome(lab))))
  await lab.expect(() => hosts.every(host => host.members?.length === count - 1))
  await lab.pass(3000)
  return [lab, ...hosts]
}

test('frames match the shared vectors', () => {
  for (const { kind, number, name, body, payload } of vectors.frames) {
    assert.equal(toHex(wire.encode(kind, number, name, fromHex(body))), payload)
    assert.deepEqual(wire.decode(fromHex(payload)), { kind, number, name, body: fromHex(body) })
  }
  for (const [why, hex] of Object.entries(vectors.malformed)) {
    assert.equal(wire.decode(fromHex(hex)), null, why)
  }
})

test('a client is present from its first use until its last handle closes', async () => {
  const [lab, a] = await gather(1)
  const b = await enter(lab)
  await lab.pass(5000)
  assert.deepEqual(a.lists, [[]])

  const second = await b.client.join(SECRET)
  second.setPresence('typing')
  const pending = assert.rejects(second.call(a.id, 'echo'), { name: 'ClosedError' })
  await lab.wait(Promise.all([second.close(), pending]))
  await lab.expect(() => a.members[0]?.presence === 'typing')
  await lab.wait(b.room.close())
  await lab.expect(() => !a.members.length, 1000)
})

test('a room that is closed and joined again at once works', async () => {
  const [lab, a, b] = await gather()
  b.room.setPresence('old')
  b.room.close()
  const again = await b.client.join(SECRET)
  again.setPresence('new')
  assert.equal(await lab.wait(again.call(a.id, 'echo', 1), 3000), 1)
  assert.equal(a.members[0].presence, 'new')
})

test("rapid presence is merged, and a newcomer's first list has the last value", async () => {
  const [lab, a, b] = await gather()
  const before = b.lists.length
  for (let i = 0; i <= 1000; i++) a.room.setPresence(i)
  await lab.expect(() => b.members[0].presence === 1000)
  assert.ok(b.lists.length - before <= 2)

  const c = watch(await enter(lab))
  await lab.expect(() => c.members)
  assert.deepEqual(c.lists[0].map(each => each.presence).sort(), [1000, null])
})

test('early broadcasts wait for the discovery, keep their order and survive close()', async () => {
  const [lab, a, b] = await gather()
  const c = await enter(lab)
  const counts = await lab.wait(Promise.all([1, 2, 3].map(i => c.room.broadcast('news', i))))
  await c.room.broadcast('news', 4, { to: [a.id, a.id] })
  await c.room.broadcast('news', 5, { to: b.id, reliable: false })
  await lab.wait(c.client.close())
  assert.deepEqual([counts, a.heard, b.heard].map(String), ['2,2,2', '1,2,3,4', '1,2,3,5'])
})

test('a broadcast fails while its client cannot know the members', async () => {
  const lab = new Lab()
  lab.isDropped = () => true
  const a = await enter(lab)
  const sending = a.room.broadcast('news', 1, { timeoutMs: '8s' })
  await assert.rejects(lab.wait(sending), /not known yet/)
})

test('a broadcast that a crashed member misses is reported, and fails no flush', async t => {
  const warn = t.mock.method(console, 'warn', () => {})
  const [lab, a, b] = await gather()
  b.crash()
  await a.room.broadcast('news', 1)
  await lab.expect(() => !a.members.length, 60_000)
  await lab.wait(a.net.flush())
  assert.equal(a.net.counters.broadcasts_unconfirmed, 1)
  assert.match(logOf(warn), /may have missed broadcasts/)
})

test('a call takes one round trip, also beside a slow one and without the server', async () => {
  const [lab, a, b] = await gather()
  b.room.handle('slow', never)
  lab.isolate(lab.node)
  await lab.pass(120_000)
  a.room.call(b.id, 'slow')
  const startMs = a.net.clock.now()
  const endMs = await lab.wait(a.room.call(b.id, 'echo').then(() => a.net.clock.now()))
  assert.ok(endMs - startMs < 3 * lab.delayMs, `${endMs - startMs} ms`)
})

test('each call runs once behind two symmetric NATs, with loss and duplicates', async () => {
  const [lab, a, b] = await gather(2, lab => ({ router: lab.router(true) }))
  Object.assign(lab, { duplication: 0.2, jitterMs: 30, isDropped: () => lab.random() < 0.05 })
  let runs = 0
  b.room.handle('count', () => runs++)
  const expected = [...Array(50).keys()]
  const results = await lab.wait(Promise.all(expected.map(() => a.room.call(b.id, 'count'))))
  assert.deepEqual([results, runs], [expected, 50])
})

test('the errors of a call tell its fate, and only a CallError travels', async t => {
  const logged = t.mock.method(console, 'error', () => {})
  const [lab, a, b] = await gather()
  b.room.handle('refuse', () => Promise.reject(new CallError('sold out\n\x1b[2J', 'busy')))
  b.room.handle('bug', () => assert.fail('password'))
  b.room.handle('date', () => new Date())
  b.room.handle('slow', never)
  b.room.handle('quit', () => b.room.close())
  const fail = (name, id = b.id) =>
    lab.wait(a.room.call(id, name, null, { timeoutMs: 1000 }).catch(error => error))

  assert.deepEqual(await fail('refuse'), new CallError('sold out\\n\\u001b[2J', 'failed'))
  assert.doesNotMatch((await fail('bug')).message, /password/)
  assert.match(logOf(logged), /password/)
  assert.equal((await fail('date')).code, 'failed')
  assert.equal((await fail('misspelt')).code, 'no_handler')
  assert.equal((await fail('echo', a.id)).code, 'not_found')
  assert.equal((await fail('slow')).code, 'timeout')
  assert.equal((await fail('quit')).code, 'left')
})

for (const how of ['times out', 'aborts', 'closes', 'crashes']) {
  test(`a handler learns who calls, and that the caller ${how}`, async () => {
    const [lab, a, b] = await gather()
    const controller = new AbortController()
    let call
    b.room.handle('slow', given => never((call = given)))
    a.room.setPresence('first')
    a.room.setPresence('Ada')
    const options = { signal: controller.signal, timeoutMs: how === 'times out' ? 900 : Infinity }
    a.room.call(a.members[0], 'slow', null, options).catch(() => {})
    await lab.expect(() => call)
    assert.deepEqual([call.author, call.member.presence, call.signal.aborted], [a.id, 'Ada', false])

    if (how === 'aborts') controller.abort()
    if (how === 'closes') a.room.close()
    if (how === 'crashes') a.crash()
    await lab.expect(() => call.signal.aborted, how === 'crashes' ? 60_000 : 1000)
  })
}

test('a call waits for the successor of a crashed member, and none is repeated', async () => {
  const [lab, a] = await gather(1)
  const signingKeys = await Encryption.createKeyPair()
  const b = watch(await enter(lab, {}, { signingKeys }))
  await lab.wait(a.room.call(b.id, 'echo'))
  b.crash()
  const lost = a.room.call(b.id, 'count').catch(error => error.code)
  await lab.pass(3000)
  const later = a.room.call(b.id, 'count')
  await lab.pass(3000)

  let runs = 0
  const successor = await enter(lab, {}, { signingKeys })
  successor.room.handle('count', () => ++runs)

  assert.equal(await lab.wait(later), 1)
  assert.match(await lab.wait(lost), /timeout|left/)
  assert.equal(runs, 1)
})

test('one caller fills only its own share of the handlers', async t => {
  t.mock.method(console, 'warn', () => {})
  const [lab, a, b, c] = await gather(3)
  b.room.handle('slow', never)
  const call = () => a.room.call(b.id, 'slow', null, { timeoutMs: 3000 }).catch(error => error.code)

  const codes = await lab.wait(Promise.all(Array.from({ length: 1025 }, call)))

  assert.deepEqual(codes.slice(-2), ['timeout', 'busy'])
  assert.equal(await lab.wait(call()), 'busy')
  assert.deepEqual([a.net.counters.calls_busy, b.net.counters.calls_busy], [1, 1])
  assert.equal(await lab.wait(c.room.call(b.id, 'echo', 1)), 1)
})

test("malformed messages and another member's response harm no call", async () => {
  const [lab, a, b, c] = await gather(3)
  let respond
  b.room.handle('slow', () => new Promise(resolve => (respond = resolve)))
  const result = a.room.call(b.id, 'slow')
  const [lower] = c.net.subclusters.values()
  const malformed = Object.values(vectors.malformed).map(fromHex)
  malformed.push(wire.encode(wire.PRESENCE, 0, '', new Uint8Array(4097)))
  for (const payload of [wire.encode(wire.RESULT, 1), ...malformed]) {
    await lower.stream('srpnode members', payload)
  }
  await lab.expect(() => respond && a.net.counters.drop_member_malformed === malformed.length)
  respond('genuine')
  assert.equal(await lab.wait(result), 'genuine')
})

test('mistakes name their remedy', async () => {
  const [, { room, id }] = await gather(1)
  assert.throws(() => room.setPresence('x'.repeat(5000)), /at most 4096 bytes/)
  assert.throws(() => room.handle('echo', never), /has a handler already/)
  assert.throws(() => room.onBroadcast(never), /name: pass a text/)
  await assert.rejects(room.call('echo', 1), /an entry from onMembers/)
  await assert.rejects(room.call(id, 'echo', 1, { timeout: 5 }), /use timeoutMs/)
  await assert.rejects(room.call(id, 'echo', new Uint8Array(4e6)), /upload/)
  await assert.rejects(room.broadcast('news', 1, { to: undefined }), /to: pass an entry/)
})

test('an application can keep its own properties on a room', async () => {
  const [, { room }] = await gather(1)
  room.members = ['Ada']
  assert.deepEqual(room.members, ['Ada'])
})

test('a handler that returns the whole call is told the remedy', async t => {
  const error = t.mock.method(console, 'error', () => {})
  const [lab, a, b] = await gather()
  b.room.handle('same', data => data)

  await assert.rejects(lab.wait(a.room.call(b.id, 'same', 1)), CallError)

  assert.match(logOf(error), /use call\.data/)
})

test('a blocked callback makes its senders wait, but not a call [full]', async () => {
  const [lab, a, b] = await gather()
  const heard = []
  let release
  const gate = new Promise(resolve => (release = resolve))
  b.room.onBroadcast('work', ({ data }) => heard.push(data[0]) && gate)
  const send = number => a.room.broadcast('work', new Uint8Array(1_000_000).fill(number))
  let sent = 0
  const sendAll = async () => {
    while (sent < 80) sent += await send(sent)
  }

  await assert.rejects(lab.wait(sendAll(), 600_000), /a member is too slow/)

  assert.equal(await lab.wait(a.room.call(b.id, 'echo', 'unblocked')), 'unblocked')
  assert.equal(await a.room.broadcast('work', 'dropped', { reliable: false }), 0)
  release()
  await lab.wait(send(sent))
  await lab.expect(() => heard.length > sent)
  assert.deepEqual(heard, [...Array(sent + 1).keys()])
})
