// Decides how much a channel may have in flight, and how long it waits for a receipt.
//
// The window follows NewReno (RFC 9002) with the decrease of CUBIC, and the timeout RFC 6298.

const FULL_PART_BYTES = 1400
const LEAST_WINDOW_BYTES = 4 * FULL_PART_BYTES
const LARGEST_WINDOW_BYTES = 64 * FULL_PART_BYTES // events wait behind it in the peer's send queue
const WINDOW_DECREASE = 0.7
const FIRST_RTO_MS = 400
const LEAST_RTO_MS = 150
const LONGEST_RTO_MS = 4000
// A device finds its new endpoint within seconds, and the next attempt must follow soon.
const EAGER_TIMEOUTS = 10
const EAGER_RTO_MS = 700
export const RECEIPT_DELAY_MS = 20

export class CongestionWindow {
  bytes = LEAST_WINDOW_BYTES
  #slowStartUntilBytes = LARGEST_WINDOW_BYTES
  #recoveryUntilSerial = 0
  #isUntroubled = true

  /**
   * Until the first sign of trouble, a backlog that fits the largest window leaves at once.
   * A reload would lose what waits, and a later event would overtake it. A file begins slowly.
   * @type {(backlogBytes: number) => number}
   */
  computeLimitBytes(backlogBytes) {
    const isSmall = this.#isUntroubled && backlogBytes <= LARGEST_WINDOW_BYTES
    return isSmall ? LARGEST_WINDOW_BYTES : this.bytes
  }

  /** @type {(part: Part, flyingBytes: number) => void} */
  noteArrival({ bytes, serial }, flyingBytes) {
    const isUsed = 2 * flyingBytes >= this.bytes // a sparse chat proves nothing about the line
    if (!isUsed || serial <= this.#recoveryUntilSerial) return
    const isSlowStart = this.bytes < this.#slowStartUntilBytes
    const growthBytes = isSlowStart ? bytes : (FULL_PART_BYTES * bytes) / this.bytes
    this.bytes = Math.min(this.bytes + growthBytes, LARGEST_WINDOW_BYTES)
  }

  /**
   * All losses of one round trip count once.
   * @type {(part: Part, latestSerial: number) => void}
   */
  noteLoss({ serial }, latestSerial) {
    if (serial <= this.#recoveryUntilSerial) return
    this.#isUntroubled = false
    this.#recoveryUntilSerial = latestSerial
    this.bytes = Math.max(WINDOW_DECREASE * this.bytes, LEAST_WINDOW_BYTES)
    this.#slowStartUntilBytes = this.bytes
  }

  /** After a stall, the path may be another one. */
  restart() {
    this.#isUntroubled = false
    this.bytes = LEAST_WINDOW_BYTES
  }
}

export class RoundTrip {
  /** @type {number | undefined} */
  smoothedMs
  #deviationMs = 0

  /** @param {number} measuredMs */
  addSample(measuredMs) {
    const sampleMs = Math.min(measuredMs, LONGEST_RTO_MS) // a sleep is no round trip
    if (this.smoothedMs === undefined) {
      this.smoothedMs = sampleMs
      this.#deviationMs = sampleMs / 2
      return
    }
    this.#deviationMs += (Math.abs(sampleMs - this.smoothedMs) - this.#deviationMs) / 4
    this.smoothedMs += (sampleMs - this.smoothedMs) / 8
  }

  /** @type {(timeouts: number) => number} after this number of timeouts in a row */
  computeTimeoutMs(timeouts) {
    const expectedMs = this.smoothedMs + 4 * this.#deviationMs + RECEIPT_DELAY_MS
    const firstMs =
      this.smoothedMs === undefined ? FIRST_RTO_MS : Math.max(expectedMs, LEAST_RTO_MS)
    const limitMs = timeouts < EAGER_TIMEOUTS ? Math.max(firstMs, EAGER_RTO_MS) : Infinity
    return Math.min(firstMs * 2 ** timeouts, limitMs, LONGEST_RTO_MS)
  }
}
