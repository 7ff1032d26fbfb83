// Knows which servers can relay to each member. Each identity of a server relays only to its own
// peers, and a member's program may name other servers than ours.
//
// We remember LINKED_SERVERS identities that our program does not name. A forgotten one returns
// when a member's join names it.

import {
  INTRO,
  JOIN,
  REMEMBERED_MEMBERS,
  STREAM,
  endpointOf,
  findAt,
  setNewest,
  steadyMs
} from '../base/base.js'
import { isLost, isMemberOfRoom } from './servers.js'

const LINKED_SERVERS = 16
const SIGN_HEARTBEATS = 2 // a server takes only every second join

export class Relays {
  #core
  #entries
  #linked = new Map() // by endpoint: the servers that are no entries, but whose joins one passes on
  #signs = new Map() // by peer ID: when each server last named it, or relayed its message

  /**
   * @param {Core} core
   * @param {Entry[]} entries
   */
  constructor(core, entries) {
    this.#core = core
    this.#entries = entries
  }

  /** @type {(packet: Decoded, from: Endpoint) => void} */
  read(packet, from) {
    const entry = findAt(this.#entries, from)
    const linked = this.findLinked(from)
    if (linked) linked.lastUpdate = Date.now()
    if (entry && packet.type === JOIN) {
      this.#addLinked(packet.message ?? {})
      this.#admitSecondCopy(packet)
    }
    const server = entry ?? linked
    if (server && packet.type === INTRO) this.addSign(packet.message?.requesterPeerId, server)
    if (server && packet.type === STREAM) this.addSign(packet.usr4.toString('hex'), server)
  }

  /**
   * A member without a NAT also names itself as a rendezvous peer, but is no server.
   * @type {(at: Endpoint) => Partner | undefined}
   */
  findLinked(at) {
    const server = this.#linked.get(endpointOf(at))
    const listed = server && this.#core.getPeer(server.peerId)
    return listed && isMemberOfRoom(listed) ? undefined : server
  }

  /**
   * Returns the given relay, unless only another server is known to reach the member.
   * @type {(peerId: string, relay: Partner) => Partner}
   */
  choose(peerId, relay) {
    const known = [...this.#readSigns(peerId).keys()].filter(each => !isLost(this.#core, each))
    return known.includes(relay) ? relay : (known[0] ?? relay)
  }

  /** @returns {Partner[]} */
  listLinked() {
    return [...this.#linked.values()].filter(each => this.findLinked(each))
  }

  /** After a move, only the servers that we hear from again know our endpoint. */
  forgetSigns() {
    this.#signs.clear()
  }

  /** @param {string} peerId it has restarted, so the servers of its earlier signs may not know it */
  keepNewestSign(peerId) {
    const newestFirst = [...this.#readSigns(peerId)].sort(([, one], [, other]) => other - one)
    if (newestFirst.length > 1) this.#signs.set(peerId, new Map(newestFirst.slice(0, 1)))
  }

  /** @param {any} message from a relayed join; it names the joiner's server as the rendezvous */
  #addLinked({ rendezvousAddress: address, rendezvousPort: port, rendezvousPeerId: peerId }) {
    const isValid = typeof address === 'string' && Number.isInteger(port)
    if (!isValid || findAt(this.#entries, { address, port })) return
    const key = endpointOf({ address, port })
    const server = this.#linked.get(key) ?? { address, port, clusters: {}, lastUpdate: 0 }
    server.peerId = peerId
    setNewest(this.#linked, key, server, LINKED_SERVERS)
  }

  /**
   * The peer responds only to the first copy of a join, and a member's copy is faster than that of
   * the servers. The joiner's server must still get our response, or no server can relay to it.
   * @param {Decoded} join one that an entry has passed on
   */
  #admitSecondCopy({ packetId, message }) {
    const {
      requesterPeerId: peerId,
      rendezvousAddress: address,
      rendezvousPort: port
    } = message ?? {}
    const { gate } = this.#core
    const mayNeedRelay = this.#core.getPeer(peerId)?.proxy || gate.has(`CONN${peerId}`)
    if (!mayNeedRelay || this.#readSigns(peerId).size > 0) return
    if (this.findLinked({ address, port })) gate.delete(packetId.toString('hex'))
  }

  /** @type {(peerId: string, server: Partner) => void} */
  addSign(peerId, server) {
    const signs = this.#readSigns(peerId).set(server, steadyMs())
    setNewest(this.#signs, peerId, signs, REMEMBERED_MEMBERS)
  }

  /** @type {(peerId: string) => Map<Partner, number>} only the recent ones */
  #readSigns(peerId) {
    const sinceMs = steadyMs() - SIGN_HEARTBEATS * this.#core.config.keepalive
    return new Map([...(this.#signs.get(peerId) ?? [])].filter(([, atMs]) => atMs >= sinceMs))
  }
}
