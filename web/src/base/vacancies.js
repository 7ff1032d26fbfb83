/**
 * Keeps the place of a listener that has left a room with history, for the next listener.
 *
 * A listener that leaves while it is behind opens a vacancy. It is behind while its room catches
 * up, or while it works through waiting events. The vacancy takes its waiting events, and all later
 * ones.
 *
 *   OPEN --a listener for its name is added--> that listener gets the events
 *     |----RETURN_MS without one-------------> they are passed and reported
 *     '----the room is left or closed--------> they stay unfinished
 *
 * After a loop that was not behind, the next listener waits for a new event. Such a loop opens a
 * live vacancy, which only lets us report the events that nobody got. Once a listener is added,
 * they move to a vacancy that takes nothing more, and that no listener gets.
 *
 * Invariants: a vacancy delays reading by at most RETURN_MS, except in an ordered room without any
 * listener, which waits. The vacancy of a callback that off() has removed never delays reading, and
 * is passed when the room ends, so that the saved cursor moves on.
 */

import { Backlog } from './backlog.js'
import { DOUBTFUL, INTERRUPTED, PASSED, USE_CONSUME } from './receipt.js'

const RETURN_MS = 50_000 // below the default timeout of once() and erase(), which await #synced
const PAUSE_MS = 2000 // a catch-up waits so long for a loop, so #synced follows a quick restart
const BLOCKING_MS = 1000 // for the event of a left loop, if others wait for it in an ordered room
const FULL = { events: 8192, bytes: 32_000_000 } // reading then waits

/** @typedef {import('./receipt.js').Receipt} Receipt */
/** @typedef {import('./jobs.js').Job} Job */
/** @typedef {import('./iterator.js').EventIterator<any>} Loop */

/**
 * @typedef {object} Vacancy
 * @property {string} event  '' for the vacancy of the loops that were not behind
 * @property {Backlog} backlog
 * @property {boolean} isDismissed
 * @property {boolean} isPausing
 * @property {boolean} isLive
 */

/**
 * @typedef {Pick<import('../subcluster.js').Subcluster, 'jobs' | 'ordered' | 'isClosed' |
 *   'hasHistory' | 'isCatchingUp' | 'listenedNames' | 'notifyWaiting' | 'warnOfEvents'>} Audience
 */

/** @param {string} event */
export const carriesMessages = event => event === '#message' || !event.startsWith('#')

/** @param {string} cursor */
export const describeCursor = cursor =>
  cursor ? `the cursor ${cursor}` : 'an event that is not yet in history'

/** @param {Vacancy} vacancy */
const isFull = ({ backlog }) => backlog.size >= FULL.events || backlog.bytes >= FULL.bytes

/** The vacancies of one room. */
export class Vacancies {
  /** @type {Set<Vacancy>} */
  open = new Set() // oldest first
  /** @type {Map<Job, string>} */
  left = new Map() // the events in hand of loops that were left, with the names of those loops
  hasLoggedLiveDoubt = false

  /** @param {Audience} room */
  constructor(room) {
    this.room = room
  }

  /** Whether reading must wait. */
  get isWaiting() {
    for (const vacancy of this.open) {
      const isPaused = vacancy.isPausing && this.room.isCatchingUp
      if (vacancy.event && (isPaused || isFull(vacancy))) return true
    }
    return false
  }

  // --- listeners come and go ---

  /**
   * A new listener shows that the application has outlived the loop that it replaces.
   * @param {string} event
   * @param {{inherit: (backlog: Backlog) => void}} listener
   */
  admit(event, listener) {
    const { jobs, ordered } = this.room
    for (const [job, name] of this.left) {
      if (name === event || (ordered && carriesMessages(event))) jobs.outlive(job)
      if (!jobs.running.has(job)) this.left.delete(job)
    }
    const vacancy = this.#find(event)
    if (!vacancy) return
    this.open.delete(vacancy)
    if (vacancy.isLive) this.#keepUnclaimed(vacancy.backlog)
    else listener.inherit(vacancy.backlog)
  }

  /** @param {string} event  of a callback that off() has removed */
  dismiss(event) {
    if (!this.#isFor(event) || !this.room.isCatchingUp || this.room.ordered) return
    this.#add(event, new Backlog()).isDismissed = true
  }

  /**
   * @param {string} event
   * @param {Backlog} backlog  what once() has inherited and not taken
   */
  leaveOnce(event, backlog) {
    if (!this.#isFor(event) || this.room.ordered) backlog.settleAll(INTERRUPTED)
    else if (backlog.size || this.room.isCatchingUp) this.#add(event, backlog)
  }

  /**
   * @param {Loop} loop
   * @param {Job[]} inHand
   */
  leaveLoop(loop, inHand) {
    const { backlog, event } = loop
    const { isCatchingUp, jobs, ordered } = this.room
    for (const job of inHand) this.#doubt(loop, job)
    if (jobs.isClosing && !jobs.isCutOff) {
      jobs.abandoned += backlog.items.filter(each => each.receipt?.terms.hasLog).length
    }
    if (!this.#isFor(event)) return backlog.settleAll(INTERRUPTED)
    const isWorkingThrough = backlog.size > 0 && (loop.hasBacklog || loop.taken > 1)
    if (isWorkingThrough || ordered || isCatchingUp) this.#pause(this.#add(event, backlog))
    else if (loop.taken && this.#isUnattended(event)) this.#add(event, backlog).isLive = true
    else this.#keepUnclaimed(backlog)
  }

  /**
   * @param {Loop} loop
   * @param {Job} job
   */
  #doubt(loop, job) {
    const { jobs, listenedNames, ordered } = this.room
    const { hasLog, isStored } = job.receipt.terms
    if (!hasLog && !isStored) return jobs.end(job, DOUBTFUL)
    const isBlocking = ordered && listenedNames.some(name => name !== loop.event)
    const report = () => this.#reportDoubt(loop, job.receipt)
    jobs.doubt(job, { outcome: DOUBTFUL, report }, isBlocking ? BLOCKING_MS : RETURN_MS)
    this.left.set(job, loop.event)
  }

  // --- the room ---

  /**
   * @param {string} event
   * @param {unknown} value
   * @param {Receipt} receipt
   */
  put(event, value, receipt) {
    if (!receipt.terms.hasLog) return
    for (const vacancy of this.open) {
      if (vacancy.event !== event) continue
      vacancy.backlog.push(value, receipt.share())
      // The host page of a frame does not wait for a full vacancy.
      const isWaitedFor = !vacancy.isDismissed && !vacancy.isLive
      if (isWaitedFor ? vacancy.backlog.isFull : isFull(vacancy)) this.#pass(vacancy)
    }
  }

  /** A listener that has missed nothing by the end of the catch-up is no longer behind. */
  noteSynced() {
    for (const vacancy of this.open) if (!vacancy.backlog.size) this.open.delete(vacancy)
  }

  passDismissed() {
    for (const vacancy of this.open) if (vacancy.isDismissed) this.#pass(vacancy)
  }

  close() {
    const { jobs } = this.room
    this.passDismissed()
    for (const { backlog } of this.open) backlog.settleAll(INTERRUPTED)
    this.open.clear()
    // An application that joins again must not get these events twice.
    for (const job of this.left.keys())
      jobs.clock.after(0, () => jobs.isClosing || jobs.outlive(job))
    this.left.clear()
  }

  // --- vacancies ---

  /** @param {string} event */
  #isFor(event) {
    const { hasHistory, isClosed } = this.room
    return hasHistory !== false && !isClosed && carriesMessages(event)
  }

  /** @param {string} event */
  #isUnattended(event) {
    return !this.room.listenedNames.includes(event) && !this.#find(event)
  }

  /** @param {string} event */
  #find(event) {
    return [...this.open].find(each => each.event === event)
  }

  /**
   * @param {string} event
   * @param {Backlog} waiting
   */
  #add(event, waiting) {
    const vacancy = {
      event,
      backlog: new Backlog(),
      isDismissed: false,
      isPausing: false,
      isLive: false
    }
    vacancy.backlog.takeOver(waiting)
    this.open.add(vacancy)
    this.#expireLater(vacancy)
    return vacancy
  }

  /** @param {Backlog} waiting */
  #keepUnclaimed(waiting) {
    if (!waiting.size) return
    const vacancy = this.#find('') ?? this.#add('', new Backlog())
    vacancy.backlog.takeOver(waiting)
    if (isFull(vacancy)) this.#pass(vacancy)
  }

  /** @param {Vacancy} vacancy */
  #pause(vacancy) {
    vacancy.isPausing = true
    this.room.jobs.clock.after(PAUSE_MS, () => {
      vacancy.isPausing = false
      this.room.notifyWaiting()
    })
  }

  /** @param {Vacancy} vacancy */
  #expireLater(vacancy) {
    const { room } = this
    room.jobs.clock.after(RETURN_MS, () => {
      if (!this.open.has(vacancy)) return
      if (room.ordered && !room.listenedNames.length) this.#expireLater(vacancy)
      else this.#pass(vacancy)
    })
  }

  /** @param {Vacancy} vacancy */
  #pass(vacancy) {
    const receipts = vacancy.backlog.items.map(each => each.receipt)
    this.open.delete(vacancy)
    this.#reportUnclaimed(receipts.filter(each => each?.terms.hasLog))
    vacancy.backlog.settleAll(PASSED)
    this.room.notifyWaiting()
  }

  // --- reports ---

  /**
   * An application that waits for each live event with a new loop gets one line on the console.
   * @param {Loop} loop
   * @param {Receipt} receipt
   */
  #reportDoubt(loop, { cursor, isOrdered, terms }) {
    if (!terms.hasLog) return
    const isLive = loop.taken === 1 && !terms.isBacklog && !isOrdered
    const isLogged = !(isLive && this.hasLoggedLiveDoubt)
    this.hasLoggedLiveDoubt ||= isLive
    const text =
      `${loop.label} was left at ${describeCursor(cursor)}, and that event is passed. ` +
      'Live events before the next loop may be too. Catch errors inside the loop, ' +
      `or use a callback or once(). ${USE_CONSUME}`
    this.room.jobs.countPassed()
    this.room.warnOfEvents(text, 'loop_left', [cursor], isLogged)
  }

  /** @param {Receipt[]} receipts */
  #reportUnclaimed(receipts) {
    if (!receipts.length) return
    const cursors = receipts.map(each => each.cursor)
    const text =
      `${cursors.length} event(s) are passed because their listener has not returned, from ` +
      `${describeCursor(cursors[0])} to ${describeCursor(cursors.at(-1))}. ` +
      `Keep a listener to get every event. ${USE_CONSUME}`
    cursors.forEach(() => this.room.jobs.countPassed())
    this.room.warnOfEvents(text, 'no_listener', cursors)
  }
}
