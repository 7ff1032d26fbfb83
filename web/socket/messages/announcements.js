// Lets a reader trust the name, size and `meta` of a bulky event, without the rest of it.
//
// The event's own signature covers the whole payload, and the key stream of its `meta` depends on
// the payload's start. So the announcement is the head and fragment 1, with a second signature, in
// fields that other readers ignore:
//
//   head        `usr4` has the hash of the sealed payload.
//   fragment 1  `sig` covers the name, all that the head says, and the payload's start.
//   the others  `usr4` asks the servers to send them only on request (core/cache/pulls.pxd).
//
// An event's `id` is the ID of its first packet and that hash. So a download needs nothing else,
// and cannot bring other bytes.

import { Buffer } from 'socket:buffer'
import { sodium } from 'socket:crypto'
import { Packet, sha256 } from 'socket:network'
import { PUBLISH, findRoomKey } from '../base/base.js'
import { PAYLOAD_BYTES, SEALING_BYTES, isBulkyHead } from './assembly.js'
import { readSignedMeta } from './meta.js'
import { isSigned, makeStatement } from './signatures.js'

const ANNOUNCEMENT = 0x85 // as the type in a statement
const ON_DEMAND = 1
const HASH_BYTES = 32
const EVENT_ID = /^(?<head>[0-9a-f]{2,64})[0-9a-f]{64}$/

/** @type {(head: Decoded, first: Decoded) => Uint8Array} what the second signature covers */
function describeStart({ packetId, usr4, sig, message }, first) {
  const { size, indexes, ts, meta } = message
  const fields = [packetId, usr4, sig].map(each => Buffer.from(each).toString('hex'))
  const text = JSON.stringify([...fields, size, indexes, meta.ts || ts, meta.srp])
  return Buffer.concat([Buffer.from(text), Buffer.from(first.message)])
}

/** @type {(core: Core, signing: Signing) => Wrapper} it gets the payload in its final form */
export function announceBulkyEvents(core, { privateKey, sendsClear }) {
  return async (split, kind, sealed, fields) => {
    const packets = await split(kind, sealed, fields)
    const [head, first, ...rest] = packets
    if (kind.type !== PUBLISH || !isBulkyHead(head) || sendsClear || !fields.sig) return packets
    head.usr4 = Buffer.from(await sha256(sealed), 'hex')
    const roomKey = findRoomKey(core, fields)
    const statement = makeStatement(roomKey, ANNOUNCEMENT, fields, describeStart(head, first))
    first.sig = Buffer.from(sodium.crypto_sign_detached(statement, privateKey))
    for (const each of rest) each.usr4 = Buffer.from([ON_DEMAND])
    return packets
  }
}

/**
 * Returns the packet that the handlers get, if the sender has signed this start of an event.
 * @type {(core: Core, packets: Decoded[]) => Decoded | undefined}
 */
export function readAnnouncement(core, [head, first]) {
  const { size, indexes } = head.message
  const isPlausible = head.usr4.length === HASH_BYTES && indexes === Math.ceil(size / PAYLOAD_BYTES)
  if (!isPlausible || !(first?.message instanceof Uint8Array)) return undefined
  const roomKey = findRoomKey(core, head)
  const message = describeStart(head, first)
  if (!isSigned(roomKey, { ...head, type: ANNOUNCEMENT, sig: first.sig, message })) return undefined
  return Object.assign(Packet.from({ ...head }), {
    verified: true,
    meta: readSignedMeta(roomKey, first.message, head.message),
    size: size - SEALING_BYTES,
    id: makeEventId(head, head.usr4.toString('hex'))
  })
}

/** @type {(first: Decoded, hash: string) => string} for the hash of the sealed payload */
export function makeEventId({ packetId }, hash) {
  return packetId.toString('hex') + hash
}

/** @type {(id: unknown) => string | undefined} the ID of the first packet, if it is an event's */
export function readHeadId(id) {
  return typeof id === 'string' ? EVENT_ID.exec(id)?.groups.head : undefined
}
