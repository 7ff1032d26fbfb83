/**
 * The protocol of one peer: what a datagram leads to. It has no keys and knows no application.
 *
 * contacts.js has pings and pongs, joins.js introductions and joins, relay.js publishes, streams and
 * queries. sync.js compares caches. nodes.js watches the bootstrap nodes, paths.js all other peers.
 */

import { Access } from './access.js'
import { Agreements } from './agreements.js'
import { Cache, roomOf } from './cache.js'
import { Catchup } from './catchup.js'
import { fromHex, isEqual, toHex } from '../base/bytes.js'
import { Contacts } from './contacts.js'
import { Credential } from './credential.js'
import { Joins } from './joins.js'
import { KeepAlives } from './keepalives.js'
import { Lists } from './lists.js'
import { Liveness } from './liveness.js'
import { Mtu } from './mtu.js'
import { Nodes } from './nodes.js'
import { isLeave, onLeave, reportClaim } from './membership.js'
import {
  INTRO,
  JOIN,
  PING,
  PONG,
  PUBLISH,
  QUERY,
  STREAM,
  SYNC,
  decode,
  encode
} from '../wire/packet.js'
import { Parting } from './parting.js'
import { Paths } from './paths.js'
import { Peers } from './peers.js'
import { Punch } from './punch.js'
import { Rebinding } from './rebinding.js'
import { Relay } from './relay.js'
import { Sync } from './sync.js'
import { Timeouts } from './timeouts.js'
import { isVerdict } from '../wire/token.js'

const VALID_KEEP_ALIVES = 4
// Timers tick once a second, and others forget a membership after eight minutes by default.
const KEEP_ALIVE_MIN_MS = 1000
const KEEP_ALIVE_MAX_MS = 90_000
const REPLY_FACTOR = 3 // bytes sent back for each byte received (RFC 9000, section 8)

/** @typedef {{address: string, port: number}} Endpoint */
/** @typedef {import('../subcluster.js').Place} Place */
/** @typedef {import('./route.js').PathKind} PathKind */

/**
 * Carries datagrams: gateway.js in a page, udp.js in Node.js.
 * @typedef {object} Link
 * @property {string} address  ours, as other peers see it
 * @property {number} port
 * @property {number} natType
 * @property {(to: Endpoint, datagram: Uint8Array) => void} send
 * @property {(from: Endpoint, datagram: Uint8Array) => void} receive  set by the core, as the next
 * @property {() => void} opened  our endpoint is known, or known again
 * @property {(error: Error) => void} failed  nobody can be reached; the link goes on trying
 * @property {(endpoint: Endpoint) => boolean} isDirect  whether no server stands between us
 * @property {(to?: Endpoint) => Promise<void>} [drained]  waits for room in the send buffer
 * @property {() => void} [start]  opens the sockets
 * @property {(offsetMs: number) => void} [correctClock]  a page goes by the clock of its server
 * @property {() => void} close
 * @property {() => void} changed  set by the core: the network of this machine has changed
 * @property {(entry: import('../base/parse.js').Bootstrap) => Promise<string[]>} [resolve]  its addresses
 * @property {(nodes: Endpoint[]) => Promise<boolean>} [discover]  finds our endpoint and NAT type
 * @property {() => void} [roamed]  set by wiring.js: a page has certainly changed its network
 * @property {() => void} [stalled]  called about once a second while no node answers
 * @property {(isServed: boolean, answering: Endpoint[]) => void} [review]  called each second;
 *   isServed: a node answers, and its path has no known size limit
 * @property {(silent: Endpoint[], isOnline: boolean) => void} [watch]  called each second, with the
 *   nodes that do not answer
 * @property {'udp' | 'tcp' | 'websocket'} [transport]
 * @property {(entries: import('../base/parse.js').Bootstrap[],
 *   services: import('./service.js').Service[]) => void} [use]  takes what the URLs list now
 * @property {(nodes: Endpoint[]) => void} [tunnelled]  set by directory.js: a WebSocket is in use
 * @property {boolean} [isBehindGateway]  our endpoint is a port of a gateway
 * @property {boolean} [isUnsupported]  the platform has no transport for these options
 * @property {boolean} [hasFallback]  TCP is in use or still worth waiting for
 * @property {(name: string) => void} [count]  set by the core
 * @property {() => void} [refusedForQuota]  set by the core
 * @property {() => Endpoint[]} [candidates]  our local and IPv6 endpoints
 * @property {(address: string) => boolean} [isOnLink]  whether an address is in our own subnet
 */

/**
 * A received packet, with what the core knows about its sender.
 * @typedef {import('../wire/packet.js').Packet & {
 *   source: Endpoint, sender?: import('./peers.js').Known, size: number, replyBytes: number
 * }} Received
 */

/**
 * What the core tells the program.
 * @typedef {object} Program
 * @property {() => void} ready  a well-known peer answers
 * @property {() => void} [changed]  the network may be another one, or the machine has slept
 * @property {(id: string, place: Place, subcluster: string) => void} joined
 * @property {(id: string) => void} left
 * @property {(error: Error, isShutOut: boolean) => void} [refused]  by all nodes; unless we are
 *   shut out, they refuse only our joins
 * @property {(id: string, kind: PathKind, before: PathKind) => void} [moved]  to another path
 * @property {(id: string, claim: number, subcluster: string) => void} [claimed]  membership.js
 * @property {(packetId: string) => void} [confirmed]  another peer has a packet of ours
 * @property {(subcluster: string, isComplete: boolean) => void} [synced]  after the packets that
 *   the nodes hold for a room; isComplete is false if no node could send them all
 * @property {(subcluster: string) => void} [skipped]  a node holds packets that do not reach us
 * @property {(subcluster: string) => void} [fetching]  the missed packets of a room that keeps times
 * @property {(subcluster: string, tags: string[], hasMore: boolean) => void} [paged]  the order of
 *   each finished page of such a room
 * @property {(subcluster: string, reading: import('./visits.js').Reading) => void} [read]  after
 *   each page of a room that keeps times
 * @property {(subcluster: string) => boolean} [isBehind]  its listeners need no more old events yet
 * @property {(subcluster: string) => number | undefined} [countTaken]  by listeners that are behind
 * @property {(states: import('./lists.js').Item[]) => void} [listed]  a node's response to a list
 * @property {() => void} [connected]  one more peer takes our packets
 * @property {(packet: Received) => void} received  a packet of a subcluster of ours
 * @property {(packet: Received) => void} answered  the same, as an answer to a question of ours
 */

export class Core {
  /**
   * @param {object} options
   * @param {string} [options.peerId]
   * @param {Uint8Array} options.clusterId
   * @param {import('../base/parse.js').Bootstrap[]} options.indexed  the peers to start from
   * @param {Link} options.link
   * @param {import('../base/clock.js').Clock} options.clock
   * @param {number} [options.keepAliveMs]
   * @param {number} [options.cacheBytes]
   * @param {number} [options.maxPeers]
   * @param {boolean} [options.metered]
   * @param {import('./credential.js').TokenOption} [options.token]
   * @param {Program} program
   */
  constructor(options, program) {
    this.id = options.peerId
    this.clusterId = options.clusterId
    this.link = options.link
    this.clock = options.clock
    this.keepAliveMs = Math.min(Math.max(options.keepAliveMs, KEEP_ALIVE_MIN_MS), KEEP_ALIVE_MAX_MS)
    this.isMetered = Boolean(options.metered)
    this.program = program
    /** @type {Map<string, Uint8Array>} */
    this.subclusters = new Map() // ours
    this.peers = new Peers(options.maxPeers)
    this.cache = new Cache(options.cacheBytes)
    /** @type {Record<string, number>} */
    this.counters = {}
    this.credential = new Credential(options.token, options.clock)
    this.access = new Access(this)
    this.timeouts = new Timeouts(this)
    this.contacts = new Contacts(this)
    this.rebinding = new Rebinding(this.clock, this.keepAliveMs)
    this.liveness = new Liveness(this)
    this.keepAlives = new KeepAlives(this)
    this.agreements = new Agreements(this)
    this.mtu = new Mtu(this)
    this.punch = new Punch(this)
    this.parting = new Parting(this)
    this.paths = new Paths(this)
    this.nodes = new Nodes(this, options.indexed)
    this.joins = new Joins(this)
    this.relay = new Relay(this)
    this.lists = new Lists(this)
    this.sync = new Sync(this)
    this.catchup = new Catchup(this)
    this.link.receive = (from, datagram) => this.receive(from, datagram)
    this.link.opened = () => this.nodes.onOpened()
    this.link.count = name => this.count(name)
    this.link.refusedForQuota = () => this.access.noteQuota()
    this.link.changed = () => {
      this.rebinding.forget()
      this.nodes.recover()
    }
  }

  /**
   * From now on we look for members of a subcluster. What the cache has of it is handed out.
   * @param {Uint8Array} subclusterId
   * @param {Uint8Array} [tag]  of our public key, by which members can look us up
   */
  subscribe(subclusterId, tag) {
    const id = toHex(subclusterId)
    this.subclusters.set(id, subclusterId)
    this.joins.tags.set(id, tag)
    this.joins.join(id)
    const cached = this.cache.assign(roomOf({ clusterId: this.clusterId, subclusterId }), true)
    this.clock.after(0, () => this.handOut(cached, id)) // the program first says what it listens to
  }

  /**
   * Hands the packets of a subcluster to the program.
   * @param {import('./cache.js').Entry[]} entries
   * @param {string} id
   */
  handOut(entries, id) {
    for (const entry of entries) {
      const packet = /** @type {Received} */ (decode(entry.datagram))
      if (this.ownSubcluster(packet) !== id) continue
      packet.ttl = entry.expiresMs - this.clock.now()
      this.program.received(packet)
    }
  }

  /** @param {string} id */
  unsubscribe(id) {
    this.subclusters.delete(id)
    this.joins.due.delete(id)
    this.joins.tags.delete(id)
    this.catchup.rooms.delete(id)
    this.catchup.visits.delete(id)
    this.cache.assign(roomOf({ clusterId: this.clusterId, subclusterId: fromHex(id) }), false)
    this.paths.release(id)
    // Each join also brought peers of other rooms.
    for (const peer of this.peers.byId.values()) this.parting.consider(peer.id)
  }

  /** @param {string} name */
  count(name) {
    this.counters[name] = (this.counters[name] ?? 0) + 1
  }

  /** @param {import('./peers.js').Known} peer */
  isValidated(peer) {
    return this.clock.now() - peer.provenMs < VALID_KEEP_ALIVES * this.keepAliveMs
  }

  /**
   * The subcluster of ours that a packet belongs to, as hex digits, or "".
   * @param {import('../wire/packet.js').Packet} packet
   */
  ownSubcluster(packet) {
    if (!isEqual(packet.clusterId, this.clusterId)) return ''
    const id = toHex(packet.subclusterId)
    return this.subclusters.has(id) ? id : ''
  }

  /**
   * @param {Endpoint} from
   * @param {Uint8Array} datagram
   */
  receive(from, datagram) {
    const packet = /** @type {Received | null} */ (decode(datagram))
    if (packet === null || from.port === 0) return this.count('drop_malformed')
    const sender = this.peers.at(from)
    this.timeouts.noteDatagram(sender)
    packet.source = from
    packet.sender = sender && this.isValidated(sender) ? sender : undefined
    packet.sender ??= this.paths.findSponsor(packet)
    packet.size = datagram.length // with padding
    packet.replyBytes = REPLY_FACTOR * datagram.length
    const isDirectJoin = packet.type === JOIN && packet.hops <= 1
    if (!packet.sender && packet.type > PONG && !isDirectJoin) {
      return this.count('drop_unvalidated')
    }
    const isCarried = this.isMetered && (packet.type === PUBLISH || packet.type === INTRO)
    if (isCarried && !this.ownSubcluster(packet)) return this.count('drop_metered')
    this.handle(packet)
  }

  /** @param {Received} packet */
  handle(packet) {
    if (packet.type === INTRO || packet.type === JOIN) reportClaim(this, packet)
    switch (packet.type) {
      case PING:
        return this.contacts.onPing(packet)
      case PONG:
        return isVerdict(packet) ? this.access.onVerdict(packet) : this.contacts.onPong(packet)
      case INTRO:
        return this.joins.onIntro(packet)
      case JOIN:
        return this.joins.onJoin(packet)
      case PUBLISH:
        return this.relay.onPublish(packet)
      case STREAM:
        return isLeave(packet) ? onLeave(this, packet) : this.relay.onStream(packet)
      case SYNC:
        return this.sync.onSync(packet)
      case QUERY:
        return this.relay.onQuery(packet)
    }
  }

  /**
   * Answers an unvalidated source, with at most three bytes for each byte received.
   * @param {Received} packet
   * @param {Uint8Array | Partial<import('../wire/packet.js').Packet>} answer
   */
  reply(packet, answer) {
    const datagram = answer instanceof Uint8Array ? answer : encode(answer)
    packet.replyBytes -= datagram.length
    if (!packet.sender && packet.replyBytes < 0) return this.count('drop_reply_budget')
    this.link.send(packet.source, datagram)
  }

  /**
   * @param {Endpoint & {cookie?: number}} to  validated, configured, or within the limits for
   *   introductions
   * @param {Uint8Array | Partial<import('../wire/packet.js').Packet>} packet
   */
  send(to, packet) {
    const { cookie } = to
    this.link.send(to, packet instanceof Uint8Array ? packet : encode({ clock: cookie, ...packet }))
  }
}
