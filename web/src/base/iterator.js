/** The iterator behind events(). A message is finished when the loop asks for the next one. */

import { Backlog } from './backlog.js'
import { continueAs, prepareContext } from './context.js'
import { StalledError } from './errors.js'
import { INTERRUPTED } from './receipt.js'

/** @typedef {import('./jobs.js').Job} Job */

/**
 * @typedef {object} Hooks
 * @property {() => void} advanced  a value has left the backlog
 * @property {() => void} detach  stops the supply of events
 * @property {(inHand: Job[]) => void} left  takes the jobs and the backlog of a loop that was left
 */

/**
 * @template T
 * @implements {AsyncIterableIterator<T>}
 */
export class EventIterator {
  backlog = new Backlog()
  /** @type {Job[]} */
  inHand = [] // several after concurrent calls of next()
  /** @type {(() => void)[]} */
  sleepers = []
  taken = 0
  hasBacklog = false // events of a catch-up or of an earlier loop may still wait
  isBare = true
  isEnded = false
  isLeft = false
  /** @type {Error | null} */
  error = null

  /**
   * @param {string} event
   * @param {import('./jobs.js').Jobs} jobs
   * @param {Hooks} hooks
   */
  constructor(event, jobs, hooks) {
    this.event = event
    this.jobs = jobs
    this.hooks = hooks
    prepareContext()
  }

  get label() {
    return `the loop over '${this.event}'`
  }

  /**
   * @param {T} value
   * @param {import('./receipt.js').Receipt} [receipt]
   */
  put(value, receipt) {
    if (this.backlog.isFull) {
      this.error = new StalledError('events() overflowed and missed later events: read it faster')
      receipt?.settle(INTERRUPTED)
      return this.end()
    }
    if (!this.backlog.size) this.hasBacklog = false
    if (receipt?.terms.isBacklog) this.hasBacklog = true
    this.backlog.push(value, receipt)
    this.wake()
  }

  /** @param {Backlog} backlog  the events that an earlier listener has left */
  inherit(backlog) {
    this.hasBacklog = backlog.size > 0
    this.backlog.takeOver(backlog)
  }

  /** Ends the iteration after the queued events. */
  end() {
    this.isEnded = true
    this.hooks.detach()
    this.wake()
    this.hooks.advanced()
  }

  wake() {
    for (const resolve of this.sleepers.splice(0)) resolve()
  }

  /** @returns {Promise<IteratorResult<T>>} */
  async next() {
    const { backlog, jobs } = this
    for (const job of this.inHand.splice(0)) jobs.succeed(job)
    for (;;) {
      while (jobs.withholds(backlog.first?.receipt)) backlog.shift().receipt.settle(INTERRUPTED)
      if (backlog.size) break
      if (this.error) throw this.error
      if (this.isEnded) return { done: true, value: undefined }
      await new Promise(resolve => this.sleepers.push(() => resolve(null)))
    }
    const { value, receipt } = backlog.shift()
    this.taken++
    this.hooks.advanced()
    if (!receipt) return { done: false, value }
    const isFirst = this.taken === 1
    const job = jobs.start({ receipt, source: this, isLoop: true, isBare: this.isBare, isFirst })
    this.inHand.push(job)
    return {
      done: false,
      // The loop reads this after its `await`, which is the only place where we run in its context.
      get value() {
        if (!job.isRead) continueAs(job)
        job.isRead = true
        return value
      }
    }
  }

  /** @returns {Promise<IteratorResult<T>>} */
  async return() {
    this.error = null
    this.end()
    for (const job of this.inHand) this.jobs.noteLeft(job)
    if (!this.isLeft) this.hooks.left(this.inHand.splice(0))
    this.isLeft = true
    return { done: true, value: undefined }
  }

  [Symbol.asyncIterator]() {
    this.isBare = false
    return this
  }
}
