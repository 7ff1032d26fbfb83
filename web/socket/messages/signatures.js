// Makes `packet.verified` mean that the holder of the key in `usr2` has sent this payload, under
// this name, to this room, as an event or as a direct message to this member.
//
// The peer signs only the payload, from its 65th byte on, so one signature fits all short events.
// It also lets anybody test guesses of those bytes. We sign a hash under the room's key instead.

import { Buffer } from 'socket:buffer'
import { sodium } from 'socket:crypto'
import { Packet } from 'socket:network'
import { STREAM, findRoomKey } from '../base/base.js'

const SIGNATURE_BYTES = 64
const PUBLIC_KEY_BYTES = 32
const STATEMENT_LABEL = 'srpnode\0message' // the key also signs other statements
const MASKED_BIT = 0x80 // in the last byte; Ed25519 never sets it

/** @type {(roomKey: Uint8Array, type: number, fields: Decoded, sealed: Uint8Array) => Uint8Array} */
export function makeStatement(roomKey, type, { clusterId, usr1, usr3, usr4 }, sealed) {
  const named = type === STREAM ? [clusterId, usr1, usr3, usr4] : [clusterId, usr1]
  const withLengths = named.flatMap(field => [[field.length], field])
  const covered = Buffer.concat([[type], ...withLengths, sealed].map(part => Buffer.from(part)))
  const hash = sodium.crypto_generichash(SIGNATURE_BYTES, covered, roomKey)
  return Buffer.concat([Buffer.from(STATEMENT_LABEL), Buffer.from(hash)])
}

/** @type {(core: Core, signing: Signing) => Wrapper} */
export function signMessages(core, { privateKey, sendsClear }) {
  return (split, kind, sealed, fields) => {
    if (sendsClear || !fields.sig) return split(kind, sealed, fields)
    const statement = makeStatement(findRoomKey(core, fields), kind.type, fields, sealed)
    const sig = Buffer.from(sodium.crypto_sign_detached(statement, privateKey))
    return split(kind, sealed, { ...fields, sig })
  }
}

/**
 * The handlers get a copy, because the cache may hold the packet. The peer then checks whatever
 * signature the copy has, by its own rule.
 * @type {(core: Core, signing: Signing) => Wrapper}
 */
export function verifyMessages(core, { acceptsClear }) {
  return (deliver, packet, ...rest) => {
    const copy = Packet.from(packet.copy()) // rc.8 would copy an untyped packet again
    const roomKey = findRoomKey(core, packet)
    if (roomKey && isSigned(roomKey, packet)) copy.verified = true
    const needsPeersCheck = roomKey && acceptsClear && !copy.verified
    copy.sig = needsPeersCheck ? unmask(roomKey, packet) : Buffer.alloc(0)
    return deliver(copy, ...rest)
  }
}

/** @type {(roomKey: Uint8Array, packet: Decoded) => boolean} */
export function isSigned(roomKey, packet) {
  const { type, sig, usr2, message } = packet
  if (sig.length !== SIGNATURE_BYTES || usr2.length !== PUBLIC_KEY_BYTES) return false
  if (!(message instanceof Uint8Array)) return false // the peer has parsed a stranger's JSON
  const statement = makeStatement(roomKey, type, packet, message)
  return sodium.crypto_sign_verify_detached(sig, statement, usr2)
}

/**
 * The module of 0.19.0 has XORed the peer's signature with a keyed hash of the sealed payload.
 * @type {(roomKey: Uint8Array, packet: Decoded) => Uint8Array}
 */
function unmask(roomKey, { sig, message }) {
  const isMasked = sig[SIGNATURE_BYTES - 1] & MASKED_BIT
  if (!isMasked || !(message instanceof Uint8Array)) return sig
  const mask = sodium.crypto_generichash(SIGNATURE_BYTES, message, roomKey)
  mask[SIGNATURE_BYTES - 1] |= MASKED_BIT
  return Buffer.from(mask.map((byte, at) => byte ^ sig[at]))
}

/** @type {(keys: {publicKey: Uint8Array, privateKey: Uint8Array}, setting: unknown) => Signing} */
export function readSigning({ publicKey, privateKey }, clearSignatures) {
  const acceptsClear = Boolean(clearSignatures)
  const sendsClear = acceptsClear && clearSignatures !== 'accept'
  return { key: publicKey, privateKey, acceptsClear, sendsClear }
}
