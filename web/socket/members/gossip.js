// Keeps joins, events and heartbeats among the members of each room, while a server serves us.
//
// The peer passes each join on, and introduces the joiner to its own partners. One shared member
// thus merges two rooms, until all users of an application carry the events of all others.
// Without a server that is the only way to meet, so the peer is then left alone.

import { Buffer } from 'socket:buffer'
import {
  INTRO,
  JOIN,
  PUBLISH,
  REMEMBERED_MEMBERS,
  endpointOf,
  findAt,
  setNewest,
  steadyMs
} from '../base/base.js'
import { findLive, isSilent } from '../servers/servers.js'

const SAMPLED_HEARTBEATS = 6 // a server takes only every second join
const COMPARISON_MS = 30_000 // a member needs that long to send a full cache
const HOPS_MAX = 16 // the peer would answer such a join with introductions that nobody accepts
const NO_CLAIM = 0 // in `usr3`, which only srpnode's own clients and servers set
const STRANGER_CLAIM = 1
// In `usr4` of a pong, this asks a server for no strangers, and for no events of other rooms.
// In a join, it says that the servers introduce the sender, so that nobody has to pass it on.
export const KEEPS_TO_ROOMS = 2

/**
 * Decides who gets a packet from us. It learns the members of our rooms from joins and
 * introductions. It also notes the rooms that still need gossip, because a server introduces only a
 * sample of their members.
 */
export class Gossip {
  #core
  #entries
  #roomsOf = new Map() // sets by peer ID, in the order of the last news
  #sampledUntilMs = new Map() // by room
  #comparedMs = new Map() // by endpoint, because a member may list us before we list it
  #oldEvents = new WeakSet()

  /**
   * @param {Core} core
   * @param {Entry[]} entries
   */
  constructor(core, entries) {
    this.#core = core
    this.#entries = entries
  }

  get isLimited() {
    return this.#entries.some(entry => !isSilent(this.#core, entry) && !entry.verdict.refusal)
  }

  /** @type {(packet: Decoded, from: Endpoint) => void} */
  read(packet, from) {
    /** @type {Partner} */
    const sender = findAt(this.#core.peers, from)
    const isFromServer = sender?.indexed // an entry, or one from addIndexedPeer()
    const isCompared = steadyMs() < this.#comparedMs.get(endpointOf(from)) + COMPARISON_MS
    if (packet.type === PUBLISH && isCompared && !isFromServer) this.#oldEvents.add(packet)
    const isNews = packet.type === JOIN || (packet.type === INTRO && isFromServer)
    if (!isNews || !this.#core.encryption.has(roomOf(packet))) return
    const { requesterPeerId, rendezvousRequesterPeerId } = packet.message ?? {}
    // A peer responds to a rendezvous with a join, also for a room that is not its own.
    if (!requesterPeerId || rendezvousRequesterPeerId || packet.usr3[0] === STRANGER_CLAIM) return
    this.#addMember(requesterPeerId, roomOf(packet))

    // A server passes a join on only if it cannot introduce everybody: the room is too large for
    // it, or has members on another server.
    const { rendezvousAddress: address, rendezvousPort: port } = packet.message
    const isPassedOn = port && (isFromServer || findAt(this.#entries, { address, port }))
    if (!isPassedOn || packet.usr3[0] !== NO_CLAIM) return
    const untilMs = steadyMs() + SAMPLED_HEARTBEATS * this.#core.config.keepalive
    this.#sampledUntilMs.set(roomOf(packet), untilMs)
  }

  /** @type {(peerId: string, room: string) => void} */
  #addMember(peerId, room) {
    const rooms = this.#roomsOf.get(peerId) ?? new Set()
    setNewest(this.#roomsOf, peerId, rooms.add(room), REMEMBERED_MEMBERS)
  }

  /**
   * A comparison brings old events, which look like new ones. A server that has evicted them would
   * take them again, so we do not pass on what this member sends next.
   * @param {Endpoint | undefined} other
   */
  noteComparison(other) {
    if (other) setNewest(this.#comparedMs, endpointOf(other), steadyMs(), REMEMBERED_MEMBERS)
  }

  /** @param {Decoded} packet */
  isOld(packet) {
    return this.#oldEvents.has(packet)
  }

  /** @param {Decoded} join our own */
  mark(join) {
    const isSampled = steadyMs() < this.#sampledUntilMs.get(roomOf(join))
    if (this.isLimited && !isSampled) join.usr4 = Buffer.from([KEEPS_TO_ROOMS])
  }

  /** @param {Partner} other */
  isStranger(other) {
    return this.isLimited && !other.indexed && !this.#roomsOf.has(other.peerId)
  }

  /** @type {(other: Partner, packet: Decoded) => boolean} */
  isMember(other, packet) {
    return Boolean(this.#roomsOf.get(other.peerId)?.has(roomOf(packet)))
  }

  /**
   * Returns those who may get a packet from us, or be introduced to the sender of a join.
   * @type {(packet: Decoded, others: Partner[]) => Partner[]}
   */
  listReceivers(packet, others) {
    if (this.isOld(packet)) return others.filter(each => !each.indexed && !this.isLimited)
    if (!this.isLimited || ![JOIN, PUBLISH].includes(packet.type)) return others
    const isOwn = packet.hops === 0
    const isMarked = packet.type === JOIN && packet.usr4[0] === KEEPS_TO_ROOMS
    const isServed = isMarked && packet.hops <= 1 // unless a server has passed it on
    const isReminder = packet.type === JOIN && packet.hops >= HOPS_MAX
    const endsHere = isServed || isReminder || !this.#core.encryption.has(roomOf(packet))
    if (endsHere && !isOwn) return []
    return others.filter(other => other.indexed || this.isMember(other, packet))
  }
}

/** @type {(packet: Decoded) => string} */
function roomOf(packet) {
  return Buffer.from(packet.subclusterId).toString('base64')
}

/** @type {(core: Core, entries: Entry[], gossip: Gossip) => Wrapper} */
export function limitReceivers(core, entries, gossip) {
  return (getPeers, packet, others, ...rest) => {
    const chosen = new Set(getPeers(packet, gossip.listReceivers(packet, others), ...rest))
    // The choice is random, so the members of a room might seldom reach the same server.
    const isOwnJoin = packet.type === JOIN && packet.hops === 0
    if (isOwnJoin) chosen.add(findLive(core, entries))
    return [...chosen].filter(Boolean)
  }
}

/**
 * A stranger that gets no heartbeats and sends none expires. NAT discovery may need its help.
 * @type {(core: Core, gossip: Gossip) => Wrapper}
 */
export function skipStrangers(core, gossip) {
  return async (ping, to, withRetry, fields, socket) => {
    const isUnwanted = core.peers.includes(to) && gossip.isStranger(to)
    if (!isUnwanted || fields.message.isReflection) return ping(to, withRetry, fields, socket)
  }
}
