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
//   begins no later than it would have when we first saw that event. If a full ledger forbids that,
//   and the event has stopped growing, the program gets the notice.
//
// Each listing also tells how far back the server reaches. If the room has lost a packet that had
// arrived after our last page, we may lack it, and the program gets the notice.
//
// A listing may say that the next start shall list everything. If it also says so to a reader with
// a saved state, that is no `cache_retention`, but a linked server that has never been read. So we
// ask again as such a reader before we believe it.

import { steadyMs } from '../base/base.js'
import { FIRST_CURSOR, INCOMPLETE_S } from './pages.js'
import { readFloorS, readTimeS, rewindTimes } from '../memory/visits.js'

const CURSOR_MS = 3_600_000 // packets may expire out of order, and so get behind an old cursor
const ROUNDING_S = 2 // a server counts ages and its wall clock in seconds that begin apart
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
  /** @type {WeakSet<Unfinished>} those that we have reported, because the floor has passed them */
  #cutOff = new WeakSet()
  #skippedS = Infinity // the room's `sinceS` when a packet failed to arrive
  #asksAsSaver = false // in the next request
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
    const floorS = readFloorS(this.#times, this.#skewS) - ROUNDING_S
    return {
      cursor: place.cursor,
      sinceS: Math.max(readTimeS(place, 'sinceS', this.#skewS), floorS),
      hasState: this.#memory.visits.hasState || this.#asksAsSaver,
      isFirstVisit: this.#times.completeS === 0
    }
  }

  /**
   * Returns what a listing means. With `question`, the walk must request the page again.
   * @param {Listing} listing
   * @param {Unfinished[]} unfinished
   * @returns {'gap' | 'retention' | 'question' | undefined}
   */
  judge(listing, unfinished) {
    const { completeS, sinceS, reachS, hasMore } = listing
    this.#noteUnfinished(unfinished)
    const isAnswer = this.#asksAsSaver
    this.#asksAsSaver = false
    if (completeS === 0) return isAnswer ? 'question' : undefined
    if (isAnswer) {
      this.#isLinkUnread = sinceS === 0
      return this.#isLinkUnread ? 'question' : 'retention'
    }

    this.#isLinkUnread &&= sinceS === 0
    const isNews = !this.#isLinkUnread && !this.#memory.isRetained && !this.#memory.visits.hasState
    this.#asksAsSaver = sinceS === 0 && isNews
    if (this.#asksAsSaver) return 'question'
    const broken = hasMore ? [] : unfinished.filter(each => this.#judgeLost(each, reachS))
    const cutOff = hasMore ? [] : unfinished.filter(each => this.#judgeCutOff(each))
    if (broken.length + cutOff.length > 0) return 'gap'
    if (!this.#isOutOfReach(this.#times, reachS)) return undefined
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

  /**
   * Returns true once for an event whose fragments the server may have evicted.
   * @type {(event: Unfinished, reachS: number) => boolean}
   */
  #judgeLost(event, reachS) {
    if (this.#judged.has(event) || !isIdle(event)) return false
    const isLost = this.#isOutOfReach(this.#timesBefore.get(event), reachS)
    // Without a head, these are otherwise the last fragments of an event from an earlier visit.
    if (isLost || !hasHead(event)) this.#judged.add(event)
    return isLost
  }

  /** @param {Unfinished} event returns true once if the next start may not find its head */
  #judgeCutOff(event) {
    if (!isIdle(event) || !this.#needsFloor(event) || isTail(event)) return false
    const before = this.#timesBefore.get(event)
    const earliestS = readTimeS(before, 'sinceS', this.#skewS)
    const floorS = readTimeS(this.#times, 'floorS', this.#skewS)
    const isCutOff = floorS > Math.max(earliestS, readFloorS(before, this.#skewS))
    if (isCutOff) this.#cutOff.add(event)
    return isCutOff
  }

  /** @param {Unfinished} event a saved state has its fragments */
  #needsFloor(event) {
    return !isIdle(event) || !(this.#memory.visits.hasState || this.#cutOff.has(event))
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
    if (!hasMore) Object.assign(place, { sinceS, skewS: this.#skewS })
    const awaited = unfinished.filter(each => !isTail(each))
    this.#holdFloor(awaited, listing)
    const heldS = awaited.map(each => readTimeS(this.#timesBefore.get(each), 'sinceS', this.#skewS))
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

  /**
   * The floor would cut off the head of an unfinished event. An idle one holds it only until the
   * notice, or each start would fetch all forgotten packets again. The next start holds it until it
   * has caught up.
   * @type {(awaited: Unfinished[], listing: Listing) => void}
   */
  #holdFloor(awaited, { hasMore, completeS }) {
    const times = this.#times
    const holders = awaited.filter(each => this.#needsFloor(each))
    const floorsS = holders.map(each => readFloorS(this.#timesBefore.get(each), this.#skewS))
    const hasCaughtUp = !hasMore || completeS >= readTimeS(times, 'completeS', this.#skewS)
    if (floorsS.length > 0) times.heldS = floorsS.reduce((one, other) => Math.min(one, other))
    else if (hasCaughtUp) delete times.heldS
  }
}

/** @type {(event: Unfinished) => boolean} */
function isIdle({ grownMs }) {
  return Date.now() - grownMs >= IDLE_EVENT_MS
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
