/** The published events of one room. Each is delivered once, whether the log or gossip brings it. */

import { ClosedError } from '../base/errors.js'
import { BoundedMap } from '../base/limits.js'
import { warnOnce } from '../base/warn.js'
import { checkFit, largestOf } from '../core/mtu.js'
import { Ledger } from './ledger.js'
import { Archive } from './log/archive.js'
import { Bookmark } from './log/bookmark.js'
import { Reader } from './log/reader.js'

const HOLD_MS = 3000 // gossip waits so long for the next record, because the log has the order
const HELD_MAX = 16_384 // packets
const OWN_MAX = 256
const PAGED_MAX = 32_768

/** @typedef {import('../base/events.js').Message} Message */
/** @typedef {import('../wire/packet.js').Packet} Packet */
/** @typedef {import('../wire/packing.js').Trace} Trace */

/**
 * @typedef {import('./courier.js').Audience & Pick<import('../subcluster.js').Subcluster,
 *   'noteHistory' | 'noteSynced' | 'noteError'>} Audience
 */

export class Feed {
  /** @type {[Packet, boolean][] | null} */
  held = []
  /** @type {Map<string, Trace>} */
  own = new BoundedMap(OWN_MAX) // our fragmented events, by cursor
  /** @type {Map<string, true>} */
  paged = new BoundedMap(PAGED_MAX) // IDs of the events that the log has brought since we joined
  isInGap = false // consecutive skipped records cause one #gap

  /**
   * @param {Audience} room
   * @param {import('../wire/packing.js').Packer} packer
   * @param {import('./state.js').State} state  remembers which events were delivered
   * @param {Pick<import('./rooms.js').Parts, 'core' | 'log' | 'outbox'>} parts
   */
  constructor(room, packer, state, { core, log, outbox }) {
    this.room = room
    this.packer = packer
    this.core = core
    this.log = log
    this.outbox = outbox
    this.ledger = new Ledger(room.id, state, core.clock, () => log.hasHistory !== false)
    this.bookmark = new Bookmark(room.id, state)
    this.archive = new Archive(log, packer)
    this.reader = new Reader(this.archive, this.bookmark, {
      take: this.takeRecord.bind(this),
      skipOwn: this.skipOwn.bind(this),
      ready: () => room.waitForIterators(),
      synced: this.noteSynced.bind(this),
      gap: this.reportGap.bind(this),
      failed: error => room.noteError(error)
    })
  }

  /** @param {number} [latest] */
  start(latest) {
    for (const packets of this.outbox.eventsOf(this.room.id)) this.keepOwn(packets)
    this.log.watchers.add(this.followLog)
    this.followLog()
    if (this.held) this.holdWhileReading()
    this.reader.run(latest)
  }

  close() {
    this.log.watchers.delete(this.followLog)
    this.archive.close()
  }

  // --- our events ---

  /**
   * @param {string} event
   * @param {import('../wire/packing.js').Value} value
   * @param {{ttlMs?: number, parent?: {packetId: Uint8Array, clock: number}, mark?: boolean}} how
   */
  async publish(event, value, { ttlMs, parent, mark }) {
    const { packer, room } = this
    if (room.isClosed) throw new ClosedError('this peer is closed, or this subcluster was left')
    const clock = this.ledger.tick(parent?.clock)
    const how = { ttlMs, clock, parent: parent?.packetId }
    const { packets, message } = packer.packOwn(event, value, how)
    if (this.log.hasHistory === false)
      checkFit(this.core.mtu.checkNodes(), () => largestOf(packets))
    /** @param {string} cursor */
    const committed = cursor => {
      message.cursor = cursor
      if (packets.length > 1) this.own.set(cursor, message.trace)
    }
    const publish = { event, room, packer, packets, ttlMs, mark, committed }
    await this.outbox.add(publish, () => this.keepOwn(packets, message))
    return packets.map(({ packetId }) => packetId)
  }

  /** @param {Packet[]} packets */
  keepOwn(packets, message = this.packer.openRecord(packets)) {
    if (!message) return
    this.packer.remember(message.trace)
    this.ledger.record(message)
    this.room.keep(message)
  }

  /** @param {number} ticket */
  isPending(ticket) {
    return this.outbox.isPending(ticket, this.room.id)
  }

  // --- events from peers ---

  /**
   * The direct message that a stream packet completes, unless the application already has it.
   * @param {Packet} packet
   * @param {boolean} isAsked
   */
  unpack(packet, isAsked) {
    const message = !this.room.isClosed && this.packer.unpack(packet, isAsked)
    return message && this.ledger.record(message) ? message : null
  }

  /**
   * @param {Packet} packet
   * @param {boolean} isAsked
   */
  takeGossip(packet, isAsked) {
    if (!this.held && this.log.hasHistory && this.room.findSlowIterator()) {
      this.held = []
      this.room.waitForIterators().then(() => this.releaseGossip())
    }
    if (this.held) return this.holdGossip(packet, isAsked)
    const message = !this.room.isClosed && this.packer.unpack(packet, isAsked)
    if (!message) return
    const isLeftOut = message.sentMs > 0 && message.sentMs < this.bookmark.horizonMs
    if (isLeftOut || this.ledger.isBelowLogFloor(message.trace)) this.room.keep(message)
    else this.deliver(message)
  }

  /**
   * @param {Packet} packet
   * @param {boolean} isAsked
   */
  holdGossip(packet, isAsked) {
    if (this.held.push([packet, isAsked]) <= HELD_MAX) return
    if (!this.room.findSlowIterator()) return this.releaseGossip()
    this.held.pop()
    this.core.count('drop_gossip_held')
    warnOnce('a slow iterator may miss events of clients without history: read it faster')
  }

  holdWhileReading() {
    const { cursor } = this.bookmark
    this.core.clock.after(HOLD_MS, () => {
      if (this.held && this.bookmark.cursor !== cursor) this.holdWhileReading()
      else this.releaseGossip()
    })
  }

  releaseGossip() {
    const { held } = this
    this.held = null
    for (const [packet, isAsked] of held ?? []) this.takeGossip(packet, isAsked)
  }

  /** @param {Packet[]} packets  an event of another tab */
  takeFromTab(packets) {
    const message = !this.room.isClosed && this.packer.openRecord(packets)
    if (message) this.deliver(message)
  }

  /**
   * @param {Message} message
   * @param {() => void} [done]  lets the saved cursor pass the event
   */
  deliver(message, done = this.bookmark.hold()) {
    const { ledger, room } = this
    this.packer.remember(message.trace)
    const isNew = ledger.admit(message)
    if (message.cursor) ledger.noteLogged(message.trace)
    if (isNew) {
      room.deliver(message, () => {
        ledger.save(message)
        done()
      })
    } else {
      room.keep(message)
      done()
    }
  }

  // --- events from the log ---

  /** @type {import('./log/reader.js').Sink['take']} */
  takeRecord(record, packets, done) {
    const known = this.packer.recall(packets)
    if (known?.isAdmitted) {
      this.paged.set(known.id, true)
      this.ledger.noteLogged(known)
      return done()
    }
    const message = this.archive.open(record, packets)
    if (!message) return done()
    if (this.ledger.isBelowLogFloor(message.trace)) {
      this.core.count('drop_history_replay')
      // It may also be a late event from another device with the same signing key.
      if (!this.isInGap) this.reportGap()
      return done()
    }
    this.isInGap = false
    this.paged.set(message.trace.id, true)
    this.deliver(message, done)
  }

  /** @param {string} cursor */
  skipOwn(cursor) {
    if (this.own.has(cursor)) this.ledger.noteLogged(this.own.get(cursor))
    return this.own.delete(cursor)
  }

  /**
   * @param {number} count
   * @param {number} timeoutMs
   */
  async older(count, timeoutMs) {
    const messages = await this.reader.older(
      count,
      timeoutMs,
      each => !this.paged.has(each.trace.id)
    )
    for (const message of messages) {
      this.paged.set(message.trace.id, true)
      this.room.keep(message)
    }
    return messages
  }

  followLog = () => {
    const { connection, hasHistory, problem, refusal } = this.log
    this.room.noteHistory(hasHistory)
    if (!connection) this.room.noteSynced(false)
    if (refusal) this.room.noteError(refusal)
    if (problem || hasHistory === false) this.releaseGossip()
  }

  /** @param {boolean} isSynced */
  noteSynced(isSynced) {
    this.isInGap = false
    this.releaseGossip()
    this.room.noteSynced(isSynced)
  }

  reportGap() {
    this.isInGap = true
    this.core.count('history_gaps')
    this.#tellGap("history has lost unread events: listen for '#gap'")
  }

  /** Cached events do not reach us. With history, the log delivers them. */
  reportSkipped() {
    if (!this.log.hasHistory) this.#tellGap("cached events do not arrive: check the path's MTU")
  }

  /** @param {string} warning */
  #tellGap(warning) {
    this.room.handOut('#gap', this.room)
    if (!this.room.hasListener('#gap')) warnOnce(warning)
  }
}
