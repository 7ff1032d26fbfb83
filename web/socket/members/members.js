// Keeps `room.peers` to those who are there, and fires `#join` and `#leave` in turn for each.
//
// The peer creates a member object, and fires `#join` again and again. We take the first of these
// as an arrival (arrival.js). A member leaves all its rooms:
//
// * when its hello has a new ID, because it has restarted or has given us up;
// * when it has been silent, and then responds to no hello while our server responds;
// * if it sends no hellos: when a server introduces it at a new endpoint, or no longer at all.
//
// A server goes on introducing a member for minutes after it has vanished. So a member that has
// not responded returns only with a sign of life. One that has vanished before we met it looks like
// other software, which confirms nothing. But if we have never heard it, and the servers list it no
// longer, the program is told that its messages are undelivered. A program that restarts with a
// new peer ID can thus list its own last start as a member.
//
// Anybody can put a member's peer ID or public key on a packet. So once a member is known to sign,
// an unverified message reaches only room.on(), and not member.on().

import { Arrival } from './arrival.js'
import {
  INTRO,
  JOIN,
  PING,
  PONG,
  REMEMBERED_MEMBERS,
  STREAM,
  TICK_MS,
  findAt,
  setNewest,
  steadyMs,
  warnOnce,
  wrap
} from '../base/base.js'
import { noteTurn } from '../direct/order.js'
import { makeChallenge } from '../servers/entry.js'
import { isHello, readHello, writeHello } from './hellos.js'
import { convertPayload } from '../messages/payloads.js'
import { IS_EVENT } from '../paths/partners.js'
import { findLive } from '../servers/servers.js'

const ABSENT_TICKS = 65 // two heartbeats, or one of the joins that a server takes
const QUESTION_EVERY_TICKS = 4 // after that silence
const RESPONSE_TICKS = 35 // some NATs let nothing in until the member's next heartbeat
const UNASKED_TICKS = 165 // the silence of a member that sends no hellos
// A server introduces only some members of a large room at each join, so the limits grow with it.
const ABSENT_TICKS_PER_MEMBER = 5
const UNASKED_TICKS_PER_MEMBER = 30
const OWN_JOIN_MS = 2000 // an introduction within this time probably responds to our own join
const REPEATED_JOIN_MS = 35_000 // a server takes only one of our joins in this time
const EARLY_HELLO_MS = 100 // a hello can overtake the pong that makes its sender our partner
const ECHO_HOPS = 16 // of a join that a server writes about a member
const DISOWNED = 'nobody' // in `streamFrom`, which the peer prefers to a packet's own claim

export class Members {
  /** @type {(room: Bus) => void} */
  onArrival = () => {}
  #peer
  #core
  #entries
  #relays
  #partners
  #direct
  #signing
  /** @type {Map<string, Presence>} by peer ID */
  #present = new Map()
  #vanished = new Map() // its keys are peer IDs
  #repaired = new WeakSet()
  #joinedMs = 0
  #lookedUpMs = new WeakMap() // by presence

  /**
   * @param {Bus} peer
   * @param {Pick<Parts, 'core' | 'entries' | 'relays' | 'partners' | 'direct'> & {signing: Signing}} parts
   */
  constructor(peer, { core, entries, relays, partners, direct, signing }) {
    this.#peer = peer
    this.#core = core
    this.#entries = entries
    this.#relays = relays
    this.#partners = partners
    this.#direct = direct
    this.#signing = signing
  }

  /** @type {Wrapper} */
  repairRoom = async (subcluster, options) => {
    const room = await subcluster(options)
    if (this.#repaired.has(room)) return room
    this.#repaired.add(room)
    this.#peer.setMaxListeners(this.#peer.getMaxListeners() + 1) // the room waits for `#ready`
    if (room.stream) wrap(room, 'stream', convertPayload)
    wrap(room, 'emit', convertPayload, noteTurn, (emit, name, value, more) =>
      emit(name, value, { ...more, [IS_EVENT]: true })
    )
    wrap(room, '_emit', (fire, event, ...values) => {
      if (event === '#join') this.#list(room, values[0], later => fire(later, ...values))
      else if (event !== '#leave') fire(event, ...values)
    })
    return room
  }

  /** @type {(room: Bus, member: Bus, fire: (event: string) => void) => void} */
  #list(room, member, fire) {
    const { peerId } = member
    const presence = this.#present.get(peerId) ?? this.#admit(member)
    if (presence?.arrivals.has(room)) return
    // A listener that throws must not disturb the other members.
    const fireSafely = async event => {
      if (event === '#join') this.#direct.tellLoss(peerId)
      fire(event)
    }
    const isHeard = () => room.listenerCount('#join') > 0
    if (presence) presence.arrivals.set(room, new Arrival(fireSafely, isHeard))
    else room.peers.delete(peerId)
    if (presence) this.onArrival(room)
    if (presence) wrap(member, 'emit', convertPayload, this.#direct.makeEmitter(peerId))
    if (presence || this.#vanished.has(peerId)) this.#sayHello(room, peerId, { asks: true })
  }

  /** @type {(member: Bus) => Presence | undefined} */
  #admit({ peerId, _peer: partner }) {
    if (!partner.write || this.#vanished.has(peerId)) return undefined
    if (this.#present.size === REMEMBERED_MEMBERS) {
      warnOnce(`the rooms list only ${REMEMBERED_MEMBERS} members. All others still get events.`)
      return undefined
    }
    const presence = { peerId, id: makeChallenge(), silentTicks: 0, arrivals: new Map() }
    this.#present.set(peerId, presence)
    this.#beginChannel(presence)
    return presence
  }

  /** @param {Presence} presence */
  #beginChannel({ peerId, arrivals }) {
    this.#direct.beginChannel(peerId, () => {
      const [room] = arrivals.keys()
      const relay = findLive(this.#core, this.#entries)
      if (room) this.#sayHello(room, peerId, { asks: true, relay })
    })
  }

  /** @param {Presence} presence */
  #endArrivals({ peerId, arrivals }) {
    const ended = [...arrivals.values()]
    for (const room of arrivals.keys()) room.peers.delete(peerId)
    arrivals.clear()
    for (const arrival of ended) arrival.end()
  }

  /** @param {Presence} presence */
  #remove(presence) {
    this.#present.delete(presence.peerId)
    this.#direct.endChannel(presence.peerId, !presence.wasHeard)
    if (presence.itsId) setNewest(this.#vanished, presence.peerId, true, REMEMBERED_MEMBERS)
    this.#endArrivals(presence)
  }

  /** @type {(room: Bus, peerId: string, hello: {asks: boolean, relay?: Entry}) => Promise<void>} */
  async #sayHello(room, peerId, { asks, relay }) {
    await Promise.resolve() // partners.js and the reader of a hello finish first
    const { id, itsId: echo } = this.#present.get(peerId) ?? {}
    const fields = writeHello(this.#core, this.#signing, { id, echo, asks })
    const partner = this.#partners.find(peerId)
    if (partner && relay)
      await this.#partners.writeThrough(relay, partner, [room.sharedKey, fields])
    else await partner?.write(room.sharedKey, fields)
  }

  /** @type {Wrapper} */
  takeHellos = async (onStream, packet, port, address, ...rest) => {
    const isForUs = packet.usr3.toString('hex') === this.#core.peerId
    if (!isForUs || !isHello(packet)) return void (await onStream(packet, port, address, ...rest))
    const take = () => this.#takeHello(packet, { address, port })
    if (this.#core.getPeer(packet.usr4.toString('hex'))) take()
    else this.#core._setTimeout(take, EARLY_HELLO_MS)
  }

  /** @type {(packet: Decoded, from: Endpoint) => void} */
  #takeHello(packet, from) {
    const peerId = packet.usr4.toString('hex')
    const room = this.#findRoom(packet)
    const partner = this.#core.getPeer(peerId)
    const hello = room && partner && readHello(this.#core, packet)
    if (!hello) return
    const earlier = this.#present.get(peerId)
    if (hello.id && earlier?.itsId && hello.id !== earlier.itsId) this.#meetAgain(earlier, room)
    const wasListed = earlier?.arrivals.has(room)
    const arrival = this.#listSender(packet, partner)
    if (!arrival) return
    const presence = this.#present.get(peerId)
    noteSigner(presence, packet, hello.signs)
    if (hello.id) presence.itsId = hello.id
    if (hello.id) this.#direct.readHello(peerId, presence.id, hello, from)
    if (hello.asks && wasListed) this.#sayHello(room, peerId, { asks: false })
    if (hello.echo === presence.id) arrival.noteEcho()
  }

  /**
   * Our own ID stays, or the two would renew each other for ever. The member returns to its other
   * rooms if it responds there.
   * @type {(presence: Presence, room: Bus) => void}
   */
  #meetAgain(presence, room) {
    const otherRooms = [...presence.arrivals.keys()].filter(each => each !== room)
    presence.signs = false
    this.#relays.keepNewestSign(presence.peerId)
    this.#beginChannel(presence)
    this.#endArrivals(presence)
    for (const other of otherRooms) this.#sayHello(other, presence.peerId, { asks: true })
  }

  /**
   * Often only one of two members has learnt of the other in a room, above all on linked servers.
   * @type {(packet: Decoded, partner: Partner) => Arrival | undefined}
   */
  #listSender(packet, partner) {
    const room = this.#findRoom(packet)
    const isListed = room?.peers.get(partner.peerId)?._peer === partner
    if (!isListed) this.#core.onJoin(packet, partner, partner.port, partner.address)
    const arrival = this.#present.get(partner.peerId)?.arrivals.get(room)
    if (arrival) arrival.hasShownItself = true
    return arrival
  }

  /** @type {(packet: Decoded) => Bus | undefined} */
  #findRoom(packet) {
    return this.#peer.subclusters.get(packet.subclusterId.toString('base64'))
  }

  /** @type {Wrapper} */
  deliverMessage = (deliver, packet, partner, ...rest) => {
    const callHandlers = () => deliver(packet, partner, ...rest)
    if (isDisowned(this.#present.get(partner.peerId), packet)) {
      packet.streamFrom = DISOWNED
      return callHandlers()
    }
    const arrival = this.#listSender(packet, partner)
    const presence = this.#present.get(partner.peerId)
    if (presence) noteSigner(presence, packet, packet.verified)
    return arrival ? arrival.deliver(callHandlers) : callHandlers()
  }

  /**
   * An event names its sender only by the signing key. `streamFrom` leads it to member.on().
   * The event may be old, so it does not prove that the member still signs.
   * @type {Wrapper}
   */
  deliverEvent = (deliver, packet, port, address, isOwn) => {
    const callHandlers = () => deliver(packet, port, address, isOwn)
    const room = this.#findRoom(packet)
    const isSender = each => each.arrivals.has(room) && each.signingKey?.equals(packet.usr2)
    const claimants = isOwn ? [] : [...this.#present.values()].filter(isSender)
    const sender = claimants.find(each => each.signs) ?? claimants[0]
    if (!sender || isDisowned(sender, packet)) return callHandlers()
    packet.streamFrom = sender.peerId
    return sender.arrivals.get(room).deliver(callHandlers)
  }

  /** @type {Wrapper} */
  noteJoin = (join, ...room) => {
    this.#joinedMs = steadyMs()
    return join(...room)
  }

  /** @type {(packet: Decoded, entry: Entry | undefined) => void} */
  read(packet, entry) {
    if (packet.type === INTRO && entry) this.#readIntroduction(packet, entry)
    const author = findAuthor(packet)
    this.#vanished.delete(author)
    const presence = this.#present.get(author)
    if (!presence) return
    presence.silentTicks = 0
    presence.wasHeard = true
    presence.isDirect = packet.type === PING || packet.type === PONG
  }

  /**
   * An introduction follows the join of either end, and only the member's join shows that it lives.
   * A symmetric NAT shows each entry another endpoint.
   * @type {(packet: Decoded, entry: Entry) => void}
   */
  #readIntroduction(packet, entry) {
    const presence = this.#present.get(packet.message?.requesterPeerId)
    const arrival = presence?.arrivals.get(this.#findRoom(packet))
    if (!arrival) return
    const followsLookup = steadyMs() < this.#lookedUpMs.get(presence) + OWN_JOIN_MS
    if (followsLookup) return
    const { address, port } = packet.message
    const earlier = arrival.introductions.get(entry)
    arrival.introductions.set(entry, { address, port, atMs: steadyMs() })
    const gapMs = steadyMs() - earlier?.atMs
    const mayBeOurs = steadyMs() < this.#joinedMs + OWN_JOIN_MS
    if (!presence.itsId && earlier && !findAt([earlier], { address, port })) {
      this.#remove(presence)
    } else if (!presence.itsId || !mayBeOurs) {
      presence.silentTicks = 0
    } else if (gapMs < REPEATED_JOIN_MS) {
      presence.silentTicks = Math.min(presence.silentTicks, Math.floor(gapMs / TICK_MS))
    }
  }

  /** @param {string | undefined} peerId its next introduction is no sign of life */
  noteLookup(peerId) {
    const presence = this.#present.get(peerId)
    if (presence?.itsId) this.#lookedUpMs.set(presence, steadyMs())
  }

  /** @returns {string[]} peer IDs */
  listPresent() {
    return [...this.#present.keys()]
  }

  /** @type {(room: string) => string[]} the peer IDs in a room, whose ID is in base64 */
  listMet(room) {
    const bus = this.#peer.subclusters.get(room)
    return this.listPresent().filter(peerId => this.#present.get(peerId).arrivals.has(bus))
  }

  /** @type {(peerId: string, silentTicks: number) => void} as a roster or a beat tells it */
  noteAlive(peerId, silentTicks) {
    const presence = this.#present.get(peerId)
    if (!presence || silentTicks > presence.silentTicks) return
    presence.silentTicks = silentTicks
    presence.isDirect = true // the next sign comes as soon as a heartbeat would
  }

  /** @type {(peerId: string, isListed: boolean) => void} whether any roster has the member */
  noteListing(peerId, isListed) {
    const presence = this.#present.get(peerId)
    if (presence) presence.isUnlisted = !isListed
  }

  /** Runs once a tick. Without a server, a member's silence means nothing. */
  check() {
    if (this.#peer.listenerCount('#error') > 0) this.#direct.tellLosses()
    const server = findLive(this.#core, this.#entries)
    for (const presence of this.#present.values()) {
      for (const room of presence.arrivals.keys()) this.#checkArrival(presence, room)
      if (presence.isUnlisted && !presence.wasHeard) this.#direct.noteAbsent(presence.peerId)
      presence.silentTicks = server ? presence.silentTicks + 1 : 0
      this.#checkSilence(presence, server)
    }
  }

  /** @type {(presence: Presence, room: Bus) => void} */
  #checkArrival({ peerId, itsId, arrivals }, room) {
    const arrival = arrivals.get(room)
    arrival.tick(Boolean(itsId))
    if (arrival.needsHello) this.#sayHello(room, peerId, { asks: true })
    if (!arrival.isMistaken) return
    arrivals.delete(room)
    room.peers.delete(peerId)
  }

  /** @type {(presence: Presence, server: Entry) => void} */
  #checkSilence(presence, server) {
    const { peerId, itsId, silentTicks, arrivals } = presence
    const [room] = arrivals.keys()
    const overdueTicks = silentTicks - allowedTicks(presence)
    const isDue = overdueTicks >= 0 && overdueTicks % QUESTION_EVERY_TICKS === 0
    if (itsId && room && isDue) this.#sayHello(room, peerId, { asks: true, relay: server })
    if (overdueTicks < RESPONSE_TICKS) return
    const isOurFault = Date.now() - server.lastUpdate > RESPONSE_TICKS * TICK_MS
    if (isOurFault) presence.silentTicks = 0
    else this.#remove(presence)
  }
}

/** @type {(presence: Presence | undefined, packet: Decoded) => boolean} */
function isDisowned(presence, packet) {
  return Boolean(presence?.signs) && !packet.verified
}

/** @type {(presence: Presence, packet: Decoded, isVerified: boolean) => void} */
function noteSigner(presence, { usr2 }, isVerified) {
  if (presence.signs && !isVerified) return
  presence.signingKey = usr2
  presence.signs = Boolean(isVerified)
}

/** @type {(presence: Presence) => number} for how long the member may be silent */
function allowedTicks({ itsId, isDirect, arrivals }) {
  const sizes = [...arrivals.keys()].map(room => room.peers.size)
  const members = isDirect && itsId ? 0 : Math.min(REMEMBERED_MEMBERS, ...sizes)
  if (itsId) return Math.max(ABSENT_TICKS, members * ABSENT_TICKS_PER_MEMBER)
  return Math.max(UNASKED_TICKS, members * UNASKED_TICKS_PER_MEMBER)
}

/**
 * A server also writes connection pongs and joins in a member's name, which prove nothing.
 * @type {(packet: Decoded) => string | undefined} the ID of the peer that has just sent it
 */
function findAuthor({ type, message, hops, usr4 }) {
  if (type === STREAM) return usr4.toString('hex')
  if (type === PONG && !message.isConnection) return message.responderPeerId
  const isRealJoin = type === JOIN && (hops < ECHO_HOPS || message?.rendezvousPort)
  return type === PING || isRealJoin ? message?.requesterPeerId : undefined
}
