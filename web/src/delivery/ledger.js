/** The logical clock of a room, and the IDs of the events that the application already has. */

import { sha256 } from '@noble/hashes/sha2.js'
import { concat, toBytes, toHex } from '../base/bytes.js'
import { CLOCK_MAX, TAG_AGE_MAX_MS, clockAt } from '../wire/stamp.js'

const DELIVERED_MAX = 32_768
const FLOORS_MAX = 1024
const LEAD_MAX_MS = 2 * 86_400_000 // a member's clock can advance ours this far beyond our time

/** @typedef {import('../base/events.js').Message} Message */
/** @typedef {{sentMs: number, sender: string, forgetMs: number}} Note */

/** A bounded map that the state keeps. */
class Table {
  /**
   * @param {import('./state.js').State} state
   * @param {string} prefix
   * @param {number} most
   */
  constructor(state, prefix, most) {
    this.state = state
    this.prefix = prefix
    this.most = most
    /** @type {Map<string, Note>} */
    this.notes = new Map(state.list(prefix).sort(([, a], [, b]) => a.forgetMs - b.forgetMs))
  }

  /**
   * @param {string} key
   * @param {Note} note
   * @returns {Note | null} the note that was evicted
   */
  set(key, note) {
    this.notes.set(key, note)
    this.state.note(this.prefix + key, note)
    if (this.notes.size <= this.most) return null
    const [[oldestKey, oldest]] = this.notes
    this.notes.delete(oldestKey)
    this.state.note(this.prefix + oldestKey, null)
    return oldest
  }
}

export class Ledger {
  /**
   * @param {string} roomId
   * @param {import('./state.js').State} state
   * @param {import('../base/clock.js').Clock} clock
   */
  constructor(roomId, state, clock) {
    this.state = state
    this.clock = clock
    this.clockKey = `room/${roomId}/clock`
    this.highest = Number(state.entries.get(this.clockKey)) || 0
    this.delivered = new Table(state, `room/${roomId}/delivered/`, DELIVERED_MAX)
    this.floors = new Table(state, `room/${roomId}/floor/`, FLOORS_MAX) // newest evicted, by sender
  }

  /** The logical clock for our next event. */
  tick(parentClock = 0) {
    const next = Math.max(this.highest + 1, parentClock + 1, clockAt(this.clock.time()))
    this.advance(next)
    return Math.min(next, CLOCK_MAX)
  }

  /** @param {number} seen */
  advance(seen) {
    if (seen <= this.highest) return
    this.highest = seen
    this.state.note(this.clockKey, seen)
  }

  /**
   * Returns whether a message is new. One that may be a replay of an evicted ID loses `verified`.
   * @param {Message} message
   */
  record(message) {
    const { eventId, packetId, publicKey, sentMs, clock, verified } = message
    const fields = concat(packetId, publicKey, toBytes(`${eventId} ${verified && clock}`))
    const id = toHex(sha256(fields).subarray(0, 16))
    const sender = toHex(publicKey.subarray(0, 16))
    const timeMs = this.clock.time()
    if (this.delivered.notes.has(id)) return false
    if (sentMs <= this.floorOf(sender)) Object.assign(message, { verified: false, author: null })
    if (message.verified) this.advance(Math.min(clock, clockAt(timeMs + LEAD_MAX_MS)))
    const forgetMs = Math.round(timeMs + 2 * TAG_AGE_MAX_MS)
    const evicted = this.delivered.set(id, { sentMs, sender, forgetMs })
    if (evicted && evicted.sentMs > this.floorOf(evicted.sender)) {
      this.floors.set(evicted.sender, evicted)
    }
    return true
  }

  /** @param {string} sender */
  floorOf(sender) {
    return this.floors.notes.get(sender)?.sentMs ?? 0
  }
}
