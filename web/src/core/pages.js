/** Serves the cached packets of one room, page by page. core/cache/pages.pxd has the format. */

import { concat, fromHex, readUint, toHex, toUint } from '../base/bytes.js'
import { SYNC, withTtl } from '../wire/packet.js'
import { START, cursorOf, roomOf, tagOf } from './cache.js'

export const SERVES_ROOMS = 4 // trait: responds to requests for pages
export const FETCHES_ROOMS = 8 // trait: requests the packets of its rooms itself
export const SERVES_WEEK = 128 // trait: responds to requests with a time
export const REQUEST = 1 // labels, in usr1 of a sync packet
export const LISTING = 2
export const TIMED_REQUEST = 8 // core/cache/socket_pages.pxd has the format
export const PAGE_PACKETS = 64
export const TOKEN_BYTES = 8

const WANTED_AT = 16
const DIGEST_AT = 24
const REQUEST_BYTES = 28
const MORE_AT = 16
const SENT_AT = 17
const TAGS_AT = 18
const TIMES_BYTES = 12
const HAS_STATE = 1 // a flag of the request with a time

/**
 * A request with a time has the node's cookie in place of the digest.
 * @param {{token: string, cursor: string, wanted: number[], digest?: number, cookie?: number,
 *   sinceS?: number}} request
 */
export function writeRequest({ token, cursor, wanted, digest, cookie, sinceS }) {
  const bits = new Uint8Array(PAGE_PACKETS / 8)
  for (const i of wanted) bits[bits.length - 1 - (i >> 3)] |= 1 << (i & 7)
  const start = concat(fromHex(token + cursor), bits)
  if (sinceS === undefined) return concat(start, toUint(digest, 4))
  return concat(start, toUint(cookie, 4), toUint(sinceS, 4), Uint8Array.of(HAS_STATE))
}

/** @param {Uint8Array} message  the response to a request with a time */
export function readTimedListing(message) {
  const at = message.length - TIMES_BYTES
  if (at < TAGS_AT) return null
  const [readS, nextSinceS, reachS] = [0, 4, 8].map(offset => readUint(message, at + offset, 4))
  return { ...readListing(message.subarray(0, at)), times: { readS, nextSinceS, reachS } }
}

/** @param {Uint8Array} message */
export function readListing(message) {
  if (message.length < TAGS_AT) return null
  return {
    token: toHex(message.subarray(0, TOKEN_BYTES)),
    next: toHex(message.subarray(TOKEN_BYTES, MORE_AT)),
    hasMore: message[MORE_AT] !== 0,
    sent: message[SENT_AT],
    tags: (toHex(message.subarray(TAGS_AT)).match(/.{16}/g) ?? []).slice(0, PAGE_PACKETS)
  }
}

/**
 * The response to a request: the wanted packets, then the listing.
 * @param {import('./cache.js').Cache} cache
 * @param {import('../wire/packet.js').Packet} request
 * @param {number} now
 * @param {() => boolean} allowPacket
 */
export function respond(cache, request, now, allowPacket) {
  const { message } = request
  if (message.length < REQUEST_BYTES) return []
  const room = cache.rooms.get(roomOf(request))
  let cursor = toHex(message.subarray(TOKEN_BYTES, WANTED_AT))
  if (cursor === START && room?.digest && room.digest === readUint(message, DIGEST_AT, 4)) {
    cursor = cursorOf(room.entries.at(-1)) // it lacks nothing
  }
  const page = room?.after(cursor, PAGE_PACKETS) ?? []
  const hasMore = page.length > 0 && page.at(-1) !== room.entries.at(-1)
  const packets = page
    .filter((_, i) => (message[DIGEST_AT - 1 - (i >> 3)] >> (i & 7)) & 1 && allowPacket())
    .map(({ datagram, expiresMs }) => withTtl(datagram, expiresMs - now))
  const listing = concat(
    message.subarray(0, TOKEN_BYTES),
    fromHex(page.length ? cursorOf(page.at(-1)) : cursor),
    Uint8Array.of(Number(hasMore), packets.length),
    fromHex(page.map(({ id }) => tagOf(id)).join(''))
  )
  return [...packets, { type: SYNC, usr1: Uint8Array.of(LISTING), message: listing }]
}
