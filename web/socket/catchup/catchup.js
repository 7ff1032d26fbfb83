// Fetches the events that the program lacks.
//
// An event that a server holds reaches the program, however long that was away. Only the device
// knows what it lacks, so it reads each room's list of packets from the servers (walk.js).
// Each join of a room begins such a walk. The peer joins at each heartbeat, and we do after a
// mishap. A server sends us only the first fragments of a large event unasked, so an unfinished
// event begins walks too. This file has what the walks of all rooms share.
//
// Only a listing proves that we lack nothing. So a walk also follows an own event, after which the
// user often closes the program, and a run of live packets, which a small cache may soon evict.

import { Buffer } from 'socket:buffer'
import { PUBLISH, TICK_MS, findAt, steadyMs } from '../base/base.js'
import { shortenId, shortenRoom } from '../base/saved.js'
import { describeArrival } from '../inbox/intake.js'
import { PAGE_HOPS } from '../inbox/ttls.js'
import { liftRateLimit } from '../messages/reassembly.js'
import { isLost } from '../servers/servers.js'
import { decodeListing, isListing, readClockMs, servesPages } from './pages.js'
import { Walk } from './walk.js'
import { RequestWindow } from './window.js'

const POLL_TICKS = [0, 1, 2, 3, 5, 8, 13, 21] // after the newest fragment of an unfinished event
const LIVE_PACKETS = 16 // each identity of a server sends its own copy
const LISTED_AFTER_MS = 1500 // a server counts whole seconds

export class CatchUp {
  window = new RequestWindow()
  #core
  #parts
  /** @type {WeakMap<Partner, Source>} for the entries, and the servers of addIndexedPeer() */
  #sources = new WeakMap()
  /** @type {Map<string, Walk>} by room */
  #walks = new Map()
  #epoch = 0 // of the memory, for which the walks were made
  /** @type {Set<Waiter>} */
  #waiters = new Set()
  /** @type {WeakSet<Partner>} the servers that have responded without offering pages */
  #pageless = new WeakSet()
  /** @type {Map<string, unknown>} the timer of the walk after an own event, by room */
  #planned = new Map()

  /** @param {WalkParts} parts */
  constructor(parts) {
    const { core, inbox, intake } = parts
    this.#core = core
    this.#parts = parts
    inbox.onDue = room => this.#resumeWalks(walk => walk === this.#findWalk(room))
    intake.offerToWalk = (arrived, data) => this.#offer(arrived, data)
    intake.onSpoilt = room => this.#findWalk(room)?.rewind()
    intake.onOwnEvent = packet => this.#followOwnEvent(packet)
  }

  /** @type {(room: {subclusterId: Uint8Array}) => Walk | undefined} */
  #findWalk(room) {
    return this.#walks.get(shortenRoom(room))
  }

  /** @param {RoomIds} join our own; a room's events carry the peer's cluster, whichever it names */
  begin({ clusterId, subclusterId }) {
    const room = { clusterId, subclusterId }
    this.#followMemory()
    if (!this.#parts.intake.isOpen(room)) return
    if (!this.#findWalk(room)) this.#walks.set(shortenRoom(room), new Walk(this.#parts, this, room))
    this.#findWalk(room).begin()
  }

  /** Each user has times of their own, so a new one begins all walks anew. */
  #followMemory() {
    const { memory } = this.#parts
    memory.followUser()
    if (memory.epoch === this.#epoch) return
    this.#epoch = memory.epoch
    const walks = [...this.#walks.values()]
    this.#walks.clear()
    for (const walk of walks) walk.end()
    for (const walk of walks) this.begin(walk.room)
  }

  /** @type {(arrived: Arrived, data: Uint8Array) => boolean} whether a walk has requested it */
  #offer(arrived, data) {
    const walk = this.#findWalk(arrived.packet)
    /** @type {Partner} */
    const sender = findAt(this.#core.peers, arrived.from)
    const isOfPage = arrived.hops >= PAGE_HOPS && sender?.indexed
    if (walk && !isOfPage && !(arrived.ttl < TICK_MS)) walk.livePackets += 1
    return Boolean(isOfPage && walk?.take(arrived, data))
  }

  /** @type {Wrapper} for the program's `firewall`; a packet that it refuses is no loss */
  noteRefusals = (admit, packet, port, address, data) => {
    const isAdmitted = admit(packet, port, address, data)
    if (isAdmitted || packet.type !== PUBLISH) return isAdmitted
    this.#offer({ ...describeArrival(packet, { address, port }), isRefused: true }, data)
    return isAdmitted
  }

  /** @param {Decoded} packet the first one of the event */
  async #followOwnEvent(packet) {
    const event = this.#parts.outbox.find(shortenId(packet))?.event
    if (event?.ttlMs < TICK_MS || (await event?.outcome) !== 'confirmed') return
    const id = shortenRoom(packet)
    const waitMs = event.ageMs < LISTED_AFTER_MS ? LISTED_AFTER_MS - event.ageMs : LISTED_AFTER_MS
    if (this.#planned.has(id)) this.#core._clearTimeout(this.#planned.get(id))
    const walkNow = () => {
      this.#planned.delete(id)
      this.#resumeWalks(walk => walk === this.#walks.get(id))
    }
    this.#planned.set(id, this.#core._setTimeout(walkNow, waitMs))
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
    if (outcome === 'complete') await this.#parts.inbox.drain({ subclusterId })
    return outcome
  }

  /** @type {(room: RoomIds) => Waiter[]} */
  #listWaiters({ subclusterId }) {
    return [...this.#waiters].filter(each => !Buffer.compare(each.subclusterId, subclusterId))
  }

  /** @type {(room: RoomIds, askedMs: number) => void} a walk has requested its last page then */
  noteEnd(room, askedMs) {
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
    const isUnfinished = room => this.#parts.largeEvents.listUnfinished(room).some(isGrowing)
    this.#followMemory()
    this.#resumeWalks(
      ({ room, livePackets }) =>
        livePackets >= LIVE_PACKETS || isAwaited(room) || isUnfinished(room)
    )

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
    if (!this.#sources.has(server)) this.#sources.set(server, makeSource(server))
    const news = { cookie: pong.clock, aheadMs: readClockMs(pong) - steadyMs() }
    Object.assign(this.#sources.get(server), news)
  }

  /** @type {(listing: Listing, from: Endpoint) => void} */
  readListing(listing, from) {
    this.#followMemory()
    if (this.#parts.memory.isPending) return
    const walk = [...this.#walks.values()].find(each => each.isAnsweredBy(listing, from))
    if (!walk) return
    liftRateLimit(this.#core, from) // we have asked for these packets
    walk.readListing(listing)
  }

  /** @returns {Source[]} those that respond, and admit us */
  listSources() {
    const live = this.#core.peers.filter(each => this.#sources.has(each))
    return live.filter(each => !isLost(this.#core, each)).map(each => this.#sources.get(each))
  }

  countWalks() {
    return [...this.#walks.values()].filter(each => each.isUnderWay).length
  }
}

/**
 * If the device's clock is set back, all skews change at once. With a stale one, a server would
 * look as if its own clock had been set back.
 * @type {(server: Partner) => Source}
 */
function makeSource(server) {
  return {
    server,
    get skewS() {
      return Math.round((this.aheadMs + steadyMs() - Date.now()) / 1000)
    }
  }
}

/** @type {(catchUp: CatchUp) => Wrapper} */
export function takeListings(catchUp) {
  return async (onSync, packet, port, address) => {
    if (!isListing(packet)) return onSync(packet, port, address)
    const listing = decodeListing(packet)
    if (listing) catchUp.readListing(listing, { address, port })
  }
}
