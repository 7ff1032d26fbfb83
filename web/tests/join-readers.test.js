/** What the readers of join() say and skip at the edges of a history, in virtual time. */

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { mock, test } from 'node:test'
import { inspect } from 'node:util'
import { useUptime } from '../src/base/stopwatch.js'
import { Progress } from '../src/rooms/progress.js'
import { PART_BYTES } from '../src/wire/logwire.js'
import { countWarnings, dataOf, listen, range, scenario } from './stage.js'

const DAY_MS = 86_400_000
const VECTORS = new URL('../../tests/policy/progress.json', import.meta.url)

// --- watch() ---

function watch(room, options) {
  const lists = []
  const { older } = room.watch('a', events => lists.push(events), options)
  return { lists, older }
}

scenario('only a whole list is synced', async ({ stage, room, service }) => {
  const { read } = service.operations
  service.operations.read = header => read({ ...header, limit: 2 })
  await stage.sendAll(room, 'a', range(4))
  await stage.sendAll(room, 'b', [1])

  const { lists } = watch(room)
  await stage.pass(1000)

  const states = lists.map(({ length, synced, expired }) => `${length} ${synced} ${expired}`)
  assert.deepEqual(states, ['2 false false', '4 false false', '4 true false'])
  assert.deepEqual(Object.keys(lists[0]), ['0', '1'])
})

scenario('a list says how long the server keeps events', async ({ stage, room, service }) => {
  await stage.setDown(true)
  service.retentionMs = 3_600_000
  const { lists } = watch(room)
  await stage.setDown(false)

  assert.equal(lists.at(-1).retentionMs, 3_600_000)
})

scenario('a list of unsent events is not synced', async ({ stage, room }) => {
  await stage.setDown(true)
  await room.queue('a', 1)

  const { lists } = watch(room, { latest: 5 })
  await stage.setDown(false)

  assert.deepEqual([lists[0].synced, lists.at(-1).synced], [false, true])
})

for (const [dropped, latest, expired] of [
  [0, 9, false],
  [1, undefined, true],
  [1, 2, false],
  [1, 3, true],
  [3, undefined, true],
  [3, 1, true]
]) {
  const name = `expired is ${expired} for ${latest ?? 'all'} of 3 events, with ${dropped} removed`
  scenario(name, async ({ stage, room, service }) => {
    await stage.sendAll(room, 'a', range(3))
    service.dropped = dropped

    const { lists, older } = watch(room, { latest })
    await stage.pass(500)
    await stage.wait(older())

    assert.deepEqual([lists[0].synced, lists[0].expired], [true, expired])
    assert.equal(lists.at(-1).expired, dropped > 0)
  })
}

// --- restores, expiry and clocks ---

for (const { name, steps, old, new: news, saved } of JSON.parse(readFileSync(VECTORS)).cases) {
  test(`progress: ${name}`, () => {
    const methods = { event: 'noteEvent', gap: 'noteGap', clock: 'noteClock' }
    let progress = new Progress()

    for (const [step, ...values] of steps) {
      if (step === 'restart') progress = Progress.load(progress.dump())
      else progress[methods[step]](...values)
    }

    assert.deepEqual(
      [...old, ...news].filter(each => progress.isOld(...each)),
      old
    )
    assert.deepEqual(progress.dump(), saved)
  })
}

/** Returns the cursor of the last reading, which restore() loses. */
async function sendCommands(stage, room) {
  await stage.sendAll(room, 'command', range(3))
  return (await stage.sendAll(room, 'reading', range(3))).at(-1).cursor
}

async function restore(stage) {
  await stage.pass(1000)
  await stage.setDown(true)
  const { operations, records } = stage.service
  const { read } = operations
  records.length = 3
  operations.read = ({ after, ...header }) =>
    parseInt(after) > records.length ? { ...read(header), gap: true } : read({ after, ...header })
  await stage.setDown(false)
}

scenario('on() goes back only with `after` or a function', async ({ stage, room }) => {
  const after = await sendCommands(stage, room)
  const codes = []
  const onGap = ({ code }) => codes.push(code)
  const all = [{}, { after, onGap: 'skip' }, { after }, { onGap }]
  const heard = all.map(options => listen(room, 'command', options))

  await restore(stage)
  await stage.sendAll(room, 'command', ['new'])
  await stage.pass(1000)

  assert.deepEqual(heard, [['new'], ['new'], [0, 1, 2, 'new'], [0, 1, 2, 'new']])
  assert.deepEqual(codes, ['restored'])
  assert.deepEqual([/skipped 3 event/, /expired/].map(countWarnings), [2, 0])
})

scenario('a worker chooses how to pass a restore', async ({ stage, room, disk }) => {
  const after = await sendCommands(stage, room)
  await stage.drain(room, 'command')
  await restore(stage)
  await stage.sendAll(room, 'command', ['new'])
  await stage.sendAll(room, 'other', ['unread'])
  const restart = async (...how) => stage.drain(await stage.enter(disk.copy()), ...how)

  await assert.rejects(restart('command'), { code: 'restored', message: /onGap: 'skip'/ })
  await assert.rejects(
    stage.drain(await stage.enter(), 'command', { after, onGap: 'skip' }),
    /no commit time/
  )
  assert.deepEqual(await restart('command', { onGap: 'skip' }), ['new'])
  assert.deepEqual(await restart(['command', 'other'], { onGap: 'skip' }), ['new', 'unread'])
  assert.deepEqual(await restart('command', { onGap() {} }), [0, 1, 2, 'new'])
})

scenario('a worker passes an expiry without a time', async ({ stage, room, service }) => {
  const [{ cursor: after }] = await stage.sendAll(room, 'a', range(3))
  service.dropped = 2

  await assert.rejects(stage.drain(room, 'a', { after }), { code: 'expired' })
  await assert.rejects(stage.drain(room, 'a', { onGap: 'ignore' }), /a function or 'skip'/)
  assert.deepEqual(await stage.drain(room, 'a', { onGap: 'skip' }), [2])
  assert.equal(countWarnings(/has expired/), 1)
})

scenario('on() gets an event from a second server whose clock is behind', async context => {
  const { stage, room, service } = context
  const heard = listen(room, 'a')
  await stage.pass(1000)
  const page = service.page.bind(service)
  service.page = found => page(found.map(each => ({ ...each, timeMs: each.timeMs - 300_000 })))

  await stage.sendAll(room, 'a', ['new'])
  await stage.pass(1000)

  assert.deepEqual(heard, ['new'])
})

scenario('a gap within a commit skips no later event', async ({ stage, room, service }) => {
  const [{ cursor: after }] = await stage.sendAll(room, 'a', range(4))
  for (const record of service.records) record.timeMs = service.records[0].timeMs
  service.hole = 3

  assert.deepEqual(await stage.drain(room, 'a', { after, onGap: 'skip' }), [1, 3])
})

scenario('a damaged record skips no event of an earlier time', async ({ stage, room, service }) => {
  await stage.sendAll(room, 'a', [0, 1, 2])
  service.records[1].bytes = new Uint8Array(PART_BYTES + 1)
  service.operations.fetch = () => ({ error: 'gone', message: 'the record is damaged' })
  service.records[2].timeMs -= DAY_MS

  assert.deepEqual(await stage.drain(room, 'a', { onGap: 'skip' }), [0, 2])
})

scenario('a position gets its time before the worker asks to skip', async ({ stage, room }) => {
  const after = await sendCommands(stage, room)
  await stage.pass(1000)
  await stage.sendAll(room, 'reading', [3])
  await stage.drain(room, 'command', { after })

  await restore(stage)
  await stage.sendAll(room, 'command', ['new'])

  assert.deepEqual(await stage.drain(room, 'command', { onGap: 'skip' }), ['new'])
})

for (const [name, uptimeStepS, expected] of [
  ['a device whose clock is set gets no old events, but a warning', 0, []],
  ['a suspended device misses nothing', DAY_MS / 1000, [1]],
  ['a suspended page misses nothing', NaN, [1]]
]) {
  scenario(name, async ({ stage, room }) => {
    await stage.sendAll(await stage.enter(), 'a', [1])
    await stage.pass(1000)
    await stage.setDown(true)
    const yesterdayMs = Date.now() - DAY_MS
    const now = mock.method(Date, 'now', () => yesterdayMs)
    useUptime(() => 0)
    const heard = listen(room, 'a')

    now.mock.restore()
    useUptime(() => uptimeStepS)
    await stage.setDown(false)

    assert.deepEqual(heard, expected)
    assert.equal(countWarnings(/the clock jumped/), 1 - expected.length)
  })
}

// --- watching a worker, and paging ---

scenario('the error of a handler names its event', async ({ stage, room }) => {
  const [first, { id, cursor }] = await stage.sendAll(room, 'a', range(2))
  const error = new Error('down')

  for (const after of ['start', first.cursor]) {
    await stage.rejects(
      room.consume('a', () => Promise.reject(error), { after }),
      { message: 'down' }
    )
  }

  assert.deepEqual(inspect(error).match(/the ID .*/g), [`the ID ${id} at the cursor ${cursor}`])
})

scenario('a program can count queued and unread events', async ({ stage, room, service }) => {
  await stage.setDown(true)
  for (const number of range(4)) await room.queue('a', number)
  assert.equal(room.queued, 4)
  await stage.setDown(false)
  service.dropped = 2

  const counting = ['start', '1-0', '3-0', '4-0'].map(cursor => room.countAfter(cursor))

  assert.deepEqual([room.queued, await stage.wait(Promise.all(counting))], [0, [2, 2, 1, 0]])
})

scenario('latest() pages back from a cursor', async ({ stage, room }) => {
  const sent = await stage.sendAll(room, 'a', range(4))

  const page = await stage.wait(room.latest('a', 2, { before: sent[3].cursor }))

  assert.deepEqual(dataOf(page), [1, 2])
  await assert.rejects(room.latest('a', 2, { before: 3 }), /before must be the cursor/)
})

// --- the filter by name ---

scenario(
  'a position passes other names without their download',
  async ({ stage, room, service }) => {
    const cursors = []
    room.consume('command', String, { onCursor: cursor => cursors.push(cursor) })
    const remove = room.on('reading', String)
    await stage.pass(1000)
    remove()
    await stage.sendAll(room, 'reading', [0])
    await stage.pass(1000)
    service.sentBytes = 0

    await stage.sendAll(room, 'reading', Array(5).fill('x'.repeat(2000)))
    await stage.pass(11_000)

    assert.deepEqual(cursors.slice(-2), ['1-0', '6-0'])
    assert.ok(service.sentBytes < 2000)
  }
)

scenario('readers of different names come and go, and miss nothing', async ({ stage, room }) => {
  const writer = await stage.enter()
  const choose = choices => choices[Math.floor(choices.length * stage.random())]
  const names = range(100).map(() => choose('abcde'))
  const many = range(33).map(String)
  const heard = []

  for (const [number, name] of names.entries()) {
    writer.send(name, number)
    await stage.pass(50 * stage.random())
    if (number % 25 === 0) heard.push(listen(room, 'abcd'[heard.length], { after: 'start' }))
    if (number % 20 !== 5) continue
    const remove = room.on(choose(['e', many, many.slice(1)]), String, { after: 'start' })
    stage.after(400 * stage.random(), remove)
  }
  await stage.pass(3000)

  assert.deepEqual(
    heard,
    [...'abcd'].map(name => range(100).filter(i => names[i] === name))
  )
})

scenario('a reader that pauses through a restore notices it', async ({ stage, room }) => {
  await sendCommands(stage, room)
  const slow = []
  let resume
  const gate = new Promise(resolve => (resume = resolve))
  room.on('command', ({ data }) => gate.then(() => slow.push(data)))
  listen(room, 'command')
  await stage.sendAll(room, 'command', ['lost'])

  await restore(stage)
  await stage.sendAll(room, 'command', ['new'])
  resume()
  await stage.pass(1000)

  assert.deepEqual(slow, ['lost', 'new'])
})
