/** Carries the events of one room between the application and sessions, outbox and core. */

import { isEqual, randomBytes, toHex, toUint } from '../base/bytes.js'
import { FRAME_OVERHEAD_BYTES, readRecord, writeRecord } from './channel.js'
import { ClosedError, StalledError } from '../base/errors.js'
import { Message } from '../base/events.js'
import { report } from './failures.js'
import { Ledger } from './ledger.js'
import { checkFit, largestOf } from '../core/mtu.js'
import { encode } from '../wire/packet.js'
import { hashName, toPayload } from '../wire/packing.js'
import { Roster } from './roster.js'

const QUEUE_BYTES_MAX = 8_000_000 // for one peer
const FRAME_BYTES_MAX = 1202 // a session frame as a datagram
const BUSY_BYTES = 1_000_000

/** @typedef {import('../subcluster.js').Peer} Peer */
/** @typedef {import('../wire/packing.js').Value} Value */
/** @typedef {import('./channel.js').Outgoing} Outgoing */
/** @typedef {{reliable: boolean, timeoutMs: number}} Sending */

export class Courier {
  /**
   * @param {import('../subcluster.js').Subcluster} room
   * @param {import('./state.js').State} state  remembers which events were delivered
   */
  constructor(room, state) {
    this.room = room
    this.network = room.network
    this.roster = new Roster(this)
    this.ledger = new Ledger(room.id, state, this.network.clock)
    /** @type {Map<Outgoing, Peer | undefined>} */
    this.accepting = new Map() // messages whose emit() or stream() has not returned
    this.idPrefix = randomBytes(24)
    this.delivered = 0
    for (const packets of this.network.outbox.eventsOf(room.id)) {
      this.keepOwn(room.packer.openOwn(packets))
    }
  }

  // --- published events ---

  /**
   * @param {string} event
   * @param {Value} value
   * @param {{ttlMs?: number, parent?: import('../subcluster.js').Parent}} how
   */
  async publish(event, value, { ttlMs, parent }) {
    const { network, room } = this
    if (room.isClosed) throw new ClosedError('this peer is closed, or this subcluster was left')
    const clock = this.ledger.tick(parent?.clock)
    const packets = room.packer.pack(event, value, { ttlMs, clock, parent: parent?.packetId })
    checkFit(network.core.mtu.checkNodes(), () => largestOf(packets))
    await network.outbox.add({ event, room, packets, ttlMs }, stored =>
      this.keepOwn(room.packer.openOwn(stored))
    )
    return packets.map(({ packetId }) => packetId)
  }

  /** @param {Message | null | undefined} message */
  keepOwn(message) {
    if (!message) return
    this.ledger.record(message)
    this.room.keep(message)
  }

  /**
   * Takes a published packet, or a stream outside any session.
   * @param {import('../core/core.js').Received} packet
   * @param {boolean} isAsked
   */
  unpack(packet, isAsked) {
    const { room } = this
    const message = !room.isClosed && room.packer.unpack(packet, isAsked)
    if (!message) return
    const { peerId } = message
    if (!this.ledger.record(message)) return room.keep(message)
    const isEarly = peerId && message.verified && !room.peers.has(peerId)
    if (isEarly) this.roster.noteStream(peerId, packet)
    // After #join the application needs a turn to add its listeners.
    if (isEarly) queueMicrotask(() => room.deliver(message))
    else room.deliver(message)
  }

  // --- direct messages ---

  /**
   * @param {Peer} peer
   * @param {string} event
   * @param {Value} value
   * @param {Sending} how
   */
  async send(peer, event, value, { reliable, timeoutMs }) {
    const message = this.prepare(event, value, reliable)
    message.handle = peer
    this.checkMtu(peer, message)
    const hasRoom = () => !reliable || this.queuedBytes(peer) < QUEUE_BYTES_MAX
    if ((await this.accept(message, peer, hasRoom, timeoutMs)) !== null) return
    throw new StalledError(`the peer's queue stayed full for ${timeoutMs} ms: emit again later`)
  }

  /**
   * @param {Peer} peer
   * @param {Outgoing} message
   */
  checkMtu(peer, { event, record }) {
    const { paths } = this.network.core
    paths.use(peer.peerId) // so that an old limit is measured again
    checkFit(paths.maxDatagram(peer.peerId), () => {
      if (peer.reliable) return Math.min(FRAME_OVERHEAD_BYTES + record.length, FRAME_BYTES_MAX)
      const route = this.roster.candidates.get(peer.peerId)?.framer.outbound
      return largestOf(this.room.packer.pack(event, readRecord(record).payload, { route }))
    })
  }

  /**
   * Keeps pace with the fastest member, so that a slow one holds up no other.
   * @param {string} event
   * @param {Value} value
   * @param {Sending} how
   */
  async broadcast(event, value, { reliable, timeoutMs }) {
    const { peers } = this.room
    const message = this.prepare(event, value, reliable)
    const hasRoom = () =>
      !reliable ||
      !peers.size ||
      [...peers.values()].some(peer => this.queuedBytes(peer) <= BUSY_BYTES)
    return (await this.accept(message, undefined, hasRoom, timeoutMs)) ?? this.dispatchAll(message)
  }

  /**
   * @param {string} event
   * @param {Value} value
   * @param {boolean} isReliable
   * @returns {Outgoing}
   */
  prepare(event, value, isReliable) {
    const { network } = this
    if (network.isClosed) throw new ClosedError('this peer is closed')
    const sentMs = network.clock.time()
    const record = writeRecord({ eventHash: hashName(event), sentMs, payload: toPayload(value) })
    return { event, record, isReliable, ticket: ++network.ticket }
  }

  /**
   * Dispatches a message as soon as there is room.
   * @param {Outgoing} message
   * @param {Peer | undefined} peer  undefined: all members
   * @param {() => boolean} hasRoom
   * @param {number} timeoutMs
   * @returns {Promise<number | null>} to how many peers; null after the timeout
   */
  async accept(message, peer, hasRoom, timeoutMs) {
    const { waiters } = this.network
    const peers = peer ? [peer] : [...this.room.peers.values()]
    let dispatched = null
    this.accepting.set(message, peer)
    try {
      await waiters.until(() => {
        if (hasRoom()) dispatched = this.dispatchAll(message, peers)
        return dispatched !== null
      }, timeoutMs)
      return await dispatched
    } finally {
      this.accepting.delete(message)
      waiters.notifySoon()
    }
  }

  /** @param {Outgoing} message */
  async dispatchAll(message, peers = [...this.room.peers.values()]) {
    const results = await Promise.all(peers.map(peer => this.dispatch(peer, message)))
    return results.filter(Boolean).length
  }

  /**
   * @param {Peer} peer
   * @param {Outgoing} message
   * @returns {boolean | Promise<boolean>} whether it is queued or sent
   */
  dispatch(peer, message) {
    const { isReliable, record } = message
    const channel = this.channelOf(peer)
    if (!this.isPresent(peer)) return this.fail(peer, message, 'the peer left')
    if (!channel) return this.sendBestEffort(peer, message)
    if (!isReliable && channel.sendDatagram(record)) return true
    if (channel.sender.queuedBytes >= (isReliable ? QUEUE_BYTES_MAX : BUSY_BYTES)) {
      return this.fail(peer, message, 'the peer is too slow')
    }
    channel.sender.enqueue(message)
    return true
  }

  /**
   * @param {Peer} peer
   * @param {Outgoing} message
   */
  async sendBestEffort(peer, message) {
    const { network, room } = this
    const route = this.roster.candidates.get(peer.peerId).framer.outbound
    const { payload } = readRecord(message.record)
    for (const packet of room.packer.pack(message.event, payload, { route })) {
      await network.takeTurn(peer.place)
      if (!room.peers.has(peer.peerId) || !network.core.relay.stream(peer.peerId, encode(packet))) {
        return this.fail(peer, message, 'no path to the peer works')
      }
    }
    return true
  }

  /**
   * Whether a peer is listed, or has come back with the key that it proved before.
   * @param {Peer} peer
   */
  isPresent(peer) {
    const current = this.room.peers.get(peer.peerId)
    if (!current || current === peer || !peer.reliable) return Boolean(current)
    return current.reliable && isEqual(current.publicKey, peer.publicKey)
  }

  /** @param {Peer} peer */
  channelOf({ peerId }) {
    return this.roster.candidates.get(peerId)?.channel
  }

  /** @param {Peer} peer */
  queuedBytes(peer) {
    return this.channelOf(peer)?.sender.queuedBytes ?? 0
  }

  /**
   * The connection to another page, while it is the path in use.
   * @param {Peer} peer
   */
  callTo(peer) {
    return (peer.direct && this.network.direct?.calls.get(peer.peerId)) || null
  }

  /**
   * @param {Peer} peer
   * @param {import('../wire/session.js').Framer} framer
   * @param {import('../wire/session.js').Frame} frame
   * @param {boolean} isReliable  it may take the reliable data channel between two pages
   */
  transmit(peer, framer, frame, isReliable) {
    const { core } = this.network
    core.paths.use(peer.peerId)
    if (isReliable && this.callTo(peer)?.sendReliably(framer.encodeShort(frame))) return
    core.relay.stream(peer.peerId, framer.encode(frame))
  }

  /**
   * @param {Peer} peer
   * @param {import('./channel.js').Content} content
   */
  deliverDirect({ peerId, publicKey }, { eventHash, sentMs, payload }) {
    const message = new Message(payload)
    message.eventId = toHex(eventHash)
    message.packetId = toUint(++this.delivered, 32)
    message.packetId.set(this.idPrefix)
    message.publicKey = message.author = publicKey
    message.verified = message.signed = true
    message.sentMs = sentMs
    message.peerId = peerId
    this.room.deliver(message)
  }

  /**
   * @param {Peer} peer
   * @param {Outgoing} message
   * @param {string} reason
   */
  fail(peer, { event, record, isReliable, handle }, reason) {
    const undelivered = { event, value: readRecord(record).payload, peerId: peer.peerId, reason }
    this.network.core.count(isReliable ? 'undelivered' : 'drop_unreliable')
    if (isReliable) report(undelivered, peer, handle, this.room, this.network)
    return false
  }

  // --- flush ---

  /**
   * Whether a direct message up to this ticket is neither confirmed nor reported.
   * @param {number} ticket
   * @param {Peer} [peer]
   */
  isPending(ticket, peer) {
    for (const [message, to] of this.accepting) {
      if (message.ticket <= ticket && (!peer || !to || to === peer)) return true
    }
    for (const each of peer ? [peer] : this.room.peers.values()) {
      for (const message of this.channelOf(each)?.sender.unconfirmed() ?? []) {
        if (message.ticket <= ticket) return true
      }
    }
    return false
  }

  /**
   * Waits until all events so far are confirmed or reported. Returns false after the timeout.
   * @param {number} timeoutMs
   * @param {Peer} [peer]  only the direct messages to this peer
   */
  settle(timeoutMs, peer) {
    const { outbox, ticket, waiters } = this.network
    const isPublishing = () => !peer && outbox.isPending(ticket, this.room.id)
    return waiters.until(() => !this.isPending(ticket, peer) && !isPublishing(), timeoutMs)
  }
}
