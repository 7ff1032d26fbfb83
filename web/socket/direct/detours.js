// Finds a path for a channel: a detour when it stalls, and afterwards the direct path again.
//
// A path is taken only when the receipt of a probe has shown that it works in both directions.
// A relay must be the first to respond in a stall, but a direct path always wins.

import { setNewest } from '../base/base.js'

const RETURN_TICKS = [1, 2, 4, 8, 16, 32] // since the pair has left its direct path
const LATER_RETURN_TICKS = 30 // only while we send messages, so that an idle pair stays silent
const OPEN_PROBES = 16

export class PathFinder {
  #paths
  #sender
  /** @type {Map<number, Way>} by serial */
  #probes = new Map()
  /** @type {Way | undefined} the direct path to which we try to return */
  #unusedDirect
  #ticks = 0
  #probedSeq = 0
  #hasSentFleeting = false // since the last probe of the direct path

  /**
   * @param {Paths} paths
   * @param {import('./sender.js').Sender} sender
   */
  constructor(paths, sender) {
    this.#paths = paths
    this.#sender = sender
  }

  /** @param {number} attempt counts from 0 in each stall */
  seekDetour(attempt) {
    this.#paths.checkOwnEndpoint()
    for (const way of this.#paths.listDetours(attempt)) this.#probe(way)
  }

  /** No receipt follows a fleeting message, so only a probe shows that its path has died. */
  noteFleeting() {
    this.#hasSentFleeting = true
    if (this.#paths.isDirectPathQuiet()) this.#sender.checkPath()
  }

  tick() {
    const direct = this.#paths.findUnusedDirect()
    if (direct !== this.#unusedDirect || this.#sender.isStalled) this.#ticks = 0
    this.#unusedDirect = direct
    if (!direct || this.#sender.isStalled) return
    this.#ticks += 1
    const hasSent = this.#hasSentFleeting || this.#sender.nextSeq !== this.#probedSeq
    const isLaterTurn = hasSent && this.#ticks % LATER_RETURN_TICKS === 0
    if (!RETURN_TICKS.includes(this.#ticks) && !isLaterTurn) return
    this.#probedSeq = this.#sender.nextSeq
    this.#hasSentFleeting = false
    this.#probe(direct)
  }

  /** @param {Stamp} receipt before the sender reads it, which ends a stall */
  readReceipt({ serial }) {
    const way = this.#probes.get(serial)
    this.#probes.delete(serial)
    if (way && (way.isDirect || this.#sender.isStalled)) this.#paths.take(way)
  }

  /** @param {Way} way */
  #probe(way) {
    setNewest(this.#probes, this.#sender.probe(way), way, OPEN_PROBES)
  }
}
