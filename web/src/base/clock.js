/** Time and timers. A simulation has its own. */

import { afterInput, yieldIfDue } from './turn.js'

const DELAY_MAX_MS = 2 ** 31 - 1 // beyond it, setTimeout() fires at once

/**
 * Like setTimeout() for any duration, including Infinity. Returns the function that cancels.
 * @param {number} ms
 * @param {() => void} callback
 */
export function startTimer(ms, callback) {
  let timer
  /** @param {number} leftMs */
  const arm = leftMs => {
    const next = leftMs > DELAY_MAX_MS ? () => arm(leftMs - DELAY_MAX_MS) : callback
    timer = setTimeout(next, Math.min(leftMs, DELAY_MAX_MS))
  }
  arm(ms)
  return () => clearTimeout(timer)
}

export class Clock {
  constructor() {
    this.timers = new Set()
    this.offsetMs = 0 // what the clock of this machine is slow
  }

  /** Milliseconds that never jump. */
  now() {
    return performance.now()
  }

  /** Milliseconds since 1970. */
  time() {
    return Date.now() + this.offsetMs
  }

  /**
   * Calls back later, unless the clock is stopped before.
   * @param {number} ms
   * @param {() => void} callback
   * @returns {(() => void) | void} cancels the timer; a simulated clock may return nothing
   */
  after(ms, callback) {
    const cancel = startTimer(ms, () => {
      this.timers.delete(cancel)
      callback()
    })
    this.timers.add(cancel)
    return () => {
      this.timers.delete(cancel)
      cancel()
    }
  }

  /**
   * @param {number} ms
   * @param {() => void} callback
   */
  every(ms, callback) {
    this.after(ms, () => {
      this.every(ms, callback)
      callback()
    })
  }

  /**
   * Calls back once the datagrams that have arrived are read.
   * @param {() => void} callback
   */
  afterInput(callback) {
    afterInput(callback)
  }

  /** For each step of long work: a promise to await if other tasks need a turn, or null. */
  yieldIfDue() {
    return yieldIfDue()
  }

  stop() {
    this.timers.forEach(cancel => cancel())
    this.timers.clear()
    this.after = () => {}
  }
}
