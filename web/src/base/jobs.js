/**
 * The rule for when a published event is finished, and the work of listeners on events.
 *
 *   1. An event is finished when each listener that got it has succeeded: a callback has returned,
 *      or a loop has asked for the next event. A listener that calls close() has succeeded too,
 *      unless it then fails (closers.js). An event without a listener is finished at once.
 *   2. Every other event stays unfinished, and comes again: after a restart, or in an ordered room
 *      at once. The events that wait for a loop go to the next listener (vacancies.js).
 *   3. So that no event blocks a room, the client passes an unfinished event once the application
 *      has outlived the failure. It reports and counts each such event. It passes
 *        - an event whose callback has thrown, except in an ordered room;
 *        - the event in hand of a loop that was left, because `break` looks like an exception;
 *        - waiting events for which no listener returns;
 *        - an event that keeps crashing the application while later ones succeed (suspects.js).
 *   4. A passed event counts as finished, except in an inbox: erase() never removes such a letter.
 *
 * docs/reference/history.md states the same rule, and
 * tests/policy/finishing.json holds Python to it.
 *
 * A job is the work of one listener on one event. It ends with an outcome (receipt.js):
 *
 *   RUNNING --returns, asks again, or calls close()--------------> SUCCEEDED
 *     |  |----a callback throws--> IN DOUBT --outlived-----------> PASSED
 *     |  '----the loop is left---> IN DOUBT --outlived-----------> DOUBTFUL
 *     '-------------------------------'-------crashed or cut off--> INTERRUPTED
 *
 * Invariants: each share of a receipt is settled at most once, and a receipt has the worst outcome
 * of its shares. Nothing is saved before that, so a kill at any moment only repeats events.
 */

import { Clock } from './clock.js'
import { currentJob, findCallers, hasAsyncContext } from './context.js'
import { INTERRUPTED, PASSED, SUCCEEDED } from './receipt.js'
import { warnOnce } from './warn.js'

const SLOW_MS = 5000 // for one event, before close() names its listener in a warning
const BLIND_MS = 1000 // for one event, if its listener may be waiting for close() unnoticed
const LATE_MS = 5000 // for listeners that end after close() to be recorded

/** @typedef {import('./receipt.js').Receipt} Receipt */

/**
 * A callback or an iterator.
 * @typedef {{label: string, backlog: import('./backlog.js').Backlog}} Source
 */

/**
 * @typedef {object} Doubt
 * @property {number} outcome  if the application outlives the failure
 * @property {() => void} report
 */

/**
 * @typedef {object} Job
 * @property {Receipt} receipt
 * @property {Source} source
 * @property {boolean} [isLoop]
 * @property {boolean} [isBare]  the message came from next(), which may never be called again
 * @property {boolean} [isFirst]  it has the first message of its iterator
 * @property {boolean} [isRead]  the caller of next() has looked at the message
 * @property {boolean} [isCloser]  its listener has called close()
 * @property {boolean} [isGivenUp]  close() has stopped waiting for it, because it may be its caller
 * @property {boolean} [lacksReply]  close() has refused an event of it
 * @property {boolean} [hadExitCode]  when it started
 * @property {number} [waitedMs]  by close()
 * @property {import('./context.js').TaskContext} [context]
 * @property {Doubt} [doubt]
 */

/** @typedef {(isDone: () => boolean, timeoutMs: number) => Promise<boolean>} Until */

/** The jobs of one network. */
export class Jobs {
  /** @type {Set<Job>} */
  running = new Set()
  /** @type {Clock} set by the network */
  clock = null
  scheduled = 0 // callbacks that start in a later microtask
  abandoned = 0 // events that waited for a loop which was left while close() waited
  isClosing = false // so a failure may only mean that a database has closed first
  isCutOff = false // no further event starts if it can come again
  searches = 0 // for a caller of close(), which decide whether further events start
  lastSearch = Promise.resolve()
  /** @type {Set<{schedule: () => void}>} */
  paused = new Set() // callbacks that wait for those searches
  /** @type {import('./closers.js').Closers | null} */
  closers = null // not in a page, which outlives the failure of a listener
  /** Whether the application has set a failure as its exit status. */
  hasExitCode = () => false
  changed = () => {}
  /** Shortens the wait for late jobs, because another network needs the state. */
  hurry = () => {}
  countPassed = () => {}
  /** Gives an exception time to end the application after close(). */
  awaitCrash = (/** @type {() => void} */ outlived) => void setTimeout(outlived)

  /** @param {Job} job */
  start(job) {
    job.hadExitCode = this.hasExitCode()
    this.running.add(job)
    return job
  }

  /** @param {Job} job  whose callback has returned, or whose loop asks again */
  succeed(job) {
    if (!job.isCloser) return this.end(job, job.lacksReply ? INTERRUPTED : SUCCEEDED)
    this.#endCloser(job)
    this.#checkExitCode(job)
    this.closers?.noteReturn(job)
  }

  /** @param {Job} job  whose loop was left */
  noteLeft(job) {
    this.#checkExitCode(job)
    this.closers?.noteLeft(job, this.awaitCrash)
  }

  /** @param {Job} job */
  #checkExitCode(job) {
    if (this.hasExitCode() && !job.hadExitCode) this.closers?.noteFailure(job)
  }

  /** @param {Job} job */
  #endCloser(job) {
    if (this.running.has(job)) this.closers?.add(job)
    this.end(job, SUCCEEDED)
  }

  /**
   * Does nothing if the job has ended before.
   * @param {Job} job
   * @param {number} outcome
   */
  end(job, outcome) {
    if (!this.running.delete(job)) return
    job.receipt.settle(outcome)
    this.changed()
  }

  /** @param {Job} job  whose failure ends the application */
  crash(job) {
    this.closers?.noteFailure(job)
    if (this.running.has(job)) job.receipt.terms.crashed?.()
    this.end(job, INTERRUPTED)
  }

  /**
   * The job may have failed. The application has `waitMs` to crash.
   * @param {Job} job
   * @param {Doubt} doubt
   * @param {number} waitMs
   */
  doubt(job, doubt, waitMs) {
    job.doubt = doubt
    job.receipt.hasFailed = true
    this.clock.after(waitMs, () => this.isClosing || this.outlive(job))
    this.changed()
  }

  /** @param {Job} job  in doubt */
  outlive(job) {
    if (!this.running.has(job)) return
    // A handler of uncaught errors that closes the network ends the application.
    if (job.isCloser && job.doubt.outcome === PASSED) return this.crash(job)
    // A loop that was left before close() may have caught an error.
    if (!job.isCloser || !job.isBare) job.doubt.report()
    this.end(job, job.doubt.outcome)
  }

  outliveAll() {
    for (const job of this.running) if (job.doubt) this.outlive(job)
  }

  /**
   * Whether a message is left for the next start.
   * @param {Receipt | undefined} receipt
   */
  withholds(receipt) {
    return this.isCutOff && Boolean(receipt?.terms.isRepeatable || receipt?.isOrdered)
  }

  /** Whether a listener other than the callers of close() has an event. */
  get hasWork() {
    return this.scheduled > 0 || this.working.length > 0
  }

  get working() {
    return [...this.running].filter(isWorking)
  }

  get hasRunningCallback() {
    return [...this.running].some(job => !job.isLoop && !job.doubt && job.receipt.terms.isStored)
  }

  /** For each call of close(). */
  noteClose() {
    this.isClosing = true
    const caller = currentJob()
    if (this.running.has(caller)) this.#noteCallers([caller])
    else this.lastSearch = this.#searchCaller()
  }

  async #searchCaller() {
    const finding = findCallers([...this.running])
    if (!finding) return
    this.searches++
    this.#noteCallers(await finding)
    this.searches--
    for (const callback of this.paused) callback.schedule()
    this.paused.clear()
    this.changed()
  }

  /** @param {Job[]} jobs  one of them has called close() */
  #noteCallers(jobs) {
    if (!jobs.length) return
    if (jobs.length === 1) jobs[0].isCloser = true
    else for (const job of jobs) job.context = undefined
    this.isCutOff = true
    this.changed()
  }

  /**
   * The process ends now. A listener that exits with 0 is like one that calls close().
   * @param {number} status
   */
  noteExit(status) {
    const isFailure = Boolean(status)
    this.noteClose()
    for (const job of this.running) {
      if (!job.doubt && !job.isCloser) continue
      if (isFailure) this.crash(job)
      else if (job.doubt) this.outlive(job)
      else this.end(job, SUCCEEDED)
    }
    if (isFailure) this.closers?.noteFailedExit(currentJob(), status)
  }

  /**
   * Lets the listeners work through their waiting events. It never waits for the caller of close(),
   * and only briefly for a job that it cannot tell from that caller.
   * @param {Until} until
   * @param {number} timeoutMs
   */
  async drain(until, timeoutMs) {
    const endMs = this.clock.now() + timeoutMs
    const patienceMs = hasAsyncContext() ? SLOW_MS : BLIND_MS
    /** @type {Set<Job>} */
    const ignored = new Set()
    const isAwaited = (/** @type {Job} */ job) =>
      isWorking(job) && !job.isGivenUp && !ignored.has(job)
    const isIdle = () => {
      for (const job of this.running) if (isAwaited(job)) return false
      return !this.scheduled && !this.searches
    }
    if ([...this.running].some(job => job.isBare)) await until(() => false, 0)
    else await null // a loop whose event has just come takes it
    for (const job of this.running) if (job.isBare && !job.isRead) ignored.add(job)

    let hasWarned = false
    for (;;) {
      const before = [...this.running]
      const waitMs = Math.max(0, Math.min(patienceMs, endMs - this.clock.now()))
      if ((await until(isIdle, waitMs)) || waitMs < patienceMs) break
      const slow = before.filter(job => this.running.has(job) && isAwaited(job))
      for (const job of slow) if (job.isBare && !job.receipt.isOrdered) ignored.add(job)
      for (const job of slow) job.waitedMs = (job.waitedMs ?? 0) + waitMs
      this.#giveUpUnknown(slow.filter(isAwaited))
      const stuck = slow.find(job => isAwaited(job) && job.waitedMs >= SLOW_MS)
      if (stuck && !hasWarned) warnOfSlow(stuck, timeoutMs)
      hasWarned ||= Boolean(stuck)
    }

    if (this.searches) await this.lastSearch // after a short timeout
    this.#giveUpUnknown([...this.running].filter(isAwaited))
    const cutOff = [...this.running].filter(isAwaited)
    if (cutOff.length) this.isCutOff = true
    reportCutOff(cutOff, this.abandoned)
    for (const job of this.running) {
      if (job.isCloser && !job.doubt) this.#endCloser(job)
      else if (ignored.has(job) && !job.doubt) this.#endBare(job)
    }
  }

  /** @param {Job[]} jobs  that close() waits for */
  #giveUpUnknown(jobs) {
    const unknown = jobs.filter(job => !hasAsyncContext() && !job.context)
    for (const job of unknown) job.isGivenUp = true
    if (unknown.length) this.isCutOff = true
    for (const source of new Set(unknown.map(job => job.source))) warnOfUnknown(source)
  }

  get hasLateJobs() {
    return [...this.running].some(({ receipt }) => receipt.terms.isStored)
  }

  /**
   * After close(): waits for the jobs that a state must still record. Those that close() has given
   * up get the rest of its timeout here.
   * @param {number} leftMs
   */
  async waitForLateJobs(leftMs) {
    if (this.hasLateJobs) {
      const listGivenUp = () => [...this.running].filter(job => job.isGivenUp && isWorking(job))
      await this.#waitUntilRecorded(listGivenUp().length ? Math.max(LATE_MS, leftMs) : LATE_MS)
      reportCutOff(listGivenUp())
    }
    this.outliveAll()
  }

  /** @param {number} waitMs  for jobs that are still working */
  async #waitUntilRecorded(waitMs) {
    const timers = new Clock()
    await new Promise(resolve => {
      if ([...this.running].some(isWorking)) {
        timers.after(waitMs, () => resolve(null))
        this.hurry = () => timers.after(LATE_MS, () => resolve(null))
      }
      let isCrashAwaited = false
      this.changed = () => {
        if (!this.hasLateJobs) return resolve(null)
        if (isCrashAwaited || ![...this.running].some(job => job.doubt)) return
        isCrashAwaited = true
        this.awaitCrash(() => {
          this.outliveAll()
          isCrashAwaited = false
        })
      }
      this.changed()
    })
    timers.stop()
  }

  /**
   * The caller of next() has not asked again. If that was its only event, the application takes one
   * event in each run, and must advance.
   * @param {Job} job
   */
  #endBare(job) {
    if (job.receipt.terms.isRepeatable && job.isRead) {
      if (!job.isFirst) return
      warnOnce('the only event from next() counts as read: use `for await` to have it repeated')
    }
    this.end(job, SUCCEEDED)
  }
}

/** @param {Job} job */
const isWorking = job => !job.isCloser && !job.doubt

/**
 * @param {Job} job
 * @param {number} timeoutMs
 */
function warnOfSlow({ source }, timeoutMs) {
  const limit = Number.isFinite(timeoutMs) ? `a ${timeoutMs / 1000} s` : 'no'
  const problem = `close() has waited ${SLOW_MS / 1000} s for ${source.label}`
  console.warn(`srpnode: ${problem}, and has ${limit} timeout: end it, or pass a timeout`)
}

/** @param {Source} source */
function warnOfUnknown({ label }) {
  const problem = `close() stops waiting for ${label}, because that may be its caller`
  console.warn(`srpnode: ${problem}: if it is not, let it end before you close`)
}

/**
 * @param {Job[]} jobs
 * @param {number} abandoned  further events
 */
function reportCutOff(jobs, abandoned = 0) {
  let count = abandoned + jobs.length
  for (const source of new Set(jobs.map(job => job.source))) count += source.backlog.size
  if (!count) return
  const remedy = 'give close() more time. Those from history come again at the next start'
  console.warn(`srpnode: closed with ${count} unfinished event(s): ${remedy}`)
}
