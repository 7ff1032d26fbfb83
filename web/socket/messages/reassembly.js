// Takes the fragments that we receive away from the peer, and hands it only whole messages.
//
// The peer keeps the fragments of an event in its cache. It searches the whole cache for each one,
// and evicts the head of a very large event before the rest is there. rc.8 also drops an unfinished
// direct message when another one begins. So both kinds wait in an Assembly instead.
//
// A stranger can forge a part of an event. A walk therefore skips only a part that we have fetched
// ourselves, or whose ID is the hash that follows from its head. If a whole event does not open,
// only the server's copy of each part counts from then on. If that fails too, the event is damaged.

import { sha256 } from 'socket:network'
import { Assembly, BULKY_FRAGMENTS, composeMessage, nameMessage } from './assembly.js'
import { deriveFragmentId } from './fragments.js'
import { endpointOf, findAt, setNewest } from '../base/base.js'

const EVENT_LIFETIME_MS = 8 * 86_400_000 // longer than a server keeps the first fragments
const MESSAGE_LIFETIME_MS = 600_000 // longer than a sender repeats a direct message
const FAILED_EVENTS = 1024
const LIVE_HEAD_MS = 30_000 // by then, the archives have an event that has come live
// The values of `srpTrust`. No hash covers the name and the signature, which come from the head.
const HASHED = 1
const FETCHED = 2

export class LargeEvents {
  #core
  #eviction
  #assembly = new Assembly(EVENT_LIFETIME_MS) // a download brings what it drops
  /** @type {Map<string, number>} the trust that the parts of a failed event need, by its name */
  #failed = new Map()

  /**
   * @param {Core} core
   * @param {Eviction} eviction
   */
  constructor(core, eviction) {
    this.#core = core
    this.#eviction = eviction
  }

  /** @param {string} id a short one */
  has(id) {
    return this.#assembly.has(id)
  }

  /** @type {(packet: Decoded) => Decoded[]} the head and fragment 1 of its event, if here */
  findStart(packet) {
    return [0, 1].map(index => this.#assembly.findPart(packet, index))
  }

  /** @param {Decoded} head one that its sender has signed */
  trust(head) {
    head.srpTrust ??= HASHED
  }

  /**
   * Only a head that we trust tells the number of fragments. Returns nothing for a damaged event.
   * @type {(name: string) => number[] | undefined} the indexes that an event lacks
   */
  listLacking(name) {
    if (this.#failed.get(name) === Infinity) return undefined
    const parts = this.#assembly.findParts(name)
    if (!parts?.get(0)?.srpTrust) return [0, 1]
    return [...Array(parts.get(0).message.indexes + 1).keys()].filter(index => !parts.has(index))
  }

  /** @type {(name: string) => number | undefined} how much of an unfinished event is here */
  measureShare(name) {
    const parts = this.#assembly.findParts(name)
    return parts?.has(0) ? Math.min(parts.size / (parts.get(0).message.indexes + 1), 1) : undefined
  }

  /** @param {string} name whether its head has just come unasked */
  isFresh(name) {
    const head = this.#assembly.findParts(name)?.get(0)
    return head?.srpTrust !== FETCHED && Math.abs(Date.now() - head?.timestamp) < LIVE_HEAD_MS
  }

  /** @type {(arrived: Arrived) => Promise<Decoded[] | undefined>} its event, once it is whole */
  async add({ packet, from, isFetched, isPulled }) {
    const rival = this.#assembly.findPart(packet, packet.index)
    // A pulled packet that no server has just sent is from our storage, which may have damaged it.
    if (isFetched || isPulled) packet.srpTrust = isFetched ? FETCHED : HASHED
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
    const isServed = sender?.indexed && fragments > BULKY_FRAGMENTS && packet.index > 0
    if (!isServed && packet.hops < core.maxHops) core.mcast(packet, [from])
  }

  /** @param {Decoded[]} packets of a whole event */
  #retire(packets) {
    const isGossiped = packets.at(-1).index <= BULKY_FRAGMENTS
    for (const packet of packets) {
      if (isGossiped) this.#eviction.keep(packet)
      else this.#eviction.remember(packet)
    }
  }

  /** @param {Decoded[]} packets of a whole event that does not open */
  noteSpoilt(packets) {
    const isFinal = packets.every(each => each.srpTrust === FETCHED)
    setNewest(this.#failed, nameMessage(packets[0]), isFinal ? Infinity : FETCHED, FAILED_EVENTS)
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
