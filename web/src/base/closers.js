/**
 * The jobs that have succeeded by calling close(), while their listeners can still fail.
 *
 *   SAVED --its listener throws, or exits with a failure--> RETRACTED: the event comes again
 *     '-----its loop ends, or the state is opened again---> FINAL
 *
 * Invariants: close() saves the success and releases the state without waiting for this, so a kill
 * or a failure elsewhere in the application repeats nothing. Only the job that has failed counts a
 * crash; the closers that its exit cuts off merely come again.
 */

/** @typedef {import('./jobs.js').Job} Job */

/**
 * @typedef {object} Success
 * @property {import('./receipt.js').Retract} retract
 * @property {boolean} [hasReturned]  a callback, whose unawaited work may still exit
 * @property {boolean} [isLeft]  a loop, by `break` or by an exception that is on its way out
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
    if (!this.saved.has(job)) return
    this.saved.get(job).isLeft = true
    awaitCrash(() => this.saved.delete(job))
  }

  /** @param {Job} job */
  noteFailure(job) {
    if (!job.isCloser) return
    this.hasFailure = true
    this.saved.get(job)?.retract(true).save()
    this.saved.delete(job)
  }

  /** @param {Job | undefined} caller  of an exit with a failure */
  noteFailedExit(caller) {
    // If the caller has returned without awaiting its exit, so have the other calls of its callback.
    const hasty = this.saved.get(caller)?.hasReturned ? caller.source : null
    for (const [job, { isLeft }] of this.saved) if (job === caller || isLeft) this.noteFailure(job)
    if (!this.hasFailure) return
    const cutOff = [...this.saved].filter(
      ([job, each]) => !each.hasReturned || job.source === hasty
    )
    for (const changed of new Set(cutOff.map(([, { retract }]) => retract(false)))) changed.save()
    this.saved.clear()
  }
}
