// What we send to one receiver: its round trip, and how much may be in flight.
//
// The budget sets the pace. The window only keeps a flow from flooding a receiver that is slower
// than our line. It follows NewReno (RFC 9002) with the decrease of CUBIC, and a long queue at the
// receiver counts as a loss. Until the first such sign, a small backlog need not wait for it.

import { FULL_PACKET_BYTES, steadyMs } from '../base/base.js'

const LEAST_WINDOW_BYTES = 4 * FULL_PACKET_BYTES
const LOSSY_WINDOW_BYTES = FULL_PACKET_BYTES // the least, if the receiver's queue cannot hold four
const LOSSY_SHARE = 0.25
const LOSS_MEMORY_BYTES = 24 * FULL_PACKET_BYTES
const LARGEST_WINDOW_BYTES = 128 * FULL_PACKET_BYTES
const WINDOW_DECREASE = 0.7
const RECEIVERS_QUEUE_MS = 300 // beyond the queue of our own line
const LONGEST_SAMPLE_MS = 4000 // a sleep is no round trip
const RESTED_MS = 10_000 // after so long without a response, the path may be another one

export class Flow {
  windowBytes = LEAST_WINDOW_BYTES
  /** @type {number | undefined} */
  smoothedMs
  #deviationMs = 0
  /** @type {number | undefined} the round trip without queues */
  #baseMs
  #lostShare = 0 // a moving average
  #heardMs = -Infinity
  #slowStartUntilBytes = LARGEST_WINDOW_BYTES
  #shrunkMs = -Infinity
  #budget
  #producer

  /**
   * @param {Budget} budget
   * @param {Producer} producer
   */
  constructor(budget, producer) {
    this.#budget = budget
    this.#producer = producer
  }

  /** @returns {number | undefined} within which a response normally comes, as in RFC 6298 */
  get expectedMs() {
    return this.smoothedMs === undefined ? undefined : this.smoothedMs + 4 * this.#deviationMs
  }

  get isLossy() {
    return this.#lostShare > LOSSY_SHARE
  }

  /** The producer may have become ready. */
  wake() {
    this.#budget.wake(this.#producer)
  }

  /** @returns {Departure} for a packet that leaves now */
  depart() {
    return { sentMs: steadyMs(), sentBytes: this.#budget.sentBytes }
  }

  /** @type {(flyingBytes: number, backlogBytes?: number) => boolean} for one more packet */
  admit(flyingBytes, backlogBytes = Infinity) {
    const isUntroubled = steadyMs() - this.#shrunkMs > RESTED_MS
    const isSmall = isUntroubled && backlogBytes <= this.#budget.overdraftBytes
    if (flyingBytes >= this.windowBytes) this.#budget.rate.noteDemand()
    return flyingBytes < this.windowBytes || isSmall
  }

  /** @param {Departure} departure of the packet that has caused a response */
  noteResponse(departure) {
    const { rate } = this.#budget
    const roundTripMs = steadyMs() - departure.sentMs
    const isFirst = this.#baseMs === undefined || departure.sentMs - this.#heardMs > RESTED_MS
    if (isFirst) this.#baseMs = roundTripMs - Math.min(rate.queueMs, roundTripMs / 2)
    this.#baseMs = Math.min(this.#baseMs, roundTripMs)
    const queueMs = roundTripMs - this.#baseMs
    this.#heardMs = steadyMs()
    this.#smooth(Math.min(roundTripMs, LONGEST_SAMPLE_MS))
    if (queueMs > rate.queueMs + RECEIVERS_QUEUE_MS) this.#shrink(departure)
    rate.noteSample(this, { ...departure, queueMs }, isFirst)
    this.#budget.noteArrival(departure)
  }

  /** @type {(departure: Departure, bytes: number, flyingBytes: number) => void} */
  noteArrival({ sentMs }, bytes, flyingBytes) {
    this.#noteFate(bytes, false)
    const isUsed = 2 * flyingBytes >= this.windowBytes // a sparse chat proves nothing
    if (!isUsed || sentMs <= this.#shrunkMs) return
    const isSlowStart = this.windowBytes < this.#slowStartUntilBytes
    const growthBytes = isSlowStart ? bytes : (FULL_PACKET_BYTES * bytes) / this.windowBytes
    this.windowBytes = Math.min(this.windowBytes + growthBytes, LARGEST_WINDOW_BYTES)
  }

  /** @type {(departure: Departure, bytes: number) => void} */
  noteLoss(departure, bytes) {
    this.#noteFate(bytes, true)
    this.#budget.rate.noteLoss(this, departure, bytes)
    this.#shrink(departure)
  }

  /** @param {number} delayMs that has turned out to be no queue of ours */
  addToBase(delayMs) {
    this.#baseMs += delayMs
    this.#slowStartUntilBytes = LARGEST_WINDOW_BYTES
  }

  /** The receiver has fallen silent, or the path is another one. */
  restart() {
    this.windowBytes = LEAST_WINDOW_BYTES
    this.#baseMs = undefined
    this.#shrunkMs = steadyMs()
  }

  /** @param {Departure} departure all signs of one round trip count once */
  #shrink({ sentMs }) {
    if (sentMs <= this.#shrunkMs) return
    this.#shrunkMs = steadyMs()
    const leastBytes = this.isLossy ? LOSSY_WINDOW_BYTES : LEAST_WINDOW_BYTES
    this.windowBytes = Math.max(WINDOW_DECREASE * this.windowBytes, leastBytes)
    this.#slowStartUntilBytes = this.windowBytes
  }

  /** @type {(bytes: number, isLost: boolean) => void} */
  #noteFate(bytes, isLost) {
    this.#lostShare += (Number(isLost) - this.#lostShare) * Math.min(bytes / LOSS_MEMORY_BYTES, 1)
  }

  /** @param {number} sampleMs */
  #smooth(sampleMs) {
    if (this.smoothedMs === undefined) {
      this.smoothedMs = sampleMs
      this.#deviationMs = sampleMs / 2
      return
    }
    this.#deviationMs += (Math.abs(sampleMs - this.smoothedMs) - this.#deviationMs) / 4
    this.smoothedMs += (sampleMs - this.smoothedMs) / 8
  }
}
