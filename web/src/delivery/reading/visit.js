/**
 * Remembers how far a room without history was read, so that the next start continues there.
 * visit.py is its twin, and has the invariants. All times are seconds of the nodes' wall clock.
 */

const FIRST_VISIT_S = 21_600 // how far back it reads
const SKEW_S = 86_400 // clocks may be a day apart
const ABSENCE_S = 7200 // longer than any pause between two walks
const TAG_LAG_S = 3600 // the other node may bring events that the first one lacked

/** @typedef {[sinceS: number, readS: number]} Times  both are 0 before the first visit */

/** @param {Times} times */
const oldestTagOf = ([sinceS]) => Math.max(sinceS - SKEW_S, 0)

export class Visit {
  #save
  #readS
  /** @type {{times: Times, received: number}[]} the oldest and the newest */
  #unsaved = []
  #wasAway = true
  #hasReported = false
  #tagsMovedS = -Infinity

  /**
   * @param {Times} saved
   * @param {(times: Times) => void} save
   */
  constructor(saved, save) {
    this.saved = saved
    /** A tag from this time on is valid at any age. 0: none is. */
    this.oldestTagS = oldestTagOf(saved)
    this.#save = save
    this.#readS = saved[1]
  }

  noteOffline() {
    this.#wasAway = true
  }

  /**
   * Returns whether to tell the application that it has missed events.
   * @param {import('../../core/visits.js').Reading} reading
   * @param {number} received  the number of events that have arrived by now
   * @param {number} nowS
   */
  noteReading({ sinceS, readS, reachS, hasMore }, received, nowS) {
    if (readS === 0) {
      if (this.saved[0] !== 0) return false
      this.#readS = sinceS + FIRST_VISIT_S
      this.#store([sinceS, this.#readS]) // or the next visit would be a first one
      return false
    }
    if (hasMore && readS < this.#readS) return false // the other node was further
    this.#moveOldestTag(nowS)
    this.#wasAway ||= readS - this.#readS > ABSENCE_S
    const hasGap = this.#wasAway && this.#readS > 0 && this.#readS < reachS
    const isNews = hasGap && !this.#hasReported
    this.#hasReported = hasMore && (this.#hasReported || hasGap)
    this.#wasAway &&= hasMore
    this.#readS = readS
    this.#unsaved.splice(1, 1, { times: [sinceS, readS], received })
    if (this.saved[0] === 0) this.#store([sinceS, readS])
    return isNews
  }

  /** @param {(received: number) => boolean} isFinished  whether this many events are, in order */
  saveFinished(isFinished) {
    while (this.#unsaved.length && isFinished(this.#unsaved[0].received)) {
      this.#store(this.#unsaved.shift().times)
    }
  }

  /** @param {Times} times */
  #store(times) {
    if (times.every((time, i) => time === this.saved[i])) return
    this.saved = times
    this.#save(times)
  }

  /** @param {number} nowS */
  #moveOldestTag(nowS) {
    if (nowS - this.#tagsMovedS < TAG_LAG_S) return
    this.#tagsMovedS = nowS
    this.oldestTagS = oldestTagOf(this.saved)
  }
}
