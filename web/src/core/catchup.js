/**
 * Fetches the cached packets of our own rooms from two nodes, and now and then from another peer.
 * srpnode/core/client/catchup.pxd explains the rules.
 */

import { fromHex, randomBytes, toHex } from '../base/bytes.js'
import { SYNC } from '../wire/packet.js'
import { METERED } from '../wire/pathwire.js'
import { START, roomOf } from './cache.js'
import {
  PAGE_PACKETS,
  REQUEST,
  SERVES_ROOMS,
  SERVES_WEEK,
  TIMED_REQUEST,
  TOKEN_BYTES,
  readListing,
  readTimedListing,
  writeRequest
} from './pages.js'
import { Visit, isExpiredCopy } from './visits.js'

const NODES = 2 // sources of a room, before the peer that is visited
const STUCK_MS = 600_000 // the longest wait for a listener that takes no event
const REQUESTS_MAX = 8 // outstanding, of all rooms
const FIRST_WINDOW = 32 // packets; it halves if over a quarter is lost, and else grows
const LEAST_WINDOW = 4
const TRIES = 6 // requests in a row without progress
const TIMEOUT_MS = 100 // beyond two round trips
const UNKNOWN_RTT_MS = 200
const REORDER_MS = 5 // beyond a quarter round trip: a listing may overtake its packets
const BUSY_MS = 100 // pause when the source is at its limit
const GAP_MS = 15_000 // a wider path, such as TCP, may still bring skipped packets
const VISITS_AFTER_GAIN = 32 // at the shortest pause, because members keep different packets
const PAUSE_MS = 2000 // between two walks of a source; it doubles up to …
const PAUSE_KEEP_ALIVES = [8, 20, 20] // … this, by source; for the first, two for each room
const QUIET_KEEP_ALIVES = 2 // from this pause on, keep-alives show whether a walk is needed
const PLACES = Array.from({ length: PAGE_PACKETS }, (_, i) => i)

/** @typedef {import('./peers.js').Known} Known */
/** @typedef {{peer?: Known, cursor: string, dueMs: number, pauseMs: number, eager: number}} Source */

/** @param {Known[]} peers */
const anyOf = peers => peers[Math.floor(Math.random() * peers.length)]

/** Reads one source from its cursor to the end. Numbers are places in the current page. */
class Walk {
  /** @type {'idle' | 'requested' | 'listed' | 'done' | 'failed'} */
  stage = 'idle'
  window = FIRST_WINDOW
  dueMs = 0
  /** @type {number[]} */
  asked = []
  hasGained = false
  skippedCount = 0
  /** @type {import('./visits.js').Place | undefined} if its requests name a time */
  place
  hasExpired = false // it has brought packets that only a visit gets
  unhinderedMs = -Infinity // when the listeners last had room for more, or took an event
  /** @type {number | undefined} events that the listeners that are behind had taken by then */
  taken

  /**
   * @param {Source} source
   * @param {{has: (tag: string) => boolean}} known
   * @param {{isVisit: boolean, takesAll: boolean}} kind  takesAll: even packets whose IDs we know
   */
  constructor(source, known, { isVisit, takesAll }) {
    this.source = source
    this.known = known
    this.isVisit = isVisit
    this.takesAll = takesAll
    this.rttMs = source.peer?.rttMs || UNKNOWN_RTT_MS
    this.beginPage()
  }

  beginPage() {
    this.unasked = this.takesAll ? PLACES : []
    this.skipped = []
    this.listing = null
    this.tries = 0
  }

  /** @param {number} i */
  isMissing = i => i < this.listing?.tags.length && !this.known.has(this.listing.tags[i])

  get wanted() {
    return PLACES.filter(
      i => (this.unasked.includes(i) || this.isMissing(i)) && !this.skipped.includes(i)
    )
  }

  /**
   * @param {number} digest  of our packets of the room
   * @param {number} now
   */
  request(digest, now) {
    const wanted = (this.asked = this.wanted.slice(0, this.window))
    const token = (this.token = toHex(randomBytes(TOKEN_BYTES)))
    this.stage = 'requested'
    this.awaited = wanted.length
    this.timeoutMs = (TIMEOUT_MS + 2 * this.rttMs) * 2 ** (this.tries >> 1)
    this.dueMs = now + this.timeoutMs
    return writeRequest({
      token,
      cursor: this.source.cursor,
      wanted,
      digest: this.takesAll ? 0 : digest,
      cookie: this.source.peer.cookie,
      sinceS: this.place?.sinceS
    })
  }

  /**
   * @param {ReturnType<typeof readListing>} listing
   * @param {number} now
   */
  take(listing, now) {
    this.listing = listing
    this.asked = this.asked.filter(i => i < listing.tags.length)
    this.sent = this.asked.slice(0, listing.sent)
    this.unasked = this.unasked.filter(i => i < listing.tags.length && !this.sent.includes(i))
    this.stage = 'listed'
    this.dueMs = now
    const isBusy = this.sent.length < this.asked.length
    this.awaited = isBusy ? 0 : this.sent.filter(this.isMissing).length
    if (isBusy) this.dueMs += BUSY_MS
    else if (this.awaited) this.dueMs += REORDER_MS + this.rttMs / 4
  }

  shrink() {
    this.window = Math.max(this.window >> 1, LEAST_WINDOW)
  }

  timeOut() {
    this.shrink()
    this.stage = ++this.tries === TRIES ? 'failed' : 'idle'
  }

  /**
   * Moves on if the page is complete, or if its last packets never arrive (a small MTU).
   * Returns the listing of a page that it has left.
   */
  review() {
    const { sent, listing } = this
    const lost = sent.filter(this.isMissing).length
    if (lost > 1 && 4 * lost > sent.length) this.shrink()
    else this.window = Math.min(this.window + sent.length - lost, PAGE_PACKETS)
    this.stage = this.isVisit && this.asked.length && !sent.length ? 'failed' : 'idle'
    if (lost < sent.length) {
      this.hasGained = true
      this.tries = 0
    } else if (lost && ++this.tries === TRIES) {
      this.skipped.push(...sent)
      this.skippedCount += lost
      this.tries = 0
    }
    if (this.wanted.length) return null
    this.source.cursor = listing.next
    this.beginPage()
    if (!listing.hasMore) this.stage = 'done'
    return listing
  }
}

/** How far we have read a room. */
class Progress {
  /** @type {Source[]} */
  sources = PAUSE_KEEP_ALIVES.map(() => ({ cursor: START, dueMs: 0, pauseMs: 0, eager: 0 }))
  /** @type {Walk | null} */
  walk = null
  hasTakenAll = false

  /** @param {number} now */
  restart(now) {
    this.sources.forEach((source, i) => {
      source.dueMs = now + (i < NODES ? 0 : PAUSE_MS)
      source.pauseMs = PAUSE_MS
    })
    if (this.hasSkipped || this.walk?.skippedCount) {
      // The new path may carry what the old one did not.
      for (const source of this.sources) source.cursor = START
      this.walk = null
    }
    this.isTold = this.isComplete = this.hasSkipped = false
    this.tried = 0
    this.gapMs = Infinity // when the application is told of skipped packets
  }

  /**
   * Returns whether to tell the application: when both nodes were tried, or a later walk succeeds.
   * @param {Walk} walk  of a node
   */
  record(walk) {
    this.hasTakenAll ||= walk.stage === 'done'
    this.hasSkipped ||= walk.skippedCount > 0
    if (walk.stage === 'done' && !this.hasSkipped && !this.isComplete) {
      this.isComplete = true
      this.isTold = false
    }
    if (++this.tried < (this.isComplete ? 1 : 2) * NODES || this.isTold) return false
    return (this.isTold = true)
  }
}

export class Catchup {
  /** @type {Map<string, Progress>} */
  rooms = new Map() // in the order of their turns
  /** @type {Map<string, Visit>} of the rooms that keep times */
  visits = new Map()
  wakeMs = Infinity

  /**
   * @param {Pick<import('./core.js').Core, 'clock' | 'cache' | 'peers' | 'clusterId' | 'program' |
   *   'keepAliveMs' | 'isValidated' | 'send' | 'count' | 'agreements' | 'joins'>} core
   */
  constructor(core) {
    this.core = core
  }

  /**
   * Reads all sources soon, because we have joined the room or were away.
   * @param {string} id
   */
  restart(id) {
    if (!this.rooms.has(id)) this.rooms.set(id, new Progress())
    this.rooms.get(id).restart(this.core.clock.now())
    this.wake(this.core.clock.now())
  }

  /**
   * Reads a room from this time on, or as a first visit for 0. Without a time, it ends that.
   * @param {string} id
   * @param {number} [sinceS]
   */
  keepTimes(id, sinceS) {
    if (sinceS === undefined) this.visits.delete(id)
    else this.visits.set(id, new Visit(sinceS))
    const room = this.rooms.get(id)
    if (!room) return
    const now = this.core.clock.now()
    room.walk = null
    for (const source of room.sources.slice(0, NODES)) {
      Object.assign(source, { cursor: START, dueMs: now, pauseMs: PAUSE_MS })
    }
    this.wake(now)
  }

  /**
   * Hands a node's copy of an expired packet to the program. Returns false for any other packet.
   * @param {string} id
   * @param {import('./core.js').Received} packet
   */
  takeExpired(id, packet) {
    const visit = this.visits.get(id)
    if (!visit || !packet.sender.isIndexed || !isExpiredCopy(packet)) return false
    const walk = this.rooms.get(id)?.walk
    if (walk) walk.hasExpired = true
    visit.remember(packet)
    this.notePacket(id, packet.sender)
    this.core.program.received(packet)
    return true
  }

  /**
   * Returns whether we requested a packet. A live one brings the next walk forward.
   * @param {string} id
   * @param {Known} sender
   */
  notePacket(id, sender) {
    if (!this.rooms.has(id)) return false
    const { walk, sources } = this.rooms.get(id)
    const now = this.core.clock.now()
    if (walk?.asked.length && walk.source.peer === sender) {
      if (walk.stage === 'requested' && walk.awaited-- > 0) walk.dueMs = now + walk.timeoutMs
      else if (walk.stage === 'listed' && --walk.awaited === 0) this.wake((walk.dueMs = now))
      return true
    }
    this.core.agreements.doubtCache(id, sources[0].peer)
    sources[0].dueMs = Math.min(sources[0].dueMs, now + this.core.keepAliveMs / 3)
    if (!walk) this.wake(sources[0].dueMs)
    return false
  }

  /** @param {Uint8Array} message */
  onListing(message) {
    const token = toHex(message.subarray(0, TOKEN_BYTES))
    const room = this.requesting.find(({ walk }) => walk.token === token)
    const listing = room?.walk.place ? readTimedListing(message) : readListing(message)
    if (!room || !listing) return this.core.count('drop_stale')
    room.walk.take(listing, this.core.clock.now())
    this.work()
  }

  get requesting() {
    return [...this.rooms.values()].filter(({ walk }) => walk?.stage === 'requested')
  }

  /** @param {number} atMs */
  wake(atMs) {
    const { clock } = this.core
    if (atMs >= this.wakeMs) return
    // A timer cannot be cancelled, so a short one keeps obsolete timers from piling up.
    const wakeMs = (this.wakeMs = Math.min(atMs, clock.now() + PAUSE_MS))
    clock.after(Math.max(0, wakeMs - clock.now()), () => {
      if (this.wakeMs !== wakeMs) return
      this.wakeMs = Infinity
      this.work()
    })
  }

  work() {
    const { cache, clock, clusterId } = this.core
    const now = clock.now()
    for (const [id, room] of [...this.rooms]) this.advance(id, room, now)
    const waiting = [...this.rooms].filter(
      ([, { walk }]) => walk?.stage === 'idle' && walk.dueMs <= now
    )
    for (const [id, room] of waiting.slice(0, REQUESTS_MAX - this.requesting.length)) {
      const names = { clusterId, subclusterId: fromHex(id) }
      const message = room.walk.request(cache.rooms.get(roomOf(names))?.digest ?? 0, now)
      this.rooms.delete(id)
      this.rooms.set(id, room)
      this.wake(room.walk.dueMs)
      const isFetching = room.walk.asked.length > 0 || !room.isComplete
      if (room.walk.place && isFetching) this.core.program.fetching?.(id)
      this.core.send(room.walk.source.peer, {
        type: SYNC,
        ...names,
        usr1: Uint8Array.of(room.walk.place ? TIMED_REQUEST : REQUEST),
        message
      })
    }
  }

  /**
   * Takes the steps of a room that are due, up to its next request.
   * @param {string} id
   * @param {Progress} room
   * @param {number} now
   */
  advance(id, room, now) {
    if (room.gapMs <= now) {
      room.gapMs = Infinity
      this.core.program.skipped?.(id)
    }
    if (!room.walk) {
      const times = room.sources.map(source => this.dueMsOf(id, room, source))
      const dueMs = Math.min(...times)
      if (dueMs > now) return this.wake(dueMs)
      this.begin(id, room, room.sources[times.indexOf(dueMs)])
    }
    const { walk } = room
    if (walk.dueMs > now) return this.wake(walk.dueMs)
    if (walk.stage === 'listed') this.review(id, room, now)
    else if (walk.stage === 'requested') walk.timeOut()
    // Any peer can invent pages without end, so a visit must not keep a node waiting.
    const isOverdue = walk.isVisit && now - this.dueMsOf(id, room, room.sources[0]) > PAUSE_MS
    if (walk.stage !== 'idle' || !this.isUsable(walk.source.peer) || isOverdue) {
      this.end(id, room, now)
      this.advance(id, room, now)
    } else this.waitForListeners(id, walk, now)
  }

  /**
   * A week of events would overflow the listeners' queues. An abandoned loop must not keep them
   * from the other listeners for ever.
   * @param {string} id
   * @param {Walk} walk
   * @param {number} now
   */
  waitForListeners(id, walk, now) {
    const { program } = this.core
    const isHindered = walk.hasExpired && program.isBehind?.(id)
    const taken = program.countTaken?.(id)
    if (!isHindered || taken !== walk.taken) walk.unhinderedMs = now
    walk.taken = taken
    if (isHindered && now - walk.unhinderedMs < STUCK_MS) {
      walk.dueMs = now + BUSY_MS
      this.wake(walk.dueMs)
      program.fetching?.(id)
    }
  }

  /**
   * @param {string} id
   * @param {Progress} room
   * @param {number} now
   */
  review(id, { walk, hasSkipped }, now) {
    const listing = walk.review()
    if (!listing || !walk.place) return
    this.core.program.paged?.(id, listing.tags, listing.hasMore)
    const isWhole = !hasSkipped && walk.skippedCount === 0
    const reading = walk.place.finishPage(walk.source, listing, isWhole, now)
    if (reading) this.core.program.read?.(id, reading)
  }

  /**
   * @param {string} id
   * @param {Progress} room
   * @param {Source} source
   */
  dueMsOf(id, { isTold, isComplete }, { dueMs, pauseMs, peer }) {
    const { agreements, keepAliveMs } = this.core
    const isQuiet = isTold && isComplete && pauseMs >= QUIET_KEEP_ALIVES * keepAliveMs
    return dueMs + (isQuiet ? agreements.walkRespiteMs(id, peer) : 0)
  }

  /** @param {Known} [peer] */
  isUsable = peer => Boolean(peer?.traits & SERVES_ROOMS) && this.core.isValidated(peer)

  /**
   * @param {string} id
   * @param {Progress} room
   * @param {Source} source
   */
  begin(id, room, source) {
    const index = room.sources.indexOf(source)
    const isVisit = index === NODES
    let { peer } = source
    if (isVisit) peer = this.chooseVisit(id)
    else if (!this.isUsable(peer)) peer = this.chooseNode(room.sources[1 - index].peer)
    if (peer !== source.peer) Object.assign(source, { peer, cursor: START })
    const takesAll = !isVisit && !room.hasTakenAll
    const { cache, clock } = this.core
    const visit = !isVisit && peer?.traits & SERVES_WEEK ? this.visits.get(id) : undefined
    const known = { has: tag => cache.tags.has(tag) || Boolean(visit?.tags.has(tag)) }
    room.walk = new Walk(source, known, { isVisit, takesAll })
    room.walk.place = visit?.places[index]
    room.walk.place?.beginWalk(source, clock.now())
  }

  /**
   * A node besides `other`: preferably one that responds, then of another server.
   * @param {Known} [other]
   */
  chooseNode(other) {
    const nodes = [...this.core.peers].filter(
      peer => peer.isIndexed && peer !== other && this.isUsable(peer)
    )
    const answering = nodes.filter(node => !node.missed)
    // Only the nodes that get our joins can agree on a room's cache, which spares the walks.
    const joined = this.core.joins.nodes.filter(node => answering.includes(node))
    return (
      anyOf(joined.filter(node => node.address !== other?.address)) ??
      anyOf(joined) ??
      anyOf(answering) ??
      anyOf(nodes)
    )
  }

  /**
   * A member, or else any peer, which may carry packets of the room.
   * @param {string} id
   */
  chooseVisit(id) {
    const peers = [...this.core.peers].filter(
      peer => !peer.isIndexed && !peer.missed && this.isUsable(peer)
    )
    return (
      anyOf(peers.filter(peer => peer.subclusters.has(id))) ??
      anyOf(peers.filter(peer => !(peer.traits & METERED)))
    )
  }

  /**
   * @param {string} id
   * @param {Progress} room
   * @param {number} now
   */
  end(id, room, now) {
    const { walk } = room
    const { source } = walk
    const index = room.sources.indexOf(source)
    const keepAlives = Math.min(PAUSE_KEEP_ALIVES[index], index ? Infinity : 2 * this.rooms.size)
    if (walk.hasGained) source.eager = walk.isVisit ? VISITS_AFTER_GAIN : 1
    if (source.eager-- > 0) source.pauseMs = PAUSE_MS
    source.dueMs = now + source.pauseMs
    source.pauseMs = Math.min(2 * source.pauseMs, keepAlives * this.core.keepAliveMs)
    if (walk.stage !== 'done') source.peer = undefined
    room.walk = null
    for (let i = 0; i < walk.skippedCount; i++) this.core.count('sync_skipped')
    if (!walk.isVisit && walk.skippedCount) room.gapMs = Math.min(room.gapMs, now + GAP_MS)
    if (!walk.isVisit && room.record(walk)) this.core.program.synced?.(id, room.isComplete)
  }
}
