/**
 * Asks again about the packets that a node has, but has not yet saved. withheld.py is its twin.
 *
 * Such a packet is not sent again. One list names the oldest ones. The pause before the next list
 * is half of the time that the oldest has waited, so a good disk causes little delay, and a bad one
 * little traffic.
 */

import { LISTED_MAX } from '../../core/lists.js'

const PAUSE_MIN_MS = 10
const PAUSE_MAX_MS = 30_000
const TIMEOUT_MS = 500
const TRIES = 6 // lists without a response, after which the packets are sent again
const STALLED_MS = 1000
export const NOT_SAVED =
  'the server has them, but has not saved them to its disk: run `srpnode doctor` there'

export class Withheld {
  /** @type {Map<string, number>} by packet ID, oldest first */
  sinceMs = new Map()
  #clock
  #ask
  #dueMs = Infinity
  #tries = 0

  /**
   * @param {import('../../base/clock.js').Clock} clock
   * @param {(packetIds: string[]) => void} ask
   */
  constructor(clock, ask) {
    this.#clock = clock
    this.#ask = ask
  }

  get isStalled() {
    return this.#waitedMs >= STALLED_MS
  }

  get #waitedMs() {
    const [oldestMs] = this.sinceMs.values()
    return oldestMs === undefined ? 0 : this.#clock.now() - oldestMs
  }

  /** @param {string} packetId */
  add(packetId) {
    if (!this.sinceMs.size) {
      this.#tries = 0
      this.#askIn(PAUSE_MIN_MS)
    }
    if (!this.sinceMs.has(packetId)) this.sinceMs.set(packetId, this.#clock.now())
  }

  /**
   * Responses about new packets must not put off the next list.
   * @param {boolean} hasProgress
   */
  noteResponse(hasProgress) {
    if (!this.sinceMs.size) return
    const wantedMs = hasProgress ? PAUSE_MIN_MS : this.#waitedMs / 2
    const pauseMs = Math.min(Math.max(wantedMs, PAUSE_MIN_MS), PAUSE_MAX_MS)
    if (this.#tries || this.#clock.now() + pauseMs < this.#dueMs) this.#askIn(pauseMs)
    this.#tries = 0
  }

  /** @param {number} pauseMs  a timer cannot be cancelled, so an obsolete one does nothing */
  #askIn(pauseMs) {
    const dueMs = this.#clock.now() + pauseMs
    this.#dueMs = dueMs
    this.#clock.after(pauseMs, () => {
      if (this.#dueMs === dueMs) this.#askNow()
    })
  }

  #askNow() {
    if (this.#tries >= TRIES) this.sinceMs.clear()
    if (!this.sinceMs.size) return
    this.#tries += 1
    this.#askIn(TIMEOUT_MS)
    this.#ask([...this.sinceMs.keys()].slice(0, LISTED_MAX))
  }
}
