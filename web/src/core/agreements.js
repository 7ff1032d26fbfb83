/**
 * Whether other peers see our rooms as we do, by the digests in short keep-alives. Renewals, walks
 * and greetings that would change nothing are put off.
 */

import { toHex } from '../base/bytes.js'
import {
  ALL_BUCKETS,
  CLUSTERS,
  Digests,
  NO_AGREEMENT,
  bucketOf,
  hasBucket
} from '../wire/digests.js'
import { roomOf } from './cache.js'

const RESPITE_KEEP_ALIVES = 64 // joins and walks still happen this often, in case digests mislead
const LAPSE_INTERVALS = 3.5 // an agreement outlasts two lost keep-alives
const LASTING = 10 // responses in a row, after which renewals will not end a difference

/** @typedef {import('./peers.js').Known} Known */
/** @typedef {import('../wire/digests.js').Agreement} Agreement */

export class Agreements {
  /** @type {WeakMap<Known, Agreement & {untilMs: number}>} */
  #ofNodes = new WeakMap()
  /** @type {WeakMap<Known, {differences: number, settled: number}[]>} */
  #comparisons = new WeakMap() // with each node, for each bucket of rooms

  /** @param {import('./core.js').Core} core */
  constructor(core) {
    this.core = core
  }

  /**
   * For a node, our rooms with their members and caches. For another peer, the rooms that we share.
   * @param {Known} peer
   * @param {number} salt
   */
  digest(peer, salt) {
    const digests = new Digests(salt)
    if (peer.isIndexed) this.#addOwnRooms(digests, peer)
    else for (const id of peer.subclusters) digests.addRoom(id)
    return digests
  }

  /**
   * Our response to a request. Only other clients get an agreement, because we are no node.
   * @param {Known} peer
   * @param {{challenge: number, nodes: number, digests: number[]}} request
   */
  compare(peer, { challenge, nodes, digests }) {
    if (nodes || peer.isIndexed || !peer.id) return NO_AGREEMENT
    const same = this.digest(peer, challenge).compare(digests)
    this.note(peer, same)
    return same
  }

  /**
   * @param {Known} peer
   * @param {Agreement} same
   */
  note(peer, same) {
    const { catchup, clock, joins, liveness } = this.core
    if (!peer.isIndexed) {
      if (same.members === ALL_BUCKETS) peer.greetedMs = clock.now()
      return
    }
    const before = this.#with(peer)
    this.#countDifferences(peer, same)
    const untilMs = clock.now() + LAPSE_INTERVALS * liveness.nodeIntervalMs
    this.#ofNodes.set(peer, { ...same, untilMs })
    if (before.members & ~same.members) joins.sendDue()
    if (before.caches & ~same.caches) catchup.wake(clock.now())
  }

  /**
   * A packet of a room has arrived, so the last comparison says nothing about its neighbours.
   * @param {string} id
   * @param {Known} [node]
   */
  doubtCache(id, node) {
    const same = this.#ofNodes.get(node)
    if (same) same.caches &= ~(1 << bucketOf(id))
  }

  /**
   * Whether a renewal would change nothing at any node.
   * @param {string} id
   * @param {Known[]} nodes  that get our joins
   */
  areMembersAgreed(id, nodes) {
    const agrees = (/** @type {Known} */ node) =>
      [bucketOf(id), CLUSTERS].every(bucket => hasBucket(this.#with(node).members, bucket))
    return nodes.length > 0 && nodes.every(agrees)
  }

  /**
   * How long the walk of a quiet room at a node is put off.
   * @param {string} id
   * @param {Known} [node]
   */
  walkRespiteMs(id, node) {
    return hasBucket(this.#with(node).caches, bucketOf(id)) ? this.respiteMs : 0
  }

  /** How long joins and walks are put off at most. */
  get respiteMs() {
    return RESPITE_KEEP_ALIVES * this.core.keepAliveMs
  }

  /** @param {Known} [node] */
  #with(node) {
    const same = this.#ofNodes.get(node)
    return this.core.clock.now() < same?.untilMs && !node.missed ? same : NO_AGREEMENT
  }

  /** @param {Known} node */
  #comparisonsWith(node) {
    if (!this.#comparisons.has(node)) {
      const comparisons = Array.from({ length: CLUSTERS }, () => ({ differences: 0, settled: 0 }))
      this.#comparisons.set(node, comparisons)
    }
    return this.#comparisons.get(node)
  }

  /**
   * From LASTING on, both forms take turns until one agrees: a node may refuse either.
   * @param {Known} node
   * @param {Agreement} same
   */
  #countDifferences(node, same) {
    for (const [bucket, each] of this.#comparisonsWith(node).entries()) {
      if (!hasBucket(same.members, bucket)) {
        each.differences = each.differences > LASTING ? LASTING : each.differences + 1
      } else if (each.differences !== LASTING) each.differences = 0
    }
  }

  /**
   * Leaves the members out of the buckets whose difference lasts, unless we have lost one.
   * @param {Digests} digests
   * @param {Known} node
   * @param {Uint16Array} settled  the number of members in each bucket
   */
  #omitMembers(digests, node, settled) {
    for (const [bucket, each] of this.#comparisonsWith(node).entries()) {
      if (settled[bucket] < each.settled) each.differences = 0
      each.settled = settled[bucket]
      if (each.differences === LASTING) digests.omitMembers(bucket)
    }
  }

  /**
   * @param {Digests} digests
   * @param {Known} node
   */
  #addOwnRooms(digests, node) {
    const { cache, clusterId, paths, subclusters } = this.core
    const settled = new Uint16Array(CLUSTERS)
    for (const [id, subclusterId] of subclusters) {
      const cached = cache.rooms.get(roomOf({ clusterId, subclusterId }))
      const members = paths.settledIn(id)
      digests.addRoom(id, members, cached?.digest)
      settled[bucketOf(id)] += members.length
    }
    this.#omitMembers(digests, node, settled)
    if (subclusters.size) digests.addCluster(toHex(clusterId))
  }
}
