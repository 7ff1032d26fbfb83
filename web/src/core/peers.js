/** The peers that we know, by endpoint and by peerId. */

import { Bucket } from '../base/limits.js'

const REPLICATED_PER_MINUTE = 1024 // packets to pass on that we take from one peer, as all peers do
const STORED_PER_MINUTE = 512 // packets of the cache that we send to one peer
const SUMMARIES_PER_SECOND = 100 // to one peer

/** @param {{address: string, port: number}} endpoint */
export const keyOf = ({ address, port }) => `${address}:${port}`

/** A peer of the table. It is known by a pong that only its endpoint could send. */
export class Known {
  /**
   * @param {{address: string, port: number}} endpoint
   * @param {number} now
   */
  constructor({ address, port }, now) {
    this.address = address
    this.port = port
    this.id = '' // peerId, as its pong says
    this.isIndexed = false
    this.isIntroduced = false // by its name, by a well-known peer
    this.isDependant = false // its keep-alives say that we are its bootstrap node
    this.natType = 0 // 0: it is not connected
    this.addedMs = now
    this.provenMs = -Infinity // its last pong, or keep-alive with our challenge
    this.askedMs = -Infinity // our last ping
    this.pingedMs = -Infinity // its last ping with our cookie
    this.greetedMs = now // our last heartbeat that named subclusters, or our last agreement on them
    this.keptMs = now // our last heartbeat
    this.challenge = 0 // from its last keep-alive
    /** @type {{sinceMs: number} | null} */
    this.check = null // pings that are repeated until it answers
    this.timeouts = 0 // since the last pong
    this.missed = 0 // timeouts beyond those that ordinary loss explains
    this.rttMs = 0
    this.traits = 0 // from its last pong
    this.takesLists = false // the same: a node that confirms from its disk (lists.js)
    /** @type {number | undefined} */
    this.clockOffsetMs = undefined // its wall clock minus our monotonic clock, if its pongs tell
    this.seesUsAt = '' // our endpoint in the last pong of a bootstrap node
    this.hasPinged = false
    this.cookie = 1 // from its last pong
    this.sendsCookie = false // it sends ours back
    this.uptime = 0
    this.summaryHash = ''
    /** @type {Set<string>} */
    this.subclusters = new Set() // of ours, of which it is a member
    this.received = new Bucket(REPLICATED_PER_MINUTE / 60, REPLICATED_PER_MINUTE)
    this.questions = new Bucket(REPLICATED_PER_MINUTE / 60, REPLICATED_PER_MINUTE)
    this.sent = new Bucket(STORED_PER_MINUTE / 60, STORED_PER_MINUTE / 2)
    this.summaries = new Bucket(SUMMARIES_PER_SECOND, 2 * SUMMARIES_PER_SECOND)
    this.nextSyncMs = -Infinity
    this.syncPauseMs = 0
    this.fullAgeMs = 0 // the age of a node's full cache; 0: it gets all packets (sync.js)
    this.partedMs = -Infinity // a node's last answer before an outage …
    this.repairUntilMs = -Infinity // … which is repaired until then
  }
}

export class Peers {
  /** @param {number} most */
  constructor(most) {
    this.most = most
    /** @type {Map<string, Known>} */
    this.byEndpoint = new Map()
    /** @type {Map<string, Known>} */
    this.byId = new Map()
  }

  [Symbol.iterator]() {
    return this.byEndpoint.values()
  }

  /** @param {{address: string, port: number}} endpoint */
  at(endpoint) {
    return this.byEndpoint.get(keyOf(endpoint))
  }

  /**
   * @param {{address: string, port: number}} endpoint
   * @param {number} now
   * @returns {Known | null} null: there is no room
   */
  add(endpoint, now) {
    if (this.byEndpoint.size >= this.most) return null
    const peer = new Known(endpoint, now)
    this.byEndpoint.set(keyOf(endpoint), peer)
    return peer
  }

  /**
   * @param {Known} peer
   * @param {string} id
   */
  name(peer, id) {
    if (this.byId.get(peer.id) === peer) this.byId.delete(peer.id)
    peer.id = id
    this.byId.set(id, peer)
  }

  /**
   * Takes the peer ID from an endpoint, which stays validated.
   * @param {Known} peer
   */
  unname(peer) {
    this.byId.delete(peer.id)
    Object.assign(peer, { id: '', natType: 0, subclusters: new Set() })
  }

  /** @param {Known} peer */
  remove(peer) {
    this.byEndpoint.delete(keyOf(peer))
    if (this.byId.get(peer.id) === peer) this.byId.delete(peer.id)
  }
}
