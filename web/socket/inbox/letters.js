// Lets a direct message wait a minute for its handler, in memory.
//
// It holds up no message with another name, and never waits beyond its ttl. A message that has gone
// out only once, past the channel, does not wait at all.

import { steadyMs, warnOnce } from '../base/base.js'
import { TTL_END } from '../direct/direct.js'
import { awaitHandlers, watchHandlers } from './emitters.js'
import { callHandlers, hasHandler, openMessage } from './handlers.js'

const LETTER_WAIT_MS = 60_000
const LETTERS_BYTES = 32_000_000
const LETTER_OVERHEAD_BYTES = 1000

export class Letters {
  #peer
  #core
  /** @type {Set<Opened & {endMs: number, bytes: number}>} oldest first */
  #waiting = new Set()
  #bytes = 0
  #watched = new WeakSet()
  #isReleaseDue = false

  /**
   * @param {Bus} peer
   * @param {Core} core
   */
  constructor(peer, core) {
    this.#peer = peer
    this.#core = core
  }

  /** @type {(packet: Decoded, partner: Partner) => Promise<void>} the listener of `#stream` */
  take = async (packet, partner) => {
    const message = openMessage(this.#peer, this.#core, packet, partner?.peerId)
    if (!message) return
    await awaitHandlers()
    if (this.#isReleaseDue) this.#release()
    if (hasHandler(message)) callHandlers(message)
    else if (packet[TTL_END]) this.#keep(message)
  }

  /** @param {Opened} message */
  #keep(message) {
    const endMs = Math.min(message.packet[TTL_END], steadyMs() + LETTER_WAIT_MS)
    const bytes = 2 * message.value.length + LETTER_OVERHEAD_BYTES // sealed and open
    this.#waiting.add({ ...message, endMs, bytes })
    this.#bytes += bytes
    for (const oldest of this.#waiting) {
      if (this.#bytes <= LETTERS_BYTES) break
      warnOnce('too many direct messages wait for a handler, so the oldest ones are lost.')
      this.#remove(oldest)
    }
    if (!this.#watched.has(message.room)) watchHandlers(message.room, () => this.#planRelease())
    this.#watched.add(message.room)
  }

  /** The program may be about to add further handlers. */
  #planRelease() {
    if (!this.#isReleaseDue) this.#core._setTimeout(() => this.#release(), 0)
    this.#isReleaseDue = true
  }

  #release() {
    this.#isReleaseDue = false
    this.check()
    for (const each of this.#waiting) {
      if (!hasHandler(each)) continue // a handler may have removed itself
      this.#remove(each)
      callHandlers(each)
    }
  }

  /** @param {Opened & {endMs: number, bytes: number}} letter */
  #remove(letter) {
    this.#waiting.delete(letter)
    this.#bytes -= letter.bytes
  }

  /** Runs once a tick. */
  check() {
    for (const each of this.#waiting) if (steadyMs() > each.endMs) this.#remove(each)
  }
}
