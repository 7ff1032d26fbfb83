/** Logs when a peer goes offline, returns, or changes its transport. */

const CHECK_MS = 1000

/**
 * @param {Pick<import('./network.js').Network, 'on' | 'clock' | 'transport' | 'loopWatch'>} network
 * @param {(line: string) => void} write
 * @internal
 */
export function logChanges(network, write) {
  let isOffline = false
  let transport = 'udp'
  network.on('#offline', ({ message }) => {
    if (network.loopWatch.isBlocked) return // which has its own warning
    if (!isOffline) write(`srpnode: offline: ${message}`)
    isOffline = true
  })
  network.on('#ready', () => {
    if (isOffline) write('srpnode: online again')
    isOffline = false
  })
  network.clock.every(CHECK_MS, () => {
    if (network.transport === transport) return
    write(`srpnode: the transport changed from ${transport} to ${network.transport}`)
    transport = network.transport
  })
}
