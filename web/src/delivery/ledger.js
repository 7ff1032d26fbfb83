/**
 * What a room remembers of the events that the application has finished, whatever brought them.
 *
 * It keeps their IDs in two generations. When the older one is forgotten, each author's newest time
 * in it becomes that author's floor. An unknown event at or below the floor may be a replay, or a
 * late event of another device with the same key, so it is delivered, but as unverified.
 *
 * Files of the room: a generation's IDs under its number, `authors` with the times, and `legacy`.
 */

import { toBytes, toText } from '../base/bytes.js'
import { ID_BYTES, IdSet, writeIds } from '../base/ids.js'
import { BoundedMap } from '../base/limits.js'
import { LEGACY_FILE, legacyIdOf } from './migration.js'

const GENERATION_MAX = 131_072
const KEPT_MIN = 1024 // IDs that no memory budget takes
const AUTHORS_MAX = 4096
const AUTHORS_FILE = 'authors'

/** @typedef {import('../wire/packing.js').Trace} Trace */

/** The newest time of each author, and of any commit. */
class Times {
  /** @type {Map<string, number>} */
  authors = new BoundedMap(AUTHORS_MAX)
  committedMs = 0

  /** @param {{authors: Iterable<[string, number]>, committedMs: number}} [other] */
  merge({ authors, committedMs } = new Times()) {
    for (const [author, sentMs] of authors) {
      const newestMs = Math.max(sentMs, this.authors.get(author) ?? 0)
      this.authors.delete(author) // the author that was silent longest is evicted
      if (author) this.authors.set(author, newestMs)
    }
    this.committedMs = Math.max(this.committedMs, committedMs)
    return this
  }

  toJSON() {
    return { authors: [...this.authors], committedMs: this.committedMs }
  }
}

/** @param {Uint8Array | undefined} file */
function readTimes(file) {
  try {
    return JSON.parse(toText(file))
  } catch {
    return {} // a power failure can leave it empty
  }
}

export class Ledger {
  generationMax = GENERATION_MAX
  areTimesSaved = true

  /** @param {import('./state.js').RoomState} store */
  constructor(store) {
    const files = store.takeFiles()
    const numbers = [...files.keys()].map(Number).filter(Number.isInteger)
    const times = readTimes(files.get(AUTHORS_FILE))
    /** @param {number} number */
    const load = number => ({
      number,
      ids: new IdSet(files.get(`${number}`)),
      times: new Times().merge(times[number])
    })
    this.store = store
    this.newer = load(Math.max(1, ...numbers))
    this.older = load(this.newer.number - 1)
    this.floors = new Times().merge(times.floors).merge(times[this.older.number - 1])
    this.legacy = new IdSet(files.get(LEGACY_FILE))
    for (const number of numbers) if (number < this.older.number) store.replace(`${number}`, null)
  }

  get bytes() {
    return ID_BYTES * (this.newer.ids.size + this.older.ids.size + this.legacy.size)
  }

  /** @param {bigint} id */
  has(id) {
    return this.newer.ids.has(id) || this.older.ids.has(id)
  }

  /**
   * Whether an event is finished. A copy that has lost its author's proof matches the proved event.
   * @param {import('../base/events.js').Message} message
   */
  knows(message) {
    const { id, provedId } = message.trace
    if (this.has(id) || (provedId !== id && this.has(provedId))) return true
    return this.legacy.size > 0 && this.legacy.has(legacyIdOf(message))
  }

  /** @param {Pick<Trace, 'author' | 'sentMs'>} trace */
  isBelowFloor({ author, sentMs }) {
    return sentMs <= this.floors.authors.get(author)
  }

  /**
   * Whether a record was read before its ID was forgotten.
   * @param {Pick<Trace, 'author' | 'sentMs'>} trace
   * @param {number} committedMs
   */
  wasPassed(trace, committedMs) {
    return this.isBelowFloor(trace) && committedMs <= this.floors.committedMs
  }

  /**
   * @param {Pick<Trace, 'id' | 'author' | 'sentMs'>} trace  of a finished event
   * @param {number} [committedMs]
   */
  add({ id, author, sentMs }, committedMs = 0) {
    if (this.has(id)) return
    if (this.newer.ids.size >= this.generationMax) this.rotate()
    this.newer.ids.add(id)
    this.newer.times.merge({ authors: [[author, sentMs]], committedMs })
    this.areTimesSaved = false
    this.store.append(`${this.newer.number}`, writeIds([id]))
  }

  /** @param {number} committedMs  of a record whose event was known already */
  noteCommit(committedMs) {
    this.newer.times.merge({ authors: [], committedMs })
  }

  /** Forgets the older generation. */
  rotate() {
    const { older, store } = this
    this.floors.merge(older.times)
    this.older = this.newer
    this.newer = { number: older.number + 2, ids: new IdSet(), times: new Times() }
    this.areTimesSaved = false
    this.saveTimes()
    store.append(`${this.newer.number}`, new Uint8Array())
    store.replace(`${older.number}`, null)
    if (!older.number || !this.legacy.size) return
    this.legacy = new IdSet()
    store.replace(LEGACY_FILE, null)
  }

  shrink() {
    const mayShrink = this.bytes > ID_BYTES * KEPT_MIN
    if (mayShrink) this.rotate()
    return mayShrink
  }

  /** The times matter only a generation later, so they are not saved with each event. */
  saveTimes() {
    if (this.areTimesSaved) return
    const { floors, newer, older } = this
    const times = { floors, [older.number]: older.times, [newer.number]: newer.times }
    this.store.replace(AUTHORS_FILE, toBytes(JSON.stringify(times)))
    this.areTimesSaved = true
  }
}
