/** IP addresses, their binary form and their scope. tests/policy/scope.json holds the rules. */

import { toHex } from '../base/bytes.js'
import { isAddress } from './message.js'

const PORT_MIN = 1024
const PORT_MAX = 65535
const GROUPS = 8

/** @typedef {import('../core/core.js').Endpoint} Endpoint */
/** @typedef {'invalid' | 'loopback' | 'private' | 'public'} Scope */

/**
 * The first matching prefix decides (RFC 6890). Documentation networks count as public, because
 * test networks use them.
 */
const SCOPES = /** @type {[string, number, Scope][]} */ ([
  ['0.0.0.0', 8, 'invalid'],
  ['224.0.0.0', 3, 'invalid'],
  ['127.0.0.0', 8, 'loopback'],
  ['10.0.0.0', 8, 'private'],
  ['100.64.0.0', 10, 'private'],
  ['169.254.0.0', 16, 'private'],
  ['172.16.0.0', 12, 'private'],
  ['192.168.0.0', 16, 'private'],
  ['0.0.0.0', 0, 'public'],
  ['::1', 128, 'loopback'],
  ['fc00::', 7, 'private'],
  ['2000::', 3, 'public'],
  ['64:ff9b::', 96, 'public']
]).map(([prefix, bits, scope]) => ({ prefix: parseAddress(prefix), bits, scope }))

/** @param {string} address */
export const isIpv6 = address => address.includes(':')

/** @type {(host: string, port: number) => string} as in a URL or a command */
export const formatEndpoint = (host, port) => `${isIpv6(host) ? `[${host}]` : host}:${port}`

/**
 * @param {string} text
 * @returns {Uint8Array | null} 4 or 16 bytes, or null if the text is not an IP address
 */
export function parseAddress(text) {
  if (isAddress(text)) return new Uint8Array(text.split('.').map(Number))
  const halves = text.split('::').map(half => (half ? half.split(':') : []))
  const [head, tail = []] = halves
  const omitted = GROUPS - head.length - tail.length
  if (halves.length > 2 || (halves.length === 2 ? omitted < 1 : omitted !== 0)) return null
  const groups = [...head, ...Array(omitted).fill('0'), ...tail]
  if (!groups.every(group => /^[\da-f]{1,4}$/i.test(group))) return null
  return Uint8Array.from(groups.map(group => parseInt(group, 16)).flatMap(n => [n >> 8, n & 255]))
}

/**
 * @param {Uint8Array} address
 * @param {Uint8Array} prefix
 * @param {number} bits
 */
export const hasPrefix = (address, prefix, bits) =>
  address.length === prefix.length &&
  prefix.every(
    (byte, i) => 8 * i >= bits || !((byte ^ address[i]) >> Math.max(0, 8 * i + 8 - bits))
  )

/**
 * @param {string} address
 * @returns {Scope}
 */
export function scopeOf(address) {
  const bytes = parseAddress(address)
  const row = bytes && SCOPES.find(({ prefix, bits }) => hasPrefix(bytes, prefix, bits))
  return row?.scope ?? 'invalid'
}

/**
 * The /24 or /48 of an address, as a key for rate limits.
 * @param {string} address
 */
export const networkOf = address =>
  parseAddress(address)
    .subarray(0, isIpv6(address) ? 6 : 3)
    .join()

/**
 * Whether we may send to an endpoint that another peer names. It must be public or of our own
 * scope, must not be our own, and must not have a privileged port.
 * @param {Endpoint} endpoint
 * @param {Endpoint} own
 */
export function mayContact({ address, port }, own) {
  const scope = scopeOf(address)
  if (scope === 'invalid' || port < PORT_MIN || port > PORT_MAX) return false
  if (address === own.address && port === own.port) return false
  return scope === 'public' || scope === scopeOf(own.address)
}

/**
 * The canonical text of an address (RFC 5952).
 * @param {Uint8Array} bytes
 */
export function formatAddress(bytes) {
  if (bytes.length === 4) return bytes.join('.')
  return new URL(`http://[${toHex(bytes).match(/.{4}/g).join(':')}]`).hostname.slice(1, -1)
}

/** @param {Endpoint} endpoint */
export const writeEndpoint = ({ address, port }) =>
  Uint8Array.of(...parseAddress(address), port >> 8, port & 255)

/** @param {Uint8Array} bytes  an address and a port */
export const readEndpoint = bytes => ({
  address: formatAddress(bytes.subarray(0, -2)),
  port: (bytes.at(-2) << 8) | bytes.at(-1)
})
