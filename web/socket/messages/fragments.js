// Repairs the handling of large messages, which travel in fragments.

import { Buffer } from 'socket:buffer'
import { sha256 } from 'socket:network'
import { makeChallenge } from '../servers/entry.js'

const FRAGMENT_BYTES = 1024
const META_BYTES = 940 // the rest of the first fragment holds the size and the times

/**
 * The ID of a fragmented message covers only its size, its millisecond and its `meta`. Receivers
 * mix the fragments of two messages with one ID, also those of different senders.
 * @type {Wrapper}
 */
export function makeHeadsUnique(split, type, message, fields) {
  const isLarge = message?.byteLength > FRAGMENT_BYTES // the answer to a query may be no buffer
  return split(type, message, { ...fields, meta: isLarge ? addNonce(fields.meta) : fields.meta })
}

/**
 * Without a `ts`, compose() would add one to the cached head, which then differs from the sent one.
 * @type {(meta: any) => object}
 */
function addNonce(meta) {
  const content = escapeJson(meta?.toJSON?.() ?? meta)
  const unique = { ...content, ts: content?.ts || Date.now(), srpNonce: makeChallenge() }
  return Array.isArray(content) || JSON.stringify(unique).length > META_BYTES ? content : unique
}

/** @type {(earlierId: Uint8Array, content: Uint8Array) => Promise<Uint8Array>} as the peer does */
export async function deriveFragmentId(earlierId, content) {
  const hash = bytes => sha256(bytes, { bytes: true })
  return hash(Buffer.concat(await Promise.all([hash(earlierId), hash(content)])))
}

/**
 * A peer takes the number of characters for that of the bytes, and so cuts other JSON than ASCII
 * short. That happens also when it passes a packet on.
 * @type {(value: any) => any}
 */
export function escapeJson(value) {
  const text = JSON.stringify(value) ?? ''
  return /\P{ASCII}/u.test(text) ? { srpJson: Buffer.from(text).toString('base64') } : value
}

/** @type {(value: any) => any} */
export function unescapeJson(value) {
  if (typeof value?.srpJson !== 'string') return value
  const { srpJson, ...added } = value
  try {
    const content = JSON.parse(Buffer.from(srpJson, 'base64').toString())
    return Array.isArray(content) ? content : { ...added, ...content }
  } catch {
    return value // anybody can send such a field
  }
}
