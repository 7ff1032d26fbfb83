/**
 * Published packets that we keep for others, in memory only. Our own rooms have one share and all
 * others another. A full cache evicts the oldest packet of the larger share's largest room.
 */

import { toHex, toUint } from '../base/bytes.js'
import { TTL_MS, isCopy } from '../wire/packet.js'
import { BoundedMap } from '../base/limits.js'
import { summarize } from '../wire/summary.js'

const TWINS_MAX = 4 // packets with one packetId: anybody can invent one
const REFRESH_MS = 500 // summaries are at most so old: to make one takes milliseconds
const SUMMARIES_MAX = 1024
const ENTRY_BYTES = 1024 // smaller packets count as much: each makes summaries slower
const TAGS_MAX = 65_536
const RANKS_PER_DOUBLING = 8

export const START = '0'.repeat(16) // the cursor before a room's first packet

/**
 * @typedef {object} Entry
 * @property {string} id  packetId, hex
 * @property {Uint8Array} datagram
 * @property {number} hops
 * @property {number} arrivedMs
 * @property {number} expiresMs
 * @property {boolean} [bypassedNodes]  it is ours, and a member was asked to confirm it
 * @property {number} serial  order of arrival, from 1
 * @property {Room} room
 */

/** @param {Entry} entry */
const sizeOf = ({ datagram }) => Math.max(datagram.length, ENTRY_BYTES)

/** @param {{clusterId: Uint8Array, subclusterId: Uint8Array}} packet */
export const roomOf = ({ clusterId, subclusterId }) => `${toHex(clusterId)} ${toHex(subclusterId)}`

/** @param {string} id */
export const tagOf = id => id.slice(0, 16)

/** @param {Entry} entry */
export const cursorOf = ({ id, serial }) => id.slice(0, 8) + toHex(toUint(serial, 4))

class Share {
  bytes = 0
  /** @type {Set<Room>[]} */
  ranks = [] // rooms of similar size

  get largest() {
    const [room] = this.ranks.findLast(rooms => rooms?.size)
    return room
  }
}

class Room {
  /** @type {Entry[]} */
  entries = [] // the oldest one first
  bytes = 0
  digest = 0 // sum of the first four bytes of its packetIds

  /**
   * @param {string} key
   * @param {Share} share
   */
  constructor(key, share) {
    this.key = key
    this.share = share
  }

  /**
   * Accounts for an entry that was added or removed.
   * @param {Entry} entry
   * @param {1 | -1} sign
   */
  count(entry, sign) {
    this.digest = (this.digest + sign * parseInt(entry.id.slice(0, 8), 16)) >>> 0
    this.charge(this.share, this.bytes + sign * sizeOf(entry))
  }

  /** @param {Share} share */
  charge(share, bytes = this.bytes) {
    this.rank?.delete(this)
    this.share.bytes -= this.bytes
    share.bytes += bytes
    this.share = share
    this.bytes = bytes
    if (!bytes) return
    /** @type {Set<Room>} */
    this.rank = share.ranks[Math.floor(RANKS_PER_DOUBLING * Math.log2(bytes))] ??= new Set()
    this.rank.add(this)
  }

  /**
   * The entries after a cursor. The oldest ones if the cursor is gone.
   * @param {string} cursor
   * @param {number} most
   */
  after(cursor, most) {
    const serial = parseInt(cursor.slice(8), 16)
    const from =
      1 + this.entries.findLastIndex(entry => entry.serial === serial && cursorOf(entry) === cursor)
    return this.entries.slice(from, from + most)
  }
}

export class Cache {
  /** @param {number} bytesMax */
  constructor(bytesMax) {
    this.bytesMax = bytesMax
    this.own = new Share()
    this.foreign = new Share()
    this.serial = 0
    /** @type {Map<string, Room>} */
    this.rooms = new Map()
    /** @type {Map<string, true>} */
    this.tags = new BoundedMap(TAGS_MAX) // also of evicted packets, which we do not fetch again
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
   * Keeps a packet, and evicts others to make room.
   * @param {import('../wire/packet.js').Packet} packet
   * @param {boolean} isOurs
   * @param {number} now
   */
  add(packet, isOurs, now) {
    const id = toHex(packet.packetId)
    this.tags.set(tagOf(id), true)
    const twins = this.byId.get(id) ?? []
    const expiresMs = now + Math.min(packet.ttl || TTL_MS, TTL_MS)
    const known = twins.find(twin => isCopy(twin.datagram, packet.datagram))
    if (known) {
      known.expiresMs = Math.max(known.expiresMs, expiresMs)
      known.hops = Math.min(known.hops, packet.hops)
      return
    }
    if (twins.length >= TWINS_MAX) return
    const key = roomOf(packet)
    const room = this.rooms.get(key) ?? new Room(key, isOurs ? this.own : this.foreign)
    const datagram = packet.datagram.slice()
    const { hops } = packet
    const entry = { id, datagram, hops, arrivedMs: now, expiresMs, serial: ++this.serial, room }
    this.rooms.set(key, room)
    room.entries.push(entry)
    room.count(entry, 1)
    this.isStale ||= !twins.length
    this.byId.set(id, [...twins, entry])
    this.entries.add(entry)
    while (this.own.bytes + this.foreign.bytes > this.bytesMax) this.removeLeastUseful()
  }

  removeLeastUseful() {
    const [chosen] = (this.own.bytes > this.foreign.bytes ? this.own : this.foreign).largest.entries
    this.remove(chosen)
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
    const { room } = entry
    room.entries.splice(room.entries.indexOf(entry), 1)
    room.count(entry, -1)
    if (!room.bytes) this.rooms.delete(room.key)
  }

  /**
   * We have joined or left a room. Returns its entries.
   * @param {string} key
   * @param {boolean} isOurs
   */
  assign(key, isOurs) {
    const room = this.rooms.get(key)
    room?.charge(isOurs ? this.own : this.foreign)
    return [...(room?.entries ?? [])]
  }

  /** @param {string} key  of a room */
  forget(key) {
    for (const entry of [...(this.rooms.get(key)?.entries ?? [])]) this.remove(entry)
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
    let from = 0
    let to = this.sorted.length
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
