/**
 * Warns an application that blocks its event loop between its events. See loop_watch.py.
 *
 * A connection takes many turns of the loop, so such an application looks as if it were offline.
 * One long pause is no sign of that: the machine may have slept.
 */

import { warnOnce } from '../../base/warn.js'

const TICK_MS = 100
const LATE_MS = 200
const LATE_TICKS = 2 // in a row, without a confirmation
const BLOCKED_MS = 5000 // that those ticks must take together
const BLOCKED =
  'events are not sent, because the application blocks the event loop: wait with `await`, and ' +
  'await flush() before blocking work'

/** Its timer runs only from an emit() to the first tick that comes in time. */
export class LoopWatch {
  /** @type {number | undefined} */
  startedMs
  isBlocked = false

  /** @param {Pick<import('./publisher.js').Publisher, 'clock' | 'confirmedMs' | 'entries'>} publisher */
  constructor(publisher) {
    this.publisher = publisher
    this.clock = publisher.clock
  }

  /** A browser delays the timers of a hidden page, and a blocked page is plain to see. */
  noteEmit() {
    if (this.startedMs !== undefined || globalThis.document) return
    this.startedMs = this.clock.now()
    this.#tickLater(1)
  }

  /** @param {number} tick */
  #tickLater(tick) {
    const { clock, publisher, startedMs } = this
    const dueMs = clock.now() + TICK_MS
    clock.after(TICK_MS, () => {
      const isStuck = publisher.entries.size > 0 && publisher.confirmedMs < startedMs
      const isLate = isStuck && clock.now() >= dueMs + LATE_MS
      this.isBlocked = isLate && tick >= LATE_TICKS && clock.now() >= startedMs + BLOCKED_MS
      if (this.isBlocked) warnOnce(BLOCKED)
      if (isLate) this.#tickLater(tick + 1)
      else this.startedMs = undefined
    })
  }
}
