// Fetches the events that the program lacks.
//
// An event that a server holds reaches the program, however long that was away. Only the device
// knows what it lacks, so it reads each room's list of packets from the servers (walk.js), and
// downloads the payloads that the program wants (downloads.js). Each join of a room begins a walk.
// The peer joins at each heartbeat, and we do after a mishap.
//
// Only a listing proves that we lack nothing. So a walk also follows
//
// * an own event, after which the user often closes the program;
// * a run of live packets, which a small cache may soon evict;
// * live fragments that make no event that we can trust;
// * a loss during a download, because a full queue drops live events too.

import { Buffer } from 'socket:buffer'
import { PUBLISH, TICK_MS, findAt, steadyMs } from '../base/base.js'
import { findEventId, shortenId, shortenRoom } from '../base/saved.js'
import { describeArrival } from '../inbox/intake.js'
import { PAGE_HOPS } from '../inbox/ttls.js'
import { nameHead } from '../messages/assembly.js'
import { Downloads } from './downloads.js'
import { HeardPackets } from './heard.js'
import { LACKS_HEAD, decodeListing, isListing } from './pages.js'
import { Requests } from './requests.js'
import { Sources } from './sources.js'
import { Walk } from './walk.js'

const LIVE_PACKETS = 16 // each identity of a server sends its own copy
const LISTED_AFTER_MS = 1500 // a server counts whole seconds
const FRAGMENT_WALKS = 3 // a server lists a packet only after its next commit
const CONGESTION_WALK_MS = 2000

export class CatchUp {
  heard = new HeardPackets()
  sources
  requests
  downloads
  #core
  #parts
  /** @type {Map<string, Walk>} by room */
  #walks = new Map()
  #epoch = 0 // of the memory, for which the walks were made
  /** @type {Set<Waiter>} */
  #waiters = new Set()
  /** @type {Map<Walk, number>} the packets that have come unasked since it last began */
  #livePackets = new Map()
  /** @type {Map<string, {walk: Walk, ticks: number}>} the events of live fragments, by short ID */
  #liveEvents = new Map()
  /** @type {Map<string, unknown>} the timer of the walk after an own event, by room */
  #planned = new Map()
  #isCongested = false
  #congestionWalkMs = 0

  /** @param {WalkParts} parts */
  constructor(parts) {
    const { core, inbox, intake } = parts
    this.#core = core
    this.#parts = parts
    this.sources = new Sources(core)
    this.requests = new Requests(core)
    this.downloads = new Downloads(parts, this)
    inbox.onDue = room => this.walk(room)
    intake.offerToWalk = (arrived, data) => this.#offer(arrived, data)
    intake.onOwnEvent = packet => this.#followOwnEvent(packet)
  }

  // --- walks ---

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
    this.requests.hurry()
    this.walk(room)
  }

  /** @param {{subclusterId: Uint8Array}} room one that has been joined */
  walk(room) {
    const walk = this.#findWalk(room)
    this.#livePackets.delete(walk)
    walk?.begin()
  }

  /** @type {(room: RoomIds, keys: string[]) => void} its next walk brings these owed events */
  refetch(room, keys) {
    this.#findWalk(room)?.refetch(keys)
  }

  /** @type {(room: RoomIds, text: string) => void} that an owed event has failed to come */
  tell(room, text) {
    const walk = this.#findWalk(room)
    if (walk) walk.tellOfOwed(text)
    else this.#parts.notices.report(room, text)
  }

  get isReading() {
    return [...this.#walks.values()].some(each => each.isReading)
  }

  /** Each user has times of their own, so a new one begins all walks anew. */
  #followMemory() {
    const { memory } = this.#parts
    memory.followUser()
    if (memory.epoch === this.#epoch) return
    this.#epoch = memory.epoch
    const walks = [...this.#walks.values()]
    this.#walks.clear()
    this.#livePackets.clear()
    for (const walk of walks) walk.end()
    for (const walk of walks) this.begin(walk.room)
  }

  // --- what arrives ---

  /** @type {(arrived: Arrived, data: Uint8Array) => boolean} whether we have requested it */
  #offer(arrived, data) {
    const { packet, from, hops, ttl } = arrived
    const walk = this.#findWalk(packet)
    /** @type {Partner} */
    const sender = findAt(this.#core.peers, from)
    const isOfPage = hops >= PAGE_HOPS && sender?.indexed
    const isTaken = isOfPage && (walk?.take(arrived, data) || this.downloads.take(arrived, data))
    if (isTaken) this.requests.notePacket(data)
    if (walk && !isOfPage) this.heard.add(packet)
    if (isOfPage || !walk || ttl < TICK_MS) return Boolean(isTaken)
    this.#livePackets.set(walk, (this.#livePackets.get(walk) ?? 0) + 1)
    if (packet.index >= 0) this.#liveEvents.set(findEventId(packet), { walk, ticks: 0 })
    return false
  }

  /** @type {Wrapper} for the program's `firewall`; a packet that it refuses is no loss */
  noteRefusals = (admit, packet, port, address, data) => {
    const isAdmitted = admit(packet, port, address, data)
    if (isAdmitted || packet.type !== PUBLISH) return isAdmitted
    this.#offer({ ...describeArrival(packet, { address, port }), isRefused: true }, data)
    return isAdmitted
  }

  /** @type {Wrapper} for `_onSync` */
  takeListings = async (onSync, packet, port, address) => {
    if (!isListing(packet)) return onSync(packet, port, address)
    const listing = decodeListing(packet)
    this.#followMemory()
    if (listing) this.requests.readListing(listing, { address, port })
  }

  // --- further reasons for a walk ---

  /** @param {Decoded} packet the first one of the event */
  async #followOwnEvent(packet) {
    const event = this.#parts.outbox.find(shortenId(packet))?.event
    if (event?.ttlMs < TICK_MS || (await event?.outcome) !== 'confirmed') return
    const id = shortenRoom(packet)
    const waitMs = event.ageMs < LISTED_AFTER_MS ? LISTED_AFTER_MS - event.ageMs : LISTED_AFTER_MS
    if (this.#planned.has(id)) this.#core._clearTimeout(this.#planned.get(id))
    const walkNow = () => {
      this.#planned.delete(id)
      this.walk(packet)
    }
    this.#planned.set(id, this.#core._setTimeout(walkNow, waitMs))
  }

  noteCongestion() {
    this.#isCongested = true
  }

  /** Runs once a tick. */
  check() {
    this.#followMemory()
    this.#checkLiveEvents()
    const areAllDue = this.#isCongested && steadyMs() >= this.#congestionWalkMs + CONGESTION_WALK_MS
    if (areAllDue) this.#congestionWalkMs = steadyMs()
    this.#isCongested &&= !areAllDue
    for (const walk of this.#walks.values()) {
      const isAwaited = this.#listWaiters(walk.room).length > 0
      const hasNews = this.#livePackets.get(walk) >= LIVE_PACKETS
      if (areAllDue || walk.isDue || isAwaited || hasNews) this.walk(walk.room)
    }
    this.downloads.check()
    if (!this.sources.arePageless) return
    this.#release([...this.#waiters], 'unsupported')
    this.downloads.rejectAll('unsupported')
  }

  /** Anybody can send a head, so an unannounced event is owed only once it is listed. */
  #checkLiveEvents() {
    for (const [id, event] of this.#liveEvents) {
      event.ticks += 1
      const isOver = event.ticks > FRAGMENT_WALKS || this.#parts.memory.ledger.knows(id)
      if (isOver) this.#liveEvents.delete(id)
      else event.walk.isDue = true
    }
  }

  // --- for the outbox ---

  /**
   * Returns whether each archive lacks the head of an event, or nothing if a silent one decides.
   * @type {(packet: Decoded) => Promise<boolean | undefined>}
   */
  askIsGone = async packet => {
    const room = { clusterId: packet.clusterId, subclusterId: packet.subclusterId }
    const ask = source => this.requests.list(source, { room, head: nameHead(packet) })
    const listings = await Promise.all(this.sources.listArchives().map(ask))
    const mayHaveHead = listing => listing && listing.state !== LACKS_HEAD
    if (listings.length === 0 || listings.some(mayHaveHead)) return false
    return listings.includes(undefined) ? undefined : true
  }

  // --- caughtUp() ---

  /**
   * Waits for the end of a walk whose last page we request from now on, and for its downloads.
   * @type {(subclusterId: Uint8Array) => Promise<CatchUpOutcome>}
   */
  async awaitEnd(subclusterId) {
    if (this.#core.closing) return 'closed'
    const outcome = await new Promise(settle => {
      this.#waiters.add({ subclusterId, calledMs: steadyMs(), settle })
      this.walk({ subclusterId })
    })
    if (outcome === 'complete') await this.#parts.inbox.drain({ subclusterId })
    return outcome
  }

  /** @type {(room: RoomIds) => Waiter[]} those that still need a walk */
  #listWaiters({ subclusterId }) {
    const unlisted = [...this.#waiters].filter(each => !each.isListed)
    return unlisted.filter(each => !Buffer.compare(each.subclusterId, subclusterId))
  }

  /** @type {(room: RoomIds, askedMs: number) => void} a walk has requested its last page then */
  noteEnd(room, askedMs) {
    for (const each of this.#listWaiters(room)) each.isListed = each.calledMs <= askedMs
  }

  /** The downloads call this, because they follow each walk. */
  releaseWaiters() {
    const served = [...this.#waiters].filter(each => each.isListed && !this.downloads.isBusy(each))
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
    this.downloads.close()
    const result = close()
    this.requests.endAll()
    return result
  }
}
