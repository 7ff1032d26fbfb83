// Knows how far we have read one room, and so where each walk resumes.
//
// We have a bookmark at each archive: a cursor, before which we have had every packet, and a time.
// An archive ignores the cursor after a restart, a restore, a step of its clock or a late packet.
// It then lists from that time, which lies some hours earlier. The next start begins with the
// stored cursors and the room's time (visits.js), so it lists only what is new.
//
// A finished page moves the bookmark and the visit on, with two exceptions:
//
// * A server that responds from its memory, or awaits the archive of another one, may yet get older
//   packets. Such a pass is provisional: it has a cursor of its own, and the next walk repeats it.
// * Once a packet has failed to arrive, the next start begins no later than it would have then.
//
// Each listing also tells how far back the server reaches. If the room has lost a packet that had
// arrived after our last page, we may lack it, and the program gets the notice. The server itself
// judges a first visit, and a replay of all events. So the notice is needless if the lost packet
// had reached us live after our last page, as when the server's disk took no commit.
//
// A listing may say that the next start shall list everything. If it also says so to a reader with
// a saved state, that is no `cache_retention`, but a linked server that has never been read. So we
// ask again as such a reader before we believe it.

import { readCursor, readTimeS, rewindTimes, writeCursor } from '../memory/visits.js'
import { INCOMPLETE_S, MEMORY_CURSOR } from './pages.js'

const ROUNDING_S = 2 // a server counts ages and its wall clock in seconds that begin apart

export class Progress {
  #memory
  #times
  /** @type {Partial<Times>} where a new bookmark begins */
  #start
  /** @type {Map<string, Bookmark>} by the address of the archive */
  #bookmarks = new Map()
  /** @type {{source: Source, cursor: string} | undefined} each identity has a memory of its own */
  #provisional
  #skippedS = Infinity // the room's `sinceS` when a packet failed to arrive
  #asksAsNewcomer // until the first page is finished
  #asksAsSaver = false // in the next request
  #isLinkUnread = false

  /**
   * @param {Memory} memory
   * @param {RoomIds} room
   */
  constructor(memory, room) {
    this.#memory = memory
    this.#times = memory.visits.open(room)
    // 0.21.0 has held the floor down for an unfinished event.
    this.#times.floorS = Math.min(this.#times.floorS, this.#times.heldS ?? Infinity)
    delete this.#times.heldS
    this.#start = { sinceS: this.#times.sinceS, skewS: this.#times.skewS }
    this.#asksAsNewcomer = this.#times.completeS === 0 || memory.replayMs === Infinity
  }

  /** @param {number} sinceS the next pass begins there, or where this start has begun */
  rewind(sinceS) {
    this.#start.sinceS = Math.min(this.#start.sinceS, sinceS)
    this.#times.sinceS = Math.min(this.#times.sinceS, this.#start.sinceS)
    rewindTimes(this.#times, sinceS)
    this.#bookmarks.clear()
    this.#provisional = undefined
  }

  /** @type {(source: Source) => number} before this time, we would take old packets for new */
  findFloorS({ skewS }) {
    return readTimeS(this.#times, 'floorS', skewS) - ROUNDING_S
  }

  /** @type {(source: Source) => Omit<PageRequest, 'room'>} */
  resumeAt(source) {
    const { address, skewS } = source
    if (!this.#bookmarks.has(address)) {
      const cursor = readCursor(this.#times, address)
      this.#bookmarks.set(address, { sinceS: 0, ...this.#start, cursor })
    }
    if (this.#provisional?.source !== source) this.#provisional = undefined
    const bookmark = this.#bookmarks.get(address)
    return {
      cursor: (this.#provisional ?? bookmark).cursor,
      sinceS: Math.max(readTimeS(bookmark, 'sinceS', skewS), this.findFloorS(source)),
      hasState: this.#memory.visits.hasState || this.#asksAsSaver,
      isFirstVisit: this.#asksAsNewcomer
    }
  }

  /**
   * Returns what a listing means. With `question`, the walk must request the page again.
   * @type {(source: Source, listing: Listing) => 'gap' | 'retention' | 'question' | undefined}
   */
  judge({ skewS }, { completeS, sinceS, reachS }) {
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
    const readS = readTimeS(this.#times, 'completeS', skewS)
    return reachS === INCOMPLETE_S || (readS > 0 && readS < reachS) ? 'gap' : undefined
  }

  /** @param {Source} source */
  noteSkipped({ skewS }) {
    this.#skippedS = Math.min(this.#skippedS, readTimeS(this.#times, 'sinceS', skewS))
  }

  /**
   * Returns whether the page was the last one, and the source can have no older packet for us.
   * @type {(source: Source, listing: Listing) => boolean}
   */
  finishPage(source, listing) {
    const { cursor, hasMore, completeS, sinceS, reachS } = listing
    if (this.#provisional || completeS === 0) {
      this.#provisional = hasMore ? { source, cursor } : undefined
      return false
    }
    this.#asksAsNewcomer = false
    // With this cursor as a bookmark, we would never get back to the archive.
    if (cursor === MEMORY_CURSOR) this.#provisional = { source, cursor }
    else this.#moveBookmark(source, listing)
    // The program has been told of the losses so far.
    const toldS = hasMore || reachS === INCOMPLETE_S ? completeS : Math.max(completeS, reachS)
    const next = { ...listing, completeS: toldS, sinceS: Math.min(sinceS, this.#skippedS) }
    this.#memory.visits.advance(this.#times, next, source.skewS)
    this.#memory.planCommit()
    return !hasMore
  }

  /** @type {(source: Source, listing: Listing) => void} */
  #moveBookmark({ address, skewS }, { cursor, hasMore, sinceS }) {
    // The server's address may have changed meanwhile.
    const bookmark = this.#bookmarks.get(address) ?? {}
    Object.assign(bookmark, hasMore ? { cursor } : { cursor, sinceS, skewS })
    if (this.#skippedS === Infinity) writeCursor(this.#times, address, cursor)
  }
}
