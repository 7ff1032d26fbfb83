/** The logical clock of a room, and the IDs of the events that the application already has. */

import { sha256 } from '@noble/hashes/sha2.js'
import { concat, toBytes, toHex } from '../base/bytes.js'
import { CLOCK_MAX, TAG_AGE_MAX_MS, clockAt } from '../wire/stamp.js'

const DELIVERED_MAX = 32_768
const FLOORS_MAX = 1024
const UNLOGGED_MS = 100 * 365 * 86_400_000 // the log may bring a gossiped event at any later time
const LEAD_MAX_MS = 2 * 86_400_000 // a member's clock can advance ours this far beyond our time

/** @typedef {import('../base/events.js').Message} Message */
/** @typedef {import('../wire/packing.js').Trace} Trace */

/**
 * @typedef {object} Note
 * @property {number} sentMs
 * @property {string} sender
 * @property {number} [forgetMs]  none in the log, which can repeat an event at any age
 * @property {number} [order]  in the log
 * @property {number} [clock]
 */

/** @param {Note} note */
const rank = ({ order, forgetMs }) => order ?? forgetMs

/** @param {Message} message */
function idOf({ eventId, packetId, publicKey, clock, verified }) {
  const fields = concat(packetId, publicKey, toBytes(`${eventId} ${verified && clock}`))
  return toHex(sha256(fields).slice(0, 16))
}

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
    this.notes = new Map(state.list(prefix).sort(([, a], [, b]) => rank(a) - rank(b)))
  }

  /**
   * @param {string} key
   * @param {Note} note
   * @returns {Note | null} the note that was evicted
   */
  set(key, note, isSaved = true) {
    this.notes.set(key, note)
    if (isSaved) this.save(key)
    if (this.notes.size <= this.most) return null
    const [[oldestKey, oldest]] = this.notes
    this.notes.delete(oldestKey)
    this.state.note(this.prefix + oldestKey, null)
    return oldest
  }

  /** @param {string} key */
  save(key) {
    if (this.notes.has(key)) this.state.note(this.prefix + key, this.notes.get(key))
  }
}

export class Ledger {
  /**
   * @param {string} roomId
   * @param {import('./state.js').State} state
   * @param {import('../base/clock.js').Clock} clock
   * @param {() => boolean} mayHaveLog
   */
  constructor(roomId, state, clock, mayHaveLog = () => false) {
    this.mayHaveLog = mayHaveLog
    this.state = state
    this.clock = clock
    this.clockKey = `room/${roomId}/clock`
    this.highest = Number(state.entries.get(this.clockKey)) || 0
    this.delivered = new Table(state, `room/${roomId}/delivered/`, DELIVERED_MAX)
    this.floors = new Table(state, `room/${roomId}/floor/`, FLOORS_MAX) // newest evicted, by sender
    // Gossip runs ahead of the log, so its floors would hide events that the log has yet to bring.
    this.logged = new Table(state, `room/${roomId}/logged/`, DELIVERED_MAX)
    this.logFloors = new Table(state, `room/${roomId}/logFloor/`, FLOORS_MAX)
    this.order = [...this.logged.notes.values()].at(-1)?.order ?? 0
    /** @type {WeakMap<Trace, string>} */
    this.unsaved = new WeakMap() // admitted events, with their keys in `delivered`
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
   * Admits and saves a message. Returns whether it is new.
   * @param {Message} message
   */
  record(message) {
    const isNew = this.admit(message)
    this.save(message)
    return isNew
  }

  /**
   * Returns whether a message is new. Until save(), a restart forgets it.
   * @param {Message} message
   */
  admit(message) {
    const { clock, cursor, trace } = message
    const id = idOf(message)
    trace.isAdmitted = true
    if (this.delivered.notes.has(id) || this.logged.notes.has(trace.id)) return false
    this.unsaved.set(trace, id)
    if (!cursor) this.noteGossiped(id, message)
    if (message.verified) this.advance(Math.min(clock, clockAt(this.clock.time() + LEAD_MAX_MS)))
    return true
  }

  /** @param {Message} message  which the application has now */
  save({ trace }) {
    this.delivered.save(this.unsaved.get(trace))
    if (this.unsaved.delete(trace)) this.logged.save(trace.id)
  }

  /**
   * A message that may be a replay of an evicted ID loses `verified`.
   * @param {string} id
   * @param {Message} message
   */
  noteGossiped(id, message) {
    const { publicKey, sentMs } = message
    const sender = toHex(publicKey.subarray(0, 16))
    if (sentMs <= this.floorOf(sender)) Object.assign(message, { verified: false, author: null })
    const keepMs = !message.peerId && this.mayHaveLog() ? UNLOGGED_MS : 2 * TAG_AGE_MAX_MS
    const forgetMs = Math.round(this.clock.time() + keepMs)
    const evicted = this.delivered.set(id, { sentMs, sender, forgetMs }, false)
    if (evicted && evicted.sentMs > this.floorOf(evicted.sender)) {
      this.floors.set(evicted.sender, evicted)
    }
  }

  /** @param {Trace} trace  of the next record of the log */
  noteLogged(trace) {
    const { id, author, sentMs, clock } = trace
    if (this.logged.notes.has(id)) return
    const note = { sentMs, clock, sender: author, order: ++this.order }
    const evicted = this.logged.set(id, note, !this.unsaved.has(trace))
    if (evicted?.sender && !this.isBelowLogFloor({ ...evicted, author: evicted.sender })) {
      this.logFloors.set(evicted.sender, evicted)
    }
  }

  /**
   * Whether an event is no newer than one of its author that was delivered and then forgotten.
   * @param {Partial<Trace>} trace
   */
  isBelowLogFloor({ author, sentMs, clock }) {
    const floor = this.logFloors.notes.get(author)
    return Boolean(floor) && sentMs <= floor.sentMs && clock <= floor.clock
  }

  /** @param {string} sender */
  floorOf(sender) {
    return this.floors.notes.get(sender)?.sentMs ?? 0
  }
}
