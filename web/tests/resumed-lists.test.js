/** A list with `latest` that reads on from its copy equals one that is read anew. */

import assert from 'node:assert/strict'
import { toHex } from '../src/base/bytes.js'
import { PART_BYTES, START, positionOf, readRecord } from '../src/wire/logwire.js'
import { seedOf } from '../sim/seed.js'
import { randomOf } from '../sim/world.js'
import { memoryDisk } from './rooms.js'
import { range, scenario } from './stage.js'
import { runs } from './tiers.js'

const VISITS = 10
const PAGE_RECORDS = 7
const DAMAGED = new Uint8Array(PART_BYTES + 1) // as the server lists it

/** Unlike those of LogService, its cursors tell two histories apart, as at a real server. */
class History {
  /** @type {{cursor: string, bytes: Uint8Array, timeMs: number}[]} */
  records = []
  floor = 0
  written = 0
  lookBacks = 0
  isFull = false

  constructor(service) {
    this.service = service
    Object.assign(service.operations, {
      append: (_, bytes) => (this.isFull ? { error: 'quota', message: 'full' } : this.add(bytes)),
      back: header => this.back(header),
      fetch: () => ({ error: 'gone', message: 'the record is damaged' }),
      read: header => this.read(header)
    })
  }

  cursorAt(position) {
    return this.records[position - 1]?.cursor ?? START
  }

  get head() {
    return this.cursorAt(this.records.length)
  }

  add(bytes) {
    this.records.push({ cursor: `${this.records.length + 1}-${++this.written}`, bytes, timeMs: 1 })
    for (const socket of this.service.sockets) socket.push()
    return { cursor: this.head }
  }

  back({ before, limit }) {
    if (limit) this.lookBacks++
    const older = this.records.slice(this.floor, before && Math.max(0, positionOf(before) - 1))
    const found = older.slice(Math.max(0, older.length - Math.min(limit, PAGE_RECORDS)))
    return { ...this.service.page(found), cursor: this.head, more: found.length < older.length }
  }

  read({ after, names, limit = Infinity }) {
    const isKnown = positionOf(after) >= this.floor && after === this.cursorAt(positionOf(after))
    const start = isKnown ? positionOf(after) : this.floor
    const found = this.records.slice(start, start + Math.min(limit, PAGE_RECORDS))
    const isListed = ({ bytes }, index) =>
      !names ||
      (!index && !isKnown) ||
      bytes === DAMAGED ||
      names.includes(toHex(readRecord(bytes)[0].usr1))
    const cursor = this.cursorAt(start + found.length)
    const page = this.service.page(found.filter(isListed))
    return { ...page, cursor, more: cursor !== this.head, gap: Boolean(after) && !isKnown }
  }
}

const describe = list => ({
  events: list.map(({ id, data, cursor, pending }) => [data, cursor, pending, id].join(' ')),
  expired: list.expired,
  complete: list.complete
})

/** Opens the list, and waits until it is synced. */
async function open(stage, disk, names, latest) {
  const room = await stage.enter(disk, { localFirst: true })
  const [lists, gaps] = [[], []]
  const onGap = ({ code }) => gaps.push(code)
  const { older } = room.watch(names, list => lists.push(list), { latest, onGap })
  await stage.expect(() => lists.at(-1)?.synced)
  return { room, lists, gaps, older }
}

/** What an application sees at its start, and when it then pages back. */
async function observe(stage, history, ...how) {
  history.lookBacks = 0
  const { room, lists, gaps, older } = await open(stage, ...how)
  const isReadOn = !history.lookBacks
  const synced = lists.find(list => list.synced)
  const earlier = lists.slice(0, lists.indexOf(synced)).map(describe)
  const seen = [describe(synced), [...gaps]]
  for (const count of [2, 100]) {
    seen.push(describe(await stage.wait(older(count))), describe(lists.at(-1)), [...gaps])
  }
  await stage.wait(room.close({ timeoutMs: 0 }))
  for (const list of earlier) assert.deepEqual(list, earlier[0])
  return { seen, isReadOn }
}

for (const { seed, label } of runs({ test: 1, long: 100 })) {
  scenario(`a list from a copy equals a fresh one, ${label}`, async ({ stage, room, service }) => {
    const random = randomOf(seedOf(seed))
    const below = count => Math.floor(random() * count)
    const pick = choices => choices[below(choices.length)]
    const history = new History(service)
    const [names, latest, disk] = [pick(['a', ['a', 'b']]), pick([1, 3, 5, 12]), memoryDisk()]
    let sent = 0
    const send = async (from, count, among) => {
      await stage.wait(Promise.all(range(count).map(() => from.send(pick(among), sent++))))
    }
    const trim = count => (history.floor = Math.min(history.floor + count, history.records.length))
    const changes = [
      ...range(6).map(() => () => send(room, below(4), 'abc')),
      () => send(room, below(20), pick(['a', 'c'])),
      () => trim(below(4)), // an expiry
      () => trim(below(history.records.length)), // an erasure
      () => below(2) && trim(Infinity), // a purge
      () => below(2) && history.add(DAMAGED),
      () => history.records.length && history.add(pick(history.records.slice(-6)).bytes),
      async function restore() {
        await stage.setDown(true)
        history.records.splice(history.records.length - below(2) * below(5))
        history.floor = below(Math.min(history.floor, history.records.length) + 1)
        await stage.setDown(false)
      }
    ]
    const change = async () => {
      for (let count = below(3); count; count--) await pick(changes)()
    }
    let readOn = 0

    for (let visit = 0; visit < VISITS || (!readOn && visit < 5 * VISITS); visit++) {
      const { room: page, older } = await open(stage, disk, names, latest)
      await change()
      if (!below(3)) await stage.wait(older(below(5) + 1))
      await send(page, below(2), 'ab')
      await stage.pass(pick([0, 200]))
      history.isFull = true
      if (!below(4)) await page.queue('a', sent++)
      await stage.wait(page.close({ timeoutMs: 0 }))
      await stage.pass(100)
      history.isFull = false
      await change()
      history.isFull = true
      const bare = disk.copy()
      bare.files.delete('copies')

      const resumed = await observe(stage, history, disk.copy(), names, latest)
      const fresh = await observe(stage, history, bare, names, latest)

      assert.deepEqual(resumed.seen, fresh.seen, `visit ${visit}`)
      readOn += resumed.isReadOn
      history.isFull = false
    }
    assert.ok(readOn)
  })
}
