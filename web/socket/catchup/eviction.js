// Keeps a full cache quiet.
//
// A full peer evicts its newest packet and sends it to the members, who take it for new and do the
// same, for ever. We drop the oldest packets instead, and send nothing.
//
// A server or a member may send a dropped packet again, so we remember its ID. The saved state has
// these IDs as `config.srpEvicted`, oldest first, each cut to SHORT_ID_DIGITS. Once we forget
// IDs, we no longer ask the servers for packets of that time (visits.js).
//
// The peer also caches the events of rooms that the program has not opened, above all in an outage.
// No handler has got these, so they have the mark `srpUnread`, and never count as known.

import { Buffer } from 'socket:buffer'
import { Packet } from 'socket:network'
import { startAge } from '../base/ages.js'
import { PUBLISH, findRoomKey } from '../base/base.js'
import { addToSavedState, shortenId } from '../base/saved.js'

const EVICTED_SHARE = 1 / 8
const REMEMBERED_IDS = 32_768 // 0.5 MB in a saved state

export class Eviction {
  #core
  #cache
  #ids
  #visits

  /**
   * @param {Core} core
   * @param {Visits} visits
   * @param {boolean} hasState
   */
  constructor(core, visits, hasState) {
    this.#visits = visits
    this.#core = core
    this.#cache = core.cache
    // A program that has kept only the `config` of its state expects all events again.
    this.#ids = new Set(hasState ? core.config.srpEvicted : [])
    addToSavedState(core, 'srpEvicted', () => [...this.#ids])
  }

  /** @param {string} id a short one */
  hasDropped(id) {
    return this.#ids.has(id)
  }

  /** Leaves room for one more packet. */
  makeRoom() {
    const { data, maxSize } = this.#cache
    const excess = data.size - maxSize
    if (excess < 0) return
    for (const [id, packet] of [...data].slice(0, excess + Math.ceil(EVICTED_SHARE * maxSize))) {
      data.delete(id)
      this.remember(packet)
    }
  }

  /** @param {Decoded} packet one that keeps the time of its arrival, unlike with `insert()` */
  keep(packet) {
    this.makeRoom()
    this.#cache.data.set(packet.packetId.toString('hex'), packet)
    this.noteCached(packet)
  }

  /** @param {Decoded} packet one that has just entered the cache */
  noteCached(packet) {
    startAge(packet)
    if (!findRoomKey(this.#core, packet)) packet.srpUnread = true
  }

  /** @param {RoomIds} room one that the program has just opened; a walk then fetches its events */
  dropUnread({ subclusterId }) {
    for (const packet of this.#cache.data.values()) {
      const isDue = packet.srpUnread && !Buffer.compare(packet.subclusterId, subclusterId)
      if (isDue) this.#forget(packet)
    }
  }

  /** @param {Decoded} packet one that the peer must take for new if it comes again */
  #forget({ packetId }) {
    this.#cache.data.delete(packetId.toString('hex'))
    this.#core.gate.delete(packetId.toString('hex'))
  }

  /** @param {Decoded} packet one that leaves the cache, or never enters it */
  remember(packet) {
    if (packet.srpUnread) return this.#forget(packet)
    this.#ids.add(shortenId(packet))
    if (this.#ids.size <= REMEMBERED_IDS) return
    this.#ids = new Set([...this.#ids].slice(EVICTED_SHARE * REMEMBERED_IDS))
    this.#visits.closePast()
  }
}

/** @type {(eviction: Eviction) => Wrapper} */
export function evictFirst(eviction) {
  return (insert, id, packet) => {
    eviction.makeRoom()
    const isNew = insert(id, packet)
    if (isNew) eviction.noteCached(packet)
    return isNew
  }
}

/** @type {(eviction: Eviction) => Wrapper} */
export function skipEvicted(eviction) {
  return async (onPublish, packet, ...rest) => {
    if (!eviction.hasDropped(shortenId(packet))) await onPublish(packet, ...rest)
  }
}

/**
 * After a NAT discovery, rc.8 deletes the packets whose ttl has passed, or that it has had for six
 * to twelve hours. It sends each one a last time, with the whole ttl.
 * @type {Wrapper}
 */
export async function skipExpired(mcast, packet, ...rest) {
  const endMs = packet.timestamp + Math.min(packet.ttl, Packet.ttl)
  const hasExpired = packet.type === PUBLISH && endMs <= Date.now()
  return hasExpired ? undefined : mcast(packet, ...rest)
}

/** @type {(eviction: Eviction) => Wrapper} */
export function rememberExpired(eviction) {
  return (onDelete, packet) => {
    eviction.remember(packet)
    onDelete?.(packet) // from the program's options
  }
}
