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
  /** @type {Map<string | Message, Message>} */
  messages = new Map() // in order of arrival
  bytes = 0

  /**
   * Returns whether the event is new here.
   * @param {Message} message
   */
  add(message) {
    const id = message.trace?.id ?? message
    if (this.messages.has(id)) return false
    this.messages.set(id, message)
    this.bytes += message.length
    for (const [key, oldest] of this.messages) {
      if (this.messages.size <= EVENTS_MAX && this.bytes <= BYTES_MAX) break
      this.messages.delete(key)
      this.bytes -= oldest.length
    }
    return true
  }

  /** @param {string} [eventId] */
  list(eventId) {
    const all = [...this.messages.values()]
    return all.filter(each => !eventId || each.eventId === eventId).sort(compareMessages)
  }
}
