/**
 * The waiting calls on one value. Each attempt reads it, applies them in order, and writes once.
 *
 * Invariants:
 *   - A request names the record that it replaces, so a repeat can never overwrite a later version.
 *   - A change runs again only when no request with it can have been stored. So it applies once.
 *   - A call's outcome is that of its function's last run. After a preview, it must run again.
 *   - A request is sent only while all of its changes are wanted, unless it may be stored already.
 *   - A call that stores nothing ends on a read that began after the call, or else with the write
 *     of the changes before it, whose success proves that their version was current.
 */

import { HistoryError, NetworkError } from '../../base/errors.js'
import { DAILY_LIMIT } from '../errors.js'
import { abortable } from '../waiting.js'
import { toData, toVersion } from './layout.js'
import { mayPassSoon } from './register.js'

const LOST_RESPONSE = ['unavailable', 'no_history']
const MERGED_MAX = 256 // calls in one write; further ones take the next
const LINE_ROUND_TRIPS = 4 // that an attempt may need on its line; the rest is the server's queue
const ROUND_TRIP_BYTES = 4000 // of the value, for which the line may need one more round trip
const QUEUED_FACTOR = 12 // the pause after a conflict, for each second in that queue
const SPREAD_ATTEMPTS = 3 // is added after a read, or rivals would go on reading in step
const BACKOFF_MAX_MS = 3000

/** @import { Call, Effect, Outcome } from './change.js' */
/** @import { Reading } from './register.js' */
/** @typedef {Map<Call, Effect>} Merged  each with the payload after its call */

/** @internal */
export class CallQueue {
  progressMs = 0 // the last time that a read or write has brought the calls nearer their end
  /** @type {Set<() => void>} are called when `calls` or `sent` changes */
  watchers = new Set()
  /** @type {{merged: Merged, payload: Uint8Array} | null} the current write */
  #write = null
  /** @type {Set<Call>} */
  #calls = new Set()
  /** @type {AbortController | null} */
  #running = null
  #slots

  /**
   * @param {import('./register.js').Register} register
   * @param {import('../slots.js').Slots} slots
   */
  constructor(register, slots) {
    this.register = register
    this.clock = register.log.clock
    this.#slots = slots
  }

  /** @returns {Iterable<Call>} */
  get calls() {
    return this.#calls
  }

  /** The write that may be stored, as long as one of its changes waits for it. */
  get sent() {
    const calls = [...(this.#write?.merged.keys() ?? [])]
    return calls.some(call => call.replaces && this.#calls.has(call)) ? this.#write : null
  }

  /** @param {Call} call */
  add(call) {
    this.#calls.add(call)
    this.#announce()
    if (this.#running) return
    this.#running = new AbortController()
    this.#run(this.#running.signal)
  }

  /**
   * Ends a call that is still waiting.
   * @param {Call} call
   * @param {unknown} error
   */
  withdraw(call, error) {
    if (!this.#calls.has(call)) return
    if (call.replaces) this.register.doubt(call.replaces)
    this.#end(call, { error: call.explain(error, this.register) })
    if (this.#calls.size) return
    this.#running.abort()
    this.#running = null
  }

  /**
   * @param {Call} call
   * @param {Outcome} outcome
   */
  #end(call, outcome) {
    this.#calls.delete(call)
    call.end(outcome)
    this.#announce()
  }

  #announce() {
    for (const watcher of this.watchers) watcher()
  }

  /** @param {AbortSignal} signal  is aborted when the last call is withdrawn */
  async #run(signal) {
    const { register } = this
    const wait = { timeoutMs: Infinity, signal }
    try {
      while (this.#calls.size) {
        const [first] = this.#calls
        if (first.isChange && register.restMs) await register.pause(register.restMs, signal)
        const backoffMs = await this.#slots.run(wait, () => this.#attempt(signal))
        signal.throwIfAborted()
        if (backoffMs) await register.pause(backoffMs, signal)
      }
      this.#running = null
    } catch (error) {
      if (!signal.aborted) this.#fail([...this.#calls], error)
    }
  }

  /**
   * Returns the pause before the next attempt.
   * @param {AbortSignal} signal
   */
  async #attempt(signal) {
    const startMs = this.clock.now()
    let reading = this.register.recall()
    let merged = reading && (await this.#merge(reading, new Set(), signal))
    const mustRead = !merged?.size
    if (mustRead) {
      const earlier = [...this.#calls]
      try {
        reading = await this.register.readSettled(signal)
      } catch (error) {
        signal.throwIfAborted()
        this.#fail(earlier, error)
        return 0
      }
      if (!earlier.some(call => call.conflicts)) this.progressMs = this.clock.now()
      merged = await this.#merge(reading, new Set(earlier), signal)
    }
    if (!merged.size || !(await this.#store(reading, merged, signal))) return 0
    for (const call of merged.keys()) call.conflicts++
    return this.#findBackoffMs(merged, this.clock.now() - startMs, mustRead)
  }

  /**
   * Ends the calls before the first change, as far as they are earlier than the reading.
   * @param {Reading} reading
   * @param {Set<Call>} earlier
   * @param {AbortSignal} signal
   */
  async #merge(reading, earlier, signal) {
    /** @type {Merged} */
    const merged = new Map()
    let payload = null
    for (const call of [...this.#calls].slice(0, MERGED_MAX)) {
      if (!this.#calls.has(call)) continue
      signal.throwIfAborted()
      const effect = await call.applyAsCaller(() => this.#readData(call, reading, payload))
      if (!this.#calls.has(call)) continue
      payload = effect.payload ?? payload
      const mayEnd = earlier.has(call) && !call.isPreviewed
      if (payload) merged.set(call, { ...effect, payload })
      else if (mayEnd) this.#end(call, 'error' in effect ? effect : this.#keep(reading))
      else break
    }
    signal.throwIfAborted()
    return merged
  }

  /**
   * @param {Call} call
   * @param {Reading} reading
   * @param {Uint8Array | null} payload  of the last change since the reading
   */
  #readData(call, reading, payload) {
    if (payload) return toData(payload)
    if (!call.allowsExpired) this.register.checkUnexpired(reading)
    return this.register.open(reading)?.data ?? null
  }

  /**
   * @param {Reading} reading
   * @returns {Outcome}
   */
  #keep(reading) {
    try {
      return { value: this.register.open(reading), kept: reading }
    } catch (error) {
      return { error }
    }
  }

  /**
   * Returns whether another member came first. After any failure, the reads wait on.
   * @param {Reading} reading
   * @param {Merged} merged
   * @param {AbortSignal} signal
   */
  async #store(reading, merged, signal) {
    const { name, packer } = this.register
    const changes = [...merged.keys()].filter(call => call.isChange)
    const { payload } = [...merged.values()].at(-1)
    const { record, origin } = packer.packValue(name, payload)
    this.#write = { merged, payload }
    try {
      if (!(await this.#replace(reading, record, changes, signal))) return false
    } catch (error) {
      if (signal.aborted || !(error instanceof HistoryError)) throw error
      if (error.code === 'conflict' && !changes[0].replaces) return true
      this.#fail(changes, this.#explain(error))
      return false
    } finally {
      if (!signal.aborted) this.#write = null
    }
    this.progressMs = this.clock.now()
    for (const [call, effect] of merged) {
      this.#end(call, 'error' in effect ? effect : { value: toVersion(origin, effect.payload) })
    }
    return false
  }

  /**
   * False if the request is no longer wanted. Throws the final refusal.
   * @param {Reading} reading
   * @param {Uint8Array} record
   * @param {Call[]} changes
   * @param {AbortSignal} signal
   */
  #replace(reading, record, changes, signal) {
    const { register } = this
    const isWaiting = (/** @type {Call} */ call) => this.#calls.has(call)
    const isCurrent = (/** @type {Call} */ call) => isWaiting(call) && !call.isPreviewed
    const markChanges = (/** @type {string | null} */ head) => {
      for (const call of changes) call.replaces = head
      this.#announce()
    }
    let mayBeStored = false
    const attempt = async () => {
      const isWanted = mayBeStored ? changes.some(isWaiting) : changes.every(isCurrent)
      if (!isWanted) return false
      markChanges(reading.head)
      try {
        await abortable(register.replace(reading, record, mayBeStored), signal)
        return true
      } catch (error) {
        mayBeStored = (mayBeStored || LOST_RESPONSE.includes(error.code)) && !error.isUnstored
        markChanges(mayBeStored ? reading.head : null)
        throw error
      }
    }
    return register.repeat(attempt, signal, { isRepeated: mayPassSoon, size: record.length })
  }

  /** @param {HistoryError} error */
  #explain(error) {
    if (error.code === 'conflict') {
      return new NetworkError('a response was lost, and it has changed since')
    }
    const isLimit = error.retryMs !== undefined
    return this.register.explain(isLimit ? new HistoryError(DAILY_LIMIT, 'quota') : error)
  }

  /**
   * @param {Call[]} calls
   * @param {unknown} error
   */
  #fail(calls, error) {
    for (const call of calls) this.withdraw(call, error)
  }

  /**
   * A pause relieves a server that a crowd keeps busy, but only costs a slow line chances.
   * @param {Merged} merged
   * @param {number} attemptMs
   * @param {boolean} hasRead
   */
  #findBackoffMs(merged, attemptMs, hasRead) {
    const { connection } = this.register.log
    const [[oldest, { payload }]] = merged
    if (oldest.conflicts === 1 || !connection) return 0 // mostly, our version was merely outdated
    const lineMs = (LINE_ROUND_TRIPS + payload.length / ROUND_TRIP_BYTES) * connection.roundTripMs
    const queuedMs = Math.max(0, attemptMs - lineMs)
    const spreadMs = hasRead ? SPREAD_ATTEMPTS * attemptMs : 0
    return Math.random() * Math.min(spreadMs + QUEUED_FACTOR * queuedMs, BACKOFF_MAX_MS)
  }
}
