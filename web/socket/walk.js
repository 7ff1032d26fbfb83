// Reads one room from the servers, page by page. A page is the next 64 packets after a cursor.
//
// 1. We request the page, and the server lists the IDs of its packets.
// 2. We request the same page again, with the packets that we lack, until we have them all.
// 3. The cursor moves on, and we continue while more follows.
//
// So we have had each packet before a cursor, and at most one request is under way.
// Each identity of a server has a cache of its own, and we have a place in each. The first walk
// reads them all, and later walks take one in turn.
//
// A server that does not know a cursor begins at a time that we name (visits.js). That costs only
// listings, so we save no cursors.

import { randomBytes } from 'socket:crypto'
import { findAt, isOnline, steadyMs, warnOnce } from './base.js'
import { FIRST_CURSOR, TOKEN_BYTES, encodeRequest } from './pages.js'

const FIRST_TIMEOUT_MS = 1200 // until we have measured a round trip
const LEAST_TIMEOUT_MS = 400
const TIMEOUT_GROWTH = 1.5
const TIMEOUTS_MAX = 6 // in a row; then the next join tries again
const TIMEOUTS_PER_SOURCE = 2
const COPIES_MAX = 8 // of a packet that never arrives, because of a firewall or its size
const CURSOR_MS = 3_600_000 // packets may expire out of order, and so get behind an old cursor
const ABSENCE_MS = 180_000 // without a listing

export class Walk {
  #core
  #catchUp
  #visits
  #times
  #firstSinceS
  /** @type {Map<Source, Place>} */
  #places = new Map()
  /** @type {Source | undefined} */
  #source
  /** @type {{token?: string, wanted: Listed[], sentMs: number, timer: unknown} | undefined} */
  #request
  #timeouts = 0
  /** @type {Map<string, number>} how often a server has sent each packet of the page */
  #copies = new Map()
  #hasSkipped = false
  #listedMs = -Infinity

  /**
   * @param {Core} core
   * @param {CatchUp} catchUp
   * @param {Visits} visits
   * @param {RoomIds} room
   * @param {string} key of the room
   */
  constructor(core, catchUp, visits, room, key) {
    this.#core = core
    this.#catchUp = catchUp
    this.room = room
    this.#visits = visits
    this.#times = visits.open(key)
    this.#firstSinceS = this.#times.sinceS
  }

  get isUnderWay() {
    return Boolean(this.#request)
  }

  begin() {
    if (this.isUnderWay && this.#timeouts === 0) return
    if (!this.isUnderWay) this.#turnToNextSource()
    this.#timeouts = 0
    this.#requestPage()
  }

  #turnToNextSource() {
    const sources = this.#catchUp.listSources()
    this.#source = sources[(sources.indexOf(this.#source) + 1) % sources.length]
  }

  /** @param {Listed[]} wanted */
  async #requestPage(wanted = []) {
    const source = this.#source
    this.#rest()
    if (!source || !isOnline() || this.#core.closing) return
    const token = randomBytes(TOKEN_BYTES).toString('hex')
    const timeoutMs = chooseTimeoutMs(source) * TIMEOUT_GROWTH ** this.#timeouts
    const timer = this.#core._setTimeout(() => this.#repeat(), timeoutMs)
    this.#request = { token, wanted, sentMs: steadyMs(), timer }

    const { server, cookie } = source
    const place = this.#findPlace()
    const sinceS = Math.max(place.sinceS, this.#times.floorS)
    const request = { token, cursor: place.cursor, wanted, cookie, sinceS }
    this.#core.send(await encodeRequest(this.room, request), server.port, server.address)
  }

  /** @returns {Place} ours at the current source */
  #findPlace() {
    const first = { cursor: FIRST_CURSOR, sinceS: this.#firstSinceS, movedMs: steadyMs() }
    const place = this.#places.get(this.#source) ?? first
    if (steadyMs() - place.movedMs > CURSOR_MS) place.cursor = FIRST_CURSOR
    this.#places.set(this.#source, place)
    return place
  }

  #rest() {
    if (this.#request) this.#core._clearTimeout(this.#request.timer)
    this.#request = undefined
  }

  /** It asks only for the listing, because the packets may still be on a slow line. */
  #repeat() {
    this.#timeouts += 1
    if (this.#timeouts === TIMEOUTS_MAX) return this.#rest()
    if (this.#timeouts % TIMEOUTS_PER_SOURCE === 0) this.#turnToNextSource()
    this.#requestPage()
  }

  /** @type {(listing: Listing, from: Endpoint) => boolean} */
  isAnsweredBy({ token }, from) {
    return token === this.#request?.token && Boolean(findAt([this.#source.server], from))
  }

  /** @param {Listing} listing it follows the packets that the server has sent */
  readListing(listing) {
    const { wanted, sentMs } = this.#request
    this.#request.token = undefined
    this.#timeouts = 0
    noteRoundTrip(this.#source, steadyMs() - sentMs)
    this.#noticeGap(listing)

    const countCopies = id => this.#copies.get(id) ?? 0
    for (const { id } of wanted.slice(0, listing.sent)) this.#copies.set(id, countCopies(id) + 1)
    const unknown = this.#catchUp.listUnknown(listing.ids)
    const lacking = unknown.filter(({ id }) => countCopies(id) < COPIES_MAX)
    const isServerAtLimit = listing.sent < wanted.length // the timeout then paces us
    if (lacking.length === 0) this.#finishPage(listing, unknown.length > 0)
    else if (!isServerAtLimit) this.#requestPage(lacking.slice(0, this.#catchUp.shareWindow()))
  }

  /** @param {Listing} listing */
  #noticeGap({ completeS, reachS }) {
    if (completeS === 0) return
    const wasAway = steadyMs() - this.#listedMs > ABSENCE_MS
    this.#listedMs = steadyMs()
    const leftS = this.#times.completeS // 0 in a first visit
    if (wasAway && leftS !== 0 && leftS < reachS) this.#catchUp.reportGap()
  }

  /** @type {(listing: Listing, isIncomplete: boolean) => void} */
  #finishPage(listing, isIncomplete) {
    if (isIncomplete && !this.#core.firewall) {
      this.#hasSkipped = true
      warnOnce('some events of a server never arrive. The next start tries again.')
    }
    this.#copies.clear()
    this.#movePlace(listing)
    if (!listing.hasMore) {
      const unread = this.#catchUp.listSources().find(each => !this.#places.has(each))
      if (!unread) return this.#rest()
      this.#source = unread
    }
    this.#requestPage()
  }

  /** @param {Listing} listing of a page that we have finished */
  #movePlace(listing) {
    const place = this.#places.get(this.#source)
    const { cursor, hasMore, completeS, sinceS } = listing
    Object.assign(place, { cursor, movedMs: steadyMs() })
    // A server that awaits the cache of another one names no time. Older packets may yet come.
    place.isProvisional ||= completeS === 0
    if (place.isProvisional) {
      if (!hasMore) Object.assign(place, { cursor: FIRST_CURSOR, isProvisional: false })
    } else if (!this.#hasSkipped) {
      if (!hasMore) place.sinceS = sinceS
      this.#visits.advance(this.#times, listing)
    }
  }
}

/** @type {(source: Source) => number} */
function chooseTimeoutMs({ roundTripMs }) {
  return roundTripMs === undefined ? FIRST_TIMEOUT_MS : Math.max(2 * roundTripMs, LEAST_TIMEOUT_MS)
}

/**
 * The samples include the time that the packets need on the line. One across a sleep is cut short.
 * @type {(source: Source, sampleMs: number) => void}
 */
function noteRoundTrip(source, sampleMs) {
  const cutMs = Math.min(sampleMs, chooseTimeoutMs(source) * TIMEOUT_GROWTH ** TIMEOUTS_MAX)
  source.roundTripMs = (3 * (source.roundTripMs ?? cutMs) + cutMs) / 4
}
