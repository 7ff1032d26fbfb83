/** Callers that wait for a queue, served in order of arrival. */

/**
 * @typedef {object} Waiter
 * @property {() => boolean} attempt
 * @property {(isDone: boolean) => void} resolve
 * @property {(() => void) | void} cancel  its timer
 */

export class Waiters {
  /** @param {import('./clock.js').Clock} clock */
  constructor(clock) {
    this.clock = clock
    /** @type {Map<number, Waiter>} */
    this.waiting = new Map()
    this.count = 0
    this.isScheduled = false
    this.isClosed = false
  }

  /**
   * Calls `attempt` now and at each notify(), until it returns true.
   * @param {() => boolean} attempt
   * @param {number} timeoutMs  may be Infinity
   * @returns {Promise<boolean>} false after the timeout
   */
  async until(attempt, timeoutMs) {
    if (attempt()) return true
    if (this.isClosed) return false
    const number = this.count++
    const cancel = Number.isFinite(timeoutMs) ? this.expire(number, timeoutMs) : undefined
    return new Promise(resolve => this.waiting.set(number, { attempt, resolve, cancel }))
  }

  /**
   * The timer holds only a number, so a finished waiter's message can be collected.
   * @param {number} number
   * @param {number} timeoutMs
   */
  expire(number, timeoutMs) {
    return this.clock.after(timeoutMs, () => this.finish(number, false))
  }

  /** Notifies once for many changes. */
  notifySoon() {
    if (this.isScheduled || !this.waiting.size) return
    this.isScheduled = true
    queueMicrotask(() => this.notify())
  }

  /** @param {number} ms */
  sleep(ms) {
    return this.until(() => false, ms)
  }

  notify() {
    this.isScheduled = false
    for (const [number, { attempt }] of this.waiting) if (attempt()) this.finish(number, true)
  }

  /**
   * @param {number} number
   * @param {boolean} isDone
   */
  finish(number, isDone) {
    const waiter = this.waiting.get(number)
    if (!waiter) return
    this.waiting.delete(number)
    if (waiter.cancel) waiter.cancel()
    waiter.resolve(isDone)
  }

  close() {
    this.isClosed = true
    for (const [number, { attempt }] of this.waiting) this.finish(number, attempt())
  }
}
