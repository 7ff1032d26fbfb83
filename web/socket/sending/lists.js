// The questions of an outbox to a server, and their responses.
//
// srpnode takes a list of packet IDs (core/cache/outbox_lists.pxd). A plain Socket peer that acts
// as a server takes only a summary that covers one ID.

import { Buffer } from 'socket:buffer'
import { Cache, Packet } from 'socket:network'
import { SYNC } from '../base/base.js'
import { SHORT_ID_DIGITS } from '../base/saved.js'
import { AWAITS_COMMITS, TAKES_LISTS } from '../servers/verdict.js'

export const LISTED_IDS = 128
export const LACKING = 1
export const WITHHELD = 2 // the server has the packet, but not on its disk
export const CONFIRMED = 3
const OUTBOX_LIST_LABEL = 9 // in `usr1`
const OUTBOX_STATES_LABEL = 10
const LIST_ITEM = /(.{12})(..)/g // in hex: a short ID and its state
const NO_HASH = '00'.repeat(20) // it differs from the server's, so the server responds

/** @type {(server: Entry) => boolean} */
export function takesLists(server) {
  return Boolean(server.verdict.features & TAKES_LISTS)
}

/** @type {(server: Entry) => boolean} whether it can hold its response until the commit */
export function awaitsCommits(server) {
  return Boolean(server.verdict.features & AWAITS_COMMITS)
}

/** @type {(packets: WaitingPacket[], awaitsCommit?: boolean) => Promise<Uint8Array>} */
export function encodeList(packets, awaitsCommit = false) {
  const spare = awaitsCommit ? '01' : '00'
  const message = Buffer.from(packets.map(({ id }) => id + spare).join(''), 'hex')
  return Packet.encode(new Packet({ type: SYNC, usr1: [OUTBOX_LIST_LABEL], message }))
}

/**
 * The summary has one bucket, for the last digit. A server responds with its summary of the bucket.
 * @type {(packet: WaitingPacket) => Promise<Uint8Array>}
 */
export function encodeQuestion({ id }) {
  const buckets = [...'0123456789abcdef'].map(digit => (id.endsWith(digit) ? NO_HASH : null))
  const message = Cache.encodeSummary({ prefix: id.slice(0, -1), hash: NO_HASH, buckets })
  return Packet.encode(new Packet({ type: SYNC, message }))
}

/** @type {(sync: Decoded) => Map<string, number> | undefined} by short ID, if it is a response */
export function decodeStates({ message, usr1 }) {
  if (usr1.length === 1 && usr1[0] === OUTBOX_STATES_LABEL) {
    const items = [...message.toString('hex').matchAll(LIST_ITEM)]
    return new Map(items.map(([, id, state]) => [id, parseInt(state, 16)]))
  }
  if (usr1.some(Boolean) || message?.[0] !== SHORT_ID_DIGITS) return undefined
  const { prefix, buckets } = Cache.decodeSummary(message)
  return new Map([[prefix, buckets.some(Boolean) ? CONFIRMED : LACKING]])
}
