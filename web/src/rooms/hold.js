/**
 * Keeps a room's events from overtaking the start of the peer. hold.py is its twin.
 *
 * A program listens for broadcasts, and then sends an event to ask for them. The event needs only
 * history, so it would arrive while the members do not know us yet, and we would miss their answer.
 *
 *   UNUSED --begin()--> HOLDING --end(), HOLD_MS, or Appender.endHolds()--> OVER
 *
 * The events that the room accepts while HOLDING stay in its outbox, and their timeouts wait.
 */

import { onAbort, onExpiry } from './waiting.js'

const HOLD_MS = 3000

/** @internal */
export class Hold {
  #isUsed = false
  /** @type {Set<() => void>} */
  #timers = new Set() // each starts a timeout
  #network
  #roomId

  /**
   * @param {import('../network.js').Network} network
   * @param {string} roomId
   */
  constructor(network, roomId) {
    this.#network = network
    this.#roomId = roomId
  }

  get #holds() {
    return this.#network.publisher.appender.holds
  }

  /** Acts only once. */
  begin() {
    if (this.#isUsed) return
    this.#isUsed = true
    this.#holds.set(this.#roomId, this.#network.progress.ticket)
    this.#network.clock.after(HOLD_MS, () => this.end())
  }

  end() {
    if (this.#holds.delete(this.#roomId)) this.#network.publisher.appender.work()
    for (const start of this.#timers) start()
    this.#timers.clear()
  }

  /**
   * Watches the signal, and the timeout once no event is held. Returns the function that cancels.
   * @param {import('./arguments.js').Wait} wait
   * @param {() => void} expire
   */
  onExpiry(wait, expire) {
    const { clock } = this.#network
    const { signal, timeoutMs } = wait
    if (!timeoutMs || !this.#holds.has(this.#roomId)) return onExpiry(clock, wait, expire)
    let cancelTimer = () => void this.#timers.delete(start)
    const start = () => void (cancelTimer = onExpiry(clock, { timeoutMs }, expire))
    this.#timers.add(start)
    const cancelAbort = onAbort(signal, expire)
    return () => {
      cancelTimer()
      cancelAbort()
    }
  }
}
