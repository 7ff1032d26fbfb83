/** The messages of short keep-alives. srpnode/core/contact/keepalive.pxd has the format. */

import { concat, readUint, toUint } from '../base/bytes.js'
import { EACH_BUCKET, hasBucket } from './digests.js'
import { SYNC } from './packet.js'

export const SHORT_KEEP_ALIVES = 32 // trait: responds to them
export const KEEP_ALIVE = 4 // labels, in usr1 of a sync packet
export const KEPT_ALIVE = 5
export const TO_NODE = 0xffffffff // the receiver in a request to a bootstrap node

const COMMON_SIZES = { challenge: 4, echo: 4, cookie: 4, uptimeS: 4, traits: 1, timeMs: 6 }
const COMMON_BYTES = 23
const WORD_BYTES = 4

/**
 * What both ends tell. `echo` is the receiver's last challenge.
 * @typedef {Record<keyof typeof COMMON_SIZES, number>} Common
 */

/**
 * @param {number} label
 * @param {Common} common
 * @param {Uint8Array[]} rest
 */
function write(label, common, ...rest) {
  const fields = Object.entries(COMMON_SIZES).map(([name, size]) => toUint(common[name], size))
  const usr1 = Uint8Array.of(label)
  // An unset packetId would become a hash of 32 bytes.
  return { type: SYNC, packetId: usr1, usr1, message: concat(...fields, ...rest) }
}

/**
 * @param {Common} common
 * @param {number} nodes  TO_NODE, or 0 to other peers
 * @param {import('./digests.js').Digests} digests
 */
export const writeRequest = (common, nodes, digests) =>
  write(KEEP_ALIVE, common, toUint(nodes, WORD_BYTES), digests.write())

/**
 * @param {Common} common
 * @param {import('./digests.js').Agreement} same
 */
export const writeResponse = (common, { members, caches }) =>
  write(KEPT_ALIVE, common, toUint(members, WORD_BYTES), toUint(caches, WORD_BYTES))

/**
 * Returns the common part, and a function that reads the next word: NaN after the end.
 * @param {Uint8Array} message
 */
function read(message) {
  let at = 0
  const next = (size = WORD_BYTES) => readUint(message, (at += size) - size, size)
  const fields = Object.entries(COMMON_SIZES).map(([name, size]) => [name, next(size)])
  return { common: /** @type {Common} */ (Object.fromEntries(fields)), next }
}

/** @param {Uint8Array} message */
export function readRequest(message) {
  if (message.length < COMMON_BYTES + 2 * WORD_BYTES) return null
  const { common, next } = read(message)
  const nodes = next()
  const used = next()
  const digests = EACH_BUCKET.map(bucket => (hasBucket(used, bucket) ? next() : 0))
  return digests.some(Number.isNaN) ? null : { ...common, nodes, digests }
}

/** @param {Uint8Array} message */
export function readResponse(message) {
  if (message.length < COMMON_BYTES + 2 * WORD_BYTES) return null
  const { common, next } = read(message)
  return { ...common, same: { members: next(), caches: next() } }
}
