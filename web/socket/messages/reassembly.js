// Takes the fragments that we receive away from the peer, and hands it only whole messages.
//
// The peer keeps the fragments of an event in its cache. It searches the whole cache for each one,
// and evicts the head of a very large event before the rest is there. rc.8 also drops an unfinished
// direct message when another one begins. So both kinds wait in an Assembly instead.
//
// The saved state lists the fragments of unfinished events in `data`, after the cached packets.
//
// A stranger can forge a part of an event. A walk therefore skips only a part that it has fetched
// itself, or whose ID is the hash that follows from its head. If a whole event does not open, a
// walk fetches it once more, and if the server's copy does not open either, the program gets a
// notice.

import { Buffer } from 'socket:buffer'
import { sha256 } from 'socket:network'
import { Assembly, composeMessage, nameHead, nameMessage } from './assembly.js'
import { deriveFragmentId } from './fragments.js'
import { endpointOf, findAt, setNewest } from '../base/base.js'
import { SHORT_ID_DIGITS, shortenId } from '../base/saved.js'

// Servers and members pass on so many fragments of an event unasked, and walks fetch the others.
// An event that has no more enters the cache when it is whole.
export const GOSSIPED_FRAGMENTS = 64
const EVENT_LIFETIME_MS = 8 * 86_400_000 // longer than a server keeps the first fragments
const MESSAGE_LIFETIME_MS = 600_000 // longer than a sender repeats a direct message
const FAILED_EVENTS = 1024
// The values of `srpTrust`. No hash covers the name and the signature, which come from the head.
const HASHED = 1
const FETCHED = 2

export class LargeEvents {
  #core
  #eviction
  #notices
  #assembly = new Assembly(EVENT_LIFETIME_MS, event => this.#giveUp(event))
  /** @type {Map<string, number>} the trust that the parts of a failed event need, by its name */
  #failed = new Map()

  /**
   * @param {Core} core
   * @param {{eviction: Eviction, notices: Notices, ledger: Ledger}} parts
   */
  constructor(core, { eviction, notices, ledger }) {
    this.#core = core
    this.#eviction = eviction
    this.#notices = notices
    this.#restore(ledger)
  }

  /** @param {Ledger} ledger takes the unfinished events out of the cache of a saved state */
  #restore(ledger) {
    const { data } = this.#core.cache
    const isPast = packet => ledger.knows(nameHead(packet).slice(0, SHORT_ID_DIGITS))
    const fragments = [...data.values()].filter(each => each.index >= 0 && !isPast(each))
    for (const packet of fragments) if (this.#assembly.fits(packet)) this.#assembly.add(packet)
    for (const [id] of this.#listEntries()) data.delete(id)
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

  get isCrowded() {
    return this.#assembly.isCrowded
  }

  /** @type {(room: RoomIds) => Unfinished[]} */
  listUnfinished({ subclusterId }) {
    return this.#assembly.list().filter(each => !Buffer.compare(each.subclusterId, subclusterId))
  }

  /** @type {(arrived: Arrived) => Promise<Decoded[] | undefined>} its event, once it is whole */
  async add({ packet, from, isFetched }) {
    const rival = this.#assembly.findPart(packet, packet.index)
    if (isFetched) packet.srpTrust = FETCHED
    else if (!rival?.srpTrust)
      await prove(packet, this.#assembly.findPart(packet, packet.index - 1))
    const isBarred = (packet.srpTrust ?? 0) < this.#failed.get(nameMessage(packet))
    if (isBarred || !this.#assembly.fits(packet)) return undefined

    const packets = this.#assembly.add(packet)
    if (!rival && !this.#eviction.has(packet)) this.#passOn(packet, from)
    if (packets) this.#retire(packets)
    return packets
  }

  /**
   * A server gives a large event to each member itself, so further copies only fill the lines.
   * @type {(packet: Decoded, from: Endpoint) => void}
   */
  #passOn(packet, from) {
    const core = this.#core
    /** @type {Partner} */
    const sender = findAt(core.peers, from)
    const head = this.#assembly.findPart(packet, 0)
    const fragments = Math.max(head?.message.indexes ?? 0, packet.index)
    const isServed = sender?.indexed && fragments > GOSSIPED_FRAGMENTS && packet.index > 0
    if (!isServed && packet.hops < core.maxHops) core.mcast(packet, [from])
  }

  /** @param {Decoded[]} packets of a whole event */
  #retire(packets) {
    const isGossiped = packets.at(-1).index <= GOSSIPED_FRAGMENTS
    for (const packet of packets) {
      if (isGossiped) this.#eviction.keep(packet)
      else this.#eviction.remember(packet)
    }
  }

  /**
   * Drops the unfinished editions of an event (sending/editions.js).
   * @param {Decoded[]} packets of a whole event that has opened
   * @returns {string[][]} for each edition, the short IDs that a walk may skip from now on
   */
  dropEditions(packets) {
    const listParts = ({ parts }) => [...parts.values()]
    const isEdition = event => listParts(event).every(each => isPartOf(each, packets))
    const editions = this.listUnfinished(packets[0]).filter(isEdition)
    for (const each of editions) this.#assembly.remove(each)
    // A head has trust only if a walk has fetched it, but the ID of a fragment may prove it too.
    const isProven = (part, { parts }) =>
      part.srpTrust || (part.index === 0 && parts.get(1)?.srpTrust)
    return editions.map(event =>
      listParts(event)
        .filter(each => isProven(each, event))
        .map(shortenId)
    )
  }

  /**
   * Returns whether a walk should fetch the event again.
   * @param {Decoded[]} packets of a whole event that does not open
   */
  noteSpoilt(packets) {
    const [head] = packets
    const name = nameMessage(head)
    const isFinal = packets.every(each => each.srpTrust === FETCHED)
    setNewest(this.#failed, name, isFinal ? Infinity : FETCHED, FAILED_EVENTS)
    if (isFinal) this.#notices.report(head, 'a large event is damaged or forged, so it is lost.')
    return !isFinal
  }

  /** @param {Unfinished} event */
  #giveUp(event) {
    setNewest(this.#failed, event.name, Infinity, FAILED_EVENTS)
    const text = 'too many large events are unfinished at once, so one of them is lost.'
    this.#notices.report(event, text)
  }

  /** Runs once a tick. */
  check() {
    this.#assembly.expire()
  }
}

/** @type {(fragment: Decoded, before: Decoded | undefined) => Promise<void>} sets its trust */
async function prove(fragment, before) {
  const earlierId = fragment.index === 1 ? fragment.previousId : before?.srpTrust && before.packetId
  if (!earlierId || !(fragment.message instanceof Uint8Array)) return
  const trueId = await deriveFragmentId(earlierId, fragment.message)
  if (fragment.packetId.equals(trueId)) fragment.srpTrust = HASHED
}

/** @type {(part: Decoded, packets: Decoded[]) => boolean} whether a whole event has its content */
function isPartOf({ index, message }, packets) {
  const other = packets[index]?.message
  if (index === 0) return JSON.stringify({ ...message, ts: other.ts }) === JSON.stringify(other)
  return (
    [message, other].every(each => each instanceof Uint8Array) && !Buffer.compare(message, other)
  )
}

/**
 * Returns whether a walk may skip the IDs of these packets from now on.
 * @type {(packets: Decoded[], isVerified: boolean) => Promise<boolean>} of an event that has opened
 */
export async function hasTrueIds(packets, isVerified) {
  const [head, ...fragments] = packets
  const isHeadTrue = async () => (await sha256(head.message)) === head.packetId.toString('hex')
  if (head.srpTrust !== FETCHED && !(isVerified && (await isHeadTrue()))) return false
  for (const each of fragments) if (!each.srpTrust) await prove(each, packets[each.index - 1])
  return fragments.every(each => each.srpTrust)
}

export class LargeMessages {
  #core
  #notices
  #assembly = new Assembly(MESSAGE_LIFETIME_MS, message => this.#reportLoss(message))

  /**
   * @param {Core} core
   * @param {Notices} notices
   */
  constructor(core, notices) {
    this.#core = core
    this.#notices = notices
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

  /** @param {Unfinished} message */
  #reportLoss(message) {
    const text = 'too many large direct messages are unfinished at once, so one of them is lost.'
    this.#notices.report(message, text)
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
