/** The events of join() in virtual time. tests/rooms/test_javascript.py has a real server. */

import assert from 'node:assert/strict'
import { mock } from 'node:test'
import { Encryption } from '../src/wire/crypto.js'
import { SECRET, countWarnings, dataOf, listen, logError, range, scenario } from './stage.js'

// --- sending ---

scenario('a refused send is not stored later', async ({ stage, room, service, disk }) => {
  service.isFull = true
  await stage.rejects(room.send('a', 1), { name: 'NotAcceptedError', code: 'quota' })
  service.isFull = false

  await stage.enter(disk.copy())
  await stage.pass(15_000)

  assert.deepEqual(service.records, [])
})

scenario('a send that is still queued outlasts a refusal', async ({ stage, service }) => {
  const room = await stage.enter()
  await stage.setDown(true)
  const error = await stage.wait(room.send('a', 1, { timeoutMs: '1s' }).catch(each => each))
  service.isFull = true
  await stage.setDown(false)
  assert.equal(room.status.code, 'quota')

  service.isFull = false
  await stage.wait(room.flush())

  assert.equal(error.name, 'StillQueuedError')
  assert.equal((await stage.wait(room.latest('a')))[0].id, error.event.id)
})

scenario('a signal tells an unsent event from a queued one', async ({ stage, room, service }) => {
  const stop = new AbortController()
  const sending = room.send('a', 1, { signal: stop.signal })
  stop.abort()

  await stage.rejects(sending, { name: 'StillQueuedError' })
  await stage.rejects(room.send('a', 2, { signal: stop.signal }), { name: 'AbortError' })
  await stage.wait(room.flush())
  assert.equal(service.records.length, 1)
})

scenario('queued events outlast a quota and a restart', async ({ stage, room, service, disk }) => {
  service.quotaBytes = 3000
  for (const number of range(10)) await room.queue('a', number)
  await stage.rejects(room.flush({ timeoutMs: 5000 }), /StalledError.*the room is full/)
  await stage.rejects(room.send('a', 'overtakes'), { code: 'quota' })
  assert.equal(countWarnings(/the room is full/), 1)
  await stage.wait(room.client.close())

  const again = await stage.enter(disk)
  await stage.expect(() => again.status.code === 'quota')
  service.quotaBytes = Infinity
  await stage.wait(again.flush())

  assert.deepEqual(await stage.drain(again, 'a'), range(10))
  assert.ok(again.status.ok)
})

scenario('discard() drops events only if they are refused', async ({ stage, room, service }) => {
  await stage.setDown(true)
  const queued = [await room.queue('a', 1), await room.queue('b', Uint8Array.of(2))]
  assert.deepEqual(await room.discard(), [])
  service.isFull = true
  await stage.setDown(false)

  assert.deepEqual(await stage.wait(room.discard()), queued)

  service.isFull = false
  await stage.pass(15_000)
  assert.deepEqual([service.records, room.status.code], [[], 'online'])
})

scenario('an event of the lower layer fails beside held ones', async ({ stage, room, service }) => {
  const key = await Encryption.createSharedKey(SECRET)
  const lower = await room.client.network.subcluster({ key, presence: false })
  service.isFull = true
  await room.queue('a', 1)
  await stage.expect(() => !room.status.ok)

  lower.emit('a', 2)

  assert.equal((await stage.wait(lower.once('#undelivered'))).error.code, 'quota')
})

scenario('a full outbox refuses only its own room [full]', async ({ stage, room, service }) => {
  const { append } = service.operations
  service.isFull = true
  for (const size of [7.9e6, 7.9e6, 1.2e6]) await room.queue('a', new Uint8Array(size))
  await stage.expect(() => room.status.code === 'quota')
  await stage.rejects(room.queue('a', 1), { name: 'NotAcceptedError', code: 'outbox_full' })

  service.isFull = false
  service.operations.append = (header, ...rest) =>
    header.size ? { error: 'quota', message: 'full' } : append(header, ...rest)
  await stage.sendAll(await room.client.join(`another ${SECRET}`), 'a', [1])
  const lower = await room.client.network.subcluster({ key: new Uint8Array(32), presence: false })
  await stage.wait(lower.emit('a', 'x'.repeat(30_000)).then(() => lower.flush()))

  assert.equal(service.records.length, 2)
})

scenario('a room stays open while it sends regularly', async ({ stage, room, service }) => {
  const { open, close } = Object.assign(service.operations, { open: mock.fn(), close: mock.fn() })

  for (const pauseMs of [10_000, 10_000, 25_000]) {
    await stage.sendAll(room, 'a', [1])
    await stage.pass(pauseMs)
  }

  assert.deepEqual([open.mock.callCount(), close.mock.callCount()], [1, 1])
})

scenario('a full disk does not accept an event', async ({ stage, room, disk }) => {
  disk.isFull = true

  await stage.rejects(room.queue('a', 1), { name: 'NotAcceptedError', code: 'state' })
})

scenario('queue() says if the browser has withdrawn the state', async ({ stage, room, disk }) => {
  Object.assign(disk, { isFull: true, loss: new Error('the connection was lost') })

  await stage.rejects(room.queue('a', 1), /StillQueuedError.*only in memory/)
})

scenario('queue() reports a failed write, whatever follows it', async ({ stage, room, disk }) => {
  Object.assign(disk, { isFull: true, loss: new Error('the connection was lost') })
  const { network } = room.client
  network.clock.yieldIfDue = () => network.state.close() // as if closed during queue()'s pause

  await stage.rejects(room.queue('a', 1), /only in memory/)
})

// --- closing and status ---

scenario('flush() fails if closing the network gives events up', async ({ stage }) => {
  const room = await stage.enter()
  await stage.setDown(true)
  const calls = [room.send('a'), room.flush()]

  room.client.network.close(0)

  const names = (await stage.wait(Promise.allSettled(calls))).map(({ reason }) => reason?.name)
  assert.deepEqual(names, ['ClosedError', 'ClosedError'])
})

scenario('close() flushes', async ({ stage, service }) => {
  const room = await stage.enter()
  const sending = room.send('a', 1)

  await stage.wait(room.client.close())

  assert.equal((await sending).cursor, service.records[0].cursor)
  await assert.rejects(room.send('a', 2), { name: 'ClosedError' })
})

scenario('close() without a state reports what it gives up', async ({ stage }) => {
  const room = await stage.enter()
  await stage.setDown(true)
  const calls = [room.send('a', 1), room.flush(), room.client.close({ timeoutMs: 1000 })]

  const outcomes = await stage.wait(Promise.allSettled(calls))

  for (const { reason } of outcomes) assert.equal(reason.undelivered[0].event, 'a')
  await room.close()
})

scenario('closing the network ends all calls of its rooms', async ({ stage, room }) => {
  await stage.setDown(true)
  const calls = [room.send('a'), room.latest('a'), room.consume('a', () => {})]
  listen(room, 'a')

  room.client.network.close(0)

  const names = (await stage.wait(Promise.allSettled(calls))).map(({ reason }) => reason?.name)
  assert.deepEqual(names, ['StillQueuedError', 'ClosedError', undefined])
})

scenario('closing a handle leaves the others working', async ({ stage, room }) => {
  const other = await room.client.join(SECRET)
  const heard = [listen(room, 'a'), listen(other, 'a')]
  await stage.pass(500)

  await stage.wait(room.close())
  await stage.sendAll(other, 'a', [1])
  await stage.pass(100)

  assert.deepEqual(heard, [[], [1]])
})

scenario('a status listener replaces the log', async ({ stage, room }) => {
  const codes = []
  room.onStatus(({ code }) => codes.push(code))

  await stage.setDown(true)
  await stage.pass(10_000)
  await stage.setDown(false)
  await stage.wait(room.close())

  assert.deepEqual(codes, ['online', 'offline', 'online', 'closed'])
  assert.equal(countWarnings(/offline/), 0)
})

scenario('an outage is logged once for all rooms', async ({ stage, room }) => {
  await room.client.join(`another ${SECRET}`)

  await stage.setDown(true)
  await stage.pass(20_000)

  assert.equal(countWarnings(/offline/), 1)
})

// --- on() and latest() ---

scenario('on() in an outage starts at the moment of the call', async ({ stage, room, service }) => {
  const writer = await stage.enter()
  await stage.sendAll(writer, 'a', ['old'])
  await stage.pass(20_000)
  stage.isolate(stage.hosts.find(({ net }) => net === room.client.network))
  service.cut()

  const heard = listen(room, 'a')
  await stage.sendAll(writer, 'a', range(30))
  await stage.pass(10_000)
  stage.mend()

  await stage.expect(() => heard.length >= 30)
  assert.deepEqual(heard, range(30))
})

scenario('on() goes on after a failure and a gap', async ({ stage, room, service }) => {
  const [{ cursor: after }] = await stage.sendAll(room, 'a', range(4))
  const heard = []
  service.dropped = 2

  room.on('a', ({ data }) => assert.fail(`${heard.push(data)}`), { after })

  await stage.expect(() => heard.length === 2)
  assert.equal(countWarnings(/may be missing/), 1)
  assert.match(logError.mock.calls.at(-1).arguments[1], /on\('a'\) failed/)
})

scenario('readers share a follow with the lower layer', async ({ stage, room, service }) => {
  const key = await Encryption.createSharedKey(SECRET)
  const lower = await room.client.network.subcluster({ key, presence: false, ordered: true })
  const heard = [listen(room, 'a'), listen(room, ['a', 'b']), []]
  lower.on('a', message => heard[2].push(message.json()))
  await stage.pass(1000)
  service.sentBytes = 0

  await stage.sendAll(room, 'a', range(20))
  await stage.pass(1000)

  assert.deepEqual(heard, Array(3).fill(range(20)))
  assert.ok(service.sentBytes < 1.5 * service.countBytes())
  lower.leave()
  await stage.sendAll(room, 'a', [20])
  await stage.expect(() => heard[0].length === 21, 100)
})

scenario('a slow reader holds up no other, and misses nothing', async ({ stage, room }) => {
  const values = range(12).map(number => `${number}`.padEnd(30_000))
  const fast = listen(room, 'a')
  const slow = []
  let resume
  const gate = new Promise(resolve => (resume = resolve))
  room.on('a', ({ data }) => gate.then(() => slow.push(data)))
  await stage.pass(1000)

  await stage.sendAll(room, 'a', values)
  await stage.expect(() => fast.length === values.length)
  resume()

  await stage.expect(() => slow.length === values.length)
  assert.deepEqual(slow, values)
})

scenario('a room without a reader downloads nothing', async ({ stage, room, service }) => {
  const remove = room.on('a', () => {})
  await stage.pass(1000)
  remove()
  await stage.pass(1000)
  service.sentBytes = 0

  await stage.sendAll(room, 'a', ['x'.repeat(5000)])

  assert.ok(service.sentBytes < 1000)
})

scenario('readers skip repeats and records without a proof', async ({ stage, room, service }) => {
  await stage.sendAll(room, 'a', [1])
  const [record] = service.records
  const bytes = record.bytes.with(-1, ~record.bytes.at(-1))
  service.records.push({ ...record, cursor: '2-0' }, { ...record, cursor: '3-0', bytes })

  assert.deepEqual(await stage.drain(room, 'a'), [1])
  assert.equal(room.client.network.counters.drop_history_unproved, 1)
  assert.equal(countWarnings(/do not prove their author/), 1)
})

scenario('latest() searches behind 11 000 others', async ({ stage, room, service }) => {
  await stage.sendAll(room, 'rare', [1, 2])
  await stage.sendAll(room, 'common', [3])
  const found = await stage.wait(room.latest('rare', 5))
  const { records } = service
  while (records.length < 11_000) records.push({ ...records[2], cursor: `${records.length + 1}-0` })

  const page = mock.method(service, 'page')
  const behind = await stage.wait(room.latest('rare'))

  assert.deepEqual([dataOf(found), found.complete], [[1, 2], true])
  assert.deepEqual([dataOf(behind), behind.complete], [[2], true])
  assert.ok(page.mock.calls.flatMap(call => call.arguments[0]).length < 100, 'few were downloaded')
})

scenario('reading once has a timeout and can be cancelled', async ({ stage, room }) => {
  const stop = new AbortController()
  await stage.setDown(true)
  stage.after(500, () => stop.abort())

  await stage.rejects(room.latest('a', 1, { signal: stop.signal }), { name: 'AbortError' })
  await stage.rejects(room.latest('a', 1, { timeoutMs: 1000 }), /StalledError.*no connection/)
  await assert.rejects(stage.drain(room, 'a', { timeoutMs: 1000 }), { name: 'StalledError' })
})

// --- watch() ---

function watch(room, options) {
  const lists = []
  const describe = ({ data, pending }) => `${data}${pending ? '?' : ''}`
  const { older } = room.watch('a', events => lists.push(events.map(describe).join(' ')), options)
  return { lists, older }
}

scenario('watch() lists an own event once, from the start', async ({ stage, room, service }) => {
  const { lists } = watch(room)
  await stage.pass(500)

  await stage.sendAll(room, 'a', [1])
  await stage.sendAll(room, 'b', [2])
  service.isFull = true
  await stage.rejects(room.send('a', 3), { code: 'quota' })

  const changes = lists.filter((list, i) => list !== lists[i - 1])
  assert.deepEqual(changes, ['', '1?', '1', '1 3?', '1'])
})

scenario('concurrent calls of older() get consecutive events', async ({ stage, room }) => {
  await stage.sendAll(room, 'a', range(6))
  const { lists, older } = watch(room, { latest: 2 })

  const pages = await stage.wait(Promise.all([older(3), older(3), older()]))

  assert.deepEqual(pages.map(dataOf), [[1, 2, 3], [0], []])
  assert.deepEqual(lists, ['4 5', '1 2 3 4 5', '0 1 2 3 4 5'])
})

// --- consume() ---

scenario('the event of a failed handler comes again', async ({ stage, room, disk }) => {
  await stage.sendAll(room, 'a', range(4))
  const failure = new Error('the database is down')

  await stage.rejects(
    room.consume('a', ({ data }) => data === 2 && Promise.reject(failure)),
    failure
  )

  assert.deepEqual(await stage.drain(await stage.enter(disk.copy()), 'a'), [2, 3])
  assert.deepEqual(await stage.drain(room, 'a', { after: 'now' }), [2, 3])
  assert.deepEqual(await stage.drain(room, 'a', { after: 'start' }), [])
  assert.deepEqual(await stage.drain(room, 'a', { after: '3-0' }), [3])
})

scenario('a retry without a state starts with the event that failed', async ({ stage }) => {
  const room = await stage.enter()
  const consuming = room.consume('a', () => assert.fail('down'), { after: 'now' })
  room.send('a', 1)
  await stage.rejects(consuming, /down/)
  await stage.pass(1000)

  assert.deepEqual(await stage.drain(room, 'a', { after: 'now' }), [1])
  assert.deepEqual(await stage.drain(room, 'a', { after: 'start' }), [1])
})

scenario('a call that has stalled hides nothing from the next', async ({ stage, service }) => {
  const room = await stage.enter()
  await stage.sendAll(room, 'a', [1, new Uint8Array(300_000)])
  const options = { after: 'start', until: 'end', timeoutMs: 1000 }
  const goOffline = () => Object.assign(service, { isDown: true }).cut()
  await stage.rejects(room.consume('a', goOffline, options), { name: 'StalledError' })
  await stage.setDown(false)

  assert.equal((await stage.drain(room, 'a', options)).length, 2)
})

scenario('the event of a handler that closes comes again', async ({ stage, room, disk }) => {
  await stage.sendAll(room, 'a', range(3))

  await stage.wait(room.consume('a', ({ data }) => data === 1 && room.client.close()))

  assert.deepEqual(await stage.drain(await stage.enter(disk), 'a'), [1, 2])
})

scenario('close() frees the name of a handler that hangs', async ({ stage, room }) => {
  const other = await room.client.join(SECRET)
  await stage.sendAll(room, 'a', [1])
  room.consume('a', () => new Promise(() => {}))
  await stage.pass(500)
  await assert.rejects(stage.drain(other, ['b', 'a']), /StateError.*'a'.*already running/)

  await stage.wait(room.close())

  assert.deepEqual(await stage.drain(other, 'a'), [1])
})

scenario('each name has its own position', async ({ stage, room }) => {
  for (const number of range(4)) await stage.sendAll(room, 'ab'[number % 2], [number])
  assert.deepEqual(await stage.drain(room, ['a', 'misspelt']), [0, 2])
  await stage.sendAll(room, 'a', [4])

  assert.deepEqual(await stage.drain(room, ['a', 'b']), [1, 3, 4])
})

scenario('a rare name meets no false gap', async ({ stage, room, service }) => {
  const cursors = []
  await stage.sendAll(room, 'common', range(3))
  await stage.drain(room, 'rare', { onCursor: cursor => cursors.push(cursor) })
  service.dropped = 3
  await stage.sendAll(room, 'rare', ['x'])

  assert.deepEqual(await stage.drain(room, 'rare'), ['x'])
  assert.deepEqual(cursors, ['3-0'])
})

scenario('a gap stops consume(), also before its first event', async ({ stage, room, service }) => {
  const onGap = mock.fn()
  await stage.sendAll(room, 'a', range(3))
  await stage.rejects(
    room.consume('a', () => assert.fail('down')),
    /down/
  )
  service.dropped = 2

  await assert.rejects(stage.drain(room, 'a'), { name: 'GapError' })
  await assert.rejects(stage.drain(room, 'a'), { name: 'GapError' })
  assert.deepEqual(await stage.drain(room, 'a', { onGap }), [2])
  assert.equal(onGap.mock.callCount(), 1)
})

scenario('forget() deletes the positions', async ({ stage, room }) => {
  await stage.sendAll(room, 'a', [1])
  await stage.drain(room, 'a')

  await room.client.network.forget(await Encryption.createSharedKey(SECRET))

  assert.deepEqual(await stage.drain(room, 'a'), [1])
})

scenario('a wrong call names its remedy', async ({ stage }) => {
  const room = await stage.enter()

  await assert.rejects(room.queue('a', 1), /pass the option `state`/)
  await assert.rejects(room.consume('a', String), /join with the option `state`/)
  await assert.rejects(room.consume('a', String, { after: 7 }), /'start' or 'now', not 7/)
  await assert.rejects(room.send('a', 1, { timeout: 1 }), /no option 'timeout': use timeoutMs/)
  await assert.rejects(room.send('a', new Uint8Array(8e6)), { code: 'too_large' })
  await assert.rejects(room.latest([]), /at least one/)
  assert.throws(() => room.on('a'), /must be a function/)
})
