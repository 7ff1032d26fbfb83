/**
 * A callback of the application, with the messages that wait for it.
 *
 * In a room with history, the number of running calls is limited. They may wait for a later event,
 * as in a batch, so the limit grows while none of them ends, and returns when the callback is idle.
 */

import { Backlog } from './backlog.js'
import { follow, queueStart, runAs } from './context.js'
import { ClosedError } from './errors.js'
import { INTERRUPTED, PASSED, USE_CONSUME } from './receipt.js'
import { warnOnce } from './warn.js'

const RUNNING_MAX = 256 // as long as some of them end
const STALL_MS = 1000 // without any end, the limit doubles; so does this time
const STALLED_MAX = 65_536
const STALLED_BYTES_MAX = 256_000_000 // of running messages, beyond which the limit stops growing
const CRASH_MS = 5000 // for an uncaught error to end the process, also through a handler

/** @typedef {import('./receipt.js').Receipt} Receipt */
/** @typedef {import('./jobs.js').Job} Job */

/** An error in a program's callback is the program's, and does not disturb the peer. */
const reportError = (/** @type {unknown} */ error) =>
  setTimeout(() => {
    throw error
  })

export class Callback {
  backlog = new Backlog()
  running = 0
  runningBytes = 0
  limit = RUNNING_MAX
  endedMs = 0 // when a call last ended, or calls began to wait
  isWatching = false

  /**
   * @param {string} event
   * @param {(value: any) => unknown} work
   * @param {import('./jobs.js').Jobs} jobs
   * @param {() => void} advanced  a message has left the backlog
   */
  constructor(event, work, jobs, advanced) {
    this.event = event
    this.work = work
    this.jobs = jobs
    this.advanced = advanced
  }

  get label() {
    return `the callback ${this.work.name || '(anonymous)'} for '${this.event}'`
  }

  /**
   * @param {unknown} value
   * @param {Receipt} [receipt]  none for a built-in event, which is no job
   */
  put(value, receipt) {
    const { work } = this
    if (receipt) return this.schedule(() => this.backlog.push(value, receipt))
    queueStart(this, () => runAs(undefined, async () => work(value)).catch(reportError))
  }

  /** @param {Backlog} backlog  the events that an earlier listener has left */
  inherit(backlog) {
    this.backlog.takeOver(backlog)
    this.schedule()
  }

  schedule(prepare = () => {}) {
    this.jobs.scheduled++
    queueStart(this, () => {
      prepare()
      this.startWaiting()
      this.jobs.scheduled--
      this.jobs.changed()
    })
  }

  startWaiting() {
    const { backlog, jobs } = this
    if (backlog.size && jobs.searches) return void jobs.paused.add(this)
    while (backlog.size && (this.running < this.limit || !backlog.first.receipt.terms.hasLog)) {
      const { value, receipt } = backlog.shift()
      if (jobs.withholds(receipt)) receipt.settle(INTERRUPTED)
      else this.start(value, receipt)
      this.advanced()
    }
    if (!backlog.size && !this.running) this.limit = RUNNING_MAX
    if (!backlog.size || this.isWatching) return
    this.isWatching = true
    this.endedMs = jobs.clock.now()
    this.watchForStall()
  }

  watchForStall() {
    const { clock } = this.jobs
    const leftMs = this.endedMs + (STALL_MS * this.limit) / RUNNING_MAX - clock.now()
    if (this.backlog.size && leftMs >= 1) return clock.after(leftMs, () => this.watchForStall())
    this.isWatching = false
    if (!this.backlog.size) return
    if (this.limit >= STALLED_MAX || this.runningBytes >= STALLED_BYTES_MAX) {
      return warnOnce(`none of the callbacks for '${this.event}' ends: give them a timeout`)
    }
    this.limit *= 2
    this.schedule()
  }

  /**
   * @param {Uint8Array} message
   * @param {Receipt} receipt
   */
  start(message, receipt) {
    const job = this.jobs.start({ receipt, source: this })
    runAs(job, () => this.run(message, job))
    if (this.jobs.running.has(job)) follow(job)
  }

  /**
   * @param {Uint8Array} message
   * @param {Job} job
   */
  async run(message, job) {
    const { jobs, work } = this
    const sizeBytes = message.length
    let hasWaited = false
    this.running++
    this.runningBytes += sizeBytes
    for (let failures = 1; ; failures++) {
      try {
        const result = /** @type {any} */ (work(message))
        hasWaited ||= Boolean(result?.then)
        if (result?.then) await result
        jobs.succeed(job)
      } catch (error) {
        job.receipt.hasFailed = true
        if (!(error instanceof ClosedError)) jobs.closers?.noteFailure(job)
        hasWaited ||= job.receipt.isOrdered
        if (!job.receipt.isOrdered) this.fail(job, error)
        else if (!(await job.receipt.terms.pause(error, failures))) jobs.end(job, INTERRUPTED)
        else if (job.receipt.isErased) jobs.end(job, PASSED)
        else continue
      }
      break
    }
    this.running--
    this.runningBytes -= sizeBytes
    if (this.isWatching) this.endedMs = jobs.clock.now()
    if (!hasWaited) return // its caller starts the next one
    if (this.backlog.size) this.schedule()
    else this.startWaiting()
  }

  /**
   * @param {Job} job
   * @param {unknown} error
   */
  fail(job, error) {
    const { jobs } = this
    const { hasLog, isStored } = job.receipt.terms
    if (jobs.isClosing && isStored && error instanceof ClosedError) {
      return jobs.end(job, INTERRUPTED)
    }
    reportError(error)
    if (jobs.isClosing) return jobs.crash(job)
    const report = () => {
      jobs.countPassed()
      if (hasLog) warnOnce(`${this.label} failed, and its event is passed. ${USE_CONSUME}`)
    }
    if (isStored) return jobs.doubt(job, { outcome: PASSED, report }, CRASH_MS)
    if (hasLog) jobs.countPassed()
    jobs.end(job, PASSED)
  }
}
