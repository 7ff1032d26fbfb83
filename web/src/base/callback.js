/** A callback of the application, with the messages that wait for it. */

import { Backlog } from './backlog.js'
import { ClosedError } from './errors.js'

const RUNNING_MAX = 256

/** @typedef {import('./receipt.js').Receipt} Receipt */

let calls = 0

/** An error in a program's callback is the program's, and does not disturb the peer. */
const reportError = (/** @type {unknown} */ error) =>
  setTimeout(() => {
    throw error
  })

export class Callback {
  backlog = new Backlog()
  running = 0

  /**
   * @param {(value: any) => unknown} work
   * @param {import('./jobs.js').Jobs} jobs
   * @param {() => void} advanced  a message has left the backlog
   */
  constructor(work, jobs, advanced) {
    this.work = work
    this.jobs = jobs
    this.advanced = advanced
  }

  /**
   * @param {unknown} value
   * @param {Receipt} [receipt]
   */
  put(value, receipt) {
    if (!receipt) return void Promise.resolve(value).then(this.work).catch(reportError)
    this.jobs.scheduled++
    queueMicrotask(() => {
      this.backlog.push(value, receipt)
      this.startWaiting()
      this.jobs.scheduled--
      this.jobs.changed()
    })
  }

  startWaiting() {
    const { backlog, jobs } = this
    while (backlog.size && (this.running < RUNNING_MAX || !backlog.first.receipt.terms.hasLog)) {
      const { value, receipt } = backlog.shift()
      if (jobs.isPostponed(receipt)) receipt.settle(false)
      else this.start(value, receipt)
      this.advanced()
    }
  }

  /**
   * @param {unknown} value
   * @param {Receipt} receipt
   */
  start(value, receipt) {
    const job = this.jobs.start({ receipt, name: `srpnode callback ${++calls}` })
    const { work } = this
    const run = async () => {
      let [isFinished, hasWaited] = [undefined, false]
      for (let failures = 1; isFinished === undefined; failures++) {
        try {
          const result = /** @type {any} */ (work(value))
          hasWaited ||= Boolean(result?.then)
          if (result?.then) await result
          isFinished = true
        } catch (error) {
          hasWaited = true
          isFinished = await this.judge(error, receipt, failures)
        }
      }
      this.running--
      this.jobs.end(job, isFinished)
      if (hasWaited) this.startWaiting()
    }
    this.running++
    Object.defineProperty(run, 'name', { value: job.name })() // close() finds it in the stack
  }

  /**
   * Whether a call that has thrown counts as finished; undefined if it is to be repeated.
   * @param {unknown} error
   * @param {Receipt} receipt
   * @param {number} failures
   */
  async judge(error, receipt, failures) {
    const { jobs } = this
    if (receipt.isOrdered) return (await receipt.terms.pause(error, failures)) ? undefined : false
    const isInterrupted = error instanceof ClosedError && jobs.isClosing && receipt.terms.isStored
    if (!isInterrupted) reportError(error)
    return !jobs.isClosing
  }

  /** The application has stopped listening. */
  dropWaiting() {
    this.backlog.giveUp()
    this.advanced()
  }
}
