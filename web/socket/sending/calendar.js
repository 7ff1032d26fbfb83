// Tells when the 30 days of a waiting event are over, also if the device's clock was far behind.
//
// A device whose battery was empty may begin with a date long ago, until it is online again. We
// know that a date is wrong if it is 30 days before one that the clock has already shown. The
// events of such a time count their days from the correction. Any other jump ahead counts towards
// the 30 days, also while the program runs.
//
// `srpClock` in localStorage is the JSON of:
//   latestMs     the latest time that the clock has shown, to a day
//   wrongMs      the last wrong time, rounded up by a day
//   correctedMs  when we first saw the clock right again

import { parseItem, writeItem } from '../base/items.js'

export const KEPT_DAYS = 30
const DAY_MS = 86_400_000
const KEPT_MS = KEPT_DAYS * DAY_MS
const CLOCK_KEY = 'srpClock'
const EARLIEST_MS = Date.UTC(2026, 0, 1) // this module is younger

export class Calendar {
  /** @type {{latestMs: number, wrongMs?: number, correctedMs?: number}} */
  #times = { latestMs: EARLIEST_MS, ...parseItem(CLOCK_KEY) }

  /** Call this at least once a day, and whenever a time is stored. */
  readClock() {
    const nowMs = Date.now()
    const { latestMs, wrongMs, correctedMs } = this.#times
    const isWrong = nowMs < latestMs - KEPT_MS
    const wasWrong = wrongMs !== undefined && correctedMs === undefined
    if (isWrong) {
      if (!wasWrong || nowMs > wrongMs) this.#save({ latestMs, wrongMs: nowMs + DAY_MS })
    } else if (wasWrong) {
      this.#save({ latestMs: nowMs, wrongMs, correctedMs: nowMs })
    } else if (nowMs > latestMs + DAY_MS) {
      this.#save({ ...this.#times, latestMs: nowMs })
    }
  }

  /** @param {{latestMs: number, wrongMs?: number, correctedMs?: number}} times */
  #save(times) {
    this.#times = times
    writeItem(CLOCK_KEY, JSON.stringify(times))
  }

  /** @param {number} sinceMs as by `Date.now()` */
  isOver(sinceMs) {
    this.readClock()
    const { wrongMs, correctedMs = sinceMs } = this.#times
    return Date.now() - (sinceMs <= wrongMs ? correctedMs : sinceMs) > KEPT_MS
  }
}
