/** Digests of a client's rooms, sorted into buckets. core/contact/digests.pxd has the rules. */

import { concat, toUint } from '../base/bytes.js'

export const BUCKETS = 32
export const CLUSTERS = BUCKETS - 1 // their bucket
export const ALL_BUCKETS = 2 ** BUCKETS - 1
export const EACH_BUCKET = Array.from({ length: BUCKETS }, (_, bucket) => bucket)

/**
 * The buckets in which two peers' digests are equal, a bit for each.
 * @typedef {{members: number, caches: number}} Agreement
 */

/** @type {Agreement} */
export const NO_AGREEMENT = { members: 0, caches: 0 }

/**
 * The finalizer of MurmurHash3.
 * @param {number} x
 */
function mix(x) {
  x = Math.imul(x ^ (x >>> 16), 0x85ebca6b)
  x = Math.imul(x ^ (x >>> 13), 0xc2b2ae35)
  return x ^ (x >>> 16)
}

/** @param {string} id */
const prefixOf = id => parseInt(id.slice(0, 8).padEnd(8, '0'), 16) // a cluster ID may be shorter

/**
 * @param {string} id
 * @param {number} salt
 */
export const hashId = (id, salt) => mix(prefixOf(id) ^ salt)

/** @param {string} roomId */
export const bucketOf = roomId => prefixOf(roomId) % CLUSTERS

/**
 * @param {number} buckets  a bit for each
 * @param {number} bucket
 */
export const hasBucket = (buckets, bucket) => ((buckets >>> bucket) & 1) === 1

export class Digests {
  used = 0
  members = new Uint32Array(BUCKETS)
  rooms = new Uint32Array(BUCKETS) // what `members` is without any
  caches = new Uint32Array(BUCKETS)

  /** @param {number} salt  the challenge of the request */
  constructor(salt) {
    this.salt = salt
  }

  /**
   * @param {string} id
   * @param {string[]} [members]  the peer IDs that need no further introduction
   * @param {number} [cache]  the digest of the room's cached packets
   */
  addRoom(id, members = [], cache = 0) {
    const sum = members.reduce((total, member) => (total + hashId(member, this.salt)) | 0, 0)
    this.#add(bucketOf(id), id, sum, cache)
  }

  /** @param {string} id */
  addCluster(id) {
    this.#add(CLUSTERS, id, 0, 0)
  }

  /** @param {number} bucket */
  omitMembers(bucket) {
    this.members[bucket] = this.rooms[bucket]
  }

  write() {
    const used = EACH_BUCKET.filter(bucket => hasBucket(this.used, bucket))
    return concat(toUint(this.used, 4), ...used.map(bucket => toUint(this.#onWire(bucket), 4)))
  }

  /**
   * @param {number[]} theirs  both digests of each bucket, 0 if it is not in use
   * @returns {Agreement}
   */
  compare(theirs) {
    const same = { members: 0, caches: 0 }
    for (const bucket of EACH_BUCKET) {
      const difference = this.#onWire(bucket) ^ theirs[bucket]
      if (difference >>> 16 === 0) same.members += 2 ** bucket
      if ((difference & 0xffff) === 0) same.caches += 2 ** bucket
    }
    return same
  }

  /**
   * @param {number} bucket
   * @param {string} id
   * @param {number} members
   * @param {number} cache
   */
  #add(bucket, id, members, cache) {
    this.used = (this.used | (1 << bucket)) >>> 0
    this.members[bucket] += mix(hashId(id, this.salt) + members)
    this.rooms[bucket] += mix(hashId(id, this.salt) - 1) // not as if all members were missing
    this.caches[bucket] += mix(hashId(id, this.salt) + cache)
  }

  /** @param {number} bucket */
  #onWire(bucket) {
    return ((this.members[bucket] & 0xffff0000) | (this.caches[bucket] >>> 16)) >>> 0
  }
}
