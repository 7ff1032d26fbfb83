/** Checks keys and IDs. It needs no libsodium, so hosted applications can use it. */

import { blake2b } from '@noble/hashes/blake2.js'
import { adoptBytes, isEqual, toBytes } from './bytes.js'
import { KeyLengthError } from './errors.js'

/** @type {Record<string, string>} */
const REMEDIES = {
  clusterId: "pass await Encryption.createClusterId('name')",
  sharedKey: 'pass await Encryption.createSharedKey(), with your secret if you have one',
  key: 'pass await Encryption.createSharedKey(), with your secret if you have one',
  seed: 'pass a string to derive the keys from a text'
}
const TEXT_KEY = "decode it first, in Node.js for example with Buffer.from(text, 'hex')"
const OTHER_KEY = 'use the keys of await Encryption.createKeyPair()'
const UNSET = ['', 'undefined', 'null', 'None'] // what an unset variable becomes as text

/** @param {unknown} value */
function describe(value) {
  if (value instanceof Uint8Array) return value.length
  return value?.constructor?.name ?? String(value)
}

/**
 * @param {unknown} given
 * @param {number} size
 * @param {string} name
 */
export function checkLength(given, size, name) {
  const value = adoptBytes(given)
  if (!(value instanceof Uint8Array) || value.length !== size) {
    const remedy = REMEDIES[name] ?? (typeof value === 'string' ? TEXT_KEY : OTHER_KEY)
    throw new KeyLengthError(`${name} must be ${size} bytes, not ${describe(value)}: ${remedy}`)
  }
  return value
}

/** @param {unknown} given */
export function checkClusterId(given) {
  const value = adoptBytes(given)
  const isUnset = value instanceof Uint8Array && value.length === 1 && value[0] === 0 // in a packet
  if (value instanceof Uint8Array && value.length >= 1 && value.length <= 32 && !isUnset) return
  const problem = isUnset ? 'one zero byte' : describe(value)
  throw new KeyLengthError(`clusterId must be 1 to 32 bytes, not ${problem}: ${REMEDIES.clusterId}`)
}

/**
 * Throws RangeError for the key that an unset variable yields.
 * @param {Uint8Array} key
 */
export function checkSharedKey(key) {
  const secret = UNSET.find(text => isEqual(blake2b(toBytes(text), { dkLen: 32 }), key))
  if (secret === undefined) return
  throw new RangeError(
    `this room's secret is '${secret}', so anybody can join it: check that its variable is set. ` +
      'To open a room that anybody may read, pass `public: true`'
  )
}

/** @param {import('../wire/crypto.js').KeyPair} keys  perhaps of another realm */
export function adoptKeyPair(keys) {
  const publicKey = adoptBytes(keys.publicKey)
  const privateKey = adoptBytes(keys.privateKey)
  const isOurs = publicKey === keys.publicKey && privateKey === keys.privateKey
  return isOurs ? keys : { publicKey, privateKey }
}
