/** Finds out when all listeners have finished with a message. */

/**
 * @typedef {object} Terms
 * @property {boolean} [hasLog]  the log can wait, so the number of running callbacks is limited
 * @property {boolean} [isStored]  a state records it when it is finished
 * @property {boolean} [isRepeatable]  it comes again after a restart unless it is finished
 * @property {(error: unknown, failures: number) => Promise<unknown>} [pause]  ordered rooms: waits
 *   before a callback that has thrown is called again
 */

export class Receipt {
  unsettled = 1 // the listeners, and the code that hands the message out
  isFinished = true
  /** @type {((isFinished: boolean) => void)[]} */
  watchers = []

  /** @param {Terms} [terms] */
  constructor(terms = {}) {
    this.terms = terms
  }

  get isOrdered() {
    return Boolean(this.terms.pause)
  }

  /** One more listener has to call settle(). */
  share() {
    this.unsettled++
    return this
  }

  /** @param {boolean} isFinished  false: the listener gives the message up */
  settle(isFinished) {
    this.isFinished &&= isFinished
    if (--this.unsettled) return
    for (const watcher of this.watchers.splice(0)) watcher(this.isFinished)
  }

  /** @param {(isFinished: boolean) => void} watcher */
  watch(watcher) {
    if (this.unsettled) this.watchers.push(watcher)
    else watcher(this.isFinished)
  }
}
