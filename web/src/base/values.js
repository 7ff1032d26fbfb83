/** Turns the value of an event into bytes, and refuses what would arrive as something else. */

import { toBytes } from './bytes.js'

const JSON_KINDS = ['Object', 'Array', 'String', 'Number', 'Boolean', 'Null', 'Undefined']

/**
 * Unlike instanceof, this also recognizes values from another frame.
 * @param {unknown} value
 */
const kindOf = value => Object.prototype.toString.call(value).slice('[object '.length, -1)

/**
 * Throws TypeError.
 * @param {any} value
 * @returns {Uint8Array}
 */
export function encodeValue(value) {
  if (value instanceof Uint8Array) return value
  if (typeof value === 'string') return toBytes(value)
  if (ArrayBuffer.isView(value)) {
    return new Uint8Array(value.buffer, value.byteOffset, value.byteLength)
  }
  if (kindOf(value).endsWith('ArrayBuffer')) return new Uint8Array(value)
  return toBytes(JSON.stringify(value, checkJson))
}

/**
 * @param {string} key
 * @param {any} value  after its toJSON()
 */
function checkJson(key, value) {
  const kind = typeof value === 'number' && !Number.isFinite(value) ? `${value}` : kindOf(value)
  const isMethod = key && typeof value === 'function'
  if (JSON_KINDS.includes(kind) || isMethod) return value
  throw new TypeError(
    `value: JSON cannot hold the ${kind}${key && ` at '${key}'`}; ${advise(value)}`
  )
}

/** @param {any} value */
function advise(value) {
  if (value.arrayBuffer) return 'send `await value.arrayBuffer()` as the whole value'
  if (value.byteLength !== undefined) return 'send bytes as the whole value, or encode them as text'
  return value.then ? 'await it first' : 'convert it to a plain object, an array or a string'
}
