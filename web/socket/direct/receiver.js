// The receiving half of a channel: it delivers whole messages in their order, and sends receipts.
//
// Invariants:
// * Each part before `awaitedSeq` has been released once, or the sender has withdrawn it.
// * The last part of a message is released only if the message is delivered, so a receipt never
//   confirms a message that has expired, or one for a room that the program has not opened.
// * At most SPAN_PARTS parts are held behind a gap, and one message is unfinished.

import { steadyMs } from '../base/base.js'
import { KIND, SPAN_PARTS, encodeHeld } from './stamps.js'
import { RECEIPT_DELAY_MS } from './timeouts.js'

const PARTS_PER_RECEIPT = 4
const UNFINISHED_PARTS = 10_000 // more than the largest message has

/**
 * @typedef {object} ReceiverHooks
 * @property {Timers} timers
 * @property {(receipt: Stamp, heldBits: Uint8Array, to: Endpoint) => void} sendReceipt
 * @property {(packets: Decoded[], from: Endpoint, ttlEndMs: number) => void} deliver
 * @property {(packet: Decoded) => boolean} isOfOpenRoom
 */

export class Receiver {
  #hooks
  #awaitedSeq = 0
  /** @type {number | undefined} of the last message for a room that is not open */
  #refusedSeq
  /** @type {Map<number, {packet: Decoded, stamp: Stamp}>} by `seq` */
  #held = new Map()
  /** @type {Decoded[]} */
  #unfinished = []
  /** @type {{serial: number, from: Endpoint}} of the last packet; its receipt takes its way back */
  #latest
  #owedParts = 0
  #timer

  /** @param {ReceiverHooks} hooks */
  constructor(hooks) {
    this.#hooks = hooks
  }

  /** @type {(packet: Decoded, stamp: Stamp, from: Endpoint) => void} a part or a probe */
  read(packet, stamp, from) {
    this.#latest = { serial: stamp.serial, from }
    this.#skipTo(stamp.floor)
    const isPart = stamp.kind !== KIND.probe
    const offset = stamp.seq - this.#awaitedSeq
    const isInOrder = isPart && offset === 0 && this.#held.size === 0
    if (isPart && offset >= 0 && offset < SPAN_PARTS) this.#held.set(stamp.seq, { packet, stamp })
    while (this.#held.has(this.#awaitedSeq)) this.#release()

    this.#owedParts += 1
    if (!isInOrder || this.#owedParts >= PARTS_PER_RECEIPT) this.#confirm()
    else this.#timer ??= this.#hooks.timers.set(() => this.#confirm(), RECEIPT_DELAY_MS)
  }

  /** @param {number} floor */
  #skipTo(floor) {
    if (floor <= this.#awaitedSeq) return
    this.#awaitedSeq = floor
    this.#unfinished = []
    for (const seq of this.#held.keys()) {
      if (seq < floor) this.#held.delete(seq)
    }
  }

  #release() {
    const { packet, stamp } = this.#held.get(this.#awaitedSeq)
    this.#held.delete(this.#awaitedSeq)
    if (findTtlEndMs(stamp) < steadyMs()) return // the sender withdraws it, or corrects its time
    const beginsMessage = packet.index <= 0
    if (beginsMessage && !this.#hooks.isOfOpenRoom(packet)) {
      this.#refusedSeq = stamp.seq
      return
    }
    this.#awaitedSeq += 1
    if (beginsMessage || this.#unfinished.length === UNFINISHED_PARTS) this.#unfinished = []
    this.#unfinished.push(packet)
    if (stamp.kind === KIND.part) return
    const packets = this.#unfinished.splice(0)
    if (packets[0].index <= 0) this.#hooks.deliver(packets, this.#latest.from, findTtlEndMs(stamp))
  }

  #confirm() {
    if (this.#timer !== undefined) this.#hooks.timers.clear(this.#timer)
    this.#timer = undefined
    this.#owedParts = 0
    const { serial, from } = this.#latest
    const kind = this.#refusedSeq === this.#awaitedSeq ? KIND.refusal : KIND.receipt
    const receipt = { kind, seq: this.#awaitedSeq, serial, timeMs: steadyMs() }
    this.#hooks.sendReceipt(receipt, encodeHeld(this.#awaitedSeq, [...this.#held.keys()]), from)
  }
}

/** @type {(stamp: Stamp) => number} its time has only the low 32 bits of our clock */
function findTtlEndMs({ kind, timeMs }) {
  const nowMs = steadyMs()
  return kind === KIND.lastPartWithTtl ? nowMs + ((timeMs - nowMs) | 0) : Infinity
}
