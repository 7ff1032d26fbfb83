/** The listeners, timers and waits of one connection, which all end together. */

import { ClosedError } from 'srpnode'
import { Clock } from '../base/clock.js'
import { Waiters } from '../base/waiters.js'

export class Tasks {
  clock = new Clock()
  waiters = new Waiters(this.clock)
  /** @type {Set<string>} */
  scheduled = new Set()
  /** @type {(() => unknown)[]} */
  cleanups = []

  /**
   * @param {(error: Error) => void} report
   * @param {(code: string, message: string) => void} warn
   */
  constructor(report, warn) {
    this.report = report
    this.warn = warn
  }

  /** @param {() => unknown} work */
  async attempt(work) {
    try {
      if (!this.waiters.isClosed) await work()
    } catch (error) {
      if (!this.waiters.isClosed) this.report(error)
    }
  }

  /**
   * @param {{on: Function, off: Function}} source
   * @param {string} event
   * @param {(...values: any[]) => unknown} callback
   */
  listen(source, event, callback) {
    /** @param {unknown[]} values */
    const listener = (...values) => this.attempt(() => callback(...values))
    source.on(event, listener)
    this.cleanups.push(() => source.off(event, listener))
  }

  /**
   * @param {string} type
   * @param {() => unknown} callback
   */
  listenToPage(type, callback) {
    const listener = () => this.attempt(callback)
    globalThis.addEventListener?.(type, listener, true)
    this.cleanups.push(() => globalThis.removeEventListener?.(type, listener, true))
  }

  /**
   * Runs work later, unless work of this name is already scheduled.
   * @param {string} name
   * @param {number} ms
   * @param {() => unknown} work
   */
  schedule(name, ms, work) {
    if (this.scheduled.has(name)) return
    this.scheduled.add(name)
    this.clock.after(ms, () => this.scheduled.delete(name) && this.attempt(work))
  }

  /**
   * Waits for a condition that notify() announces. Returns false after the timeout.
   * @param {() => unknown} isMet
   */
  async until(isMet, timeoutMs = Infinity) {
    const isDone = await this.waiters.until(() => Boolean(isMet()), timeoutMs)
    this.checkOpen()
    return isDone
  }

  checkOpen() {
    if (this.waiters.isClosed) throw disconnected()
  }

  notify() {
    this.waiters.notify()
  }

  end() {
    for (const cleanup of this.cleanups.splice(0)) cleanup()
    this.clock.stop()
    this.waiters.close()
  }
}

export const disconnected = () =>
  new ClosedError('the provider or its network is disconnected: call connect() first')
