// Keeps large messages that travel at the same time from spoiling each other.

import { makeChallenge } from './entry.js'

const FRAGMENT_BYTES = 1024
const INCOMPLETE_MS = 10_000

/**
 * The ID of a fragmented message covers only its size, its millisecond and its `meta`. Receivers
 * mix the fragments of two messages with one ID, also those of different senders.
 * @param {Core} core
 */
export function makeHeadsUnique(core) {
  const split = core._message2packets
  core._message2packets = (type, message, fields) => {
    const isLarge = message?.length > FRAGMENT_BYTES // the answer to a query may be no buffer
    if (!isLarge) return split.call(core, type, message, fields)
    const meta = { ...fields.meta, srpNonce: makeChallenge() }
    return split.call(core, type, message, { ...fields, meta })
  }
}

/**
 * rc.8 clears this buffer at the head of each direct message, although others may be incomplete.
 * @param {Core} core
 */
export function keepRecentFragments({ streamBuffer }) {
  if (!streamBuffer) return
  streamBuffer.clear = () => {
    for (const [id, fragment] of streamBuffer) {
      if (Date.now() - fragment.timestamp > INCOMPLETE_MS) streamBuffer.delete(id)
    }
  }
}
