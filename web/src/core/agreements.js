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

/** @typedef {import('./peers.js').Known} Known */
/** @typedef {import('../wire/digests.js').Agreement} Agreement */

export class Agreements {
  /** @type {WeakMap<Known, Agreement & {untilMs: number}>} */
  #ofNodes = new WeakMap()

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
    if (peer.isIndexed) this.#addOwnRooms(digests)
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
   * How long a room's renewal is put off: not at all unless every node agrees on its members.
   * @param {string} id
   * @param {Known[]} nodes  that get our joins
   */
  joinRespiteMs(id, nodes) {
    const agrees = (/** @type {Known} */ node) =>
      [bucketOf(id), CLUSTERS].every(bucket => hasBucket(this.#with(node).members, bucket))
    return nodes.length && nodes.every(agrees) ? this.#respiteMs : 0
  }

  /**
   * How long the walk of a quiet room at a node is put off.
   * @param {string} id
   * @param {Known} [node]
   */
  walkRespiteMs(id, node) {
    return hasBucket(this.#with(node).caches, bucketOf(id)) ? this.#respiteMs : 0
  }

  get #respiteMs() {
    return RESPITE_KEEP_ALIVES * this.core.keepAliveMs
  }

  /** @param {Known} [node] */
  #with(node) {
    const same = this.#ofNodes.get(node)
    return this.core.clock.now() < same?.untilMs && !node.missed ? same : NO_AGREEMENT
  }

  /** @param {Digests} digests */
  #addOwnRooms(digests) {
    const { cache, clusterId, paths, subclusters } = this.core
    for (const [id, subclusterId] of subclusters) {
      const cached = cache.rooms.get(roomOf({ clusterId, subclusterId }))
      digests.addRoom(id, paths.settledIn(id), cached?.digest)
    }
    if (subclusters.size) digests.addCluster(toHex(clusterId))
  }
}
