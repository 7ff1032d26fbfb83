/** The queue behind events(). */

import { StalledError } from './errors.js'

const BEHIND = { events: 1024, bytes: 16_000_000 } // from here on, history waits for the reader
const FULL = { events: 16_384, bytes: 64_000_000 }

/**
 * @template T
 * @implements {AsyncIterableIterator<T>}
 */
export class EventIterator {
  /** @type {{value: T, bytes: number, taken?: () => void}[]} */
  queue = []
  bytes = 0
  /** @type {(() => void)[]} */
  sleepers = []
  isEnded = false
  /** @type {Error | null} */
  error = null

  /** @param {() => void} detach  stops the supply of events */
  constructor(detach) {
    this.detach = detach
  }

  get isBehind() {
    return this.queue.length >= BEHIND.events || this.bytes >= BEHIND.bytes
  }

  /**
   * @param {T} value
   * @param {() => void} [taken]  called when the application has the value
   */
  put(value, taken) {
    if (this.queue.length >= FULL.events || this.bytes >= FULL.bytes) {
      this.error = new StalledError('events() overflowed and missed later events: read it faster')
      return this.end()
    }
    const bytes = value instanceof Uint8Array ? value.length : 0
    this.queue.push({ value, bytes, taken })
    this.bytes += bytes
    this.wake()
  }

  /** Ends the iteration after the queued events. */
  end() {
    this.isEnded = true
    this.detach()
    this.wake()
  }

  /** @returns {Promise<void>} */
  waitForChange() {
    return new Promise(resolve => this.sleepers.push(resolve))
  }

  wake() {
    for (const resolve of this.sleepers.splice(0)) resolve()
  }

  /** @returns {Promise<IteratorResult<T>>} */
  async next() {
    while (!this.queue.length) {
      if (this.error) throw this.error
      if (this.isEnded) return { done: true, value: undefined }
      await this.waitForChange()
    }
    const { value, bytes, taken } = this.queue.shift()
    this.bytes -= bytes
    taken?.()
    this.wake()
    return { done: false, value }
  }

  return() {
    Object.assign(this, { queue: [], bytes: 0, error: null })
    this.end()
    return this.next()
  }

  [Symbol.asyncIterator]() {
    return this
  }
}
