/**
 * Encodes a document for the server and for members, without its deleted content.
 *
 * A Y.UndoManager keeps deleted content in the local document, so we encode a collected copy.
 * A document with `gc: false` keeps its old versions, except values that no event can carry.
 */

import * as Y from 'yjs'
import { isTooLarge } from './parts.js'

/** @type {WeakMap<Y.Doc, Map<number, number>>} the state vector at which a document was erased */
const erasedStates = new WeakMap()

/**
 * @param {Y.Doc} doc
 * @param {Uint8Array} [vector]  of the state that the receiver has
 */
export function encodeUpdate(doc, vector) {
  const erased = erasedStates.get(doc)
  /** @param {Y.Item} item */
  const isGarbage = item =>
    (doc.gc && doc.gcFilter(item)) ||
    item.id.clock < erased?.get(item.id.client) ||
    isTooLarge(item)
  const known = vector ? Y.decodeStateVector(vector) : new Map()
  const hasGarbage = listItems(doc, known).some(item => isKept(item) && isGarbage(item))
  return Y.encodeStateAsUpdate(hasGarbage ? copyOf(doc, isGarbage) : doc, vector)
}

/**
 * The smaller encoding of snapshots. It is converted from the one in which members get the edits,
 * because the two treat formats and embeds differently: V2 would turn a Date into {}.
 * @param {Y.Doc} doc
 */
export const encodeUpdateV2 = doc => Y.convertUpdateFormatV1ToV2(encodeUpdate(doc))

/**
 * Deletes all content with an ordinary update, which also empties every copy that gets it.
 * @param {Y.Doc} doc
 * @param {unknown} origin
 */
export function eraseContent(doc, origin) {
  doc.store.pendingStructs = null
  const copy = copyOf(doc, () => true)
  copy.transact(transaction => {
    for (const item of listItems(copy, new Map())) item.delete(transaction)
  })
  erasedStates.set(doc, Y.snapshot(doc).sv)
  Y.applyUpdate(doc, Y.encodeStateAsUpdate(copy, Y.encodeStateVector(doc)), origin)
}

/** @param {Y.Item} item */
const isKept = item => item.deleted && !(item.content instanceof Y.ContentDeleted)

/**
 * @param {Y.Doc} doc
 * @param {Map<number, number>} known  a state vector, whose items are left out
 */
function listItems({ store }, known) {
  return [...store.clients].flatMap(([client, structs]) => {
    const clock = known.get(client) ?? 0
    const unknown = structs.filter(({ id, length }) => id.clock + length > clock)
    return unknown.filter(struct => struct instanceof Y.Item)
  })
}

/**
 * @param {Y.Doc} doc
 * @param {(item: Y.Item) => boolean} gcFilter  whether to collect a deleted item
 */
function copyOf(doc, gcFilter) {
  const copy = new Y.Doc({ gcFilter })
  copy.transact(transaction => {
    Y.applyUpdate(copy, Y.encodeStateAsUpdate(doc))
    transaction.local = true // after a remote change, Yjs would delete formats that look redundant
  })
  return copy
}
