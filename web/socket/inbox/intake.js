// Turns the packets of the open rooms into events for the inbox, one at a time and in their order.
//
// The peer takes a packet's ID on trust, so its cache cannot tell which events are new: a stranger
// could hide one behind a packet with the same ID. Each packet therefore comes here, whatever the
// cache has, and the peer's own call of `onPacket` ends here too.

import { Buffer } from 'socket:buffer'
import { Packet, sha256 } from 'socket:network'
import { PUBLISH, findAt, steadyMs } from '../base/base.js'
import { SHORT_ID_DIGITS, shortenId } from '../base/saved.js'
import { CLEARLY_SIGNED, UNVERIFIED, VERIFIED } from '../memory/ledger.js'
import { makeEventId, readAnnouncement } from '../messages/announcements.js'
import { composeMessage, isBulkyHead, nameHead } from '../messages/assembly.js'
import { hasTrueIds, liftRateLimit } from '../messages/reassembly.js'
import { openMessage } from './handlers.js'
import { readTtl } from './ttls.js'

const QUEUED_PACKETS = 16_384 // a walk fetches the further ones

export class Intake {
  /** @type {(arrived: Arrived, data?: Uint8Array) => boolean} whether a walk takes the packet */
  offerToWalk = () => false
  /** @type {(first: Decoded, message?: Opened) => void} without a message, it has not opened */
  onWhole = () => {}
  /** @type {(first: Decoded) => void} */
  onOwnEvent = () => {}
  #peer
  #core
  #memory
  #inbox
  #outbox
  #largeEvents
  #clusterId
  #admitted = new WeakSet()
  /** @type {Decoded | undefined} what the peer's wrappers have made of the admitted packet */
  #decoded

  /**
   * @param {Bus} peer
   * @param {Pick<Parts, 'core' | 'memory' | 'inbox' | 'outbox' | 'largeEvents'>} parts
   */
  constructor(peer, { core, memory, inbox, outbox, largeEvents }) {
    this.#peer = peer
    this.#core = core
    this.#memory = memory
    this.#inbox = inbox
    this.#outbox = outbox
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
      const key = toKey(await sha256(packet.message))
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

  /** @param {string} head the ID of an event's first packet; our own event needs no download */
  addFromOutbox(head) {
    this.#inbox.queue.add(() => this.#readFromOutbox(toKey(head)))
  }

  /** @type {(id: string) => Promise<boolean>} whether the outbox has this event */
  async #readFromOutbox(id) {
    const event = this.#outbox.findEvent(id)
    const packets = event?.parts.map(each => Packet.decode(each.data)) ?? []
    packets.sort((one, other) => one.index - other.index)
    if (!event || (packets[0].index >= 0 && packets.length !== packets[0].message.indexes + 1))
      return false // a saved state has only the unconfirmed packets
    const arrived = { ...describeArrival(packets[0], this.#core), isOwn: true, isPulled: true }
    await this.#readEvent(packets, { ...arrived, atMs: arrived.atMs - event.ageMs })
    return true
  }

  /** @type {(arrived: Arrived, own?: Decoded[]) => Promise<void>} */
  async #read(arrived, own) {
    const { packet, isFetched, isPulled } = arrived
    await this.#memory.awaitLoad()
    if (own || packet.index < 0) return this.#readEvent(own ?? [packet], arrived)
    if (!isFetched && !isPulled && this.#memory.ledger.knows(shortenId(packet))) return
    const packets = await this.#largeEvents.add(arrived)
    if (packets) await this.#readEvent(packets, arrived)
    else if (packet.index <= 1) await this.#readStart(arrived)
  }

  // --- the start of an event ---

  /**
   * From its head on, an event has a mark. So no walk need come back for it. Only a server's copy
   * announces an event, because only a server can serve the download. A member sends it whole.
   * @param {Arrived} arrived
   */
  async #readStart(arrived) {
    const [head, first] = this.#largeEvents.findStart(arrived.packet)
    if (!head || (isBulkyHead(head) && (await this.#readFromOutbox(shortenId(head))))) return
    const room = this.#peer.subclusters.get(head.subclusterId.toString('base64'))
    const event = { room, name: head.usr1.toString('hex'), ttl: readTtl(head, arrived) }
    /** @type {Partner} */
    const sender = findAt(this.#core.peers, arrived.from)
    const packet = sender?.indexed && readAnnouncement(this.#core, [head, first])
    const isAnnounced = packet && !this.#isOwedElsewhere(head)
    if (isAnnounced) await this.#announce({ ...event, packet }, [head, first])
    else if (head.srpTrust) this.#oweRest(event, head)
  }

  /**
   * A member can announce the hash of another's payload, and then send nothing. That must not take
   * over the mark of the true event.
   * @param {Decoded} head of an announcement
   */
  #isOwedElsewhere(head) {
    const owed = this.#memory.ledger.findOwed(toKey(head.usr4.toString('hex')))
    return Boolean(owed) && owed.firstId !== shortenId(head)
  }

  /** @type {(event: object, start: Decoded[]) => Promise<void>} */
  async #announce(event, [head, first]) {
    const { ledger } = this.#memory
    const key = toKey(head.usr4.toString('hex'))
    this.#largeEvents.trust(head)
    ledger.noteHead(key, shortenId(head))
    if (first.srpTrust) ledger.notePackets(key, [shortenId(first)])
    const trace = { ...traceHead(head), isAnnounced: true }
    const copy = { value: null, key, rank: VERIFIED, trace, isOnServer: true }
    await this.#inbox.offer(/** @type {InboxEvent} */ ({ ...event, ...copy }))
  }

  /** @type {(event: Pick<OwedEvent, 'room' | 'name' | 'ttl'>, head: Decoded) => void} */
  #oweRest(event, head) {
    const { ledger } = this.#memory
    const key = ledger.findKey(shortenId(head)) ?? shortenId(head)
    const owed = ledger.findOwed(key)
    // 0.21.0 has noted no head for a bulky event.
    const isTraced = owed && (owed.head || key === shortenId(head) || !isBulkyHead(head))
    if (isTraced || ledger.findRank(key) > 0) return
    const { rank = UNVERIFIED, isQuiet } = owed ?? {}
    this.#inbox.oweRest({ ...event, key, rank, isQuiet, trace: traceHead(head) })
  }

  // --- whole events ---

  /** @type {(packets: Decoded[], arrived: Arrived) => Promise<void>} */
  async #readEvent(packets, arrived) {
    const [head] = packets
    const { isOwn, isFetched, isPulled } = arrived
    const isSplit = packets.length > 1
    if (!isSplit && !isPulled && this.#inbox.isRedundant(shortenId(head))) return
    const opened = await this.#open(packets, arrived)
    if (isSplit && !opened) this.#largeEvents.noteSpoilt(packets)
    this.onWhole(head, opened?.message)
    if (!opened) return

    const { message, key, rank, isAnnounced } = opened
    await this.#notePackets(packets, arrived, opened)
    const firstId = shortenId(head) !== key && (isSplit || isFetched) ? shortenId(head) : undefined
    const trace = isBulkyHead(head)
      ? { ...traceHead(head), isAnnounced, wasWhole: true }
      : { firstId }
    const copy = { key, rank, trace, isOnServer: isFetched, isQuiet: isOwn }
    await this.#inbox.offer({ ...message, ...copy, ttl: readTtl(head, arrived) })
  }

  /**
   * Returns nothing unless a member has sealed the payload, and has announced no other.
   * @type {(packets: Decoded[], arrived: Arrived) => Promise<OpenedEvent | undefined>}
   */
  async #open(packets, arrived) {
    const [head] = packets
    const whole = packets.length > 1 ? await composeMessage(this.#core, packets) : head.copy()
    const decoded = whole?.message instanceof Uint8Array && (await this.#decode(whole, arrived))
    const isVerified = Boolean(decoded?.verified)
    const message = decoded && openMessage(this.#peer, this.#core, decoded)
    if (!message) return undefined
    const hash = await sha256(whole.message)
    decoded.id = makeEventId(head, hash)
    const announced = isBulkyHead(head) ? readAnnouncement(this.#core, packets) : undefined
    if (announced && announced.id !== decoded.id) return undefined
    const rank = isVerified ? VERIFIED : decoded.verified ? CLEARLY_SIGNED : UNVERIFIED
    return { message, key: toKey(hash), rank, isAnnounced: Boolean(announced) }
  }

  /**
   * Notes the IDs that a walk may skip from now on.
   * @type {(packets: Decoded[], arrived: Arrived, event: OpenedEvent) => Promise<void>}
   */
  async #notePackets(packets, { isOwn, isFetched }, { key, rank }) {
    const { ledger } = this.#memory
    const [firstId, ...ids] = packets.map(shortenId)
    if (packets.length === 1) {
      const isTrue = isOwn || (isFetched && firstId === key)
      if (isTrue && rank !== VERIFIED) ledger.notePackets(key, [firstId])
    } else if (isOwn || (await hasTrueIds(packets, rank === VERIFIED))) {
      ledger.noteHead(key, firstId)
      ledger.notePackets(key, ids)
    }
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

/** @type {(digits: string) => string} for the hash of a sealed payload, or the ID of a packet */
function toKey(digits) {
  return digits.slice(0, SHORT_ID_DIGITS)
}

/** @type {(head: Decoded) => Trace} */
function traceHead(head) {
  return { firstId: shortenId(head), head: nameHead(head) }
}

/** @type {(packet: Decoded, from: Endpoint) => Arrived} the peer changes hops and timestamp */
export function describeArrival(packet, { address, port }) {
  return { packet, from: { address, port }, ttl: packet.ttl, hops: packet.hops, atMs: steadyMs() }
}
