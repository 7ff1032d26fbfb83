/**
 * The jobs that have succeeded by calling close(), while their listeners can still fail.
 *
 *   SAVED --its listener throws, or exits with a failure--> RETRACTED: the event comes again
 *     '-----its loop ends, or the state is opened again---> FINAL
 *
 * Invariants: close() saves the success and releases the state without waiting for this, so a kill
 * or a failure elsewhere in the application repeats nothing. Only the job that has failed counts a
 * crash; the closers that its exit cuts off merely come again.
 *
 * `break` looks like an exception, and what follows a `break` is not the listener's failure. So a
 * loop that was left has failed only if an uncaught error follows soon, or if its function's caller
 * exits with 1 at once, as in `main().catch()`. Any other failing exit only causes a warning.
 */

import { USE_CONSUME } from './receipt.js'
import { describeCursor } from './vacancies.js'
import { warnOnce } from './warn.js'

const ERROR_STATUS = 1

/** @typedef {import('./jobs.js').Job} Job */

/**
 * @typedef {object} Success
 * @property {import('./receipt.js').Retract} retract
 * @property {boolean} [hasReturned]  a callback, whose unawaited work may still exit
 * @property {boolean} [isLeft]  a loop, by `break` or by an exception that is on its way out
 * @property {boolean} [isJustLeft]  in this turn of the event loop
 * @property {boolean} [isOutlived]  an exception would have ended the process by now
 * @property {boolean} [hasThrown]  an uncaught error has come before that
 */

export class Closers {
  /** @type {Map<Job, Success>} */
  saved = new Map()
  hasFailure = false

  /** @param {Job} job  which is about to succeed */
  add(job) {
    const retract = job.receipt.terms.prepareRetraction?.()
    job.receipt.isRetractable = true
    if (retract) this.saved.set(job, { retract })
  }

  /** @param {Job} job */
  noteReturn(job) {
    if (job.isLoop) this.saved.delete(job)
    else if (this.saved.has(job)) this.saved.get(job).hasReturned = true
  }

  /**
   * @param {Job} job
   * @param {(outlived: () => void) => void} awaitCrash
   */
  noteLeft(job, awaitCrash) {
    const success = this.saved.get(job)
    if (!success) return
    success.isLeft = true
    success.isJustLeft = true
    setTimeout(() => (success.isJustLeft = false))
    awaitCrash(() => (success.isOutlived = true))
  }

  noteUncaughtError() {
    for (const each of this.saved.values()) each.hasThrown ||= each.isLeft && !each.isOutlived
  }

  /** @param {Job} job */
  noteFailure(job) {
    if (!job.isCloser) return
    this.hasFailure = true
    this.saved.get(job)?.retract(true).save()
    this.saved.delete(job)
  }

  /**
   * @param {Job | undefined} caller  of an exit with a failure
   * @param {number} status
   */
  noteFailedExit(caller, status) {
    // If the caller has returned without awaiting its exit, so have the other calls of its callback.
    const hasty = this.saved.get(caller)?.hasReturned ? caller.source : null
    for (const [job, { hasThrown, isJustLeft, isLeft }] of this.saved) {
      const isRejected = isJustLeft && job !== caller && status === ERROR_STATUS
      if (isLeft ? hasThrown || isRejected : job === caller) this.noteFailure(job)
      else if (isLeft) this.#confirmLeft(job)
    }
    if (!this.hasFailure) return
    const cutOff = [...this.saved].filter(
      ([job, each]) => !each.hasReturned || job.source === hasty
    )
    for (const changed of new Set(cutOff.map(([, { retract }]) => retract(false)))) changed.save()
    this.saved.clear()
  }

  /** @param {Job} job */
  #confirmLeft(job) {
    this.saved.delete(job)
    warnOnce(
      `${job.source.label} was left after close(), so the event at ` +
        `${describeCursor(job.receipt.cursor)} is finished although the process fails. If its ` +
        `work has failed, exit inside the loop; otherwise omit \`break\`. ${USE_CONSUME}`
    )
  }
}
