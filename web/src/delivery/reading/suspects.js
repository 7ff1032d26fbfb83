/**
 * Counts how often an unfinished event has crashed the application, across restarts.
 *
 *   0, 1, 2 crashes --a crash--> SUSPECT (3 or more) --a crash after a success--> PASSED
 *          '------------------------'--it is finished--> forgotten
 *
 * A suspect waits until the later events have had their turn, and is then offered again. It is
 * passed only if it crashes in a run in which another event of its name has succeeded. During an
 * outage of the application's database nothing succeeds, so nothing is passed. A kill is no crash.
 *
 * An ordered room sets nothing aside, and keeps retrying. But a job that takes one event in each
 * run must advance, so a suspect is passed there if its listener fails after close() once more.
 * That does not apply to a worker, which has finished an event without closing.
 *
 * An inbox also marks as PASSED the letters that must neither come again nor be erased.
 */

import { BoundedMap } from '../../base/limits.js'

const KEY = 'suspects'
const CRASHES_MAX = 3
const PASSED = -1
const MARKS_MAX = 1024 // the event of an evicted mark is delivered like any other

export class Suspects {
  /** @type {Map<bigint, number>} */
  marks = new BoundedMap(MARKS_MAX) // the crashes or PASSED, by the event's ID

  /** @param {import('../state/state.js').RoomState} store */
  constructor(store) {
    this.store = store
    for (const [id, mark] of store.get(KEY) ?? []) this.marks.set(BigInt(id), mark)
  }

  /** @param {bigint} id */
  crashes(id) {
    return this.marks.get(id) ?? 0
  }

  /** @param {bigint} id */
  isSuspect(id) {
    return this.crashes(id) >= CRASHES_MAX
  }

  /** @param {bigint} id */
  isPassed(id) {
    return this.crashes(id) === PASSED
  }

  /**
   * @param {bigint} id
   * @param {boolean} haveOthersSucceeded
   */
  noteCrash(id, haveOthersSucceeded) {
    this.marks.set(id, this.markAfterCrash(id, haveOthersSucceeded))
    this.save()
  }

  /**
   * @param {bigint} id
   * @param {boolean} mayPass
   */
  markAfterCrash(id, mayPass) {
    return mayPass && this.isSuspect(id) ? PASSED : this.crashes(id) + 1
  }

  /** @param {Map<bigint, number>} marks  of events that are unfinished again */
  restore(marks) {
    for (const [id, mark] of marks) if (mark) this.marks.set(id, mark)
    this.save()
  }

  /** @param {bigint} id */
  notePassed(id) {
    this.marks.set(id, PASSED)
    this.save()
  }

  /** @param {bigint} id */
  forget(id) {
    if (this.marks.delete(id)) this.save()
  }

  save() {
    const marks = [...this.marks].map(([id, mark]) => [String(id), mark])
    this.store.note(KEY, marks.length ? marks : null)
  }
}
