/**
 * Which direct channels a page keeps: its neighbours on a ring, ordered by position, and others ever
 * further away, so that everybody is found in a few hops. Nothing here keeps state or time.
 *
 * The neighbours ensure that every hop brings a request closer to its target. Some links must not
 * be relayed (DIRECT_MIN in mesh.js), so that no single page can isolate another.
 */

import { sha256 } from '@noble/hashes/sha2.js'
import { concat } from '../base/bytes.js'

export const SIDE = 4 // neighbours on each side of the ring
const PER_BUCKET = 2 // links to each distance, in powers of two
export const LINKS_MAX = 24
const POSITION_BITS = 48
const HALF_BITS = 24
const RING = 2 ** POSITION_BITS
const HALF = 2 ** HALF_BITS

/**
 * @typedef {object} Place
 * @property {number} position
 */

/**
 * Where a key stands on the ring of a cluster.
 * @param {Uint8Array} clusterId
 * @param {Uint8Array} publicKey
 */
export function positionOf(clusterId, publicKey) {
  const hash = sha256(concat(clusterId, publicKey))
  return hash.subarray(0, POSITION_BITS / 8).reduce((position, byte) => position * 256 + byte, 0)
}

/**
 * The way from one position to another, clockwise.
 * @param {number} from
 * @param {number} to
 */
const clockwise = (from, to) => (to < from ? to - from + RING : to - from)

/**
 * @param {number} one
 * @param {number} other
 */
export function distance(one, other) {
  const way = clockwise(one, other)
  return Math.min(way, RING - way)
}

/**
 * The number of bits up to the first one in which two positions differ: 0 for the same one.
 * @param {number} one
 * @param {number} other
 */
export function bucketOf(one, other) {
  const high = Math.floor(one / HALF)
  const otherHigh = Math.floor(other / HALF)
  if (high !== otherHigh) return HALF_BITS + 32 - Math.clz32(high ^ otherHigh)
  return 32 - Math.clz32((one - high * HALF) ^ (other - high * HALF))
}

/**
 * The nearest on each side.
 * @template {Place} T
 * @param {number} own
 * @param {Iterable<T>} peers
 * @returns {T[]}
 */
export function neighbours(own, peers) {
  const inOrder = [...peers].sort((a, b) => clockwise(own, a.position) - clockwise(own, b.position))
  return inOrder.length <= 2 * SIDE ? inOrder : [...inOrder.slice(0, SIDE), ...inOrder.slice(-SIDE)]
}

/**
 * Buckets with too few links, from that of the nearest neighbour on.
 * @param {number} own
 * @param {Iterable<Place>} links
 */
export function bucketsToFill(own, links) {
  const count = Array(POSITION_BITS + 1).fill(0)
  for (const { position } of links) count[bucketOf(own, position)]++
  const nearest = count.findIndex(links => links > 0)
  return nearest < 0 ? [] : [...count.keys()].filter(i => i >= nearest && count[i] < PER_BUCKET)
}

/**
 * A random position in a bucket.
 * @param {number} own
 * @param {number} bucket
 * @param {() => number} random
 */
export function positionIn(own, bucket, random) {
  const size = 2 ** (bucket - 1)
  const first = Math.floor(own / size) * size
  const other = first % (2 * size) ? first - size : first + size
  return other + Math.floor(random() * size)
}

/**
 * The link to give up when there are too many: of the fullest bucket the one with the longest round
 * trip. Neighbours stay, and so do the links of buckets that would have too few.
 * @template {Place & {rttMs: number}} T
 * @param {number} own
 * @param {T[]} links
 * @param {(link: T) => boolean} isNeeded  by the other side
 * @param {number} [perBucket]  links that stay in each bucket
 * @returns {T | undefined}
 */
export function surplus(own, links, isNeeded, perBucket = PER_BUCKET) {
  const kept = new Set(neighbours(own, links))
  const count = Array(POSITION_BITS + 1).fill(0)
  for (const { position } of links) count[bucketOf(own, position)]++
  const fullness = link => count[bucketOf(own, link.position)]
  const others = links.filter(
    link => fullness(link) > perBucket && !kept.has(link) && !isNeeded(link)
  )
  return others.sort((a, b) => fullness(b) - fullness(a) || b.rttMs - a.rttMs)[0]
}
