// Knows the ways to each member, for its channel: the relays, and the direct path that it has had.
//
// The peer forgets a member's own endpoint as soon as a server relays one of its messages.

import { REMEMBERED_MEMBERS, findAt, setNewest } from './base.js'
import { findLive, isLost } from './servers.js'

export class Ways {
  #core
  /** @type {Entry[]} */
  #entries
  #relays
  #partners
  /** @type {Map<string, Way>} by peer ID */
  #direct = new Map()

  /** @param {{core: Core, entries: Entry[], relays: Relays, partners: Partners}} parts */
  constructor({ core, entries, relays, partners }) {
    this.#core = core
    this.#entries = entries
    this.#relays = relays
    this.#partners = partners
  }

  /** @type {(peerId: string) => Paths} */
  bindTo(peerId) {
    return {
      listDetours: attempt => this.#listDetours(peerId, attempt),
      findUnusedDirect: () => this.#findUnusedDirect(peerId),
      take: way => this.#partners.takePath(peerId, way)
    }
  }

  /** @type {(peerId: string, from: Endpoint) => void} of a packet that the member has written */
  noteSource(peerId, from) {
    /** @type {Partner} */
    const listed = findAt(this.#core.peers, from)
    const isRelay =
      this.#relays.findLinked(from) || this.#entries.some(each => each.hasBeenAt(from))
    if (isRelay || (listed && listed.peerId !== peerId)) return
    const known = this.#direct.get(peerId)
    const way = known && findAt([known], from) ? known : { ...from, isDirect: true }
    way.socket = this.#partners.find(peerId)?.socket ?? way.socket
    setNewest(this.#direct, peerId, way, REMEMBERED_MEMBERS)
  }

  /** @type {(peerId: string, data: Uint8Array, to?: Endpoint) => void} by default on its path */
  send(peerId, data, to) {
    const way = to ?? this.#partners.checkPath(peerId)
    if (!way) return
    const direct = this.#direct.get(peerId)
    const socket = direct && findAt([direct], way) ? direct.socket : undefined
    this.#core.send(data, way.port, way.address, socket)
  }

  /** @type {(peerId: string) => Way | undefined} */
  #findUnusedDirect(peerId) {
    const direct = this.#direct.get(peerId)
    return direct && !this.#isInUse(peerId, direct) ? direct : undefined
  }

  /**
   * Returns the most promising relay, and each other one in turn.
   * @type {(peerId: string, attempt: number) => Way[]}
   */
  #listDetours(peerId, attempt) {
    const live = findLive(this.#core, this.#entries)
    const best = live && this.#relays.choose(peerId, live)
    const entries = this.#entries.filter(entry => !isLost(this.#core, entry))
    const others = [...this.#relays.listLinked(), ...entries].filter(each => each !== best)
    const ways = [this.#direct.get(peerId), best, others[attempt % others.length]]
    return ways.filter(way => way && !this.#isInUse(peerId, way))
  }

  /** @type {(peerId: string, way: Way) => boolean} */
  #isInUse(peerId, way) {
    const partner = this.#partners.find(peerId)
    return Boolean(partner && findAt([partner.proxy ?? partner], way))
  }
}
