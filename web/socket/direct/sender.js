// The sending half of a channel: it retransmits the parts of each message until they are confirmed.
//
// A part gets the next `seq` when it first goes out. Each transmission, also that of a probe, gets
// the next `serial`, and a receipt echoes the last serial that has arrived. A part is in one state:
//
// flying  It counts against the window. A receipt for a later transmission shows it held or lost.
// lost    It goes out again, before any new part.
// held    The member has it, but waits for an earlier one.
//
// Invariants:
// * Parts are numbered in the order of their messages, and those of one message without a gap.
// * A message is confirmed only by a receipt beyond its last part, so the member has delivered it.
// * `floor` is the first number that we may still send. It lets the member skip what we withdraw.
// * The timer runs exactly while a part is unconfirmed, or a check of the path has no receipt.

import { setNewest, steadyMs } from '../base/base.js'
import { SMALL_BACKLOG_BYTES } from '../budget/budget.js'
import { CongestionWindow } from '../budget/window.js'
import { SHORT_QUEUE_BYTES } from './queues.js'
import { KIND, SPAN_PARTS, isHeldIn } from './stamps.js'
import { RoundTrip } from './timeouts.js'

const PART_HEADER_BYTES = 300 // on average
const LARGEST_WINDOW_PARTS = 64
const STALL_TIMEOUTS = 3
const GIVE_UP_MS = 120_000
const REORDERED_SERIALS = 3
const PATH_CHECK_MS = 5000 // for so long, a probe of checkPath() is repeated

/**
 * @typedef {object} SenderHooks
 * @property {Timers} timers
 * @property {Budget} budget
 * @property {() => number} countBacklog the bytes of all unconfirmed messages
 * @property {(packet: Decoded | undefined, stamp: Stamp, way?: Way) => void} send a probe has no packet
 * @property {(message: DirectMessage) => void} onConfirmed
 * @property {(message: DirectMessage) => void} onRefused the member has not opened its room
 * @property {(timeouts: number) => void} onStalled at each timeout, from STALL_TIMEOUTS on
 * @property {() => void} onHopeless nothing has been confirmed for GIVE_UP_MS
 */

export class Sender {
  nextSeq
  #hooks
  #window
  #roundTrip = new RoundTrip()
  /** @type {Set<DirectMessage>} those with parts that have no number yet */
  #unsent = new Set()
  /** @type {Map<number, Part>} the unconfirmed ones, by `seq` */
  #parts = new Map()
  /** @type {Map<number, Departure>} of each packet on the current path, by serial */
  #departures = new Map()
  #serial = 0
  #echoedSerial = 0
  #clockLeadMs // of the member's clock over ours; never too large, because reports take time
  #checksUntilMs = -Infinity
  #timer
  #timeouts = 0 // in a row
  #waitedMs = 0 // since the last progress; a sum of timeouts, which a sleep does not advance

  /**
   * @param {SenderHooks} hooks
   * @param {{firstSeq: number, itsClockMs: number}} start
   */
  constructor(hooks, { firstSeq, itsClockMs }) {
    this.#hooks = hooks
    this.#window = new CongestionWindow(hooks.budget, LARGEST_WINDOW_PARTS)
    this.nextSeq = firstSeq
    this.#clockLeadMs = itsClockMs - steadyMs()
  }

  get isStalled() {
    return this.#timeouts >= STALL_TIMEOUTS
  }

  /** @param {DirectMessage} message it holds up the later ones until it has its packets */
  add(message) {
    this.#unsent.add(message)
  }

  /** @param {DirectMessage} message one that is no longer worth sending */
  withdraw(message) {
    const floor = this.#floor
    this.#unsent.delete(message)
    for (const part of this.#parts.values()) {
      if (part.message === message) this.#parts.delete(part.seq)
    }
    const mayReleaseOthers = this.#floor > floor && this.#parts.size > 0
    if (mayReleaseOthers && !this.isStalled) this.probe()
    if (this.#parts.size === 0) this.#restartTimer()
  }

  /** Sends a small backlog at once. A larger one waits for its turns in the budget. */
  flush() {
    if (this.#mayBurst) this.#transmitUpTo(Infinity, SPAN_PARTS)
    else if (!this.#isBulk) this.#transmitUpTo(this.#window.bytes, SPAN_PARTS)
    this.#startTimer()
    this.#hooks.budget.wake(this)
  }

  get #isBulk() {
    return this.#hooks.countBacklog() > SMALL_BACKLOG_BYTES
  }

  /** A reload would lose what waits, and a later event would overtake it. A file begins slowly. */
  get #mayBurst() {
    const { budget, countBacklog } = this.#hooks
    return !this.#window.isTroubled && budget.mayBurst(countBacklog(), this.countFlyingBytes())
  }

  countFlyingBytes() {
    return this.#listParts('flying').reduce((sum, part) => sum + part.bytes, 0)
  }

  countTurnBytes() {
    const hasPart = this.#hasNextPart(SPAN_PARTS) || this.#listParts('lost').length > 0
    const freeBytes = hasPart ? Math.max(this.#window.bytes - this.countFlyingBytes(), 0) : 0
    return Math.min(freeBytes, this.#hooks.budget.turnBytes)
  }

  takeTurn() {
    this.#transmitUpTo(this.countFlyingBytes() + this.countTurnBytes(), SPAN_PARTS)
    this.#startTimer()
  }

  /** Probes the path, which stalls the channel if it is dead. */
  checkPath() {
    this.#checksUntilMs = steadyMs() + PATH_CHECK_MS
    if (this.#timer === undefined) this.probe()
    this.#startTimer()
  }

  /** The channel has ended. */
  stop() {
    this.#checksUntilMs = -Infinity
    this.#restartTimer()
  }

  #startTimer() {
    if (this.#timer !== undefined) return
    this.#waitedMs = 0
    // After a long stall, the timeout would outlast a short ttl, and nothing would seek a detour.
    this.#timeouts = Math.min(this.#timeouts, STALL_TIMEOUTS)
    this.#restartTimer()
  }

  /**
   * Our peer closes, so nothing can wait for the window. An awaited emit leaves at most this much.
   * The member takes parts beyond the span if they arrive in order.
   */
  sendRest() {
    this.#transmitUpTo(SHORT_QUEUE_BYTES, Infinity)
  }

  /** @type {(way?: Way) => number} asks for a receipt, and returns the serial that it will echo */
  probe(way) {
    this.#serial += 1
    if (!way) this.#depart(0)
    this.#hooks.send(undefined, { kind: KIND.probe, floor: this.#floor, serial: this.#serial }, way)
    return this.#serial
  }

  /** @type {(receipt: Stamp, heldBits: Uint8Array) => void} */
  readReceipt({ kind, seq: awaitedSeq, serial, timeMs }, heldBits) {
    const isFresh = serial > this.#echoedSerial
    if (isFresh) this.#noteEcho(serial, timeMs)
    const hasProgressed = this.#noteArrivals(awaitedSeq, heldBits)
    if (isFresh) this.#noteLosses(awaitedSeq)
    if (hasProgressed) this.#waitedMs = 0
    if (hasProgressed || (isFresh && (this.isStalled || this.#parts.size === 0))) {
      if (this.isStalled) this.#measureAfterStall()
      this.#timeouts = 0
      this.#restartTimer()
    }
    const refused = kind === KIND.refusal && this.#parts.get(awaitedSeq)
    if (refused) this.#hooks.onRefused(refused.message)
    this.flush()
  }

  /** Without a sample, rare messages that each meet a stall would lengthen the timeout for good. */
  #measureAfterStall() {
    this.#roundTrip.noteEndOfStall()
    this.probe()
  }

  get #floor() {
    const [first] = this.#parts.keys()
    return first ?? this.nextSeq
  }

  /** @type {(state: Part['state']) => Part[]} */
  #listParts(state) {
    return [...this.#parts.values()].filter(part => part.state === state)
  }

  /** @type {(windowBytes: number, spanParts: number) => void} */
  #transmitUpTo(windowBytes, spanParts) {
    let flyingBytes = this.countFlyingBytes()
    while (flyingBytes < windowBytes) {
      const part = this.#listParts('lost')[0] ?? this.#numberNextPart(spanParts)
      if (!part) break
      this.#transmit(part)
      flyingBytes += part.bytes
    }
  }

  /** @type {(spanParts: number) => boolean} */
  #hasNextPart(spanParts) {
    const [message] = this.#unsent
    return Boolean(message?.packets) && this.nextSeq - this.#floor < spanParts
  }

  /** @type {(spanParts: number) => Part | undefined} */
  #numberNextPart(spanParts) {
    if (!this.#hasNextPart(spanParts)) return undefined
    const [message] = this.#unsent
    const packet = message.packets[message.numberedParts]
    message.numberedParts += 1
    const isLast = message.numberedParts === message.packets.length
    if (isLast) this.#unsent.delete(message)
    const part = { message, packet, isLast, seq: this.nextSeq, bytes: weighPacket(packet) }
    this.#parts.set(part.seq, part)
    this.nextSeq += 1
    return part
  }

  /** @param {Part} part */
  #transmit(part) {
    this.#serial += 1
    const departure = this.#depart(part.bytes)
    Object.assign(part, { state: 'flying', serial: this.#serial, departure })
    const stamp = { kind: KIND.part, seq: part.seq, floor: this.#floor, serial: part.serial }
    const { expiresMs } = part.message
    if (part.isLast) stamp.kind = expiresMs ? KIND.lastPartWithTtl : KIND.lastPart
    const timeMs = stamp.kind === KIND.lastPartWithTtl ? expiresMs + this.#clockLeadMs : 0
    this.#hooks.send(part.packet, { ...stamp, timeMs })
  }

  /**
   * Small messages do not wait for the budget. If they counted, they could starve a file.
   * @type {(bytes: number) => Departure} of the packet with the current serial
   */
  #depart(bytes) {
    const departure = this.#hooks.budget.charge(this.#isBulk ? bytes : 0)
    setNewest(this.#departures, this.#serial, departure, SPAN_PARTS)
    return departure
  }

  /** @type {(serial: number, itsClockMs: number) => void} */
  #noteEcho(serial, itsClockMs) {
    this.#echoedSerial = serial
    this.#checksUntilMs = -Infinity
    this.#clockLeadMs = itsClockMs - steadyMs()
    const departure = this.#departures.get(serial)
    if (!departure) return
    this.#roundTrip.addSample(steadyMs() - departure.sentMs)
    this.#hooks.budget.noteResponse(departure, this.#isBulk)
    const hasNeededRepeat = this.#timeouts > 0 && serial === this.#serial
    if (hasNeededRepeat) this.#hooks.budget.capacity.noteLoss(departure)
  }

  /** @type {(awaitedSeq: number, heldBits: Uint8Array) => boolean} whether any part is news */
  #noteArrivals(awaitedSeq, heldBits) {
    const flyingBytes = this.countFlyingBytes()
    let hasProgressed = false
    for (const part of this.#parts.values()) {
      const isConfirmed = part.seq < awaitedSeq
      const isNewlyHeld = part.state !== 'held' && isHeldIn(heldBits, part.seq - awaitedSeq)
      if (!isConfirmed && !isNewlyHeld) continue
      hasProgressed = true
      if (part.state === 'flying') this.#window.noteArrival(part.departure, flyingBytes)
      part.state = 'held'
      if (isConfirmed) this.#parts.delete(part.seq)
      if (isConfirmed && part.isLast) this.#hooks.onConfirmed(part.message)
    }
    return hasProgressed
  }

  /** @param {number} awaitedSeq */
  #noteLosses(awaitedSeq) {
    for (const part of this.#listParts('flying')) {
      const overtakenBy = this.#echoedSerial - part.serial
      const isOverdue = steadyMs() - part.departure.sentMs >= (this.#roundTrip.smoothedMs ?? 0)
      const isLost = overtakenBy >= REORDERED_SERIALS || (overtakenBy >= 0 && isOverdue)
      if (!isLost) continue
      part.state = 'lost'
      this.#window.noteLoss(part.departure)
    }
    // The member drops a held part that seems to have expired.
    const awaited = this.#parts.get(awaitedSeq)
    if (awaited?.state === 'held') awaited.state = 'lost'
  }

  #restartTimer() {
    if (this.#timer !== undefined) this.#hooks.timers.clear(this.#timer)
    this.#timer = undefined
    const isIdle = this.#parts.size === 0
    if (isIdle && steadyMs() >= this.#checksUntilMs) return
    const needsBackoff = !isIdle || this.isStalled // a few probes burden no line
    const waitMs = this.#roundTrip.computeTimeoutMs(needsBackoff ? this.#timeouts : 0)
    this.#timer = this.#hooks.timers.set(() => this.#timeOut(waitMs), waitMs)
  }

  /** @param {number} waitMs */
  #timeOut(waitMs) {
    const oldest = this.#parts.get(this.#floor)
    this.#waitedMs = oldest ? this.#waitedMs + waitMs : 0
    if (this.#waitedMs >= GIVE_UP_MS) return this.#hooks.onHopeless()
    this.#timeouts += 1
    this.#restartTimer()
    if (oldest)
      this.#transmit(oldest) // its receipt tells what else is lost
    else this.probe()
    if (!this.isStalled) return
    this.#window.restart()
    this.#departures.clear() // a stall is no round trip
    this.#hooks.onStalled(this.#timeouts - STALL_TIMEOUTS)
  }
}

/** @type {(packet: Decoded) => number} about its bytes on the wire; a head has no buffer */
export function weighPacket({ message }) {
  return PART_HEADER_BYTES + (message.length ?? 0)
}
