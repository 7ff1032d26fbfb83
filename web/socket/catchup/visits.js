// Remembers how far the program has read each room, so that its next start continues there.
//
// All times are seconds of the servers' wall clock. Each room has three:
//
//   completeS  We have had all packets that arrived before it.
//   sinceS     The next start begins there: at the first unread packet, but at least six hours
//              back. 0 gets all that the server has.
//   floorS     We may have forgotten the IDs of earlier packets, so we never ask for these again.
//
// A server's clock may have been ahead, or another server's may be behind. The next request would
// then skip packets. So `skewS` says how far that clock was ahead of the device's, and the times go
// back by as much as this has fallen. If the device's clock was set instead, we only read more.
//
// The saved state has them as `config.srpVisits`, by room. Without one, see readers.js.

import { TICK_MS } from '../base/base.js'
import { KEPT_S, loadReader, nameReader, storeReader } from './readers.js'
import { addToSavedState } from '../base/saved.js'

const ROOMS_MAX = 256
const TIME_MAX = 2 ** 32 - 1
const SKEW_SLACK_S = 60 // a smaller change may be a delay, and the six hours cover it

export class Visits {
  #core
  #credential
  #hasState
  #signingKey
  /** @type {Reader | undefined} */
  #reader
  /** @type {Record<string, Times>} */
  #rooms = {}
  #isStoreDue = false

  /**
   * @param {Core} core
   * @param {TokenSupply} credential
   * @param {boolean} hasState
   * @param {Uint8Array} signingKey our public one
   */
  constructor(core, credential, hasState, signingKey) {
    this.#signingKey = signingKey
    this.#core = core
    this.#credential = credential
    this.#hasState = hasState
    if (hasState) this.#rooms = selectRecent(core.config.srpVisits)
    addToSavedState(core, 'srpVisits', () => selectRecent(this.#rooms))
  }

  get hasState() {
    return this.#hasState
  }

  /** Until a token function has responded, we do not know whose times apply. */
  get awaitsUser() {
    return !this.#hasState && this.#credential.user === undefined && this.#credential.isAwaited
  }

  /** Loads the times of the current user. Returns whether that is another one than before. */
  followUser() {
    const reader = nameReader(this.#core.peerId, this.#signingKey, this.#credential.token?.user)
    if (this.#hasState || reader.keys[0] === this.#reader?.keys[0]) return false
    this.#reader = reader
    this.#rooms = selectRecent(loadReader(reader))
    // This start has forgotten no IDs.
    for (const times of Object.values(this.#rooms)) times.floorS = 0
    return true
  }

  /** @type {(room: string) => Times} it follows the later changes */
  open(room) {
    return (this.#rooms[room] ??= { sinceS: 0, completeS: 0, floorS: 0 })
  }

  /**
   * Only the last page may turn the times back, which follows a clock that was set back.
   * @type {(times: Times, listing: Listing, skewS: number) => void} for a finished page
   */
  advance(times, { hasMore, completeS, sinceS }, skewS) {
    if (hasMore && completeS < readTimeS(times, 'completeS', skewS)) return
    const floorS = Math.min(readTimeS(times, 'floorS', skewS), completeS)
    Object.assign(times, { completeS, sinceS, floorS, skewS })
    if (this.#hasState || this.#isStoreDue) return
    this.#isStoreDue = true
    this.#core._setTimeout(() => this.#store(), TICK_MS) // once for all rooms of a heartbeat
  }

  #store() {
    this.#isStoreDue = false
    const rooms = selectRecent(this.#rooms)
    const [newest] = Object.values(rooms)
    if (newest) storeReader(this.#reader, { lastS: newest.completeS, rooms })
  }

  /** We have forgotten IDs, so we would take earlier packets for new. */
  closePast() {
    for (const times of Object.values(this.#rooms)) times.floorS = times.completeS
  }
}

/**
 * Returns one of the times for a server whose clock now has this skew.
 * @type {(times: Partial<Times>, name: keyof Times, skewS: number) => number}
 */
export function readTimeS(times, name, skewS) {
  const setBackS = Math.round((times.skewS ?? skewS) - skewS)
  const isMoved = times[name] !== 0 && setBackS > SKEW_SLACK_S
  return isMoved ? Math.max(times[name] - setBackS, 1) : times[name]
}

/**
 * Returns a copy of the rooms that are worth keeping, newest first.
 * @type {(rooms: Record<string, Times> | undefined) => Record<string, Times>}
 */
function selectRecent(rooms) {
  const isTime = value => Number.isInteger(value) && value >= 0 && value <= TIME_MAX
  const isSound = times => [times?.sinceS, times?.completeS, times?.floorS].every(isTime)
  const read = Object.entries(rooms ?? {}).filter(([, times]) => isSound(times) && times.completeS)
  read.sort(([, one], [, other]) => other.completeS - one.completeS)
  const recent = read.filter(([, times]) => times.completeS > read[0][1].completeS - KEPT_S)
  return structuredClone(Object.fromEntries(recent.slice(0, ROOMS_MAX)))
}
