// The wire format of the channel. docs/internals/socket-channel.md describes it.
//
// Each packet has a stamp in `nextId`, which no peer reads. The stamp ends with a tag: a hash of the
// packet under the IDs of both hellos. So only members of the room can write one, and it is void
// after a restart of either end.

import { Buffer } from 'socket:buffer'
import { sodium } from 'socket:crypto'
import { Packet } from 'socket:network'
import { STREAM } from '../base/base.js'

export const KIND = {
  early: 0,
  part: 1,
  lastPart: 2,
  lastPartWithTtl: 3,
  probe: 4,
  receipt: 5,
  refusal: 6
}
export const SPAN_PARTS = 256 // the most that may be numbered and unconfirmed

const STAMP_NUMBERS = ['seq', 'floor', 'serial', 'timeMs'] // 32 bits each, after the kind
const STAMP_HEAD_BYTES = 17
const STAMP_TAG_BYTES = 12
const STAMP_HASH_BYTES = 16 // the shortest that sodium computes
const BARE_ID_BYTES = 8
const TAGGED_FIELDS = ['subclusterId', 'usr1', 'usr2', 'sig']

/** @type {(packet: Decoded) => boolean} */
export function isStamped({ nextId }) {
  return nextId.length === STAMP_HEAD_BYTES + STAMP_TAG_BYTES
}

/** @type {(kind: number) => boolean} a refusal is a receipt that also rejects the awaited part */
export function isReceipt(kind) {
  return kind === KIND.receipt || kind === KIND.refusal
}

/** @type {(packet: Decoded) => boolean} whether it has nothing of a message */
export function isProbeOrReceipt(packet) {
  const [kind] = packet.nextId
  return isStamped(packet) && (kind === KIND.probe || isReceipt(kind))
}

/**
 * Returns a copy that other software delivers, and that a member with a channel drops.
 * @type {(packet: Decoded) => Decoded}
 */
export function markEarly(packet) {
  return Object.assign(packet.copy(), { nextId: Buffer.alloc(STAMP_HEAD_BYTES + STAMP_TAG_BYTES) })
}

/**
 * Returns a packet with only what a relay needs. It poses as a fragment without a head.
 * @type {(route: Route, message?: Uint8Array) => Decoded}
 */
export function makeBarePacket({ clusterId, usr3, usr4 }, message) {
  return new Packet({ type: STREAM, index: 1, clusterId, usr3, usr4, message })
}

export class Stamps {
  #ourId
  #itsId

  /**
   * @param {string} ourId of our hellos
   * @param {string} itsId of the member's hellos
   */
  constructor(ourId, itsId) {
    this.#ourId = ourId
    this.#itsId = itsId
  }

  /** @type {(packet: Decoded, stamp: Stamp) => Decoded} returns a copy */
  write(packet, stamp) {
    const head = Buffer.alloc(STAMP_HEAD_BYTES)
    head[0] = stamp.kind
    STAMP_NUMBERS.forEach((name, at) => head.writeUInt32BE(stamp[name] >>> 0, 1 + 4 * at))
    const tag = computeTag(`${this.#ourId} ${this.#itsId}`, head, packet)
    // The peer would compute a longer ID for a bare packet.
    const packetId = packet.index > 0 ? tag.slice(0, BARE_ID_BYTES) : packet.packetId
    return { ...packet, packetId, nextId: Buffer.concat([head, tag]) }
  }

  /** @type {(packet: Decoded) => Stamp | undefined} none unless the member has written it */
  read(packet) {
    const head = packet.nextId.slice(0, STAMP_HEAD_BYTES)
    const tag = computeTag(`${this.#itsId} ${this.#ourId}`, head, packet)
    if (!tag.equals(packet.nextId.slice(STAMP_HEAD_BYTES))) return undefined
    const numbers = STAMP_NUMBERS.map((name, at) => [name, head.readUInt32BE(1 + 4 * at)])
    return { kind: head[0], ...Object.fromEntries(numbers) }
  }
}

/** @type {(ids: string, head: Uint8Array, packet: Decoded) => any} */
function computeTag(ids, head, packet) {
  const content = packet.index === 0 ? JSON.stringify(packet.message) : packet.message
  const fields = [...TAGGED_FIELDS.map(name => packet[name]), content].map(each =>
    Buffer.from(each)
  )
  const layout = `${ids} ${packet.index} ${fields.map(each => each.length)};`
  const hashed = Buffer.concat([Buffer.from(layout), head, ...fields])
  return Buffer.from(sodium.crypto_generichash(STAMP_HASH_BYTES, hashed)).slice(0, STAMP_TAG_BYTES)
}

/**
 * Returns the content of a receipt: a bit for each number from `awaitedSeq` on.
 * @type {(awaitedSeq: number, heldSeqs: number[]) => Uint8Array}
 */
export function encodeHeld(awaitedSeq, heldSeqs) {
  const offsets = heldSeqs.map(seq => seq - awaitedSeq)
  const bits = Buffer.alloc(1 + (Math.max(0, ...offsets) >> 3))
  for (const offset of offsets) bits[offset >> 3] |= 1 << (offset & 7)
  return bits
}

/** @type {(bits: Uint8Array, offset: number) => boolean} */
export function isHeldIn(bits, offset) {
  return Boolean(bits[offset >> 3] & (1 << (offset & 7)))
}
