// Hides the signature of a payload under the room's key.
//
// The peer signs a payload from its 65th byte on, and sends the signature in the clear, so anybody
// can test guesses of those bytes. We XOR it with a keyed hash of the sealed payload. The last bit
// of an Ed25519 signature is never set, so that bit marks a masked one.

import { Buffer } from 'socket:buffer'
import { sodium } from 'socket:crypto'

const SIGNATURE_BYTES = 64
const MASKED_BIT = 0x80

/** @type {(core: Core, fields: Decoded, sealed: Uint8Array) => Uint8Array} */
function toggleMask(core, { sig, subclusterId }, sealed) {
  const keys = core.encryption.keys[Buffer.from(subclusterId).toString('base64')]
  if (!keys) return sig
  const mask = sodium.crypto_generichash(SIGNATURE_BYTES, sealed, keys.privateKey)
  mask[SIGNATURE_BYTES - 1] |= MASKED_BIT
  return Buffer.from(mask.map((byte, at) => byte ^ sig[at]))
}

/** @type {(core: Core, signing: Signing) => Wrapper} */
export function maskSignature(core, { isClear }) {
  return (split, type, sealed, fields) => {
    if (isClear || !fields.sig) return split(type, sealed, fields)
    return split(type, sealed, { ...fields, sig: toggleMask(core, fields, sealed) })
  }
}

/**
 * The handlers get a copy, because the cache may hold the packet.
 * @type {(core: Core) => Wrapper}
 */
export function unmaskSignature(core) {
  return (deliver, packet, ...rest) => {
    const copy = packet.copy()
    const isMasked = packet.sig[SIGNATURE_BYTES - 1] & MASKED_BIT
    if (isMasked) copy.sig = toggleMask(core, packet, packet.message)
    return deliver(copy, ...rest)
  }
}
