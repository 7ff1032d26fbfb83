/** Undelivered events, collected for the next flush() of a peer, a room or the network. */

import { DeliveryError, StalledError } from './errors.js'

const LISTED_MAX = 4096
const LISTED_BYTES_MAX = 16_000_000

/**
 * An event that no receiver has confirmed. It may still have arrived.
 * @typedef {object} Undelivered
 * @property {string} event
 * @property {Uint8Array} value  the payload
 * @property {string} peerId  '' for a published event
 * @property {string} reason
 */

let hasWarned = false

/**
 * Fires #undelivered, and fails the next flush(), of each scope. Warns once if nobody listens.
 * @param {Undelivered} undelivered
 * @param {(import('./events.js').Emitter<any> & {failures: Failures} | undefined)[]} scopes
 */
export function report(undelivered, ...scopes) {
  for (const scope of scopes) {
    scope?.failures.add(undelivered)
    scope?.handOut('#undelivered', undelivered)
  }
  if (hasWarned || scopes.some(scope => scope?.callbacks.get('#undelivered')?.size)) return
  hasWarned = true
  console.warn(
    `srpnode: '${undelivered.event}' was not confirmed: ${undelivered.reason}. ` +
      "Listen for '#undelivered' or await flush() to handle this."
  )
}

export class Failures {
  /** @type {Undelivered[]} */
  listed = []
  count = 0
  bytes = 0

  /** @param {Undelivered} undelivered */
  add(undelivered) {
    this.count++
    this.bytes += undelivered.value.length
    if (this.count <= LISTED_MAX && this.bytes <= LISTED_BYTES_MAX) this.listed.push(undelivered)
  }

  /**
   * Ends a flush(). Throws DeliveryError or StalledError.
   * @param {boolean} isSettled  no event is still in transit
   */
  check(isSettled) {
    const { count, listed } = this
    Object.assign(this, new Failures())
    if (count) {
      const [{ event, reason }] = listed
      const text = `${count} event(s) not confirmed, first '${event}': ${reason}`
      throw new DeliveryError(`${text}; error.undelivered lists them`, listed)
    }
    if (!isSettled) {
      throw new StalledError('events are still unconfirmed: check the connection, then flush again')
    }
  }
}
