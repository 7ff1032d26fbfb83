/** Checks keys and IDs. It needs no cryptography, so hosted applications can use it. */

import { KeyLengthError } from './errors.js'

/** @type {Record<string, string>} */
const REMEDIES = {
  clusterId: "pass await Encryption.createClusterId('name')",
  sharedKey: 'pass await Encryption.createSharedKey(), with your secret if you have one',
  key: 'pass await Encryption.createSharedKey(), with your secret if you have one',
  seed: 'pass a string to derive the keys from a text'
}

/** @param {unknown} value */
function describe(value) {
  if (value instanceof Uint8Array) return value.length
  return value?.constructor?.name ?? String(value)
}

/**
 * @param {unknown} value
 * @param {number} size
 * @param {string} name
 */
export function checkLength(value, size, name) {
  if (!(value instanceof Uint8Array) || value.length !== size) {
    const remedy = REMEDIES[name] ?? 'use the keys of await Encryption.createKeyPair()'
    throw new KeyLengthError(`${name} must be ${size} bytes, not ${describe(value)}: ${remedy}`)
  }
  return value
}
