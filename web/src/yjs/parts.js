/** Cuts an update that is too large for one event into updates, which any provider can apply. */

import { DeliveryError } from 'srpnode'
import * as Y from 'yjs'

export const EVENT_BYTES_MAX = 8_000_000

/** @typedef {ReturnType<typeof Y.decodeUpdate>['structs'][number]} Struct */

/**
 * Throws DeliveryError if a single value is too large.
 * @param {Uint8Array} update
 * @returns {Uint8Array[]}
 */
export function splitUpdate(update) {
  if (update.length <= EVENT_BYTES_MAX) return [update]
  const deletions = Y.diffUpdate(update, Y.encodeStateVector(Y.parseUpdateMeta(update).to))
  return [deletions, ...encodeInHalves(Y.decodeUpdate(update).structs)]
}

/**
 * Whether an item holds a value that no event can carry.
 * @param {Y.Item} item
 */
export function isTooLarge(item) {
  if (item.content instanceof Y.ContentString) return false
  try {
    splitUpdate(encode([item]))
    return false
  } catch {
    return true
  }
}

/**
 * @param {Struct[]} structs
 * @returns {Uint8Array[]}
 */
function encodeInHalves(structs) {
  const update = encode(structs)
  if (update.length <= EVENT_BYTES_MAX) return [update]
  const pieces = structs.length > 1 ? structs : cut(/** @type {Y.Item} */ (structs[0]))
  const half = pieces.length >> 1
  return [pieces.slice(0, half), pieces.slice(half)].flatMap(encodeInHalves)
}

/**
 * Yjs joins neighbouring characters, or elements of an array, into one item.
 * @param {Y.Item} item
 */
function cut({ id, origin, rightOrigin, parent, parentSub, content, length }) {
  if (length < 2) {
    throw new DeliveryError(
      'the document was not saved: one of its values, such as an image, has more than 8 MB; ' +
        'delete that value, or store it in pieces'
    )
  }
  const half = length >> 1
  const isInPair = content instanceof Y.ContentString && content.str.codePointAt(half - 1) > 0xffff
  const at = isInPair ? half + 1 : half
  const rest = content.splice(at)
  const [last, next] = [at - 1, at].map(offset => Y.createID(id.client, id.clock + offset))
  return [
    new Y.Item(id, null, origin, null, rightOrigin, parent, parentSub, content),
    new Y.Item(next, null, last, null, rightOrigin, parent, parentSub, rest)
  ]
}

/**
 * An update without deletions. Yjs exports no function that writes a chosen range of structs.
 * @param {Struct[]} structs  those of each client are consecutive
 */
function encode(structs) {
  /** @type {Map<number, Struct[]>} */
  const runs = new Map(structs.map(({ id }) => [id.client, []]))
  for (const struct of structs) runs.get(struct.id.client).push(struct)
  const encoder = new Y.UpdateEncoderV1()
  encoder.writeLen(runs.size)
  for (const [client, run] of runs) {
    for (const number of [run.length, client, run[0].id.clock]) encoder.writeLen(number)
    for (const struct of run) struct.write(encoder, 0)
  }
  encoder.writeLen(0)
  return encoder.toUint8Array()
}
