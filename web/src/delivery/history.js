/** The recent published events of a room, in an order on which all members agree. */

import { toHex } from '../base/bytes.js'

const EVENTS_MAX = 4096
const BYTES_MAX = 16_000_000

/** @typedef {import('../base/events.js').Message} Message */

/**
 * Sorts published events causally: a reply comes after its parent, whatever the wall clocks say.
 * @param {Message} a
 * @param {Message} b
 */
export function compareMessages(a, b) {
  const difference = a.clock - b.clock || a.sentMs - b.sentMs
  if (difference) return difference
  const [first, second] = [toHex(a.packetId), toHex(b.packetId)]
  return Number(first > second) - Number(first < second)
}

export class History {
  /** @type {Message[]} */
  messages = [] // in order of arrival
  bytes = 0

  /** @param {Message} message */
  add(message) {
    this.messages.push(message)
    this.bytes += message.length
    while (this.messages.length > EVENTS_MAX || this.bytes > BYTES_MAX) {
      this.bytes -= this.messages.shift().length
    }
  }

  /** @param {string} [eventId] */
  list(eventId) {
    return this.messages.filter(each => !eventId || each.eventId === eventId).sort(compareMessages)
  }
}
