/** The values that wait for one listener. */

const BEHIND = { events: 1024, bytes: 16_000_000 } // from here on, history waits for the listener
const FULL = { events: 16_384, bytes: 64_000_000 }

/** @param {unknown} value */
const sizeOf = value => (value instanceof Uint8Array ? value.length : 0)

export class Backlog {
  /** @type {{value: any, receipt?: import('./receipt.js').Receipt}[]} */
  items = []
  bytes = 0
  taken = 0 // by the listener, in all

  get size() {
    return this.items.length
  }

  get first() {
    return this.items[0]
  }

  get isBehind() {
    return this.size >= BEHIND.events || this.bytes >= BEHIND.bytes
  }

  get isFull() {
    return this.size >= FULL.events || this.bytes >= FULL.bytes
  }

  /**
   * @param {unknown} value
   * @param {import('./receipt.js').Receipt} [receipt]
   */
  push(value, receipt) {
    this.items.push({ value, receipt })
    this.bytes += sizeOf(value)
  }

  shift() {
    this.taken += 1
    this.bytes -= sizeOf(this.first.value)
    return this.items.shift()
  }

  /** @param {Backlog} other  whose values all move to the end of this backlog */
  takeOver(other) {
    this.items = this.size ? this.items.concat(other.items) : other.items
    this.bytes += other.bytes
    other.items = []
    other.bytes = 0
  }

  /** @param {number} outcome */
  settleAll(outcome) {
    this.bytes = 0
    for (const { receipt } of this.items.splice(0)) receipt?.settle(outcome)
  }
}
