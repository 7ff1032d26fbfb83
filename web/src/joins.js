/**
 * Meets the members of subclusters. A join tells introducers that we want to; they tell us and the
 * others about each other, and both sides ping.
 */

import { mayContact, networkOf } from './address.js'
import { randomBytes, toBytes } from './bytes.js'
import { BoundedMap, Bucket } from './limits.js'
import { HOPS_MAX, INTRO, JOIN } from './packet.js'
import { keyOf } from './peers.js'

const ATTEMPT_MS = [0, 200, 500, 1000, 1500, 1900] // pings to a peer that was introduced
const GIVE_UP_MS = 2048 // then it is reached through its introducer
const CONFIRM_MS = 500
const ATTEMPTS_PER_MINUTE = 1024 // an introduction makes us send to whom it names
const ATTEMPTS_PER_NETWORK = 64
const STRANGERS_PART = 1 / 4 // of both, for strangers
const NETWORKS_MAX = 1024
const PROXIED_MAX = 256
const PROXIED_KEEP_ALIVES = 16 // a peer behind a proxy has left if nobody introduces it again
const TICK_MS = 1000
const SECOND_JOIN_MS = 1024 // some meetings with reference peers need it
const ENOUGH_MEMBERS = 24 // who knows so many …
const FEW_JOINS = 8 // … joins so much more seldom
const INDEXED = 3 // well-known peers that a join goes to
const INTRODUCED = 2 // members that a joiner is told of

const isHard = natType => (natType & 2) === 0
// Behind a hard NAT the port changes.
const placeOf = peer => (isHard(peer.natType) ? peer.address : keyOf(peer))
const isAt = (peer, place) => place === peer.address || place === keyOf(peer)

/** @typedef {import('./core.js').Received} Received */
/** @typedef {import('./core.js').Endpoint} Endpoint */
/** @typedef {import('./peers.js').Known} Known */

/**
 * An attempt to reach a peer.
 * @typedef {object} Attempt
 * @property {string} place
 * @property {Known} introducer
 * @property {string} subcluster
 * @property {boolean} isOver
 */

export class Joins {
  /** @param {import('./core.js').Core} core */
  constructor(core) {
    this.core = core
    /** @type {Map<string, Attempt>} */
    this.attempts = new Map() // by peerId
    this.allowance = new Bucket(ATTEMPTS_PER_MINUTE / 60, ATTEMPTS_PER_MINUTE / 4)
    /** @type {Map<string, Bucket>} */
    this.networks = new BoundedMap(NETWORKS_MAX)
    /** @type {Map<string, {proxy: Known, place: string, sinceMs: number}>} */
    this.proxied = new Map()
    /** @type {Map<string, {sent: number, dueMs: number}>} */
    this.due = new Map() // by subcluster
    core.clock.every(TICK_MS, () => {
      this.sendDue()
      this.forgetProxied()
    })
  }

  // --- introductions ---

  /**
   * A validated peer tells of another: tries to reach it.
   * @param {Received} packet
   */
  onIntro(packet) {
    const { contacts, id: ownId, peers, subclusters } = this.core
    const { json, sender } = packet
    const { requesterPeerId: id, address, port } = json
    const isComplete = id && address && port && json.natType
    if (!contacts.requireCookie(packet)) return
    if (!isComplete || id === ownId || !subclusters.size || packet.hops >= HOPS_MAX) return
    const subcluster = this.core.ownSubcluster(packet)
    const known = peers.byId.get(id)
    if (known?.natType && !known.missed && keyOf(known) === keyOf({ address, port })) {
      known.isIntroduced ||= sender.isIndexed
      contacts.greet(known, subcluster)
      if (subcluster) contacts.meet(known, subcluster)
    } else if (this.isNews(id, sender) && this.allowEndpoint({ address, port }, sender.isIndexed)) {
      this.attempt(json, sender, subcluster)
    }
  }

  /**
   * A well-known peer may correct what another one said.
   * @param {string} id
   * @param {Known} introducer
   */
  isNews(id, introducer) {
    const attempt = this.attempts.get(id)
    return !attempt || (introducer.isIndexed && !attempt.introducer.isIndexed)
  }

  /**
   * Whether a peer is where a well-known one has introduced a name last. null: none has.
   * @param {Known} peer
   * @param {string} id
   */
  isIntroduced(peer, id) {
    const attempt = this.attempts.get(id)
    const proxied = this.proxied.get(id)
    const holder = this.core.peers.byId.get(id)
    const isServed = proxied?.proxy.isIndexed && this.core.isValidated(proxied.proxy)
    const place =
      (attempt?.introducer.isIndexed && attempt.place) ||
      (isServed && proxied.place) ||
      (holder?.isIntroduced && placeOf(holder))
    return place ? isAt(peer, place) : null
  }

  /**
   * Whether we send to an endpoint that a message names.
   * @param {Endpoint} endpoint
   * @param {boolean} [isTrusted]  a well-known peer, a member or the endpoint itself tells it
   */
  allowEndpoint(endpoint, isTrusted = false) {
    if (mayContact(endpoint, this.core.link) && this.takeBudget(endpoint, isTrusted)) return true
    this.core.count('drop_told')
    return false
  }

  /**
   * @param {Endpoint} endpoint
   * @param {boolean} isTrusted
   */
  takeBudget({ address }, isTrusted) {
    const network = networkOf(address)
    const bucket =
      this.networks.get(network) ?? new Bucket(ATTEMPTS_PER_NETWORK / 60, ATTEMPTS_PER_NETWORK)
    this.networks.set(network, bucket)
    const take = limit => limit.take(this.core.clock.now(), isTrusted ? 1 : STRANGERS_PART)
    return take(bucket) && take(this.allowance)
  }

  /**
   * @param {Record<string, any>} json  of the introduction
   * @param {Known} introducer
   * @param {string} subcluster
   */
  attempt(json, introducer, subcluster) {
    const { clock, contacts } = this.core
    const { requesterPeerId: id, address, port, natType } = json
    const attempt = { place: placeOf(json), introducer, subcluster, isOver: false }
    if (this.attempts.has(id)) this.attempts.get(id).isOver = true
    this.attempts.set(id, attempt)
    const canConnect = !(isHard(natType) && isHard(this.core.link.natType))
    for (const ms of canConnect ? ATTEMPT_MS : []) {
      clock.after(ms, () => attempt.isOver || contacts.greet({ address, port }, subcluster))
    }
    clock.after(canConnect ? GIVE_UP_MS : 0, () => {
      if (this.attempts.get(id) === attempt) this.attempts.delete(id)
      if (attempt.isOver || !subcluster || !this.useProxy(id, attempt)) return
      this.core.program.joined(id, { address, port, natType, isProxied: true }, subcluster)
    })
  }

  /**
   * From now on the introducer forwards our streams to a peer that was not reached. Returns whether
   * that is news.
   *
   * If another endpoint has the name, only a well-known introducer takes it away, and not from an
   * endpoint that was introduced before and still answers.
   * @param {string} id
   * @param {Attempt} attempt
   */
  useProxy(id, { place, introducer }) {
    const { core } = this
    const { isIndexed } = introducer
    const holder = core.peers.byId.get(id)
    if (holder && core.isValidated(holder)) {
      if (!isIndexed || (holder.isIntroduced && !holder.missed)) return false
      core.contacts.forget(holder)
    }
    const sinceMs = core.clock.now()
    const before = this.proxied.get(id)
    if (before && !isIndexed && core.isValidated(before.proxy)) {
      before.sinceMs = sinceMs
      return false
    }
    const most = isIndexed ? PROXIED_MAX : PROXIED_MAX / 2 // others can invent peers
    if (!before && this.proxied.size >= most) return false
    this.proxied.set(id, { proxy: introducer, place, sinceMs })
    return true
  }

  /**
   * A peer was reached: ends the attempt, and its proxy is not needed.
   * @param {Known} peer
   */
  reach(peer) {
    const { clock, contacts } = this.core
    const attempt = this.attempts.get(peer.id)
    peer.isIntroduced ||= this.isIntroduced(peer, peer.id) === true
    this.proxied.delete(peer.id)
    if (!attempt || attempt.isOver || !isAt(peer, attempt.place)) return
    attempt.isOver = true
    contacts.greet(peer, attempt.subcluster)
    // The other side may have been reached by our pong alone, which names no subcluster.
    clock.after(CONFIRM_MS, () => contacts.greet(peer, attempt.subcluster))
    if (attempt.subcluster) contacts.meet(peer, attempt.subcluster)
  }

  forgetProxied() {
    const { clock, keepAliveMs, peers, program } = this.core
    for (const [id, { sinceMs }] of this.proxied) {
      if (clock.now() - sinceMs < PROXIED_KEEP_ALIVES * keepAliveMs) continue
      this.proxied.delete(id)
      if (!peers.byId.has(id)) program.left(id)
    }
  }

  // --- joins ---

  /** Looks for the members of all our subclusters, now and again in a moment. */
  joinAll() {
    this.due.clear()
    if (!this.core.link.natType) return
    for (const subcluster of this.core.subclusters.keys()) {
      this.due.set(subcluster, { sent: 0, dueMs: 0 })
    }
    this.sendDue()
  }

  sendDue() {
    const { clock, keepAliveMs } = this.core
    for (const [subcluster, join] of this.due) {
      if (join.dueMs > clock.now()) continue
      const members = this.membersOf(subcluster)
      this.send(subcluster, members)
      const pause = members.length < ENOUGH_MEMBERS ? keepAliveMs : FEW_JOINS * keepAliveMs
      join.sent++
      join.dueMs = clock.now() + (join.sent === 1 ? SECOND_JOIN_MS : pause)
    }
  }

  /** @param {string} subcluster */
  membersOf(subcluster) {
    return [...this.core.peers].filter(peer => peer.subclusters.has(subcluster) && !peer.missed)
  }

  /**
   * @param {string} subcluster
   * @param {object} [more]  keys of the message
   */
  write(subcluster, more) {
    const { id, clusterId, link, subclusters } = this.core
    const { natType, address, port } = link
    return {
      type: JOIN,
      hops: 1,
      clusterId,
      subclusterId: subclusters.get(subcluster),
      packetId: randomBytes(32),
      json: { requesterPeerId: id, natType, address, port, ...more }
    }
  }

  /**
   * @param {string} subcluster
   * @param {Known[]} members
   */
  send(subcluster, members) {
    const indexed = [...this.core.peers].filter(peer => peer.isIndexed).slice(0, INDEXED)
    const join = this.write(subcluster)
    for (const peer of [...indexed, ...members.slice(-INTRODUCED)]) this.core.send(peer, join)
  }

  /** @param {Received} packet */
  onJoin(packet) {
    const { core } = this
    const { json, sender, source } = packet
    const subcluster = core.ownSubcluster(packet)
    if (!json.requesterPeerId || json.requesterPeerId === core.id || !json.natType) return
    if (sender && !core.contacts.requireCookie(packet)) return
    if (packet.hops > 1) {
      if (subcluster) this.answerRendezvous(packet, subcluster)
    } else if (!sender) {
      core.contacts.park(packet)
      core.reply(packet, core.contacts.question(source))
    } else if (sender.id === json.requesterPeerId && subcluster) {
      core.contacts.connect(sender, json.natType)
      this.introduce(packet, subcluster)
      core.contacts.meet(sender, subcluster)
    }
  }

  /**
   * A member of our subcluster joined at another peer, which stamped its join: asks that peer to
   * introduce us.
   * @param {Received} packet
   * @param {string} subcluster
   */
  answerRendezvous({ json, source }, subcluster) {
    const { core } = this
    const to = { address: json.rendezvousAddress, port: json.rendezvousPort }
    const known = core.peers.byId.get(json.requesterPeerId)
    if (!to.address || !to.port || json.rendezvousRequesterPeerId || known?.natType) return
    if (
      json.rendezvousDeadline < core.clock.time() ||
      !this.allowEndpoint(to, to.address === source.address)
    )
      return
    core.send(
      core.peers.at(to) ?? to,
      this.write(subcluster, {
        rendezvousType: json.natType,
        rendezvousPeerId: json.rendezvousPeerId,
        rendezvousRequesterPeerId: json.requesterPeerId
      })
    )
  }

  /**
   * Tells a joiner and a few members about each other, at the endpoints that we validated.
   * @param {Received} packet
   * @param {string} subcluster
   */
  introduce({ sender, clusterId, subclusterId, hops }, subcluster) {
    const { core } = this
    const usr1 = toBytes(String(Math.round(core.clock.time())))
    const tell = (to, { id, natType, address, port }) =>
      core.send(to, {
        type: INTRO,
        hops: hops + 1,
        clusterId,
        subclusterId,
        usr1,
        packetId: randomBytes(32),
        json: {
          requesterPeerId: id,
          responderPeerId: core.id,
          isRendezvous: false,
          natType,
          address,
          port
        }
      })
    const members = this.membersOf(subcluster).filter(peer => peer !== sender && peer.natType)
    for (const member of members.slice(-INTRODUCED)) {
      tell(member, sender)
      tell(sender, member)
    }
  }
}
