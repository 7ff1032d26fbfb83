/** The local copies of `localFirst`, in virtual time. */

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { mock, test } from 'node:test'
import { RoomState, openState } from '../src/delivery/state/state.js'
import { connect } from '../src/node.js'
import { memoryDisk } from './rooms.js'
import { countWarnings, dataOf, range, scenario } from './stage.js'

const VECTORS = JSON.parse(
  readFileSync(new URL('../../tests/vectors/copies.json', import.meta.url))
)
const VALUE = Symbol('in place of the options of watch(), selects onValue()')
const toList = version => Object.assign([version], { synced: version.synced })
const describe = list => list && `${dataOf(list)}${list.synced ? '' : ' (copy)'}`.trim()
const filesOf = disk => disk.files.get('copies') ?? new Map()

/** Opens the application on a disk, and records its lists for a second. */
async function visit(stage, disk, options) {
  const room = await stage.enter(disk, { localFirst: true })
  const lists = []
  if (options === VALUE) room.onValue('a', version => lists.push(version ? toList(version) : null))
  else room.watch('a', list => lists.push(list), options)
  await stage.pass(1000)
  return { room, lists, shown: () => lists.map(describe) }
}

/** What a reload would show now, without the server. */
async function showOffline(stage, disk, ...how) {
  const { dial } = stage.service
  stage.service.dial = () => {
    const socket = Object.assign(new EventTarget(), { close() {} })
    stage.after(1, () => socket.dispatchEvent(new Event('close')))
    return socket
  }
  const { room, lists } = await visit(stage, disk.copy(), ...how)
  await stage.wait(room.close({ timeoutMs: 0 }))
  stage.service.dial = dial
  return lists
}

const describeOffline = async (...how) => (await showOffline(...how)).map(describe)

/** A scenario in which `disk` has a copy of the events 0, 1 and 2, and nobody uses it. */
const revisit = (name, run, options) =>
  scenario(name, async ({ stage, room, service }) => {
    const disk = memoryDisk()
    await stage.sendAll(room, 'a', range(3))
    await stage.wait((await visit(stage, disk, options)).room.close())
    await run({ stage, room, service, disk })
  })

/** Keeps the first records, and adds `later`. As at a real server, a lost cursor is unknown. */
async function restore(stage, count, later = []) {
  const { operations, records } = stage.service
  const { read } = operations
  await stage.setDown(true)
  const lost = new Set(records.splice(count).map(({ cursor }) => cursor))
  records.push(...later)
  operations.read = ({ after, ...header }) =>
    lost.delete(after) ? { ...read(header), gap: true } : read({ after, ...header })
  await stage.setDown(false)
}

function countWrites(disk) {
  const writeFiles = mock.method(disk, 'writeFiles')
  const changes = () => writeFiles.mock.calls.flatMap(call => call.arguments[0])
  return () => changes().reduce((sum, { bytes }) => sum + (bytes?.length ?? 0), 0)
}

// --- watch() ---

for (const [latest, first, last] of [
  [undefined, '0,1,2 (copy)', '0,1,2,3,4'],
  [2, '1,2 (copy)', '3,4']
]) {
  const name = `a list of ${latest ?? 'all'} events`
  const each = (promise, run) => revisit(`${name} ${promise}`, run, { latest })

  each("starts with its copy, and ends with the server's", async ({ stage, room, disk }) => {
    const { read } = stage.service.operations
    stage.service.operations.read = header => read({ ...header, limit: 1 })
    await stage.sendAll(room, 'a', [3, 4])

    assert.deepEqual((await visit(stage, disk, { latest })).shown(), [first, last])
    assert.deepEqual(await describeOffline(stage, disk, { latest }), [`${last} (copy)`])
  })

  each('is confirmed without a write if nothing has changed', async ({ stage, disk }) => {
    const written = countWrites(disk)

    const { shown } = await visit(stage, disk, { latest })

    assert.deepEqual(shown(), [first, first.replace(' (copy)', '')])
    assert.equal(written(), 0)
  })

  for (const [what, change, left] of [
    ['an expiry', async stage => (stage.service.dropped = 2), '2'],
    ['a purge', async stage => (stage.service.dropped = 3), ''],
    ['a restore', stage => restore(stage, 1), '0']
  ]) {
    each(`has the server's events after ${what}`, async ({ stage, disk }) => {
      const onGap = mock.fn()
      await change(stage)

      const { shown } = await visit(stage, disk, { latest, onGap })

      assert.deepEqual([...new Set(shown())], [first, left])
      assert.equal(onGap.mock.callCount(), 0)
      assert.deepEqual(await describeOffline(stage, disk, { latest }), [`${left} (copy)`.trim()])
    })

    each(`that stays open has the server's events after ${what}`, async ({ stage, disk }) => {
      const { shown } = await visit(stage, disk, { latest })

      await change(stage)
      await stage.setDown(true)
      await stage.setDown(false)

      assert.equal(shown().at(-1), left)
      assert.deepEqual(await describeOffline(stage, disk, { latest }), [`${left} (copy)`.trim()])
    })
  }

  each('writes in proportion to its events', async ({ stage, room, disk }) => {
    await visit(stage, disk, { latest })
    const written = countWrites(disk)

    for (const number of range(60)) await stage.sendAll(room, 'a', [number])
    await stage.pass(1000)

    assert.ok(written() < 60 * 500, `${written()} bytes`)
    assert.equal((await showOffline(stage, disk, { latest }))[0].length, latest ?? 63)
    assert.ok(!latest || [...filesOf(disk).values()][0].length < 20_000)
  })
}

revisit('a whole list reads on from its cursor', async ({ stage, room, disk, service }) => {
  await stage.sendAll(room, 'a', range(20))
  await stage.wait((await visit(stage, disk)).room.close())
  service.sentBytes = 0

  await visit(stage, disk)

  assert.ok(service.sentBytes < 2000, `${service.sentBytes} bytes`)
})

for (const [what, news, others, isReadOn] of [
  ['nothing new', 0, 0, true],
  ['one new event', 1, 0, true],
  ['many events of other names', 1, 60, true],
  ['more new events than it shows', 30, 0, false]
]) {
  const way = isReadOn ? 'reads on from its cursor' : 'is read anew'
  scenario(`after ${what}, a list with latest ${way}`, async ({ stage, room, service }) => {
    const disk = memoryDisk()
    await stage.sendAll(room, 'a', range(20))
    await stage.wait((await visit(stage, disk, { latest: 20 })).room.close())
    await stage.sendAll(room, 'b', range(others))
    await stage.sendAll(room, 'a', range(news))
    service.sentBytes = 0

    const { lists } = await visit(stage, disk, { latest: 20 })

    const records = service.sentBytes / service.records[0].bytes.length
    assert.ok(records < (isReadOn ? news : 24) + 5, `${records} records`)
    assert.deepEqual(dataOf(lists[1]), [...range(20), ...range(news)].slice(-20))
    assert.equal(lists[1].includes(lists[0].at(-1)), isReadOn)
  })
}

scenario('a search through the whole room is not repeated [full]', async context => {
  const { stage, room, service } = context
  const disk = memoryDisk()
  await stage.sendAll(room, 'a', ['far'])
  await stage.sendAll(room, 'b', [0])
  const { records } = service
  while (records.length < 10_500) records.push({ ...records[1], cursor: `${records.length + 1}-0` })
  await stage.sendAll(room, 'a', ['near'])
  const first = await visit(stage, disk, { latest: 5 })
  await stage.expect(() => first.lists.length)
  await stage.wait(first.room.close())
  service.sentBytes = 0

  const { room: page, shown } = await visit(stage, disk, { latest: 5 })

  assert.deepEqual(shown(), ['far,near (copy)', 'far,near'])
  assert.ok(service.sentBytes < 3000, `${service.sentBytes} bytes`)
  const { older } = page.watch('a', () => {}, { latest: 5 })
  assert.deepEqual(dataOf(await stage.wait(older())), [])
})

revisit('a list that stays connected notices an expiry too', async ({ stage, disk }) => {
  const room = await stage.enter(disk, { localFirst: true })
  const { waiters } = room.client.network.log
  const until = waiters.until.bind(waiters)
  // A whole hour of the simulated network would cost several CPU seconds.
  waiters.until = (isMet, timeoutMs) => until(isMet, timeoutMs === 3_600_000 ? 2000 : timeoutMs)
  const lists = []
  room.watch('a', list => lists.push(describe(list)))
  await stage.pass(1000)
  stage.service.dropped = 2

  await stage.pass(2000)

  assert.deepEqual(lists, ['0,1,2 (copy)', '0,1,2', '2'])
})

revisit('a lost record does not make a list start for ever', async ({ stage, room, disk }) => {
  const onGap = mock.fn()
  await stage.sendAll(room, 'a', [3, 4])
  stage.service.hole = 4

  const { shown } = await visit(stage, disk, { onGap })

  assert.deepEqual([shown().at(-1), onGap.mock.callCount()], ['0,1,2,4', 1])
})

revisit('a copy has the fields of its events, unchanged', async ({ stage, room, disk }) => {
  await stage.sendAll(room, 'a', [Uint8Array.of(0, 255), { text: 'a\nb' }, null])
  const reloaded = await stage.enter(disk, { localFirst: true })
  let original
  reloaded.watch('a', list => {
    if (!list.synced || original) return
    original = structuredClone(list)
    list[4].data.text = 'changed by the application'
  })
  await stage.pass(1000)
  stage.service.dropped = 1 // so that the whole file is written again
  await stage.setDown(true)
  await stage.setDown(false)

  const [list] = await showOffline(stage, disk)

  assert.deepEqual([list, list.expired], [original.slice(1), true])
  assert.ok(!Buffer.from([...filesOf(disk).values()][0]).includes(original[1].author))
})

revisit('a reader that lags behind its confirmations loses nothing', async context => {
  const { stage, room, disk, service } = context
  const { room: lagging } = await visit(stage, disk)
  for (const socket of service.sockets) socket.push = () => {}
  await stage.sendAll(room, 'a', ['theirs'])
  await stage.sendAll(lagging, 'a', ['ours'])

  const [offline] = await showOffline(stage, disk)
  const { shown } = await visit(stage, disk.copy())

  assert.equal(lagging.queued, 0)
  assert.deepEqual([describe(offline), offline.at(-1).pending], ['0,1,2,ours (copy)', false])
  assert.deepEqual(shown(), ['0,1,2,ours (copy)', '0,1,2,theirs,ours'])
})

for (const [what, others] of [
  ['at the end of the log', []],
  ['whose position another name has taken', [3]]
]) {
  revisit(`a restore takes our confirmed event ${what}`, async context => {
    const { stage, room, disk, service } = context
    const { room: lagging, shown } = await visit(stage, disk)
    for (const socket of service.sockets) socket.push = () => {}
    await stage.sendAll(room, 'b', others)
    const replacements = service.records.splice(3)
    await stage.sendAll(lagging, 'a', ['lost'])
    const before = shown().at(-1)

    await restore(stage, 3, replacements)

    assert.deepEqual([before, shown().at(-1)], ['0,1,2,lost', '0,1,2'])
    assert.deepEqual(await describeOffline(stage, disk), ['0,1,2 (copy)'])
  })
}

revisit('our event stays listed when another tab has sent it', async ({ stage, disk, service }) => {
  const listeners = new Map()
  const asTab = (id, storage) => {
    const post = notice => {
      for (const [to, take] of listeners) if (to !== id) take({ ...notice, from: id })
    }
    const tabs = { id, isFirst: true, announce() {}, listen: take => listeners.set(id, take), post }
    return { ...storage, tabs }
  }
  const sender = await stage.enter(asTab('1', disk.copy()))
  await stage.setDown(true)
  await sender.queue('a', 'ours')
  await disk.write([...sender.client.network.state.entries].filter(([key]) => /^outbox/.test(key)))
  const { room, lists } = await visit(stage, asTab('2', disk))
  const { isReachable } = service
  service.isReachable = host => host.disk?.tabs?.id !== '2' && isReachable.call(service, host)

  await stage.setDown(false)
  await stage.expect(() => !room.queued)
  await stage.pass(100)

  assert.deepEqual([describe(lists.at(-1)), lists.at(-1)[3].pending], ['0,1,2,ours (copy)', false])
  assert.deepEqual(await describeOffline(stage, disk), ['0,1,2,ours (copy)'])
})

revisit('text of three bytes a character is appended too', async ({ stage, room, disk }) => {
  await stage.sendAll(room, 'a', ['語'.repeat(20_000)])
  await visit(stage, disk)
  const written = countWrites(disk)

  await stage.sendAll(room, 'a', [3])
  await stage.pass(1000)

  assert.ok(written() > 0 && written() < 500, `${written()} bytes`)
})

revisit('our event stays listed if it is confirmed during close()', async ({ stage, disk }) => {
  const { room } = await visit(stage, disk)

  await room.queue('a', 'ours')
  await stage.wait(room.close())

  assert.equal(room.queued, 0)
  assert.deepEqual(await describeOffline(stage, disk), ['0,1,2,ours (copy)'])
})

revisit('a discarded event leaves the copy', async ({ stage, disk, service }) => {
  const { room } = await visit(stage, disk)
  service.isFull = true
  await room.queue('a', 'refused')
  await stage.pass(500)
  const queued = await describeOffline(stage, disk)

  await stage.wait(room.discard())

  assert.deepEqual(queued, ['0,1,2,refused (copy)'])
  assert.deepEqual(await describeOffline(stage, disk), ['0,1,2 (copy)'])
})

revisit('listeners share a state, whatever their options', async ({ stage, room, disk }) => {
  const { room: tab } = await visit(stage, disk)
  for (const options of [{}, { latest: 1 }, { latest: 1 }]) tab.watch('a', () => {}, options)
  await stage.pass(1000)

  for (const number of [3, 4]) await stage.sendAll(room, 'a', [number])
  await stage.pass(1000)

  assert.deepEqual(await describeOffline(stage, disk), ['0,1,2,3,4 (copy)'])
  assert.deepEqual(await describeOffline(stage, disk, { latest: 1 }), ['4 (copy)'])
  assert.deepEqual(await describeOffline(stage, disk, { latest: 2 }), [])
})

revisit(
  'older() waits for the server, and does not enlarge the copy',
  async ({ stage, disk }) => {
    const room = await stage.enter(disk, { localFirst: true })

    const events = await stage.wait(room.watch('a', () => {}, { latest: 1 }).older())

    assert.deepEqual(dataOf(events), [0, 1])
    assert.deepEqual(await describeOffline(stage, disk, { latest: 1 }), ['2 (copy)'])
  },
  { latest: 1 }
)

revisit('without the option, nothing reads or writes a copy', async ({ stage, room, disk }) => {
  const written = countWrites(disk)
  const lists = []
  await stage.sendAll(room, 'a', [3])
  const plain = await stage.enter(disk)

  plain.watch('a', list => lists.push(describe(list)))
  await stage.pass(1000)

  assert.deepEqual([lists, written()], [['0,1,2,3'], 0])
})

// --- onValue() ---

/** A scenario in which `disk` has a copy of the value 'old'. */
const reboot = (name, run) =>
  scenario(name, async ({ stage, room }) => {
    const disk = memoryDisk()
    const version = await stage.wait(room.setValue('a', 'old'))
    await stage.wait((await visit(stage, disk, VALUE)).room.close())
    await run({ stage, room, disk, version })
  })

reboot('an unchanged value is confirmed, and not written', async ({ stage, disk, version }) => {
  const written = countWrites(disk)

  const { lists, shown } = await visit(stage, disk, VALUE)
  await stage.setDown(true)
  await stage.setDown(false)

  assert.deepEqual([shown(), written()], [['old (copy)', 'old'], 0])
  assert.deepEqual(lists.flat(), [version, version])
  assert.deepEqual(Object.keys(lists[0][0]), ['name', 'data', 'author', 'time'])
})

for (const [what, change, last] of [
  ['a change', ({ room }) => room.setValue('a', 'new'), 'new'],
  ['a deletion', ({ room }) => room.deleteValue('a'), null],
  ['a purge', async ({ stage }) => (stage.service.dropped = 1), null]
]) {
  reboot(`a value ends as the server has it after ${what}`, async ({ stage, room, disk }) => {
    await stage.wait(change({ stage, room }))

    assert.deepEqual((await visit(stage, disk, VALUE)).shown(), ['old (copy)', last])
    assert.deepEqual(await describeOffline(stage, disk, VALUE), last ? ['new (copy)'] : [])
  })
}

reboot('our change enters the copy, also without a listener', async ({ stage, disk }) => {
  const room = await stage.enter(disk, { localFirst: true })

  await stage.wait(Promise.all([room.setValue('a', 'new'), room.setValue('b', 1), room.close()]))

  assert.deepEqual(await describeOffline(stage, disk, VALUE), ['new (copy)'])
  assert.equal(filesOf(disk).size, 1)
})

for (const [when, goOn] of [
  ['within seconds', stage => stage.pass(11_000)],
  ['at close()', (stage, device) => stage.wait(device.client.close())]
]) {
  reboot(`a value that found the disk full is written ${when}`, async ({ stage, room, disk }) => {
    const { room: device } = await visit(stage, disk, VALUE)
    disk.isFull = true
    for (const data of ['newer', 'newest']) await stage.wait(room.setValue('a', data))
    await stage.pass(1000)

    disk.isFull = false
    await goOn(stage, device)

    assert.deepEqual(await describeOffline(stage, disk, VALUE), ['newest (copy)'])
  })

  reboot(`a value that gave way to an event returns ${when}`, async ({ stage, disk }) => {
    const { room: device } = await visit(stage, disk, VALUE)
    stage.service.isFull = true // it has one log, so the event would replace the value
    mock.method(disk, 'write', () => Promise.reject(new Error('ENOSPC')), { times: 1 })
    await device.queue('b', 1)
    assert.equal(filesOf(disk).size, 0)

    await goOn(stage, device)

    assert.deepEqual(await describeOffline(stage, disk, VALUE), ['old (copy)'])
  })
}

for (const [kind, given, how, shown] of [
  ['value', reboot, VALUE, 'old (copy)'],
  ['list', revisit, undefined, '0,1,2 (copy)']
]) {
  for (const isOpened of [false, true]) {
    const when = isOpened ? 'before it is opened' : 'and is never opened'
    given(`a ${kind} returns that gives way ${when}`, async ({ stage, disk }) => {
      await stage.setDown(true)
      const device = await stage.enter(disk, { localFirst: true })
      mock.method(disk, 'write', () => Promise.reject(new Error('ENOSPC')), { times: 1 })
      await device.queue('b', 1)
      assert.equal(filesOf(disk).size, 0)
      const seen = []
      if (isOpened && how) device.onValue('a', version => seen.push(describe(toList(version))))
      else if (isOpened) device.watch('a', list => seen.push(describe(list)))
      await stage.pass(100)

      await stage.wait(device.client.close({ timeoutMs: 0 }))

      assert.deepEqual(seen, isOpened ? [shown] : [])
      assert.deepEqual(await describeOffline(stage, disk, how), [shown])
    })
  }
}

reboot('a value that is deleted while the disk is full stays so', async ({ stage, room, disk }) => {
  const { room: device } = await visit(stage, disk, VALUE)
  mock.method(disk, 'writeFiles', () => Promise.reject(new Error('ENOSPC')), { times: 1 })
  await stage.wait(room.setValue('a', 'new'))
  await stage.wait(room.deleteValue('a'))
  await stage.pass(1000)

  await stage.wait(device.client.close())

  assert.deepEqual(await describeOffline(stage, disk, VALUE), [])
})

// --- format, damage and limits ---

scenario('a list whose file has vanished is written whole', async ({ stage, room }) => {
  const disk = memoryDisk()
  await stage.sendAll(room, 'a', range(3))
  const { room: page } = await visit(stage, disk)
  disk.files.clear()

  await stage.sendAll(page, 'a', [3, 4])

  assert.deepEqual(await describeOffline(stage, disk), ['0,1,2,3,4 (copy)'])
})

revisit('the changes that 0.8.0 appends to a vanished file are no copy', async context => {
  const { stage, disk } = context
  const [[name, { length }]] = filesOf(disk)
  const { room: page } = await visit(stage, disk)
  await stage.sendAll(page, 'a', [3, 4])
  await stage.wait(page.close())

  filesOf(disk).set(name, filesOf(disk).get(name).slice(length))

  assert.ok(filesOf(disk).get(name).length)
  assert.deepEqual(await describeOffline(stage, disk), [])
})

revisit('a list that found the disk full is written at close()', async ({ stage, room, disk }) => {
  const { room: device } = await visit(stage, disk)
  disk.isFull = true
  await stage.sendAll(room, 'a', [3])
  await stage.pass(1000)
  await stage.sendAll(room, 'a', [4])
  await stage.pass(1000)
  disk.isFull = false

  await stage.wait(device.client.close())

  assert.deepEqual(await describeOffline(stage, disk), ['0,1,2,3,4 (copy)'])
})

scenario('the copies of 0.8.0 still open', async ({ stage }) => {
  const files = Object.entries(VECTORS.javascript).map(([name, text]) => [
    name,
    new Uint8Array(Buffer.from(text, 'base64'))
  ])
  const disk = memoryDisk(new Map(), new Map([['copies', new Map(files)]]))

  const [list] = await showOffline(stage, disk)

  assert.deepEqual(
    list.map(({ data, cursor, pending, time }) => [data, cursor, pending, time.toISOString()]),
    [
      ['first', '1-0', false, '2023-11-14T22:13:20.065Z'],
      [Uint8Array.of(251, 255), '2-0', false, '2023-11-14T22:13:21.170Z'],
      ['ours', null, true, '2023-11-14T22:13:22.315Z']
    ]
  )
  assert.deepEqual(await describeOffline(stage, disk, VALUE), ['kept (copy)'])
})

for (const [what, damage, first] of [
  ['a changed byte', bytes => bytes.with(40, bytes[40] ^ 1), 'queued (copy)'],
  ['no content', bytes => bytes.fill(0), 'queued (copy)'],
  ['a torn end', bytes => bytes.slice(0, -9), '0,1,2,queued (copy)']
]) {
  revisit(`a copy with ${what} loses no event, and is repaired`, async context => {
    const { stage, disk, service } = context
    const { room } = await visit(stage, disk)
    service.isFull = true
    await room.queue('a', 'queued')
    await stage.wait(room.close())
    for (const [name, bytes] of filesOf(disk)) filesOf(disk).set(name, damage(bytes))

    assert.deepEqual(await describeOffline(stage, disk), [first])
    service.isFull = false
    assert.equal((await visit(stage, disk)).shown().at(-1), '0,1,2,queued')
    assert.deepEqual(await describeOffline(stage, disk), ['0,1,2,queued (copy)'])
  })
}

revisit('a list beyond its limit has no copy, and one warning [full]', async context => {
  const { stage, room, disk } = context
  const { lists } = await visit(stage, disk)

  for (const size of [2e6, 2e6, 2e5, 1]) await stage.sendAll(room, 'a', ['x'.repeat(size)])
  await stage.expect(() => lists.at(-1).length === 7)

  assert.deepEqual([filesOf(disk).size, countWarnings(/gets no local copy/)], [0, 1])
})

revisit('the least recently used copy goes first', async ({ stage, disk }) => {
  await stage.wait((await visit(stage, disk, { latest: 1 })).room.close())
  const { room } = await visit(stage, disk)
  room.client.network.state.copies.bytesMax = 2 * 4096

  room.watch('a', () => {}, { latest: 2 })
  await stage.pass(1000)

  assert.equal(filesOf(disk).size, 2)
  assert.deepEqual(await describeOffline(stage, disk, { latest: 1 }), [])
})

revisit('copies give way to queued events, which keep their order', async context => {
  const { stage, room, disk } = context
  const { room: device } = await visit(stage, disk)
  const { write } = disk
  disk.write = async function (changes) {
    if (filesOf(disk).size && JSON.stringify(changes).length > 5000) throw new Error('ENOSPC')
    return write.call(this, changes)
  }
  const data = ['x'.repeat(5000), 'small']

  await Promise.all(data.map(each => device.queue('b', each)))
  await stage.wait(device.flush())

  assert.deepEqual(await stage.drain(room, 'b', { after: 'start' }), data)
  assert.equal(filesOf(disk).size, 0)
})

revisit('on a full disk, a list tries again only now and then', async ({ stage, room, disk }) => {
  const { shown } = await visit(stage, disk)
  const { writeFiles } = disk
  let attempts = 0
  disk.writeFiles = async function (changes) {
    if (!changes.some(({ bytes }) => bytes)) return writeFiles.call(this, changes)
    attempts++
    throw new Error('ENOSPC')
  }
  for (const number of [3, 4, 5, 6]) await stage.sendAll(room, 'a', [number])
  const early = attempts
  await stage.pass(60_000)
  const left = filesOf(disk).size

  disk.writeFiles = writeFiles
  await stage.sendAll(room, 'a', [7])
  await stage.pass(11_000)

  assert.deepEqual([early, attempts - early, left, countWarnings(/srpnode/)], [2, 6, 0, 0])
  assert.deepEqual(await describeOffline(stage, disk), [`${shown().at(-1)} (copy)`])
})

revisit('a start reads only the copy that it shows', async ({ stage, disk }) => {
  await stage.wait((await visit(stage, disk, { latest: 1 })).room.close())
  const room = await stage.enter(disk, { localFirst: true })
  const { mock: reads } = mock.method(disk, 'readFiles')

  room.watch('a', () => {})
  await stage.pass(1000)

  const [name] = filesOf(disk).keys()
  assert.deepEqual(
    reads.calls.map(call => call.arguments),
    [['copies', name]]
  )
})

for (const [how, files] of [
  ['is joined', 1],
  ['is no longer joined', 0]
]) {
  revisit(`after 14 months, a room that ${how} has ${files} copies`, async ({ disk }) => {
    const [[, { room }]] = [...disk.read()].filter(([key]) => key.startsWith('copy/'))
    const { atMs } = disk.read().get('age')

    for (const month of range(15)) {
      const state = await openState('disk', async () => disk)
      const timeMs = atMs + month * 30 * 86_400_000
      if (files) new RoomState(state, room).touch(timeMs)
      state.forgetUnused(timeMs)
      await state.close()
    }

    const listings = [...disk.read().keys()].filter(key => key.startsWith('copy/'))
    assert.deepEqual([filesOf(disk).size, listings.length], [files, files])
  })
}

test('a wrong option names its remedy', async () => {
  const start = options => connect('http://127.0.0.1:9', 'app', options)
  await assert.rejects(start({ localFirst: true }), /pass the option `state`/)
  await assert.rejects(start({ localFirst: 1, state: 'unused' }), /true or false/)
})
