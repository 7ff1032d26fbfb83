// Replaces the joins of each heartbeat, and the introductions that follow them, with rosters.
//
// Any other join, as at the start or after a change of network, leaves at once. So do the room's
// joins of the next UNSETTLED_HEARTBEATS. After that, a join waits for the rosters, and leaves only
// if they cannot do its job:
//
// * A server takes no polls, has not responded, or has forgotten our membership.
// * The room is too large for a roster, or a server is linked to one that we do not poll.
// * A member does not have this module, and needs the introductions as signs of life.
//
// We ask for an introduction to each listed member that we have not met, and now and then to each
// one that might get a direct path.

import { Buffer } from 'socket:buffer'
import { NAT, Packet } from 'socket:network'
import { JOIN, TICK_MS, findAt, splitInto, steadyMs } from '../base/base.js'
import { IDS_PER_LOOKUP, encodeLookup, shortenPeerId } from '../servers/polls.js'
import { keyOfRoom } from '../servers/rosters.js'
import { isLost } from '../servers/servers.js'

const UNSETTLED_HEARTBEATS = 4 // a server takes only every second join
const MEETING_MS = 4000 // by then we have met those that a join has introduced
const PUNCH_HEARTBEATS = [2, 4, 8, 16] // since a member has no direct path
const LATER_PUNCH_HEARTBEATS = 30 // and at each multiple of this, beginning with zero
const WALK_HEARTBEATS_MAX = 5 // the times of a visit must not fall behind by an absence
const RELISTING_MS = 2000 // after a heartbeat, so that it outlasts a late timer

export class Routine {
  #parts
  #heartbeats = 0
  #heartbeatMs = -Infinity
  #isOnTime = false
  #refreshed = Promise.resolve()
  /** @type {Map<string, RoomRoutine>} by room */
  #rooms = new Map()
  /** @type {Set<RoomRoutine>} those whose new join awaits a roster */
  #awaiting = new Set()
  /** @type {Map<string, number>} by peer ID: the heartbeat since which it has no direct path */
  #relayedSince = new Map()

  /** @param {Omit<Parts, 'routine'>} parts */
  constructor(parts) {
    this.#parts = parts
  }

  /** @type {Wrapper} the peer joins its rooms next */
  beginHeartbeat = onInterval => {
    const { core, rosters } = this.#parts
    const { keepalive } = core.config
    // Otherwise the device has slept or been offline, or rc.8 has discovered its NAT anew.
    this.#isOnTime = Math.abs(steadyMs() - this.#heartbeatMs - keepalive) < keepalive / 2
    this.#heartbeats += 1
    this.#heartbeatMs = steadyMs()
    this.#refreshed = rosters.refresh().then(() => this.#notePaths())
    return onInterval()
  }

  #notePaths() {
    const relayed = this.#parts.members.listPresent().filter(peerId => !this.#isDirect(peerId))
    const findStart = peerId => this.#relayedSince.get(peerId) ?? this.#heartbeats
    this.#relayedSince = new Map(relayed.map(peerId => [peerId, findStart(peerId)]))
  }

  /** @type {Wrapper} */
  holdJoins = (mcast, packet, ...rest) => {
    if (packet.type !== JOIN || packet.hops > 0) return mcast(packet, ...rest)
    const room = this.#openRoom(packet)
    const isOfHeartbeat = this.#isOnTime && steadyMs() < this.#heartbeatMs + TICK_MS
    const isRoutine = isOfHeartbeat && room.joinedAt < this.#heartbeats
    Object.assign(room, { join: packet, joinedAt: this.#heartbeats })
    if (!isRoutine) {
      this.#unsettle(room)
      return mcast(packet, ...rest)
    }
    const isHeld = this.#heartbeats > room.unsettledUntil && this.#arePolled()
    if (isHeld) this.#walkInTurn(room)
    this.#refreshed.then(() => this.#followRosters(room, isHeld && (() => mcast(packet, ...rest))))
    return isHeld ? Promise.resolve() : mcast(packet, ...rest)
  }

  /** @type {(join: Decoded) => RoomRoutine} */
  #openRoom(join) {
    const key = keyOfRoom(join)
    const fresh = { join, joinedAt: this.#heartbeats, unsettledUntil: 0, walksDue: 0 }
    if (!this.#rooms.has(key)) this.#rooms.set(key, { ...fresh, position: this.#rooms.size })
    return this.#rooms.get(key)
  }

  /** @param {RoomRoutine} room a join introduces only some members of a large one */
  #unsettle(room) {
    const { core, rosters } = this.#parts
    const isPlanned = this.#awaiting.size > 0
    rosters.forget() // a server may have restarted, and then reaches fewer members
    room.unsettledUntil = this.#heartbeats + UNSETTLED_HEARTBEATS
    this.#awaiting.add(room)
    if (isPlanned) return
    core._setTimeout(async () => {
      const rooms = [...this.#awaiting]
      this.#awaiting.clear()
      if (!core.closing) await rosters.refresh()
      for (const each of rooms) this.#followRosters(each)
    }, MEETING_MS)
  }

  /** Whether each server that responds takes polls, including those of addIndexedPeer(). */
  #arePolled() {
    const { core, rosters } = this.#parts
    const polled = rosters.listPolled()
    const servers = core.peers.filter(each => each.indexed && !isLost(core, each))
    return polled.length > 0 && servers.every(each => polled.includes(each))
  }

  /** @type {(room: RoomRoutine, sendJoin?: false | (() => unknown)) => void} if its join is held */
  #followRosters(room, sendJoin) {
    const { core, members, rosters } = this.#parts
    if (core.closing) return
    const found = new Map(rosters.listPolled().map(each => [each, rosters.find(each, room.join)]))
    const met = this.#listMet(room)
    const asked = new Set()
    if (areComplete(found)) this.#noteListings([...found.values()], met)
    for (const [entry, roster] of found) {
      if (!roster) continue
      this.#noteMembers(entry, roster, met)
      const wanted = this.#listWanted(roster, met).filter(shortId => !asked.has(shortId))
      for (const shortId of wanted) {
        asked.add(shortId)
        members.noteLookup(met.get(shortId))
      }
      for (const shortIds of splitInto(wanted, IDS_PER_LOOKUP)) {
        this.#send(encodeLookup(room.join, shortIds), entry)
      }
      // The peer chooses the receivers of a join at random.
      if (sendJoin && !roster.isJoined) this.#send(Packet.encode({ ...room.join, hops: 1 }), entry)
    }
    if (!sendJoin) return
    if (this.#needsJoin(found, met)) sendJoin()
    else this.#walkAfterNews(room, found)
  }

  /** @type {(data: Promise<Uint8Array>, entry: Entry) => Promise<void>} */
  async #send(data, entry) {
    this.#parts.core.send(await data, entry.port, entry.address)
  }

  /**
   * Returns the peer IDs, by short ID. A shared short ID maps to undefined, so the joins go on.
   * @type {(room: RoomRoutine) => Map<string, string | undefined>}
   */
  #listMet({ join }) {
    const met = new Map()
    const room = Buffer.from(join.subclusterId).toString('base64')
    for (const peerId of this.#parts.members.listMet(room)) {
      met.set(shortenPeerId(peerId), met.has(shortenPeerId(peerId)) ? undefined : peerId)
    }
    return met
  }

  /** @type {(found: Map<Entry, Roster | undefined>, met: Map<string, string>) => boolean} */
  #needsJoin(found, met) {
    const lacksModule = shortId =>
      met.has(shortId) && !this.#parts.direct.sendsReceipts(met.get(shortId))
    const hasOtherSoftware = roster => [...roster.members.keys()].some(lacksModule)
    return !areComplete(found) || [...found.values()].some(hasOtherSoftware)
  }

  /** @type {(rosters: Roster[], met: Map<string, string>) => void} */
  #noteListings(rosters, met) {
    for (const [shortId, peerId] of met) {
      const isListed = rosters.some(each => each.members.has(shortId))
      this.#parts.members.noteListing(peerId, isListed)
    }
  }

  /** @type {(entry: Entry, roster: Roster, met: Map<string, string>) => void} */
  #noteMembers(entry, roster, met) {
    const { core, direct, members, relays } = this.#parts
    const relayed = []
    for (const [shortId, { silentS, isHard }] of roster.members) {
      const peerId = met.get(shortId)
      if (!peerId || !direct.sendsReceipts(peerId)) continue
      members.noteAlive(peerId, silentS)
      relays.addSign(peerId, entry)
      const partner = core.getPeer(peerId)
      const mayStayRelayed = isHard || isHardNat(core.natType) || partner?.address === core.address
      if (partner && mayStayRelayed && !this.#isDirect(peerId)) relayed.push(partner)
    }
    // rc.8 would remove these partners, and tell the program. 0.5.4 does so to punch again.
    const isRc8 = Boolean(core.dgram)
    const keepListed = () => relayed.forEach(partner => (partner.lastUpdate = Date.now()))
    if (isRc8 && relayed.length > 0) core._setTimeout(keepListed, RELISTING_MS)
  }

  /** @type {(roster: Roster, met: Map<string, string>) => string[]} */
  #listWanted({ members }, met) {
    const isHard = isHardNat(this.#parts.core.natType)
    const mayPunch = shortId => !(isHard && members.get(shortId).isHard)
    const isWanted = shortId =>
      !met.has(shortId) || (mayPunch(shortId) && this.#isPunchDue(met.get(shortId)))
    return [...members.keys()].filter(isWanted)
  }

  /** @param {string} peerId */
  #isPunchDue(peerId) {
    const heartbeats = this.#heartbeats - this.#relayedSince.get(peerId)
    return PUNCH_HEARTBEATS.includes(heartbeats) || heartbeats % LATER_PUNCH_HEARTBEATS === 0
  }

  /** @param {string} peerId */
  #isDirect(peerId) {
    const { core, entries, relays } = this.#parts
    const partner = core.getPeer(peerId)
    return partner && !partner.proxy && !findAt(entries, partner) && !relays.findLinked(partner)
  }

  /**
   * A join would have begun a walk (catchup.js). Idle rooms take turns.
   * @param {RoomRoutine} room
   */
  #walkInTurn(room) {
    const period = Math.min(this.#rooms.size, WALK_HEARTBEATS_MAX)
    const isDue = room.walksDue > 0 || (this.#heartbeats + room.position) % period === 0
    room.walksDue = Math.max(room.walksDue - 1, 0)
    if (isDue) this.#walk(room)
  }

  /**
   * A walk reads one archive, so each one gets its turn after it has got a packet that we have not.
   * @type {(room: RoomRoutine, found: Map<Entry, Roster>) => void}
   */
  #walkAfterNews(room, found) {
    const { heard } = this.#parts.catchUp
    const digests = [...found.values()]
      .map(each => heard.subtractFrom(room.join, each.digest))
      .join()
    if (digests === room.digests) return
    const archives = new Set([...found.keys()].map(entry => entry.address))
    Object.assign(room, { digests, walksDue: archives.size - 1 })
    if (room.walkedAt !== this.#heartbeats) this.#walk(room)
  }

  /** @param {RoomRoutine} room */
  #walk(room) {
    room.walkedAt = this.#heartbeats
    this.#parts.catchUp.begin(room.join)
  }
}

/** @type {(found: Map<Entry, Roster | undefined>) => boolean} whether they list the whole room */
function areComplete(found) {
  const servers = [...found.keys()].map(entry => shortenPeerId(entry.peerId))
  const isComplete = roster =>
    roster?.isWhole && [...roster.links].every(shortId => servers.includes(shortId))
  return found.size > 0 && [...found.values()].every(isComplete)
}

/** @param {number} natType */
function isHardNat(natType) {
  return NAT.connectionStrategy(natType, natType) === NAT.STRATEGY_PROXY
}
