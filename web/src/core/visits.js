/**
 * Lets the walks of a room begin at the program's last visit, up to a week ago.
 * srpnode/core/client/visits.pxd explains the rules. All times are seconds of the nodes' wall clock.
 */

import { toHex } from '../base/bytes.js'
import { BoundedMap } from '../base/limits.js'
import { HOPS_MAX } from '../wire/packet.js'
import { START, tagOf } from './cache.js'

const OVERLAP_S = 21_600 // of a first visit, and between two visits
const CURSOR_MS = 3_600_000 // packets may expire out of order, and so get behind an old cursor
const COPY_TTL_MS = 60_000 // of a node's copy of an expired packet
const TAGS_MAX = 16_384

/**
 * The times after a page.
 * @typedef {object} Reading
 * @property {number} sinceS  the next visit begins here
 * @property {number} readS  we have had all packets that arrived before. 0: older ones may come
 * @property {number} reachS  the node has lost no packet that arrived later
 * @property {boolean} hasMore
 */

/** @typedef {import('./catchup.js').Source} Source */
/** @typedef {{readS: number, nextSinceS: number, reachS: number}} PageTimes */

/** @param {import('../wire/packet.js').Packet} packet */
export const isExpiredCopy = ({ hops, ttl }) => hops === HOPS_MAX && ttl === COPY_TTL_MS

/**
 * Where the next visit begins. It moves back only if the node's clock was set back.
 * @param {PageTimes} times
 * @param {number} sinceS
 */
function chooseSinceS({ readS, nextSinceS }, sinceS) {
  const nextS = Math.min(Math.max(readS - OVERLAP_S, 1), nextSinceS || Infinity)
  return sinceS > readS ? nextS : Math.max(nextS, sinceS)
}

/** Where the pages of one node begin. */
export class Place {
  #movedMs = -Infinity
  #isProvisional = false

  /** @param {number} sinceS  0 for a first visit */
  constructor(sinceS) {
    this.sinceS = sinceS
  }

  /**
   * A first visit goes by the node's clock, because ours may be wrong.
   * @param {Source} source
   * @param {number} now
   */
  beginWalk(source, now) {
    this.sinceS ||= Math.max(Math.floor((now + source.peer.clockOffsetMs) / 1000) - OVERLAP_S, 1)
    this.#isProvisional = false
    if (now - this.#movedMs > CURSOR_MS) source.cursor = START
  }

  /**
   * A node that awaits the cache of another one names no time. Older packets may yet come.
   * @param {Source} source
   * @param {{hasMore: boolean, times?: PageTimes}} listing
   * @param {boolean} isWhole  no packet was skipped
   * @param {number} now
   * @returns {Reading | null}
   */
  finishPage(source, { hasMore, times }, isWhole, now) {
    this.#movedMs = now
    this.#isProvisional ||= times.readS === 0
    if (this.#isProvisional && !hasMore) source.cursor = START
    if (this.#isProvisional) return { sinceS: this.sinceS, readS: 0, reachS: times.reachS, hasMore }
    if (!isWhole) return null
    const sinceS = chooseSinceS(times, this.sinceS)
    if (!hasMore) this.sinceS = sinceS
    return { sinceS, readS: times.readS, reachS: times.reachS, hasMore }
  }
}

export class Visit {
  /** @type {Map<string, true>} of expired packets, so that we do not fetch them from both nodes */
  tags = new BoundedMap(TAGS_MAX)

  /** @param {number} sinceS */
  constructor(sinceS) {
    this.places = [new Place(sinceS), new Place(sinceS)]
  }

  /** @param {import('../wire/packet.js').Packet} packet */
  remember({ packetId }) {
    this.tags.set(tagOf(toHex(packetId)), true)
  }
}
