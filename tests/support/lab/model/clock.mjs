/** Virtual time in milliseconds: a queue of actions, which run in the order of their times. */

const EPOCH_MS = Date.UTC(2026, 0, 1)

const isBefore = (a, b) => a.ms < b.ms || (a.ms === b.ms && a.serial < b.serial)

export class Clock {
  #heap = []
  #serial = 0
  #endMs = 0 // of pass()

  constructor(ms) {
    this.ms = ms
  }

  get wallMs() {
    return EPOCH_MS + Math.floor(this.ms)
  }

  /** An action returns true if it ran a peer's code, whose promises must then settle. */
  at(ms, action) {
    const heap = this.#heap
    const entry = { ms, serial: this.#serial++, action }
    let index = heap.length
    while (index > 0) {
      const parent = (index - 1) >> 1
      if (!isBefore(entry, heap[parent])) break
      heap[index] = heap[parent]
      index = parent
    }
    heap[index] = entry
  }

  async pass(ms) {
    this.#endMs = this.ms + ms
    await settle()
    while (this.#heap[0]?.ms <= this.#endMs) {
      const entry = this.#takeFirst()
      this.ms = entry.ms
      if (entry.action()) await settle()
    }
    this.ms = this.#endMs
  }

  /** Jumps ahead, and postpones all actions by as much. */
  leap(ms) {
    this.ms += ms
    this.#endMs += ms
    for (const entry of this.#heap) entry.ms += ms
  }

  #takeFirst() {
    const heap = this.#heap
    const first = heap[0]
    const last = heap.pop()
    let index = 0
    for (let child = 1; child < heap.length; child = 2 * index + 1) {
      if (child + 1 < heap.length && isBefore(heap[child + 1], heap[child])) child++
      if (!isBefore(heap[child], last)) break
      heap[index] = heap[child]
      index = child
    }
    if (heap.length) heap[index] = last
    return first
  }
}

/** Node.js runs the next tick when no promise has work left. */
function settle() {
  return new Promise(resolve => process.nextTick(resolve))
}
