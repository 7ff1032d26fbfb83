// Takes the fragments that we receive away from the peer, and hands it only whole messages.
//
// The peer keeps the fragments of an event in its cache. It searches the whole cache for each one,
// and evicts the head of a very large event before the rest is there. rc.8 also drops an unfinished
// direct message when another one begins. So both kinds wait in an Assembly instead.
//
// The saved state lists the fragments of unfinished events in `data`, after the cached packets.

import { Buffer } from 'socket:buffer'
import { Assembly, composeMessage, nameHead } from './assembly.js'
import { endpointOf, findAt, reportError } from '../base/base.js'
import { SHORT_ID_DIGITS, shortenId } from '../base/saved.js'

// Servers and members pass on so many fragments of an event unasked, and walks fetch the others.
// An event that has no more enters the cache when it is whole.
export const GOSSIPED_FRAGMENTS = 64
const EVENT_LIFETIME_MS = 8 * 86_400_000 // longer than a server keeps the first fragments
const MESSAGE_LIFETIME_MS = 600_000 // longer than a sender repeats a direct message

export class LargeEvents {
  #core
  #eviction
  #assembly = new Assembly(EVENT_LIFETIME_MS, event => this.#giveUp(event))
  /** @type {Set<Promise<void>>} */
  #deliveries = new Set()

  /**
   * @param {Core} core
   * @param {Eviction} eviction
   */
  constructor(core, eviction) {
    this.#core = core
    this.#eviction = eviction
    this.#restore()
  }

  /** Takes the unfinished events out of the cache of a saved state. */
  #restore() {
    const { data } = this.#core.cache
    const isFragment = each => each.index >= 0 && !each.srpUnread
    const fragments = [...data.values()].filter(each => isFragment(each) && !this.#isPast(each))
    for (const packet of fragments) if (this.#assembly.fits(packet)) this.#assembly.add(packet)
    for (const [id] of this.#listEntries()) data.delete(id)
  }

  /** @param {Decoded} packet whose event may have been delivered or given up */
  #isPast(packet) {
    return this.#eviction.hasDropped(nameHead(packet).slice(0, SHORT_ID_DIGITS))
  }

  /** @returns {[string, Decoded][]} as in the cache */
  #listEntries() {
    const packets = this.#assembly.list().flatMap(({ parts }) => [...parts.values()])
    return packets.map(each => [each.packetId.toString('hex'), each])
  }

  /** @type {Wrapper} */
  addToState = getState => {
    const state = getState()
    return { ...state, data: [...state.data, ...this.#listEntries()] }
  }

  /** @param {string} id a short one */
  has(id) {
    return this.#assembly.has(id)
  }

  /** @type {(room: RoomIds) => Unfinished[]} */
  listUnfinished({ subclusterId }) {
    return this.#assembly.list().filter(each => !Buffer.compare(each.subclusterId, subclusterId))
  }

  /** @returns {Promise<unknown>} resolves when the peer has got the events that are whole by now */
  awaitDeliveries() {
    return Promise.allSettled(this.#deliveries)
  }

  /** @type {Wrapper} */
  takeFragments = async (onPublish, packet, port, address, data) => {
    const core = this.#core
    if (!isReadableFragment(core, packet)) return onPublish(packet, port, address, data)
    const isCached = core.cache.data.has(packet.packetId.toString('hex'))
    if (isCached || this.has(shortenId(packet))) return
    // Without its ID, each walk would ask for the packet again.
    if (this.#isPast(packet) || !this.#assembly.fits(packet)) return this.#eviction.remember(packet)

    liftRateLimit(core, { address, port })
    const packets = this.#assembly.add(packet)
    if (packets) this.#retire(packets)
    this.#passOn(packet, { address, port })
    if (!packets) return
    const delivery = this.#deliver(packets, { address, port })
    this.#deliveries.add(delivery)
    await delivery.finally(() => this.#deliveries.delete(delivery))
  }

  /**
   * A server gives a large event to each member itself, so further copies would only fill the lines.
   * @type {(packet: Decoded, from: Endpoint) => void}
   */
  #passOn(packet, from) {
    const core = this.#core
    /** @type {Partner} */
    const sender = findAt(core.peers, from)
    const fragments = Math.max(this.#assembly.countFragments(packet) ?? 0, packet.index)
    const isServed = sender?.indexed && fragments > GOSSIPED_FRAGMENTS && packet.index > 0
    if (!isServed && packet.hops < core.maxHops) core.mcast(packet, [from])
  }

  /** @param {Decoded[]} packets of a whole event */
  #retire(packets) {
    if (packets.at(-1).index <= GOSSIPED_FRAGMENTS) {
      for (const packet of packets) this.#eviction.keep(packet)
    } else {
      // The head's ID stands for the whole event, so it must be forgotten last.
      for (const packet of [...packets].reverse()) this.#eviction.remember(packet)
    }
  }

  /** @type {(packets: Decoded[], from: Endpoint) => Promise<void>} */
  async #deliver(packets, { port, address }) {
    this.#core.onPacket(await composeMessage(this.#core, packets), port, address)
  }

  /** @param {Unfinished} event */
  #giveUp({ headId, parts }) {
    for (const packet of parts.values()) this.#eviction.remember(packet)
    this.#eviction.remember({ packetId: Buffer.from(headId, 'hex') })
    const text = 'too many large events are unfinished at once, so one of them is lost.'
    reportError(this.#core, text, { code: 'events_missed' })
  }

  /** Runs once a tick. */
  check() {
    this.#assembly.expire()
  }
}

export class LargeMessages {
  #core
  #assembly = new Assembly(MESSAGE_LIFETIME_MS, () => this.#reportLoss())

  /** @param {Core} core */
  constructor(core) {
    this.#core = core
  }

  /** @type {Wrapper} */
  takeFragments = async (onStream, packet, port, address, data) => {
    const core = this.#core
    const isForUs = packet.usr3.toString('hex') === core.peerId
    if (!isForUs || !isReadableFragment(core, packet)) return onStream(packet, port, address, data)
    const id = packet.packetId.toString('hex')
    if (core.gate.has(id) || !this.#assembly.fits(packet)) return
    core.gate.set(id, 1)
    liftRateLimit(core, { address, port })
    const packets = this.#assembly.add(packet)
    if (packets) await onStream(await composeMessage(core, packets), port, address, data)
  }

  #reportLoss() {
    const text = 'too many large direct messages are unfinished at once, so one of them is lost.'
    reportError(this.#core, text, { code: 'events_missed' })
  }

  /** Runs once a tick. */
  check() {
    this.#assembly.expire()
  }
}

/** @type {(core: Core, packet: Decoded) => boolean} */
function isReadableFragment(core, { index, subclusterId }) {
  return index >= 0 && core.encryption.has(subclusterId.toString('base64'))
}

/**
 * The peer may take only 512 packets a minute from a sender, depending on that sender's first one.
 * @type {(core: Core, from: Endpoint) => void}
 */
export function liftRateLimit(core, from) {
  for (const kind of 'RC') core.rates.delete(`${kind}:${endpointOf(from)}`)
}
