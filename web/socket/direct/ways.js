// Knows the ways to each member, for its channel: the relays, and the direct path that it has had.
//
// The peer forgets a member's own endpoint as soon as a server relays one of its messages. It also
// never punches towards a member that it lists, although NATs close a path that is not used.

import { NAT } from 'socket:network'
import { REMEMBERED_MEMBERS, findAt, setNewest, steadyMs } from '../base/base.js'
import { findLive, isLost } from '../servers/servers.js'

const FURTHER_PUNCHES = 2 // for each direct path that is lost
const QUIET_PATH_MS = 1000
const PING_EVERY_MS = 2000 // for all stalled channels together

export class Ways {
  #core
  /** @type {Entry[]} */
  #entries
  #relays
  #partners
  /** @type {Map<string, Way>} by peer ID */
  #direct = new Map()
  /** @type {Map<string, number>} by peer ID, since its direct path last worked */
  #punches = new Map()
  #pingedMs = -Infinity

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
      checkOwnEndpoint: () => this.#checkOwnEndpoint(),
      listDetours: attempt => this.#listDetours(peerId, attempt),
      isDirectPathQuiet: () => this.#isDirectPathQuiet(peerId),
      findUnusedDirect: () => this.#findUnusedDirect(peerId),
      take: way => this.#partners.takePath(peerId, way)
    }
  }

  /** @type {(peerId: string, from: Endpoint) => void} of a packet that the member has written */
  noteSource(peerId, from) {
    if (this.#isRelay(peerId, from)) return
    const known = this.#direct.get(peerId)
    const way = known && findAt([known], from) ? known : { ...from, isDirect: true }
    way.socket = this.#partners.find(peerId)?.socket ?? way.socket
    setNewest(this.#direct, peerId, way, REMEMBERED_MEMBERS)
    if (this.#isInUse(peerId, way)) this.#punches.delete(peerId)
  }

  /**
   * Punches if the pair has lost its direct path. Both ends get the same introduction.
   * @type {(introduction: Decoded, introduce: () => unknown) => unknown}
   */
  punchAgain(introduction, introduce) {
    const { requesterPeerId: peerId, natType } = introduction.message
    const canPunch = NAT.connectionStrategy(this.#core.natType, natType) !== NAT.STRATEGY_PROXY
    const mayRetry = this.#direct.has(peerId) && (this.#punches.get(peerId) ?? 0) < FURTHER_PUNCHES
    const isTrying = this.#core.gate.has(`CONN${peerId}`)
    const isDue = canPunch && mayRetry && !isTrying && this.#findRelayed(peerId)
    return isDue ? this.punchNow(introduction, introduce) : introduce()
  }

  /**
   * Lets the peer act on an introduction, although it lists the member or has lately got another.
   * @type {(introduction: Decoded, introduce: () => unknown) => unknown}
   */
  punchNow({ message }, introduce) {
    const { requesterPeerId: peerId, address, port } = message
    const { gate } = this.#core
    setNewest(this.#punches, peerId, (this.#punches.get(peerId) ?? 0) + 1, REMEMBERED_MEMBERS)
    gate.delete(peerId + address + port)
    gate.delete(`CONN${peerId}`)
    Object.assign(this.#core, { bdpCache: [] }) // it would guess the same ports as last time
    const partner = this.#findRelayed(peerId)
    if (partner) partner.connected = false
    const attempt = introduce()
    if (partner) partner.connected = true
    return attempt
  }

  /** @type {(peerId: string) => Partner | undefined} if the peer lists the member with a relay */
  #findRelayed(peerId) {
    const partner = this.#core.getPeer(peerId)
    return partner && this.#isRelay(peerId, partner.proxy ?? partner) ? partner : undefined
  }

  /** @type {(peerId: string, at: Endpoint) => void} the peer has connected to the member there */
  noteConnection(peerId, at) {
    const partner = this.#partners.find(peerId)
    // The peer takes the relay after 2 s, and keeps it even if its first punch then succeeds.
    const isLatePunch = partner?.proxy && !this.#direct.has(peerId)
    const isPunch = isLatePunch || this.#punches.has(peerId)
    if (!isPunch || this.#isRelay(peerId, at)) return
    const way = { ...at, isDirect: true, socket: partner?.socket }
    setNewest(this.#direct, peerId, way, REMEMBERED_MEMBERS) // the channel probes a new way soon
  }

  /** @type {(peerId: string, data: Uint8Array, to?: Endpoint) => void} by default on its path */
  send(peerId, data, to) {
    const way = to ?? this.#partners.checkPath(peerId)
    if (!way) return
    const direct = this.#direct.get(peerId)
    const socket = direct && findAt([direct], way) ? direct.socket : undefined
    this.#core.send(data, way.port, way.address, socket)
  }

  /** @type {(peerId: string) => boolean} whether its current path has no relay */
  isDirect(peerId) {
    const partner = this.#partners.find(peerId)
    return Boolean(partner) && !this.#isRelay(peerId, partner.proxy ?? partner)
  }

  /**
   * A move stalls a channel, and a server's pong reveals it (moves.js). That file pings only after
   * an emit, which may be long past amid a file.
   */
  #checkOwnEndpoint() {
    if (steadyMs() - this.#pingedMs < PING_EVERY_MS) return
    this.#pingedMs = steadyMs()
    findLive(this.#core, this.#entries)?.ping(this.#core)
  }

  /** @type {(peerId: string) => boolean} whether we use it, and nothing has come on it lately */
  #isDirectPathQuiet(peerId) {
    const partner = this.#partners.find(peerId)
    const way = partner?.proxy ?? partner
    if (!way || this.#partners.measureSilenceMs(way) < QUIET_PATH_MS) return false
    return !this.#isRelay(peerId, way)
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

  /** @type {(at: Endpoint) => boolean} */
  isServer(at) {
    if (this.#relays.findLinked(at) || this.#entries.some(each => each.hasBeenAt(at))) return true
    /** @type {Partner} */
    const listed = findAt(this.#core.peers, at)
    return Boolean(listed?.indexed) // by addIndexedPeer()
  }

  /** @type {(peerId: string, at: Endpoint) => boolean} a server or another member */
  #isRelay(peerId, at) {
    if (this.isServer(at)) return true
    /** @type {Partner} */
    const listed = findAt(this.#core.peers, at)
    return Boolean(listed) && listed.peerId !== peerId
  }

  /** @type {(peerId: string, way: Way) => boolean} */
  #isInUse(peerId, way) {
    const partner = this.#partners.find(peerId)
    return Boolean(partner && findAt([partner.proxy ?? partner], way))
  }
}
