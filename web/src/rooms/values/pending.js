/**
 * With `localFirst`, a listener sees the client's unconfirmed changes on top of the last version.
 *
 * Invariants:
 *   - While a write may be stored, a version from the server may or may not include it. So that
 *     write stands in for the version until its outcome is known, and no change shows twice.
 *   - A confirmed write is the listener's version before its changes stop being pending, and a
 *     change that was shown stays during an outage. So only a failure takes one back.
 */

import { isEqual, toHex } from '../../base/bytes.js'
import { encode } from '../data.js'
import { DELETED, toData, toVersion } from './layout.js'

/** @import { Call } from './change.js' */
/** @import { ValueOf } from './schema.js' */

/** @internal */
export class PendingView {
  /** @type {(version: ValueOf | null) => void} */
  show = () => {}
  /** @type {{version: ValueOf, payload: Uint8Array} | null | undefined} undefined at first */
  #base
  /** @type {WeakSet<Call>} */
  #shownCalls = new WeakSet()
  /** @type {{payload: Uint8Array, synced: boolean} | null} the listener's version, if pending */
  #shown = null
  #hasNewBase = false
  #isScheduled = false
  #queue
  #author

  /**
   * @param {import('./queue.js').CallQueue} queue
   * @param {Uint8Array} publicKey  ours
   */
  constructor(queue, publicKey) {
    this.#queue = queue
    this.#author = toHex(publicKey)
    queue.watchers.add(this.#schedule)
    queue.register.log.watchers.add(this.#schedule)
  }

  /** @param {ValueOf | null} version  from the server or the local copy */
  setBase(version) {
    this.#base = version && { version, payload: encode(version.data) }
    this.#hasNewBase = true
    this.#schedule()
  }

  close() {
    this.#base = undefined
    this.#queue.watchers.delete(this.#schedule)
    this.#queue.register.log.watchers.delete(this.#schedule)
  }

  #schedule = () => {
    if (!this.#isScheduled) queueMicrotask(() => this.#update())
    this.#isScheduled = true
  }

  #update() {
    this.#isScheduled = false
    if (this.#base === undefined) return
    const base = this.#base
    const synced = base?.version.synced ?? true
    const payload = this.#applyChanges()
    if (!payload) {
      const isDue = this.#shown || this.#hasNewBase
      if (isDue) this.show(base && toVersion(base.version, base.payload, { synced }))
      this.#shown = null
      this.#hasNewBase = false
      return
    }
    const isShown = this.#shown?.synced === synced && isEqual(payload, this.#shown.payload)
    if (isShown || !payload.length) return // null must come from the server, also for a deletion
    const { clock, register } = this.#queue
    const origin = { name: register.name, author: this.#author, time: new Date(clock.time()) }
    this.#shown = { payload, synced }
    this.show(toVersion(origin, payload, { pending: true, synced }))
  }

  /** The payload after all visible changes, or null if they leave the version as it is. */
  #applyChanges() {
    const { calls, register, sent } = this.#queue
    let payload = sent?.payload ?? null
    const readData = () => toData(payload ?? this.#base?.payload ?? DELETED)
    for (const call of calls) {
      if (register.log.connection) this.#shownCalls.add(call)
      const isLeft = this.#shownCalls.has(call) && !sent?.merged.has(call)
      if (isLeft) payload = call.preview(readData) ?? payload
    }
    return payload
  }
}
