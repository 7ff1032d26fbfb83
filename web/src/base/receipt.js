/** Collects the outcomes of all listeners for one delivery of a message. See jobs.js. */

// From best to worst.
export const SUCCEEDED = 0
export const DOUBTFUL = 1 // the listener has probably succeeded, so the event must not come again
export const PASSED = 2 // the listener has not succeeded
export const INTERRUPTED = 3

export const USE_CONSUME = 'A worker that must pass no event uses consume() of join()'

/**
 * Takes a success back, once the result is saved.
 * @typedef {(isCrash: boolean) => {save: () => void}} Retract
 */

/**
 * @typedef {object} Terms
 * @property {boolean} [hasLog]  its room has history, which can wait for the listeners
 * @property {boolean} [isStored]  a state records it when it is finished
 * @property {boolean} [isRepeatable]  it comes again after a restart unless it is finished
 * @property {boolean} [isBacklog]  it was read while the room caught up
 * @property {() => void} [crashed]  it has ended the application
 * @property {() => Retract | undefined} [prepareRetraction]  while the event is unfinished
 * @property {(error: unknown, failures: number) => Promise<unknown>} [pause]  ordered rooms: waits
 *   before a callback that has thrown is called again
 */

export class Receipt {
  unsettled = 1 // the listeners, and the code that hands the message out
  outcome = SUCCEEDED
  hasListener = false
  hasFailed = false // at least once, although it may not be settled
  isRetractable = false // a listener has called close(), and may still fail
  isErased = false // so an ordered room stops retrying it
  cursor = '' // until the log has brought the event

  /**
   * @param {Terms} [terms]
   * @param {(receipt: Receipt) => void} [settled]
   */
  constructor(terms = {}, settled = undefined) {
    this.terms = terms
    this.settled = settled
  }

  get isOrdered() {
    return Boolean(this.terms.pause)
  }

  /** One more listener has to call settle(). */
  share() {
    this.unsettled++
    this.hasListener = true
    return this
  }

  /** @param {number} outcome */
  settle(outcome) {
    this.outcome = Math.max(this.outcome, outcome)
    this.unsettled--
    if (this.unsettled) return
    const { settled } = this
    this.settled = undefined // a timer or an async context can keep the receipt for long
    settled?.(this)
  }
}
