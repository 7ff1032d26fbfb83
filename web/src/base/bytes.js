/** Bytes and text. */

import { bytesToHex, concatBytes } from '@noble/hashes/utils.js'

export { hexToBytes as fromHex } from '@noble/hashes/utils.js'

const encoder = new TextEncoder()
const decoder = new TextDecoder('utf-8', { ignoreBOM: true })

/**
 * Unlike instanceof, this also recognizes values from another frame.
 * @param {unknown} value
 */
export const kindOf = value => Object.prototype.toString.call(value).slice('[object '.length, -1)

/**
 * Turns a Uint8Array of another realm into one of ours, as libsodium takes no other, and noble no
 * such Buffer. Under jsdom, that concerns each Buffer and each result of TextEncoder. Other values
 * stay as they are.
 * @template T
 * @param {T} value
 * @returns {T | Uint8Array<any>}
 */
export function adoptBytes(value) {
  if (value instanceof Uint8Array || kindOf(value) !== 'Uint8Array') return value
  const { buffer, byteOffset, length } = /** @type {Uint8Array} */ (value)
  return new Uint8Array(buffer, byteOffset, length)
}

/** @param {Uint8Array} bytes */
export const toHex = bytes => bytesToHex(adoptBytes(bytes))

/** @param {Uint8Array[]} parts */
export const concat = (...parts) => concatBytes(...parts.map(adoptBytes))

/** @param {string} text */
export const toBytes = text => adoptBytes(encoder.encode(text))

/** @param {Uint8Array} bytes */
export const toText = bytes => decoder.decode(bytes)

/**
 * @param {Uint8Array} a
 * @param {Uint8Array} b
 */
export const isEqual = (a, b) => a.length === b.length && a.every((byte, i) => byte === b[i])

/** @param {number} size */
export const randomBytes = size => crypto.getRandomValues(new Uint8Array(size))

/**
 * A big-endian unsigned integer.
 * @param {number} value
 * @param {number} size  bytes
 */
export function toUint(value, size) {
  const bytes = new Uint8Array(size)
  for (let i = size - 1; value >= 1; i--, value = Math.floor(value / 256)) bytes[i] = value % 256
  return bytes
}

/**
 * The reverse of toUint(). NaN if the bytes are too short.
 * @param {Uint8Array} bytes
 * @param {number} at
 * @param {number} size
 */
export function readUint(bytes, at, size) {
  let value = 0
  for (let i = at; i < at + size; i++) value = value * 256 + bytes[i]
  return value
}
