// Encodes the requests for pages, and decodes their listings. docs/internals/protocol.md has the
// formats.

import { Buffer } from 'socket:buffer'
import { Packet } from 'socket:network'
import { SYNC } from '../base/base.js'
import { SHORT_ID_DIGITS } from '../base/saved.js'
import { readTrailer } from '../servers/verdict.js'

export const FIRST_CURSOR = '00'.repeat(8)
export const MEMORY_CURSOR = '00'.repeat(7) + '01' // from an archive that cannot save
const EARLIEST_S = 1 // as `sinceS`; a server may echo it, and 0 would mean a retention
export const TOKEN_BYTES = 8
export const PAGE_PACKETS = 64 // also the span of the fragments of one request
export const CHOSEN_IDS = 64 // in one request
export const INCOMPLETE_S = 2 ** 32 - 1 // as `reachS`: a first visit lacks packets
const SERVES_PAGES = 0x80 // among the traits in a pong
const REQUEST_LABEL = 8 // in `usr1`
const LISTING_LABEL = 2
const HAS_STATE = 1 // the flags of a request
const FIRST_VISIT = 2
const OMITS_IDS = 8
const OMITS_PAYLOADS = 16
const WANTS_FRAGMENTS = 32
const CHOOSES_EVENTS = 64
const EVENT_ID_DIGITS = 16
export const HAS_HEAD = 2 // the states in the response to a request for fragments
export const LACKS_HEAD = 3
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

/**
 * A server of 0.21.0 takes a request for fragments or for chosen events for that of a plain page.
 * @param {PageRequest} request
 * @param {{token: string, cookie: number, wanted: number[], first?: number}} copy `wanted` are
 *   positions in the page, or indexes of fragments. Only a burst has a `first` one.
 * @returns {Promise<Uint8Array>}
 */
export function encodeRequest(request, { token, cookie, wanted, first }) {
  const { room, cursor = FIRST_CURSOR, sinceS = 0, hasState, isFirstVisit, head, ids } = request
  const flags =
    (hasState ? HAS_STATE : 0) |
    (isFirstVisit ? FIRST_VISIT : 0) |
    (first === undefined ? 0 : OMITS_IDS) |
    (head ? WANTS_FRAGMENTS : OMITS_PAYLOADS) |
    (ids ? CHOOSES_EVENTS : 0)
  const from = first ?? 0
  const fields = [
    token,
    cursor,
    encodeBits(head ? [] : wanted, 0),
    toHex(cookie, 4),
    toHex(Math.max(sinceS, EARLIEST_S), 4),
    toHex(flags, 1),
    ...(head ? [head.slice(0, EVENT_ID_DIGITS), toHex(from, 4), encodeBits(wanted, from)] : []),
    ...(ids ?? [])
  ]
  const message = Buffer.from(fields.join(''), 'hex')
  return Packet.encode(new Packet({ type: SYNC, ...room, usr1: [REQUEST_LABEL], message }))
}

/** @type {(indexes: number[], first: number) => string} the lowest bit stands for `first` */
function encodeBits(indexes, first) {
  const bits = indexes.reduce((sum, index) => sum | (1n << BigInt(index - first)), 0n)
  return toHex(bits, PAGE_PACKETS / 8)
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
  const ofPage = { cursor, hasMore: more !== '00', ids, completeS, sinceS, reachS }
  const ofFragments = { state: parseInt(more, 16), hasFirst: BigInt(`0x${cursor}`) % 2n === 1n }
  return { token, sent: parseInt(sent, 16), ...ofPage, ...ofFragments }
}
