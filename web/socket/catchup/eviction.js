// Keeps a full cache quiet.
//
// A full peer evicts its newest packet and sends it to the members, who take it for new and do the
// same, for ever. We drop the oldest packets instead, and send nothing.
//
// A server or a member may send a dropped packet again, so we remember its ID. The saved state has
// these IDs as `config.srpEvicted`, oldest first, each cut to SHORT_ID_DIGITS. Once we forget
// IDs, we no longer ask the servers for packets of that time (visits.js).

import { Packet } from 'socket:network'
import { startAge } from '../base/ages.js'
import { PUBLISH } from '../base/base.js'
import { addToSavedState, shortenId } from '../base/saved.js'

const EVICTED_SHARE = 1 / 8
const REMEMBERED_IDS = 32_768 // 0.5 MB in a saved state

export class Eviction {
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
    startAge(packet)
    this.#cache.data.set(packet.packetId.toString('hex'), packet)
  }

  /** @param {Decoded} packet one that leaves the cache, or never enters it */
  remember(packet) {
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
    if (isNew) startAge(packet)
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
