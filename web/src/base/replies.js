/**
 * Decides which events a closing network still accepts.
 *
 * Listeners can reply while close() waits for them. But a listener may emit until it gets
 * ClosedError, as a ticker does, so one that keeps emitting is refused well before the timeout.
 *
 * Invariant: the event of a refused listener stays unfinished, even if it catches the error.
 */

import { currentJob, hasAsyncContext } from './context.js'
import { ClosedError } from './errors.js'
import { warnOnce } from './warn.js'

const SECONDS_MAX = 5 // in which one call emits; `docker stop` kills after 10 s

/** @typedef {import('./jobs.js').Job} Job */

/** @param {{iterators: Map<import('./jobs.js').Source, string>}} room */
const hasWaitingLoop = room => [...room.iterators.keys()].some(({ backlog }) => backlog.size)

export class Replies {
  /** @type {WeakMap<Job, Set<number>>} */
  #seconds = new WeakMap()

  /**
   * @param {import('./jobs.js').Jobs} jobs
   * @param {Parameters<typeof hasWaitingLoop>[0][]} rooms  which have not ended yet
   * @param {number} timeoutMs  of close()
   */
  constructor(jobs, rooms, timeoutMs) {
    this.jobs = jobs
    this.isOpen = timeoutMs > 0 && (jobs.hasWork || rooms.some(hasWaitingLoop))
  }

  close() {
    this.isOpen = false
  }

  /** Throws ClosedError unless the caller may emit. */
  admit() {
    const callers = this.#findCallers()
    if (this.isOpen) {
      for (const job of callers) this.#noteEmit(job)
      if (!callers.length || !callers.every(job => this.#isEndless(job))) return
      const problem = `close() stops ${callers[0].source.label}, which keeps emitting`
      warnOnce(`${problem}, and its event stays unfinished: end it at #closed, or before close()`)
    }
    for (const job of callers) job.lacksReply = true
    throw new ClosedError('this peer is closed')
  }

  /** After an `await`, a page cannot tell which listener is running. */
  #findCallers() {
    const job = currentJob()
    if (job) return this.jobs.running.has(job) ? [job] : []
    return hasAsyncContext() ? [] : this.jobs.working
  }

  /** @param {Job} job */
  #noteEmit(job) {
    if (this.#isEndless(job)) return
    if (!this.#seconds.has(job)) this.#seconds.set(job, new Set())
    this.#seconds.get(job).add(Math.floor(this.jobs.clock.now() / 1000))
  }

  /** @param {Job} job */
  #isEndless(job) {
    return this.#seconds.get(job)?.size > SECONDS_MAX
  }
}
