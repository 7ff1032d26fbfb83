/**
 * Meets the members of subclusters. A join tells introducers that we want to; they tell us and the
 * others about each other, and both sides ping.
 */

import { isIpv6, scopeOf } from '../wire/address.js'
import { isEqual, randomBytes, toBytes } from '../base/bytes.js'
import { isOurs } from './contacts.js'
import { HAS_SESSIONS, NOT_MEMBER } from './membership.js'
import { HOPS_MAX, INTRO, JOIN } from '../wire/packet.js'
import { describe, describedIn, isInFilter, writeFilter } from '../wire/pathwire.js'

const TICK_MS = 1000
const SECOND_JOIN_MS = 1024 // some meetings with reference peers need it
const FULL_JOINS = 2 // later joins name the members that need no introduction
const ENOUGH_MEMBERS = 32 // who knows so many …
const FEW_JOINS = 8 // … joins so much more seldom
const RENEWAL_MAX_MS = 240_000 // nodes forget a membership after eight minutes by default
const RESPITE_KEEP_ALIVES = [0, 0, 0, 1, 3] // by the number of joins sent
const INDEXED = 4 // well-known peers that a join goes to
const INTRODUCED = 2 // members that a joiner is told of
const WHOLE_ROOM = Uint8Array.of(1) // in usr4: srpnode/core/meeting/whole_room.pxd explains it

/** @typedef {import('./core.js').Received} Received */
/** @typedef {import('./core.js').Endpoint} Endpoint */
/** @typedef {import('./peers.js').Known} Known */

export class Joins {
  /** @param {import('./core.js').Core} core */
  constructor(core) {
    this.core = core
    /** @type {Map<string, {sent: number, dueMs: number}>} */
    this.due = new Map() // by subcluster
    /** @type {Map<string, Uint8Array | undefined>} */
    this.tags = new Map() // of our public key, by subcluster
    /** @type {Map<string, {isSampled: boolean}>} */
    this.wholeRooms = new Map() // their joins ask for every member, which the nodes may not grant
    core.clock.every(TICK_MS, () => this.sendDue())
  }

  // --- introductions ---

  /**
   * A validated peer tells of another: tries to reach it.
   * @param {Received} packet
   */
  onIntro(packet) {
    const { core } = this
    const { requesterPeerId: id, natType } = packet.json
    const endpoint = describedIn(packet)
    if (!core.contacts.requireCookie(packet) || !id || !endpoint || !natType) return
    if (id === core.id || !core.subclusters.size || packet.hops >= HOPS_MAX) return
    const subcluster = packet.usr3[0] === NOT_MEMBER ? '' : core.ownSubcluster(packet)
    const room = this.wholeRooms.get(subcluster)
    if (room && packet.sender.isIndexed) room.isSampled = !isEqual(packet.usr4, WHOLE_ROOM)
    const join = this.due.get(subcluster)
    // A relayed join reaches only a few members, so the backoff starts again when it finds one.
    if (join && packet.json.isRendezvous && !core.paths.isShared(subcluster, id)) {
      join.sent = Math.min(join.sent, FULL_JOINS + 1)
    }
    core.paths.onIntro(id, { ...endpoint, natType }, packet.sender, subcluster)
  }

  // --- joins ---

  /** Looks for the members of all our subclusters, now and again in a moment. */
  joinAll() {
    this.due.clear()
    this.core.sync.beginResupply()
    for (const subcluster of this.core.subclusters.keys()) this.join(subcluster)
  }

  /** @param {string} subcluster */
  join(subcluster) {
    if (!this.core.link.natType) return
    this.due.set(subcluster, { sent: 0, dueMs: 0 })
    this.core.catchup.restart(subcluster)
    this.sendDue()
  }

  /**
   * Joins at a node that is new or may have forgotten us.
   * @param {Known} node
   */
  joinAt(node) {
    if (!this.nodes.includes(node)) return
    for (const subcluster of this.due.keys()) {
      this.core.send(node, this.write(subcluster))
      this.core.catchup.restart(subcluster)
    }
    this.core.sync.beginResupply()
  }

  /** The nodes that get our joins. */
  get nodes() {
    const { all, answering } = this.core.nodes
    return (answering.length ? answering : all).slice(0, INDEXED)
  }

  sendDue() {
    const { agreements, clock } = this.core
    const { nodes } = this
    for (const [subcluster, join] of this.due) {
      const isAgreed = agreements.areMembersAgreed(subcluster, nodes)
      const respiteMs = isAgreed ? this.respiteMs(subcluster, join.sent) : 0
      if (join.dueMs + respiteMs > clock.now()) continue
      const members = this.membersOf(subcluster)
      this.send(subcluster, members, join.sent >= FULL_JOINS)
      join.sent++
      join.dueMs = clock.now() + this.pauseMs(subcluster, join.sent, members.length)
    }
  }

  /**
   * The time until the next join. The first renewal is never put off: it makes up for lost
   * introductions. Neither are those of a whole room, until the nodes agree that nobody is missing.
   * @param {string} subcluster
   * @param {number} sent  joins
   * @param {number} members  that are connected
   */
  pauseMs(subcluster, sent, members) {
    const { keepAliveMs } = this.core
    if (sent < FULL_JOINS) return SECOND_JOIN_MS
    if (this.wholeRooms.get(subcluster)?.isSampled === false) return keepAliveMs
    if (sent === FULL_JOINS || members < ENOUGH_MEMBERS) return keepAliveMs
    return Math.min(FEW_JOINS * keepAliveMs, RENEWAL_MAX_MS)
  }

  /**
   * How much longer a join waits while the nodes agree with us. No digest shows a member on another
   * server, so two more renewals follow the first, in case its relayed copies were lost. In a room
   * that seems empty, the first comes early.
   * @param {string} subcluster
   * @param {number} sent  joins
   */
  respiteMs(subcluster, sent) {
    const { agreements, keepAliveMs, paths } = this.core
    if (sent === FULL_JOINS && !paths.isShared(subcluster)) return -keepAliveMs / 2
    if (sent >= RESPITE_KEEP_ALIVES.length) return agreements.respiteMs
    return RESPITE_KEEP_ALIVES[sent] * keepAliveMs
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
    return {
      type: JOIN,
      hops: 1,
      clusterId,
      subclusterId: subclusters.get(subcluster),
      packetId: randomBytes(32),
      usr1: this.tags.get(subcluster),
      usr3: Uint8Array.of(HAS_SESSIONS),
      usr4: this.wholeRooms.has(subcluster) ? WHOLE_ROOM : undefined,
      ...describe(link, { requesterPeerId: id, natType: link.natType, ...more })
    }
  }

  /**
   * @param {string} subcluster
   * @param {Known[]} members
   * @param {boolean} isRenewal
   */
  send(subcluster, members, isRenewal) {
    const join = isRenewal ? this.writeRenewal(subcluster) : this.write(subcluster)
    // A request for the whole room needs the node's cookie. joinAt() follows its first pong.
    const needsCookie = this.wholeRooms.has(subcluster)
    const nodes = this.nodes.filter(node => !needsCookie || this.core.isValidated(node))
    for (const peer of [...nodes, ...members.slice(-INTRODUCED)]) this.core.send(peer, join)
  }

  /** @param {string} subcluster */
  writeRenewal(subcluster) {
    const settled = this.core.paths.settledIn(subcluster)
    return { ...this.write(subcluster), sig: writeFilter(settled) }
  }

  /**
   * Asks the nodes for one member. Returns false before our first join. Nodes that know no lookups
   * take it for a renewal.
   * @param {string} subcluster
   * @param {Uint8Array} wanted  a peer ID or a tag
   */
  lookUp(subcluster, wanted) {
    if (!this.due.has(subcluster) || !this.core.nodes.isReady) return false
    const join = { ...this.writeRenewal(subcluster), usr4: wanted }
    for (const node of this.nodes) this.core.send(node, join)
    return true
  }

  /** @param {Received} packet */
  onJoin(packet) {
    const { core } = this
    const { json, sender, source } = packet
    const subcluster = core.ownSubcluster(packet)
    if (!json.requesterPeerId || json.requesterPeerId === core.id || !json.natType) return
    if (sender && !core.contacts.requireCookie(packet)) return
    if (sender && packet.hops <= 1) core.parting.noteNeed(sender.id)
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
  answerRendezvous({ json, sender, source }, subcluster) {
    const { core } = this
    const to = { address: json.rendezvousAddress, port: json.rendezvousPort }
    if (!to.address || !to.port || json.rendezvousRequesterPeerId) return
    if (core.paths.isSettled(json.requesterPeerId, subcluster)) return
    if (!core.contacts.requireFresh(sender, json.rendezvousDeadline)) return
    if (!core.punch.allowEndpoint(to, to.address === source.address)) return
    if (sender.isIndexed) core.access.expectChallenge(to)
    if (sender.isIndexed && json.rendezvousPeerId) core.parting.consider(json.rendezvousPeerId)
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
  introduce({ sender, clusterId, subclusterId, hops, sig }, subcluster) {
    const { core } = this
    const time = toBytes(String(Math.round(core.clock.time())))
    const tell = (to, { id, natType, address, port }) =>
      core.send(to, {
        type: INTRO,
        hops: hops + 1,
        clusterId,
        subclusterId,
        usr1: isOurs(to) ? time : undefined, // a reference peer would drop it if our clock is behind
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
    // Only nodes introduce across scopes and address families.
    const fits = ({ address }) => !isIpv6(address) && scopeOf(address) === scopeOf(sender.address)
    const members = this.membersOf(subcluster).filter(
      peer =>
        peer !== sender && peer.natType && !isInFilter(sig, peer.id) && fits(peer) && fits(sender)
    )
    for (const member of members.slice(-INTRODUCED)) {
      tell(member, sender)
      tell(sender, member)
    }
  }
}
