/** The merge rule of the shopping list, in virtual time. */

import assert from 'node:assert/strict'
import { mock } from 'node:test'
import { watchList } from '../examples/list/list.js'
import { memoryDisk } from './rooms.js'
import { dataOf, logError, scenario } from './stage.js'

const YEAR_MS = 365 * 86_400_000
const milk = (status, time) => ({ name: 'milk', status, time })
const countEvents = stage => stage.service.records.length

/** A page with a device of its own. */
async function openPage(stage, disk = memoryDisk()) {
  const room = await stage.enter(disk, { localFirst: true })
  const page = { room }
  const set = watchList(room, items => {
    page.shows = items.map(({ name, status }) => `${name} ${status}`).join()
  })
  page.edit = async (name, status, clockMs) => {
    const now = mock.method(Date, 'now', () => clockMs)
    const queueing = set(name, status)
    now.mock.restore()
    await stage.wait(queueing)
    await stage.pass(1000)
  }
  await stage.pass(1000)
  return page
}

/** What a page of 0.8.0 shows: the last event wins. */
const readLast = async (stage, room) => dataOf(await stage.wait(room.latest('item')))[0].status

scenario('an older edit that arrives last loses, also after expiry', async ({ stage, room }) => {
  const page = await openPage(stage)

  await stage.sendAll(room, 'item', [milk('needed', 1), milk('removed', 3), milk('bought', 2)])
  await stage.pass(10_000)

  assert.equal(page.shows, '')
  assert.equal(countEvents(stage), 4)
  assert.equal(await readLast(stage, room), 'removed')
  for (const expired of [1, 2, 3, 4]) {
    stage.service.dropped = expired
    assert.equal((await openPage(stage)).shows, '', `after ${expired} events have expired`)
  }
  assert.equal(countEvents(stage), 4)
})

scenario('an offline edit loses to the later removal by a partner', async ({ stage }) => {
  const [disk, partner] = [memoryDisk(), await openPage(stage)]
  await partner.edit('milk', 'needed', 1000)
  const page = await openPage(stage, disk)
  stage.isDropped = (...ends) => ends.some(host => host.disk === disk)
  await page.edit('milk', 'bought', 2000)
  await partner.edit('milk', 'removed', 3000)
  assert.equal(page.shows, 'milk bought')

  stage.isDropped = () => false
  await stage.pass(60_000)

  assert.equal(page.room.queued, 0)
  assert.deepEqual([page.shows, partner.shows], ['', ''])
  assert.ok(countEvents(stage) <= 5, 'each page repeats the winner at most once')
})

scenario('an edit beats those that its author has seen, whatever the clocks', async ({ stage }) => {
  const [fast, slow] = [await openPage(stage), await openPage(stage)]

  await fast.edit('milk', 'needed', 90 * YEAR_MS)
  await slow.edit('milk', 'bought', 0)

  assert.deepEqual([fast.shows, slow.shows], ['milk bought', 'milk bought'])
  assert.equal(countEvents(stage), 2)
})

scenario('an edit without a valid time beats those before it', async ({ stage, room }) => {
  const page = await openPage(stage)
  await page.edit('milk', 'needed', 90 * YEAR_MS)

  for (const time of [undefined, null, '1', 1.5, 1e300, {}]) {
    const status = `bought at ${JSON.stringify(time)}`
    await stage.sendAll(room, 'item', [milk(status, time)])
    await stage.pass(1000)
    assert.equal(page.shows, `milk ${status}`)
  }
  await page.edit('milk', 'needed', 0)

  assert.equal(page.shows, 'milk needed')
  assert.equal(countEvents(stage), 8)
})

scenario('the highest valid time does not lock an item', async ({ stage, room }) => {
  await stage.sendAll(room, 'item', [milk('needed', Number.MAX_SAFE_INTEGER)])
  const page = await openPage(stage)

  await page.edit('milk', 'bought', 0)
  assert.equal(page.shows, 'milk bought')
  await page.edit('milk', 'removed', 0)
  assert.equal(page.shows, '')
})

scenario('a list without times opens in its order, and unchanged', async ({ stage, room }) => {
  const edits = ['milk needed', 'tea needed', 'eggs needed', 'milk removed', 'milk needed']
  const toData = ([name, status]) => ({ name, status })
  const events = [...edits, 'tea bought'].map(edit => toData(edit.split(' ')))
  await stage.sendAll(room, 'item', [...events, null, 'no item'])

  assert.equal((await openPage(stage)).shows, 'tea bought,eggs needed,milk needed')
  assert.equal(countEvents(stage), 8)
})

scenario('a removal by a page of 0.8.0 beats an older offline edit', async ({ stage, room }) => {
  const page = await openPage(stage)
  const removal = await stage.wait(room.send('item', milk('removed')))

  await stage.sendAll(room, 'item', [milk('bought', removal.time - 1000)])
  await stage.pass(1000)

  assert.equal(page.shows, '')
  assert.equal(await readLast(stage, room), 'removed')
})

scenario('a part of the list causes no repetition', async ({ stage, room, service }) => {
  await stage.sendAll(room, 'item', [milk('needed', 2), milk('bought', 1), milk('removed', 3)])
  const { read } = service.operations
  service.operations.read = header => read({ ...header, limit: 1 })

  assert.equal((await openPage(stage)).shows, '')
  assert.equal(countEvents(stage), 3)
})

scenario('on a full disk, a page tries once to repeat the winner', async ({ stage, room }) => {
  const disk = memoryDisk()
  const page = await openPage(stage, disk)
  disk.isFull = true
  logError.mock.resetCalls()

  await stage.sendAll(room, 'item', [milk('needed', 2), milk('bought', 1)])
  await stage.pass(10_000)

  assert.equal(page.shows, 'milk needed')
  assert.equal(logError.mock.callCount(), 1)
})
