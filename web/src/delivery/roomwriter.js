/** Packs the events that the application publishes in one room, and hands them to the publisher. */

import { HistoryError } from '../base/errors.js'
import { checkFit, largestOf } from '../core/mtu.js'
import { UNSIGNED_BYTES } from '../wire/packing.js'

export class RoomWriter {
  /** @type {WeakSet<object>} */
  toldOf = new WeakSet() // members without the log

  /**
   * @param {import('./roomreader.js').Audience} room
   * @param {import('../wire/packing.js').Packer} packer
   * @param {import('./roomreader.js').RoomReader} reader  must know our events, which come back
   * @param {Pick<import('./rooms.js').Parts, 'core' | 'log' | 'outbox'>} parts
   */
  constructor(room, packer, reader, { core, log, outbox }) {
    this.room = room
    this.packer = packer
    this.reader = reader
    this.core = core
    this.log = log
    this.outbox = outbox
  }

  /**
   * @param {string} event
   * @param {import('../wire/packing.js').Value} value
   * @param {{ttlMs?: number, parent?: {packetId: Uint8Array, clock: number}, mark?: boolean}} how
   */
  async publish(event, value, { ttlMs, parent, mark }) {
    const { packer, room } = this
    this.reader.checkWrite(packer.isOwner || packer.rules.role !== 'writer')
    const clock = this.reader.queue.logical.tick(parent?.clock)
    const how = {
      ttlMs,
      clock,
      parent: parent?.packetId,
      signsConstant: this.outbox.avoidsGossip(room)
    }
    let { packets, message } = packer.packOwn(event, value, how)
    if (this.log.hasHistory === false && !packer.isLogOnly)
      checkFit(this.core.mtu.checkNodes(), () => largestOf(packets))
    else if (!this.log.wantsGossip) this.reportMembersWithoutLog()
    const hide = () => {
      if (!this.outbox.avoidsGossip(room)) return packets
      const hidden = packer.packOwn(event, message, { ...how, signsConstant: true })
      message = hidden.message
      return (packets = hidden.packets)
    }
    const mayHide = this.log.awaitsTerms && !packer.isLogOnly && message.length > UNSIGNED_BYTES
    const repack = mayHide ? hide : undefined
    /** @param {string} cursor */
    const committed = cursor => this.reader.noteCommit(cursor, packets, message)
    const mayBePassed = !room.ordered
    const publish = { event, room, packer, packets, ttlMs, mark, mayBePassed, committed, repack }
    await this.outbox.add(publish, () => this.reader.keepOwn(packets, message))
    return packets.map(({ packetId }) => packetId)
  }

  /**
   * @param {string} event
   * @param {import('../wire/packing.js').Value} value
   * @param {{replaces: string, partial: boolean}} snapshot
   * @returns {Promise<string>}
   */
  async publishSnapshot(event, value, snapshot) {
    const { packer, room } = this
    this.reader.checkWrite(packer.isOwner || !packer.rules.role)
    if (this.log.hasHistory === false && !packer.isLogOnly) {
      throw new HistoryError('a snapshot needs history: turn it on', 'no_history')
    }
    const signsConstant = !this.log.connection || !this.log.wantsGossip // it is never gossiped
    const clock = this.reader.queue.logical.tick()
    const { packets, message } = packer.packOwn(event, value, { clock, signsConstant })
    return new Promise((resolve, rejected) => {
      /** @param {string} cursor */
      const committed = cursor => {
        this.reader.noteCommit(cursor, packets, message)
        resolve(cursor)
      }
      const how = { snapshot, mark: !snapshot.partial, mayBePassed: !room.ordered }
      const publish = { event, room, packer, packets, committed, rejected, ...how }
      this.outbox.add(publish, () => this.reader.keepOwn(packets, message)).catch(rejected)
    })
  }

  reportMembersWithoutLog() {
    for (const peer of this.room.listWithoutLog()) {
      if (this.toldOf.has(peer)) continue
      this.toldOf.add(peer)
      const problem = 'a member does not read history, and misses the events of this room'
      const remedy = "give it the server's URL, or set `gossip = true` on the server"
      this.room.noteWarning(new HistoryError(`${problem}: ${remedy}`, 'member_without_log'))
    }
  }
}
