// The congestion window of one flow, for the losses on the way to its receiver.
//
// It follows NewReno (RFC 9002) with the decrease of CUBIC, and tells capacity.js what it learns.

import { FULL_PACKET_BYTES, steadyMs } from '../base/base.js'

const LEAST_WINDOW_BYTES = 4 * FULL_PACKET_BYTES
const SOUND_BYTES = 12 * FULL_PACKET_BYTES
const WINDOW_DECREASE = 0.7

export class CongestionWindow {
  bytes = LEAST_WINDOW_BYTES
  /** Whether it has seen a loss or a stall. */
  isTroubled = false
  #capacity
  #largestBytes
  #slowStartUntilBytes
  #cutMs = -Infinity
  #losslessBytes = 0

  /**
   * @param {Budget} budget
   * @param {number} largestPackets
   */
  constructor({ capacity }, largestPackets) {
    this.#capacity = capacity
    this.#largestBytes = largestPackets * FULL_PACKET_BYTES
    this.#slowStartUntilBytes = this.#largestBytes
  }

  /** @type {(departure: Departure, flyingBytes: number) => void} */
  noteArrival({ bytes, sentMs }, flyingBytes) {
    this.#capacity.noteArrival(bytes)
    this.#losslessBytes += bytes
    if (this.#losslessBytes > SOUND_BYTES) this.#capacity.noteSoundFlow()
    const isUsed = 2 * flyingBytes >= this.bytes // a sparse chat proves nothing about the path
    if (!isUsed || sentMs < this.#cutMs) return
    const isSlowStart = this.bytes < this.#slowStartUntilBytes
    const growthBytes = isSlowStart ? bytes : (FULL_PACKET_BYTES * bytes) / this.bytes
    this.bytes = Math.min(this.bytes + growthBytes, this.#largestBytes)
  }

  /** @param {Departure} departure all losses of one round trip count once */
  noteLoss(departure) {
    this.#losslessBytes = 0
    if (departure.sentMs < this.#cutMs) return
    this.#capacity.noteLoss(departure)
    this.isTroubled = true
    this.#cutMs = steadyMs()
    this.bytes = Math.max(WINDOW_DECREASE * this.bytes, LEAST_WINDOW_BYTES)
    this.#slowStartUntilBytes = this.bytes
  }

  /** After a stall, the path may be another one. */
  restart() {
    this.isTroubled = true
    this.bytes = LEAST_WINDOW_BYTES
  }
}
