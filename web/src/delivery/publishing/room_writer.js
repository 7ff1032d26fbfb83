/** Packs the events that the application publishes in one room, and hands them to the publisher. */

import { HistoryError } from '../../base/errors.js'
import { checkFit, largestOf } from '../../core/mtu.js'
import { PART_BYTES } from '../../wire/logwire.js'

/** @typedef {import('../../wire/packing.js').Packet} Packet */
/**
 * @typedef {import('../reading/room_reader.js').Audience & Pick<import('../../subcluster.js').Subcluster,
 *   'packer'>} Audience
 */

export class RoomWriter {
  /**
   * @param {Audience} room
   * @param {import('../../wire/packing.js').Packer} packer
   * @param {import('../reading/room_reader.js').RoomReader} reader  must know our events, which come back
   * @param {Pick<import('../rooms.js').Parts, 'core' | 'log' | 'publisher'>} parts
   */
  constructor(room, packer, reader, { core, log, publisher }) {
    this.room = room
    this.packer = packer
    this.reader = reader
    this.core = core
    this.log = log
    this.publisher = publisher
    publisher.adopt(room)
  }

  /**
   * @param {string} event
   * @param {import('../../wire/packing.js').Value} value
   * @param {{ttlMs?: number, parent?: {packetId: Uint8Array, clock: number}, mark?: boolean}} how
   */
  async publish(event, value, { ttlMs, parent, mark }) {
    const { packer, room } = this
    this.reader.checkWrite(packer.isOwner || packer.rules.role !== 'writer')
    const clock = this.reader.queue.logical.tick(parent?.clock)
    const how = { ttlMs, clock, parent: parent?.packetId }
    const { packets, message } = packer.packOwn(event, value, how)
    if (this.log.hasHistory === false && !packer.isLogOnly) {
      checkFit(this.core.mtu.checkNodes(), () => largestOf(packets))
    }
    const publish = {
      event,
      room,
      packer,
      packets,
      ttlMs,
      mark,
      mayBePassed: this.mayBePassed(message),
      committed: (/** @type {string} */ cursor) => this.reader.noteCommit(cursor, packets, message)
    }
    await this.publisher.add(publish, () => this.reader.keepOwn(packets, message))
    const pause = this.core.clock.yieldIfDue()
    if (pause) await pause
    return packets.map(({ packetId }) => packetId)
  }

  /**
   * @param {string} event
   * @param {import('../../wire/packing.js').Value} value
   * @param {{replaces: string, partial: boolean}} snapshot
   * @returns {Promise<string>}
   */
  async publishSnapshot(event, value, snapshot) {
    const { packer, room } = this
    this.reader.checkWrite(packer.isOwner || !packer.rules.role)
    if (this.log.hasHistory === false && !packer.isLogOnly) {
      throw new HistoryError('a snapshot needs history: turn it on', 'no_history')
    }
    const clock = this.reader.queue.logical.tick()
    const { packets, message } = packer.packOwn(event, value, { clock })
    return new Promise((resolve, rejected) => {
      /** @param {string} cursor */
      const committed = cursor => {
        this.reader.noteCommit(cursor, packets, message)
        resolve(cursor)
      }
      const how = { snapshot, mark: !snapshot.partial, mayBePassed: this.mayBePassed(message) }
      const publish = { event, room, packer, packets, committed, rejected, ...how }
      this.publisher.add(publish, () => this.reader.keepOwn(packets, message)).catch(rejected)
    })
  }

  /**
   * Whether later small events may go first. History keeps the order up to one part's size.
   * @param {Uint8Array} payload
   */
  mayBePassed({ length }) {
    return !this.room.ordered && (length > PART_BYTES || this.log.hasHistory === false)
  }
}
