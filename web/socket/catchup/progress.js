// Knows how far we have read one room, and so where each walk resumes.
//
// Within a start we have a place at each source: a cursor, before which we have had every packet,
// and a time for a server that does not know the cursor. Between starts we keep only the room's
// times (visits.js), because beginning at a time costs no more than some listings.
//
// A finished page moves the place and the times on, with three exceptions:
//
// * A server that awaits the cache of another one may yet get older packets. Such a pass moves only
//   the cursor, and the next walk reads it all again.
// * Once a packet has failed to arrive, the next start begins no later than it would have then.
// * A start without a saved state has lost the fragments of an unfinished event. So the next start
//   begins no later than it would have when we first saw that event.
//
// Each listing also tells how far back the server reaches. If the room has lost a packet that had
// arrived after our last page, we may lack it, and the program gets the notice. Two things that a
// listing says have a harmless cause too, so we ask again with another flag before we believe them:
//
// * The server begins after our last page, but a first visit would lack nothing. It has restarted
//   without its cache. If we were in contact until then, we have had its events, or the members
//   upload them again.
// * The next start shall list everything, but so would one with a saved state. That is no
//   `cache_retention`, but a linked server that has never been read.

import { steadyMs } from '../base/base.js'
import { FIRST_CURSOR, INCOMPLETE_S } from './pages.js'
import { readTimeS, rewindTimes } from '../memory/visits.js'

const CURSOR_MS = 3_600_000 // packets may expire out of order, and so get behind an old cursor
const ROUNDING_S = 2 // a server counts ages and its wall clock in seconds that begin apart
const PRESENT_S = 180 // between two walks of an idle room
const HEARTBEAT_S = 35
const IDLE_EVENT_MS = 60_000 // an event without a new fragment
const FIRST_FRAGMENTS = 8 // more than the first batch of an upload, which may be lost as a whole

export class Progress {
  #memory
  #times
  /** @type {Partial<Times>} where a new place begins */
  #start
  #skewS = 0 // of the source that we are reading
  /** @type {Map<Source, Place>} */
  #places = new Map()
  /** @type {WeakMap<Unfinished, Times>} the room's times before each event */
  #timesBefore = new WeakMap()
  /** @type {WeakSet<Unfinished>} */
  #judged = new WeakSet()
  #skippedS = Infinity // the room's `sinceS` when a packet failed to arrive
  /** @type {'gap' | 'retention' | undefined} what the next request asks about */
  #question
  #excusedS = 0 // a reach that a restart explains
  #hasRead = false // a last page, in this start
  #hasEvicted = false // the answer, until the next finished page
  #isLinkUnread = false

  /**
   * @param {Memory} memory
   * @param {RoomIds} room
   */
  constructor(memory, room) {
    this.#memory = memory
    this.#times = memory.visits.open(room)
    this.#start = { sinceS: this.#times.sinceS, skewS: this.#times.skewS }
  }

  /** @param {number} [sinceS] the next pass begins there, or where this start has begun */
  rewind(sinceS = Infinity) {
    this.#start.sinceS = Math.min(this.#start.sinceS, sinceS)
    this.#times.sinceS = Math.min(this.#times.sinceS, this.#start.sinceS)
    if (sinceS < Infinity) rewindTimes(this.#times, sinceS)
    this.#places.clear()
  }

  /** @param {Source} source */
  hasBegun(source) {
    return this.#places.has(source)
  }

  /** @type {(source: Source) => Omit<PageRequest, 'token' | 'wanted' | 'cookie'>} */
  resumeAt(source) {
    const first = { cursor: FIRST_CURSOR, sinceS: 0, ...this.#start, movedMs: steadyMs() }
    const place = this.#places.get(source) ?? first
    if (steadyMs() - place.movedMs > CURSOR_MS) place.cursor = FIRST_CURSOR
    this.#places.set(source, place)
    this.#skewS = source.skewS
    const floorS = readTimeS(this.#times, 'floorS', this.#skewS) - ROUNDING_S
    return {
      cursor: place.cursor,
      sinceS: Math.max(readTimeS(place, 'sinceS', this.#skewS), floorS),
      hasState: this.#memory.visits.hasState || this.#question === 'retention',
      isFirstVisit: this.#times.completeS === 0 || this.#question === 'gap'
    }
  }

  /**
   * Returns what a listing means. With `question`, the walk must request the page again.
   * @param {Listing} listing
   * @param {Unfinished[]} unfinished
   * @param {number} silentMs when the last silence of all servers began, as by `Date.now()`
   * @returns {'gap' | 'retention' | 'question' | undefined}
   */
  judge(listing, unfinished, silentMs) {
    const { completeS, sinceS, reachS, hasMore } = listing
    this.#noteUnfinished(unfinished)
    const question = this.#question
    this.#question = undefined
    if (completeS === 0) return question ? 'question' : undefined
    if (question) return this.#readAnswer(question, listing)

    this.#isLinkUnread &&= sinceS === 0
    const isNews = !this.#isLinkUnread && !this.#memory.isRetained && !this.#memory.visits.hasState
    if (sinceS === 0 && isNews) return this.#ask('retention')
    const broken = hasMore ? [] : unfinished.filter(each => this.#judgeLost(each, reachS))
    if (broken.length > 0) return 'gap'
    const isExcused = reachS <= this.#excusedS + ROUNDING_S
    if (isExcused || !this.#isOutOfReach(this.#times, reachS)) return undefined
    if (this.#wasPresentAt(reachS, silentMs)) return this.#ask('gap')
    // This notice also tells of the unfinished events that the loss has reached.
    for (const event of unfinished) this.#judged.add(event)
    return 'gap'
  }

  /** @param {Unfinished[]} unfinished */
  #noteUnfinished(unfinished) {
    for (const event of unfinished) {
      if (!this.#timesBefore.has(event)) this.#timesBefore.set(event, { ...this.#times })
    }
  }

  /** @type {(question: 'gap' | 'retention') => 'question'} */
  #ask(question) {
    this.#question = question
    return 'question'
  }

  /** @type {(question: string, listing: Listing) => 'retention' | 'question'} */
  #readAnswer(question, { sinceS, reachS }) {
    if (question === 'retention') this.#isLinkUnread = sinceS === 0
    else if (reachS === INCOMPLETE_S) this.#hasEvicted = true
    else this.#excusedS = reachS
    return question === 'retention' && sinceS !== 0 ? 'retention' : 'question'
  }

  /** @type {(atS: number, silentMs: number) => boolean} */
  #wasPresentAt(atS, silentMs) {
    const readS = readTimeS(this.#times, 'completeS', this.#skewS)
    const silentS = silentMs / 1000 + this.#skewS
    const wasCutOff = silentS > readS - HEARTBEAT_S && silentS < atS - HEARTBEAT_S
    return this.#hasRead && !this.#hasEvicted && !wasCutOff && atS - readS <= PRESENT_S
  }

  /**
   * Returns true once for an event whose fragments the server may have evicted.
   * @type {(event: Unfinished, reachS: number) => boolean}
   */
  #judgeLost(event, reachS) {
    if (this.#judged.has(event) || Date.now() - event.grownMs < IDLE_EVENT_MS) return false
    const isLost = this.#isOutOfReach(this.#timesBefore.get(event), reachS)
    // Without a head, these are otherwise the last fragments of an event from an earlier visit.
    if (isLost || !hasHead(event)) this.#judged.add(event)
    return isLost
  }

  /** @type {(times: Times, reachS: number) => boolean} the server judges a first visit */
  #isOutOfReach(times, reachS) {
    if (times.completeS === 0) return reachS === INCOMPLETE_S
    return readTimeS(times, 'completeS', this.#skewS) < reachS
  }

  noteSkipped() {
    this.#skippedS = Math.min(this.#skippedS, readTimeS(this.#times, 'sinceS', this.#skewS))
  }

  /**
   * Returns whether the page was the last one, and the source can have no older packet for us.
   * @type {(source: Source, listing: Listing, unfinished: Unfinished[]) => boolean}
   */
  finishPage(source, listing, unfinished) {
    this.#noteUnfinished(unfinished)
    const place = this.#places.get(source)
    if (!place) return false // the pass has been rewound meanwhile
    const { cursor, hasMore, completeS, sinceS, reachS } = listing
    Object.assign(place, { cursor, movedMs: steadyMs() })
    place.isProvisional ||= completeS === 0
    if (place.isProvisional) {
      if (!hasMore) Object.assign(place, { cursor: FIRST_CURSOR, isProvisional: false })
      return false
    }
    this.#hasRead ||= !hasMore
    this.#hasEvicted = false
    if (!hasMore) Object.assign(place, { sinceS, skewS: this.#skewS })
    const heldS = unfinished
      .filter(each => !isTail(each))
      .map(each => readTimeS(this.#timesBefore.get(each), 'sinceS', this.#skewS))
    const nextS = heldS.reduce(
      (one, other) => Math.min(one, other),
      Math.min(sinceS, this.#skippedS)
    )
    // The program has been told of the losses so far.
    const toldS = hasMore || reachS === INCOMPLETE_S ? completeS : Math.max(completeS, reachS)
    const next = { ...listing, completeS: toldS, sinceS: nextS }
    this.#memory.visits.advance(this.#times, next, this.#skewS)
    this.#memory.planCommit()
    return !hasMore
  }
}

/** @type {(event: Unfinished) => boolean} */
function hasHead({ parts }) {
  return parts.has(0)
}

/**
 * Whether we have only the end of an event, because this start has begun amid one that an earlier
 * visit has had. An interrupted upload lacks its end instead, and perhaps its head too.
 * @type {(event: Unfinished) => boolean}
 */
function isTail({ parts }) {
  const packets = [...parts.values()]
  const hasEnd = packets.some(({ nextId }) => nextId.length <= 1)
  return hasEnd && packets.every(({ index }) => index > FIRST_FRAGMENTS)
}
