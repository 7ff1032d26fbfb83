// The direct messages between us and one member.
//
// If the member has this module, they arrive once and in the order of their emits, or the program
// is told. Nothing is sent again to a member that has restarted, and nothing arrives after its ttl.
//
// undecided  No hello has told yet whether the member sends receipts. Each message goes out at once
//            as an early copy, which only other software delivers, and also waits here.
// open       Its hello has offered receipts. sender.js and receiver.js do the work.
// plain      It has not, or it has sent none for UNDECIDED_TICKS. Each message goes out once.
// ended      The member has left or restarted, or our peer has closed. Nothing leads out of it.
//
// Invariants:
// * Each message gets one outcome, and waits here only until then.
// * The waiting messages have at most QUEUE_BYTES.
// * After one report of a loss, the next needs a confirmation in between. So a departure causes one.
// * While nothing is unconfirmed, the channel sends only receipts, and a few probes after a detour.

import { steadyMs } from '../base/base.js'
import { PathFinder } from './detours.js'
import { Receiver } from './receiver.js'
import { Sender, weighPacket } from './sender.js'
import { KIND, Stamps, makeBarePacket, markEarly } from './stamps.js'

const UNDECIDED_TICKS = 35 // until our last hello has had its response
const QUEUE_BYTES = 24_000_000 // two messages of the largest size, with their headers
const SHORT_QUEUE_BYTES = 256_000 // beyond it, an emit waits
const ATTEMPTS_PER_HELLO = 3

/**
 * @typedef {object} ChannelHooks
 * @property {Route} route the fields that lead a packet to the member
 * @property {Timers} timers
 * @property {Paths} paths
 * @property {(packet: Decoded, to?: Endpoint) => void} send on the current path, unless `to` is given
 * @property {(packets: Decoded[], from: Endpoint) => void} deliver those of one message
 * @property {() => void} sayHello
 * @property {() => void} reportLoss
 */

export class Channel {
  /** @type {'undecided' | 'open' | 'plain' | 'ended'} */
  #state = 'undecided'
  #hooks
  #firstSeq
  #stamps
  #sender
  #receiver
  #pathFinder
  /** @type {Set<DirectMessage>} in the order of their emits */
  #waiting = new Set()
  #waitingBytes = 0
  /** @type {(() => void)[]} */
  #blockedEmits = []
  #ticks = 0
  #hasAbandonedEarlyCopy = false // a member with receipts will not have delivered it
  #hasReported = false
  /** @type {DirectOutcome} of a message in the states `plain` and `ended` */
  #lateOutcome = 'unconfirmable'

  /**
   * @param {ChannelHooks} hooks
   * @param {Channel} [former] a late hello can bring its IDs back, so we do not reuse its numbers
   */
  constructor(hooks, former) {
    this.#hooks = hooks
    this.#firstSeq = former ? (former.#sender?.nextSeq ?? former.#firstSeq) : 0
  }

  get isOpen() {
    return this.#state === 'open'
  }

  /** @type {(ourId: string, hello: Hello) => void} one with an ID */
  readHello(ourId, { id, clockMs }) {
    if (this.#state === 'open' || this.#state === 'ended') return
    if (clockMs === undefined) this.#becomePlain()
    else this.#open(new Stamps(ourId, id), clockMs)
  }

  /** Runs once a tick. */
  tick() {
    this.#ticks += 1
    if (this.#state === 'open') this.#pathFinder.tick()
    if (this.#state !== 'undecided' || this.#ticks < UNDECIDED_TICKS) return
    if (this.#waiting.size > 0) this.#hasAbandonedEarlyCopy = true
    this.#becomePlain()
  }

  /** @param {'undelivered' | 'closed'} outcome of the messages that wait in an open channel */
  end(outcome) {
    const isUnknown = !this.isOpen && outcome === 'undelivered'
    this.#state = 'ended'
    if (!isUnknown) this.#lateOutcome = outcome
    this.#failAll(this.#lateOutcome)
  }

  /**
   * Gives a message its place in the order. fill() or cancel() must follow.
   * @type {(ttlMs: number | undefined) => DirectMessage}
   */
  reserve(ttlMs) {
    /** @type {DirectMessage} */
    const message = { numberedParts: 0, bytes: 0 }
    message.outcome = new Promise(resolve => (message.settle = resolve))
    this.#waiting.add(message)
    if (this.#state === 'plain' || this.#state === 'ended') {
      this.cancel(message, this.#lateOutcome)
      return message
    }
    this.#sender?.add(message)
    if (ttlMs === undefined) return message
    message.expiresMs = steadyMs() + ttlMs
    message.timer = this.#hooks.timers.set(() => this.#expire(message), ttlMs)
    return message
  }

  /** @type {(message: DirectMessage, packets: Decoded[]) => Decoded[]} what the peer must send */
  fill(message, packets) {
    if (!this.#waiting.has(message)) return this.isOpen ? [] : packets
    const bytes = packets.reduce((sum, packet) => sum + weighPacket(packet), 0)
    if (this.#waitingBytes + bytes > QUEUE_BYTES) {
      this.cancel(message, this.isOpen ? 'undelivered' : 'unconfirmable')
      if (!this.isOpen) this.#hasAbandonedEarlyCopy = true
      return this.isOpen ? [] : packets.map(markEarly)
    }
    // The head has the fields of the whole message.
    const [head, ...fragments] = packets
    const bare = fragments.map(each => makeBarePacket(this.#hooks.route, each.message))
    Object.assign(message, { packets: [head, ...bare], bytes })
    this.#waitingBytes += bytes
    this.#sender?.flush()
    return this.isOpen ? [] : packets.map(markEarly)
  }

  /** @type {(message: DirectMessage, outcome: DirectOutcome) => void} */
  cancel(message, outcome) {
    this.#settle(message, outcome)
    this.#sender?.flush()
  }

  /** @returns {Promise<void>} resolves when the queue is short, or the member is silent */
  async awaitRoom() {
    if (this.#isBlocking) await new Promise(resolve => this.#blockedEmits.push(() => resolve(null)))
  }

  /** @type {(packet: Decoded, from: Endpoint) => boolean} whether the member has sent it */
  read(packet, from) {
    const stamp = this.isOpen && this.#stamps.read(packet)
    if (!stamp) return false
    if (stamp.kind === KIND.receipt) {
      this.#pathFinder.readReceipt(stamp)
      this.#sender.readReceipt(stamp, packet.message)
    } else {
      this.#receiver.read(packet, stamp, from)
    }
    return true
  }

  /** @type {(stamps: Stamps, itsClockMs: number) => void} */
  #open(stamps, itsClockMs) {
    const { route, timers, paths, send, deliver } = this.#hooks
    this.#state = 'open'
    this.#stamps = stamps
    this.#receiver = new Receiver({
      timers,
      deliver,
      sendReceipt: (stamp, bits, to) => send(stamps.write(makeBarePacket(route, bits), stamp), to)
    })
    const senderHooks = {
      timers,
      send: (packet, stamp, way) => send(stamps.write(packet ?? makeBarePacket(route), stamp), way),
      onConfirmed: message => this.#settle(message, 'confirmed'),
      onStalled: attempt => this.#handleStall(attempt),
      onHopeless: () => this.#failAll('undelivered')
    }
    this.#sender = new Sender(senderHooks, { firstSeq: this.#firstSeq, itsClockMs })
    this.#pathFinder = new PathFinder(paths, this.#sender)
    if (this.#hasAbandonedEarlyCopy) this.#reportLoss()
    for (const message of this.#waiting) this.#sender.add(message)
    this.#sender.flush()
  }

  #becomePlain() {
    this.#state = 'plain'
    this.#failAll('unconfirmable')
  }

  /** @param {number} attempt */
  #handleStall(attempt) {
    this.#pathFinder.seekDetour(attempt)
    // The member may lack our ID, or it has restarted or given us up.
    if (attempt % ATTEMPTS_PER_HELLO === 1) this.#hooks.sayHello()
    this.#unblockEmits()
  }

  /** @param {DirectMessage} message */
  #expire(message) {
    if (!this.isOpen) this.#hasAbandonedEarlyCopy = true
    this.cancel(message, this.isOpen ? 'undelivered' : 'unconfirmable')
  }

  /** @param {DirectOutcome} outcome */
  #failAll(outcome) {
    // From the newest on, so that the sender has nothing left to release with a probe.
    for (const message of [...this.#waiting].reverse()) this.#settle(message, outcome)
  }

  /** @type {(message: DirectMessage, outcome: DirectOutcome) => void} */
  #settle(message, outcome) {
    if (!this.#waiting.delete(message)) return
    this.#waitingBytes -= message.bytes
    if (message.timer !== undefined) this.#hooks.timers.clear(message.timer)
    if (outcome === 'confirmed') this.#hasReported = false
    else this.#sender?.withdraw(message)
    if (outcome === 'undelivered') this.#reportLoss()
    message.settle(outcome)
    this.#unblockEmits()
  }

  #reportLoss() {
    if (!this.#hasReported) this.#hooks.reportLoss()
    this.#hasReported = true
  }

  get #isBlocking() {
    return this.isOpen && !this.#sender.isStalled && this.#waitingBytes > SHORT_QUEUE_BYTES
  }

  #unblockEmits() {
    if (this.#isBlocking) return
    for (const unblock of this.#blockedEmits.splice(0)) unblock()
  }
}
