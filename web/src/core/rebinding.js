/**
 * Sends keep-alives more often behind a NAT that forgets its mappings between two of them. Two new
 * mappings within ten minutes halve the interval, for a day or until this machine changes its
 * network.
 */

const INTERVAL_KEEP_ALIVES = 0.4 // by default it holds a mapping of 15 s open
const SHORTEST_MS = 3000
const REPEATED_MS = 600_000
const HALVED_MS = 86_400_000

export class Rebinding {
  #halvings = 0
  #halvedMs = -Infinity
  #notedMs = -Infinity

  /**
   * @param {import('../base/clock.js').Clock} clock
   * @param {number} keepAliveMs
   */
  constructor(clock, keepAliveMs) {
    this.clock = clock
    this.keepAliveMs = keepAliveMs
  }

  /** The time between short keep-alives to a node. */
  get intervalMs() {
    return (INTERVAL_KEEP_ALIVES * this.keepAliveMs) / 2 ** this.#halvings
  }

  get isFrequent() {
    return this.#halvings > 0
  }

  /** A node sees us at a new endpoint, without an outage. Others may report it a moment later. */
  note() {
    const halfMs = this.intervalMs / 2
    const sinceMs = this.clock.now() - this.#notedMs
    const isSecond = sinceMs > halfMs && sinceMs < REPEATED_MS
    this.#notedMs = this.clock.now()
    if (!isSecond || halfMs < SHORTEST_MS) return
    this.#halvings++
    this.#halvedMs = this.clock.now()
  }

  forget() {
    this.#halvings = 0
  }

  expire() {
    if (this.clock.now() - this.#halvedMs >= HALVED_MS) this.forget()
  }
}
