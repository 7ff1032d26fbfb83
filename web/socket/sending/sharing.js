// Gives the members the events that the outbox holds back, while no server responds.
//
// A silent server may mean that our own line is down. An event that we sent now could then be the
// first to get through, and overtake the earlier ones. So we ping some members too. If one responds
// and no server does, the members get all waiting events in order, and each new one at once, until
// a server responds again. Nothing tells us what they get, so bulky events leave at the rate that
// the budget has.

import { Packet } from 'socket:network'
import { TICK_MS, findAt, steadyMs } from '../base/base.js'
import { makeChallenge } from '../servers/entry.js'

const ASKED_MEMBERS = 3
const SERVERS_TURN_MS = 700 // after a member's response

export class Sharing {
  #core
  #entries
  #outbox
  #challenge = makeChallenge()
  #askedMs = -Infinity
  #serverHeardMs = -Infinity
  #hasOnlyMembers = false
  #flow

  /**
   * @param {Core} core
   * @param {Entry[]} entries
   * @param {{outbox: Outbox, budget: Budget}} parts
   */
  constructor(core, entries, { outbox, budget }) {
    this.#core = core
    this.#entries = entries
    this.#outbox = outbox
    this.#flow = budget.openFlow({
      isReady: () => Boolean(this.#findBulky()),
      countBacklog: () => Infinity,
      sendNext: () => this.#shareNext(this.#findBulky())
    })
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
    for (const each of this.#listEvents()) {
      while (!each.isBulky && this.#canShare(each)) this.#shareNext(each)
    }
    this.#flow.wake()
  }

  /** @returns {WaitingEvent | undefined} the bulky event whose next packet can leave now */
  #findBulky() {
    if (!this.#hasOnlyMembers || this.#core.closing) return undefined
    const bulky = this.#listEvents().find(each => each.isBulky)
    return bulky && this.#canShare(bulky) ? bulky : undefined
  }

  /** @param {WaitingEvent} event */
  #canShare({ unshared: [packet] }) {
    return Boolean(packet) && this.#chooseMembers(packet).length > 0
  }

  /** @type {(event: WaitingEvent) => number} the bytes of all copies of its next packet */
  #shareNext({ unshared }) {
    const [packet] = unshared
    const members = this.#chooseMembers(packet)
    for (const { port, address } of members) this.#core.send(packet.data, port, address)
    unshared.delete(packet)
    return members.length * packet.data.length
  }
}
