/** Published packets that we keep for others, in memory only. */

import { toHex } from '../base/bytes.js'
import { TTL_MS, isCopy } from '../wire/packet.js'
import { BoundedMap } from '../base/limits.js'
import { summarize } from '../wire/summary.js'

const TWINS_MAX = 4 // packets with one packetId: anybody can invent one
const REFRESH_MS = 500 // summaries are at most so old: to make one takes milliseconds
const SUMMARIES_MAX = 1024
const ENTRY_BYTES = 1024 // smaller packets count as much: each makes summaries slower
const LOOK = 32 // oldest packets, among which a foreign one is dropped first

/**
 * @typedef {object} Entry
 * @property {string} id  packetId, hex
 * @property {Uint8Array} datagram
 * @property {number} hops
 * @property {number} expiresMs
 * @property {boolean} isOurs  it belongs to a subcluster of ours
 */

/** @param {Entry} entry */
const sizeOf = ({ datagram }) => Math.max(datagram.length, ENTRY_BYTES)

export class Cache {
  /** @param {number} bytesMax */
  constructor(bytesMax) {
    this.bytesMax = bytesMax
    this.bytes = 0
    /** @type {Set<Entry>} */
    this.entries = new Set() // the oldest one first
    /** @type {Map<string, Entry[]>} */
    this.byId = new Map()
    /** @type {string[]} */
    this.sorted = [] // packetIds when we last looked
    /** @type {Map<string, import('../wire/summary.js').Summary>} */
    this.summaries = new BoundedMap(SUMMARIES_MAX) // of `sorted`, by prefix
    this.isStale = false
    this.refreshedMs = -Infinity
  }

  /**
   * Keeps a packet. Returns the packets that made room for it.
   * @param {import('../wire/packet.js').Packet} packet
   * @param {boolean} isOurs
   * @param {number} now
   */
  add(packet, isOurs, now) {
    const id = toHex(packet.packetId)
    const twins = this.byId.get(id) ?? []
    const expiresMs = now + Math.min(packet.ttl || TTL_MS, TTL_MS)
    const known = twins.find(twin => isCopy(twin.datagram, packet.datagram))
    if (known) {
      known.expiresMs = Math.max(known.expiresMs, expiresMs)
      known.hops = Math.min(known.hops, packet.hops)
      return []
    }
    if (twins.length >= TWINS_MAX) return []
    const entry = { id, datagram: packet.datagram.slice(), hops: packet.hops, expiresMs, isOurs }
    this.isStale ||= !twins.length
    this.byId.set(id, [...twins, entry])
    this.entries.add(entry)
    this.bytes += sizeOf(entry)
    const removed = []
    while (this.bytes > this.bytesMax) removed.push(this.removeLeastUseful())
    return removed
  }

  removeLeastUseful() {
    let chosen
    let looks = LOOK
    for (const entry of this.entries) {
      chosen ??= entry
      if (!entry.isOurs) chosen = entry
      if (!entry.isOurs || --looks === 0) break
    }
    this.remove(chosen)
    return chosen
  }

  /** @param {Entry} entry */
  remove(entry) {
    const others = this.byId.get(entry.id).filter(twin => twin !== entry)
    if (others.length) {
      this.byId.set(entry.id, others)
    } else {
      this.byId.delete(entry.id)
      this.isStale = true
    }
    this.entries.delete(entry)
    this.bytes -= sizeOf(entry)
  }

  /**
   * Removes the packets whose time is over, and returns them.
   * @param {number} now
   */
  expire(now) {
    const expired = [...this.entries].filter(entry => entry.expiresMs <= now)
    expired.forEach(entry => this.remove(entry))
    return expired
  }

  /**
   * The packetIds below a prefix, sorted.
   * @param {string} prefix
   * @param {number} [most]
   */
  idsBelow(prefix, most = Infinity) {
    let [from, to] = [0, this.sorted.length]
    while (from < to) {
      const middle = (from + to) >> 1
      if (this.sorted[middle] < prefix) from = middle + 1
      else to = middle
    }
    while (to - from < most && this.sorted[to]?.startsWith(prefix)) to++
    return this.sorted.slice(from, to)
  }

  /**
   * The summary of the packetIds below a prefix.
   * @param {string} prefix
   * @param {number} now
   */
  summarize(prefix, now) {
    if (this.isStale && now - this.refreshedMs >= REFRESH_MS) {
      this.sorted = [...this.byId.keys()].sort()
      this.summaries.clear()
      this.isStale = false
      this.refreshedMs = now
    }
    const known = this.summaries.get(prefix)
    if (known) return known
    const summary = summarize(this.idsBelow(prefix), prefix)
    this.summaries.set(prefix, summary)
    return summary
  }
}
