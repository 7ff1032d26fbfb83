// Keeps a working path to each member, and accepts its direct messages.

import { REMEMBERED_MEMBERS, TICK_MS, findAt, setNewest } from '../base/base.js'
import { checkMessageSize } from '../messages/sent.js'
import { findLive, isLost, isMemberOfRoom } from '../servers/servers.js'

const DEAD_PATH_HEARTBEATS = 2 // one lost heartbeat must not cost a member its path

// It marks the fields of an event. 0.5.4 would send each member a direct copy, and encrypt the
// event once more for each.
export const IS_EVENT = Symbol('event')

export class Partners {
  #core
  /** @type {Entry[]} */
  #entries
  #relays
  #probe
  #known = new Map() // by peer ID, in the order of their last `#join`
  #elsewhere = new WeakSet() // their last message has not come on their path
  #heardMs = new WeakMap() // by item of `core.peers`

  /**
   * @param {Core} core
   * @param {Entry[]} entries
   * @param {Relays} relays
   * @param {(entry: Entry) => unknown} probe
   */
  constructor(core, entries, relays, probe) {
    this.#core = core
    this.#entries = entries
    this.#relays = relays
    this.#probe = probe
  }

  /** @param {Partner} partner one that has fired `#join` */
  add(partner) {
    if (!partner?.write) return
    // In 0.5.4, a member object keeps the partner of its first `#join`.
    const value = (sharedKey, fields) =>
      fields[IS_EVENT] ? [] : this.#write(this.find(partner.peerId) ?? partner, [sharedKey, fields])
    if (!Object.hasOwn(partner, 'write')) Object.defineProperty(partner, 'write', { value })
    setNewest(this.#known, partner.peerId, partner, REMEMBERED_MEMBERS)
  }

  /** @type {(peerId: string) => Partner | undefined} the one of its last `#join` */
  find(peerId) {
    return this.#known.get(peerId)
  }

  /**
   * A broken path gives way to the preferred entry, and so does a bad relay. Any relay gives way if
   * only another one knows both ends.
   * @type {(partner: Partner, state: {isBroken: boolean}) => void}
   */
  updatePath(partner, { isBroken }) {
    const live = findLive(this.#core, this.#entries)
    const relay = isBroken && live ? live : this.#findRelay(partner, live)
    if (!relay) return
    const chosen = this.#relays.choose(partner.peerId, relay)
    if (isBroken || !findAt([partner.proxy ?? partner], chosen)) partner.proxy = chosen
  }

  /** @type {(peerId: string, way: Way) => void} one that a probe of its channel has shown to work */
  takePath(peerId, way) {
    const partner = this.find(peerId)
    if (!partner) return
    const { address, port, socket, isDirect } = way
    if (isDirect) Object.assign(partner, { address, port, socket, lastUpdate: Date.now() })
    partner.proxy = isDirect ? null : way
  }

  /** @type {(peerId: string) => Endpoint | undefined} where a packet for the member must go now */
  checkPath(peerId) {
    const partner = this.find(peerId)
    if (partner) this.#prepare(partner)
    return partner?.proxy ?? partner
  }

  /**
   * A partner keeps its relay for ever, as its `proxy` or as its own endpoint. That relay may be lost
   * or have moved, or it is a member that has introduced the two and may not reach both.
   * @type {(partner: Partner, live: Entry | undefined) => Partner | undefined} none on a direct path
   */
  #findRelay(partner, live) {
    const way = partner.proxy ?? partner
    const entry = findAt(this.#entries, way) ?? this.#entries.find(each => each.hasBeenAt(way))
    const server = entry ?? this.#relays.findLinked(way)
    if (!server && way.peerId === partner.peerId) return undefined
    const isMember = !server && isMemberOfRoom(way)
    if (live && (isMember || isLost(this.#core, server ?? way))) return live
    return server ?? way
  }

  /** @type {(partner: Partner, message: [Uint8Array, any]) => Promise<Decoded[]>} */
  #write(partner, [sharedKey, fields]) {
    checkMessageSize(fields.message.length)
    this.#prepare(partner)
    return Object.getPrototypeOf(partner).write.call(partner, sharedKey, fields)
  }

  /**
   * This precedes each message, because 0.5.4 also sends to partners that it has removed.
   * @param {Partner} partner
   */
  #prepare(partner) {
    // A partner that is only silent may have fallen asleep.
    const hasMoved = this.#isOverdue(partner.lastUpdate) && this.#elsewhere.has(partner)
    this.updatePath(partner, { isBroken: hasMoved && !partner.proxy })
    const entry = findAt(this.#entries, partner.proxy ?? partner)
    if (entry && Date.now() - entry.lastUpdate > TICK_MS) this.#probe(entry)
  }

  /**
   * The partner keeps its path, on which it may return after a sleep.
   * @type {(relay: Entry, partner: Partner, message: unknown[]) => Promise<Decoded[]>}
   */
  writeThrough(relay, partner, message) {
    const detour = { ...partner, proxy: this.#relays.choose(partner.peerId, relay) }
    return Object.getPrototypeOf(partner).write.apply(detour, message)
  }

  /** @param {number} heardMs */
  #isOverdue(heardMs) {
    return Date.now() - heardMs > DEAD_PATH_HEARTBEATS * this.#core.config.keepalive
  }

  /**
   * rc.8 drops our messages to a member that it has removed. Its path has probably died.
   * @type {Wrapper}
   */
  streamToRemoved = async (stream, peerId, sharedKey, fields) => {
    const copy = { ...fields } // write() encrypts in place, once for each receiver
    const removed = !this.#core.getPeer(peerId) && this.#known.get(peerId)
    if (!removed) return stream(peerId, sharedKey, copy)
    this.updatePath(removed, { isBroken: true })
    return removed.write(sharedKey, copy)
  }

  /**
   * The peer drops the messages of a member that it has removed, often a live one. Anybody can
   * forge a message, so only a known member is listed again, and only with the path that it had.
   * @type {(message: Decoded, from: Endpoint) => void}
   */
  readMessage(message, from) {
    const partner = this.#known.get(message.usr4.toString('hex'))
    if (!partner) return
    if (!this.#core.getPeer(partner.peerId)) this.#core.peers.push(partner)
    if (findAt([partner], from)) this.#elsewhere.delete(partner)
    else this.#elsewhere.add(partner)
  }

  /** @param {Endpoint} from the source of any packet */
  noteHeard(from) {
    const sender = findAt(this.#core.peers, from)
    if (sender) this.#heardMs.set(sender, Date.now())
  }

  /** @type {(at: Endpoint) => number} since its last packet */
  measureSilenceMs(at) {
    const heardMs = this.#heardMs.get(findAt(this.#core.peers, at)) ?? -Infinity
    return Math.abs(Date.now() - heardMs) // the clock may have been set back
  }

  /**
   * rc.8 takes a member's join for a sign of life, even if a server has passed it on. It would keep
   * a dead direct path for ever, because it ignores introductions to a listed member.
   * @param {Decoded} join
   */
  async expireDeadPath(join) {
    const partner = this.#core.getPeer(join.message?.requesterPeerId)
    const isDirect =
      partner?.write && findAt(this.#core.peers, partner.proxy ?? partner) === partner
    if (!isDirect) return
    await Promise.resolve() // the peer handles the join first
    const heardMs = this.#heardMs.get(partner)
    if (this.#isOverdue(heardMs)) partner.lastUpdate = heardMs
  }
}

/**
 * A heartbeat removes each expired partner by its index, but each removal shifts the later ones.
 * So the second removal would hit a live partner. At the end of the list, it hits none.
 * @type {(core: Core) => Wrapper}
 */
export function sortExpiredLast(core) {
  const isExpired = each => !each.indexed && each.lastUpdate + core.config.keepalive < Date.now()
  return onInterval => {
    onInterval?.() // from the program's options
    core.peers.sort((a, b) => Number(isExpired(a)) - Number(isExpired(b)))
  }
}
