/** Appends the parts of one file to its feed, a few at a time. They are only ever in memory. */

import { HistoryError, StalledError } from '../../base/errors.js'
import { Appender } from '../../delivery/log/appender.js'
import { PARTS_IN_FLIGHT, PART_BYTES } from '../../wire/logwire.js'
import { DAILY_LIMIT, NoHistoryError, NotAcceptedError } from '../errors.js'
import { until } from '../waiting.js'
import { packPart } from './layout.js'

// The server commits many parts at once more cheaply. Other requests wait behind the parts in
// flight, so the window grows only while they are confirmed within QUICK_MS.
const WINDOW_MAX = 16
const QUICK_MS = 100

/** @typedef {import('../../delivery/publishing/publisher.js').Entry} Entry */

/** The appender keeps the parts in order, and repeats them after a lost connection. @internal */
export class Upload {
  size = 0 // of the parts that were added
  storedBytes = 0
  hasLeftParts = false // the server has a part, or may have
  /** @type {Map<Entry, {size: number, addedMs: number}>} */
  #parts = new Map()
  #window = PARTS_IN_FLIGHT
  /** @type {(Error & {code?: string}) | undefined} */
  #refusal
  #appender
  #work = () => this.#appender.work()

  /**
   * @param {import('../status.js').Server} server
   * @param {import('../../wire/packing.js').Packer} feed
   */
  constructor(server, feed) {
    this.server = server
    this.log = server.network.log
    this.feed = feed
    this.#appender = new Appender(this.log, {
      started: () => (this.hasLeftParts = true),
      committed: entry => this.#confirm(entry),
      refused: (_, error) => this.#refuse(error),
      limited: () => this.#refuse(new HistoryError(DAILY_LIMIT, 'quota')),
      advanced() {}
    })
    this.log.watchers.add(this.#work)
  }

  get isFull() {
    return this.#parts.size >= this.#window
  }

  get isStored() {
    return this.#parts.size === 0
  }

  get isInFlight() {
    return this.#appender.inFlight.size > 0
  }

  /** @param {Uint8Array} content */
  add(content) {
    const packets = packPart(this.feed, this.size, content)
    const entry = /** @type {Entry} */ ({ packer: this.feed, packets })
    this.#throwIfRefused()
    this.size += content.length
    this.#parts.set(entry, { size: content.length, addedMs: this.log.clock.now() })
    this.#appender.add(entry)
    this.#work()
  }

  /** @param {import('../arguments.js').Wait} wait */
  async waitForProgress(wait) {
    const count = this.#parts.size
    const hasNews = () => this.#parts.size < count || this.#refusal || this.server.findObstacle()
    const isInTime = await until(this.log.waiters, hasNews, wait)
    this.#throwIfRefused()
    if (isInTime) return
    const reason = (this.log.problem ?? this.#appender.problem)?.message ?? 'check the connection'
    throw new StalledError(`the upload made no progress for ${wait.timeoutMs} ms: ${reason}`)
  }

  /** Parts that are in flight can still be stored. */
  stop() {
    this.log.watchers.delete(this.#work)
    for (const entry of this.#parts.keys()) this.#appender.remove(entry)
  }

  #throwIfRefused() {
    const refusal = this.#refusal ?? this.server.findObstacle()
    if (!refusal) return
    if (refusal instanceof NoHistoryError) throw refusal
    const code = this.#refusal?.code ?? 'denied'
    throw new NotAcceptedError(`the file was not accepted: ${refusal.message}`, code)
  }

  /** @param {Entry} entry */
  #confirm(entry) {
    const { size, addedMs } = this.#parts.get(entry)
    this.storedBytes += size
    this.#resizeWindow(this.log.clock.now() - addedMs)
    this.#parts.delete(entry)
    this.#appender.remove(entry)
    this.log.waiters.notifySoon()
  }

  /** @param {number} delayMs */
  #resizeWindow(delayMs) {
    const wanted = this.#window + (delayMs < QUICK_MS ? 1 : -1)
    this.#window = Math.max(PARTS_IN_FLIGHT, Math.min(wanted, WINDOW_MAX))
    this.#appender.bytesMax = this.#window * PART_BYTES
  }

  /** @param {Error} error */
  #refuse(error) {
    this.#refusal ??= error
    this.stop()
    this.log.waiters.notifySoon()
  }
}
