// The passes over a room's past, which a walk makes before it reads on.
//
// An errand lists the room at each source from a time of its own, and moves none of the room's
// times. A recall fetches the owed events that have got a handler. A replay fetches nothing: it
// makes the listed events unknown, so that the walk then brings them in their order among the
// missed ones.

import { shortenRoom } from '../base/saved.js'
import { nameTopic } from '../inbox/inbox.js'
import { FIRST_CURSOR } from './pages.js'

class Errand {
  /** Whether a server could not tell that it has listed everything. */
  isInDoubt = false
  /** Whether a packet has never arrived, so that the next start must try again. */
  hasSkipped = false
  /** Whether no server has an event that the program has been owed. */
  isLoss = false
  /** @type {Map<Source, string | null>} null after the last page */
  cursors = new Map()

  /** @param {Source} source */
  hasRead(source) {
    return this.cursors.get(source) === null
  }

  /** @type {(source: Source, listing: Listing) => void} */
  finishPage(source, { cursor, hasMore, completeS }) {
    this.cursors.set(source, hasMore ? cursor : null)
    this.isInDoubt ||= completeS === 0
  }

  beginAgain() {
    this.cursors.clear()
    this.isInDoubt = false
  }
}

export class Recall extends Errand {
  #room
  #parts
  #keys
  #topics
  #sinceS
  #hasLarge
  /** Whether we have forgotten the IDs of some packets, and must choose them by their name. */
  #isBlind
  #checked = 0 // so many of the keys have come

  /**
   * @param {RoomIds} room
   * @param {string[]} keys
   * @param {Pick<Parts, 'memory' | 'inbox'>} parts
   */
  constructor(room, keys, parts) {
    super()
    const { ledger } = parts.memory
    const marks = keys.map(key => ledger.findOwed(key))
    this.#room = room
    this.#parts = parts
    this.#keys = keys
    this.#topics = new Set(marks.map(each => each.topic))
    this.#sinceS = marks.reduce((least, each) => Math.min(least, each.sinceS), Infinity)
    this.#hasLarge = marks.some(each => each.firstId)
    this.#isBlind = marks.some(each => each.firstId && !ledger.findKey(each.firstId))
  }

  get isDone() {
    const keys = this.#keys
    while (this.#checked < keys.length && !this.#parts.inbox.lacks(keys[this.#checked])) {
      this.#checked += 1
    }
    return this.#checked === keys.length
  }

  /** @type {(source: Source) => Partial<PageRequest>} */
  resumeAt(source) {
    const cursor = this.cursors.get(source) ?? FIRST_CURSOR
    return { cursor, sinceS: this.#sinceS, omitsBulk: !this.#hasLarge }
  }

  /** @param {string} id a short one */
  wants(id) {
    const { memory, inbox } = this.#parts
    const key = memory.ledger.findKey(id) ?? id
    if (inbox.lacks(key)) return this.#topics.has(memory.ledger.findOwed(key).topic)
    return this.#isBlind && !memory.ledger.knows(id)
  }

  /** @param {Decoded} packet */
  accepts({ usr1 }) {
    return this.#topics.has(nameTopic({ id: shortenRoom(this.#room) }, usr1.toString('hex')))
  }

  /** Returns false if it begins again, further back, because a server's clock may have moved. */
  end() {
    const { memory, inbox } = this.#parts
    const left = this.hasSkipped ? [] : this.#keys.filter(key => inbox.lacks(key))
    const isLoss = left.some(key => !memory.ledger.findOwed(key).isQuiet)
    if (isLoss && this.#sinceS > 0 && !this.#isBlind) {
      this.#sinceS = 0
      this.beginAgain()
      return false
    }
    for (const key of left) memory.ledger.mark(key, 0)
    memory.planCommit()
    this.isLoss = isLoss
    inbox.endRecall(this.#room)
    return true
  }
}

export class Replay extends Errand {
  isDone = false
  #fromMs
  #ledger
  #progress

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

  /** @type {(source: Source) => Partial<PageRequest>} */
  resumeAt(source) {
    const sinceS = Math.max(Math.floor(this.#fromMs / 1000) + source.skewS, 0)
    return { cursor: this.cursors.get(source) ?? FIRST_CURSOR, sinceS }
  }

  wants = () => false
  accepts = () => true
  end = () => true

  /** @type {(source: Source, listing: Listing) => void} */
  finishPage(source, listing) {
    this.#progress.rewind(this.resumeAt(source).sinceS)
    for (const id of listing.ids) this.#ledger.reopen(id)
    super.finishPage(source, listing)
  }
}
