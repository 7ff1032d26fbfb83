/** Appends the parts of one file to its feed, a few at a time. They are only ever in memory. */

import { HistoryError, StalledError } from '../../base/errors.js'
import { Appender } from '../../delivery/log/appender.js'
import { PARTS_IN_FLIGHT } from '../../wire/logwire.js'
import { DAILY_LIMIT, NoHistoryError, NotAcceptedError } from '../errors.js'
import { until } from '../waiting.js'
import { packPart } from './layout.js'

/** @typedef {import('../../delivery/publishing/publisher.js').Entry} Entry */

/** The appender keeps the parts in order, and repeats them after a lost connection. @internal */
export class Upload {
  size = 0 // of the parts that were added
  storedBytes = 0
  hasLeftParts = false // the server has a part, or may have
  /** @type {Map<Entry, number>} */
  #sizes = new Map()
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
    return this.#sizes.size >= PARTS_IN_FLIGHT
  }

  get isStored() {
    return this.#sizes.size === 0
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
    this.#sizes.set(entry, content.length)
    this.#appender.add(entry)
    this.#work()
  }

  /** @param {import('../arguments.js').Wait} wait */
  async waitForProgress(wait) {
    const count = this.#sizes.size
    const hasNews = () => this.#sizes.size < count || this.#refusal || this.server.findObstacle()
    const isInTime = await until(this.log.waiters, hasNews, wait)
    this.#throwIfRefused()
    if (isInTime) return
    const reason = (this.log.problem ?? this.#appender.problem)?.message ?? 'check the connection'
    throw new StalledError(`the upload made no progress for ${wait.timeoutMs} ms: ${reason}`)
  }

  /** Parts that are in flight can still be stored. */
  stop() {
    this.log.watchers.delete(this.#work)
    for (const entry of this.#sizes.keys()) this.#appender.remove(entry)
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
    this.storedBytes += this.#sizes.get(entry)
    this.#sizes.delete(entry)
    this.#appender.remove(entry)
    this.log.waiters.notifySoon()
  }

  /** @param {Error} error */
  #refuse(error) {
    this.#refusal ??= error
    this.stop()
    this.log.waiters.notifySoon()
  }
}
