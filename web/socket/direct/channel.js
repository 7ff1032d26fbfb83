// The direct messages between us and one member.
//
// If the member has this module, they arrive once and in the order of their emits, or the program
// is told. Nothing is sent again to a member that has restarted, and nothing arrives after its ttl.
//
// undecided  No hello has come yet, so the member may lack this module. Each message goes out at
//            once as an early copy, which only other software delivers, and also waits here.
// open       Its hello has come. sender.js and receiver.js do the work.
// plain      It has sent none for UNDECIDED_TICKS. Each message goes out once.
// ended      The member has left or restarted, or our peer has closed. Nothing leads out of it.
//
// Invariants:
// * Each message gets one outcome, and waits here only until then.
// * The waiting messages have at most QUEUE_BYTES.
// * After one report of a loss, the next needs a confirmation in between. So a departure causes one.
//   That also holds for each room that the member has not opened again after a restart.
// * While nothing is unconfirmed, the channel sends only receipts, a few probes after a detour, and
//   those that check the path of fleeting messages.

import { Buffer } from 'socket:buffer'
import { steadyMs } from '../base/base.js'
import { PathFinder } from './detours.js'
import { QUEUE_BYTES, SHORT_QUEUE_BYTES } from './queues.js'
import { Receiver } from './receiver.js'
import { Sender, weighPacket } from './sender.js'
import { Stamps, isReceipt, makeBarePacket, markEarly } from './stamps.js'

const UNDECIDED_TICKS = 35 // until our last hello has had its response
const ATTEMPTS_PER_HELLO = 3

/**
 * @typedef {object} ChannelHooks
 * @property {Route} route the fields that lead a packet to the member
 * @property {Timers} timers
 * @property {Budget} budget
 * @property {Paths} paths
 * @property {(packet: Decoded, to?: Endpoint) => void} send on the current path, unless `to` is given
 * @property {(packets: Decoded[], from: Endpoint) => void} deliver those of one message
 * @property {(packet: Decoded) => boolean} isOfOpenRoom
 * @property {() => void} sayHello
 * @property {() => void} reportLoss
 * @property {(isUnconfirmed: boolean) => void} noteUnconfirmed whether a message awaits a receipt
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
  /** @type {Map<DirectMessage, (value?: unknown) => void>} only of waiting messages */
  #blockedEmits = new Map()
  #ticks = 0
  #hasSentUnconfirmable = false // if a hello then comes, that may have been a loss
  #hasReported = false
  /** @type {Set<string>} the member has refused their last message, and the program knows that */
  #refusedRooms = new Set()
  /** @type {DirectOutcome} of a message in the states `plain` and `ended` */
  #lateOutcome = 'unconfirmable'

  /**
   * @param {ChannelHooks} hooks
   * @param {Channel} [former] a late hello can bring its IDs back, so we do not reuse its numbers
   */
  constructor(hooks, former) {
    this.#hooks = hooks
    this.#firstSeq = former ? (former.#sender?.nextSeq ?? former.#firstSeq) : 0
    // A member that slept when we met it often wakes at another endpoint, and so arrives anew.
    if (former && !former.#sender) this.#hasSentUnconfirmable = former.#hasSentUnconfirmable
  }

  get isOpen() {
    return this.#state === 'open'
  }

  get isSilent() {
    return !this.isOpen || this.#sender.isStalled
  }

  get waitingBytes() {
    return this.#waitingBytes
  }

  /** @type {(ourId: string, hello: Hello) => void} one with an ID */
  readHello(ourId, { id, clockMs }) {
    if (this.#state === 'open' || this.#state === 'ended') return
    this.#open(new Stamps(ourId, id), clockMs)
  }

  /** Runs once a tick. */
  tick() {
    this.#ticks += 1
    // On some systems, the timer of a ttl stands still while the device sleeps.
    for (const message of this.#waiting) {
      if (message.expiresMs <= steadyMs()) this.#abandon(message)
    }
    if (this.isOpen) this.#pathFinder.tick()
    if (this.#state === 'undecided' && this.#ticks >= UNDECIDED_TICKS) this.#becomePlain()
  }

  /** The member has the module after all, or has not been there. */
  reportUnconfirmable() {
    if (this.#hasSentUnconfirmable) this.#reportLoss()
    this.#hasSentUnconfirmable = false
  }

  /** A message has gone out past the channel. */
  noteFleeting() {
    if (this.isOpen) this.#pathFinder.noteFleeting()
  }

  /** Ends all waiting messages. Later ones use the same channel. */
  giveUp() {
    this.#fail([...this.#waiting], this.#lossOutcome)
  }

  /** @param {'undelivered' | 'closed'} outcome of the messages that wait in an open channel */
  end(outcome) {
    const isUnknown = !this.isOpen && outcome === 'undelivered'
    const closesTooSoon = this.isOpen && outcome === 'closed' && this.#waiting.size > 0
    if (closesTooSoon) {
      this.#sender.sendRest()
      this.#reportLoss()
    }
    this.#state = 'ended'
    if (!isUnknown) this.#lateOutcome = outcome
    this.#fail([...this.#waiting], this.#lateOutcome)
    this.#sender?.stop()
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
      // A member that has left may still be there. But without a channel, nothing enforces a ttl.
      message.goesOutOnce = ttlMs === undefined
      this.cancel(message, this.#lateOutcome)
      return message
    }
    this.#sender?.add(message)
    this.#noteUnconfirmed()
    if (ttlMs === undefined) return message
    message.expiresMs = steadyMs() + ttlMs
    message.timer = this.#hooks.timers.set(() => this.#abandon(message), ttlMs)
    return message
  }

  /** @type {(message: DirectMessage, packets: Decoded[]) => Decoded[]} what the peer must send */
  fill(message, packets) {
    if (!this.#waiting.has(message)) return message.goesOutOnce ? packets : []
    const bytes = packets.reduce((sum, packet) => sum + weighPacket(packet), 0)
    if (this.#waitingBytes + bytes > QUEUE_BYTES) this.#abandon(message)
    else this.#enqueue(message, packets, bytes)
    return this.isOpen ? [] : packets.map(markEarly)
  }

  /** @type {(message: DirectMessage, outcome: DirectOutcome) => void} */
  cancel(message, outcome) {
    this.#settle(message, outcome)
    this.#sender?.flush()
  }

  /**
   * Resolves when the queue is short, the member is silent, or the message has its outcome.
   * @type {(message: DirectMessage) => Promise<void>}
   */
  async awaitRoom(message) {
    if (!this.#isBlocking || !this.#waiting.has(message)) return
    await new Promise(resolve => this.#blockedEmits.set(message, resolve))
  }

  /** @type {(packet: Decoded, from: Endpoint) => boolean} whether the member has sent it */
  read(packet, from) {
    const stamp = this.isOpen && this.#stamps.read(packet)
    if (!stamp) return false
    if (isReceipt(stamp.kind)) {
      this.#pathFinder.readReceipt(stamp)
      this.#sender.readReceipt(stamp, packet.message)
    } else {
      this.#receiver.read(packet, stamp, from)
    }
    return true
  }

  /** @type {(message: DirectMessage, packets: Decoded[], bytes: number) => void} */
  #enqueue(message, [head, ...fragments], bytes) {
    // The head has the fields of the whole message.
    const bare = fragments.map(each => makeBarePacket(this.#hooks.route, each.message))
    const room = Buffer.from(head.subclusterId).toString('base64')
    Object.assign(message, { packets: [head, ...bare], bytes, room })
    this.#waitingBytes += bytes
    this.#sender?.flush()
  }

  /** @type {(stamps: Stamps, itsClockMs: number) => void} */
  #open(stamps, itsClockMs) {
    const { route, timers, budget, paths, send, deliver, isOfOpenRoom } = this.#hooks
    this.#state = 'open'
    this.#stamps = stamps
    this.#receiver = new Receiver({
      timers,
      deliver,
      isOfOpenRoom,
      sendReceipt: (stamp, bits, to) => send(stamps.write(makeBarePacket(route, bits), stamp), to)
    })
    const senderHooks = {
      timers,
      budget,
      countBacklog: () => this.#waitingBytes,
      send: (packet, stamp, way) => send(stamps.write(packet ?? makeBarePacket(route), stamp), way),
      onConfirmed: message => this.#settle(message, 'confirmed'),
      onRefused: message => this.#handleRefusal(message.room),
      onStalled: attempt => this.#handleStall(attempt),
      onHopeless: () => this.giveUp()
    }
    this.#sender = new Sender(senderHooks, { firstSeq: this.#firstSeq, itsClockMs })
    this.#pathFinder = new PathFinder(paths, this.#sender)
    this.reportUnconfirmable()
    for (const message of this.#waiting) this.#sender.add(message)
    this.#noteUnconfirmed()
    this.#sender.flush()
  }

  #noteUnconfirmed() {
    if (this.#sender) this.#hooks.noteUnconfirmed(this.#waiting.size > 0)
  }

  #becomePlain() {
    this.#state = 'plain'
    this.giveUp()
  }

  /**
   * A refusal for each message would hold up the other rooms, by one round trip each.
   * @param {string} room
   */
  #handleRefusal(room) {
    const refused = [...this.#waiting].filter(message => message.room === room)
    this.#fail(refused, 'undelivered')
    this.#refusedRooms.add(room)
  }

  /** @param {number} attempt */
  #handleStall(attempt) {
    this.#pathFinder.seekDetour(attempt)
    // The member may lack our ID, or it has restarted or given us up.
    if (attempt % ATTEMPTS_PER_HELLO === 1) this.#hooks.sayHello()
    this.#unblockEmits()
  }

  /** @returns {DirectOutcome} before the channel opens, an early copy may have been delivered */
  get #lossOutcome() {
    return this.isOpen ? 'undelivered' : 'unconfirmable'
  }

  /** @param {DirectMessage} message */
  #abandon(message) {
    this.cancel(message, this.#lossOutcome)
  }

  /** @type {(messages: DirectMessage[], outcome: DirectOutcome) => void} */
  #fail(messages, outcome) {
    // From the newest on, so that the sender has nothing left to release with a probe.
    for (const message of messages.reverse()) this.#settle(message, outcome)
  }

  /** @type {(message: DirectMessage, outcome: DirectOutcome) => void} */
  #settle(message, outcome) {
    if (!this.#waiting.delete(message)) return
    this.#waitingBytes -= message.bytes
    if (message.timer !== undefined) this.#hooks.timers.clear(message.timer)
    if (outcome !== 'confirmed') this.#sender?.withdraw(message)
    if (outcome === 'unconfirmable') message.goesOutOnce = true // if the peer still seals it
    this.#noteOutcome(outcome, message.room)
    this.#noteUnconfirmed()
    message.settle(outcome)
    this.#unblockEmit(message)
    this.#unblockEmits()
  }

  /** @type {(outcome: DirectOutcome, room: string | undefined) => void} */
  #noteOutcome(outcome, room) {
    if (outcome === 'confirmed') {
      this.#hasReported = false
      this.#refusedRooms.delete(room)
    } else if (outcome === 'unconfirmable') {
      this.#hasSentUnconfirmable = true
    } else if (outcome === 'undelivered' && !this.#refusedRooms.has(room)) {
      this.#reportLoss()
    }
  }

  #reportLoss() {
    if (!this.#hasReported) this.#hooks.reportLoss()
    this.#hasReported = true
  }

  get #isBlocking() {
    return !this.isSilent && this.#waitingBytes > SHORT_QUEUE_BYTES
  }

  #unblockEmits() {
    if (this.#isBlocking) return
    for (const message of this.#blockedEmits.keys()) this.#unblockEmit(message)
  }

  /** @param {DirectMessage} message */
  #unblockEmit(message) {
    this.#blockedEmits.get(message)?.()
    this.#blockedEmits.delete(message)
  }
}
