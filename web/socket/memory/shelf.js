// Keeps the segments of the journals in IndexedDB, which all windows and users share.
//
// A segment's key is the label of its reader (readers.js), with its journal and its order.

import { Database } from '../base/database.js'
import { readSegment } from './journal.js'
import {
  KEPT_S,
  READERS_MAX,
  claimLabel,
  findPredecessor,
  isOfEarlierEra,
  isSameReader,
  nameReader
} from './readers.js'

/** A saved state has these in place of the device. The others have the commands. */
export const STATE_JOURNALS = ['events', 'packets']

export class Shelf {
  #database
  #order = 0 // of the newest segment; it follows the clock, in case the keys cannot be read
  /** @type {string[]} */
  #obsolete = []
  /** @type {Set<string>} the keys of this start's segments */
  #made = new Set()

  /** @param {Core} core */
  constructor(core) {
    this.#database = new Database(core, 'srpDelivered', 'segments')
  }

  /**
   * Returns the earlier segments of a reader, oldest first, or nothing if the storage fails.
   * @type {(reader: Reader) => Promise<{found: Shelved[], predecessor?: Reader} | undefined>}
   */
  async load(reader) {
    const keys = await this.#database.listKeys()
    if (!keys) return undefined
    const all = keys.map(key => ({ key, label: readLabel(key) }))
    all.sort((one, other) => one.label.order - other.label.order)
    this.#order = Math.max(this.#order, all.at(-1)?.label.order ?? 0)
    const stale = findStale(all.map(each => each.label))
    const isVoid = ({ label }) =>
      stale.has(label) || (STATE_JOURNALS.includes(label.journal) && isOfEarlierEra(label, reader))
    this.#obsolete.push(...all.filter(isVoid).map(each => each.key))

    const valid = all.filter(each => !isVoid(each) && each.label.cluster === reader.cluster)
    const earlier = valid.filter(each => !this.#made.has(each.key)).map(each => each.label)
    const predecessor = findPredecessor(earlier, reader)
    const own = valid.filter(each => isSameReader(each.label, predecessor ?? reader))
    const values = own.length > 0 ? await this.#database.readAll(own.map(each => each.key)) : []
    const found = values?.map((value, at) => {
      const { key, label } = own[at]
      return { label, segment: { ...readSegment(value), key } }
    })
    return found && { found, predecessor }
  }

  /** @type {(shelved: Shelved, reader: Reader) => boolean} whether its key changes */
  claim({ label, segment }, reader) {
    const key = JSON.stringify(claimLabel(label, reader))
    if (key === JSON.stringify(label)) return false
    this.discard(segment)
    segment.key = key
    return true
  }

  /** @param {Segment} segment the next `save()` deletes its stored copy */
  discard({ key }) {
    if (key) this.#obsolete.push(key)
  }

  /**
   * Stores all changes in one transaction. Returns whether that has worked.
   * @type {(writer: Reader, journals: [string, Journal][]) => Promise<boolean>}
   */
  async save(writer, journals) {
    const changes = journals.flatMap(([name, journal]) => {
      for (const each of journal.dropped.splice(0)) this.discard(each)
      return [...journal.unsaved].map(segment => ({ name, journal, segment }))
    })
    const removals = this.#obsolete.splice(0)
    if (changes.length + removals.length === 0) return true
    const writes = changes.map(({ name, journal, segment }) => {
      journal.unsaved.delete(segment)
      segment.key ??= this.#makeKey(writer, name)
      const { key, atMs, isFresh, marks } = segment
      return { key, value: { atMs, isFresh, entries: [...marks] } }
    })
    if (await this.#database.change(writes, removals)) return true
    this.#obsolete.push(...removals)
    for (const { journal, segment } of changes) journal.markUnsaved(segment)
    return false
  }

  /** @type {(writer: Reader, journal: string) => string} */
  #makeKey(writer, journal) {
    this.#order = Math.max(this.#order + 1, Date.now())
    const key = JSON.stringify({ ...writer, journal, order: this.#order })
    this.#made.add(key)
    return key
  }
}

/** @type {(key: string) => Label} a damaged one is the oldest */
function readLabel(key) {
  try {
    const label = JSON.parse(key)
    label.isIdDrawn ??= label.window !== undefined // 0.21.0 named the window only then
    return { ...label, order: Number(label.order) || 0 }
  } catch {
    return /** @type {Label} */ ({ order: 0 })
  }
}

/** @type {(labels: Label[]) => Set<Label>} those that are too old, or of too many readers */
function findStale(labels) {
  const readers = [...new Set(labels.map(nameReader).reverse())]
  const kept = new Set(readers.slice(0, READERS_MAX))
  const oldestMs = Math.min(labels.at(-1)?.order, Date.now()) - 1000 * KEPT_S
  return new Set(labels.filter(each => each.order < oldestMs || !kept.has(nameReader(each))))
}
