/**
 * Reliable, ordered messages over the frames of a session.
 *
 * Messages are records in a byte stream, which is cut into numbered segments when they are sent.
 * The receiver acknowledges selectively. Acknowledgements drive the sender, so a hidden page with
 * throttled timers sends at full speed.
 *
 * Between two pages a reliable data channel carries the segments, and does its own retransmission
 * and congestion control. They are still acknowledged, so that none is lost if that channel dies.
 */

import { concat, readUint, toUint } from '../../base/bytes.js'
import { concatBrief } from '../../base/pool.js'
import { Recovery, SPAN, hasArrived } from './congestion.js'
import { Joiner, PART, Splitter } from './parts.js'
import { MESSAGE_BYTES_MAX } from '../../wire/packing.js'

const DATA = 1
const ACK = 2
const DATAGRAM = 3
const CLOSE = 4

const HEADER_BYTES = 44 // of a record: length, hash of the event name, time
const SEGMENT_BYTES = 930 // the datagram fits one SCTP packet of a data channel
export const FRAME_OVERHEAD_BYTES = 196 // of a segment in a datagram
const SEGMENT_MIN_BYTES = 352 // the datagram fits an MTU of 576
const DATAGRAM_BYTES = 1014
const ACK_EVERY = 4 // full segments
const ACK_BATCH_MAX = 16 // segments of a fast transfer that were waiting in our socket
const ACK_DELAY_MS = 5
const GIVE_UP_MS = 45_000
const CLOSE_COPIES = 3
const BUNDLE_SEGMENTS = 32 // the initial window
export const GOODBYE = 'the peer left' // as Undelivered.reason

/** @typedef {{eventHash: Uint8Array, sentMs: number, payload: Uint8Array}} Content */

/**
 * @typedef {object} Outgoing
 * @property {string} event
 * @property {Uint8Array} record
 * @property {number} ticket  orders it among all messages of the network, for flush()
 * @property {boolean} isReliable  a failure is reported
 * @property {import('../../subcluster.js').Peer} [handle]  on which emit() was called
 */

/** @typedef {{message: Outgoing, lastSegment: number, next: Queued | null}} Queued */

/**
 * @typedef {object} Owner
 * @property {(frame: import('../../wire/session.js').Frame, isReliable: boolean) => void} send
 * @property {() => object | null} carrier  the reliable, ordered channel that send() uses now
 * @property {() => number} [maxDatagram]  of the path in use
 * @property {import('../../core/timeouts.js').Timeouts} [timeouts]  for retransmissions
 * @property {(timeoutMs: number) => void} [acknowledged]  with the new timeout of retransmissions
 * @property {() => void} [doubt]  either end has repeated a segment
 * @property {boolean} [batches]  messages of one turn share segments, and short segments in quick
 *   succession share an acknowledgement
 * @property {() => boolean} isListening  otherwise messages stay unacknowledged
 * @property {(content: Content) => void} deliver
 * @property {() => void} [refill]  the queue may have become shorter
 * @property {() => void} progress  segments were acknowledged
 * @property {(reason: string, isGoodbye: boolean) => void} end
 * @property {(counter: string) => void} count
 */

/** @param {Content} content */
export const writeRecord = ({ eventHash, sentMs, payload }) =>
  concat(toUint(payload.length, 4), eventHash, toUint(Math.round(sentMs), 8), payload)

/**
 * @param {Uint8Array} record
 * @returns {Content}
 */
export const readRecord = record => ({
  eventHash: record.subarray(4, 36),
  sentMs: readUint(record, 36, 8),
  payload: record.subarray(HEADER_BYTES)
})

export class Channel {
  /**
   * @param {import('../../wire/session.js').Cipher} cipher
   * @param {import('../../base/clock.js').Clock} clock
   * @param {Owner} owner
   */
  constructor(cipher, clock, owner) {
    this.cipher = cipher
    this.clock = clock
    this.owner = owner
    this.isOpen = true
    this.sender = new Sender(this)
    this.receiver = new Receiver(this)
    this.splitter = new Splitter(clock, frame => this.isOpen && this.transmit(frame))
    this.joiner = new Joiner(clock, () => owner.count('drop_unreliable'))
  }

  /**
   * The bytes of a segment or a part on the path in use.
   * @param {number} waitingBytes
   */
  chooseSize(waitingBytes) {
    if (waitingBytes < SEGMENT_MIN_BYTES) return SEGMENT_BYTES // they fit every path
    const fitting = (this.owner.maxDatagram?.() ?? Infinity) - FRAME_OVERHEAD_BYTES
    return Math.max(SEGMENT_MIN_BYTES, Math.min(SEGMENT_BYTES, fitting))
  }

  /** @param {Uint8Array} plain */
  transmit(plain) {
    this.owner.send(this.cipher.seal(plain), plain[0] === DATA || plain[0] === ACK)
  }

  /**
   * Sends a record once, without acknowledgement. Returns false if it does not fit a frame.
   * @param {Uint8Array} record
   */
  sendDatagram(record) {
    if (record.length > DATAGRAM_BYTES) return false
    this.transmit(concat(Uint8Array.of(DATAGRAM), record))
    return true
  }

  /**
   * The same for a record of any size. Returns false if too many parts are waiting.
   * @param {Uint8Array} record
   */
  sendInParts(record) {
    const size = this.chooseSize(record.length)
    return record.length <= size ? this.sendDatagram(record) : this.splitter.add(record, size)
  }

  /** @param {Uint8Array | null} record */
  deliverUnreliable(record) {
    const isWhole = record?.length >= HEADER_BYTES
    if (isWhole && record.length === HEADER_BYTES + readUint(record, 0, 4)) {
      this.owner.deliver(readRecord(record))
    }
  }

  /**
   * Whether a frame that is about to be received shows that the path works in both directions.
   * @param {Uint8Array} plain
   */
  isConfirmation(plain) {
    if (plain[0] !== DATA) return plain[0] === ACK
    return !this.receiver.has(readUint(plain, 1, 8))
  }

  /** @param {Uint8Array} plain  a decrypted frame */
  receive(plain) {
    const [type] = plain
    if ((type === DATA || type === DATAGRAM || type === PART) && !this.owner.isListening()) return
    if (type === DATA && plain.length > 9) {
      this.receiver.onData(readUint(plain, 1, 8), plain.subarray(9))
    } else if (type === ACK && plain.length >= 17) {
      const largest = readUint(plain, 1, 8)
      const first = readUint(plain, 9, 8)
      this.sender.onAck({ largest, first, bitmap: plain.subarray(17) })
    } else if (type === DATAGRAM) {
      this.deliverUnreliable(plain.subarray(1))
    } else if (type === PART) {
      this.deliverUnreliable(this.joiner.add(plain))
    } else if (type === CLOSE) {
      this.sender.confirm(readUint(plain, 1, 8))
      this.owner.end(GOODBYE, true)
    }
  }

  sayGoodbye() {
    const plain = concat(Uint8Array.of(CLOSE), toUint(this.receiver.next, 8))
    for (let i = 0; i < CLOSE_COPIES; i++) this.transmit(plain)
  }

  /** Stops, and returns the reliable messages that were not acknowledged. */
  close() {
    this.isOpen = false
    return [...this.sender.unconfirmed()]
  }
}

class Sender {
  /** @type {Queued | null} */
  oldest = null
  /** @type {Queued | null} */
  newest = null
  /** @type {Queued | null} */
  uncut = null // the first message that is not wholly in segments
  /** @type {Queued | null} */
  bundled = null // the last message of a bundle
  /** @type {import('./congestion.js').Ack} */
  lastAck = { largest: 0, first: 0, bitmap: new Uint8Array() }
  cutBytes = 0
  unsentBytes = 0
  queuedBytes = 0
  /** @type {Map<number, Uint8Array[]>} */
  segments = new Map() // the pieces of the frames of those not yet handed to the application
  recovery = new Recovery()
  heardMs = 0
  timerMs = Infinity
  isFillQueued = false

  /** @param {Channel} channel */
  constructor(channel) {
    this.channel = channel
    this.clock = channel.clock
  }

  /** @param {Outgoing} message */
  enqueue(message) {
    const queued = { message, lastSegment: Infinity, next: null }
    if (this.oldest) {
      this.newest.next = queued
    } else {
      this.oldest = queued
      this.heardMs = this.clock.now()
    }
    this.newest = queued
    this.uncut ??= queued
    this.unsentBytes += message.record.length
    this.queuedBytes += message.record.length
    if (this.channel.owner.batches) this.fillWindowSoon()
    else this.fillWindow()
  }

  fillWindowSoon() {
    if (this.isFillQueued) return
    this.isFillQueued = true
    queueMicrotask(() => {
      this.isFillQueued = false
      if (this.channel.isOpen) this.fillWindow()
    })
  }

  *unconfirmed() {
    for (let each = this.oldest; each; each = each.next) {
      if (each.message.isReliable) yield each.message
    }
  }

  changePath() {
    this.recovery.changePath()
    this.fillWindow()
  }

  fillWindow() {
    const { channel, recovery, segments } = this
    const { cipher, owner } = channel
    const size = channel.chooseSize(this.unsentBytes)
    recovery.isCarried = Boolean(owner.carrier())
    const due = recovery.take(cipher.sent + 1, this.unsentBytes / size, this.clock.now())
    if (segments.has(due[0])) owner.doubt?.()
    // Sending can change the path and so come back here. All frames are therefore sealed first.
    const frames = due.map(index => {
      if (segments.has(index)) owner.count('segments_retransmitted')
      else segments.set(index, this.cut(index, size))
      return cipher.seal(concatBrief(segments.get(index)))
    })
    frames.unshift(...this.copiesAheadOf(due).map(parts => cipher.seal(concatBrief(parts))))
    for (const frame of frames) owner.send(frame, true)
    this.armTimer()
  }

  /** The unacknowledged messages should arrive together, because the last revokes another. */
  bundle() {
    this.bundled = this.newest
  }

  /**
   * The rest of a bundle, if its first segment is due. The receiver keeps it until then.
   * Copies of segments that have arrived could fill a short queue before the first one for ever.
   * @param {number[]} due
   */
  copiesAheadOf(due) {
    const isBundled = this.bundled && this.segments.size <= BUNDLE_SEGMENTS
    if (!isBundled || due[0] !== this.recovery.oldest) return []
    const later = [...this.segments.keys()].slice(1)
    return later.filter(index => !hasArrived(this.lastAck, index)).map(at => this.segments.get(at))
  }

  /**
   * @param {number} index
   * @param {number} size
   */
  cut(index, size) {
    /** @type {Uint8Array[]} */
    const parts = [Uint8Array.of(DATA), toUint(index, 8)]
    for (let room = size; room && this.uncut;) {
      const { record } = this.uncut.message
      const part = record.subarray(this.cutBytes, this.cutBytes + room)
      parts.push(part)
      room -= part.length
      this.unsentBytes -= part.length
      this.cutBytes += part.length
      if (this.cutBytes < record.length) break
      this.uncut.lastSegment = index
      this.uncut = this.uncut.next
      this.cutBytes = 0
    }
    return parts
  }

  /** @param {import('./congestion.js').Ack} ack */
  onAck(ack) {
    const { recovery } = this
    const { oldest } = recovery
    this.heardMs = this.clock.now()
    this.lastAck = ack
    recovery.acknowledge(ack, this.uncut !== null, this.heardMs)
    for (let index = oldest; index < recovery.oldest; index++) this.segments.delete(index)
    this.confirm(recovery.oldest)
    this.channel.owner.acknowledged?.(recovery.congestion.timeoutMs)
    this.fillWindow()
    this.channel.owner.refill?.()
    if (recovery.oldest > oldest) this.channel.owner.progress()
  }

  /** @param {number} next */
  confirm(next) {
    while (this.oldest?.lastSegment < next) {
      this.queuedBytes -= this.oldest.message.record.length
      if (this.oldest === this.bundled) this.bundled = null
      this.oldest = this.oldest.next
    }
    if (!this.oldest) this.newest = null
  }

  armTimer() {
    if (this.timerMs <= this.recovery.dueMs) return
    const timerMs = (this.timerMs = this.recovery.dueMs)
    const waitMs = Math.max(1, Math.ceil(timerMs - this.clock.now()))
    this.clock.after(waitMs, () => this.timerMs === timerMs && this.onTimer())
  }

  onTimer() {
    this.timerMs = Infinity
    if (!this.segments.size || !this.channel.isOpen) return
    const { owner } = this.channel
    // The time for which a timeout is held is our own backlog, and no silence of the peer.
    const isGone = this.clock.now() - this.heardMs > GIVE_UP_MS
    const act = () => (isGone ? owner.end('the peer stopped responding', false) : this.fillWindow())
    if (!owner.timeouts || this.clock.now() < this.recovery.dueMs) return act()
    // An acknowledgement that is read meanwhile starts a new timer.
    const { lastAck } = this
    const isAwaited = () => this.lastAck === lastAck && this.channel.isOpen
    owner.timeouts.expire(isAwaited, act)
  }
}

class Receiver {
  next = 0
  /** @type {Map<number, Uint8Array>} */
  buffered = new Map()
  unacknowledged = 0
  isTimerSet = false
  acknowledgedMs = -Infinity
  header = new Uint8Array(HEADER_BYTES)
  record = this.header // being filled
  filledBytes = 0

  /** @param {Channel} channel */
  constructor(channel) {
    this.channel = channel
  }

  /** @param {number} index */
  has(index) {
    return index < this.next || this.buffered.has(index)
  }

  /**
   * @param {number} index
   * @param {Uint8Array} bytes
   */
  onData(index, bytes) {
    const { clock, owner } = this.channel
    if (this.has(index)) owner.doubt?.()
    const isRapid = clock.now() - this.acknowledgedMs < ACK_DELAY_MS
    const expectsMore = (owner.batches && isRapid) || bytes.length >= SEGMENT_BYTES
    const isRoutine = index === this.next && !this.buffered.size && expectsMore
    if (index >= this.next && index < this.next + SPAN) this.buffered.set(index, bytes)
    while (this.buffered.has(this.next) && this.channel.isOpen) {
      this.consume(this.buffered.get(this.next))
      this.buffered.delete(this.next++)
    }
    const most = isRapid ? ACK_BATCH_MAX : ACK_EVERY
    if (++this.unacknowledged >= most || !isRoutine) return this.acknowledge()
    if (this.unacknowledged === ACK_EVERY) return clock.afterInput(() => this.acknowledge())
    if (this.isTimerSet) return
    this.isTimerSet = true
    clock.after(ACK_DELAY_MS, () => {
      this.isTimerSet = false
      this.acknowledge()
    })
  }

  /** @param {Uint8Array} bytes  the next part of the record stream */
  consume(bytes) {
    const { owner } = this.channel
    while (bytes.length) {
      const part = bytes.subarray(0, this.record.length - this.filledBytes)
      bytes = bytes.subarray(part.length)
      this.record.set(part, this.filledBytes)
      this.filledBytes += part.length
      if (this.record === this.header && this.filledBytes === HEADER_BYTES) {
        const size = readUint(this.header, 0, 4)
        if (size > MESSAGE_BYTES_MAX) return owner.end('the peer sent an oversized message', true)
        this.record = new Uint8Array(HEADER_BYTES + size)
        this.record.set(this.header)
      }
      if (this.filledBytes < this.record.length) continue
      owner.deliver(readRecord(this.record))
      this.record = this.header
      this.filledBytes = 0
    }
  }

  acknowledge() {
    const { channel, next } = this
    if (!this.unacknowledged || !channel.isOpen) return
    this.unacknowledged = 0
    this.acknowledgedMs = channel.clock.now()
    const bits = [...this.buffered.keys()].map(index => index - next)
    const bitmap = new Uint8Array((Math.max(-1, ...bits) >> 3) + 1)
    for (const bit of bits) bitmap[bit >> 3] |= 1 << (bit & 7)
    const largest = toUint(channel.cipher.largest, 8)
    channel.transmit(concat(Uint8Array.of(ACK), largest, toUint(next, 8), bitmap))
  }
}
