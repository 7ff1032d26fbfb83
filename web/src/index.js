/** srpnode.js in a web page. */

import { Direct } from './browser/direct.js'
import { openGateway } from './browser/gateway.js'
import { openDatabase } from './browser/indexeddb.js'
import { startNetwork } from './network.js'
import { Streams } from './browser/streams.js'

export * from './api.js'

/**
 * Starts a peer. It reaches the network through the gateway of a server, and other pages directly.
 * @param {import('./network.js').Options} options
 */
export async function network(options) {
  const started = await startNetwork(options, openGateway, openDatabase)
  if (options.direct ?? true) started.direct = new Direct(started, options.stun ?? [])
  if (started.direct) started.streams = new Streams(started)
  leaveWithPage(started)
  return started
}

/**
 * Says goodbye when the page unloads, and joins again if the back-forward cache restores it.
 * @param {import('./network.js').Network} started
 */
function leaveWithPage(started) {
  const listening = new AbortController()
  /** @type {(type: string, listener: (event: any) => unknown) => void} */
  const listen = (type, listener) =>
    globalThis.addEventListener?.(type, listener, { signal: listening.signal })
  listen('pagehide', () => started.sayGoodbye('the page was unloaded'))
  listen('pageshow', ({ persisted }) => persisted && started.link.opened())
  started.on('#closed', () => listening.abort())
}
