/**
 * The sessions with the other members, and the presence that travels on them.
 *
 *     joined --its first presence--> listed --the session ends--> gone
 *
 * Invariants:
 *   - A Link is one session. A member that returns gets a new one, so nothing is sent twice.
 *   - Our current presence precedes every other reliable message on a link.
 */

import { isEqual, toHex } from '../../base/bytes.js'
import { TooLargeError } from '../../base/errors.js'
import { warnOnce } from '../../base/warn.js'
import * as data from '../data.js'
import * as wire from './wire.js'

const SAMPLE_MAX = 33 // with us; by default, even a node's sample has everybody up to this size
const LISTED_MAX = 129 // no node introduces everybody in a larger room
const GREETING_MS = 2000 // for a link's first presence, before the discovery ends without it
const MERGE_MS = 50
const SLOW_MERGE_MS = 1000 // on a link with more than SHORT_BYTES
// Unacknowledged bytes of one link:
const SHORT_BYTES = 16_000
export const BACKLOG_BYTES = 2_000_000 // broadcasts and calls wait
export const QUEUE_BYTES_MAX = 64_000_000 // messages are dropped
const ID = /^[0-9a-f]{64}$/i

/** @typedef {import('../../subcluster.js').Peer} Peer */
/** @typedef {import('./values.js').Member} Member */
/** @typedef {{id: string, device?: string}} Target  one device, or every device with an ID */

/**
 * @typedef {object} Link
 * @property {Peer} peer
 * @property {Member} member
 * @property {number} joinedMs
 * @property {boolean} isListed
 * @property {Uint8Array} [presenceSent]
 * @property {number} [presenceSentMs]
 * @property {boolean} [isBehind]  the member has asked us to pause our broadcasts
 * @property {number} [paceSent]
 */

/**
 * @param {any} member
 * @param {string} argument
 * @returns {Target}
 */
export function readTarget(member, argument) {
  const isText = typeof member === 'string'
  if (isText && ID.test(member)) return { id: member.toLowerCase() }
  if (ID.test(member?.id) && ID.test(member.device)) return { id: member.id, device: member.device }
  const given = isText ? `'${member.slice(0, 80)}'` : typeof member
  throw new (isText ? RangeError : TypeError)(
    `${argument}: pass an entry from onMembers(), or an ID such as event.author or ` +
      `room.client.id (64 hex digits), not ${given}`
  )
}

/** @internal */
export class Links {
  /** @type {Map<Peer, Link>} */
  byPeer = new Map() // the oldest first
  #presence = data.encode(null)
  #isMerging = false
  #isCrowded = false
  #room
  #clock

  /**
   * @param {import('../../session_room.js').SessionRoom} room
   * @param {import('../../base/clock.js').Clock} clock
   */
  constructor(room, clock) {
    this.#room = room
    this.#clock = clock
  }

  // --- the list ---

  /** @param {Peer} peer */
  add(peer) {
    const member = { id: toHex(peer.publicKey), device: peer.peerId, presence: null }
    const link = { peer, member, joinedMs: this.#clock.now(), isListed: false }
    this.byPeer.set(peer, link)
    this.#sendPresence(link)
  }

  /**
   * A newcomer to a large room meets few members, so it learns the size from their counts.
   * @param {Link} link
   * @param {wire.Frame} frame
   */
  takePresence(link, { number, body }) {
    link.member = Object.freeze({ ...link.member, presence: data.decode(body) })
    const others = Math.max(number, this.byPeer.size)
    this.#isCrowded ||= others >= LISTED_MAX
    if (others >= SAMPLE_MAX && !link.isListed) this.#isCrowded ||= this.#room.isSampled
    link.isListed = true
  }

  listed() {
    return [...this.byPeer.values()].filter(link => link.isListed)
  }

  /** @param {Target} target */
  find({ id, device }) {
    return [...this.byPeer.values()].filter(
      ({ member }) => member.id === id && (!device || member.device === device)
    )
  }

  get isDiscovering() {
    if (this.#room.isDiscovering) return true
    const recentMs = this.#clock.now() - GREETING_MS
    return [...this.byPeer.values()].some(link => !link.isListed && link.joinedMs > recentMs)
  }

  /** Whether each member has acknowledged our presence, and so broadcasts to us. */
  get areWeKnown() {
    return !this.isDiscovering && ![...this.byPeer.keys()].some(at => this.#room.queuedBytes(at))
  }

  warnIfCrowded() {
    if (!this.#isCrowded) return
    warnOnce(
      'this room has more members than the server introduces, so onMembers() and broadcast() ' +
        'may miss some: use send() or call(), or update all clients and the server and see ' +
        'its limits.room_members'
    )
  }

  // --- sending ---

  /**
   * Returns whether it is queued.
   * @param {Link} link
   * @param {Uint8Array} payload
   */
  send(link, payload) {
    if (link.presenceSent !== this.#presence) this.#sendPresence(link)
    return this.#queue(link, payload)
  }

  /**
   * @param {Link} link
   * @param {number} pace
   */
  tellPace(link, pace) {
    if (pace === (link.paceSent ?? wire.READY)) return
    if (this.send(link, wire.encode(wire.PACE, pace))) link.paceSent = pace
  }

  /**
   * @param {Link} link
   * @param {wire.Frame} frame
   */
  takePace(link, { number }) {
    link.isBehind = number !== wire.READY
    if (number !== wire.MISSING) return
    this.#room.count('broadcasts_unconfirmed')
    warnOnce('a member is too far behind, and has missed broadcasts: use send()')
  }

  /** @param {unknown} value */
  setPresence(value) {
    const body = data.encode(value)
    if (body.length > wire.PRESENCE_BYTES_MAX) {
      throw new TooLargeError(
        `presence has at most ${wire.PRESENCE_BYTES_MAX} bytes, not ${body.length}: ` +
          'let members call() for the rest'
      )
    }
    if (isEqual(body, this.#presence)) return
    this.#presence = body
    if (!this.#isMerging) this.#spreadPresence()
  }

  #spreadPresence() {
    const behind = [...this.byPeer.values()].filter(link => link.presenceSent !== this.#presence)
    for (const link of behind) {
      const isFast = this.#room.queuedBytes(link.peer) < SHORT_BYTES
      const isDue = this.#clock.now() >= link.presenceSentMs + SLOW_MERGE_MS
      if (isFast || isDue) this.#sendPresence(link)
    }
    this.#isMerging = behind.length > 0
    if (this.#isMerging) this.#clock.after(MERGE_MS, () => this.#spreadPresence())
  }

  /** @param {Link} link */
  #sendPresence(link) {
    link.presenceSentMs = this.#clock.now()
    const payload = wire.encode(wire.PRESENCE, this.byPeer.size, '', this.#presence)
    if (this.#queue(link, payload)) link.presenceSent = this.#presence
  }

  /**
   * @param {Link} link
   * @param {Uint8Array} payload
   */
  #queue({ peer }, payload) {
    if (this.#room.queuedBytes(peer) >= QUEUE_BYTES_MAX) {
      this.#room.count('drop_member_queue')
      warnOnce('a member is 64 MB behind, and misses messages: send it less')
      return false
    }
    this.#room.send(peer, payload)
    return true
  }
}
