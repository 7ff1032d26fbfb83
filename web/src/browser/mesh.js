/**
 * Pages that find and keep each other without a server. Each page is linked to its neighbours on a
 * ring and to others ever further away (links.js). Requests travel along links, each time nearer to
 * their target; answers take the same way back.
 *
 * Only the mesh decides when to dial: meet() dials the first members, call() the pages that the
 * ring needs, and redial() those whose channel has failed.
 *
 * The host has the time, the randomness and the channels: direct.js in a page, sim/world.js in a
 * simulation.
 */

import { BoundedMap, Bucket } from '../base/limits.js'
import {
  LINKS_MAX,
  bucketOf,
  bucketsToFill,
  distance,
  neighbours,
  positionIn,
  surplus
} from './links.js'
import { Redials } from './redials.js'

const GOSSIP_MS = [8000, 12_000] // neighbours tell each other of their neighbours
const GOSSIP_TO = 1
const CALM_MS = 120_000 // without a change of neighbours …
const CALM_GOSSIP = 0.1 // … after which only this fraction of the gossip is sent
const CHANGE_MS = 500 // after a change others often follow: neighbours are told of all together …
const TELL_MS = 5000 // … and so much later of the next ones
const FILL_MS = [30_000, 60_000] // between two looks for a link to a distance that lacks one
const EMPTY_MS = 60_000 // before we look again for somebody at a distance where nobody was
const HEAL_MS = [30_000, 60_000] // between two looks whether others are nearer than our neighbours
const DIRECT_MIN = 6 // links that depend on nobody else …
const FEW_MS = [8000, 12_000] // … and the time between two looks for another one while there are fewer
const FIRST_LINKS = 3 // of a newcomer: through each it looks for its neighbours at once
export const FIRST_CALLS = 12 // a page with fewer connections dials the members that it discovers
const ALONE_MS = 2000 // a newcomer waits that long for its first channel
const SETTLED_MS = 6000 // a newcomer carries requests of others from then on
const NEAR_MS = 1500 // for an answer of a neighbour
const BACK_MS = 3500 // for an answer, before the request takes another way …
export const ANSWER_MS = 5000 // … and before it is given up or repeated
const TRIES = [1, 3, 5] // ways that a request takes at once
const RELAY_COST = 8 // a relayed link must be so much nearer to the target: it takes two messages
const DETOUR = 8 // repeated requests go to one of so many links that are nearer to the target
const HOPS_MAX = 40
const MISSED_MAX = 2
const HELPERS = 2
const RELAYED_MS = 180_000 // two pages that meet through us talk at least so often
const AGAIN_MS = 1000 // the other side may know a way
const FAILED_MS = 4000 // before we call somebody again …
const REFUSED_MS = 60_000 // … who had no place
const REDIAL_MS = 3000 // between two redials
const CALLS_MAX = 16 // at once
const ROUTES_MAX = 1024
const ASKS_PER_SECOND = 1 // of each link: a request makes many others send
const ASKS_BURST = 20

const SERVER = '*'

/**
 * Who a page is, signed by itself.
 * @typedef {object} PeerRecord
 * @property {string} id  peerId
 * @property {number} position  on the ring, by its key
 */

/**
 * What a peer says of its links that depend on nobody else.
 * @typedef {object} Known
 * @property {number[]} direct  their positions
 * @property {PeerRecord[]} helpers  some of them
 */

/**
 * @typedef {object} Link
 * @property {string} id
 * @property {number} position
 * @property {PeerRecord} record
 * @property {string} relay  who is between us if no channel can be opened: a peer, or SERVER; else ""
 * @property {Known | null} known
 * @property {boolean} isSettled
 * @property {boolean} isPoor  it has few links that depend on nobody else
 * @property {number} relayedMs  when others last reached it through us, or it others
 * @property {Set<string>} near  ids of its neighbours
 * @property {number} rttMs
 * @property {number} askedMs  when we asked for its neighbours; 0: it has answered
 * @property {number} missed  messages without an answer
 * @property {Bucket} asks  what it may still ask
 */

/**
 * @typedef {object} Host
 * @property {() => number} now  milliseconds
 * @property {() => number} random
 * @property {(ms: number, callback: () => void) => void} after
 * @property {(id: string, message: object) => void} send
 * @property {(id: string) => boolean} reaches  whether a server carries messages to a peer
 * @property {(record: PeerRecord) => boolean} accepts  whether a record is right and fresh
 * @property {(record: PeerRecord, use: (offer: any) => void) => void} offer  begins a channel; null:
 *   there is no room
 * @property {(record: PeerRecord, offer: any, use: (answer: any) => void) => void} answer
 * @property {(record: PeerRecord, answer: any, use: (isOpen: boolean) => void) => void} open
 * @property {(id: string) => void} close
 * @property {(id: string) => void} dial  opens a channel with offer and answer sent through a server
 * @property {() => number} connections  channels that are open or being opened
 * @property {(id: string) => boolean} mayDial  whether we are online, and the peer is a member
 * @property {(id: string) => boolean} hasConnection  open or being opened
 * @property {(id: string) => boolean} isInUse  whether the path to a peer carries traffic
 * @property {() => number} members  of all our rooms
 */

export class Mesh {
  /**
   * @param {PeerRecord} record  ours
   * @param {Host} host
   */
  constructor(record, host) {
    this.record = record
    this.host = host
    /** @type {Map<string, Link>} */
    this.links = new Map()
    /** @type {Link[]} */
    this.neighbours = []
    this.isPlaced = false // it knows who its neighbours are
    this.isSettled = false // it carries requests of others
    this.isClosed = false
    this.calls = new Set() // peerIds
    this.redials = new Redials(record.id)
    /** @type {Map<string, number>} */
    this.restUntilMs = new BoundedMap(256) // peers that we do not call before
    /** @type {Map<string, string>} */
    this.routes = new BoundedMap(ROUTES_MAX) // by number of a request: who handed it to us
    /** @type {Map<string, (answer: object) => void>} */
    this.asked = new Map()
    this.asksOfStrangers = new Bucket(ASKS_PER_SECOND, ASKS_BURST)
    /** @type {number[]} */
    this.emptyUntilMs = [] // by bucket: nobody else is at that distance
    this.toldMs = -TELL_MS
    this.toldState = ''
    /** @type {Link[]} */
    this.told = [] // our neighbours when we last told them
    this.stranger = '' // whom a server told us of: perhaps it belongs to another ring
    this.willTell = false
    this.repeat(GOSSIP_MS, () => this.gossip())
    this.repeat(FILL_MS, () => this.fill())
    this.repeat(FEW_MS, () => this.heal())
    this.repeat([REDIAL_MS, REDIAL_MS], () => this.redial())
    host.after(SETTLED_MS, () => this.settle())
  }

  /**
   * @param {number[]} range  milliseconds
   * @param {() => any} work  may return another range for the next pause
   */
  repeat([least, most], work) {
    this.host.after(least + this.host.random() * (most - least), () => {
      if (this.isClosed) return
      let range
      try {
        range = work()
      } finally {
        this.repeat(range ?? [least, most], work)
      }
    })
  }

  close() {
    this.isClosed = true
  }

  // --- links ---

  /**
   * A channel to a peer is open.
   * @param {PeerRecord} record
   * @param {string} [relay]
   * @param {Known | null} [known]  what the peer said of its links
   */
  add(record, relay = '', known = null) {
    const { id, position } = record
    const link = this.links.get(id)
    if (link) {
      if (link.relay) link.relay = relay
      return
    }
    const more = {
      near: new Set(),
      isSettled: false,
      isPoor: false,
      relayedMs: -Infinity,
      rttMs: 1000,
      askedMs: 0,
      missed: 0,
      asks: new Bucket(ASKS_PER_SECOND, ASKS_BURST)
    }
    this.links.set(id, { id, position, record, relay, known, ...more })
    this.neighbours = neighbours(this.record.position, this.links.values())
    this.trim()
    if (this.neighbours.some(link => link.id === id)) this.tellAll()
    if (!this.isSettled && this.links.size <= FIRST_LINKS) this.host.after(0, () => this.heal())
  }

  /** Gives up links while there are too many. */
  trim() {
    while (this.links.size > LINKS_MAX) {
      // Other pages may claim that they need their links.
      const { position } = this.record
      const least =
        this.leastNeeded(0) ?? surplus(position, [...this.links.values()], () => false, 0)
      if (!least) return
      this.remove(least.id)
      this.host.close(least.id)
    }
  }

  /** @param {number} [perBucket]  links that stay in each bucket */
  leastNeeded(perBucket) {
    const links = [...this.links.values()]
    const isNeeded = link =>
      link.isPoor ||
      link.relayedMs > this.host.now() - RELAYED_MS ||
      link.near.has(this.record.id) ||
      links.some(other => other.relay === link.id)
    return surplus(this.record.position, links, isNeeded, perBucket)
  }

  /** The number of links that depend on nobody else. */
  get directCount() {
    return [...this.links.values()].filter(link => !link.relay).length
  }

  get isPoor() {
    return this.directCount < DIRECT_MIN
  }

  get isCalm() {
    return this.host.now() - this.toldMs > CALM_MS && !this.neighbours.some(link => link.missed)
  }

  /** Whether we have a link to every page of a stable mesh, so that no lookup can find another. */
  get isComplete() {
    const isLinked = id => id === this.record.id || this.links.has(id)
    return this.isCalm && [...this.links.values()].every(({ near }) => [...near].every(isLinked))
  }

  /** @param {PeerRecord} record */
  isNear(record) {
    return neighbours(this.record.position, [...this.neighbours, record]).includes(record)
  }

  /**
   * Whether there is a place for a caller.
   * @param {PeerRecord} record
   */
  hasPlace(record) {
    return this.links.size < LINKS_MAX || this.isNear(record) || this.leastNeeded() !== undefined
  }

  /**
   * A channel has ended.
   * @param {string} id
   */
  remove(id) {
    const link = this.links.get(id)
    if (!link) return
    const wasNeighbour = this.neighbours.includes(link)
    this.links.delete(id)
    if (wasNeighbour) this.neighbours = neighbours(this.record.position, this.links.values())
    this.rest(id, FAILED_MS)
    for (const other of [...this.links.values()]) if (other.relay === id) this.callAgain(other)
    if (wasNeighbour) this.tellAll()
  }

  /**
   * The peer between us and another one is gone: another one may stand between us, too.
   * @param {Link} link
   */
  callAgain(link) {
    this.remove(link.id)
    this.restUntilMs.delete(link.id)
    if (link.known) {
      const gone = this.links.get(link.relay)?.position
      const direct = link.known.direct.filter(position => position !== gone)
      if (this.meetThrough(link.record, { direct, helpers: [] })) return
    }
    this.host.after(AGAIN_MS, () => this.call(link.record))
  }

  /** @param {Link} link */
  miss(link) {
    if (this.links.get(link.id) !== link || ++link.missed < MISSED_MAX) return
    this.remove(link.id)
    this.host.close(link.id)
  }

  /**
   * @param {string} id
   * @param {object} message
   */
  send(id, message) {
    const relay = this.links.get(id)?.relay
    if (relay && relay !== SERVER)
      this.host.send(relay, { type: 'relay', to: id, from: this.record, message })
    else this.host.send(id, message)
  }

  // --- calls: offer, answer, an open channel ---

  /**
   * @param {string} id
   * @param {number} ms
   */
  rest(id, ms) {
    this.restUntilMs.set(id, this.host.now() + ms)
  }

  /** @param {string} id */
  rests(id) {
    return this.restUntilMs.get(id) > this.host.now()
  }

  /**
   * Opens a channel to a peer, if its record is right.
   * @param {PeerRecord} record
   * @param {string} [via]  a link that knows it
   * @param {() => void} [use]  when the channel is open
   */
  call(record, via, use) {
    const { id } = record
    if (this.isClosed || id === this.record.id || this.links.has(id) || this.rests(id)) return
    this.offer(record, via, use)
  }

  /**
   * Dials with offer and answer sent through the mesh.
   * @param {PeerRecord} record
   * @param {string} [via]
   * @param {() => void} [use]
   */
  offer(record, via, use) {
    const { host } = this
    const { id } = record
    if (this.calls.has(id) || this.calls.size >= CALLS_MAX || !host.accepts(record)) return
    this.calls.add(id)
    const end = (isOpen, restMs = FAILED_MS) => {
      this.calls.delete(id)
      if (!isOpen) this.rest(id, restMs)
    }
    host.offer(record, offer => {
      if (!offer) return end(false)
      this.ask({ record, via, offer, tries: 1 }, reply => {
        if (!reply?.answer) return end(false, reply ? REFUSED_MS : FAILED_MS)
        host.open(record, reply.answer, isOpen => {
          end(isOpen)
          if (isOpen) use?.()
          else if (!this.links.has(id)) this.meetThrough(record, reply)
        })
      })
    })
  }

  /**
   * Two peers that no NAT lets meet are connected through a server, neighbours also through a common
   * one.
   * @param {PeerRecord} record
   * @param {Partial<Known>} known
   */
  meetThrough(record, { direct = [], helpers = [] }) {
    if (this.host.reaches(record.id)) {
      this.add(record, SERVER)
      this.tell(record.id, true)
      return true
    }
    const common = [...this.links.values()].filter(
      link => !link.relay && direct.includes(link.position)
    )
    if (!this.isNear(record)) return false
    if (!common.length) {
      const again = () => this.links.has(record.id) || this.meetThrough(record, { direct, helpers })
      for (const helper of helpers) this.call(helper, undefined, again)
      return false
    }
    this.add(record, common[Math.floor(this.host.random() * common.length)].id, { direct, helpers })
    this.tell(record.id, true)
    return true
  }

  /**
   * The bootstrap rule. Two members discover each other at the same time, and the one with the
   * lower peer ID dials. A page that gets no channel links to the member through a server.
   * @param {string} id
   */
  meet(id) {
    this.stranger = id
    if (this.record.id < id && this.host.connections() < FIRST_CALLS) this.host.dial(id)
    this.host.after(ALONE_MS, () => {
      if (!this.isClosed && !this.links.size) this.tell(id, true)
    })
  }

  // --- redials: a page dials until a channel opens, even if a relayed link exists ---

  /** Whether there are so few members that no page closes a channel for lack of capacity. */
  get isSmall() {
    return this.host.members() <= LINKS_MAX
  }

  /** @param {string} id  a channel to this page has opened */
  onOpened(id) {
    const link = this.links.get(id)
    if (link) link.relay = ''
    this.redials.cancel(id)
    this.tell(id, false)
  }

  /**
   * A channel or a dial has ended.
   * @param {string} id
   * @param {import('./redials.js').Outcome} outcome
   */
  onEnded(id, outcome) {
    // The other page may give up a channel that looks fine from here.
    const isWanted = outcome.wasOpen ? this.isSmall : this.redials.has(id)
    if (isWanted || outcome.isBlocked) this.planRedial(id, outcome)
    if (outcome.wasOpen) this.remove(id)
  }

  onOnline() {
    this.redials.makeAllDue()
  }

  /** @param {string} id  a member that turns out to be a page, although its answer was lost */
  notePage(id) {
    if (this.isSmall && !this.host.hasConnection(id) && !this.redials.has(id)) {
      this.planRedial(id, {})
    }
  }

  /**
   * @param {string} id
   * @param {import('./redials.js').Outcome} outcome
   */
  planRedial(id, outcome) {
    this.redials.plan(id, this.host.now(), outcome, this.links.get(id)?.record)
  }

  /** Dials one page. The leader alternates between server and mesh while offers get no answer. */
  redial() {
    const { host } = this
    for (const page of this.redials.due(host.now(), host.isInUse)) {
      const { id, record, unanswered } = page
      if (host.hasConnection(id)) continue
      const isMember = host.mayDial(id)
      // A page accepts an offer through a server only from a lower peer ID.
      const isServed = isMember && this.redials.isLeaderFor(id)
      const isKnown = isMember || [...this.links.values()].some(({ near }) => near.has(id))
      const target = this.links.get(id)?.record ?? (isKnown && record)
      const prefersMesh = !isServed || unanswered % 2 === 1
      if (prefersMesh && target && host.accepts(target)) this.offer(target)
      else if (isServed) host.dial(id)
      else if (isMember) this.askForRecord(id)
      else continue
      return this.redials.moveToBack(page)
    }
  }

  /** @param {string} id  a page to which we can send no offer until we have its record */
  askForRecord(id) {
    this.tell(id, true)
    this.planRedial(id, {})
  }

  // --- neighbours tell each other of their neighbours ---

  /**
   * @param {string} id
   * @param {boolean} isQuestion  it tells of its own neighbours in return
   */
  tell(id, isQuestion) {
    const { isSettled, record } = this
    const near = this.neighbours.map(link => link.record)
    this.send(id, { type: 'near', record, near, isSettled, isPoor: this.isPoor, isQuestion })
  }

  gossip() {
    for (const link of [...this.links.values()]) {
      if (link.relay === SERVER && !this.host.reaches(link.id)) this.callAgain(link)
    }
    this.trim()
    if (this.isCalm && this.host.random() > CALM_GOSSIP) return
    // The ring is not calm until a neighbour that missed a query has responded.
    const doubted = this.neighbours.filter(link => link.missed)
    const others = doubted.length ? doubted : [...this.neighbours]
    for (let i = 0; i < GOSSIP_TO && others.length; i++) {
      const [link] = others.splice(Math.floor(this.host.random() * others.length), 1)
      const askedMs = this.host.now()
      link.askedMs = askedMs
      this.tell(link.id, true)
      this.host.after(NEAR_MS, () => link.askedMs === askedMs && this.miss(link))
    }
  }

  /** Our neighbours have changed: tells them and those who were it before, not too often. */
  tellAll() {
    if (this.willTell) return
    this.willTell = true
    const waitMs = Math.max(CHANGE_MS, this.toldMs + TELL_MS - this.host.now())
    this.host.after(waitMs, () => {
      this.willTell = false
      this.toldMs = this.host.now()
      if (this.isClosed) return
      // After many losses the remaining neighbours may not know the nearest pages.
      const left = this.told.filter(({ id }) => this.links.has(id))
      if (left.length < this.told.length / 2) this.heal()
      const state = `${this.isSettled} ${this.isPoor}`
      const isSame = state === this.toldState
      const links = new Set(isSame ? [...this.told, ...this.neighbours] : this.links.values())
      this.toldState = state
      this.told = this.neighbours
      for (const link of links) if (this.links.has(link.id)) this.tell(link.id, false)
    })
  }

  /**
   * Calls those who are nearer than our neighbours.
   * @param {PeerRecord[]} records
   * @param {string} [via]  who told of them
   */
  learn(records, via) {
    const fresh = records.filter(
      record =>
        record.id !== this.record.id &&
        !this.links.has(record.id) &&
        !this.rests(record.id) &&
        this.host.accepts(record)
    )
    const nearest = new Set(neighbours(this.record.position, [...this.neighbours, ...fresh]))
    for (const record of fresh) {
      // Both sides learn of each other at about the same time: one calls first.
      const waitMs = this.record.id < record.id ? 0 : AGAIN_MS
      if (nearest.has(record)) this.host.after(waitMs, () => this.call(record, via))
    }
  }

  settle() {
    this.isPlaced = true
    this.isSettled ||= this.links.size > 1
    if (this.isSettled) this.tellAll()
    else this.host.after(SETTLED_MS / 4, () => this.settle())
  }

  /** Looks for a link to a distance that lacks one. */
  fill() {
    const { position } = this.record
    const nowMs = this.host.now()
    const empty = bucketsToFill(position, this.links.values()).filter(
      bucket => !(this.emptyUntilMs[bucket] > nowMs)
    )
    if (!empty.length || this.isComplete) return
    const bucket = empty[Math.floor(this.host.random() * empty.length)]
    this.ask({ position: positionIn(position, bucket, this.host.random), tries: 1 }, reply => {
      if (!reply || !this.host.accepts(reply.record)) return
      const isThere = bucketOf(position, reply.record.position) === bucket
      if (!isThere || this.links.has(reply.record.id)) this.emptyUntilMs[bucket] = nowMs + EMPTY_MS
      else if (reply.hasPlace) this.call(reply.record)
    })
  }

  /** Asks a stranger or somebody far away who is nearest to us: that merges rings that were apart. */
  heal() {
    if (this.isComplete && (!this.stranger || this.links.has(this.stranger))) return FEW_MS
    const { position } = this.record
    const near = new Set(this.neighbours)
    const links = [...this.links.values()]
    const far = links.filter(link => !near.has(link))
    const [first] = far.length ? [far[Math.floor(this.host.random() * far.length)]] : links
    const via = this.stranger || first?.id
    this.stranger = ''
    if (via) {
      this.ask({ position, via, tries: 1 }, reply => {
        if (!reply) return
        this.isPlaced = true
        this.learn([reply.record, ...reply.near])
      })
    }
    if (!this.isPoor) return HEAL_MS
    this.ask({ position: Math.floor(this.host.random() * 2 ** 48), tries: 1 }, reply => {
      if (reply?.hasPlace) this.call(reply.record)
    })
    return FEW_MS.map(ms => (ms * (1 + this.directCount)) / DIRECT_MIN) // the fewer, the sooner
  }

  // --- requests ---

  /**
   * Sends a request to a peer, or to whoever is nearest to a position. Without an answer it takes
   * other ways, and several at once.
   * @param {{
   *   record?: PeerRecord, position?: number, via?: string, offer?: any, tries?: number
   * }} request
   * @param {(reply: any) => void} use  null: nobody answered
   */
  ask({ record, position = record.position, via, offer, tries = TRIES.length }, use) {
    const { host } = this
    let attempt = 0
    let isOver = false
    const finish = reply => {
      if (isOver || (record && reply && reply.record.id !== record.id)) return
      isOver = true
      use(reply)
    }
    const start = () => {
      if (isOver || this.isClosed) return
      if (attempt === tries) return finish(null)
      for (let way = 0; way < TRIES[attempt]; way++) {
        const number = `${this.record.id.slice(0, 12)}${Math.floor(host.random() * 2 ** 48)}`
        this.asked.set(number, finish)
        host.after(ANSWER_MS, () => this.asked.delete(number))
        const isAlone = !this.links.size
        const how = { number, position, to: record?.id, offer, isAlone, hops: 0 }
        const request = { type: 'ask', from: this.record, isRepeated: attempt > 0, ...how }
        const first = this.forward(request, attempt ? undefined : via)
        // A page on the way may have dropped the request: it takes a second way.
        host.after(
          BACK_MS,
          () => isOver || this.isClosed || this.forward(request, undefined, first)
        )
      }
      attempt++
      host.after(ANSWER_MS, start)
    }
    start()
  }

  /**
   * Finds a peer. The callback gets its record, or null, and the length of the way.
   * @param {PeerRecord} record
   * @param {(record: PeerRecord | null, hops: number) => void} use
   */
  find(record, use) {
    this.ask({ record }, reply => use(reply?.record ?? null, reply?.hops))
  }

  /**
   * Passes a request on to a link that is nearer to its target.
   * @param {any} request
   * @param {string} [first]  the link to take if it is there
   * @param {string} [avoid]  a link not to take
   * @returns {string | undefined}  the link that it took
   */
  forward(request, first, avoid) {
    const isThere = this.links.has(first) || this.host.reaches(first)
    const next = isThere ? first : this.nextHop(request, avoid)
    if (next) this.send(next, { ...request, hops: request.hops + 1 })
    else this.arrive(request)
    return next
  }

  /**
   * @param {any} request
   * @param {string} [avoid]
   * @returns {string | undefined}
   */
  nextHop({ position, to, from, isRepeated }, avoid) {
    if (to && to !== avoid && (this.links.has(to) || this.host.reaches(to))) return to
    // Our own requests leave in any case: we may be near to a peer that we do not know.
    const own = from.id === this.record.id ? Infinity : distance(this.record.position, position)
    const usable = [...this.links.values()].filter(
      ({ id, isSettled }) => isSettled && id !== from.id && id !== avoid
    )
    const cost = link => distance(link.position, position) * (link.relay ? RELAY_COST : 1)
    const nearer = usable
      .filter(link => distance(link.position, position) < own)
      .sort((a, b) => cost(a) - cost(b))
    if (nearer.length) {
      const choice = isRepeated ? Math.min(DETOUR, nearer.length) : 1
      return nearer[Math.floor(this.host.random() * choice)].id
    }
    return usable.find(({ near }) => near.has(to))?.id
  }

  /**
   * A request has come to us, or nobody is nearer to its target.
   * @param {any} request
   */
  arrive(request) {
    const { number, to, from, offer, hops, isAlone } = request
    if (from.id === this.record.id) return
    const reply = {
      type: 'answer',
      number,
      hops,
      record: this.record,
      near: this.neighbours.map(link => link.record),
      hasPlace: isAlone || this.hasPlace(from)
    }
    if (to !== this.record.id || !offer) return this.sendBack(reply)
    if (!this.host.accepts(from) || !reply.hasPlace) return this.sendBack(reply)
    this.host.answer(from, offer, answer => {
      const direct = [...this.links.values()].filter(link => !link.relay)
      const helpers = []
      while (helpers.length < HELPERS && helpers.length < direct.length) {
        const link = direct[Math.floor(this.host.random() * direct.length)]
        if (!helpers.includes(link.record)) helpers.push(link.record)
      }
      const positions = direct.map(link => link.position)
      this.sendBack({ ...reply, near: [], answer, direct: positions, helpers })
    })
  }

  /** @param {any} reply */
  sendBack(reply) {
    const previous = this.routes.get(reply.number)
    if (previous) this.send(previous, reply)
  }

  // --- messages ---

  /**
   * @param {string} id  who sends it
   * @param {any} message
   */
  receive(id, message) {
    const link = this.links.get(id)
    if (link) link.missed = 0
    switch (message.type) {
      case 'near':
        return this.onNear(id, message)
      case 'ask':
        return this.onAsk(id, message)
      case 'answer':
        return this.onAnswer(message)
      case 'relay':
        return this.onRelay(id, message)
      case 'lost':
        if (this.links.get(message.to)?.relay === id) this.callAgain(this.links.get(message.to))
    }
  }

  onNear(id, { record, near, isSettled, isPoor, isQuestion }) {
    if (record?.id !== id || !this.host.accepts(record)) return
    if (!this.links.has(id) && this.host.reaches(id)) this.add(record, SERVER)
    const link = this.links.get(id)
    if (!link) return
    if (link.askedMs) link.rttMs = (link.rttMs + this.host.now() - link.askedMs) / 2
    link.askedMs = 0
    link.record = record
    link.isSettled = isSettled
    link.isPoor = isPoor
    link.near = new Set(near.map(record => record.id))
    if (this.isPlaced) this.learn(near, id)
    if (isQuestion) this.tell(id, false)
  }

  onAsk(id, request) {
    if (this.routes.has(request.number) || request.hops > HOPS_MAX) return
    const asks = this.links.get(id)?.asks ?? this.asksOfStrangers
    if (!asks.take(this.host.now()) || !this.host.accepts(request.from)) return
    this.routes.set(request.number, id)
    if (request.to === this.record.id) this.arrive(request)
    else this.forward(request)
  }

  onAnswer(reply) {
    const use = this.asked.get(reply.number)
    if (use) use(reply)
    else this.sendBack(reply)
  }

  /** A neighbour hands a message to another one, or we are that one. */
  onRelay(id, { to, from, message }) {
    if (to !== this.record.id) {
      const link = this.links.get(to)
      if (!link || link.relay) return this.host.send(id, { type: 'lost', to })
      for (const side of [link, this.links.get(id)]) if (side) side.relayedMs = this.host.now()
      this.host.send(to, { type: 'relay', to, from, message })
      return
    }
    const link = this.links.get(from.id)
    if (message.type === 'near' && this.host.accepts(from) && (link?.relay || this.isNear(from))) {
      this.add(from, id)
    }
    if (this.links.get(from.id)?.relay) this.receive(from.id, message)
  }
}
