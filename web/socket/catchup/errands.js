// The passes over a room's past, which a walk makes before it reads on. They move no bookmark.
//
// A refetch brings owed events that have got a handler. It names them by their IDs, so its pages
// have nothing else. A replay fetches nothing: it makes the listed events unknown, so that the walk
// then brings them in their order among the missed ones.

import { SHORT_ID_DIGITS } from '../base/saved.js'
import { CHOSEN_IDS, INCOMPLETE_S } from './pages.js'

class Errand {
  /** Whether a server could not tell that it has listed everything. */
  isInDoubt = false
  /** @type {Map<string, {cursor: string, hasMore: boolean}>} by the address of the archive */
  positions = new Map()

  /** @param {Source} source */
  hasRead({ address }) {
    return this.positions.get(address)?.hasMore === false
  }

  /** @type {(source: Source, listing: Listing) => void} */
  finishPage({ address }, { cursor, hasMore, completeS }) {
    this.positions.set(address, { cursor, hasMore })
    this.isInDoubt ||= completeS === 0
  }

  beginAgain() {
    this.positions.clear()
    this.isInDoubt = false
  }
}

/**
 * For more events than a request can name, the server lists all packets from the time of the oldest
 * mark, and we choose ours. A server of 0.21.0 always does so.
 */
export class Refetch extends Errand {
  #parts
  #progress
  /** @type {Map<string, string>} by key, the short ID of a packet of each event */
  #ids = new Map()
  /** @type {Set<string>} those that no server has listed */
  #unlisted
  #sinceS = Infinity

  /**
   * @param {string[]} keys of owed events
   * @param {WalkParts} parts
   * @param {Progress} progress
   */
  constructor(keys, parts, progress) {
    super()
    this.#parts = parts
    this.#progress = progress
    for (const key of keys) {
      const { firstId = key, sinceS } = parts.memory.ledger.findOwed(key)
      this.#ids.set(key, firstId)
      this.#sinceS = Math.min(this.#sinceS, sinceS)
    }
    this.#unlisted = new Set(this.#ids.values())
  }

  get isDone() {
    return this.#listLacking().length === 0
  }

  #listLacking() {
    return [...this.#ids.keys()].filter(key => this.#parts.inbox.lacks(key))
  }

  /** @type {(source: Source) => Omit<PageRequest, 'room'>} */
  resumeAt(source) {
    const ids = [...this.#ids.values()].filter(id => id.length === SHORT_ID_DIGITS) // or a topic
    return {
      cursor: this.positions.get(source.address)?.cursor,
      sinceS: Math.max(this.#sinceS, this.#progress.findFloorS(source)),
      ids: ids.length <= CHOSEN_IDS ? ids : undefined
    }
  }

  /** @type {(id: string, isNew: boolean) => boolean} the ledger may have forgotten a fragment */
  wants(id, isNew) {
    const { memory, inbox, largeEvents } = this.#parts
    const key = memory.ledger.findKey(id) ?? id
    return isNew || (this.#ids.has(key) && inbox.lacks(key) && !largeEvents.has(id))
  }

  /** @type {(source: Source, listing: Listing) => void} */
  finishPage(source, listing) {
    for (const id of listing.ids) this.#unlisted.delete(id)
    super.finishPage(source, listing)
  }

  /** @returns {boolean} whether the program misses an event that no server has any more */
  end() {
    const gone = this.#listLacking().filter(key => this.#unlisted.has(this.#ids.get(key)))
    return gone.map(key => this.#parts.inbox.giveUp(key)).includes(true)
  }
}

/**
 * A server that reaches back less far than the replay may simply be new. So we then ask it as for
 * a first visit, whether the room has lost any event.
 */
export class Replay extends Errand {
  isDone = false
  #fromMs
  #ledger
  #progress
  #mayHaveLoss = false
  #hasLoss = false

  /**
   * @param {Memory} memory
   * @param {Progress} progress
   */
  constructor({ ledger, replayMs }, progress) {
    super()
    this.#fromMs = Date.now() - replayMs
    this.#ledger = ledger
    this.#progress = progress
  }

  /** @type {(source: Source) => Omit<PageRequest, 'room'>} */
  resumeAt({ address, skewS }) {
    const sinceS = Math.max(Math.floor(this.#fromMs / 1000) + skewS, 0)
    return { cursor: this.positions.get(address)?.cursor, sinceS, isFirstVisit: this.#mayHaveLoss }
  }

  wants() {
    return false
  }

  /** @type {(source: Source, listing: Listing) => void} */
  finishPage(source, listing) {
    const { sinceS } = this.resumeAt(source)
    this.#progress.rewind(sinceS)
    for (const id of listing.ids) this.#ledger.reopen(id)
    const mustAsk = !this.#mayHaveLoss && listing.reachS > sinceS
    this.#mayHaveLoss ||= mustAsk
    this.#hasLoss ||= listing.reachS === INCOMPLETE_S
    super.finishPage(source, { ...listing, hasMore: listing.hasMore || mustAsk })
  }

  /** @returns {boolean} whether the replay lacks an event */
  end() {
    return this.#hasLoss
  }
}
