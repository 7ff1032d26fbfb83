/** Time and timers. A simulation has its own. */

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
   */
  after(ms, callback) {
    const timer = setTimeout(() => {
      this.timers.delete(timer)
      callback()
    }, ms)
    this.timers.add(timer)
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

  stop() {
    this.timers.forEach(clearTimeout)
    this.timers.clear()
    this.after = () => {}
  }
}
