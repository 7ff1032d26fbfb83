// Fetches the events that the program lacks.
//
// An event that a server holds reaches the program, however long that was away. Only the device
// knows what it lacks, so it reads each room's list of packets from the servers (walk.js).
// Each join of a room begins such a walk. The peer joins at each heartbeat, and we do after a
// mishap. A server sends us only the first fragments of a large event unasked, so an unfinished
// event begins walks too. This file has what the walks of all rooms share.

import { Buffer } from 'socket:buffer'
import { Packet } from 'socket:network'
import { TICK_MS, findAt, reportError, steadyMs } from '../base/base.js'
import { canOmitBulk, decodeListing, isListing, readSkewS, servesPages } from './pages.js'
import { Progress } from './progress.js'
import { liftRateLimit } from '../messages/reassembly.js'
import { SHORT_ID_DIGITS } from '../base/saved.js'
import { isLost } from '../servers/servers.js'
import { Walk } from './walk.js'
import { RequestWindow } from './window.js'

const NOTICE_PAUSE_MS = 600_000 // all rooms and servers show the same absence
const POLL_TICKS = [0, 1, 2, 3, 5, 8, 13, 21] // after the newest fragment of an unfinished event

export class CatchUp {
  window = new RequestWindow()
  #core
  #eviction
  #visits
  #largeEvents
  #outbox
  /** @type {WeakMap<Partner, Source>} for the entries, and the servers of addIndexedPeer() */
  #sources = new WeakMap()
  /** @type {Map<string, Walk>} by room */
  #walks = new Map()
  /** @type {Set<Waiter>} */
  #waiters = new Set()
  /** @type {WeakSet<Partner>} the servers that have responded without offering pages */
  #pageless = new WeakSet()
  #noticedMs = -Infinity

  /**
   * @param {Core} core
   * @param {Eviction} eviction
   * @param {Visits} visits
   * @param {LargeEvents} largeEvents
   * @param {Outbox} outbox
   */
  constructor(core, eviction, visits, largeEvents, outbox) {
    this.#core = core
    this.#eviction = eviction
    this.#visits = visits
    this.#largeEvents = largeEvents
    this.#outbox = outbox
  }

  /** @param {RoomIds} join our own */
  begin({ clusterId, subclusterId }) {
    this.#followUser()
    const key = nameRoom({ clusterId, subclusterId })
    if (!this.#walks.has(key)) {
      const room = { clusterId, subclusterId }
      this.#eviction.dropUnread(room)
      this.#walks.set(key, new Walk(this.#core, this, room, new Progress(this.#visits, key)))
    }
    this.#walks.get(key).begin()
  }

  /** Each user has times of their own, so a new one begins all walks anew. */
  #followUser() {
    if (!this.#visits.followUser()) return
    const rooms = [...this.#walks.values()].map(each => each.room)
    this.#walks.clear()
    for (const room of rooms) this.begin(room)
  }

  /**
   * Waits for the end of a walk whose last page we request from now on.
   * @type {(subclusterId: Uint8Array) => Promise<CatchUpOutcome>}
   */
  async awaitEnd(subclusterId) {
    if (this.#core.closing) return 'closed'
    const outcome = await new Promise(settle => {
      this.#waiters.add({ subclusterId, calledMs: steadyMs(), settle })
      this.#resumeWalks(walk => this.#listWaiters(walk.room).length > 0)
    })
    if (outcome !== 'complete') return outcome
    await this.#largeEvents.awaitDeliveries()
    // The peer opens each event in a promise of its own.
    if (!this.#core.closing) await new Promise(resolve => this.#core._setTimeout(resolve, 0))
    return outcome
  }

  /** @type {(room: RoomIds) => Waiter[]} */
  #listWaiters({ subclusterId }) {
    return [...this.#waiters].filter(each => !Buffer.compare(each.subclusterId, subclusterId))
  }

  /** @type {(room: RoomIds, askedMs: number) => void} a walk has requested its last page then */
  noteEnd(room, askedMs) {
    // The room's events carry the peer's cluster, also if the program has joined it in another one.
    if (!Buffer.from(room.clusterId).equals(Buffer.from(this.#core.clusterId ?? ''))) return
    const served = this.#listWaiters(room).filter(each => each.calledMs <= askedMs)
    this.#release(served, 'complete')
  }

  /** @type {(waiters: Waiter[], outcome: CatchUpOutcome) => void} */
  #release(waiters, outcome) {
    for (const waiter of waiters) {
      this.#waiters.delete(waiter)
      waiter.settle(outcome)
    }
  }

  /** @type {Wrapper} */
  endWaits = close => {
    this.#release([...this.#waiters], 'closed')
    return close()
  }

  /** Runs once a tick. */
  check() {
    const isGrowing = ({ grownMs }) =>
      POLL_TICKS.includes(Math.floor((Date.now() - grownMs) / TICK_MS))
    const isAwaited = room => this.#listWaiters(room).length > 0
    this.#resumeWalks(({ room }) => isAwaited(room) || this.listUnfinished(room).some(isGrowing))

    const servers = this.#core.peers.filter(each => each.indexed)
    const lacksPages = servers.length > 0 && servers.every(each => this.#pageless.has(each))
    if (lacksPages) this.#release([...this.#waiters], 'unsupported')
  }

  /** @param {(walk: Walk) => boolean} isDue */
  #resumeWalks(isDue) {
    if (!this.#core.natType) return // the peer would drop the responses
    for (const walk of this.#walks.values()) if (!walk.isUnderWay && isDue(walk)) walk.begin()
  }

  /** @type {(pong: Decoded, from: Endpoint) => void} */
  readPong(pong, from) {
    /** @type {Partner} */
    const server = findAt(this.#core.peers, from)
    // A relay sends connection pongs in the names of our partners.
    if (!server?.indexed || pong.message.isConnection) return
    if (!servesPages(pong)) {
      this.#sources.delete(server)
      this.#pageless.add(server)
      return
    }
    this.#pageless.delete(server)
    if (!this.#sources.has(server)) this.#sources.set(server, { server })
    const news = { cookie: pong.clock, skewS: readSkewS(pong), canOmitBulk: canOmitBulk(pong) }
    Object.assign(this.#sources.get(server), news)
  }

  /** @type {(listing: Listing, from: Endpoint) => void} */
  readListing(listing, from) {
    if (this.#visits.awaitsUser) return
    this.#followUser()
    const walk = [...this.#walks.values()].find(each => each.isAnsweredBy(listing, from))
    if (!walk) return
    liftRateLimit(this.#core, from) // we have asked for these packets
    this.#receiveOwnCopies(listing, from)
    walk.readListing(listing)
  }

  /** @type {(listing: Listing, from: Endpoint) => void} as if that server had sent them */
  #receiveOwnCopies({ ids }, { port, address }) {
    for (const data of this.#outbox.restoredCopies.take(ids)) {
      const packet = Object.assign(Packet.decode(data), { hops: this.#core.maxHops })
      this.#core._onPublish(packet, port, address, data)
    }
  }

  /** @returns {Source[]} those that respond, and admit us */
  listSources() {
    const live = this.#core.peers.filter(each => this.#sources.has(each))
    return live.filter(each => !isLost(this.#core, each)).map(each => this.#sources.get(each))
  }

  countWalks() {
    return [...this.#walks.values()].filter(each => each.isUnderWay).length
  }

  /** @type {(ids: string[]) => Listed[]} the packets of a page that we have never had */
  listUnknown(ids) {
    const isElsewhere = id => this.#eviction.hasDropped(id) || this.#largeEvents.has(id)
    const unknown = new Set(ids.filter(id => !isElsewhere(id)))
    for (const id of this.#core.cache.data.keys()) {
      if (unknown.size === 0) break
      unknown.delete(id.slice(0, SHORT_ID_DIGITS))
    }
    return [...unknown].map(id => ({ id, index: ids.indexOf(id) }))
  }

  /** @param {RoomIds} room */
  listUnfinished(room) {
    return this.#largeEvents.listUnfinished(room)
  }

  reportGap() {
    if (steadyMs() < this.#noticedMs + NOTICE_PAUSE_MS) return
    this.#noticedMs = steadyMs()
    const text = 'the server does not reach back far enough, so events may be missing.'
    reportError(this.#core, text, { code: 'events_missed' })
  }
}

/** @type {(room: RoomIds) => string} */
function nameRoom({ clusterId, subclusterId }) {
  const shorten = id => Buffer.from(id).toString('hex').slice(-SHORT_ID_DIGITS)
  return `${shorten(clusterId)} ${shorten(subclusterId)}`
}

/** @type {(catchUp: CatchUp) => Wrapper} */
export function takeListings(catchUp) {
  return async (onSync, packet, port, address) => {
    if (!isListing(packet)) return onSync(packet, port, address)
    const listing = decodeListing(packet)
    if (listing) catchUp.readListing(listing, { address, port })
  }
}
