// Estimates how many bytes the device's line takes without a long queue.
//
// The window is the highest recent rate of arrivals, times the *horizon*: the round trip of the
// empty line, plus the queue that we allow. While responses take less than the horizon, the window
// grows with each round trip. On a full line, the queue settles at the allowed length. A radio's
// jitter stays within the horizon, so it does not count as a queue.
//
// Two things change the horizon:
//
// late responses  The path may have become longer. So we let the line run empty now and then, and
//                 measure its round trip again, as BBR does.
// many losses     The line's queue is shorter than the one that we allow. The horizon then stays
//                 below the round trip at which that queue overflows.
//
// Either sign shows that the line is *limited*. Until then, it counts as fast.

import { FULL_PACKET_BYTES, steadyMs } from '../base/base.js'
import { ArrivalRate } from './rate.js'

const ALLOWED_QUEUE_MS = 200
const FIRST_ROUND_TRIP_MS = 100
const LEAST_ROUND_TRIP_MS = 1 // the rate needs an interval, also if the clock has been set back
const LONGEST_ROUND_TRIP_MS = 4000 // a sleep is no round trip
const FIRST_BUDGET_BYTES = 10 * FULL_PACKET_BYTES // the initial window of RFC 6928
const STARTUP_GAIN = 2 // or the window would grow slowly on a long way
const LEAST_BUDGET_BYTES = 2 * FULL_PACKET_BYTES
const ESTIMATE_HOLDS_MS = 2000
const DRAIN_AFTER_MS = 2000
const DRAIN_AFTER_ROUND_TRIPS = 20 // a drain costs about one
const OVERFLOW_LOSS_SHARE = 0.15 // a radio also loses packets on an empty line, but fewer
const LOSS_MEMORY_PACKETS = 32
const OVERFLOW_DECREASE = 0.7
const LEAST_HORIZON_ROUND_TRIPS = 1.5 // so that the window can still grow
const REMEMBERED_MS = 60_000 // the device may be on another line by then
const LARGEST_BURST_BYTES = 64 * FULL_PACKET_BYTES

export class Capacity {
  #rate = new ArrivalRate()
  #emptyRoundTripMs = FIRST_ROUND_TRIP_MS
  #latestRoundTripMs = FIRST_ROUND_TRIP_MS
  #measuredMs = -Infinity // when the line was last empty
  #estimatedMs = -Infinity // when `#emptyRoundTripMs` was last set
  #emptyPosition = 0 // the first response from there on measures the empty line
  #isDraining = false
  #lossShare = 0 // a moving average
  #overflow = { atMs: -Infinity, horizonMs: Infinity }
  #full = { atMs: -Infinity, bytes: Infinity } // the window when the line was last full

  get windowBytes() {
    if (this.#isDraining) return LEAST_BUDGET_BYTES
    if (this.isLimited) return Math.max(this.#provenBytes, LEAST_BUDGET_BYTES)
    return STARTUP_GAIN * this.#provenBytes + FIRST_BUDGET_BYTES
  }

  /** So much may leave at once. */
  get burstBytes() {
    return Math.min(isRecent(this.#full) ? this.#full.bytes : Infinity, LARGEST_BURST_BYTES)
  }

  /** After so long without any response, all receivers are probably silent. */
  get silenceMs() {
    return Math.max(this.#latestRoundTripMs, this.#emptyRoundTripMs) + ALLOWED_QUEUE_MS
  }

  get isLimited() {
    return isRecent(this.#full)
  }

  get #provenBytes() {
    return this.#rate.peakBytesPerMs * this.#horizonMs
  }

  get #horizonMs() {
    const usualMs = this.#emptyRoundTripMs + ALLOWED_QUEUE_MS
    if (!isRecent(this.#overflow)) return usualMs
    const leastMs = LEAST_HORIZON_ROUND_TRIPS * this.#emptyRoundTripMs
    return Math.min(Math.max(this.#overflow.horizonMs, leastMs), usualMs)
  }

  /** @param {Departure} departure its response has just come */
  noteRoundTrip({ sentMs, position }) {
    const measuredMs = Math.max(steadyMs() - sentMs, LEAST_ROUND_TRIP_MS)
    const roundTripMs = Math.min(measuredMs, LONGEST_ROUND_TRIP_MS)
    const wasEmpty = position >= this.#emptyPosition
    if (wasEmpty) this.#emptyPosition = Infinity
    this.#latestRoundTripMs = roundTripMs
    // The growing batches of a start take longer on a slow line, even if it is empty.
    const mayRise = this.isLimited || sentMs > this.#estimatedMs + ESTIMATE_HOLDS_MS
    if ((wasEmpty && mayRise) || roundTripMs < this.#emptyRoundTripMs) {
      this.#emptyRoundTripMs = roundTripMs
      this.#estimatedMs = steadyMs()
      this.#measuredMs = steadyMs()
    }
    if (roundTripMs <= this.#horizonMs) return
    const pauseMs = Math.max(DRAIN_AFTER_MS, DRAIN_AFTER_ROUND_TRIPS * this.#emptyRoundTripMs)
    this.#isDraining ||= !this.isLimited || sentMs > this.#measuredMs + pauseMs
    this.#noteFull()
  }

  /** @param {number} position of a departure that has at most one packet ahead of it */
  noteEmptyLine(position) {
    this.#emptyPosition = Math.min(this.#emptyPosition, position)
    this.#isDraining = false
    this.#measuredMs = steadyMs()
  }

  /** @param {number} bytes that a receiver has confirmed */
  noteArrival(bytes) {
    this.#rate.add(bytes, this.#horizonMs)
    this.#full.bytes = Math.max(this.#full.bytes, this.#provenBytes)
    const packets = Math.ceil(bytes / FULL_PACKET_BYTES)
    this.#lossShare *= (1 - 1 / LOSS_MEMORY_PACKETS) ** packets
  }

  /** A flow has lost nothing for a while, so the others' losses are not those of our line. */
  noteSoundFlow() {
    this.#lossShare = 0
  }

  /**
   * Each flow reports at most one loss for each round trip, so a lossy receiver weighs little.
   * @param {Departure} departure
   */
  noteLoss({ bytes }) {
    if (bytes === 0) return // a small message overflows no queue
    this.#lossShare += (1 - this.#lossShare) / LOSS_MEMORY_PACKETS
    if (this.#lossShare < OVERFLOW_LOSS_SHARE) return
    this.#lossShare = 0
    this.#overflow = { atMs: steadyMs(), horizonMs: OVERFLOW_DECREASE * this.#latestRoundTripMs }
    this.#noteFull()
  }

  #noteFull() {
    this.#full = { atMs: steadyMs(), bytes: this.#provenBytes }
  }
}

/** @type {(finding: {atMs: number}) => boolean} */
function isRecent({ atMs }) {
  return steadyMs() - atMs < REMEMBERED_MS
}
