/** Converts the options of network() that may have a unit or another spelling. */

import { count, hexId, milliseconds, perMinute, size } from './base/parse.js'

/**
 * @typedef {Record<'keepAliveMs' | 'cacheBytes' | 'maxPeers' | 'publishPerMinute', number>}
 *   Quantities
 */

const PARSERS = {
  peerId: hexId,
  port: count,
  keepAliveMs: milliseconds,
  cacheBytes: size,
  maxPeers: count,
  publishPerMinute: perMinute
}

/**
 * Returns the options with plain numbers and a lower-case peerId. Throws RangeError.
 * @param {Record<string, any>} options
 * @returns {any}
 */
export function parseOptions(options) {
  const parsed = { ...options }
  for (const [name, parse] of Object.entries(PARSERS)) {
    if (typeof options[name] === 'string') parsed[name] = parse(options[name], name)
  }
  return parsed
}
