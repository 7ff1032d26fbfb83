/**
 * The messages that the callbacks and loops of a network are working on. close() waits for them,
 * except for the one whose listener has called close(), which would wait for itself.
 */

import { listCallers } from './stack.js'
import { warnOnce } from './warn.js'

const BLIND_MS = 1000 // for close() to wait if the engine hides its caller
const BARE_MS = 5000 // for close() to wait for a caller of next(), which may never call again

/**
 * The code that reads an iterator. `hasTwin`: another call of its function has left the same loop,
 * and a stack trace cannot tell the two calls apart.
 * @typedef {Partial<import('./stack.js').Frame> & {hasTwin?: boolean}} Loop
 */

/**
 * @typedef {object} Job
 * @property {import('./receipt.js').Receipt} receipt
 * @property {string} [name]  of the function that awaits the callback
 * @property {Loop} [loop]
 * @property {boolean} [isFirst]  it has the first message of its iterator
 * @property {boolean} [isBare]  the message came from next(), outside a `for await`
 * @property {boolean} [isCloser]  its listener has called close()
 * @property {boolean} [hasLeftLoop]  by `break` or by an exception, which look the same
 */

export class Jobs {
  /** @type {Set<Job>} */
  running = new Set()
  /** @type {Set<Loop>} */
  loops = new Set()
  scheduled = 0 // callbacks that start in a later microtask
  isClosing = false
  isBlind = false
  changed = () => {}

  /** @param {Job} job */
  start(job) {
    this.running.add(job)
    return job
  }

  /**
   * @param {Job} job
   * @param {boolean} isFinished
   */
  end(job, isFinished) {
    if (!this.running.delete(job)) return
    job.receipt.settle(isFinished)
    this.changed()
  }

  /**
   * Whether a message must not be started now, because the next run gets it.
   * @param {import('./receipt.js').Receipt | undefined} receipt
   */
  isPostponed(receipt) {
    return this.isClosing && Boolean(receipt?.terms.isRepeatable || receipt?.isOrdered)
  }

  /**
   * An exception that has ended the loop gets a turn to end the program, so that its event repeats.
   * @param {Job} job
   */
  leaveLoop(job) {
    job.hasLeftLoop = true
    setTimeout(() => this.isClosing || this.end(job, true))
    this.changed()
  }

  /** @param {Loop | undefined} ended */
  endLoop(ended) {
    if (!this.loops.delete(ended)) return
    for (const loop of this.loops) loop.hasTwin ||= loop.call === ended.call
  }

  /** The program has survived the end of its loops. */
  finishLeftLoops() {
    for (const job of this.running) if (job.hasLeftLoop) this.end(job, true)
  }

  /** @param {Function} close  which is running */
  noteClose(close) {
    this.isClosing = true
    if (!this.running.size) return
    const callers = listCallers(close)
    this.isBlind = !callers
    const jobs = [...this.running]
    for (const { name, site } of callers ?? []) {
      const found = jobs.filter(job => (job.name ? job.name === name : job.loop.site === site))
      // Several loops can share a function.
      if (found.length === 1 && !found[0].loop?.hasTwin) found[0].isCloser = true
    }
    this.changed()
  }

  /**
   * Waits for the listeners that are not waiting for close().
   * @param {(isDone: () => boolean, timeoutMs: number) => Promise<boolean>} until
   * @param {() => number} leftMs
   */
  async drain(until, leftMs) {
    /** @param {(job: Job) => boolean} isAwaited */
    const hasNone = isAwaited => () =>
      !this.scheduled &&
      ![...this.running].some(job => !job.isCloser && !job.hasLeftLoop && isAwaited(job))
    const isBrief = (/** @type {Job} */ job) => job.isBare && !job.receipt.isOrdered
    await until(hasNone(isBrief), Math.min(leftMs(), this.isBlind ? BLIND_MS : BARE_MS))
    await until(
      hasNone(job => !isBrief(job)),
      Math.min(leftMs(), this.isBlind ? BLIND_MS : Infinity)
    )
    for (const job of this.running) {
      if (job.hasLeftLoop) continue
      if (isBrief(job) && !job.isCloser && job.receipt.terms.isRepeatable) {
        if (!job.isFirst) continue // the program has advanced, so the event can come again
        warnOnce('the only event from next() counts as read: use `for await` to have it repeated')
      }
      if (job.isCloser || isBrief(job)) this.end(job, true)
    }
  }
}
