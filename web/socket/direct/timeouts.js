// Decides how long a channel waits for a receipt, as in RFC 6298.

const FIRST_RTO_MS = 400
const LEAST_RTO_MS = 150
const LONGEST_RTO_MS = 4000
// A device finds its new endpoint within seconds, and the next attempt must follow soon.
const EAGER_TIMEOUTS = 10
const EAGER_RTO_MS = 700
export const RECEIPT_DELAY_MS = 20

export class RoundTrip {
  /** @type {number | undefined} */
  smoothedMs
  #deviationMs = 0
  #backoff = 1

  /** @param {number} measuredMs */
  addSample(measuredMs) {
    const sampleMs = Math.min(measuredMs, LONGEST_RTO_MS) // a sleep is no round trip
    this.#backoff = 1
    if (this.smoothedMs === undefined) {
      this.smoothedMs = sampleMs
      this.#deviationMs = sampleMs / 2
      return
    }
    this.#deviationMs += (Math.abs(sampleMs - this.smoothedMs) - this.#deviationMs) / 4
    this.smoothedMs += (sampleMs - this.smoothedMs) / 8
  }

  /**
   * A stall yields no sample, but its cause may be a longer round trip. So the timeout stays
   * doubled until the next sample, as in Karn's algorithm.
   */
  noteEndOfStall() {
    this.#backoff *= 2
  }

  /** @type {(timeouts: number) => number} after this number of timeouts in a row */
  computeTimeoutMs(timeouts) {
    const expectedMs = this.smoothedMs + 4 * this.#deviationMs + RECEIPT_DELAY_MS
    const usualMs =
      this.smoothedMs === undefined ? FIRST_RTO_MS : Math.max(expectedMs, LEAST_RTO_MS)
    const firstMs = usualMs * this.#backoff
    const limitMs = timeouts < EAGER_TIMEOUTS ? Math.max(firstMs, EAGER_RTO_MS) : Infinity
    return Math.min(firstMs * 2 ** timeouts, limitMs, LONGEST_RTO_MS)
  }
}
