// An event in the outbox, and its packets.

import { Packet } from 'socket:network'
import { measureAgeMs, startAge } from '../base/ages.js'
import { shortenId } from '../base/saved.js'
import { BULKY_FRAGMENTS } from '../messages/assembly.js'

export const OVERDUE_MS = 5000 // a confirmation normally takes less
const SEEMS_LOST_MS = 3000
const FRESH_MS = 500
export const REPORTED_TTL_MS = 60_000

export class WaitingEvent {
  /** @type {WaitingPacket[]} all its packets */
  parts = []
  /** @type {Map<string, WaitingPacket>} those without a confirmation, by short ID */
  packets = new Map()
  /** @type {Set<WaitingPacket>} those of which a server needs a copy (uploads.js) */
  owed = new Set()
  /** @type {Set<WaitingPacket>} those that may not have gone to the members (sharing.js) */
  unshared = new Set()
  ttlMs = Packet.ttl
  /** Its number among the emits of this start. */
  serial = 0
  isBulky = false
  /** Whether a partner has emitted it. */
  isCarried = false
  /** Whether it leaves only through uploads.js and sharing.js, and not through the peer. */
  isHeld = false
  /** Whether it is only in memory, although the device has a storage. */
  isUnstored = false
  /** Whether `sent()` waits for it, and so tells of its end. */
  isAwaited = false
  /** @type {boolean | undefined} as in SavedPacket, for an event of another start or window */
  wasOverdue
  /** @type {(outcome: Outcome) => void} */
  settle
  /** @type {Promise<Outcome>} */
  outcome = new Promise(resolve => (this.settle = resolve))

  /**
   * @param {string} id as from `findEventId()`
   * @param {number} addedMs when it began to wait, as by `Date.now()`
   * @param {string} [user] as in TokenSupply
   */
  constructor(id, addedMs, user) {
    this.id = id
    this.addedMs = addedMs
    this.user = user
    startAge(this)
  }

  get ageMs() {
    return measureAgeMs(this, this.addedMs)
  }

  /** Whether an event that left now could reach the members before this one. */
  get isDelayed() {
    if (this.owed.size > 0) return true
    const isOnItsWay = this.ageMs > FRESH_MS && this.#has(each => each.isInFlight)
    return isOnItsWay || this.seemsLost
  }

  /** Whether a server has all its packets, at least in its memory. */
  get hasArrived() {
    return !this.#has(each => !each.hasArrived)
  }

  get seemsLost() {
    return this.ageMs > SEEMS_LOST_MS && this.#has(each => each.isUnheardOf)
  }

  /** Whether its expiry is worth an `#error`. A server may drop a position before we have asked. */
  get reportsExpiry() {
    if (this.wasOverdue !== undefined) return reportsStoredExpiry(this.ttlMs, this.wasOverdue)
    return !this.isAwaited && (this.isHeld || this.ttlMs >= OVERDUE_MS)
  }

  /** @param {(packet: WaitingPacket) => boolean} test */
  #has(test) {
    for (const each of this.packets.values()) if (test(each)) return true
    return false
  }

  /** @type {(packet: Decoded, data: Uint8Array) => WaitingPacket} */
  add(packet, data) {
    const waiting = new WaitingPacket(shortenId(packet), data, this)
    this.parts.push(waiting)
    this.packets.set(waiting.id, waiting)
    this.unshared.add(waiting)
    this.ttlMs = packet.ttl
    this.isBulky ||= packet.index > BULKY_FRAGMENTS
    return waiting
  }

  /** @param {WaitingPacket} packet */
  remove(packet) {
    this.packets.delete(packet.id)
    this.owed.delete(packet)
    this.unshared.delete(packet)
  }

  /** Asks for a copy of each packet that no server is known to have. */
  oweUnheard() {
    for (const each of this.packets.values()) if (each.isUnheardOf) this.owed.add(each)
  }
}

export class WaitingPacket {
  /** Whether it is in an upload that the server has not responded to yet. */
  isInFlight = false
  /** Whether a server has said that it has the packet in its memory. */
  hasArrived = false
  /** Whether an earlier start or another window may have uploaded it. */
  mayBeKnown = false
  /** How often it has been uploaded. */
  copies = 0
  // confirmations.js keeps these three.
  questions = 0
  misses = 0
  dueTick = 0

  /**
   * @param {string} id a short one
   * @param {Uint8Array} data its datagram
   * @param {WaitingEvent} event
   */
  constructor(id, data, event) {
    this.id = id
    this.data = data
    this.event = event
  }

  get isUnheardOf() {
    return !this.hasArrived && !this.isInFlight && this.copies === 0
  }

  get isOwed() {
    return this.event.owed.has(this)
  }

  get isWaiting() {
    return this.event.packets.has(this.id)
  }

  /** Asks for a copy, unless the packet has left the outbox. */
  owe() {
    if (this.isWaiting) this.event.owed.add(this)
  }
}

/**
 * A program that keeps emitting always closes before its last position has been confirmed.
 * @type {(ttlMs: number, isOverdue?: boolean) => boolean}
 */
export function reportsStoredExpiry(ttlMs, isOverdue = true) {
  return isOverdue || ttlMs >= REPORTED_TTL_MS
}

/**
 * Even a short ttl leaves the time for a confirmation.
 * @type {(event: {addedMs: number, ttlMs: number}) => boolean}
 */
export function isTooLate(event) {
  const { addedMs, ttlMs } = event
  return ttlMs !== Packet.ttl && measureAgeMs(event, addedMs) > Math.max(ttlMs, OVERDUE_MS)
}
