/** Refuses an unknown option, because a misspelt restriction would leave a room open. */

export const NETWORK_OPTIONS = [
  ...['clusterId', 'peers', 'peerId', 'signingKeys', 'state', 'token', 'history', 'metered'],
  ...['tcpFallback', 'keepAliveMs', 'cacheBytes', 'memoryBytes', 'maxPeers', 'publishPerMinute'],
  ...['direct', 'lookup', 'stun'], // pages
  ...['address', 'port', 'localAddresses', 'timeoutMs'] // Node.js
]

/**
 * Throws TypeError.
 * @param {object | null | undefined} options
 * @param {string[]} names
 * @param {string[]} [ignored]  names that are accepted, but not recommended
 */
export function refuseUnknown(options, names, ignored = []) {
  for (const name of Object.keys(options ?? {})) {
    if (names.includes(name) || ignored.includes(name)) continue
    throw new TypeError(`there is no option '${name}': use ${names.join(', ')}`)
  }
}
