/** Turns the records of a room's log into events. */

import { readUint, toHex } from '../base/bytes.js'
import { warnOnce } from '../base/warn.js'
import { readRecord } from '../wire/logwire.js'
import { loadPackets } from '../delivery/state/spool.js'
import { decode } from './data.js'
import { fingerprintOf } from './keys.js'

const LENGTH_BYTES = 2 // before each datagram of a record
const TIME_MAX_MS = Date.UTC(9999, 11, 31) // an author can claim any time

/** @param {import('../base/events.js').Message} message */
export const timeOf = ({ sentMs }) => new Date(Math.min(sentMs, TIME_MAX_MS))

/**
 * @param {string} name
 * @param {import('../base/events.js').Message} message
 * @param {string | null} cursor
 * @returns {import('./schema.js').RoomEvent<string, any, any>}
 */
export const toEvent = (name, message, cursor) => ({
  name,
  data: decode(message),
  id: toHex(message.id),
  author: toHex(message.author),
  time: timeOf(message),
  cursor
})

/** @param {import('../delivery/state/spool.js').Spooled} entry  of the outbox */
export const toQueuedEvent = entry =>
  toEvent(entry.event, entry.packer.openRecord(loadPackets(entry)), null)

/**
 * For an event that is never gossiped: the log's readers take the rest from its first packet.
 * @param {Partial<import('../wire/packet.js').Packet>} fragment
 * @internal
 */
export function shorten({ type, clusterId, subclusterId, index, packetId, message }) {
  return { type, clusterId, subclusterId, index, packetId, message }
}

/** @param {Uint8Array} bytes  the start of a record */
export function readNameHash(bytes) {
  const [first] = readRecord(bytes.subarray(0, LENGTH_BYTES + readUint(bytes, 0, LENGTH_BYTES)))
  return first ? toHex(first.usr1) : ''
}

/**
 * The message in a record, or null if the record does not prove its author.
 * @param {Pick<import('../delivery/log/archive.js').Archive, 'log' | 'packer'>} archive
 * @param {Uint8Array} bytes
 */
export function openRecord({ log, packer }, bytes) {
  const message = packer.openRecord(readRecord(bytes))
  if (message?.author) return message
  log.core.count('drop_history_unproved')
  warnOnce(
    `room ${fingerprintOf(packer)} skips events that do not prove their author: ` +
      'upgrade the program that sends them'
  )
  return null
}
