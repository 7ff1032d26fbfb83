/** The iterator behind events(). A message is finished when the loop asks for the next one. */

import { Backlog } from './backlog.js'
import { StalledError } from './errors.js'
import { listCallers } from './stack.js'

/**
 * @template T
 * @implements {AsyncIterableIterator<T>}
 */
export class EventIterator {
  backlog = new Backlog()
  /** @type {import('./jobs.js').Job[]} */
  inHand = [] // several after concurrent calls of next()
  /** @type {(() => void)[]} */
  sleepers = []
  /** @type {import('./jobs.js').Loop | undefined} */
  loop
  isBare = true
  isFirst = true
  isEnded = false
  /** @type {Error | null} */
  error = null

  /**
   * @param {import('./jobs.js').Jobs} jobs
   * @param {() => void} advanced  a value has left the backlog
   * @param {() => void} detach  stops the supply of events
   */
  constructor(jobs, advanced, detach) {
    this.jobs = jobs
    this.advanced = advanced
    this.detach = detach
  }

  /**
   * @param {T} value
   * @param {import('./receipt.js').Receipt} [receipt]
   */
  put(value, receipt) {
    if (this.backlog.isFull) {
      this.error = new StalledError('events() overflowed and missed later events: read it faster')
      receipt?.settle(false)
      return this.end()
    }
    this.backlog.push(value, receipt)
    this.wake()
  }

  /** Ends the iteration after the queued events. */
  end() {
    this.isEnded = true
    this.jobs.endLoop(this.loop)
    this.detach()
    this.wake()
    this.advanced()
  }

  wake() {
    for (const resolve of this.sleepers.splice(0)) resolve()
  }

  /** @returns {Promise<IteratorResult<T>>} */
  async next() {
    const { backlog, jobs } = this
    this.loop ??= { ...listCallers(this.next, 1)?.[0] }
    if (!this.isEnded) jobs.loops.add(this.loop)
    for (const job of this.inHand.splice(0)) jobs.end(job, true)
    for (;;) {
      while (jobs.isPostponed(backlog.first?.receipt)) backlog.shift().receipt.settle(false)
      if (backlog.size) break
      if (this.error) throw this.error
      if (this.isEnded) return { done: true, value: undefined }
      await new Promise(resolve => this.sleepers.push(() => resolve(null)))
    }
    const { value, receipt } = backlog.shift()
    const { isBare, isFirst, loop } = this
    if (receipt) this.inHand.push(jobs.start({ receipt, loop, isBare, isFirst }))
    this.isFirst = false
    this.advanced()
    return { done: false, value }
  }

  /** @returns {Promise<IteratorResult<T>>} */
  async return() {
    this.error = null
    this.end()
    for (const job of this.inHand.splice(0)) this.jobs.leaveLoop(job)
    this.backlog.giveUp()
    return { done: true, value: undefined }
  }

  [Symbol.asyncIterator]() {
    this.isBare = false
    return this
  }
}
