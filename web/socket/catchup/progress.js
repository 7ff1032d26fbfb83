// Knows how far we have read one room, and so where each walk resumes.
//
// Within a start we have a place at each source: a cursor, before which we have had every packet,
// and a time for a server that does not know the cursor. Between starts we keep only the room's
// times (visits.js), because beginning at a time costs no more than some listings.
//
// A finished page moves the place and the times on, with four exceptions:
//
// * A server that awaits the cache of another one may yet get older packets. Such a pass moves only
//   the cursor, and the next walk reads it all again.
// * A server may say that each start reads everything, because the application has just got a
//   `cache_retention`. If we have begun later, we begin again.
// * Once a packet has failed to arrive, the times stay, so that the next start asks for it again.
// * A start without a saved state has lost the fragments of an unfinished event. So the next start
//   begins no later than it would have when we first saw that event.

import { steadyMs } from '../base/base.js'
import { FIRST_CURSOR, INCOMPLETE_S } from './pages.js'
import { readTimeS } from './visits.js'

const CURSOR_MS = 3_600_000 // packets may expire out of order, and so get behind an old cursor
const ROUNDING_S = 2 // a server counts ages and its wall clock in seconds that begin apart
const ABSENCE_MS = 180_000 // without a listing
const IDLE_EVENT_MS = 60_000 // an event without a new fragment
const FIRST_FRAGMENTS = 8 // more than the first batch of an upload, which may be lost as a whole

export class Progress {
  #visits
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
  /** @type {WeakMap<Source, number>} how far we had read, if the source still reached that far */
  #readS = new WeakMap()
  #hasSkipped = false
  #listedMs = -Infinity

  /**
   * @param {Visits} visits
   * @param {string} key of the room
   */
  constructor(visits, key) {
    this.#visits = visits
    this.#times = visits.open(key)
    this.#start = { sinceS: this.#times.sinceS, skewS: this.#times.skewS }
  }

  /** @param {Source} source */
  hasBegun(source) {
    return this.#places.has(source)
  }

  /** @type {(source: Source) => Omit<PageRequest, 'token' | 'wanted' | 'cookie'>} for the next request */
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
      hasState: this.#visits.hasState,
      isFirstVisit: this.#times.completeS === 0
    }
  }

  /**
   * Returns whether the server has lost packets that we lack.
   * @type {(listing: Listing, unfinished: Unfinished[]) => boolean}
   */
  noticeGap({ completeS, reachS, hasMore }, unfinished) {
    for (const event of unfinished) {
      if (!this.#timesBefore.has(event)) this.#timesBefore.set(event, { ...this.#times })
    }
    if (completeS === 0) return false
    const wasAway = steadyMs() - this.#listedMs > ABSENCE_MS || this.#wasHeldBack(completeS)
    this.#listedMs = steadyMs()
    const broken = hasMore ? [] : unfinished.filter(each => this.#judgeLost(each, reachS))
    return broken.length > 0 || (wasAway && this.#isOutOfReach(this.#times, reachS))
  }

  /**
   * While a server's link is cut, our time stands still, and the other side's events pass us by.
   * @type {(completeS: number) => boolean}
   */
  #wasHeldBack(completeS) {
    const { completeS: lastS, skewS = this.#skewS } = this.#times
    return lastS !== 0 && completeS - this.#skewS - (lastS - skewS) > ABSENCE_MS / 1000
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

  /**
   * A server of 0.19.0 numbers its packets from zero at each start. After a lost cache, our cursor
   * may match an uploaded one by chance, and would hide those before it. Such a server no longer
   * reaches our last page.
   * @type {(source: Source, listing: Listing) => void}
   */
  #dropStaleCursor(source, { completeS, reachS }) {
    if (this.#readS.get(source) < reachS) this.#places.get(source).cursor = FIRST_CURSOR
    this.#readS.set(source, completeS >= reachS ? completeS : Infinity)
  }

  noteSkipped() {
    this.#hasSkipped = true
  }

  /**
   * Returns whether the page was the last one, and the source can have no older packet for us.
   * @type {(source: Source, listing: Listing, unfinished: Unfinished[]) => boolean}
   */
  finishPage(source, listing, unfinished) {
    const place = this.#places.get(source)
    const { cursor, hasMore, completeS, sinceS } = listing
    Object.assign(place, { cursor, movedMs: steadyMs() })
    this.#dropStaleCursor(source, listing)
    place.isProvisional ||= completeS === 0
    if (place.isProvisional) {
      if (!hasMore) Object.assign(place, { cursor: FIRST_CURSOR, isProvisional: false })
      return false
    }
    if (sinceS === 0 && place.sinceS !== 0) {
      this.#start = { sinceS }
      Object.assign(place, { cursor: FIRST_CURSOR, sinceS })
      return false
    }
    if (this.#hasSkipped) return !hasMore
    if (!hasMore) Object.assign(place, { sinceS, skewS: this.#skewS })
    const heldS = unfinished
      .filter(each => !isTail(each))
      .map(each => readTimeS(this.#timesBefore.get(each), 'sinceS', this.#skewS))
    const nextS = heldS.reduce((one, other) => Math.min(one, other), sinceS)
    this.#visits.advance(this.#times, { ...listing, sinceS: nextS }, this.#skewS)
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
