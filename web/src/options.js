/** Converts the options of network() that may have a unit or another spelling. */

import { adoptBytes } from './base/bytes.js'
import { adoptKeyPair } from './base/keys.js'
import { NETWORK_OPTIONS, refuseUnknown } from './base/known.js'
import { count, hexId, milliseconds, perMinute, size } from './base/parse.js'
import { Token } from './wire/token.js'

/**
 * @typedef {Record<'keepAliveMs' | 'cacheBytes' | 'memoryBytes' | 'maxPeers' |
 *   'publishPerMinute', number>} Quantities
 */

const PARSERS = {
  peerId: hexId,
  port: count,
  keepAliveMs: milliseconds,
  cacheBytes: size,
  memoryBytes: size,
  maxPeers: count,
  publishPerMinute: perMinute
}

/**
 * Returns the options with plain numbers and a lower-case peerId. Throws RangeError, TypeError.
 * @param {Record<string, any>} options
 * @returns {any}
 */
export function parseOptions(options) {
  refuseUnknown(options, NETWORK_OPTIONS)
  const parsed = { ...options }
  parsed.clusterId &&= adoptBytes(parsed.clusterId)
  parsed.signingKeys &&= adoptKeyPair(parsed.signingKeys)
  for (const [name, parse] of Object.entries(PARSERS)) {
    if (typeof options[name] === 'string') parsed[name] = parse(options[name], name)
  }
  if ('memoryBytes' in parsed && parsed.memoryBytes === undefined) delete parsed.memoryBytes
  if (!((parsed.memoryBytes ?? 1) > 0)) {
    throw new RangeError(
      `memoryBytes: must be a positive size such as '32MB', not ${options.memoryBytes}`
    )
  }
  const { token = null } = options
  if (token !== null && typeof token !== 'function') parsed.token = new Token(token)
  return parsed
}
