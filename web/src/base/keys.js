/** Checks keys and IDs. It needs no cryptography, so hosted applications can use it. */

import { KeyLengthError } from './errors.js'

/**
 * @param {unknown} value
 * @param {number} size
 * @param {string} name
 */
export function checkLength(value, size, name) {
  if (!(value instanceof Uint8Array) || value.length !== size) {
    throw new KeyLengthError(`${name}: ${size} bytes wanted; make one with Encryption`)
  }
  return value
}
