// Encodes the requests for pages, and decodes their listings. core/cache/pages.pxd has the format.

import { Buffer } from 'socket:buffer'
import { Packet } from 'socket:network'
import { SYNC } from '../base/base.js'
import { SHORT_ID_DIGITS } from '../base/saved.js'
import { readTrailer } from '../servers/verdict.js'

export const FIRST_CURSOR = '00'.repeat(8)
const EARLIEST_S = 1 // as `sinceS`; a server may echo it, and 0 would mean a retention
export const TOKEN_BYTES = 8
export const INCOMPLETE_S = 2 ** 32 - 1 // as `reachS`: a first visit lacks packets
const SERVES_PAGES = 0x80 // among the traits in a pong
const REQUEST_LABEL = 8 // in `usr1`
const LISTING_LABEL = 2
const HAS_STATE = 1 // the flags of a request
const FIRST_VISIT = 2
const OMITS_BULK = 4
const OMITS_IDS = 8
const CLOCK_AT = 26 // in the packet ID of a pong: six bytes of milliseconds
const LISTING =
  /^(?<token>.{16})(?<cursor>.{16})(?<more>..)(?<sent>..)(?<listed>(.{16})*)(?<times>.{24})$/

/** @type {(pong: Decoded) => boolean} */
export function servesPages(pong) {
  return Boolean(readTrailer(pong).traits & SERVES_PAGES)
}

/** @type {(pong: Decoded) => number} the time of its server's wall clock */
export function readClockMs({ packetId }) {
  return parseInt(packetId.toString('hex', CLOCK_AT), 16)
}

/** @type {(packet: Decoded) => boolean} of a sync packet */
export function isListing({ usr1 }) {
  return usr1.length === 1 && usr1[0] === LISTING_LABEL
}

/** @type {(room: RoomIds, request: PageRequest, omitsIds: boolean) => Promise<Uint8Array>} */
export function encodeRequest(room, request, omitsIds) {
  const { token, cursor, wanted, cookie, sinceS, hasState, isFirstVisit, omitsBulk } = request
  const flags =
    (hasState ? HAS_STATE : 0) |
    (isFirstVisit ? FIRST_VISIT : 0) |
    (omitsBulk ? OMITS_BULK : 0) |
    (omitsIds ? OMITS_IDS : 0)
  const bits = wanted.reduce((sum, { index }) => sum | (1n << BigInt(index)), 0n)
  const text =
    token + cursor + toHex(bits, 8) + toHex(cookie, 4) + toHex(Math.max(sinceS, EARLIEST_S), 4)
  const message = Buffer.from(text + toHex(flags, 1), 'hex')
  return Packet.encode(new Packet({ type: SYNC, ...room, usr1: [REQUEST_LABEL], message }))
}

/** @type {(value: number | bigint, bytes: number) => string} */
function toHex(value, bytes) {
  return value.toString(16).padStart(2 * bytes, '0')
}

/** @type {(packet: Decoded) => Listing | undefined} */
export function decodeListing({ message }) {
  const fields = LISTING.exec(message?.toString('hex'))?.groups
  if (!fields) return undefined
  const { token, cursor, more, sent, listed, times } = fields
  const ids = (listed.match(/.{16}/g) ?? []).map(id => id.slice(0, SHORT_ID_DIGITS))
  const [completeS, sinceS, reachS] = times.match(/.{8}/g).map(each => parseInt(each, 16))
  const hasMore = more !== '00'
  return { token, cursor, hasMore, sent: parseInt(sent, 16), ids, completeS, sinceS, reachS }
}
