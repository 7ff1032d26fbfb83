/** The two published events that store a document, and the document that some of them add up to. */

import * as Y from 'yjs'
import { concat, toBytes, toText } from '../base/bytes.js'
import { encodeUpdate, encodeUpdateV2 } from './encoding.js'

export const BATCH = 'yjs batch' // an update
export const SNAPSHOT = 'yjs snapshot' // cursor length (1 byte), cursor, the document as V2 update

const RECORD_OVERHEAD_BYTES = 600

/** @typedef {import('srpnode').Message} Message */

/**
 * @param {Y.Doc} doc
 * @param {string} cursor  the document contains all records up to here
 */
export const writeSnapshot = (doc, cursor) =>
  concat(Uint8Array.of(cursor.length), toBytes(cursor), encodeUpdateV2(doc))

/** @param {Uint8Array} snapshot */
export const cursorOf = snapshot => toText(snapshot.subarray(1, 1 + snapshot[0]))

/** @param {Message | null} message */
export const isRecord = message => message?.verified && [BATCH, SNAPSHOT].includes(message.event)

/** @param {Message} snapshot  An empty one follows the parts of a large document. */
export const isEmpty = snapshot =>
  snapshot.length === writeSnapshot(new Y.Doc(), cursorOf(snapshot)).length

/** @param {Message | null} record */
export function isDeletion(record) {
  try {
    return record?.event === BATCH && Y.decodeUpdate(record).ds.clients.size > 0
  } catch {
    return false // applyRecords() reports it
  }
}

/**
 * Applies records in one transaction. A malformed record does not stop the others.
 * @param {Y.Doc} doc
 * @param {Message[]} records
 * @param {unknown} [origin]
 * @returns {Error[]}
 */
export function applyRecords(doc, records, origin) {
  const errors = []
  const applyAll = () => {
    for (const record of records) {
      try {
        if (record.event === SNAPSHOT) Y.applyUpdateV2(doc, record.subarray(1 + record[0]))
        else Y.applyUpdate(doc, record)
      } catch (error) {
        errors.push(error)
      }
    }
  }
  if (records.length) Y.transact(doc, applyAll, origin, false)
  return errors
}

/**
 * Removes the changes whose predecessors are missing. Yjs would merge them again with each record,
 * which takes seconds for the thousands of records that follow an expired one.
 * @param {Y.Doc} doc
 */
function takeWaiting({ store }) {
  const updates = [store.pendingStructs?.update, store.pendingDs].filter(Boolean)
  store.pendingStructs = store.pendingDs = null
  return updates
}

/**
 * Merges by halves, because the time of one merge is quadratic in the number of updates.
 * @param {Uint8Array[]} updates
 * @returns {Uint8Array}
 */
function merge(updates) {
  const half = updates.length >> 1
  if (!half) return updates[0]
  return Y.mergeUpdatesV2([merge(updates.slice(0, half)), merge(updates.slice(half))])
}

/** What a latecomer would get. It is built on demand, so opening a document does not pay for it. */
export class Replica {
  #doc = new Y.Doc()
  /** @type {Message[]} */
  #unapplied = []
  bytes = 0 // that the latecomer downloads

  /** @param {Message} record */
  add(record) {
    this.#unapplied.push(record)
    this.bytes += RECORD_OVERHEAD_BYTES + record.length
  }

  get doc() {
    const doc = this.#doc
    const waiting = []
    const applyAll = () => {
      for (const record of this.#unapplied.splice(0)) {
        applyRecords(doc, [record])
        waiting.push(...takeWaiting(doc))
      }
      if (waiting.length) Y.applyUpdateV2(doc, merge(waiting))
    }
    Y.transact(doc, applyAll, null, false)
    return doc
  }

  /**
   * Whether it has all insertions and deletions of a version.
   * @param {Y.Snapshot} version
   */
  covers(version) {
    const { sv, ds } = Y.snapshot(this.doc)
    return (
      [...version.sv].every(([client, clock]) => sv.get(client) >= clock) &&
      [...version.ds.clients].every(([client, ranges]) => includes(ds.clients.get(client), ranges))
    )
  }

  /** @param {Y.Doc} doc */
  findMissing(doc) {
    return encodeUpdate(doc, Y.encodeStateVector(this.doc))
  }
}

/**
 * @param {{clock: number, len: number}[] | undefined} outer  sorted and merged
 * @param {{clock: number, len: number}[]} inner  sorted
 */
function includes(outer, inner) {
  let i = 0
  return inner.every(({ clock, len }) => {
    while (outer?.[i] && outer[i].clock + outer[i].len < clock + len) i++
    return outer?.[i]?.clock <= clock
  })
}
