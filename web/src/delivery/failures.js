/** Undelivered events, collected for the next flush() of a peer, a room or the network. */

import { DeliveryError, StalledError } from '../base/errors.js'

const LISTED_MAX = 4096
const LISTED_BYTES_MAX = 16_000_000

/**
 * An event that no receiver has confirmed. It may still have arrived.
 * @typedef {object} Undelivered
 * @property {string} event
 * @property {Uint8Array} value  the payload
 * @property {string} peerId  '' for a published event
 * @property {string} reason
 * @property {Error} [error]  of a publish: a PathMtuError or a HistoryError
 */

/** @typedef {import('../base/events.js').Emitter<any> & {failures: Failures}} Scope */

let hasWarned = false
/** @type {WeakMap<Undelivered, Failures>} */
const networkOf = new WeakMap() // for the failures that are `unheard` there

/**
 * Fires #undelivered, and fails the next flush(), of each scope. Warns once if nobody listens.
 * @param {Undelivered} undelivered
 * @param {(Scope | undefined)[]} scopes  the last one is the network
 */
export function report(undelivered, ...scopes) {
  const isHeard = scopes.some(scope => scope?.hasListener('#undelivered'))
  if (!isHeard && !undelivered.peerId) scopes.at(-1).failures.addUnheard(undelivered)
  for (const scope of new Set(scopes)) {
    scope?.failures.add(undelivered)
    scope?.handOut('#undelivered', undelivered)
  }
  if (hasWarned || isHeard) return
  hasWarned = true
  console.warn(
    `srpnode: '${undelivered.event}' was not confirmed: ${undelivered.reason}. ` +
      "Listen for '#undelivered' or await flush() to handle this."
  )
}

/**
 * @param {number} count
 * @param {Undelivered[]} listed
 */
function explain(count, listed) {
  const [{ event, reason }] = listed
  const text = `${count} event(s) not confirmed, first '${event}': ${reason}`
  return new DeliveryError(`${text}; error.undelivered lists them`, listed)
}

export class Failures {
  /** @type {Undelivered[]} */
  listed = []
  count = 0
  bytes = 0
  /** @type {Set<{error?: DeliveryError}>} */
  flushes = new Set() // that are waiting
  /** @type {Set<Undelivered>} publishes that neither a listener nor a flush() has reported */
  unheard = new Set()

  /** @param {Undelivered} undelivered */
  addUnheard(undelivered) {
    const isFull = this.unheard.size >= LISTED_MAX || this.bytes > LISTED_BYTES_MAX
    if (isFull && this.unheard.size) return
    this.unheard.add(undelivered)
    networkOf.set(undelivered, this)
  }

  /** Ends a close(). Throws DeliveryError. */
  checkUnheard() {
    if (this.unheard.size) throw explain(this.unheard.size, [...this.unheard])
  }

  /** @param {Undelivered} undelivered */
  add(undelivered) {
    this.count++
    this.bytes += undelivered.value.length
    if (this.count <= LISTED_MAX && this.bytes <= LISTED_BYTES_MAX) this.listed.push(undelivered)
  }

  /**
   * Runs a flush(). Throws StalledError, or DeliveryError, which concurrent flushes throw too.
   * @param {Promise<boolean>} settling  true once no event is in transit
   * @param {() => string} [explainStall]
   */
  async check(settling, explainStall) {
    const flush = { error: undefined }
    this.flushes.add(flush)
    let isSettled
    try {
      isSettled = await settling
    } finally {
      this.flushes.delete(flush)
    }
    const { count, listed } = this
    Object.assign(this, { listed: [], count: 0, bytes: 0 })
    for (const each of listed) networkOf.get(each)?.unheard.delete(each)
    if (count) {
      flush.error = explain(count, listed)
      for (const other of this.flushes) other.error ??= flush.error
    }
    if (flush.error) throw flush.error
    if (!isSettled) {
      const reason = explainStall?.() ?? 'check the connection'
      throw new StalledError(`events are still unconfirmed: ${reason}. Then flush again`)
    }
  }
}
