/** Bounds for what others can make us do and remember. */

/** A token bucket. It stores the time at which it will be full again. */
export class Bucket {
  /**
   * @param {number} perSecond
   * @param {number} burst  units that may be taken at once
   */
  constructor(perSecond, burst) {
    this.unitMs = 1000 / perSecond
    this.burstMs = burst * this.unitMs
    this.fullMs = -Infinity
  }

  /**
   * Takes one unit, unless the caller's part of the bucket is used up.
   * @param {number} now  milliseconds
   */
  take(now, part = 1) {
    const fullMs = Math.max(this.fullMs, now) + this.unitMs
    if (fullMs - now > part * this.burstMs) return false
    this.fullMs = fullMs
    return true
  }

  /**
   * Milliseconds until one unit can be taken.
   * @param {number} now
   */
  wait(now) {
    return Math.max(0, this.fullMs + this.unitMs - this.burstMs - now)
  }
}

/**
 * A map of at most `most` entries. A new one makes it forget the oldest one.
 * @template K, V
 * @extends {Map<K, V>}
 */
export class BoundedMap extends Map {
  /** @param {number} most */
  constructor(most) {
    super()
    this.most = most
  }

  /**
   * @param {K} key
   * @param {V} value
   */
  set(key, value) {
    super.set(key, value)
    if (this.size > this.most) this.delete(this.keys().next().value)
    return this
  }
}
