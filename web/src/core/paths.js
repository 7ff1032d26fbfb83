/**
 * The path manager: chooses the path to each peer, and notices when a peer is gone.
 *
 *                               a direct candidate answers a ping
 *     introduction --> RELAYED -----------------------------------> DIRECT
 *                       |   ^  <-----------------------------------
 *      no path answers  |   |   three pings time out, a relay answers
 *      for a keep-alive |   |
 *      and 10 s         v   | a probe from the peer, or a change of our network
 *                      DEPARTED
 *
 * Direct candidates are the introduced endpoint, the last one that worked, and the peer's local and
 * IPv6 endpoints; punch.js pings them. A relay is tested end to end, by a probe in a stream packet.
 * The current path is tested every second while it carries streams, else once per keep-alive. From
 * the first timeout on all relays are probed, so a replacement is known when the path is given up.
 * A direct path that answers pings but carries no streams is left as well (streamcheck.js).
 * Acknowledged traffic of a session puts off the probes of a path in use;
 * srpnode/core/client/confirmation.pxd explains the rule.
 *
 * A member of a whole room that falls behind must not get the probes of all others at once. So a
 * relayed handshake is no use of a path, and neither is the traffic of a member that answers late.
 * In a large room, the probes of an idle path back off. timeouts.js covers our own backlog.
 *
 * Older and reference peers answer pings but no probes. They get a relay that answers pings.
 */

import { sha256 } from '@noble/hashes/sha2.js'
import { isIpv6 } from '../wire/address.js'
import { concat, fromHex, isEqual, randomBytes, toBytes, toHex } from '../base/bytes.js'
import { IN_USE_PROBE_MS, TIMEOUT_MIN_MS, timeoutOf } from './liveness.js'
import { BoundedMap } from '../base/limits.js'
import { SIZES } from './mtu.js'
import { STREAM, encode } from '../wire/packet.js'
import {
  ANSWER,
  BEHIND_GATEWAY,
  PROBE,
  PROBE_LABEL,
  TOKEN_BYTES,
  readProbe,
  writeProbe
} from '../wire/pathwire.js'
import { keyOf } from './peers.js'
import { PUNCH_MS } from './punch.js'
import { Route, isAt } from './route.js'
import { BEHIND_MS } from './timeouts.js'
import { HELLO, isSessionFrame } from '../wire/session.js'

const BUSY_TICK_MS = 100
const IDLE_TICK_MS = 1000
const IN_USE_MS = 3000 // after the last stream
const HEAD_START_MS = 300 // of hole punching, before the relay is probed
const CONFIRM_MS = 500
const JITTER_MS = 100 // so that a message each second arrives before the next probe
const RETRY_DIRECT_MS = 5000
const FAST_MISSES = 10 // later probes are a second apart
const BACKOFF_MAX_MS = 8000
const SLOW_FACTOR = 4 // a late answer makes a peer count as slow for so many times its delay
const SLOW_MAX_MS = 60_000
const FAILING_TIMEOUTS = 2
const GRACE_MS = 10_000 // of silence beyond one keep-alive
const SEARCH_MS = 7000 // of unanswered probes before a peer is given up
const UNMONITORED_KEEP_ALIVES = 16
const PUNCHES_MAX = 3
const RELAYS_PER_ROUND = 4
const RELAYED_MAX = 256
const DEPARTED_MAX = 64

/** @typedef {import('./core.js').Received} Received */
/** @typedef {import('./peers.js').Known} Known */

export class Paths {
  /** @param {import('./core.js').Core} core */
  constructor(core) {
    this.core = core
    /** @type {Map<string, Route>} */
    this.routes = new Map() // by peer ID
    /** @type {Map<string, Route>} */
    this.departed = new BoundedMap(DEPARTED_MAX)
    this.tick()
  }

  // --- traffic ---

  /**
   * Sends a stream packet on the best path that carries its size.
   * @param {string} id
   * @param {Uint8Array} datagram
   * @param {boolean} [isHandshake]
   * @returns {boolean} false: there is no such path
   */
  send(id, datagram, isHandshake = false) {
    const route = this.routes.get(id) ?? this.open(id)
    if (!route) return false
    this.use(id, isHandshake)
    this.core.parting.noteNeed(id)
    const fits = (/** @type {Known} */ hop) => datagram.length <= this.limitOf(route, hop)
    const hop =
      this.isUp(route.direct) && fits(route.direct) ? route.direct : this.hopsOf(route).find(fits)
    if (hop) this.core.send(hop, datagram)
    else this.core.count('drop_no_path')
    return hop !== undefined
  }

  /**
   * The next hops towards a peer, the best one first.
   * @param {Route} route
   */
  hopsOf(route) {
    if (!this.isUp(route.relay)) route.relay = this.relaysOf(route)[0] ?? route.relay
    return [route.direct, route.relay].filter(hop => hop && this.core.isValidated(hop))
  }

  /**
   * @param {Route} route
   * @param {Known} hop
   */
  limitOf(route, hop) {
    return Math.min(this.core.mtu.limitOf(hop), hop === route.direct ? Infinity : route.relayLimit)
  }

  /**
   * The largest datagram that some path carries to a peer. Infinity if no limit is known.
   * @param {string} id
   */
  maxDatagram(id) {
    const route = this.routes.get(id)
    const limits = route ? this.hopsOf(route).map(hop => this.limitOf(route, hop)) : []
    return limits.length ? Math.max(...limits) : Infinity
  }

  /**
   * Has the MTU of a direct path measured, and returns the largest datagram that is safe by now.
   * @param {string} id
   */
  requestMtu(id) {
    const { mtu } = this.core
    const route = this.routes.get(id)
    if (route) route.needsMtu = true
    if (!route?.direct || mtu.isMeasured(route.direct)) return this.maxDatagram(id)
    mtu.measure(route.direct)
    return SIZES.at(-1)
  }

  /**
   * The member rooms of join() have many paths, most of which never carry a large datagram.
   * @param {Route} route
   */
  isMtuNeeded(route) {
    return route.needsMtu || !route.direct || !this.isOfWholeRooms(route)
  }

  /** @param {Route} route */
  isOfWholeRooms({ subclusters }) {
    return subclusters.size > 0 && [...subclusters].every(id => this.core.joins.wholeRooms.has(id))
  }

  /**
   * A session has received an acknowledgement or a new segment.
   * @param {string} id
   * @param {Known} [sender]  none on the data channel between two pages
   */
  confirm(id, sender) {
    const { clock, keepAliveMs } = this.core
    const route = this.routes.get(id)
    if (!route || (route.direct && sender && sender !== route.direct)) return
    const now = clock.now()
    const answeredMs = route.direct?.provenMs ?? route.answeredMs
    route.heardMs = now
    // Answers also tell the MTU and the candidates.
    if (now - answeredMs < keepAliveMs) route.confirmedMs = now
  }

  /**
   * Either end of a session has repeated a segment, so the probes that were put off are due.
   * @param {string} id
   */
  doubt(id) {
    const route = this.routes.get(id)
    if (!route || route.confirmedMs === -Infinity) return
    route.confirmedMs = -Infinity
    this.core.clock.after(0, () => {
      route.confirmedMs = -Infinity // a new segment may have followed the repeated one
      this.maintain(route)
    })
  }

  /** @param {Route} route */
  isConfirmed(route) {
    return this.core.clock.now() - route.confirmedMs < IN_USE_PROBE_MS + JITTER_MS
  }

  /**
   * Notes traffic to or from a peer, so that its path is probed often.
   * @param {string} id
   * @param {boolean} [isHandshake]
   */
  use(id, isHandshake = false) {
    const route = this.routes.get(id)
    if (!route || (isHandshake && !route.direct && this.isOfWholeRooms(route))) return
    const wasIdle = !this.isInUse(route)
    route.usedMs = this.core.clock.now()
    if (wasIdle && this.isInUse(route)) this.core.clock.after(0, () => this.maintain(route))
  }

  /**
   * @param {string} id  of a peer that has answered a ping, a probe or a handshake
   * @param {number} delayMs  since the first attempt
   */
  noteDelay(id, delayMs) {
    const route = this.routes.get(id)
    if (!route || !this.isInLargeRoom(route)) return
    const slowMs = delayMs < BEHIND_MS ? 0 : Math.min(SLOW_FACTOR * delayMs, SLOW_MAX_MS)
    route.slowUntilMs = this.core.clock.now() + slowMs
  }

  /**
   * An answer after an outage looks late too. Prompt acknowledgements show the difference.
   * @param {string} id
   * @param {number} timeoutMs  of a session's retransmissions
   */
  noteAck(id, timeoutMs) {
    const route = this.routes.get(id)
    if (route && timeoutMs < BEHIND_MS) route.slowUntilMs = -Infinity
  }

  /**
   * The least time to wait for an answer. An idle path is not urgent, and its peer may be slow.
   * @param {string} id
   * @param {number} misses
   */
  backoffMs(id, misses) {
    const route = this.routes.get(id)
    if (!route || this.isInUse(route) || !this.isInLargeRoom(route)) return 0
    return Math.min(BEHIND_MS * 2 ** misses, BACKOFF_MAX_MS)
  }

  /** @param {Route} route */
  isInLargeRoom(route) {
    return this.core.timeouts.isInCrowd && this.isOfWholeRooms(route)
  }

  /** @param {Route} route */
  isInUse(route) {
    const now = this.core.clock.now()
    return now - route.usedMs < IN_USE_MS && now >= route.slowUntilMs
  }

  /** @param {Known | undefined} peer */
  isUp(peer) {
    return peer !== undefined && !peer.missed && this.core.isValidated(peer)
  }

  /**
   * Handles a stream packet that is addressed to us.
   * @param {Received} packet
   * @returns {boolean} whether it is for the application
   */
  onStream(packet) {
    const id = toHex(packet.usr4)
    if (isEqual(packet.usr1, PROBE_LABEL)) {
      const probe = packet.usr4.length === 32 && readProbe(packet.message)
      if (!probe) this.core.count('drop_malformed')
      else if (this.core.parting.refuses(id)) return false
      else if (probe.kind === PROBE) this.onProbe(id, probe, packet.sender)
      else if (packet.sender.id === id) this.onDirectAnswer(id, probe)
      else this.onAnswer(id, probe, packet.sender)
      return false
    }
    const route = this.routes.get(id)
    if (route && !route.answersProbes) route.heardMs = this.core.clock.now()
    this.use(id, isSessionFrame(packet) && packet.message[0] === HELLO)
    return true
  }

  /**
   * The introducer that vouches for a session frame from an unvalidated port. A peer that takes its
   * symmetric NAT for an easy one sends from a port that may not have its peer ID, and our pongs
   * make that path look fine. Sessions authenticate each frame, and responses take the route.
   * @param {Received} packet
   */
  findSponsor(packet) {
    if (!isSessionFrame(packet) || toHex(packet.usr3) !== this.core.id) return undefined
    const route = this.routes.get(toHex(packet.usr4))
    return route?.introducedAt?.address === packet.source.address ? route.introducer : undefined
  }

  // --- routes ---

  /**
   * Adds a route. Only bootstrap nodes can fill the table, because other peers can forge peers.
   * @param {string} id
   * @param {boolean} [isTrusted]
   */
  open(id, isTrusted = false) {
    const { clock, peers } = this.core
    const relayed = peers.byId.has(id) ? [] : [...this.routes.values()].filter(each => !each.direct)
    if (relayed.length >= (isTrusted ? RELAYED_MAX : RELAYED_MAX / 2)) {
      const victim = isTrusted && relayed.find(each => !each.isMonitored && !this.isInUse(each))
      this.core.count('drop_routes_full')
      if (!victim) return undefined
      this.depart(victim)
    }
    const route = this.departed.get(id) ?? new Route(id, clock.now())
    this.departed.delete(id)
    this.core.parting.forgive(id)
    this.routes.set(id, route)
    this.choose(route)
    return route
  }

  /**
   * Starts on the introducer as relay, and punches a hole.
   * @param {string} id
   * @param {import('./route.js').Mapping} mapping
   * @param {Known} introducer
   * @param {string} subcluster  "" if it is none of ours
   */
  onIntro(id, mapping, introducer, subcluster) {
    const { clock, contacts, punch } = this.core
    const { isIndexed } = introducer
    const known = this.routes.get(id)
    const holder = this.core.peers.byId.get(id)
    if (holder?.isIndexed) return
    const isConnected = holder?.natType && !holder.missed && keyOf(holder) === keyOf(mapping)
    const isCorrection = isIndexed && known?.introducedAt && !isAt(mapping, known.introducedAt)
    const isNeeded = !isConnected && (isCorrection || !(clock.now() - known?.punchedMs < PUNCH_MS))
    const mayPunch = isNeeded && punch.allowEndpoint(mapping, isIndexed)
    if (isNeeded && !mayPunch && !isIndexed) return
    const route = known ?? this.open(id, isIndexed)
    if (!route) return
    if (subcluster) route.subclusters.add(subcluster)
    if (isCorrection) route.punches = 0
    this.locate(route, mapping, introducer)
    if (route.direct) {
      contacts.greet(route.direct, subcluster)
      if (subcluster) contacts.meet(route.direct, subcluster)
    } else if (route.isAnnounced) this.announce(route)
    if (mayPunch && !punch.isHopeless(mapping)) punch.start(route, mapping)
    if (mayPunch) route.punches++
    if (isNeeded) this.awaitPunch(route, punch.isHopeless(mapping))
    if (route.isWanted && punch.isNeighbour(route)) this.probe(route)
  }

  /**
   * Notes where a peer was introduced. A bootstrap node overrides every other source.
   * @param {Route} route
   * @param {import('./route.js').Mapping} mapping
   * @param {Known} introducer
   */
  locate(route, mapping, introducer) {
    const { clock, contacts, liveness, peers } = this.core
    if (!route.isMonitored) route.heardMs = clock.now()
    if (!introducer.isIndexed && this.isUp(route.introducer)) return
    Object.assign(route, { introducer, introducedAt: mapping })
    const isBetterRelay = introducer.isIndexed && !(route.answersProbes && route.relay?.isIndexed)
    if (isBetterRelay || !this.isUp(route.relay)) route.relay = introducer
    const holder = peers.byId.get(route.id)
    if (!holder || !introducer.isIndexed) return
    holder.isIntroduced ||= this.isIntroduced(holder, route.id)
    if (!holder.isIntroduced) contacts.forget(holder)
    else if (keyOf(holder) !== keyOf(mapping)) liveness.check(holder) // it may have moved
  }

  /**
   * Falls back to the relay unless a direct path opens soon.
   * @param {Route} route
   * @param {boolean} isHopeless
   */
  awaitPunch(route, isHopeless) {
    const { clock } = this.core
    const isWaiting = () => this.routes.get(route.id) === route && route.isWanted && !route.direct
    route.punchedMs = route.retriedMs = clock.now()
    if (isHopeless) clock.after(0, () => isWaiting() && this.probe(route))
    else this.core.timeouts.after(HEAD_START_MS, isWaiting, () => this.probe(route))
    clock.after(isHopeless ? 0 : PUNCH_MS, () => {
      if (isWaiting() && !route.answersProbes) this.announce(route)
    })
  }

  /**
   * Tracks a member whose authenticated stream arrived, with or without an introduction.
   * @param {string} id
   * @param {Received} packet
   * @param {string} subcluster
   * @returns {import('../subcluster.js').Place | null} null: the table is full
   */
  follow(id, packet, subcluster) {
    const route = this.routes.get(id) ?? this.open(id, packet.sender.isIndexed)
    if (!route) return null
    if (packet.sender.id !== id) route.relay ??= route.inboundRelay = packet.sender
    route.subclusters.add(subcluster)
    if (route.direct?.natType) route.direct.subclusters.add(subcluster)
    route.answersProbes ||= isSessionFrame(packet)
    route.isAnnounced = true
    return route.place
  }

  /**
   * Tracks a connected peer as a member of its subclusters.
   * @param {Known} peer
   */
  onMember(peer) {
    if (!peer.subclusters.size || this.core.peers.byId.get(peer.id) !== peer) return
    const route = this.routes.get(peer.id) ?? this.open(peer.id)
    for (const subcluster of peer.subclusters) route.subclusters.add(subcluster)
    this.announce(route)
  }

  /**
   * Tells a newly connected endpoint which subclusters we share.
   * @param {Known} peer
   */
  onConnected(peer) {
    const { clock, contacts } = this.core
    const route = this.routes.get(peer.id)
    if (!route) return
    // Its handshake names the room, and its traffic shows that the peer has validated us.
    const hasSession = route.subclusters.size === 1 && this.isOfWholeRooms(route)
    for (const subcluster of route.subclusters.size ? route.subclusters : ['']) {
      if (!hasSession) contacts.greet(peer, subcluster)
      // The peer may not have validated us yet.
      clock.after(CONFIRM_MS, () => {
        if (!hasSession || !this.isConfirmed(route)) contacts.greet(peer, subcluster)
      })
      if (subcluster) contacts.meet(peer, subcluster)
    }
  }

  /**
   * Whether a bootstrap node has introduced a peer ID at an endpoint. null: at no endpoint.
   * @param {Known} peer
   * @param {string} id
   */
  isIntroduced(peer, id) {
    const route = this.routes.get(id)
    const holder = this.core.peers.byId.get(id)
    if (route?.hasCandidate(peer)) return true
    if (route?.introducer?.isIndexed && this.core.isValidated(route.introducer)) {
      return isAt(peer, route.introducedAt)
    }
    return holder?.isIntroduced ? isAt(peer, holder) : null
  }

  /**
   * Whether another introduction to a member would be useless.
   * @param {string} id
   * @param {string} subcluster
   */
  isSettled(id, subcluster) {
    const route = this.routes.get(id)
    if (!route?.subclusters.has(subcluster)) return false
    if (route.direct) return !route.direct.missed
    if (!route.answersProbes || route.misses || !route.introducedAt) return false
    if (route.streamCheck.isAbandoned) return true
    return route.punches >= PUNCHES_MAX || this.core.punch.isHopeless(route.introducedAt)
  }

  /**
   * The members that need no further introduction.
   * @param {string} subcluster
   */
  settledIn(subcluster) {
    return [...this.routes.keys()].filter(id => this.isSettled(id, subcluster))
  }

  /**
   * Whether we have a route to a member of a subcluster, or to this one.
   * @param {string} subcluster
   * @param {string} [id]
   */
  isShared(subcluster, id) {
    const routes = id ? [this.routes.get(id)] : [...this.routes.values()]
    return routes.some(route => route?.subclusters.has(subcluster))
  }

  /**
   * Stops tracking the members of a subcluster, or one of them.
   * @param {string} subcluster
   * @param {string} [id]
   */
  release(subcluster, id) {
    const { parting, peers } = this.core
    for (const peer of peers) {
      if ((!id || peer.id === id) && peer.subclusters.delete(subcluster)) parting.consider(peer.id)
    }
    for (const table of [this.routes, this.departed]) {
      for (const route of table.values()) {
        if (id && route.id !== id) continue
        if (!route.subclusters.delete(subcluster) || route.subclusters.size) continue
        table.delete(route.id)
        parting.consider(route.id)
      }
    }
  }

  /**
   * Drops a peer that has left the network, or whose endpoint now has another peer ID.
   * @param {string} id
   */
  remove(id) {
    this.routes.delete(id)
    this.core.program.left(id)
  }

  /** @param {Route} route */
  depart(route) {
    this.routes.delete(route.id)
    Object.assign(route, { isAnnounced: false, nonce: null, punches: 0, usedMs: -Infinity })
    route.streamCheck.reset()
    if (route.answersProbes) this.departed.set(route.id, route)
    if (route.direct) this.core.contacts.forget(route.direct)
    else this.core.program.left(route.id)
  }

  // --- the choice ---

  /**
   * Chooses again after a direct endpoint has answered, timed out or gone.
   * @param {string} id
   */
  update(id) {
    const route = this.routes.get(id)
    if (!route) return
    if (route.isWanted && route.direct?.timeouts === 1) {
      this.core.nodes.check()
      this.probe(route)
    }
    const peer = this.core.peers.byId.get(id)
    if (route.streamCheck.isAbandoned && peer?.timeouts === 0) this.probeDirectly(route, peer)
    this.choose(route)
  }

  /** @param {Route} route */
  choose(route) {
    const { core } = this
    const { direct: before, kind } = route
    const peer = core.peers.byId.get(route.id)
    route.answersProbes ||= peer?.clockOffsetMs !== undefined
    const hasRelay = () =>
      route.answersProbes ? route.answeredMs > peer.provenMs : this.relaysOf(route).length > 0
    const isUsable = peer && core.isValidated(peer) && !route.streamCheck.isAbandoned
    route.direct = isUsable && !(peer.missed && hasRelay()) ? peer : undefined
    const isPunched = route.direct && !route.lastDirect && route.punches > 0
    if (isPunched) this.noteDelay(route.id, core.clock.now() - route.punchedMs)
    if (route.direct) Object.assign(route, { lastDirect: peer, punches: 0 })
    if (peer) route.heardMs = Math.max(route.heardMs, peer.provenMs, peer.pingedMs)
    route.kind = this.kindOf(route)
    if (route.direct === before && route.kind === kind) return
    route.confirmedMs = -Infinity
    if (!route.direct) core.count('path_failovers')
    if (route.isAnnounced) this.announce(route)
    core.program.moved?.(route.id, route.kind, kind)
  }

  /**
   * @param {Route} route
   * @returns {import('./route.js').PathKind}
   */
  kindOf(route) {
    const { direct } = route
    if (!direct || this.core.link.isDirect?.(direct) === false) return 'relay'
    if (isIpv6(direct.address)) return 'ipv6'
    if (route.isLocal(direct)) return 'local'
    // If both ends are behind gateways, our link has just told us that it bypasses them.
    return direct.traits & BEHIND_GATEWAY && !this.core.link.isBehindGateway ? 'relay' : 'direct'
  }

  /**
   * Tells the application where a peer is.
   * @param {Route} route
   */
  announce(route) {
    route.isAnnounced = true
    for (const subcluster of route.subclusters) {
      this.core.program.joined(route.id, route.place, subcluster)
    }
  }

  // --- timers ---

  tick() {
    const routes = [...this.routes.values()]
    const isBusy = routes.some(route => this.isInUse(route))
    this.core.clock.after(isBusy ? BUSY_TICK_MS : IDLE_TICK_MS, () => this.tick())
    for (const route of routes) this.maintain(route)
  }

  /** @param {Route} route */
  maintain(route) {
    const { clock, keepAliveMs, liveness, mtu, punch } = this.core
    if (this.routes.get(route.id) !== route) return
    const now = clock.now()
    if (!route.isWanted) {
      if (now - route.punchedMs > PUNCH_MS) this.routes.delete(route.id)
      return
    }
    if (!route.subclusters.size) this.core.parting.consider(route.id)
    this.choose(route)
    if (this.isGone(route)) return this.depart(route)
    if (this.core.timeouts.isBehind) return
    const isInUse = this.isInUse(route)
    const [hop] = isInUse ? this.hopsOf(route) : []
    if (hop && this.isMtuNeeded(route)) mtu.measure(hop)
    const isPinged = route.direct || !route.answersProbes
    if (hop && isPinged && !this.isConfirmed(route)) liveness.checkInUse(hop)
    if (isInUse && route.direct && route.answersProbes) this.checkStreams(route)
    if (this.isProbeDue(route)) this.probe(route)
    const isUrgent = !route.direct && (isInUse || (route.nonce && route.isMonitored))
    if (now - route.retriedMs >= (isUrgent ? RETRY_DIRECT_MS : 0.8 * keepAliveMs))
      punch.retry(route)
  }

  /** @param {Route} route */
  isGone({ heardMs, isMonitored, nonce, probingMs }) {
    const { clock, keepAliveMs, timeouts } = this.core
    const silentMs = clock.now() - heardMs - timeouts.heldMs
    if (!isMonitored) return silentMs > UNMONITORED_KEEP_ALIVES * keepAliveMs
    return (
      silentMs > keepAliveMs + GRACE_MS && nonce !== null && clock.now() - probingMs > SEARCH_MS
    )
  }

  /** @param {Route} route */
  isProbeDue(route) {
    const { clock, keepAliveMs, mtu } = this.core
    const { answeredMs, direct, probedMs, probingMs } = route
    const now = clock.now()
    if (direct?.missed) return true
    // The relay also carries datagrams that are too large for the direct path.
    if (direct && !(this.isInUse(route) && mtu.limitOf(direct) < Infinity)) return false
    if (!route.answersProbes) {
      if (route.isMonitored) return now - route.heardMs >= keepAliveMs
      return now - probingMs >= 4 * keepAliveMs && now - route.punchedMs >= HEAD_START_MS
    }
    if (!direct && this.isConfirmed(route)) return false
    if (this.isInUse(route)) return now - answeredMs >= IN_USE_PROBE_MS
    // The two ends take turns.
    if (probedMs > answeredMs && now - answeredMs < 2 * keepAliveMs) {
      return now - probedMs >= 0.9 * keepAliveMs
    }
    return now - answeredMs >= keepAliveMs
  }

  /** Tests every path, and looks for the peers that were lost, because our network has changed. */
  recover() {
    for (const id of [...this.departed.keys()]) this.open(id)
    for (const route of this.routes.values()) {
      if (!route.isWanted) continue
      Object.assign(route, { nonce: null, punches: 0, punchedMs: -Infinity, relayLimit: Infinity })
      if (route.direct) this.core.liveness.check(route.direct)
      else this.probe(route)
    }
  }

  // --- probes on the direct path ---

  /** @param {Route} route */
  checkStreams(route) {
    const { direct, streamCheck } = route
    // If pings fail too, a pong will show that the path is back.
    if (direct.timeouts >= FAILING_TIMEOUTS) return streamCheck.reset()
    if (!streamCheck.isDue(this.core.clock.now(), timeoutOf(direct), route.confirmedMs)) return
    this.probeDirectly(route, direct)
    if (streamCheck.isMute) this.probe(route)
  }

  /**
   * @param {Route} route
   * @param {Known} peer
   */
  probeDirectly({ id, streamCheck }, peer) {
    streamCheck.noteProbe(this.core.clock.now())
    this.sendProbe(id, peer, { kind: PROBE, token: streamCheck.token })
  }

  /**
   * @param {string} id
   * @param {import('../wire/pathwire.js').Probe} answer
   */
  onDirectAnswer(id, { token }) {
    const route = this.routes.get(id)
    if (!route || !isEqual(token, route.streamCheck.token)) return
    route.streamCheck.reset()
    this.choose(route)
  }

  // --- probes through relays ---

  /**
   * The relays that may reach a peer and that answer our pings.
   * @param {Route} route
   */
  relaysOf({ id, introducer, inboundRelay, misses, relay }) {
    const nodes = this.core.nodes.answering
    const first = (misses * RELAYS_PER_ROUND) % (nodes.length || 1)
    const inTurn = [...nodes.slice(first), ...nodes.slice(0, first)].slice(0, RELAYS_PER_ROUND)
    const relays = new Set([relay, introducer, ...inTurn, inboundRelay])
    return [...relays].filter(each => this.isUp(each) && each.id !== id)
  }

  /**
   * Probes the current relay, and after a miss all relays, until the peer answers.
   * @param {Route} route
   */
  probe(route) {
    const { clock, nodes, timeouts } = this.core
    if (route.nonce) return
    const nonce = randomBytes(32)
    Object.assign(route, { nonce, misses: 0, probingMs: clock.now() })
    const sendRound = () => {
      const relays = this.relaysOf(route)
      for (const relay of route.misses ? relays : relays.slice(0, 1)) {
        this.sendProbe(route.id, relay, { kind: PROBE, token: tokenOf(nonce, relay) })
      }
      const leastMs = route.misses < FAST_MISSES ? TIMEOUT_MIN_MS : IN_USE_PROBE_MS
      const backoffMs = this.backoffMs(route.id, route.misses)
      timeouts.after(
        Math.max(leastMs, backoffMs, 4 * (relays[0]?.rttMs ?? 0)),
        isAwaited,
        onTimeout
      )
    }
    const isAwaited = () => route.nonce === nonce && this.routes.get(route.id) === route
    const onTimeout = () => {
      const isPointless = !route.isMonitored || route.heardMs > route.probingMs
      if (++route.misses >= FAST_MISSES && isPointless) {
        route.nonce = null
        return
      }
      if (route.answersProbes) nodes.check()
      sendRound()
    }
    sendRound()
  }

  /**
   * @param {string} id
   * @param {Known} relay
   * @param {import('../wire/pathwire.js').Probe} probe
   */
  sendProbe(id, relay, probe) {
    const ends = { usr3: fromHex(id), usr4: fromHex(this.core.id) }
    const fields = { usr1: PROBE_LABEL, packetId: randomBytes(32), message: writeProbe(probe) }
    this.core.send(relay, encode({ type: STREAM, hops: 1, ...ends, ...fields }))
  }

  /**
   * @param {string} id
   * @param {import('../wire/pathwire.js').Probe} probe
   * @param {Known} relay
   */
  onProbe(id, { token }, relay) {
    const { clock, keepAliveMs, liveness, mtu, punch, timeouts } = this.core
    const route = this.departed.has(id) ? this.open(id, relay.isIndexed) : this.routes.get(id)
    const candidates = route && relay.isIndexed ? punch.offer(route) : []
    this.sendProbe(id, relay, { kind: ANSWER, token, maxDatagram: mtu.limitOf(relay), candidates })
    if (!route?.isWanted) return
    // Anybody can forge a probe. It must not make its sender a relay, which could forge answers.
    if (relay.isIndexed) route.inboundRelay = relay
    route.probedMs = clock.now()
    if (clock.now() - route.answeredMs < 2 * keepAliveMs) route.heardMs = clock.now()
    // The peer doubts our direct path. Unless our backlog explains that, the path may have failed.
    const isDoubted = route.direct && relay !== route.direct && !timeouts.isBehind
    if (isDoubted) route.slowUntilMs = -Infinity
    if (clock.now() < route.slowUntilMs) return
    if (route.direct) liveness.checkInUse(route.direct)
    else if (!route.isAnnounced || !route.answersProbes) this.probe(route)
  }

  /**
   * @param {string} id
   * @param {import('../wire/pathwire.js').Probe} answer
   * @param {Known} relay
   */
  onAnswer(id, { token, maxDatagram, candidates }, relay) {
    const route = this.routes.get(id)
    if (!route?.nonce || !isEqual(token, tokenOf(route.nonce, relay))) return
    Object.assign(route, {
      relay,
      relayLimit: maxDatagram,
      answersProbes: true,
      nonce: null,
      misses: 0
    })
    route.answeredMs = route.heardMs = this.core.clock.now()
    this.noteDelay(id, route.answeredMs - route.probingMs)
    route.streamCheck.noteWorkingRelay()
    if (relay.isIndexed) this.core.punch.accept(route, candidates)
    this.choose(route)
    if (!route.isAnnounced) this.announce(route)
  }
}

/**
 * @param {Uint8Array} nonce
 * @param {Known} relay
 */
const tokenOf = (nonce, relay) =>
  sha256(concat(nonce, toBytes(keyOf(relay)))).subarray(0, TOKEN_BYTES)
