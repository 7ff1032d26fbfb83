/**
 * Round-trip estimate and congestion window of a channel. Sporadic loss leaves the window alone.
 * A growing queue shrinks it even without loss, because data channels buffer instead of dropping.
 */

const INITIAL_WINDOW = 32 // segments
const WINDOW_MIN = 4
const LOSSLESS_WINDOW_MIN = 32
const WINDOW_MAX = 256
const DECREASE = 0.7
const INCREASE = 2 // segments per round after slow start
const HEAVY_LOSS = 0.15
const QUEUE_MS = 50 // of extra delay that counts as a queue
const BASE_LIFETIME_MS = 10_000 // the path may have changed
const INITIAL_TIMEOUT_MS = 300
const ACK_DELAY_MS = 25

export class Congestion {
  window = INITIAL_WINDOW
  isSlowStart = true
  smoothedMs = NaN
  variationMs = 0
  base = { rttMs: Infinity, expiresMs: 0 }
  round = { acked: 0, lost: 0, rttMs: Infinity }

  /** The age at which an overtaken segment counts as lost rather than reordered. */
  get overdueMs() {
    return this.smoothedMs + 3 * this.variationMs || 0
  }

  get timeoutMs() {
    return this.smoothedMs + 4 * this.variationMs + ACK_DELAY_MS || INITIAL_TIMEOUT_MS
  }

  /**
   * Updates the estimate as RFC 6298 does.
   * @param {number} rttMs
   * @param {number} now
   */
  measure(rttMs, now) {
    if (Number.isNaN(this.smoothedMs)) [this.smoothedMs, this.variationMs] = [rttMs, rttMs / 2]
    this.variationMs += (Math.abs(this.smoothedMs - rttMs) - this.variationMs) / 4
    this.smoothedMs += (rttMs - this.smoothedMs) / 8
    this.round.rttMs = Math.min(this.round.rttMs, rttMs)
    if (rttMs <= this.base.rttMs || now > this.base.expiresMs) {
      this.base = { rttMs, expiresMs: now + BASE_LIFETIME_MS }
    }
  }

  /** @param {boolean} isLimited  data is waiting for the window */
  endRound(isLimited) {
    const { acked, lost, rttMs } = this.round
    const isQueueing = Number.isFinite(rttMs) && rttMs > this.base.rttMs + QUEUE_MS
    const isHeavy = lost > 2 && lost > HEAVY_LOSS * (acked + lost)
    if (isQueueing || isHeavy) {
      const floor = lost ? WINDOW_MIN : Math.min(this.window, LOSSLESS_WINDOW_MIN)
      this.window = Math.max(floor, this.window * DECREASE)
      this.isSlowStart = false
    } else if (isLimited) {
      this.window = Math.min(WINDOW_MAX, this.window + (this.isSlowStart ? acked : INCREASE))
    }
    this.round = { acked: 0, lost: 0, rttMs: Infinity }
  }
}
