/**
 * Chooses the HTTP proxy for a URL by the rules of curl. tests/policy/proxies.json has cases.
 *
 * Where those name no proxy, npm's variables count too.
 */

import { BlockList, isIP } from 'node:net'

const LOOPBACK = /^(localhost|127(\.\d+){3}|::1)$/
// npm's setting is `noproxy`. Users also write the other spelling.
const EXCEPTIONS = ['no_proxy', 'npm_config_noproxy', 'npm_config_no_proxy']

/**
 * The proxy that the environment names, or ''. As in browsers, loopback never uses one.
 * @param {string} url
 */
export function proxyFor(url, env = process.env) {
  const parts = new URL(url.replace(/^ws/, 'http'))
  const scheme = parts.protocol.slice(0, -1)
  const host = parts.hostname.replace(/[[\]]|\.$/g, '')
  const port = parts.port || (scheme === 'https' ? '443' : '80')
  const read = (/** @type {string} */ name) => readVariable(name, env)
  const exceptions = EXCEPTIONS.flatMap(name => read(name).match(/[^\s,]+/g) ?? [])
  if (LOOPBACK.test(host) || exceptions.some(entry => matches(entry.toLowerCase(), host, port))) {
    return ''
  }
  // all_proxy often names a SOCKS proxy, which we cannot use.
  const general = read('all_proxy').replace(/^socks.*/i, '')
  const fallback = read(`npm_config_${scheme}_proxy`) || read('npm_config_proxy')
  const proxy = read(`${scheme}_proxy`) || general || fallback
  return !proxy || proxy.includes('://') ? proxy : `http://${proxy}`
}

/**
 * @param {string} name
 * @param {Record<string, string | undefined>} env
 */
function readVariable(name, env) {
  // Under CGI, a visitor sets HTTP_PROXY with the header Proxy.
  const isForgeable = name === 'http_proxy' && 'REQUEST_METHOD' in env
  return env[name] || (!isForgeable && env[name.toUpperCase()]) || ''
}

/**
 * Whether an entry of no_proxy covers a host.
 * @param {string} entry
 * @param {string} host
 * @param {string} port
 */
function matches(entry, host, port) {
  const [, name, wanted] = entry.match(/^([^:]*|\[.*\]):(\d+)$/) ?? [entry, entry, port]
  if (wanted !== port) return false
  if (name === '*') return true
  if (!isIP(host)) return `.${host}`.endsWith(`.${name.replace(/^\**\.*|\.+$/g, '')}`)
  const [, address, bits] = name.match(/^\[?([\da-f:.]+)\]?(?:\/(\d+))?$/) ?? []
  const family = isIP(host) === 4 ? 'ipv4' : 'ipv6'
  const most = family === 'ipv4' ? 32 : 128
  if (isIP(address) !== isIP(host) || Number(bits) > most) return false
  const subnet = new BlockList()
  subnet.addSubnet(address, Number(bits ?? most), family)
  return subnet.check(host, family)
}
