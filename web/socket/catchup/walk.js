// Reads one room from the servers, page by page. A page is the next 64 packets after a cursor.
//
// 1. We request the page, and the server lists the IDs of its packets.
// 2. We request the same page again, with the packets that we lack, until we have them all.
//    On a slow line this takes many bursts, so their listings omit the IDs, except for the last.
// 3. The inbox takes them in their order (page.js). Then the cursor moves on, and we continue while
//    more follows.
//
// So we have had each packet before a cursor, and at most one request is under way.
// Each identity of a server has a cache of its own, and we have a place in each. The first walk
// reads them all, and later walks take one in turn. progress.js has these places.
// During a large event, preview.js lets the walk fetch later small ones first. Between two pages,
// the walk runs the errands that are due (errands.js).
//
// A walk gives at most one notice, and gives it before it ends.

import { randomBytes } from 'socket:crypto'
import { Packet } from 'socket:network'
import { findAt, isOnline, setNewest, steadyMs } from '../base/base.js'
import { shortenId } from '../base/saved.js'
import { describeArrival } from '../inbox/intake.js'
import { PAGE_HOPS } from '../inbox/ttls.js'
import { GOSSIPED_FRAGMENTS } from '../messages/reassembly.js'
import { Recall, Replay } from './errands.js'
import { Page } from './page.js'
import { TOKEN_BYTES, encodeRequest } from './pages.js'
import { Preview } from './preview.js'
import { Progress } from './progress.js'

const FIRST_TIMEOUT_MS = 1200 // until we have measured a round trip
const LEAST_TIMEOUT_MS = 400
const TIMEOUT_GROWTH = 1.5
const TIMEOUTS_MAX = 6 // in a row; then the next join tries again
const TIMEOUTS_PER_SOURCE = 2
const NOTED_IDS = 4096
const OUT_OF_REACH = 'the server does not reach back far enough, so events may be missing.'
const NEVER_ARRIVES = 'some events of a server never arrive. The next start tries again.'

export class Walk {
  /** The packets that have come unasked since the last walk began. */
  livePackets = 0
  #core
  #parts
  #catchUp
  #progress
  #preview = new Preview()
  /** @type {Source | undefined} */
  #source
  /** @type {{token?: string, wanted: Listed[], ids?: string[], sentMs: number, timer: unknown}} */
  #request
  #timeouts = 0
  /** @type {Listed[]} the packets that we have requested since the last listing */
  #burst = []
  #page = this.#makePage()
  /** @type {Recall | Replay | undefined} */
  #errand
  /** @type {(Recall | Replay)[]} those that a server could not settle wait for the next walk */
  #deferred = []
  /** @type {Map<string, true>} the IDs of fetched packets that have brought no event */
  #useless = new Map()
  /** @type {Map<string, true>} the IDs of packets that never arrive */
  #skipped = new Map()
  #hasTold = false
  #isEnded = false

  /**
   * @param {WalkParts} parts
   * @param {CatchUp} catchUp
   * @param {RoomIds} room
   */
  constructor(parts, catchUp, room) {
    const { core, memory } = parts
    this.#core = core
    this.#parts = parts
    this.#catchUp = catchUp
    this.room = room
    this.#progress = new Progress(memory, room)
    const isPartial = memory.replayMs > 0 && memory.replayMs < Infinity
    if (isPartial) this.#errand = new Replay(memory, this.#progress)
  }

  get isUnderWay() {
    return Boolean(this.#request)
  }

  begin() {
    if (this.isUnderWay && this.#timeouts === 0) return
    if (!this.isUnderWay) this.#turnToNextSource()
    if (!this.isUnderWay && this.#page.isUntouched) this.#errand ??= this.#deferred.shift()
    this.#timeouts = 0
    this.livePackets = 0
    this.#requestPage()
  }

  /** Another walk takes its place. */
  end() {
    this.#isEnded = true
    if (this.#errand instanceof Recall || this.#deferred.length > 0)
      this.#parts.inbox.abortRecall(this.room)
    this.#rest()
  }

  /** Lists the packets of this start again. */
  rewind() {
    this.#useless.clear()
    this.#progress.rewind()
    this.begin()
  }

  #makePage() {
    return new Page(arrived => {
      const isDue = !arrived.isRefused && (this.#errand?.accepts(arrived.packet) ?? true)
      if (isDue) this.#parts.intake.add(arrived)
    })
  }

  /** @type {(arrived: Arrived, data: Uint8Array) => boolean} whether we have requested it */
  take(arrived, data) {
    const { index, message } = arrived.packet
    if (Math.max(index, index === 0 && message?.indexes) > GOSSIPED_FRAGMENTS)
      this.#preview.noteBulk()
    return this.#page.take(arrived, data)
  }

  #beginRecall() {
    if (this.#errand || !this.#page.isUntouched || this.#parts.memory.isPending) return
    const keys = this.#parts.inbox.beginRecall(this.room)
    if (keys.length > 0) this.#errand = new Recall(this.room, keys, this.#parts)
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
    if (!source || !isOnline() || this.#core.closing || this.#isEnded) return
    this.#beginRecall()
    const token = randomBytes(TOKEN_BYTES).toString('hex')
    const timeoutMs = chooseTimeoutMs(source) * TIMEOUT_GROWTH ** this.#timeouts
    const timer = this.#core._setTimeout(() => this.#repeat(), timeoutMs)
    this.#request = { token, wanted, ids, sentMs: steadyMs(), timer }

    const { server, cookie } = source
    const ownPlace = () => ({
      ...this.#progress.resumeAt(source),
      ...this.#preview.redirect(source)
    })
    const place = /** @type {PageRequest} */ (this.#errand?.resumeAt(source) ?? ownPlace())
    const request = { ...place, token, wanted, cookie }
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
    const isPreview = !this.#errand && this.#preview.isRunningAt(this.#source)
    if (!this.#errand && !isPreview && !this.#believe(listing)) return

    this.#page.noteSent(wanted.slice(0, listing.sent))
    const isBrief = Boolean(this.#request.ids) && listing.ids.length === 0
    const ids = isBrief ? this.#request.ids : listing.ids
    const { lacking, hopeless } = this.#readPage(ids)
    const isServerAtLimit = listing.sent < wanted.length // the timeout then paces us
    this.#adjustWindow([...lacking, ...hopeless])
    if (lacking.length === 0 && isBrief) return void this.#requestPage() // it may have changed
    if (lacking.length === 0) this.#finishPage(listing, hopeless, isPreview)
    else if (!isServerAtLimit) this.#requestBurst(lacking, ids)
  }

  /** @type {(listing: Listing) => boolean} whether we can go on with this listing */
  #believe(listing) {
    const unfinished = this.#parts.largeEvents.listUnfinished(this.room)
    const verdict = this.#progress.judge(listing, unfinished)
    if (verdict === 'gap') this.#tell(OUT_OF_REACH)
    if (verdict === 'retention') this.#parts.memory.noteRetention()
    if (verdict !== 'retention' && verdict !== 'question') return true
    this.#requestPage()
    return false
  }

  /** @param {string} text */
  #tell(text) {
    if (!this.#hasTold) this.#parts.notices.report(this.room, text)
    this.#hasTold = true
  }

  /** @param {string[]} ids the outbox may have some of the packets that we lack */
  #readPage(ids) {
    const read = () => this.#page.read(ids, this.#isWanted)
    const found = read()
    const copies = this.#parts.outbox.restoredCopies.take(found.lacking.map(each => each.id))
    for (const data of copies) {
      const arrived = describeOwnCopy(data, this.#source.server)
      this.#page.noteRequested([shortenId(arrived.packet)])
      this.#page.take(arrived, data)
    }
    return copies.length > 0 ? read() : found
  }

  /** @type {(id: string, isDoubled: boolean) => boolean} */
  #isWanted = (id, isDoubled) => {
    const { memory, largeEvents } = this.#parts
    if (this.#errand) return !largeEvents.has(id) && this.#errand.wants(id)
    if (isDoubled) return !memory.ledger.isCertain(id)
    return !memory.ledger.knows(id) && !largeEvents.has(id) && !this.#useless.has(id)
  }

  /**
   * If a packet has not come, the page may have changed, so we ask for its IDs again.
   * @type {(lacking: Listed[], ids: string[]) => void}
   */
  #requestBurst(lacking, ids) {
    this.#burst = lacking.slice(0, this.#catchUp.window.share(this.#catchUp.countWalks()))
    this.#page.noteRequested(this.#burst.map(each => each.id))
    const isLast = this.#burst.length === lacking.length
    const isRepeated = this.#burst.some(({ id }) => this.#page.countCopies(id) > 0)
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

  /** @type {(listing: Listing, hopeless: Listed[], isPreview: boolean) => Promise<void>} */
  async #finishPage(listing, hopeless, isPreview) {
    const { inbox, largeEvents } = this.#parts
    this.#core._clearTimeout(this.#request.timer)
    await inbox.drain(this.room)
    if (this.#isEnded) return
    const fetched = this.#page.listFetched()
    this.#page = this.#makePage()
    this.#noteSkipped(hopeless)
    if (this.#errand) return this.#finishErrandPage(listing)
    const isRewound = !this.#progress.hasBegun(this.#source)
    for (const id of isRewound ? [] : fetched.filter(id => this.#isWanted(id, false))) {
      setNewest(this.#useless, id, true, NOTED_IDS)
    }
    if (!isPreview) return this.#finishOwnPage(listing)
    this.#preview.finishPage(listing, fetched.length, largeEvents.isCrowded)
    this.#requestPage()
  }

  /** @param {Listed[]} hopeless */
  #noteSkipped(hopeless) {
    if (hopeless.length === 0) return
    if (this.#errand) this.#errand.hasSkipped = true
    else this.#progress.noteSkipped()
    if (hopeless.some(({ id }) => !this.#skipped.has(id))) this.#tell(NEVER_ARRIVES)
    for (const { id } of hopeless) setNewest(this.#skipped, id, true, NOTED_IDS)
  }

  /** @param {Listing} listing */
  #finishErrandPage(listing) {
    const errand = this.#errand
    errand.finishPage(this.#source, listing)
    const unread = [this.#source, ...this.#catchUp.listSources()].find(
      each => !errand.hasRead(each)
    )
    if (unread && !errand.isDone) this.#source = unread
    else if (errand.isInDoubt && !errand.isDone) {
      errand.beginAgain()
      this.#deferred.push(errand)
      this.#errand = undefined
    } else if (errand.end()) this.#errand = undefined
    if (errand.isLoss) this.#tell(OUT_OF_REACH)
    this.#requestPage()
  }

  /** @param {Listing} listing */
  #finishOwnPage(listing) {
    const { largeEvents } = this.#parts
    const askedMs = this.#request.sentMs
    const unfinished = largeEvents.listUnfinished(this.room)
    const isFinal = this.#progress.finishPage(this.#source, listing, unfinished)
    this.#preview.followWalk(this.#source, listing, largeEvents.isCrowded)
    this.#beginRecall()
    if (listing.hasMore || this.#errand) return void this.#requestPage()
    const unread = this.#catchUp.listSources().find(each => !this.#progress.hasBegun(each))
    if (unread) {
      this.#source = unread
      this.#requestPage()
      return
    }
    this.#rest()
    if (isFinal) this.#hasTold = false
    if (isFinal && this.#deferred.length === 0) this.#catchUp.noteEnd(this.room, askedMs)
  }
}

/** @type {(data: Uint8Array, server: Endpoint) => Arrived} as if that server had sent it */
function describeOwnCopy(data, server) {
  return describeArrival(Object.assign(Packet.decode(data), { hops: PAGE_HOPS }), server)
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
