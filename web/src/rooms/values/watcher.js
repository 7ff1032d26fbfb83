/**
 * The listener of onValue(). It reads the value, and follows its room from there.
 *
 * It reads again when a page leaves the current record in doubt, after a lost connection, and when
 * a renewal is due. So it also finds a restored version, or none after a purge.
 * It never goes back to an earlier position, unless the server confirms that it was restored.
 */

import { isEqual } from '../../base/bytes.js'
import { HistoryError } from '../../base/errors.js'
import { warnOnce } from '../../base/warn.js'
import { Archive, Tail } from '../../delivery/log/archive.js'
import { isTransient } from '../../delivery/log/connection.js'
import { positionOf } from '../../wire/logwire.js'
import { Listener } from '../listener.js'
import { abortable, onExpiry } from '../waiting.js'
import { DAY_MS } from './register.js'

// Of the retention: spreads the members' renewals, and paces failed ones.
const DELAY_PART_MIN = 0.005
const DELAY_PART_SPREAD = 0.015

/** @import { Listed, Page } from '../../wire/logwire.js' */
/** @import { Reading } from './register.js' */

/** @internal */
export class Watcher {
  /** @type {Reading | undefined} */
  #shown
  #isNull = false
  #stopping = new AbortController()

  /**
   * @param {import('./register.js').Register} register
   * @param {(value: any) => unknown} callback
   * @param {import('../local/value.js').ValueCopy} [copy]  with `localFirst`
   */
  constructor(register, callback, copy) {
    this.copy = copy
    this.register = register
    this.label = `onValue('${register.name}')`
    this.listener = new Listener(callback, this.label)
    this.archive = new Archive(register.log, register.owner)
    this.#run(this.#stopping.signal)
  }

  stop() {
    this.#stopping.abort()
    this.listener.close()
    this.archive.close()
  }

  /** @param {AbortSignal} signal */
  async #run(signal) {
    const kept = this.copy && (await this.copy.load())
    if (kept) this.listener.replace(kept)
    const { register } = this
    const attempt = () => abortable(this.#read(), signal)
    /** @type {import('../../delivery/log/retries.js').RetryOptions} */
    const options = { onOutcome: error => this.#noteOutcome(error), isRepeated: () => true }
    while (!signal.aborted && !register.log.waiters.isClosed) {
      try {
        const reading = await register.repeat(attempt, signal, options)
        options.after = undefined
        this.#show(reading)
        if (reading.renewalInMs <= 0) await register.renew(reading)
        signal.throwIfAborted()
        await this.#follow(reading, signal)
      } catch (error) {
        options.after = error
      }
    }
  }

  /** @param {HistoryError | null} error */
  #noteOutcome(error) {
    if (this.#stopping.signal.aborted) return
    this.register.reads.note(error)
    if (!error || isTransient(error)) return
    warnOnce(`${this.label} keeps trying: ${this.register.explain(error).message}`)
  }

  /** Throws HistoryError for a stale reading. A service of 0.7.0 is certain only of gaps. */
  async #read() {
    const reading = await this.register.readOnce()
    const after = this.#shown?.head
    if (positionOf(reading.head) >= positionOf(after)) return reading
    const { cursor } = await this.archive.page({ op: 'read', after, limit: 1 })
    if (positionOf(cursor) < positionOf(after)) return reading
    throw new HistoryError('the server has sent an outdated version', 'busy')
  }

  /**
   * Returns when it is time to read again.
   * @param {Reading} reading
   * @param {AbortSignal} signal
   */
  async #follow(reading, signal) {
    const delayMs = reading.retentionMs * (DELAY_PART_MIN + DELAY_PART_SPREAD * Math.random())
    const timeoutMs = Math.min(Math.max(reading.renewalInMs, 0) + delayMs, DAY_MS)
    const due = new AbortController()
    const cancel = onExpiry(this.register.log.clock, { timeoutMs, signal }, () => due.abort())
    try {
      const tail = new Tail(this.archive, reading.head)
      for (;;) {
        const page = await abortable(tail.take(), due.signal)
        if (isNextVersion(page, reading.record)) {
          reading = { ...reading, head: page.cursor, record: page.records[0] }
          this.register.note(reading)
          this.#show(reading)
        } else if (page.records.length || page.gap) {
          return
        }
      }
    } catch (error) {
      if (!due.signal.aborted) throw error
    } finally {
      cancel()
    }
  }

  /**
   * A renewal has the same bytes, and calls nobody.
   * @param {Reading} reading
   */
  #show(reading) {
    this.copy?.save(reading)
    const isKnown = this.#shown && hasSameBytes(this.#shown.record, reading.record)
    this.#shown = reading
    if (isKnown) return
    try {
      const value = this.register.open(reading)
      if (value || !this.#isNull) this.listener.replace(value)
      this.#isNull = !value
    } catch (error) {
      console.error('%s', `srpnode: ${this.label} skips a version: ${error.message}`)
    }
  }
}

/** @type {(a?: Listed, b?: Listed) => boolean} */
const hasSameBytes = (a, b) =>
  a?.bytes && b?.bytes ? isEqual(a.bytes, b.bytes) : a?.bytes === b?.bytes

/**
 * The first readable version needs a reading, which plans its renewal.
 * @param {Page} page
 * @param {Listed} [known]
 */
function isNextVersion({ more, records }, known) {
  if (!known?.bytes || more || records.length !== 1) return false
  return records[0].committedMs >= known.committedMs
}
