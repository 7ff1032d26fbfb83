/** Summaries of sets of packetIds: two peers compare them to find what one of them lacks. */

import { sha1 } from '@noble/hashes/legacy.js'
import { concat, fromHex, toBytes, toHex } from '../base/bytes.js'

const HASH_BYTES = 20
const DIGITS = 16
export const EMPTY = 'da39a3ee5e6b4b0d3255bfef95601890afd80709'

/**
 * @typedef {object} Summary
 * @property {string} prefix  hex digits
 * @property {string} hash  40 hex digits
 * @property {(string | null)[]} buckets  a hash for each next digit; null: there is no packetId
 */

/**
 * @param {string[]} packetIds  hex, sorted
 * @param {string} prefix
 * @returns {Summary}
 */
export function summarize(packetIds, prefix = '') {
  /** @type {string[][]} */
  const ids = Array.from({ length: DIGITS }, () => [])
  for (const id of packetIds) {
    if (id.length > prefix.length && id.startsWith(prefix)) {
      ids[parseInt(id[prefix.length], 16)].push(id)
    }
  }
  const buckets = ids.map(bucket => (bucket.length ? toHex(sha1(toBytes(bucket.join('')))) : null))
  return { prefix, hash: toHex(sha1(toBytes(buckets.join('')))), buckets }
}

/** @param {Summary} summary */
export function encodeSummary({ prefix, hash, buckets }) {
  const rows = buckets.flatMap((bucket, digit) =>
    bucket ? [Uint8Array.of(digit), fromHex(bucket)] : []
  )
  const digits = fromHex(prefix.length % 2 ? '0' + prefix : prefix)
  return concat(Uint8Array.of(prefix.length), digits, fromHex(hash), ...rows)
}

/**
 * @param {Uint8Array} data
 * @returns {Summary | null} null: it is no summary
 */
export function decodeSummary(data) {
  const digits = data[0]
  const hashAt = 1 + Math.ceil(digits / 2)
  const rowsAt = hashAt + HASH_BYTES
  if (!(digits <= 64) || data.length < rowsAt || (data.length - rowsAt) % (HASH_BYTES + 1)) {
    return null
  }
  const buckets = Array(DIGITS).fill(null)
  for (let at = rowsAt; at < data.length; at += HASH_BYTES + 1) {
    if (data[at] >= DIGITS) return null
    buckets[data[at]] = toHex(data.subarray(at + 1, at + 1 + HASH_BYTES))
  }
  const prefix = toHex(data.subarray(1, hashAt)).slice(digits % 2)
  return { prefix, hash: toHex(data.subarray(hashAt, rowsAt)), buckets }
}
