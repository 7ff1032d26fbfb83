/** The messages between members: kind u8 | number u32 | name size u8 | name | body. */

import { concat, readUint, toBytes, toUint } from '../../base/bytes.js'
import { TooLargeError } from '../../base/errors.js'
import * as data from '../data.js'

export const PRESENCE = 1
export const BROADCAST = 2
export const CALL = 3
export const CANCEL = 4
export const RESULT = 5
export const ERROR = 6
export const PACE = 7
// The number of PACE: how a member keeps up with broadcasts.
export const READY = 0
export const BEHIND = 1
export const MISSING = 2
export const NUMBERS = 2 ** 32
export const BODY_BYTES_MAX = 4_000_000
export const PRESENCE_BYTES_MAX = 4096
export const ERROR_BYTES_MAX = 4096
const HEAD_BYTES = 6
const NAME_BYTES_MAX = 255
const EMPTY = new Uint8Array()

const strict = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })

/** @typedef {{kind: number, number: number, name: string, body: Uint8Array}} Frame */

/**
 * @param {number} kind
 * @param {number} number
 * @param {string} [name]
 * @param {Uint8Array} [body]
 */
export function encode(kind, number, name = '', body = EMPTY) {
  const encoded = name ? toBytes(name) : EMPTY
  const head = new Uint8Array(HEAD_BYTES)
  head[0] = kind
  head.set(toUint(number, 4), 1)
  head[HEAD_BYTES - 1] = encoded.length
  return concat(head, encoded, body)
}

/**
 * @param {Uint8Array} payload
 * @returns {Frame | null} null if it is malformed, or of an unknown kind
 */
export function decode(payload) {
  const kind = payload[0]
  if (payload.length < HEAD_BYTES || kind < PRESENCE || kind > PACE) return null
  const start = HEAD_BYTES + payload[HEAD_BYTES - 1]
  const most = kind === PRESENCE ? PRESENCE_BYTES_MAX : BODY_BYTES_MAX
  if (start > payload.length || payload.length - start > most) return null
  try {
    const name = start > HEAD_BYTES ? strict.decode(payload.subarray(HEAD_BYTES, start)) : ''
    return { kind, number: readUint(payload, 1, 4), name, body: payload.subarray(start) }
  } catch {
    return null
  }
}

/** @param {string} name */
export function checkName(name) {
  if (typeof name !== 'string') {
    throw new TypeError(`name: pass a text, such as 'status', not ${typeof name}`)
  }
  const isShort = 3 * name.length <= NAME_BYTES_MAX || toBytes(name).length <= NAME_BYTES_MAX
  if (name && isShort) return
  throw new RangeError(`name: use 1 to ${NAME_BYTES_MAX} bytes, and put the rest into the data`)
}

/** @param {unknown} value */
export function encodeBody(value) {
  const body = data.encode(value)
  if (body.length <= BODY_BYTES_MAX) return body
  throw new TooLargeError(
    `a broadcast, call or result has at most ${BODY_BYTES_MAX} bytes, not ${body.length}: ` +
      'upload() the data and pass its reference, or send it through a byte stream'
  )
}
