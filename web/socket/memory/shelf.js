// Keeps the segments of the journals in IndexedDB, which all windows and users share.
//
// A segment's key names the start that has written it. A later start is the same reader if it has
// the same cluster and user, and
//
// * the same peer ID, or has drawn its ID in the same window, as that start did;
// * the same signing key, or has drawn its key, as that start did.
//
// If a drawn ID or key comes back, the program stores it. Its start then claims the segments that
// have it, so that they no longer serve the next user who draws one.

import { Database } from '../base/database.js'
import { readSegment } from './journal.js'
import { KEPT_S, READERS_MAX } from './readers.js'

export class Shelf {
  #database
  #order = 0 // of the newest segment; it follows the clock, in case the keys cannot be read
  /** @type {string[]} */
  #obsolete = []

  /** @param {Core} core */
  constructor(core) {
    this.#database = new Database(core, 'srpDelivered', 'segments')
  }

  /**
   * Returns the segments of a reader, oldest first, or nothing if the storage fails.
   * @type {(reader: Writer) => Promise<{label: Label, segment: Segment}[] | undefined>}
   */
  async load(reader) {
    const keys = await this.#database.listKeys()
    if (!keys) return undefined
    const all = keys.map(key => ({ key, label: readLabel(key) }))
    all.sort((one, other) => one.label.order - other.label.order)
    this.#order = Math.max(this.#order, all.at(-1)?.label.order ?? 0)
    const stale = findStale(all.map(each => each.label))
    this.#obsolete.push(...all.filter(each => stale.has(each.label)).map(each => each.key))

    const own = all.filter(({ label }) => !stale.has(label) && isSameReader(label, reader))
    const values = own.length > 0 ? await this.#database.readAll(own.map(each => each.key)) : []
    return values?.map((value, at) => {
      const { key, label } = own[at]
      return { label, segment: { ...readSegment(value), key } }
    })
  }

  /** @type {(label: Label, segment: Segment, reader: Writer) => boolean} whether its key changes */
  claim(label, segment, { window, isSignerDrawn }) {
    if (label.window === window && label.isSignerDrawn === isSignerDrawn) return false
    this.discard(segment)
    segment.key = JSON.stringify({ ...label, window, isSignerDrawn })
    return true
  }

  /** @param {Segment} segment the next `save()` deletes its stored copy */
  discard({ key }) {
    if (key) this.#obsolete.push(key)
  }

  /**
   * Stores all changes in one transaction. Returns whether that has worked.
   * @type {(writer: Writer, journals: [string, Journal][]) => Promise<boolean>}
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

  /** @type {(writer: Writer, journal: string) => string} */
  #makeKey(writer, journal) {
    this.#order = Math.max(this.#order + 1, Date.now())
    return JSON.stringify({ ...writer, journal, order: this.#order })
  }
}

/** @type {(key: string) => Label} a damaged one is the oldest */
function readLabel(key) {
  try {
    const label = JSON.parse(key)
    return { ...label, order: Number(label.order) || 0 }
  } catch {
    return /** @type {Label} */ ({ order: 0 })
  }
}

/** @type {(label: Label, reader: Writer) => boolean} */
function isSameReader(label, { cluster, user, window, peerId, signer, isSignerDrawn }) {
  const hasId = window === undefined ? label.peerId === peerId : label.window === window
  const hasKey = isSignerDrawn ? label.isSignerDrawn : label.signer === signer
  return label.cluster === cluster && label.user === user && hasId && hasKey
}

/** @type {(labels: Label[]) => Set<Label>} those that are too old, or of too many readers */
function findStale(labels) {
  /** @param {Label} label */
  const name = ({ cluster, user, window, peerId, signer, isSignerDrawn }) =>
    [cluster, user, window ?? peerId, isSignerDrawn || signer].join()
  const readers = [...new Set(labels.map(name).reverse())]
  const kept = new Set(readers.slice(0, READERS_MAX))
  const oldestMs = Math.min(labels.at(-1)?.order, Date.now()) - 1000 * KEPT_S
  return new Set(labels.filter(each => each.order < oldestMs || !kept.has(name(each))))
}
