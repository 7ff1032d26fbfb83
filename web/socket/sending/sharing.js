// Gives the members the events that the outbox holds back, while no server responds.
//
// A silent server may mean that our own line is down. An event that we sent now could then be the
// first to get through, and overtake the earlier ones. So we ping some members too. If one responds
// and no server does, the members get all waiting events in order, and each new one at once, until
// a server responds again. A bulky event goes at a fixed pace of 40 KB a second.

import { Packet } from 'socket:network'
import { TICK_MS, findAt, steadyMs } from '../base/base.js'
import { makeChallenge } from '../servers/entry.js'

const ASKED_MEMBERS = 3
const SERVERS_TURN_MS = 700 // after a member's response
// Nothing tells us what the members get, so bulky events leave at a pace that most lines can bear.
const SHARED_FRAGMENTS = 4
const SHARING_PAUSE_MS = 100

export class Sharing {
  #core
  #entries
  #outbox
  #challenge = makeChallenge()
  #askedMs = -Infinity
  #serverHeardMs = -Infinity
  #hasOnlyMembers = false
  #isPausing = false

  /**
   * @param {Core} core
   * @param {Entry[]} entries
   * @param {Outbox} outbox
   */
  constructor(core, entries, outbox) {
    this.#core = core
    this.#entries = entries
    this.#outbox = outbox
  }

  /** A server that admits us has responded. */
  noteServer() {
    this.#serverHeardMs = steadyMs()
    this.#hasOnlyMembers = false
  }

  /**
   * Packets are owed, and no upload is running.
   * @returns {boolean} whether we have asked members, so that the servers must be asked too
   */
  wake() {
    if (this.#hasOnlyMembers) this.#share()
    if (this.#hasOnlyMembers || steadyMs() < this.#askedMs + TICK_MS / 2) return false
    const [packet] = this.#listEvents().find(each => each.isHeld)?.unshared ?? []
    const members = packet ? this.#chooseMembers(packet).slice(0, ASKED_MEMBERS) : []
    for (const each of members) {
      this.#core.ping(each, false, { message: { reflectionId: this.#challenge } })
      this.#askedMs = steadyMs()
    }
    return members.length > 0
  }

  /** @param {Decoded} pong one that no server has sent */
  readPong(pong) {
    if (pong.message.reflectionId !== this.#challenge) return
    const askedMs = this.#askedMs
    this.#core._setTimeout(() => {
      this.#hasOnlyMembers = this.#serverHeardMs < askedMs
      this.#share()
    }, SERVERS_TURN_MS)
  }

  #listEvents() {
    return this.#outbox.list().filter(each => !each.isCarried && each.unshared.size > 0)
  }

  /** @type {(packet: WaitingPacket) => Partner[]} rc.8 lists a relayed member at its relay */
  #chooseMembers({ data }) {
    const direct = this.#core.peers.filter(each => !each.indexed && !findAt(this.#entries, each))
    const packet = Object.assign(Packet.decode(data), { hops: 0 })
    return this.#core.getPeers(packet, direct, [])
  }

  #share() {
    if (!this.#hasOnlyMembers || this.#core.closing) return
    const events = this.#listEvents()
    for (const each of events) if (!each.isBulky) this.#shareSome(each, Infinity)
    const bulky = events.find(each => each.isBulky)
    if (!bulky || this.#isPausing || !this.#shareSome(bulky, SHARED_FRAGMENTS)) return
    this.#isPausing = true
    this.#core._setTimeout(() => {
      this.#isPausing = false
      this.#share()
    }, SHARING_PAUSE_MS)
  }

  /** @type {(event: WaitingEvent, count: number) => boolean} false if no member is there */
  #shareSome({ unshared }, count) {
    let shared = 0
    for (const packet of unshared) {
      const members = this.#chooseMembers(packet)
      if (members.length === 0) return false
      for (const { port, address } of members) this.#core.send(packet.data, port, address)
      unshared.delete(packet)
      if (++shared === count) break
    }
    return true
  }
}
