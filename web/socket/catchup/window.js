// Decides how many requested bytes may be on their way to the device.
//
// The window fills the line but keeps its queue short, so that live events pass. A radio also loses
// packets at random, so the window follows the rate at which packets arrive, as in BBR: it holds
// what arrives in a round trip and a margin. A line with jitter needs a wider margin. So the
// window also grows slowly while that raises the rate, and nothing is lost.

import { FULL_PACKET_BYTES, steadyMs } from '../base/base.js'

const FIRST_WINDOW_BYTES = 16 * FULL_PACKET_BYTES
const WINDOW_BYTES_MIN = 4 * FULL_PACKET_BYTES
const WINDOW_BYTES_MAX = 128 * FULL_PACKET_BYTES
const BURSTS_PER_WINDOW = 4
const PACE = 1.25 // windows in a round trip
const RATE_SAMPLES = 16 // of about four round trips
const NARROW_MARGIN = { roundTrips: 0.25, ms: 55 } // the larger of these
const WIDE_MARGIN = { roundTrips: 0.5, ms: 200 }
const RATE_GAIN = 1.03
const AFTER_LOSS_MS = 5000

export class RequestWindow {
  bytes = FIRST_WINDOW_BYTES
  /** Of all requested packets so far. */
  arrivedBytes = 0
  /** @type {number[]} in bytes per millisecond */
  #rates = []
  #lossMs = -Infinity
  #growingBursts = 0 // left since the last gain of the rate

  /** How much one request asks for. */
  get burstBytes() {
    return this.bytes / BURSTS_PER_WINDOW
  }

  /** @type {(source: Source, bytes: number) => number} a short queue takes no whole window */
  choosePauseMs({ least }, bytes) {
    return ((least?.roundTripMs ?? 0) * bytes) / this.bytes / PACE
  }

  /** @type {(flight: Flight, response: BurstResponse) => void} */
  noteBurst({ sentMs, arrivedBefore, pull, source, bytes }, { arrived, lost }) {
    if (lost > 0) this.#lossMs = steadyMs()
    if (arrived === 0 || (!pull.fillsWindow && lost === 0)) return // it says nothing about the rate
    const rate = (this.arrivedBytes - arrivedBefore) / Math.max(steadyMs() - sentMs, 1)
    const isEarly = this.#rates.length < BURSTS_PER_WINDOW // the first samples are too low
    const isGain = !isEarly && rate > RATE_GAIN * Math.max(...this.#rates)
    this.#growingBursts = isGain ? BURSTS_PER_WINDOW : Math.max(this.#growingBursts - 1, 0)
    this.#rates = [...this.#rates, rate].slice(-RATE_SAMPLES)

    const narrow = this.#measureSpan(source, NARROW_MARGIN)
    const wide = isEarly ? Infinity : this.#measureSpan(source, WIDE_MARGIN)
    const limit = steadyMs() < this.#lossMs + AFTER_LOSS_MS ? narrow : wide
    const stepBytes = this.#growingBursts > 0 ? FULL_PACKET_BYTES / BURSTS_PER_WINDOW : 0
    const grown = Math.max(Math.min(this.bytes + bytes, narrow), this.bytes + stepBytes)
    this.bytes = Math.min(grown, limit, WINDOW_BYTES_MAX)
  }

  /**
   * Returns the bytes of a round trip and its margin, and a packet, so that small windows grow.
   * @type {(source: Source, margin: {roundTrips: number, ms: number}) => number}
   */
  #measureSpan({ least }, { roundTrips, ms }) {
    const roundTripMs = least?.roundTripMs ?? 0
    const spanMs = roundTripMs + Math.max(roundTrips * roundTripMs, ms)
    return Math.max(Math.max(...this.#rates) * spanMs + FULL_PACKET_BYTES, WINDOW_BYTES_MIN)
  }
}
