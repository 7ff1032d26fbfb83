/** Messages, records and proofs of the room log: docs/internals/history-protocol.md. */

import sodium from 'libsodium-wrappers'
import { concat, readUint, toBytes, toHex, toText, toUint } from '../base/bytes.js'
import { decode } from './packet.js'

export const PROTOCOL = 'srp-log-1'
export const PART_BYTES = 65_536 // a larger record travels in parts
export const PARTS_IN_FLIGHT = 4
export const PAGE_RECORDS_MAX = 256
export const START = '0-0000000000000000' // the cursor before a room's first record
const RECORD_BYTES_MAX = 12_000_000
const HEADER_AT = 6
const CURSOR = /^\d{1,16}-\w{1,64}$/

/** @typedef {Record<string, any>} Header */
/** @typedef {{id: number, header: Header, body: Uint8Array}} LogMessage */

/**
 * @typedef {object} Listed
 * @property {string} cursor
 * @property {number} committedMs  since 1970
 * @property {number} size
 * @property {Uint8Array | null} bytes  null for a large record
 */

/** @typedef {{records: Listed[], cursor?: string, more: boolean, gap: boolean}} Page */

/** @param {LogMessage} message */
export function writeMessage({ id, header, body }) {
  const json = toBytes(JSON.stringify(header))
  return concat(toUint(id, 4), toUint(json.length, 2), json, body)
}

/**
 * @param {Uint8Array} bytes
 * @returns {LogMessage | null} null if it is malformed
 */
export function readMessage(bytes) {
  const bodyAt = HEADER_AT + readUint(bytes, 4, 2)
  try {
    const header = JSON.parse(toText(bytes.subarray(HEADER_AT, bodyAt)))
    if (bodyAt > bytes.length || Object.getPrototypeOf(header) !== Object.prototype) return null
    return { id: readUint(bytes, 0, 4), header, body: bytes.subarray(bodyAt) }
  } catch {
    return null
  }
}

/**
 * @param {LogMessage} response
 * @returns {Page | null} null if it is malformed
 */
export function readPage({ header, body }) {
  if (!Array.isArray(header.records) || !header.records.every(Array.isArray)) return null
  const records = []
  let at = 0
  for (const [cursor, committedMs, size] of header.records) {
    if (!isCursor(cursor) || !Number.isFinite(committedMs) || !Number.isInteger(size)) return null
    if (size < 0 || size > RECORD_BYTES_MAX) return null
    // A view would keep the whole page in memory for as long as its event.
    const bytes = size > PART_BYTES ? null : body.slice(at, (at += size))
    records.push({ cursor, committedMs, size, bytes })
  }
  const { cursor, more = false, gap = false } = header
  if (at !== body.length || (cursor && !isCursor(cursor))) return null
  return { records, cursor: cursor || undefined, more, gap }
}

/** @param {unknown} value */
export const isCursor = value => typeof value === 'string' && CURSOR.test(value)

/** @param {string} [cursor] */
export const positionOf = (cursor = '0') => parseInt(cursor, 10)

/** @param {Uint8Array[]} datagrams */
export const writeRecord = datagrams =>
  concat(...datagrams.flatMap(datagram => [toUint(datagram.length, 2), datagram]))

/**
 * The packets of a record; none if it is malformed.
 * @param {Uint8Array} bytes
 */
export function readRecord(bytes) {
  const packets = []
  for (let at = 0; at < bytes.length;) {
    const end = at + 2 + readUint(bytes, at, 2)
    const packet = end <= bytes.length && decode(bytes.subarray(at + 2, end))
    if (!packet) return []
    packets.push(packet)
    at = end
  }
  return packets
}

/**
 * The fields of `open`. They prove to one service, on one connection, that we hold the room key,
 * and the owner's key if we do.
 * @param {import('./packing.js').Packer} packer
 * @param {Uint8Array} nonce
 * @param {string} host
 */
export function writeOpen(packer, nonce, host) {
  const { clusterId, isOwner, roomId, rules, sealer, signingKeys, subclusterId } = packer
  const challenge = concat(toBytes('srp-log-open1'), nonce, clusterId, subclusterId, toBytes(host))
  const fields = { room: roomId, proof: sign(challenge, sealer.keys) }
  if (!rules.role) return fields
  const rule = { role: rules.role, owner: toHex(rules.owner), key: toHex(sealer.keys.publicKey) }
  const statement = concat(toBytes('srpnode\0'), challenge)
  return { ...fields, ...rule, ...(isOwner && { owner_proof: sign(statement, signingKeys) }) }
}

/** @type {(statement: Uint8Array, keys: import('./crypto.js').KeyPair) => string} */
const sign = (statement, keys) => toHex(sodium.crypto_sign_detached(statement, keys.privateKey))
