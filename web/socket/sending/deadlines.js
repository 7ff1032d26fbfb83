// Makes an event's ttl a deadline that counts from its emit.
//
// The peer cuts a ttl to six hours, which is also its value for none, and passes a packet on with
// the whole ttl, however long it has held it. We keep the program's ttl, and send the time that is
// left. A server takes any ttl between 5.5 and 6 hours for none, so we never send such a value.
// We send 5.5 hours in its place, and the event then ends up to 30 minutes early.

import { Buffer } from 'socket:buffer'
import { Packet } from 'socket:network'
import { wrap } from '../base/base.js'

// In `usr3` of an event, because a server's copy does not show it (inbox/ttls.js).
export const HAS_NO_TTL = 1
export const HAS_TTL = 2
const GIVEN_TTL = Symbol('ttl') // in the options of an emit(), where the peer does not cut it
const TTL_AT = 19 // in a datagram
export const SHORT_TTL_MAX_MS = 19_799_999
const TTL_MAX_MS = 2 ** 32 - 1
const UNCOUNTED_MS = 1000 // a server counts whole seconds

const roomsWithTtl = new WeakSet()

/** @type {Wrapper} */
export function keepTtl(emit, name, value, options) {
  return emit(name, value, options?.ttl > 0 ? { ...options, [GIVEN_TTL]: options.ttl } : options)
}

/** @type {Wrapper} */
export async function keepTtlInRoom(subcluster, options) {
  const room = await subcluster(options)
  if (!roomsWithTtl.has(room)) wrap(room, 'emit', keepTtl)
  roomsWithTtl.add(room)
  return room
}

/** @type {(fields: any) => number | undefined} the ttl for an emit(); 0 means none */
export function readGivenTtl(fields) {
  return fields[GIVEN_TTL] ? encodeTtl(Number(fields[GIVEN_TTL])) : fields.ttl || undefined
}

/** @type {(ms: number) => number} */
function encodeTtl(ms) {
  if (ms >= Packet.ttl) return Math.min(Math.floor(ms) + Number(ms < Packet.ttl + 1), TTL_MAX_MS)
  return Math.min(Math.max(Math.floor(ms), 1), SHORT_TTL_MAX_MS)
}

/**
 * Returns a datagram with the time that is left, or none if that has run out.
 * @param {Uint8Array} data
 * @param {number} ttlMs
 * @param {number} heldMs for how long we have had the packet
 * @returns {Uint8Array | undefined}
 */
export function countDownTtl(data, ttlMs, heldMs) {
  if (ttlMs > SHORT_TTL_MAX_MS && ttlMs <= Packet.ttl) return data
  const leftMs = heldMs >= UNCOUNTED_MS ? ttlMs - heldMs : ttlMs
  if (leftMs <= 0) return undefined
  if (leftMs === ttlMs) return data
  const copy = Buffer.from(data)
  copy.writeUInt32BE(encodeTtl(leftMs), TTL_AT)
  return copy
}
