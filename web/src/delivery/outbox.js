/**
 * Our published events, first in, first out, until another peer confirms that it has them.
 *
 * A packet waits for its turn in the publish rate, is sent along with a query for a receipt, and is
 * sent again until a receipt comes. Receipts drive the queue; the timer only covers rate and loss.
 */

import { toHex } from '../base/bytes.js'
import { ClosedError, OutboxFullError } from '../base/errors.js'
import { Bucket } from '../base/limits.js'
import { checkFit, largestOf } from '../core/mtu.js'
import { decode, encode } from '../wire/packet.js'

const EVENTS_MAX = 4096
const PACKETS_MAX = 16_384
const IN_FLIGHT_MAX = 32
const RETRY_MS = 500
const RETRY_MAX_MS = 2000
const RETRY_PART = 0.9 // of the rate limit: retransmissions cannot starve new packets
const SUSPECT_TRIES = 4 // without a receipt, after which the MTU is measured again
const STALLED_MS = 60_000
const TICK_MS = 100
const SUSTAINED_PART = 0.6 // of a minute's packets; the rest is the burst

/** @typedef {import('../wire/packet.js').Packet} Packet */
/** @typedef {import('../wire/packing.js').Packer} Packer */
/** @typedef {import('./failures.js').Scope} Scope */

/**
 * @typedef {object} Entry
 * @property {number} ticket
 * @property {string} event
 * @property {Scope} [room]  where it was emitted, unless that was before a restart
 * @property {Packer} packer
 * @property {Packet[]} packets
 * @property {number | null} expiresMs  since 1970
 * @property {number} [largest]  datagram size in bytes
 * @property {number} unconfirmed  packets
 * @property {() => void} release  lets emit() return
 */

/** @typedef {{entry: Entry, packet: Packet, tries: number, sentMs: number}} Slot */

/**
 * @typedef {{event: string, room: Scope, packer: Packer, packets: Partial<Packet>[],
 *   ttlMs?: number}} Publish
 */

/**
 * An emit() that waits for space. Its event is not accepted yet.
 * @typedef {object} Blocked
 * @property {number} ticket
 * @property {Publish} publish
 * @property {number} sinceMs
 * @property {() => void} resume
 * @property {(error: Error) => void} reject
 */

export class Outbox {
  /** @type {Set<Blocked>} */
  blocked = new Set()
  /** @type {Set<Entry>} */
  entries = new Set()
  /** @type {Set<Slot>} */
  waiting = new Set() // for their turn
  /** @type {Map<string, Slot>} */
  unconfirmed = new Map() // by packetId
  /** @type {Set<Slot>} */
  inFlight = new Set()
  size = 0 // packets
  confirmedMs = -Infinity
  isTimerSet = false
  hasWarned = false
  isClosed = false

  /**
   * @param {object} parts
   * @param {import('../core/core.js').Core} parts.core
   * @param {import('./progress.js').Progress} parts.progress
   * @param {import('./spool.js').Spool} parts.spool
   * @param {(undelivered: import('./failures.js').Undelivered, entry: Entry) => void} parts.failed
   * @param {number} perMinute  packets
   */
  constructor({ core, progress, spool, failed }, perMinute) {
    const burst = Math.max(2, (1 - SUSTAINED_PART) * perMinute)
    this.core = core
    this.clock = core.clock
    this.progress = progress
    this.spool = spool
    this.failed = failed
    this.perSecond = (SUSTAINED_PART * perMinute) / 60
    this.pace = new Bucket(this.perSecond, burst)
    this.transmissions = new Bucket(perMinute / 60, burst)
  }

  /** @param {import('./spool.js').Spooled[]} events */
  restore(events) {
    for (const event of events) {
      this.enqueue(this.reserve({ ...event, ticket: this.progress.issueTicket() }))
    }
    this.setTimer()
  }

  /**
   * Waits for space, stores an event, and waits until its packets have had their turn.
   * @param {Publish} publish
   * @param {(packets: Packet[]) => void} accepted  called once it is stored
   * @returns {Promise<void>}
   */
  add(publish, accepted) {
    const ticket = this.progress.issueTicket()
    if (!this.blocked.size && this.hasSpace(publish)) return this.accept(ticket, publish, accepted)
    this.core.count('outbox_full')
    return new Promise((resolve, reject) => {
      const resume = () => resolve(this.accept(ticket, publish, accepted))
      this.blocked.add({ ticket, publish, sinceMs: this.clock.now(), resume, reject })
      this.setTimer()
    })
  }

  /** @param {Publish} publish */
  hasSpace({ packets }) {
    return this.entries.size < EVENTS_MAX && this.size + packets.length <= PACKETS_MAX
  }

  /** Resumes blocked callers in order, and rejects those that have seen no progress. */
  unblock() {
    const { clock, progress } = this
    for (const caller of this.blocked) {
      if (this.hasSpace(caller.publish)) caller.resume()
      else if (clock.now() - Math.max(caller.sinceMs, this.confirmedMs) < STALLED_MS) return
      else {
        const problem = `the outbox is full, and nothing was confirmed for ${STALLED_MS} ms`
        caller.reject(new OutboxFullError(`${problem}: check the connection, then emit again`))
        progress.notifySoon()
      }
      this.blocked.delete(caller)
    }
  }

  /**
   * @param {number} ticket
   * @param {Publish} publish
   * @param {(packets: Packet[]) => void} accepted
   */
  async accept(ticket, { event, room, packer, packets: parts, ttlMs }, accepted) {
    const packets = parts.map(part => decode(encode(part)))
    const expiresMs = ttlMs ? this.clock.time() + ttlMs : null
    const entry = this.reserve({ ticket, event, room, packer, packets, expiresMs })
    if (this.spool.isDurable) await this.store(entry)
    if (this.isClosed || !this.entries.has(entry)) return
    await new Promise(resolve => {
      entry.release = () => resolve(null)
      this.enqueue(entry)
      this.work()
      accepted(packets)
    })
  }

  /** @param {Entry} entry */
  async store(entry) {
    try {
      await this.spool.store(entry)
    } catch (error) {
      this.remove(entry)
      throw error
    }
  }

  /** @param {Omit<Entry, 'unconfirmed' | 'release'>} fields */
  reserve(fields) {
    const entry = { ...fields, unconfirmed: fields.packets.length, release() {} }
    this.entries.add(entry)
    this.size += entry.packets.length
    return entry
  }

  /** @param {Entry} entry */
  enqueue(entry) {
    for (const packet of entry.packets) {
      this.waiting.add({ entry, packet, tries: 0, sentMs: -Infinity })
    }
  }

  /** @param {Entry} entry */
  remove(entry) {
    if (!this.entries.delete(entry)) return
    this.size -= entry.packets.length
    for (const { packetId } of entry.packets) this.unconfirmed.delete(toHex(packetId))
    this.spool.remove(entry)
    this.progress.notify()
    entry.release()
  }

  // --- sending ---

  work() {
    if (this.isClosed) return
    const now = this.clock.now()
    for (const slot of this.inFlight) if (now - slot.sentMs >= RETRY_MS) this.inFlight.delete(slot)
    let isOnline = true
    for (const slot of this.unconfirmed.values()) {
      if (!isOnline || this.inFlight.size >= IN_FLIGHT_MAX || this.transmissions.wait(now)) break
      isOnline = this.transmitIfDue(slot, now)
    }
    this.admit(now)
    this.setTimer()
  }

  /**
   * Gives waiting packets their turn. Offline they pass at the same rate, and are sent later.
   * @param {number} now
   */
  admit(now) {
    for (const slot of this.waiting) {
      const { entry, packet } = slot
      if (this.entries.has(entry)) {
        if (this.inFlight.size >= IN_FLIGHT_MAX) return
        if (!this.pace.take(now)) return this.warnOfThrottling()
        this.unconfirmed.set(toHex(packet.packetId), slot)
        this.transmitIfDue(slot, now)
        if (packet === entry.packets.at(-1)) entry.release()
      }
      this.waiting.delete(slot)
    }
  }

  /**
   * @param {Slot} slot
   * @param {number} now
   * @returns {boolean} false: no peer is connected
   */
  transmitIfDue(slot, now) {
    const { clock, core } = this
    const { entry, packet, tries, sentMs } = slot
    if (now - sentMs < Math.min(RETRY_MS * 2 ** (tries - 1), RETRY_MAX_MS)) return true
    if (!core.relay.isConnected()) return false
    if (!this.transmissions.take(now, tries ? RETRY_PART : 1)) return true
    if (packet.index <= 0) entry.packer.renewTag(packet)
    if (entry.expiresMs) packet.ttl = Math.max(1, Math.ceil(entry.expiresMs - clock.time()))
    if (tries) core.count('publishes_retransmitted')
    if (tries >= SUSPECT_TRIES) core.mtu.expireNodes()
    core.relay.publish(encode(packet), tries > 0)
    slot.tries++
    slot.sentMs = now
    this.inFlight.add(slot)
    return true
  }

  /**
   * Another peer has a packet.
   * @param {string} packetId
   */
  confirm(packetId) {
    const slot = this.unconfirmed.get(packetId)
    if (!slot) return
    this.unconfirmed.delete(packetId)
    this.inFlight.delete(slot)
    if (--slot.entry.unconfirmed === 0) this.remove(slot.entry)
    this.confirmedMs = this.clock.now()
    this.progress.noteConfirmation()
    this.work()
  }

  setTimer() {
    if (this.isTimerSet || !(this.entries.size || this.blocked.size)) return
    const { clock } = this
    this.isTimerSet = true
    clock.after(TICK_MS, () => {
      const timeMs = clock.time()
      this.isTimerSet = false
      for (const entry of this.entries) {
        if (entry.expiresMs && entry.expiresMs < timeMs) this.fail(entry, 'its ttl ran out')
      }
      this.failOversized()
      this.unblock()
      this.work()
    })
  }

  /** Gives up the events that emit() would refuse now, because they hold up later ones. */
  failOversized() {
    if (this.isClosed) return
    const limit = this.core.mtu.checkNodes()
    for (const entry of this.entries) {
      try {
        checkFit(limit, () => (entry.largest ??= largestOf(entry.packets)))
      } catch (error) {
        this.fail(entry, error.message, { error })
      }
    }
  }

  warnOfThrottling() {
    this.core.count('publishes_throttled')
    if (this.hasWarned) return
    this.hasWarned = true
    console.warn(
      `srpnode: room.emit() is throttled to ${this.perSecond.toFixed(1)} packets a second. ` +
        'Use room.stream() or peer.emit() for frequent or large messages.'
    )
  }

  /**
   * @param {Entry} entry
   * @param {string} reason
   * @param {{error?: Error}} [details]
   */
  fail(entry, reason, details) {
    const { event, packer, packets } = entry
    this.core.count('undelivered')
    this.failed({ event, value: packer.payloadOf(packets), peerId: '', reason, ...details }, entry)
    this.remove(entry)
  }

  // --- for the network and its rooms ---

  /**
   * Whether an event up to this ticket is unconfirmed.
   * @param {number} ticket
   * @param {string} [roomId]
   */
  isPending(ticket, roomId) {
    for (const entry of this.entries) {
      if (entry.ticket <= ticket && (!roomId || entry.packer.roomId === roomId)) return true
    }
    for (const caller of this.blocked) {
      if (caller.ticket <= ticket && (!roomId || caller.publish.packer.roomId === roomId))
        return true
    }
    return false
  }

  /** @param {string} roomId */
  eventsOf(roomId) {
    const entries = [...this.entries].filter(({ packer }) => packer.roomId === roomId)
    return entries.map(({ packets }) => packets)
  }

  /** Events that the state does not keep for the next start are reported. */
  close() {
    this.isClosed = true
    for (const { reject } of this.blocked) {
      reject(new ClosedError('this peer was closed while its outbox was full: await flush() first'))
    }
    this.blocked.clear()
    for (const entry of this.entries) {
      if (this.spool.isDurable) entry.release()
      else this.fail(entry, 'the network was closed')
    }
  }
}
