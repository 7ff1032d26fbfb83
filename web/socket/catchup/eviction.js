// Keeps a full cache quiet.
//
// A full peer evicts its newest packet and sends it to the members, who take it for new and do the
// same, for ever. We drop the oldest packets instead, and send nothing.
//
// A server or a member may send a dropped packet again, so we remember its ID, and do not pass it
// on a second time. The cache serves only gossip: the inbox decides what the handlers get.

import { Packet } from 'socket:network'
import { startAge } from '../base/ages.js'
import { PUBLISH } from '../base/base.js'
import { shortenId } from '../base/saved.js'

const EVICTED_SHARE = 1 / 8
const REMEMBERED_IDS = 32_768

export class Eviction {
  #cache
  /** @type {Set<string>} short ones, oldest first */
  #ids = new Set()

  /** @param {Core} core */
  constructor(core) {
    this.#cache = core.cache
  }

  /** @param {Decoded} packet */
  hasDropped(packet) {
    return this.#ids.has(shortenId(packet))
  }

  /** @type {(packet: Decoded) => boolean} whether the cache has it, or has had it */
  has(packet) {
    return this.#cache.data.has(packet.packetId.toString('hex')) || this.hasDropped(packet)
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
    startAge(packet)
  }

  /** @param {Decoded} packet one that leaves the cache, or never enters it */
  remember(packet) {
    this.#ids.add(shortenId(packet))
    if (this.#ids.size <= REMEMBERED_IDS) return
    this.#ids = new Set([...this.#ids].slice(EVICTED_SHARE * REMEMBERED_IDS))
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
    if (!eviction.hasDropped(packet)) await onPublish(packet, ...rest)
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
