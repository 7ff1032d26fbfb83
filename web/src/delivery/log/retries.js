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
 */

import { PART_BYTES } from '../../wire/logwire.js'
import { isTransient } from './connection.js'

const PAUSE_MS = 500
const PAUSE_MAX_MS = 5000 // the pause doubles up to this; only that of an append grows further
const AGE_PART = 0.1 // of the time that a refusal has lasted: the further growth
const AGE_BYTES = 2_000_000 // a large record grows it faster: by the whole age for this size
const OUTAGE_AGE_PART = 0.01 // of the time that the server's storage has failed: the pause
const LASTING_BYTES_PER_MS = 0.2 // of refused records: 17 MB a day, like a read every PAUSE_MAX_MS
const REFUSED_BYTES_PER_MS = 50 // the same, while the refusal is new
const WAKES = 8 // by one success; the server may have had room for that request alone
const FORGET_MS = 120_000 // after which a cause without a line counts as new

/** @import { HistoryError } from '../../base/errors.js' */
/** @import { Clock } from '../../base/clock.js' */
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

/** @type {(error: HistoryError, ageMs: number, size: number) => number} */
function findPauseMs(error, ageMs, size) {
  const longestMs = PAUSE_MAX_MS + size / LASTING_BYTES_PER_MS
  if (error.code === 'unavailable') {
    return Math.min(Math.max(PAUSE_MS, OUTAGE_AGE_PART * ageMs), longestMs)
  }
  const grownMs = Math.max(AGE_PART, size / AGE_BYTES) * ageMs
  const pauseMs = Math.max(PAUSE_MS, Math.min(ageMs, PAUSE_MAX_MS), Math.min(grownMs, longestMs))
  const sendingMs = size / REFUSED_BYTES_PER_MS
  if (error.retryMs !== undefined) {
    // An earlier attempt only helps if the operator raises the limit.
    return Math.min(Math.max(pauseMs, PAUSE_MAX_MS + sendingMs), Math.max(error.retryMs, PAUSE_MS))
  }
  return isTransient(error) ? pauseMs : Math.max(pauseMs, sendingMs)
}

/** The requests that were refused for one cause. */
export class Line {
  /** @type {Map<() => void, {size: number, remind?: OnOutcome}>} by their wake */
  #waiting = new Map()
  /** @type {HistoryError} */
  #error
  #sinceMs = Infinity
  #activeMs = 0 // when the last request came or went
  /** @type {object | null} */
  #pause = null // a simulated clock cannot cancel, so a timer checks that it is the current one
  #clock

  /** @param {Clock} clock */
  constructor(clock) {
    this.#clock = clock
  }

  get isStale() {
    return !this.#waiting.size && this.#clock.now() > this.#activeMs + FORGET_MS
  }

  /** @type {(error: HistoryError, wake: () => void, size: number, remind?: OnOutcome) => void} */
  join(error, wake, size, remind) {
    this.#error = error
    this.#activeMs = this.#clock.now()
    this.#sinceMs = Math.min(this.#sinceMs, this.#activeMs)
    this.#waiting.set(wake, { size, remind })
    this.#startPause()
  }

  /** @param {() => void} wake */
  leave(wake) {
    this.#waiting.delete(wake)
    if (!this.#waiting.size) this.#pause = null
  }

  noteSuccess() {
    this.#sinceMs = Infinity
    this.wake(this.#error.code === 'unavailable' ? Infinity : WAKES)
  }

  /**
   * Ends the pause for the first requests, and starts another for the rest.
   * @param {number} count
   */
  wake(count) {
    const woken = [...this.#waiting.keys()].slice(0, count)
    for (const wake of woken) this.#waiting.delete(wake)
    if (woken.length) this.#activeMs = this.#clock.now()
    this.#pause = null
    this.#startPause()
    for (const wake of woken) wake()
  }

  #startPause() {
    const [first] = this.#waiting.values()
    if (!first || this.#pause) return
    const pause = {}
    const ageMs = Math.max(0, this.#clock.now() - this.#sinceMs)
    this.#pause = pause
    this.#clock.after(findPauseMs(this.#error, ageMs, first.size), () => {
      if (this.#pause !== pause) return
      this.wake(1)
      for (const { remind } of this.#waiting.values()) remind?.(this.#error)
    })
  }
}

export class Retries {
  /** @type {Map<string, Line>} by cause */
  #lines = new Map()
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
    let line
    for (;;) {
      if (after) {
        onOutcome?.(after)
        if (this.#isConnected()) line = await this.#waitInLine(after, size, until, onOutcome)
        await until(this.#isConnected)
      }
      try {
        const result = await attempt()
        line?.noteSuccess()
        onOutcome?.(null)
        return result
      } catch (error) {
        if (!isRepeated(error)) throw error
        after = error
      }
    }
  }

  /**
   * For a queue that sends by itself. It calls noteSuccess() of the result in the end.
   * Reads, small records and large ones wait apart, because their pauses differ.
   * @type {(error: HistoryError, wake: () => void, size: number, remind?: OnOutcome) => Line}
   */
  defer(error, wake, size, remind) {
    for (const [cause, line] of this.#lines) if (line.isStale) this.#lines.delete(cause)
    const cause = [error.code, error.message, size > 0, size > PART_BYTES].join()
    const line = this.#lines.get(cause) ?? new Line(this.#waiters.clock)
    this.#lines.set(cause, line)
    line.join(error, wake, size, remind)
    return line
  }

  /** There is a new connection, whose service may not refuse. */
  hurry() {
    for (const line of this.#lines.values()) line.wake(1)
  }

  /**
   * @param {HistoryError} error
   * @param {number} size
   * @param {(isMet: () => unknown) => Promise<unknown>} until
   * @param {OnOutcome} [remind]
   */
  async #waitInLine(error, size, until, remind) {
    let isWoken = false
    const wake = () => {
      isWoken = true
      this.#waiters.notifySoon()
    }
    const line = this.defer(error, wake, size, remind)
    await until(() => isWoken).finally(() => line.leave(wake))
    return line
  }
}
