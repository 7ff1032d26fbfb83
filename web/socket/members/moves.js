// Keeps a conversation going when the device changes its network, or its NAT picks new ports.
//
// 1. A conversation falls silent, so we ping a server. Each pong shows our endpoint.
// 2. A pong shows a new endpoint, so we send a challenge of this part.
// 3. The echo shows the same new endpoint. We join again, and reach all partners through the relay.
// 4. At a new address, we also discover the NAT type again.
//
// Only step 3 changes anything, and its pong never leads back to step 2. So a forged pong costs at
// most a ping a tick, and a NAT with a new port for each datagram causes no move at all.

import { Packet } from 'socket:network'
import { STREAM, isOnline, steadyMs, waitOneTick } from '../base/base.js'
import { HAS_PATH_CHECK } from '../direct/direct.js'
import { isProbeOrReceipt } from '../direct/stamps.js'
import { discoverAgain } from '../servers/discovery.js'
import { makeChallenge } from '../servers/entry.js'
import { isHello } from './hellos.js'
import { findLive } from '../servers/servers.js'

const QUIET_TICKS = 2 // a sender pings after this long without a sign that it can be reached
const STEADY_GAP_TICKS = 4 // a conversation is steady if its last two gaps were no longer
const OVERDUE_PINGS = [1, 4, 7] // a listener pings so many ticks after a steady message was due
const ACTIVE_TICKS = 60 // after a message in either direction
const NUDGES = 3 // one a tick, because a restarted server first needs the joins of both ends

export class Moves {
  #core
  #entries
  #relays
  #partners
  #conversation = new Conversation()
  #endpoints
  #lastMessages = new WeakMap() // the last direct message of each partner
  #echoedMs = new Map() // by entry

  /**
   * @param {Core} core
   * @param {Entry[]} entries
   * @param {Relays} relays
   * @param {Partners} partners
   */
  constructor(core, entries, relays, partners) {
    this.#core = core
    this.#entries = entries
    this.#relays = relays
    this.#partners = partners
    this.#endpoints = new Endpoints(core, this.#conversation, endpoint => this.#moveTo(endpoint))
  }

  /** Runs once a tick, and pings a server when a conversation has fallen silent. */
  check() {
    this.#endpoints.mayChallenge = true
    this.#conversation.tick()
    if (!this.#conversation.needsPing || !isOnline()) return
    this.#conversation.notePing()
    findLive(this.#core, this.#entries)?.ping(this.#core)
  }

  /** @type {Wrapper} */
  noteSent = (split, type, message, fields) => {
    if (fields[HAS_PATH_CHECK])
      this.#conversation.noteActivity() // a stall causes the ping
    else if (!isHello(fields)) this.#conversation.noteSent()
    return split(type, message, fields)
  }

  /** An event of one of our rooms has arrived. */
  noteEvent() {
    this.#conversation.noteReceived()
  }

  /** @param {Decoded} message a direct one */
  readMessage(message) {
    if (isHello(message) || isProbeOrReceipt(message)) return
    const sender = this.#core.getPeer(message.usr4.toString('hex'))
    const namesRoom = message.index <= 0 // the further parts of a channel do not
    if (sender && namesRoom) this.#lastMessages.set(sender, message)
    this.#conversation.noteReceived()
  }

  /** @type {(entry: Entry, pong: Decoded) => void} */
  readPong(entry, pong) {
    this.#endpoints.readPong(entry, pong)
    if (!entry.isEchoedIn(pong)) return
    // A server connects a pair through its relay only if it has the joins of both.
    const hasRestarted = pong.message.uptime < steadyMs() - this.#echoedMs.get(entry)
    if (hasRestarted) entry.verdict.needsJoin = true
    this.#echoedMs.set(entry, steadyMs())
  }

  /** @param {Endpoint} endpoint our new one */
  #moveTo({ address, port }) {
    if (address !== this.#core.address) discoverAgain(this.#core)
    Object.assign(this.#core, { address, port })
    for (const entry of this.#entries) entry.verdict.needsJoin = true
    // A linked server that lists our old endpoint would not pass our joins on to its members.
    for (const server of this.#relays.listLinked()) {
      const message = { natType: this.#core.natType, isConnection: true }
      this.#core.ping(server, false, { message })
    }
    this.#relays.forgetSigns()
    this.#useRelay()
  }

  /**
   * No partner's NAT is open for our new endpoint. A partner turns to the relay when the server
   * relays a packet of ours, so each one that has been sending gets a nudge.
   */
  async #useRelay() {
    const core = this.#core
    const relay = findLive(core, this.#entries)
    if (!relay) return
    const cutOff = core.peers.filter(other => !other.indexed && !other.proxy?.indexed)
    for (const partner of cutOff) this.#partners.updatePath(partner, { isBroken: true })
    const messages = cutOff.map(partner => this.#lastMessages.get(partner)).filter(Boolean)
    const nudges = await Promise.all(messages.map(encodeNudge))
    for (let round = 0; round < NUDGES; round++) {
      await waitOneTick(core)
      if (core.closing) return
      for (const data of nudges) core.send(data, relay.port, relay.address)
    }
  }
}

/** Decides when a silence is worth a ping. That is at most once for each message. */
class Conversation {
  #hasSent = false // since the last message or ping
  #quietTicks = 0 // since then
  #silentTicks = Infinity // since the last received message
  #idleTicks = Infinity // since the last message in either direction
  #gapTicks = [Infinity, Infinity] // between the last three received messages

  get isActive() {
    return this.#idleTicks < ACTIVE_TICKS
  }

  get needsPing() {
    const paceTicks = Math.max(...this.#gapTicks)
    const isOverdue =
      paceTicks <= STEADY_GAP_TICKS && OVERDUE_PINGS.includes(this.#silentTicks - paceTicks)
    return (this.#hasSent || isOverdue) && this.#quietTicks >= QUIET_TICKS
  }

  tick() {
    this.#quietTicks += 1
    this.#silentTicks += 1
    this.#idleTicks += 1
  }

  noteSent() {
    this.#hasSent = true
    this.noteActivity()
  }

  noteActivity() {
    this.#idleTicks = 0
  }

  noteReceived() {
    const isOfBurst = this.#silentTicks === 0
    if (!isOfBurst) this.#gapTicks = [this.#gapTicks[1], this.#silentTicks]
    this.#silentTicks = this.#idleTicks = 0
    this.notePing()
  }

  notePing() {
    this.#hasSent = false
    this.#quietTicks = 0
  }
}

/** Our endpoint as each entry sees it. A symmetric NAT shows each entry another one. */
class Endpoints {
  mayChallenge = true
  #core
  #conversation
  #onMove
  #known = new Map() // by entry
  #suspected
  #challenge = makeChallenge()

  /**
   * @param {Core} core
   * @param {Conversation} conversation
   * @param {(endpoint: Endpoint) => void} onMove
   */
  constructor(core, conversation, onMove) {
    this.#core = core
    this.#conversation = conversation
    this.#onMove = onMove
  }

  /** @type {(entry: Entry, pong: Decoded) => void} */
  readPong(entry, pong) {
    const { address, port, reflectionId } = pong.message
    const seen = { address, port }
    if (!address || !this.#core.natType) return
    if (!this.#known.has(entry) && entry.isEchoedIn(pong)) this.#known.set(entry, seen)
    const known = this.#known.get(entry)
    if (!known || isSame(seen, known)) return

    if (reflectionId === this.#challenge) {
      if (!isSame(seen, this.#suspected)) return
      this.#known = new Map([[entry, seen]]) // the pings that follow our joins teach the others
      this.#onMove(seen)
      return
    }
    // Some NATs pick a new port for each heartbeat. An idle program leaves that to the server.
    const matters = address !== known.address || this.#conversation.isActive
    if (!matters || !this.mayChallenge) return
    this.mayChallenge = false
    this.#suspected = seen
    this.#core.ping(entry, false, { message: { reflectionId: this.#challenge } })
  }
}

/** @type {(one: Endpoint, other: Endpoint) => boolean} */
function isSame(one, other) {
  return one.address === other.address && one.port === other.port
}

/**
 * A nudge is a reply that no application sees: a fragment of a message that has no head.
 * @type {(message: Decoded) => Promise<Uint8Array>}
 */
function encodeNudge({ clusterId, subclusterId, usr3, usr4 }) {
  const fields = { clusterId, subclusterId, usr3: usr4, usr4: usr3, index: 1, message: usr3 }
  return Packet.encode(new Packet({ type: STREAM, ...fields }))
}
