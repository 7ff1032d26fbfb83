/**
 * The one loop that repeats a client's failed requests to history.
 *
 * A new request goes at once, and one that has lost its connection goes when there is another.
 * A refused request waits in line with those that were refused for the same cause.
 *
 * Invariants:
 *   - After each pause, only the first in a line goes. So a lasting refusal costs the same for any
 *     number of requests. If that one fails again, it joins the end, so none can block the others.
 *   - Each success wakes several more, until the line is empty or the refusal is back.
 *   - The pause of reads is at most PAUSE_MAX_MS, and everybody in line is reminded after each.
 *   - A request that a call waits for need not wait for its turn.
 */

import { PART_BYTES } from '../../wire/logwire.js'
import { isTransient } from './connection.js'

const PAUSE_MS = 500
const PAUSE_MAX_MS = 5000 // only the pause of a record grows further
/** The first pause, the one up to which it doubles, and later its part of the refusal's age. */
const PAUSES_MS = { storage: [500, 500, 0.01], limit: [5000, 5000, 0.1], other: [500, 5000, 0.1] }
const LASTING_BYTES_PER_MS = 0.2 // of refused records: 17 MB a day, like a read every PAUSE_MAX_MS
const REFUSED_BYTES_PER_MS = 50 // the same, while the refusal is new
export const CHEAP_BYTES_MAX = 1000 // such a record costs hardly more than a read
const BURST_MS = 3_600_000 // of LASTING_BYTES_PER_MS, which calls may use at once
const WAKES = 8 // by one success; the server may have had room for that request alone

/** @import { HistoryError } from '../../base/errors.js' */
/** @typedef {(error: HistoryError | null) => void} OnOutcome */

/**
 * @typedef {object} RetryOptions
 * @property {OnOutcome} [onOutcome]  gets each error that is repeated, again while it lasts, and
 *   null at success
 * @property {(error: any) => boolean} [isRepeated]  is asked once for each error; otherwise the
 *   error is thrown
 * @property {number} [size]  of the record that the attempt sends
 * @property {HistoryError} [after]  an error that the caller has met itself: the loop starts with
 *   its pause
 */

/**
 * @typedef {object} Place  of one request in its line
 * @property {() => void} wake
 * @property {OnOutcome} [remind]
 * @property {HistoryError} error
 * @property {string} cause
 * @property {number} size
 * @property {number} sinceMs  when the request was first refused for this cause
 * @property {number} dueMs  when it goes if a call waits for it
 * @property {boolean} [isCalled]
 */

/** @type {(place: Place, nowMs: number) => number} */
export function findPauseMs({ error, size, sinceMs }, nowMs) {
  const row = error.retryMs === undefined ? 'other' : 'limit'
  const [firstMs, doubledMs, agePart] = PAUSES_MS[error.code === 'unavailable' ? 'storage' : row]
  const ageMs = nowMs - sinceMs
  const longestMs = PAUSE_MAX_MS + size / LASTING_BYTES_PER_MS
  const pauseMs = Math.max(
    firstMs,
    Math.min(ageMs, doubledMs),
    Math.min(agePart * ageMs, longestMs)
  )
  // An earlier attempt only helps if the operator raises the limit.
  if (row === 'limit') return Math.min(pauseMs, Math.max(error.retryMs, PAUSE_MS))
  return isTransient(error) ? pauseMs : Math.max(pauseMs, size / REFUSED_BYTES_PER_MS)
}

export class Retries {
  /** @type {Map<string, Place[]>} by cause; none is empty, and each has a pause */
  #lines = new Map()
  #spentMs = -Infinity // until when calls have used up their traffic
  #waiters
  #isConnected

  /**
   * @param {import('../../base/waiters.js').Waiters} waiters  which are notified of a connection
   * @param {() => unknown} isConnected
   */
  constructor(waiters, isConnected) {
    this.#waiters = waiters
    this.#isConnected = isConnected
  }

  /**
   * Calls `attempt` until it returns, which it should as soon as the server has responded.
   * @template T
   * @param {() => Promise<T>} attempt
   * @param {(isMet: () => unknown) => Promise<unknown>} until  waits at the log's waiters, and
   *   throws to end the loop
   * @param {RetryOptions} options
   */
  async run(attempt, until, { onOutcome, isRepeated = isTransient, size = 0, after } = {}) {
    let place
    for (;;) {
      if (after) {
        onOutcome?.(after)
        if (this.#isConnected()) {
          let isWoken = false
          const wake = () => {
            isWoken = true
            this.#waiters.notifySoon()
          }
          place = this.defer(after, wake, size, place, onOutcome)
          await until(() => isWoken).finally(() => this.leave(place))
        }
        await until(this.#isConnected)
      }
      try {
        const result = await attempt()
        this.noteSuccess(place)
        onOutcome?.(null)
        return result
      } catch (error) {
        if (!isRepeated(error)) throw error
        after = error
      }
    }
  }

  /**
   * For a queue that sends by itself. `last` is the request's previous place.
   * @type {(error: HistoryError, wake: () => void, size: number, last?: Place,
   *   remind?: OnOutcome) => Place}
   */
  defer(error, wake, size, last, remind) {
    // Reads, small records and large ones wait apart, because their pauses differ.
    const cause = [error.code, error.message, size > 0, size > PART_BYTES].join()
    const nowMs = this.#waiters.clock.now()
    const sinceMs = last?.cause === cause ? last.sinceMs : nowMs
    const place = { wake, remind, error, cause, size, sinceMs, dueMs: nowMs + PAUSE_MAX_MS }
    if (this.#lines.has(cause)) this.#lines.get(cause).push(place)
    else this.#startPause(cause, [place])
    return place
  }

  /** @type {(place?: Place) => boolean} returns whether it was in line */
  leave(place) {
    const line = this.#lines.get(place?.cause)
    if (!line?.includes(place)) return false
    line.splice(line.indexOf(place), 1)
    if (!line.length) this.#lines.delete(place.cause)
    return true
  }

  /** @param {Place} [place]  which a call waits for; for larger records, calls share a rate limit */
  hasten(place) {
    const { clock } = this.#waiters
    if (!place || place.isCalled) return
    if (place.size > CHEAP_BYTES_MAX) {
      if (this.#spentMs > clock.now()) return
      this.#spentMs = Math.max(this.#spentMs, clock.now() - BURST_MS)
      this.#spentMs += place.size / LASTING_BYTES_PER_MS
    }
    clock.after(Math.max(0, place.dueMs - clock.now()), () => this.leave(place) && place.wake())
    place.isCalled = true
  }

  /** @param {Place} [place]  whose refusal may be so old that a call waits for the next response */
  isStale(place) {
    if (!place?.isCalled || !this.#isConnected()) return false
    return place.size <= PART_BYTES && this.#waiters.clock.now() > place.dueMs
  }

  /** @param {Place} [place] */
  noteSuccess(place) {
    if (place) this.#wake(place.cause, place.error.code === 'unavailable' ? Infinity : WAKES)
  }

  /** There is a new connection, whose service may not refuse. */
  hurry() {
    for (const cause of [...this.#lines.keys()]) this.#wake(cause, 1)
  }

  /**
   * Ends the pause for the first requests, and starts another for the rest.
   * @type {(cause: string, count: number) => void}
   */
  #wake(cause, count) {
    const line = this.#lines.get(cause) ?? []
    this.#lines.delete(cause)
    if (line.length > count) this.#startPause(cause, line.slice(count))
    for (const { wake } of line.slice(0, count)) wake()
    for (const { remind, error } of line.slice(count)) remind?.(error)
  }

  /** @type {(cause: string, line: Place[]) => void} */
  #startPause(cause, line) {
    const { clock } = this.#waiters
    this.#lines.set(cause, line)
    clock.after(findPauseMs(line[0], clock.now()), () => {
      // A simulated clock cannot cancel the timer of a pause that has ended early.
      if (this.#lines.get(cause) === line) this.#wake(cause, 1)
    })
  }
}
