/**
 * Puts the packets of a catch-up into the order in which the node has got them.
 * srpnode/peer/delivery/reading/lineup.py explains the rules.
 */

const WAITING_MAX = 8192

/**
 * Each call returns the packets to deliver now.
 * @template T
 */
export class Lineup {
  #countEarly
  #ticksLeft = 0
  #count = 0
  /** @type {Map<string, T[]>} by tag; anybody can send a twin */
  #waiting = new Map()

  /** @param {() => void} countEarly  is called for each packet that leaves at the limit */
  constructor(countEarly) {
    this.#countEarly = countEarly
  }

  get isWaiting() {
    return this.#ticksLeft > 0
  }

  /** @param {number} ticks */
  wait(ticks) {
    this.#ticksLeft = Math.max(this.#ticksLeft, ticks)
  }

  /**
   * @param {string} tag
   * @param {T} packet
   */
  add(tag, packet) {
    if (!this.isWaiting) return [packet]
    if (!this.#waiting.has(tag)) this.#waiting.set(tag, [])
    this.#waiting.get(tag).push(packet)
    this.#count += 1
    if (this.#count <= WAITING_MAX) return []
    this.#countEarly()
    const [oldest] = this.#waiting.keys()
    return this.#take([oldest])
  }

  /**
   * @param {string[]} tags
   * @param {boolean} hasMore
   */
  finishPage(tags, hasMore) {
    const listed = this.#take(tags)
    return hasMore ? listed : [...listed, ...this.release()]
  }

  tick() {
    this.#ticksLeft -= 1
    return this.isWaiting ? [] : this.release()
  }

  release() {
    this.#ticksLeft = 0
    return this.#take([...this.#waiting.keys()])
  }

  /** @param {string[]} tags */
  #take(tags) {
    const packets = []
    for (const tag of tags) {
      packets.push(...(this.#waiting.get(tag) ?? []))
      this.#waiting.delete(tag)
    }
    this.#count -= packets.length
    return packets
  }
}
