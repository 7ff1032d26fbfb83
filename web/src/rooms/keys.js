/** Checks secrets, and derives a room's keys and fingerprint: tests/vectors/rooms.json. */

import { blake2b } from '@noble/hashes/blake2.js'
import { sha256 } from '@noble/hashes/sha2.js'
import { concat, randomBytes, toBytes, toHex } from '../base/bytes.js'
import { Encryption } from '../wire/crypto.js'

const SECRET_BYTES = 16
const SECRET_LENGTH_MIN = 16
const MISSING = ['', 'undefined', 'null', 'None'] // what an unset variable becomes in a text
const MAKE_ONE = 'make one with createSecret()'

/** A random secret for a room or an identity: 32 hexadecimal digits. */
export const createSecret = () => toHex(randomBytes(SECRET_BYTES))

/** @param {string} secret */
const isShort = secret => [...secret].length < SECRET_LENGTH_MIN

/**
 * @param {unknown} secret
 * @param {string} name
 */
function checkPresent(secret, name) {
  if (typeof (secret ?? '') !== 'string')
    throw new TypeError(`${name} must be a string: ${MAKE_ONE}`)
  if (MISSING.includes(String(secret).trim())) {
    throw new RangeError(`${name} is missing: check where it comes from, or ${MAKE_ONE}`)
  }
}

/**
 * @param {string} secret
 * @param {{public?: boolean, identitySecret?: string}} options
 */
export function checkSecret(secret, options) {
  checkPresent(secret, "the room's secret")
  if (secret === options.identitySecret) throw exposedIdentity()
  if (!isShort(secret) || options.public === true) return
  const problem = `has fewer than ${SECRET_LENGTH_MIN} characters, so others can guess it`
  const otherwise = 'To open a room that anybody may read, pass `public: true`'
  throw new RangeError(`the room's secret ${problem}: ${MAKE_ONE}. ${otherwise}`)
}

export const exposedIdentity = () =>
  new RangeError(
    "identitySecret equals the room's secret, so each member could act as this client: " +
      'make another one with createSecret()'
  )

/** @param {string} identitySecret */
export function deriveSigningKeys(identitySecret) {
  checkPresent(identitySecret, 'identitySecret')
  if (isShort(identitySecret)) {
    throw new RangeError(
      `identitySecret needs at least ${SECRET_LENGTH_MIN} characters: ${MAKE_ONE}`
    )
  }
  return Encryption.createKeyPair(identitySecret)
}

/** @param {Uint8Array} roomKey */
export const deriveMembersKey = roomKey =>
  blake2b(concat(toBytes('srpnode\0members'), roomKey), { dkLen: 32 })

/** @param {{clusterId: Uint8Array, subclusterId: Uint8Array}} room */
export function fingerprintOf({ clusterId, subclusterId }) {
  const digits = toHex(sha256(concat(toBytes('srpnode\0fingerprint'), clusterId, subclusterId)))
  return `${digits.slice(0, 4)}-${digits.slice(4, 8)}`
}
