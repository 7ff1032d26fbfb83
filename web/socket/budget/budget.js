// Shares the device's line among all that it sends.
//
// Files and photos fill the line, but keep its queue short, so a line of chat never waits long.
// Each datagram is charged to one token bucket, whose rate rate.js finds. There are three classes:
//
// at once  What belongs to no flow, such as a small event, a position or a receipt, and the only
//          packet of a flow.
// small    A flow whose whole backlog fits into the overdraft may use that overdraft.
// bulk     The other flows wait until the debt is paid, and then take turns, a packet each.
//
// Invariants:
// * No flow waits for another one's response. A slow or silent receiver fills only the window of
//   its own flow (flow.js), which then leaves its turns to the others.
// * The timer runs while a flow waits, and each time lets at least one packet go. So no class
//   starves, and the rate always gets new samples.

import { FULL_PACKET_BYTES, steadyMs } from '../base/base.js'
import { Flow } from './flow.js'
import { LineRate } from './rate.js'

const OVERDRAFT_MS = 250
const OVERDRAFT_BYTES = 64 * FULL_PACKET_BYTES // also while no queue has shown the line's rate
const SAVINGS_MS = 15 // a timer may be late
const SHORTEST_WAIT_MS = 8 // each send postpones the timer of the peer's own queue
const UDP_HEADER_BYTES = 28

export class Budget {
  rate = new LineRate()
  sentBytes = 0
  #timers
  /** @type {Set<Producer>} in the order of their turns */
  #waiting = new Set()
  #debtBytes = 0 // negative for savings
  #paidMs = steadyMs()
  #prepaidBytes = 0 // of the flows' packets that are still being encoded
  #timer

  /** @param {Timers} timers */
  constructor(timers) {
    this.#timers = timers
  }

  get overdraftBytes() {
    const { isKnown, bytesPerMs } = this.rate
    return Math.min(isKnown ? OVERDRAFT_MS * bytesPerMs : Infinity, OVERDRAFT_BYTES)
  }

  /** @type {(producer: Producer) => Flow} */
  openFlow(producer) {
    return new Flow(this, producer)
  }

  /** @type {Wrapper} for `send` */
  chargeDatagrams = (send, data, ...to) => {
    const bytes = data.length + UDP_HEADER_BYTES
    const unpaidBytes = Math.max(bytes - this.#prepaidBytes, 0)
    this.#prepaidBytes -= bytes - unpaidBytes
    this.#payDebt()
    const limitBytes = Math.max(this.#debtBytes, OVERDRAFT_MS * this.rate.bytesPerMs)
    this.#debtBytes = Math.min(this.#debtBytes + unpaidBytes, limitBytes)
    this.sentBytes += unpaidBytes
    return send(data, ...to)
  }

  /** @param {Producer} producer it may have become ready */
  wake(producer) {
    this.#waiting.add(producer)
    this.#serve(false)
  }

  /** @param {Departure} departure of a packet that has arrived, so earlier ones have left the line */
  noteArrival({ sentBytes }) {
    this.#payDebt()
    this.#debtBytes = Math.min(this.#debtBytes, this.sentBytes - sentBytes + FULL_PACKET_BYTES)
    this.#stopTimer() // the rate may have changed
    this.#startTimer()
  }

  /** @param {boolean} isDue whether the next packet goes whatever the debt */
  #serve(isDue) {
    this.#payDebt()
    // The loop also visits the producers that it moves to the end.
    for (const producer of this.#waiting) {
      if (!producer.isReady()) {
        this.#waiting.delete(producer)
      } else if (isDue || this.#computeWaitMs(producer) <= 0) {
        isDue = false
        this.#giveTurn(producer)
      } else {
        this.rate.noteDemand()
      }
    }
    if (this.#waiting.size === 0) this.#stopTimer()
    else this.#startTimer()
  }

  /** @param {Producer} producer */
  #giveTurn(producer) {
    this.#waiting.delete(producer)
    this.#waiting.add(producer)
    this.rate.noteTurn()
    const bytes = producer.sendNext()
    this.#debtBytes += bytes
    this.#prepaidBytes = Math.min(this.#prepaidBytes + bytes, OVERDRAFT_BYTES)
    this.sentBytes += bytes
  }

  /** @type {(producer: Producer) => number} */
  #computeWaitMs(producer) {
    const backlogBytes = producer.countBacklog()
    if (backlogBytes <= FULL_PACKET_BYTES) return 0
    const { bytesPerMs, drainedMs } = this.rate
    const isSmall = backlogBytes <= this.overdraftBytes
    if (isSmall) return (this.#debtBytes - this.overdraftBytes) / bytesPerMs
    return Math.max(this.#debtBytes / bytesPerMs, drainedMs - steadyMs())
  }

  #payDebt() {
    const { bytesPerMs } = this.rate
    const nowMs = steadyMs()
    const paidBytes = (nowMs - this.#paidMs) * bytesPerMs
    this.#debtBytes = Math.max(this.#debtBytes - paidBytes, -SAVINGS_MS * bytesPerMs)
    this.#paidMs = nowMs
  }

  #startTimer() {
    if (this.#timer !== undefined || this.#waiting.size === 0) return
    const waitMs = Math.min(...[...this.#waiting].map(each => this.#computeWaitMs(each)))
    const serve = () => {
      this.#timer = undefined
      this.#serve(true)
    }
    this.#timer = this.#timers.set(serve, Math.max(waitMs, SHORTEST_WAIT_MS))
  }

  #stopTimer() {
    if (this.#timer !== undefined) this.#timers.clear(this.#timer)
    this.#timer = undefined
  }
}
