// Reads one room from the servers, page by page. A page is the next 64 packets after a cursor.
//
// 1. We request the page, and the server lists the IDs of its packets.
// 2. We request the same page again, with the packets that we lack, until we have them all.
//    On a slow line this takes many bursts, so their listings omit the IDs, except for the last.
// 3. The cursor moves on, and we continue while more follows.
//
// So we have had each packet before a cursor, and at most one request is under way.
// Each identity of a server has a cache of its own, and we have a place in each. The first walk
// reads them all, and later walks take one in turn. progress.js has these places.
// During a large event, preview.js lets the walk fetch later small ones first.

import { randomBytes } from 'socket:crypto'
import { findAt, isOnline, steadyMs, warnOnce } from '../base/base.js'
import { TOKEN_BYTES, encodeRequest } from './pages.js'
import { Preview } from './preview.js'

const FIRST_TIMEOUT_MS = 1200 // until we have measured a round trip
const LEAST_TIMEOUT_MS = 400
const TIMEOUT_GROWTH = 1.5
const TIMEOUTS_MAX = 6 // in a row; then the next join tries again
const TIMEOUTS_PER_SOURCE = 2
const COPIES_MAX = 8 // of a packet that never arrives, because of a firewall or its size

export class Walk {
  #core
  #catchUp
  #progress
  #preview = new Preview()
  /** @type {Source | undefined} */
  #source
  /** @type {{token?: string, wanted: Listed[], ids?: string[], sentMs: number, timer: unknown} | undefined} */
  #request
  #timeouts = 0
  /** @type {Listed[]} the packets that we have requested since the last listing */
  #burst = []
  /** @type {Map<string, number>} how often a server has sent each packet of the page */
  #copies = new Map()

  /**
   * @param {Core} core
   * @param {CatchUp} catchUp
   * @param {RoomIds} room
   * @param {Progress} progress
   */
  constructor(core, catchUp, room, progress) {
    this.#core = core
    this.#catchUp = catchUp
    this.room = room
    this.#progress = progress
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

  /**
   * @param {Listed[]} wanted
   * @param {string[]} [ids] those of the page, if the listing may omit them
   */
  async #requestPage(wanted = [], ids) {
    const source = this.#source
    this.#rest()
    if (!source || !isOnline() || this.#core.closing) return
    const token = randomBytes(TOKEN_BYTES).toString('hex')
    const timeoutMs = chooseTimeoutMs(source) * TIMEOUT_GROWTH ** this.#timeouts
    const timer = this.#core._setTimeout(() => this.#repeat(), timeoutMs)
    this.#request = { token, wanted, ids, sentMs: steadyMs(), timer }

    const { server, cookie } = source
    const place = { ...this.#progress.resumeAt(source), ...this.#preview.redirect(source) }
    const request = { token, wanted, cookie, ...place }
    const data = await encodeRequest(this.room, request, Boolean(ids))
    this.#core.send(data, server.port, server.address)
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
    const unfinished = this.#catchUp.listUnfinished(this.room)
    const isPreview = this.#preview.isRunningAt(this.#source)
    if (!isPreview && this.#progress.noticeGap(listing, unfinished)) this.#catchUp.reportGap()

    const countCopies = id => this.#copies.get(id) ?? 0
    for (const { id } of wanted.slice(0, listing.sent)) this.#copies.set(id, countCopies(id) + 1)
    const isBrief = Boolean(this.#request.ids) && listing.ids.length === 0
    const ids = isBrief ? this.#request.ids : listing.ids
    const unknown = this.#catchUp.listUnknown(ids).filter(({ id }) => !this.#preview.has(id))
    const lacking = unknown.filter(({ id }) => countCopies(id) < COPIES_MAX)
    const isServerAtLimit = listing.sent < wanted.length // the timeout then paces us
    this.#adjustWindow(unknown)
    if (lacking.length === 0 && isBrief) return void this.#requestPage() // it may have changed
    if (lacking.length === 0 && unknown.length > 0) this.#noteSkipped()
    if (lacking.length === 0 && isPreview) this.#finishPreviewPage(listing)
    else if (lacking.length === 0) this.#finishPage(listing, unfinished)
    else if (!isServerAtLimit) this.#requestBurst(lacking, ids)
  }

  /**
   * If a packet has not come, the page may have changed, so we ask for its IDs again.
   * @type {(lacking: Listed[], ids: string[]) => void}
   */
  #requestBurst(lacking, ids) {
    this.#burst = lacking.slice(0, this.#catchUp.window.share(this.#catchUp.countWalks()))
    const isLast = this.#burst.length === lacking.length
    const isRepeated = this.#burst.some(({ id }) => this.#copies.has(id))
    this.#requestPage(this.#burst, isLast || isRepeated ? undefined : ids)
  }

  /** @type {(unknown: Listed[]) => void} */
  #adjustWindow(unknown) {
    const { window } = this.#catchUp
    const hasArrived = ({ id }) => !unknown.some(each => each.id === id)
    const passed = this.#burst.map(hasArrived).lastIndexOf(true) + 1
    const isRepeated = this.#request.wanted !== this.#burst
    if (isRepeated) window.shrink(passed, this.#catchUp.countWalks())
    else window.grow()
    this.#burst = []
  }

  #noteSkipped() {
    if (this.#core.firewall) return
    this.#progress.noteSkipped()
    warnOnce('some events of a server never arrive. The next start tries again.')
  }

  /** @param {Listing} listing */
  #finishPreviewPage(listing) {
    this.#preview.finishPage(listing)
    this.#copies.clear()
    this.#requestPage()
  }

  /** @type {(listing: Listing, unfinished: Unfinished[]) => void} */
  #finishPage(listing, unfinished) {
    const askedMs = this.#request.sentMs
    const isFinal = this.#progress.finishPage(this.#source, listing, unfinished)
    this.#preview.followWalk(this.#source, listing, unfinished)
    this.#copies.clear()
    if (listing.hasMore) return void this.#requestPage()
    const unread = this.#catchUp.listSources().find(each => !this.#progress.hasBegun(each))
    if (unread) {
      this.#source = unread
      this.#requestPage()
    } else {
      this.#rest()
      if (isFinal) this.#catchUp.noteEnd(this.room, askedMs)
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
