/** Packets of the Stream Relay Protocol, as datagrams: docs/internals/protocol.md. */

import { concat, isEqual, toBytes, toText } from '../base/bytes.js'
import { createSha256, sha256 } from '../base/hash.js'
import { allocateBrief } from '../base/pool.js'
import { readMessage } from './message.js'

export const PING = 1
export const PONG = 2
export const INTRO = 3
export const JOIN = 4
export const PUBLISH = 5
export const STREAM = 6
export const SYNC = 7
export const QUERY = 8

export const TTL_MS = 21_600_000
export const DEFAULT_TTL_MIN_MS = 19_800_000 // from 5.5 hours up to TTL_MS, a node sees no deadline
export const HOPS_MAX = 16
export const MESSAGE_BYTES_MAX = 1024

const MAGIC = 0x03050b11
const VERSION = 6
const HOPS_AT = 11
const INDEX_AT = 15
const TTL_AT = 19
const FIELDS_AT = 23
const UNSET = Uint8Array.of(0)

/** The fields behind the numbers, with their largest sizes. */
const FIELDS = /** @type {const} */ ([
  ['clusterId', 32],
  ['subclusterId', 32],
  ['previousId', 32],
  ['packetId', 32],
  ['nextId', 32],
  ['usr1', 32],
  ['usr2', 32],
  ['usr3', 32],
  ['usr4', 32],
  ['message', MESSAGE_BYTES_MAX],
  ['sig', 64]
])

/**
 * @typedef {object} Packet
 * @property {number} type
 * @property {number} clock
 * @property {number} hops
 * @property {number} index  -1: a whole message, 0: the head of a split one, else a fragment
 * @property {number} ttl  milliseconds
 * @property {Uint8Array} clusterId  this and the other fields: one zero byte if unset
 * @property {Uint8Array} subclusterId
 * @property {Uint8Array} previousId
 * @property {Uint8Array} packetId
 * @property {Uint8Array} nextId
 * @property {Uint8Array} usr1
 * @property {Uint8Array} usr2
 * @property {Uint8Array} usr3
 * @property {Uint8Array} usr4
 * @property {Uint8Array} message
 * @property {Uint8Array} sig
 * @property {Record<string, any>} json  the message of a ping, pong, intro or join
 * @property {Uint8Array} datagram
 */

/**
 * A datagram. `json` stands for the message if there is one.
 * @param {Partial<Packet>} packet
 * @param {{isBrief?: boolean}} [use]  isBrief: see pool.js
 */
export function encode(packet, { isBrief = false } = {}) {
  const fields = FIELDS.map(([name]) => packet[name] ?? UNSET)
  if (packet.json) fields[9] = toBytes(JSON.stringify(packet.json))
  const [, , previousId, packetId, nextId] = fields
  if (packetId.length === 1 && packetId[0] === 0) {
    fields[3] = sha256(concat(previousId, fields[9], nextId))
  }
  const size = fields.reduce((sum, field) => sum + 2 + field.length, FIELDS_AT)
  const datagram = isBrief ? allocateBrief(size) : new Uint8Array(size)
  const view = new DataView(datagram.buffer, datagram.byteOffset)
  view.setUint32(0, MAGIC)
  view.setUint8(4, packet.type)
  view.setUint16(5, VERSION)
  view.setUint32(7, (packet.clock ?? 1) % 2e9)
  view.setUint32(HOPS_AT, packet.hops ?? 0)
  view.setInt32(INDEX_AT, packet.index ?? -1)
  view.setUint32(TTL_AT, packet.ttl ?? TTL_MS)
  let at = FIELDS_AT
  for (const field of fields) {
    view.setUint16(at, field.length)
    datagram.set(field, at + 2)
    at += 2 + field.length
  }
  return datagram
}

/**
 * Reads a datagram. Its fields are views of it.
 * @param {Uint8Array} datagram
 * @returns {Packet | null} null: it is no packet
 */
export function decode(datagram) {
  const view = new DataView(datagram.buffer, datagram.byteOffset, datagram.length)
  if (datagram.length < FIELDS_AT || view.getUint32(0) !== MAGIC) return null
  const type = datagram[4]
  if (view.getUint16(5) !== VERSION || type < PING || type > QUERY) return null
  const packet = /** @type {Packet} */ ({
    type,
    clock: view.getUint32(7),
    hops: view.getUint32(HOPS_AT),
    index: view.getInt32(INDEX_AT),
    ttl: view.getUint32(TTL_AT)
  })
  let at = FIELDS_AT
  for (const [name, most] of FIELDS) {
    if (at + 2 > datagram.length) return null
    const size = view.getUint16(at)
    // The reference peer takes a packet that ends inside `sig`.
    if (size > most || (at + 2 + size > datagram.length && name !== 'sig')) return null
    packet[name] = datagram.subarray(at + 2, at + 2 + size)
    at += 2 + size
  }
  packet.datagram = datagram.subarray(0, at)
  if (type <= JOIN) {
    packet.json = readMessage(type, toText(packet.message))
    if (!packet.json) return null
  }
  return packet
}

/**
 * Whether two datagrams have the same fields.
 * @param {Uint8Array} a
 * @param {Uint8Array} b
 */
export const isCopy = (a, b) => isEqual(a.subarray(FIELDS_AT), b.subarray(FIELDS_AT))

/**
 * A copy that has come one hop further.
 * @param {Packet} packet
 */
export function forward(packet) {
  const datagram = packet.datagram.slice()
  new DataView(datagram.buffer).setUint32(HOPS_AT, packet.hops + 1)
  return datagram
}

/**
 * A copy with the time that is left.
 * @param {Uint8Array} datagram
 * @param {number} ttl  milliseconds
 */
export function withTtl(datagram, ttl) {
  const copy = datagram.slice()
  new DataView(copy.buffer).setUint32(TTL_AT, Math.max(1, Math.round(ttl)))
  return copy
}

/** @param {number} ttl  milliseconds */
export const isDefaultTtl = ttl => ttl >= DEFAULT_TTL_MIN_MS && ttl <= TTL_MS

/**
 * What makes two packets the same: type, index and all fields, but not what relays change.
 * @param {Packet} packet
 */
export function fingerprint(packet) {
  const hash = createSha256()
    .update(Uint8Array.of(packet.type))
    .update(packet.datagram.subarray(INDEX_AT, TTL_AT))
    .update(packet.datagram.subarray(FIELDS_AT))
    .digest()
  return String.fromCharCode(...hash.subarray(0, 16))
}

/**
 * The packets of a message: the message itself, or a head and its fragments if it is too long.
 * @param {Uint8Array} message
 * @param {number} time  milliseconds since 1970
 * @param {object} [meta]  what the head tells besides
 * @param {boolean} [needsHead]  even if the message fits one packet
 * @returns {Partial<Packet>[]}
 */
export function split(message, time, meta = {}, needsHead = false) {
  if (message.length <= MESSAGE_BYTES_MAX && !needsHead) {
    return [{ index: -1, message, packetId: sha256(message) }]
  }
  const indexes = Math.ceil(message.length / MESSAGE_BYTES_MAX)
  const text = toBytes(JSON.stringify({ meta, ts: time, size: message.length, indexes }))
  const head = { index: 0, message: text, packetId: sha256(text), nextId: UNSET }
  const packets = [head]
  for (let index = 1; index <= indexes; index++) {
    const at = (index - 1) * MESSAGE_BYTES_MAX
    const fragment = message.subarray(at, at + MESSAGE_BYTES_MAX)
    const before = packets[index - 1]
    before.nextId = followingId(before.packetId, fragment)
    packets.push(
      /** @type {any} */ ({
        index,
        message: fragment,
        packetId: before.nextId,
        previousId: head.packetId
      })
    )
  }
  return packets
}

/**
 * The packetId of a fragment behind another packet.
 * @param {Uint8Array} packetId
 * @param {Uint8Array} fragment
 */
export const followingId = (packetId, fragment) =>
  sha256(concat(sha256(packetId), sha256(fragment)))
