/** The published events of one room: ours go to the outbox, and others' are delivered once. */

import { ClosedError } from '../base/errors.js'
import { checkFit, largestOf } from '../core/mtu.js'

/** @typedef {import('../wire/packet.js').Packet} Packet */

export class Feed {
  /**
   * @param {import('./courier.js').Audience} room
   * @param {import('../wire/packing.js').Packer} packer
   * @param {import('./ledger.js').Ledger} ledger
   * @param {Pick<import('./rooms.js').Parts, 'core' | 'outbox'>} parts
   */
  constructor(room, packer, ledger, { core, outbox }) {
    this.room = room
    this.packer = packer
    this.ledger = ledger
    this.mtu = core.mtu
    this.outbox = outbox
    for (const packets of outbox.eventsOf(room.id)) this.keepOwn(packets)
  }

  /**
   * @param {string} event
   * @param {import('../wire/packing.js').Value} value
   * @param {{ttlMs?: number, parent?: {packetId: Uint8Array, clock: number}}} how
   */
  async publish(event, value, { ttlMs, parent }) {
    const { packer, room } = this
    if (room.isClosed) throw new ClosedError('this peer is closed, or this subcluster was left')
    const clock = this.ledger.tick(parent?.clock)
    const packets = packer.pack(event, value, { ttlMs, clock, parent: parent?.packetId })
    checkFit(this.mtu.checkNodes(), () => largestOf(packets))
    await this.outbox.add({ event, room, packer, packets, ttlMs }, stored => this.keepOwn(stored))
    return packets.map(({ packetId }) => packetId)
  }

  /** @param {Packet[]} packets */
  keepOwn(packets) {
    const message = this.packer.openOwn(packets)
    if (!message) return
    this.ledger.record(message)
    this.room.keep(message)
  }

  /**
   * The message that a packet completes, unless the application already has it.
   * @param {Packet} packet
   * @param {boolean} isAsked
   */
  unpack(packet, isAsked) {
    const message = !this.room.isClosed && this.packer.unpack(packet, isAsked)
    if (!message || this.ledger.record(message)) return message || null
    this.room.keep(message)
    return null
  }

  /** @param {number} ticket */
  isPending(ticket) {
    return this.outbox.isPending(ticket, this.room.id)
  }
}
