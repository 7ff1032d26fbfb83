/**
 * Limits the transfers that use the server at once: uploads, downloads, or calls on values.
 *
 *   WAITING --a slot is free--> HOLDING --the application is slow--> PAUSED --it goes on--> WAITING
 *
 * Invariants:
 *   - No slot is free while a transfer is WAITING.
 *   - A transfer that was PAUSED comes before those that have not started, as it holds parts.
 */

import { StalledError } from '../base/errors.js'
import { abortable, onExpiry } from './waiting.js'

const PATIENCE_MS = 10 // without it, a thousand transfers of local files would all start at once

/** @typedef {import('./arguments.js').Wait} Wait */
/** @typedef {Set<() => void>} Line  the functions that hand a slot to a WAITING transfer */

/**
 * Waits for the application. The slot passes on meanwhile, once the transfer is not busy.
 * @typedef {<T>(step: T | Promise<T>, isBusy?: () => boolean) => Promise<T>} Pause
 */

/** @internal */
export class Slots {
  #free
  /** @type {Line} */
  #resuming = new Set()
  /** @type {Line} */
  #starting = new Set()

  /**
   * @param {import('./status.js').Server} server
   * @param {number} count
   * @param {() => void} [onWait]  a new transfer has found no free slot
   */
  constructor(server, count, onWait) {
    this.#free = count
    this.onWait = onWait
    this.server = server
    this.network = server.network
  }

  /**
   * @template T
   * @param {Wait} wait
   * @param {(pause: Pause) => Promise<T>} transfer
   */
  async run(wait, transfer) {
    if (!this.#free) this.onWait?.()
    await this.#take(this.#starting, wait)
    let isHolding = true
    const release = () => {
      if (isHolding) this.#passOn()
      isHolding = false
    }
    /** @type {Pause} */
    const pause = async (step, isBusy = () => false) => {
      const cancel = this.#whenIdle(isBusy, release)
      const result = await abortable(Promise.resolve(step), wait.signal).finally(cancel)
      if (!isHolding) await this.#take(this.#resuming, wait)
      isHolding = true
      return result
    }
    return transfer(pause).finally(release)
  }

  /**
   * Returns the function that cancels.
   * @param {() => boolean} isBusy
   * @param {() => void} callback
   */
  #whenIdle(isBusy, callback) {
    const checkLater = () => onExpiry(this.network.clock, { timeoutMs: PATIENCE_MS }, check)
    let cancel = checkLater()
    function check() {
      if (isBusy()) cancel = checkLater()
      else callback()
    }
    return () => cancel()
  }

  /**
   * The timeout of this wait applies only while the client is offline.
   * @param {Line} line
   * @param {Wait} wait
   */
  async #take(line, wait) {
    wait.signal?.throwIfAborted()
    if (this.#free) {
      this.#free--
      return
    }
    let wake
    const grant = () => wake()
    line.add(grant)
    try {
      for (;;) {
        const woken = new Promise(resolve => (wake = resolve))
        await woken.finally(onExpiry(this.network.clock, wait, wake))
        if (!line.has(grant)) return
        wait.signal?.throwIfAborted()
        if (!this.network.log.connection) throw new StalledError(this.server.status.message)
      }
    } finally {
      line.delete(grant)
    }
  }

  #passOn() {
    const line = this.#resuming.size ? this.#resuming : this.#starting
    const [grant] = line
    line.delete(grant)
    if (grant) grant()
    else this.#free++
  }
}
