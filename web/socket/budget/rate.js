// Measures the highest rate at which the receivers have lately confirmed our bytes.

import { steadyMs } from '../base/base.js'

const PEAK_MS = 4000 // it outlasts the pause in which the line runs empty

export class ArrivalRate {
  /** @type {{atMs: number, bytes: number}[]} those of the last interval, oldest first */
  #arrivals = []
  #arrivedBytes = 0 // their sum
  #earlierMs = Infinity // of the arrival before them
  /** @type {{atMs: number, bytesPerMs: number}[]} each is faster than all later ones */
  #peaks = []

  get peakBytesPerMs() {
    return this.#peaks.find(each => each.atMs > steadyMs() - PEAK_MS)?.bytesPerMs ?? 0
  }

  /** @type {(bytes: number, intervalMs: number) => void} the rate is a mean over that interval */
  add(bytes, intervalMs) {
    const atMs = steadyMs()
    const fromMs = atMs - intervalMs
    this.#arrivals.push({ atMs, bytes })
    this.#arrivedBytes += bytes
    while (this.#arrivals[0].atMs < fromMs) {
      const earlier = this.#arrivals.shift()
      this.#arrivedBytes -= earlier.bytes
      this.#earlierMs = earlier.atMs
    }
    // The first response of the interval also confirms what has arrived since the one before it.
    const gapMs = Math.min(Math.max(fromMs - this.#earlierMs, 0), intervalMs)
    const bytesPerMs = this.#arrivedBytes / (intervalMs + gapMs)
    const isStillPeak = each => each.bytesPerMs > bytesPerMs && each.atMs > atMs - PEAK_MS
    this.#peaks = [...this.#peaks.filter(isStillPeak), { atMs, bytesPerMs }]
  }
}
