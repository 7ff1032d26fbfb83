// Lets the week of a large event count from its confirmation, even after an interrupted upload.
//
// A server keeps an event for a week from its first packet, and ignores a copy of a packet that it
// has. So if the rest of an event is late, the whole event leaves again as a new edition: the same
// sealed payload under new packet IDs. Readers know an event by that payload, so they get it once,
// and drop the unfinished edition (reassembly.js).

import { Packet, sha256 } from 'socket:network'
import { deriveFragmentId } from '../messages/fragments.js'

const LATE_REST_MS = 3_600_000

/**
 * Each edition may take as long as all earlier ones together. Otherwise a large event might never
 * leave a program that is open only for moments.
 * @param {WaitingEvent} event
 */
export function needsNewEdition({ begunMs, addedMs, ttlMs, parts, head }) {
  const isLate = Date.now() - begunMs > Math.max(LATE_REST_MS, head?.ts - addedMs)
  return isLate && ttlMs === Packet.ttl && parts.length === head.indexes + 1
}

/**
 * All IDs follow from the head, whose time no signature covers.
 * @type {(event: WaitingEvent) => Promise<Uint8Array[]>}
 */
export async function makeNewEdition({ parts }) {
  const packets = parts.map(each => Packet.decode(each.data))
  const [head, ...fragments] = packets.sort((one, other) => one.index - other.index)
  head.message.ts = Date.now()
  head.packetId = await sha256(head.message, { bytes: true })
  for (const fragment of fragments) {
    const before = packets[fragment.index - 1]
    fragment.previousId = head.packetId
    fragment.packetId = await deriveFragmentId(before.packetId, fragment.message)
    before.nextId = fragment.packetId
  }
  return Promise.all(packets.map(each => Packet.encode(each)))
}
