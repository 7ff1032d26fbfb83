// Remembers how far the program has read each room, so that its next start continues there.
//
// All times are seconds of the servers' wall clock. Each room has these:
//
//   completeS  We have had all packets that arrived before it.
//   sinceS     The next start lists the packets from there on. The server puts it some hours before
//              the first unread one, for what other servers had sooner. 0 lists all.
//   floorS     The ledger may have forgotten earlier packets, so no walk lists them again.
//   againS     During a replay, we have read the room again up to this time.
//   cursors    By a server's address, where the next start continues if that server still can.
//
// A server's clock may have been ahead, or another server's may be behind. The next request would
// then skip packets. So `skewS` says how far that clock was ahead of the device's, and the times go
// back by as much as this has fallen. If the device's clock was set instead, we only read more.
// That can cause a needless notice, if the archive began or lost events within that step.
//
// The saved state has them as `config.srpVisits`, by room. Without one, see bookmarks.js.

import { Buffer } from 'socket:buffer'
import { Bookmark } from './bookmarks.js'
import { KEPT_S } from './readers.js'
import { addToSavedState, shortenRoom } from '../base/saved.js'

const ROOMS_MAX = 256
const CURSORS_MAX = 8 // of a room
const CURSOR = /^[0-9a-f]{16}$/
const TIME_MAX = 2 ** 32 - 1
const SKEW_SLACK_S = 60 // a smaller change may be a delay, and `sinceS` covers it

export class Visits {
  hasState
  #cluster
  /** @type {Bookmark | undefined} */
  #bookmark
  /** @type {Record<string, Times>} */
  #rooms = {}
  #hasChanged = false

  /**
   * @param {Core} core
   * @param {boolean} hasState
   */
  constructor(core, hasState) {
    this.hasState = hasState
    this.#cluster = shortenRoom({ subclusterId: Buffer.from(core.clusterId ?? '') })
    if (hasState) this.#rooms = selectRecent(core.config.srpVisits)
    addToSavedState(core, 'srpVisits', () => selectRecent(this.#rooms))
  }

  /**
   * The reader's times apply from now on, unless a saved state has brought them.
   * @type {(reader: Reader, predecessor?: Reader) => void}
   */
  load(reader, predecessor) {
    if (this.hasState) return
    this.#bookmark = new Bookmark(reader)
    this.#rooms = selectRecent(this.#bookmark.load(predecessor))
    this.#hasChanged = Boolean(predecessor)
  }

  /** We have skipped events that a start with another drawn key has had. */
  noteInherited() {
    if (this.#bookmark) this.#bookmark.isInherited = true
  }

  /** @type {(room: {subclusterId: Uint8Array}) => Times} it follows the later changes */
  open(room) {
    const key = `${this.#cluster} ${shortenRoom(room)}`
    return (this.#rooms[key] ??= { sinceS: 0, completeS: 0, floorS: 0 })
  }

  /**
   * Only the last page may turn the times back, which follows a clock that was set back.
   * @type {(times: Times, listing: Listing, skewS: number) => void} for a finished page
   */
  advance(times, { hasMore, completeS, sinceS }, skewS) {
    this.#hasChanged = true
    if (hasMore && completeS < readTimeS(times, 'completeS', skewS)) {
      if (completeS > times.againS) Object.assign(times, { againS: completeS, sinceS })
      return
    }
    delete times.againS
    const floorS = Math.min(readTimeS(times, 'floorS', skewS), completeS)
    Object.assign(times, { completeS, sinceS, floorS, skewS })
  }

  /** The next walk of each room lists all its packets. */
  rewindAll() {
    for (const times of Object.values(this.#rooms)) rewindTimes(times, 0)
    this.#hasChanged = true
  }

  /** @param {number} atMs we would take a packet that we have got before then for new */
  closePast(atMs) {
    for (const times of Object.values(this.#rooms)) {
      const untilS = Math.ceil(atMs / 1000) + (times.skewS ?? 0)
      times.floorS = Math.max(times.floorS, Math.min(times.againS ?? times.completeS, untilS))
    }
    this.#hasChanged = true
  }

  /** @returns {{store(): void} | undefined} it stores the times as they are now */
  takeChanges() {
    const bookmark = this.#bookmark
    const rooms = this.#hasChanged && bookmark ? selectRecent(this.#rooms) : {}
    const [newest] = Object.values(rooms)
    this.#hasChanged = false
    return newest && { store: () => bookmark.store({ lastS: newest.completeS, rooms }) }
  }
}

/** @type {(times: Times, sinceS: number) => void} for a replay */
export function rewindTimes(times, sinceS) {
  delete times.cursors
  for (const name of ['sinceS', 'floorS', 'againS']) {
    times[name] = Math.min(times[name] ?? times.completeS, sinceS)
  }
}

/**
 * Returns one of the times for a server whose clock now has this skew.
 * @type {(times: Partial<Times>, name: 'sinceS' | 'completeS' | 'floorS', skewS: number) => number}
 */
export function readTimeS(times, name, skewS) {
  const setBackS = Math.round((times.skewS ?? skewS) - skewS)
  const isMoved = times[name] !== 0 && setBackS > SKEW_SLACK_S
  return isMoved ? Math.max(times[name] - setBackS, 1) : times[name]
}

/** @type {(times: Times, address: string) => string | undefined} */
export function readCursor({ cursors }, address) {
  return CURSOR.test(cursors?.[address]) ? cursors[address] : undefined
}

/** @type {(times: Times, address: string, cursor: string) => void} */
export function writeCursor(times, address, cursor) {
  const others = Object.entries(times.cursors ?? {}).filter(([each]) => each !== address)
  times.cursors = Object.fromEntries([...others, [address, cursor]].slice(-CURSORS_MAX))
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
