/**
 * Parses quantities, IDs and endpoints in API options, like srpnode/parse.py. Every parser throws a
 * RangeError that starts with the `name` of the option. Numbers are returned unchanged.
 */

export const DEFAULT_PORTS = [3511, 3512] // of a node's two identities
const TEXT_MAX = 64 // characters of a quantity

const MILLISECONDS = new Map(
  Object.entries({
    'ms msec millisecond milliseconds': 1,
    's sec secs second seconds': 1000,
    'm min mins minute minutes': 60_000,
    'h hr hrs hour hours': 3_600_000,
    'd day days': 86_400_000,
    'w week weeks': 604_800_000,
    'mo month months': 2_629_800_000,
    'y year years': 31_557_600_000
  }).flatMap(([units, factor]) => units.split(' ').map(unit => [unit, factor]))
)
const TERM = /\+?((?:\d+(?:_\d+)*(?:\.\d*)?|\.\d+)(?:e[+-]?\d{1,2})?)\s*([a-z]*)\s*/gi
const IPV4 = /^((25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)(\.(?!$)|$)){4}$/
const CREDENTIALS = /^(\w+:\/\/|(?=[^@:]*:)).*@/s // of a URL, or USER:PASSWORD@HOST
const NAME = /^([\p{L}\d_-]{1,63}\.)*[\p{L}\d_-]{1,63}\.?$/u

/**
 * @param {string} expected
 * @param {unknown} value
 * @param {string} name
 */
function invalid(expected, value, name) {
  const text = String(value).replace(CREDENTIALS, '$1…@')
  const shown = typeof value === 'string' ? JSON.stringify(text.slice(0, 80)) : text
  return new RangeError(`${name && `${name}: `}must be ${expected}, not ${shown}`)
}

/**
 * Removes the error of a floating-point product.
 * @param {number} number
 */
const tidy = number => Number(number.toFixed(3))

/**
 * Splits "1h 30min" into numbers and units. Empty if the value has another form.
 * @param {unknown} value
 * @returns {[number, string][]}
 */
function split(value) {
  if (typeof value === 'number' && !Number.isNaN(value)) return [[value, '']]
  if (typeof value !== 'string' || value.length > TEXT_MAX) return []
  if (value.trim().replace(TERM, '')) return []
  return [...value.matchAll(TERM)].map(term => [Number(term[1].replaceAll('_', '')), term[2]])
}

/**
 * 30000, "30s" or "1h 30min" in milliseconds. null and undefined stay as they are.
 * @param {number | string | null | undefined} value
 * @returns {number}
 */
export function milliseconds(value, name = '') {
  if (value === undefined || value === null) return /** @type {any} */ (value)
  const terms = split(value)
  if (terms.length === 1 && !terms[0][1]) return terms[0][0]
  // "M" is a month to systemd and a minute to others.
  const parts = terms.map(([n, unit]) => n * MILLISECONDS.get(unit !== 'M' && unit.toLowerCase()))
  if (!parts.length || parts.some(Number.isNaN)) {
    throw invalid('a number of milliseconds or a duration like "30s" or "2h"', value, name)
  }
  return tidy(parts.reduce((sum, part) => sum + part))
}

/**
 * A number with an SI or binary prefix and a unit that matches `suffix`, else NaN.
 * @param {unknown} value
 */
function scale(value, suffix = '') {
  const terms = split(value)
  const unit = terms[0]?.[1].toLowerCase().match(`^(?:([kmgtp])(i?))?(?:${suffix})$`)
  if (!unit || terms.length > 1) return NaN
  return tidy(terms[0][0] * (unit[2] ? 1024 : 1000) ** ('kmgtp'.indexOf(unit[1]) + 1))
}

/**
 * 10000, "10_000" or "10k" as a number.
 * @param {number | string} value
 */
export function count(value, name = '') {
  const number = scale(value)
  // "5m" is more likely a misplaced duration than five million.
  if (number === value || (Number.isInteger(number) && !/m\s*$/.test(`${value}`))) return number
  throw invalid('an integer', value, name)
}

/**
 * 16e6, "16MB" or "1.5 GiB" in bytes. "16Mb" could mean bits, so it is refused.
 * @param {number | string} value
 */
export function size(value, name = '') {
  const number = scale(value, 'b|bytes?|')
  if (/[KMGTP]b\s*$/.test(`${value}`) || !(Number.isInteger(number) || number > 1024)) {
    throw invalid('a number of bytes or a size like "16MB" or "1GiB"', value, name)
  }
  return Math.round(number)
}

/**
 * 600, "600/min" or "10/s" as a number of events per minute.
 * @param {number | string} value
 */
export function perMinute(value, name = '') {
  const parts = /^(.*)\/(.*)$/.exec(`${value}`)
  if (!parts) return count(value, name)
  const number = (scale(parts[1]) * 60_000) / MILLISECONDS.get(parts[2].trim().toLowerCase())
  if (!Number.isInteger(number)) throw invalid('an integer or a rate like "10/s"', value, name)
  return number
}

/**
 * A peer or cluster ID in lower case.
 * @param {unknown} value
 */
export function hexId(value, name = '') {
  if (typeof value !== 'string' || !/^[0-9a-f]{64}$/i.test(value.trim())) {
    throw invalid('64 hexadecimal digits', value, name)
  }
  return value.trim().toLowerCase()
}

/**
 * An IP address in canonical form or a host name in lower case, else ''.
 * @param {string} value
 */
function readHost(value) {
  const text = value.trim().toLowerCase()
  if (/^[\d.]+$/.test(text)) return IPV4.test(text) ? text : ''
  if (!text.includes(':')) return text.length <= 254 && NAME.test(text) ? text : ''
  const literal = text.replace(/^\[(.*)\]$/, '$1')
  try {
    return /^[\da-f:.]+$/.test(literal) ? new URL(`http://[${literal}]`).hostname.slice(1, -1) : ''
  } catch {
    return ''
  }
}

/** @param {unknown} value */
const isPort = value => /^\s*\d+\s*$/.test(`${value}`) && Number(value) > 0 && Number(value) < 65536

/**
 * Host and port of HOST, HOST:PORT, IPv6 or [IPv6]:PORT. Does not query DNS.
 * @param {string} value
 * @returns {[string, number | null]}
 */
export function endpoint(value, name = '') {
  const parts = /^(\[.*\]|[^:]*):([^:]*)$/.exec(value.trim())
  const host = readHost(parts ? parts[1] : value)
  if (!host || (parts && !isPort(parts[2]))) {
    throw invalid('HOST, HOST:PORT or [IPv6]:PORT', value, name)
  }
  return [host, parts && Number(parts[2])]
}

/**
 * The URL of a node's HTTP service, without a default port, /srp/ or a trailing slash.
 * @param {string} value
 */
export function url(value, name = '') {
  const pattern = /^(\w+):\/\/([^/]+)((?:\/[\w.~%-]+)*?)(?:\/srp(?:\/peers)?)?\/?$/
  const [, scheme, authority, prefix] = pattern.exec(value.trim()) ?? []
  try {
    endpoint(/^https?$/i.test(scheme) ? authority : '')
    return new URL(`${scheme}://${authority}`).origin + prefix
  } catch {
    throw invalid('a URL like https://HOST[:PORT], without user or query', value, name)
  }
}

/**
 * The URLs in a value that bootstrap() takes.
 * @param {unknown} value
 */
export function urls(value, name = 'peers') {
  return [...new Set(readEntries(value, name).filter(each => typeof each === 'string'))]
}

/** @typedef {{address: string, port: number, peerId?: string, [key: string]: any}} Bootstrap */

/**
 * Bootstrap entries from endpoints separated by commas or spaces, the output of `srpnode info`, one
 * of its entries, or an array of these. A host without a port stands for both default ports, or for
 * the first if it has a peerId. Other keys of an entry are kept; duplicates are dropped.
 * URLs are left to urls().
 * @param {unknown} value
 * @returns {Bootstrap[]}
 */
export function bootstrap(value, name = 'peers') {
  const entries = readEntries(value, name).filter(each => typeof each !== 'string')
  return [...new Map(entries.map(at => [`${at.address} ${at.port} ${at.peerId}`, at])).values()]
}

/**
 * @param {any} value
 * @param {string} name
 * @returns {(Bootstrap | string)[]}
 */
function readEntries(value, name) {
  if (value instanceof URL) return [url(value.href, name)]
  if (Array.isArray(value)) return value.flatMap(item => readEntries(item, name))
  if (typeof value?.address === 'string') return expand(value, name)
  if (typeof value !== 'string') {
    throw invalid('HOST[:PORT] or an entry of `srpnode info`', value, name)
  }
  if (!/^\s*(\{|\[\s*["{\]])/.test(value)) {
    // It is refused whole, because a password may have commas.
    if (value.includes('@')) return [url(value, name)]
    const words = [...value.matchAll(/[^\s,]+/g)].map(([word]) => word)
    return words
      .map(address => (address.includes('://') ? url(address, name) : expand({ address }, name)))
      .flat()
  }
  try {
    value = JSON.parse(`[${value.trim().replace(/,$/, '')}]`)
  } catch {
    throw invalid('the complete output of `srpnode info`', value, name)
  }
  return readEntries(value, name)
}

/**
 * @param {Record<string, any>} given
 * @param {string} name
 * @returns {Bootstrap[]}
 */
function expand({ peer_id = null, peerId = peer_id, port = null, ...entry }, name) {
  const [address, inline] = endpoint(entry.address, name)
  if (peerId !== null) entry.peerId = hexId(peerId, `${name}: peerId`)
  if (port !== null && !isPort(port)) throw invalid('a port from 1 to 65535', port, name)
  if (port && inline && Number(port) !== inline) {
    throw invalid('an address without a port when `port` is given', entry.address, name)
  }
  const ports = port || inline ? [Number(port ?? inline)] : DEFAULT_PORTS.slice(0, peerId ? 1 : 2)
  return ports.map(each => ({ ...entry, address, port: each }))
}
