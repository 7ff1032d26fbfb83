// Repairs the handling of large messages, which travel in fragments.

import { warnOnce } from './base.js'
import { makeChallenge } from './entry.js'

const FRAGMENT_BYTES = 1024
const META_BYTES = 940 // the rest of the first fragment holds the size and the times
const INCOMPLETE_MS = 2000 // after the newest fragment of a message

/**
 * The ID of a fragmented message covers only its size, its millisecond and its `meta`. Receivers
 * mix the fragments of two messages with one ID, also those of different senders.
 * @type {Wrapper}
 */
export function makeHeadsUnique(split, type, message, fields) {
  const isLarge = message?.length > FRAGMENT_BYTES // the answer to a query may be no buffer
  return split(type, message, { ...fields, meta: isLarge ? addNonce(fields.meta) : fields.meta })
}

/** @type {(meta: any) => object} */
function addNonce(meta) {
  const content = meta?.toJSON?.() ?? meta
  const unique = { ...content, srpNonce: makeChallenge() }
  const text = JSON.stringify(unique)
  // The peer takes the number of characters for that of the bytes, and so cuts the JSON short.
  if (/\P{ASCII}/u.test(text)) warnOnce('a large message is lost unless its `meta` is all ASCII.')
  return Array.isArray(content) || text.length > META_BYTES ? meta : unique
}

/**
 * rc.8 clears this buffer at the head of each direct message, although others may be incomplete.
 * @type {(core: Core) => Wrapper}
 */
export function keepRecentFragments({ streamBuffer }) {
  return () => dropStaleFragments(streamBuffer, INCOMPLETE_MS)
}

/**
 * Drops each direct message whose newest fragment is older than `ageMs`.
 * @type {(fragments: Map<string, Decoded>, ageMs: number) => void}
 */
export function dropStaleFragments(fragments, ageMs) {
  const headOf = each => (each.index === 0 ? each.packetId : each.previousId).toString('hex')
  const newestMs = new Map([...fragments.values()].map(each => [headOf(each), each.timestamp]))
  for (const [id, fragment] of fragments) {
    if (Date.now() - newestMs.get(headOf(fragment)) > ageMs) fragments.delete(id)
  }
}

/**
 * 0.5.4 hands each part of its own large event to the handlers, in order and without a pause.
 * @type {(core: Core) => Wrapper}
 */
export function composeOwnEvents(core) {
  let parts
  return async (onPacket, packet, ...rest) => {
    if (packet.index < 0) return onPacket(packet, ...rest)
    // compose() changes the head's `meta`, which mcast() is still encoding.
    const message = packet.index === 0 ? JSON.parse(JSON.stringify(packet.message)) : packet.message
    if (packet.index === 0) parts = new Map()
    parts.set(packet.packetId.toString('hex'), { ...packet, message })
    const [head] = parts.values()
    if (packet.index < head.message.indexes) return
    onPacket(await core.cache.compose(packet, parts), ...rest)
  }
}
