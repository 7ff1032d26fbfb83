// Shares the device's line among the uploads and the channels.
//
// Files and photos fill the line but keep its queue short, so a line of chat never waits long.
// They take turns within one window (capacity.js). Small messages do not wait for it.
//
// The line sends in order. So a response from any receiver shows that all earlier packets have
// left the line, and only the later ones count against the window.
//
// Invariants:
// * A slow or silent receiver holds up no other. Its packets stop counting at the next response to
//   a later one, and the flow with the fewest bytes in flight has the next turn.
// * The timer runs while any bytes count. If no response comes, the line counts as empty.

import { FULL_PACKET_BYTES, steadyMs } from '../base/base.js'
import { Capacity } from './capacity.js'

/** A flow with no larger backlog goes first. */
export const SMALL_BACKLOG_BYTES = 4 * FULL_PACKET_BYTES
const TURNS_PER_WINDOW = 3

export class Budget {
  capacity = new Capacity()
  #core
  /** @type {Set<Flow>} those that may have something to send, longest wait first */
  #waiting = new Set()
  #sentBytes = 0
  #passedBytes = 0 // those of `#sentBytes` that have left the line
  #presumedBytes = 0 // those that have probably left it, because no response has come
  #timer

  /** @param {Core} core */
  constructor(core) {
    this.#core = core
  }

  /** A turn of several packets needs fewer responses. */
  get turnBytes() {
    return Math.max(this.capacity.windowBytes / TURNS_PER_WINDOW, FULL_PACKET_BYTES)
  }

  get #lineBytes() {
    return this.#sentBytes - Math.max(this.#passedBytes, this.#presumedBytes)
  }

  /**
   * Whether the rest of a flow's backlog may leave at once, without turns.
   * @type {(backlogBytes: number, flyingBytes: number) => boolean}
   */
  mayBurst(backlogBytes, flyingBytes) {
    const othersBytes = Math.max(this.#lineBytes - flyingBytes, 0)
    return this.#waiting.size === 0 && othersBytes + backlogBytes <= this.capacity.burstBytes
  }

  /** @type {(bytes: number) => Departure} for those that leave now */
  charge(bytes) {
    const isEmpty = this.#sentBytes - this.#passedBytes <= FULL_PACKET_BYTES
    this.#sentBytes += bytes
    if (isEmpty && bytes > 0) this.capacity.noteEmptyLine(this.#sentBytes)
    this.#startTimer()
    return { sentMs: steadyMs(), bytes, position: this.#sentBytes }
  }

  /**
   * wake() must follow.
   * @param {Departure} departure the one that has caused a response
   * @param {boolean} isBulk a chat with a near member says nothing about a file for a far one
   */
  noteResponse(departure, isBulk) {
    if (departure.position <= this.#passedBytes) return
    this.#passedBytes = departure.position
    if (isBulk) this.capacity.noteRoundTrip(departure)
    this.#stopTimer()
    this.#startTimer()
  }

  /** @param {Flow} flow it may have something to send */
  wake(flow) {
    this.#waiting.add(flow)
    this.#serve()
  }

  #serve() {
    for (let flow = this.#chooseFlow(); flow; flow = this.#chooseFlow()) {
      if (!this.#hasRoom(flow.countTurnBytes())) return
      this.#waiting.delete(flow)
      this.#waiting.add(flow)
      flow.takeTurn()
    }
  }

  /** @returns {Flow | undefined} it also forgets those that have nothing to send */
  #chooseFlow() {
    let chosen
    let fewestBytes = Infinity
    for (const flow of this.#waiting) {
      if (flow.countTurnBytes() === 0) {
        this.#waiting.delete(flow)
      } else if (flow.countFlyingBytes() < fewestBytes) {
        chosen = flow
        fewestBytes = flow.countFlyingBytes()
      }
    }
    return chosen
  }

  /** @type {(bytes: number) => boolean} on average, the line then has the whole window */
  #hasRoom(bytes) {
    return this.#lineBytes === 0 || this.#lineBytes + bytes / 2 <= this.capacity.windowBytes
  }

  #startTimer() {
    if (this.#lineBytes === 0) return
    this.#timer ??= this.#core._setTimeout(() => this.#timeOut(), this.capacity.silenceMs)
  }

  #stopTimer() {
    if (this.#timer !== undefined) this.#core._clearTimeout(this.#timer)
    this.#timer = undefined
  }

  #timeOut() {
    this.#timer = undefined
    this.#presumedBytes = this.#sentBytes
    if (!this.#core.closing) this.#serve()
  }
}
