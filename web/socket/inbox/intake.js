// Turns the packets of the open rooms into events for the inbox, one at a time and in their order.
//
// The peer takes a packet's ID on trust, so its cache cannot tell which events are new: a stranger
// could hide one behind a packet with the same ID. Each packet therefore comes here, whatever the
// cache has, and the peer's own call of `onPacket` ends here too.

import { Buffer } from 'socket:buffer'
import { Packet, sha256 } from 'socket:network'
import { PUBLISH, steadyMs } from '../base/base.js'
import { SHORT_ID_DIGITS, shortenId } from '../base/saved.js'
import { CLEARLY_SIGNED, UNVERIFIED, VERIFIED } from '../memory/ledger.js'
import { composeMessage } from '../messages/assembly.js'
import { hasTrueIds, liftRateLimit } from '../messages/reassembly.js'
import { openMessage } from './handlers.js'
import { readTtl } from './ttls.js'

const QUEUED_PACKETS = 16_384 // a walk fetches the further ones

export class Intake {
  /** @type {(arrived: Arrived, data?: Uint8Array) => boolean} whether a walk takes the packet */
  offerToWalk = () => false
  /** @type {(room: RoomIds) => void} a walk must list the room's packets again */
  onSpoilt = () => {}
  /** @type {(first: Decoded) => void} */
  onOwnEvent = () => {}
  #peer
  #core
  #memory
  #inbox
  #largeEvents
  #clusterId
  #admitted = new WeakSet()
  /** @type {Decoded | undefined} what the peer's wrappers have made of the admitted packet */
  #decoded

  /**
   * @param {Bus} peer
   * @param {{core: Core, memory: Memory, inbox: Inbox, largeEvents: LargeEvents}} parts
   */
  constructor(peer, { core, memory, inbox, largeEvents }) {
    this.#peer = peer
    this.#core = core
    this.#memory = memory
    this.#inbox = inbox
    this.#largeEvents = largeEvents
    this.#clusterId = Buffer.from(core.clusterId ?? '')
  }

  /** @param {RoomIds} room whether handlers can get its events */
  isOpen({ clusterId, subclusterId }) {
    const isOurs = this.#clusterId.equals(Buffer.from(clusterId))
    return isOurs && this.#peer.subclusters.has(Buffer.from(subclusterId).toString('base64'))
  }

  /** @type {Wrapper} for `_onPublish`; the peer still caches a small event, and passes it on */
  takePackets = async (onPublish, packet, port, address, data) => {
    if (!this.isOpen(packet)) return onPublish(packet, port, address, data)
    const arrived = describeArrival(packet, { address, port })
    const hasRoom = this.#inbox.queue.length < QUEUED_PACKETS
    if (!this.offerToWalk(arrived, data) && hasRoom) this.add(arrived)
    if (packet.index < 0) await onPublish(packet, port, address, data)
    else liftRateLimit(this.#core, arrived.from)
  }

  /** @type {Wrapper} for `_message2packets` */
  takeOwnEvents = async (split, ...message) => {
    const made = await split(...message)
    if (made[0]?.type !== PUBLISH || !this.isOpen(made[0])) return made
    const packets = made.map(each => Packet.from({ ...each }))
    // compose() changes the head's `meta`.
    if (packets.length > 1) packets[0].message = JSON.parse(JSON.stringify(packets[0].message))
    const arrived = { ...describeArrival(packets[0], this.#core), isOwn: true }
    this.#inbox.queue.add(() => this.#read(arrived, packets))
    this.onOwnEvent(packets[0])
    return made
  }

  /** @type {Wrapper} for `onPacket` */
  admitOnlyOurs = (decode, packet, ...rest) => this.#admitted.has(packet) && decode(packet, ...rest)

  /** @type {Wrapper} for `onStream`; a stranger can send an event's payload as a direct message */
  skipCopiesOfEvents = async (deliver, packet, ...rest) => {
    if (!packet.verified && packet.message instanceof Uint8Array) {
      const { ledger } = this.#memory
      await this.#memory.awaitLoad()
      const key = await makeEventKey(packet)
      if (ledger.findRank(key) > 0 || ledger.findOwed(key)) return undefined
    }
    return deliver(packet, ...rest)
  }

  /** @param {Decoded} packet the listener of `#packet` */
  noteDecoded = packet => {
    this.#decoded = packet
  }

  /** @param {Arrived} arrived */
  add(arrived) {
    this.#inbox.queue.add(() => this.#read(arrived))
  }

  /** @type {(arrived: Arrived, own?: Decoded[]) => Promise<void>} */
  async #read(arrived, own) {
    const { packet, isFetched } = arrived
    const { ledger } = this.#memory
    await this.#memory.awaitLoad()
    if (own || packet.index < 0) return this.#readEvent(own ?? [packet], arrived)
    const id = shortenId(packet)
    const isRecalled = isFetched && ledger.findOwed(ledger.findKey(id))
    const packets = (isRecalled || !ledger.knows(id)) && (await this.#largeEvents.add(arrived))
    if (packets) await this.#readEvent(packets, arrived)
  }

  /** @type {(packets: Decoded[], arrived: Arrived) => Promise<void>} */
  async #readEvent(packets, arrived) {
    const { ledger } = this.#memory
    const [head] = packets
    const isLarge = packets.length > 1
    if (!isLarge && this.#inbox.isRedundant(shortenId(head))) return
    const whole = isLarge ? await composeMessage(this.#core, packets) : head.copy()
    const decoded = whole?.message instanceof Uint8Array && (await this.#decode(whole, arrived))
    const isVerified = Boolean(decoded?.verified)
    const message = decoded && openMessage(this.#peer, this.#core, decoded)
    if (!message) {
      if (isLarge && this.#largeEvents.noteSpoilt(packets)) this.onSpoilt(head)
      return
    }
    const key = await makeEventKey(whole)
    const ids = packets.map(shortenId)
    const isFetchedAsIs = arrived.isFetched && !isVerified && ids[0] === key
    const areTrue = isLarge && (arrived.isOwn || (await hasTrueIds(packets, isVerified)))
    if (isLarge ? areTrue : isFetchedAsIs || (arrived.isOwn && !isVerified))
      ledger.notePackets(key, ids)
    const editions = isLarge ? this.#largeEvents.dropEditions(packets) : []
    for (const each of editions) ledger.notePackets(key, each)
    const rank = isVerified ? VERIFIED : decoded.verified ? CLEARLY_SIGNED : UNVERIFIED
    const ttl = readTtl(head, arrived)
    await this.#inbox.offer({ ...message, key, rank, ttl, firstId: ids[1], isOwn: arrived.isOwn })
  }

  /** @type {(packet: Decoded, arrived: Arrived) => Promise<Decoded | undefined>} */
  async #decode(packet, { from, isOwn }) {
    this.#decoded = undefined
    this.#admitted.add(packet)
    try {
      await this.#core.onPacket(packet, from.port, from.address, isOwn)
    } catch (error) {
      Promise.reject(error) // of the program's own listener of `#packet`
    }
    return this.#decoded
  }
}

/** @type {(whole: Decoded) => Promise<string>} */
async function makeEventKey({ message }) {
  return (await sha256(message)).slice(0, SHORT_ID_DIGITS)
}

/** @type {(packet: Decoded, from: Endpoint) => Arrived} the peer changes hops and timestamp */
export function describeArrival(packet, { address, port }) {
  return { packet, from: { address, port }, ttl: packet.ttl, hops: packet.hops, atMs: steadyMs() }
}
