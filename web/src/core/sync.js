/**
 * Brings caches up to date. Peers compare summaries level by level: where one has nothing, the
 * other sends its packets; where hashes differ, it sends its summary one level down.
 */

import { readUint, toBytes, toHex } from '../base/bytes.js'
import { BoundedMap, Bucket } from '../base/limits.js'
import { KEEP_ALIVE, KEPT_ALIVE } from '../wire/keepalive.js'
import { DEFAULT_TTL_MIN_MS, SYNC, TTL_MS, decode, isDefaultTtl, withTtl } from '../wire/packet.js'
import { METERED, SERVED } from '../wire/pathwire.js'
import { decodeSummary, encodeSummary, summarize } from '../wire/summary.js'
import { STATES } from './lists.js'
import { LISTING, REQUEST, SERVES_ROOMS, respond } from './pages.js'

const OFFER_MS = 6000 // between two offers to a peer …
const OFFER_MAX_MS = 384_000 // … ever longer, up to that
const TURN_MS = 1000 // between offers to two non-members: both would send the same packets
const WAITING_TURNS = 4
const STEP_MS = 10
const STEP_PACKETS = 4 // reference peers handle 700 a second
const JOBS_MAX = 64
const JOB_MAX = 64 // packets below one prefix: the peer asks again for more
const SAME_MS = 1000 // the same summary of the same peer is compared again after that time
const GIVEN_PER_MINUTE = 2048 // packets of the cache that all peers together get
const GIVE_MS = 1000 // in which the first node sends us all its packets
const RESUPPLY_KEEP_ALIVES = 6 // we offer our cache to the nodes so long after an outage
const OUTAGE_REPAIRS = 2 // an outage is repaired for so many times as long
const FULLNESS_BYTES = 8 // usr2 of a full node's summary
const DIGITS = '0123456789abcdef'

/** @typedef {import('./peers.js').Known} Known */

export class Sync {
  /** @param {import('./core.js').Core} core */
  constructor(core) {
    this.core = core
    /** @type {Map<string, number>} */
    this.compared = new BoundedMap(1024)
    /** @type {Map<Known, {own: Set<string>, others: Set<string>}>} */
    this.jobs = new Map() // packetIds that a peer lacks
    /** @type {Known | undefined} */
    this.giver = undefined
    this.giverUntilMs = 0
    this.nextTurnMs = 0
    this.resupplyUntilMs = -Infinity
    this.given = new Bucket(GIVEN_PER_MINUTE / 60, GIVEN_PER_MINUTE / 2)
  }

  /**
   * Whether we compare whole caches with a peer, which costs in proportion to the larger one. We
   * fetch our rooms instead, unless a node may lack our packets or one of us has no node.
   * @param {Known} peer
   */
  comparesWith(peer) {
    if (!(peer.traits & SERVES_ROOMS)) return true
    if (peer.isIndexed) return this.core.clock.now() < this.resupplyUntilMs
    return !this.core.nodes.isReady || !(peer.traits & SERVED)
  }

  /** We were cut off, or a node has restarted, so the nodes may lack packets that we hold. */
  beginResupply() {
    const { cache, clock, keepAliveMs, nodes } = this.core
    if (!cache.entries.size) return
    this.resupplyUntilMs = clock.now() + RESUPPLY_KEEP_ALIVES * keepAliveMs
    for (const node of nodes.all) Object.assign(node, { nextSyncMs: -Infinity, syncPauseMs: 0 })
  }

  /**
   * A peer answers, for the first time or again. An outage extends one under repair.
   * @param {Known} peer
   */
  noteOutage(peer) {
    const { clock, keepAliveMs } = this.core
    if (peer.provenMs >= peer.repairUntilMs) peer.partedMs = peer.provenMs
    peer.repairUntilMs = clock.now() + OUTAGE_REPAIRS * RESUPPLY_KEEP_ALIVES * keepAliveMs
  }

  /**
   * Whether a node is full, and lacks a packet only because it has evicted it. The packet would
   * push out a fresh one. srpnode/core/cache/evicted.pxd explains the rule.
   * @param {Known} peer
   * @param {import('./cache.js').Entry} entry
   */
  hasHad(peer, { arrivedMs, bypassedNodes }) {
    const { clock, keepAliveMs } = this.core
    if (bypassedNodes || clock.now() - arrivedMs >= peer.fullAgeMs) return false
    const sinceMs = clock.now() < peer.repairUntilMs ? peer.partedMs : clock.now()
    return arrivedMs < sinceMs - RESUPPLY_KEEP_ALIVES * keepAliveMs
  }

  /** @param {import('./core.js').Received} packet */
  onSync(packet) {
    const label = packet.usr1.length === 1 ? packet.usr1[0] : 0
    if (label === REQUEST) this.onRequest(packet)
    else if (label === LISTING) this.core.catchup.onListing(packet.message)
    else if (label === STATES) this.core.lists.onStates(packet)
    else if (label === KEEP_ALIVE) this.core.keepAlives.onRequest(packet)
    else if (label === KEPT_ALIVE) this.core.keepAlives.onResponse(packet)
    else if (this.comparesWith(packet.sender)) this.onSummary(packet)
  }

  /**
   * The response is far larger than the request, so the request always needs our cookie.
   * @param {import('./core.js').Received} packet
   */
  onRequest(packet) {
    const { core } = this
    const { sender } = packet
    const now = core.clock.now()
    if (!core.contacts.checkCookie(packet)) return core.count('drop_forged')
    if (!sender.summaries.take(now)) return core.count('drop_rate')
    for (const each of respond(core.cache, packet, now, () => this.allowPacket(sender))) {
      core.send(sender, each)
    }
  }

  /**
   * Our summary for a peer. The first node is told that we have nothing, and sends all its packets:
   * anybody can send a newcomer invented packets with the packetIds of all that it lacks.
   * @param {Known} peer
   * @param {string} prefix
   */
  summarizeFor(peer, prefix) {
    const now = this.core.clock.now()
    if (peer.isIndexed && !(peer.traits & SERVES_ROOMS) && !this.giver) {
      this.giver = peer
      this.giverUntilMs = now + GIVE_MS
    }
    if (peer === this.giver && now < this.giverUntilMs) return summarize([], prefix)
    return this.core.cache.summarize(prefix, now)
  }

  /**
   * Sends our summary to a peer that has another one, now and then.
   * @param {Known} peer
   * @param {string} hash  of the peer's summary
   */
  offer(peer, hash) {
    if (!this.comparesWith(peer)) return
    const now = this.core.clock.now()
    if (hash === this.core.cache.summarize('', now).hash) peer.syncPauseMs = 0
    else if (now >= peer.nextSyncMs && this.offerInTurn(peer)) {
      peer.syncPauseMs = Math.min(Math.max(2 * peer.syncPauseMs, OFFER_MS), OFFER_MAX_MS)
      peer.nextSyncMs = now + peer.syncPauseMs
    }
  }

  /**
   * @param {Known} peer
   * @returns {boolean} false: the offer is left to a later heartbeat
   */
  offerInTurn(peer) {
    const { clock } = this.core
    if (peer.subclusters.size) return this.sendSummary(peer, '')
    const waitMs = Math.max(0, this.nextTurnMs - clock.now())
    if (waitMs > WAITING_TURNS * TURN_MS && !peer.isIndexed) return false
    this.nextTurnMs = clock.now() + waitMs + TURN_MS
    clock.after(waitMs, () => this.sendSummary(peer, ''))
    return true
  }

  /**
   * Sends our summary below a prefix. A peer answers with what we lack there.
   * @param {Known} peer
   * @param {string} prefix
   */
  sendSummary(peer, prefix) {
    const { clock } = this.core
    if (!peer.summaries.take(clock.now())) return false
    this.core.send(peer, {
      type: SYNC,
      usr4: toBytes(String(Math.round(clock.time() - TTL_MS))),
      message: encodeSummary(this.summarizeFor(peer, prefix))
    })
    return true
  }

  /** @param {import('./core.js').Received} packet */
  onSummary(packet) {
    const { message, packetId, sender } = packet
    const { clock, contacts } = this.core
    const key = `${sender.id} ${toHex(packetId)}`
    const theirs = decodeSummary(message)
    if (
      !contacts.requireCookie(packet) ||
      !theirs ||
      clock.now() - this.compared.get(key) < SAME_MS
    )
      return
    this.compared.set(key, clock.now())
    const isFull = sender.isIndexed && packet.usr2.length === FULLNESS_BYTES
    sender.fullAgeMs = isFull ? 1000 * readUint(packet.usr2, 4, 4) : 0
    const ours = this.summarizeFor(sender, theirs.prefix)
    if (ours.hash === theirs.hash) return
    const onlyGives = sender.isIndexed && sender.traits & SERVES_ROOMS // our rooms come in pages
    for (const [i, digit] of [...DIGITS].entries()) {
      const prefix = theirs.prefix + digit
      if (onlyGives && ours.buckets[i] === null) continue
      if (theirs.buckets[i] === null) this.sendLater(sender, this.findLacking(sender, prefix))
      else if (theirs.buckets[i] !== ours.buckets[i]) this.sendSummary(sender, prefix)
    }
  }

  /**
   * The next packetIds for a peer that has none below a prefix.
   * @param {Known} peer
   * @param {string} prefix
   */
  findLacking(peer, prefix) {
    const { cache } = this.core
    if (!peer.fullAgeMs) return cache.idsBelow(prefix, JOB_MAX)
    const isNew = id => cache.byId.get(id)?.some(entry => !this.hasHad(peer, entry))
    return cache.idsBelow(prefix).filter(isNew).slice(0, JOB_MAX)
  }

  /**
   * @param {Known} peer
   * @param {string[]} packetIds
   */
  sendLater(peer, packetIds) {
    if (!packetIds.length) return
    if (!this.jobs.has(peer)) {
      if (this.jobs.size >= JOBS_MAX) return this.core.count('drop_sync_jobs')
      if (!this.jobs.size) this.core.clock.after(0, () => this.work())
      this.jobs.set(peer, { own: new Set(), others: new Set() })
    }
    const { own, others } = this.jobs.get(peer)
    for (const id of packetIds) {
      const [entry] = this.core.cache.byId.get(id) ?? []
      if (entry && peer.subclusters.has(this.core.ownSubcluster(decode(entry.datagram))))
        own.add(id)
      else if (!(peer.traits & METERED)) others.add(id)
    }
  }

  /** Sends each peer a few of the packets that it lacks, first those of its own rooms. */
  work() {
    for (const [peer, { own, others }] of this.jobs) {
      const packetIds = own.size ? own : others
      for (const id of [...packetIds].slice(0, STEP_PACKETS)) {
        packetIds.delete(id)
        if (!this.sendPackets(peer, id)) packetIds.clear()
      }
      if (!own.size && !others.size) this.jobs.delete(peer)
    }
    if (this.jobs.size) this.core.clock.after(STEP_MS, () => this.work())
  }

  /**
   * Whether a peer gets another packet of the cache.
   * @param {Known} peer
   */
  allowPacket(peer) {
    const now = this.core.clock.now()
    return peer.sent.take(now) && this.given.take(now)
  }

  /**
   * @param {Known} peer
   * @param {string} id
   * @returns {boolean} false: the peer has got its share for now
   */
  sendPackets(peer, id) {
    const now = this.core.clock.now()
    return (this.core.cache.byId.get(id) ?? []).every(({ datagram, expiresMs }) => {
      if (!this.allowPacket(peer)) return false
      // A node would take the time that is left for the sender's deadline.
      const keepsDefault = peer.isIndexed && isDefaultTtl(decode(datagram).ttl)
      const leastMs = keepsDefault ? DEFAULT_TTL_MIN_MS : 0
      this.core.send(peer, withTtl(datagram, Math.max(expiresMs - now, leastMs)))
      return true
    })
  }
}
