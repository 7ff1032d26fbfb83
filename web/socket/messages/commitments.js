// Lets a sealed payload commit to its `meta`, so that the payload's signature covers that too.
//
// A sealed box begins with a public key that its sender has drawn. We derive that key from the
// room's key, the box's content and the `meta` instead. The result is an ordinary sealed box, which
// any peer opens. X25519 ignores the highest bit of a key, so that bit says that the box commits.

import { Buffer } from 'socket:buffer'
import { sodium } from 'socket:crypto'

const BOX_KEY_BYTES = 32
const BOX_NONCE_BYTES = 24
const CONTENT_ID_BYTES = 64 // the content begins with a signature of its random rest
const COMMITS_BIT = 0x80 // in the last byte of the key
const COMMITMENT_LABEL = 'srpnode\0meta'

/** @type {(sealed: Uint8Array) => boolean} */
export function isCommitting(sealed) {
  return Boolean(sealed[BOX_KEY_BYTES - 1] & COMMITS_BIT)
}

/** @type {(roomKey: Uint8Array, sealed: Uint8Array, text: string) => Uint8Array} */
export function commitTo(roomKey, sealed, text) {
  const { content, receiver } = openOuterBox(roomKey, sealed)
  const { publicKey, privateKey } = deriveBoxKeys(roomKey, content, text)
  const nonce = sodium.crypto_generichash(BOX_NONCE_BYTES, joinBytes(publicKey, receiver))
  return joinBytes(publicKey, sodium.crypto_box_easy(content, nonce, receiver, privateKey))
}

/** @type {(roomKey: Uint8Array, sealed: Uint8Array, text: string) => boolean} */
export function isCommittedTo(roomKey, sealed, text) {
  try {
    const { publicKey } = deriveBoxKeys(roomKey, openOuterBox(roomKey, sealed).content, text)
    return sodium.memcmp(publicKey, sealed.subarray(0, BOX_KEY_BYTES))
  } catch {
    return false // it is no box for this room
  }
}

/**
 * @param {Uint8Array} roomKey its second half is the public key
 * @param {Uint8Array} sealed
 * @returns {{content: Uint8Array, receiver: Uint8Array}}
 */
function openOuterBox(roomKey, sealed) {
  const receiver = sodium.crypto_sign_ed25519_pk_to_curve25519(roomKey.subarray(BOX_KEY_BYTES))
  const secret = sodium.crypto_sign_ed25519_sk_to_curve25519(roomKey)
  return { content: sodium.crypto_box_seal_open(sealed, receiver, secret), receiver }
}

/**
 * @param {Uint8Array} roomKey
 * @param {Uint8Array} content
 * @param {string} text
 * @returns {{publicKey: Uint8Array, privateKey: Uint8Array}}
 */
function deriveBoxKeys(roomKey, content, text) {
  const covered = joinBytes(COMMITMENT_LABEL, content.subarray(0, CONTENT_ID_BYTES), text)
  const keys = sodium.crypto_box_seed_keypair(
    sodium.crypto_generichash(BOX_KEY_BYTES, covered, roomKey)
  )
  keys.publicKey[BOX_KEY_BYTES - 1] |= COMMITS_BIT
  return keys
}

/** @type {(...parts: (Uint8Array | string)[]) => Uint8Array} */
function joinBytes(...parts) {
  return Buffer.concat(parts.map(part => Buffer.from(part)))
}
