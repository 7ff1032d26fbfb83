/**
 * Puts split messages together again, whatever others add to them.
 *
 * A head (index 0) tells how many fragments there are. A fragment's packetId hashes its bytes and
 * the id before it, so the packets form a chain. Anybody can invent packets that fit. Then the chain
 * has branches, and the subcluster's key opens only one.
 */

import { sha256 } from '@noble/hashes/sha2.js'
import { concat, isEqual, toBytes, toHex, toText } from '../base/bytes.js'
import { MESSAGE_BYTES_MAX, STREAM, followingId } from './packet.js'

const INDEXES_MAX = 8192
const RIVALS_MAX = 4 // fragments for one place of a message …
const ANSWERS_MAX = 1024 // … and answers to our questions
const PACKETS_MAX = 16_384 // of all messages together
const FAILURES_MAX = 64 // branches of one message that did not open
const LIFETIME_MS = 300_000 // without a new packet
const ADDED_TIME = /,?"ts":(\d{1,15})(?=\},"ts":\1,"size":\d{1,8},"indexes":\d{1,4}\}$)/
const HEAD = /^\{"meta":\{.*\},"ts":\d{1,15},"size":\d{1,8},"indexes":([1-9]\d{0,3})\}$/s

/** @typedef {import('./packet.js').Packet} Packet */
/** @typedef {import('../base/events.js').Message} Message */

/**
 * A packet of a split message.
 * @typedef {object} Part
 * @property {number} index
 * @property {Uint8Array} packetId
 * @property {Uint8Array} nextId
 * @property {Uint8Array} message
 * @property {number} ttl
 * @property {Part | null} [before]  the packet before it, once all packets before it are here
 * @property {ReturnType<typeof sha256.create>} [digest]  then: of all fragments so far
 * @property {number} [keptMs]  then: the lowest ttl so far
 */

/**
 * Whether the id of a fragment hashes the packet before it and its own bytes.
 * @param {Part} before
 * @param {Part} after
 */
const follows = (before, after) =>
  isEqual(followingId(before.packetId, after.message), after.packetId)

/** One split message: its head, and what claims to be a fragment of it. */
class Split {
  constructor() {
    this.grewMs = 0
    /** @type {Packet | null} */
    this.head = null
    this.promise = '' // SHA-256 of the sealed message, if a member has made the head
    this.count = INDEXES_MAX
    /** @type {Map<number, Part[]>} */
    this.parts = new Map()
    this.size = 0
    this.failures = 0
  }

  /**
   * Takes in the head, then the fragments that came before it. Returns as add() does.
   * @param {Packet} head
   * @param {number} count
   * @param {string} promise  '' unless a member has made it. Then it takes the place of any other
   */
  addHead(head, count, promise) {
    if (this.head && (this.promise || !promise)) return []
    const waiting = [...this.parts.values()].flat().filter(part => part.index > 0)
    this.head = head
    this.failures = 0
    this.promise = promise
    this.count = count
    const { packetId, nextId, ttl } = head
    const message = new Uint8Array()
    const root = { index: 0, packetId, nextId, message, ttl, keptMs: ttl, digest: sha256.create() }
    this.parts = new Map([[0, [root]]])
    this.size = 1
    return waiting.flatMap(part => this.add({ ...part, before: null, digest: undefined }, true))
  }

  /**
   * Takes in a fragment. Returns the last fragments of messages that are whole now.
   * @param {Part} part
   * @param {boolean} isAsked  it answers a question of ours, so it may have more rivals
   * @returns {Part[]}
   */
  add(part, isAsked) {
    const rivals = this.parts.get(part.index) ?? []
    const earlier = this.parts.get(part.index - 1) ?? []
    const isNext = before => isEqual(before.nextId, part.packetId) && follows(before, part)
    const isCopy = each =>
      isEqual(each.packetId, part.packetId) && isEqual(each.message, part.message)
    const isSame = each => isCopy(each) && isEqual(each.nextId, part.nextId)
    // The next packet of another one has more places, because invented packets are there first.
    const isCrowded = rivals.length >= RIVALS_MAX
    const isAwaited = isCrowded && earlier.some(isNext) && !rivals.some(isCopy)
    if (
      !this.isPossible(part) ||
      rivals.length >= (isAsked ? ANSWERS_MAX : RIVALS_MAX * (isAwaited ? 2 : 1)) ||
      rivals.some(isSame)
    ) {
      return []
    }
    this.parts.set(part.index, [...rivals, part])
    this.size++
    const whole = []
    const pairs = earlier.map(before => [before, part])
    for (const [before, after] of pairs) {
      if (!this.link(before, after)) continue
      if (after.index === this.count && this.isPromised(after)) whole.push(after)
      for (const next of this.parts.get(after.index + 1) ?? []) pairs.push([after, next])
    }
    return whole
  }

  /**
   * Whether the message that ends with this fragment may be the right one.
   * @param {Part} last
   */
  isPromised({ digest }) {
    return !this.promise || toHex(digest.clone().digest()) === this.promise
  }

  /** No fragment is empty, and only the last one is shorter than the others. */
  isPossible({ index, message }) {
    const least = !this.head || index === this.count ? 1 : MESSAGE_BYTES_MAX
    return index > 0 && index <= this.count && message.length >= least
  }

  /**
   * Links a fragment to the packet before it, if it follows.
   * @param {Part} before
   * @param {Part} after
   */
  link(before, after) {
    if (!before.digest || after.digest) return false
    if (!follows(before, after)) return false
    after.before = before
    after.digest = before.digest.clone().update(after.message)
    after.keptMs = Math.min(after.ttl, before.keptMs)
    return true
  }

  /**
   * Refuses further fragments, and drops the others. If anybody could make the head, they stay where
   * there is room: that of a member may follow.
   * @param {boolean} isCrowded
   */
  finish(isCrowded) {
    this.count = 0
    if (!this.promise && !isCrowded) return
    this.parts.clear()
    this.size = 1
  }

  /**
   * Ids of missing packets that others name as their next. Those of linked packets are first. The order
   * is random otherwise, because an attacker can invent more than we ask for at once.
   */
  gaps() {
    const parts = [...this.parts.values()].flat()
    const rank = new Map(parts.map(part => [part, Number(!part.digest) + Math.random()]))
    parts.sort((a, b) => rank.get(a) - rank.get(b))
    return [...new Set(parts.filter(part => this.lacksNext(part)).map(part => toHex(part.nextId)))]
  }

  /**
   * Whether the next packet is missing. A forged packet with its id does not count.
   * @param {Part} part
   */
  lacksNext({ index, nextId, digest }) {
    const isNext = after => isEqual(after.packetId, nextId) && (after.digest || !digest)
    return index < this.count && nextId.length === 32 && !this.parts.get(index + 1)?.some(isNext)
  }
}

/** Collects fragments until a message is whole. What it holds is bounded in number and time. */
export class Composer {
  /**
   * @param {(head: Packet, sealed: Uint8Array, ttl: number) => Message | null | undefined} open
   *   undefined: no member has sealed it
   * @param {(head: Packet) => string} promise  the hash of the sealed message, if a member has made
   *   the head, else ''
   */
  constructor(open, promise) {
    this.open = open
    this.promise = promise
    /** @type {Map<string, Split>} */
    this.splits = new Map() // by the head's id. The last one is the one that grew last
    this.size = 0
  }

  /**
   * Takes in a packet. Returns the result of `open` if a message is whole now.
   * @param {Packet} packet
   * @param {number} now
   * @param {boolean} isAsked  it answers a question of ours
   */
  add(packet, now, isAsked) {
    const { index, packetId, previousId, nextId, message, ttl } = packet
    const key = `${packet.type === STREAM} ${toHex(index === 0 ? packetId : previousId)}`
    const split = this.splits.get(key) ?? new Split()
    const size = split.size
    const count = index === 0 ? readCount(packet) : 0
    const whole =
      index > 0
        ? split.add({ index, packetId, nextId, message, ttl }, isAsked)
        : count
          ? split.addHead(packet, count, this.promise(packet))
          : []
    if (split.size === size && !whole.length) return null
    split.grewMs = now
    this.splits.delete(key)
    this.splits.set(key, split)
    const result = this.openFirst(split, whole)
    this.size += split.size - size
    this.forgetOld(now)
    return result
  }

  /**
   * @param {Split} split
   * @param {Part[]} whole
   */
  openFirst(split, whole) {
    let result
    for (const last of whole.slice(0, FAILURES_MAX - split.failures)) {
      const messages = []
      for (let part = last; part.before; part = part.before) messages.push(part.message)
      result = this.open(split.head, concat(...messages.reverse()), last.keptMs)
      if (result !== undefined) break
      split.failures++
    }
    if (result !== undefined || split.failures >= FAILURES_MAX) {
      split.finish(this.size > PACKETS_MAX / 2)
    }
    return result ?? null
  }

  /** @param {number} now */
  forgetOld(now) {
    for (const [key, split] of this.splits) {
      if (this.size <= PACKETS_MAX && now - split.grewMs <= LIFETIME_MS) return
      this.splits.delete(key)
      this.size -= split.size
    }
  }

  /**
   * Ids of published packets to ask for. Call it every second: it names those of a message 1, 2, 4,
   * 8 … seconds after it grew.
   * @param {number} now
   * @param {boolean} isTagged  whether a member has made their heads
   */
  missing(now, isTagged) {
    return [...this.splits].flatMap(([key, split]) => {
      if (Boolean(split.promise) !== isTagged) return []
      const seconds = Math.round((now - split.grewMs) / 1000)
      const isDue = seconds > 0 && (seconds & (seconds - 1)) === 0
      if (!isDue || key.startsWith('true')) return []
      return split.head ? split.gaps() : [key.split(' ')[1]]
    })
  }
}

/**
 * The number of fragments that a head tells, 0 if it is none. The reference peer may add a time to
 * the text after it has made the packetId.
 * @param {Packet} head
 */
function readCount({ message, packetId }) {
  for (const text of [toText(message), toText(message).replace(ADDED_TIME, '')]) {
    const count = Number(text.match(HEAD)?.[1] ?? 0)
    if (count && count <= INDEXES_MAX && isEqual(sha256(toBytes(text)), packetId)) {
      return count
    }
  }
  return 0
}
