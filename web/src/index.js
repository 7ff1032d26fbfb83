/** srpnode.js in a web page or a worker. */

import { attachChannels } from './browser/attach.js'
import { openGateway } from './browser/gateway.js'
import { openDatabase, removeDatabase } from './browser/indexeddb.js'
import { followCallbacks } from './browser/taskcontexts.js'
import * as web from './browser/web.js'
import { logChanges } from './changes.js'
import { followUrls } from './directory.js'
import { removeStateWith, startNetwork } from './network.js'

export * from './api.js'

/**
 * Starts a peer. It reaches the network through the gateway of a server, and other pages directly.
 * @param {import('./network.js').Options} options
 */
export async function network(options) {
  followCallbacks()
  const started = await startNetwork(options, openGateway, openDatabase)
  if ((options.direct ?? true) && globalThis.RTCPeerConnection)
    attachChannels(started, options.stun ?? [])
  leaveWithPage(started)
  logChanges(started, line => console.info(line))
  await followUrls(started, () => web)
  return started
}

/**
 * Deletes a state with its identity, room keys and unconfirmed events. The networks that use it, in
 * any tab, report a StateError as #error and close. Throws StateError.
 * @param {string} name
 */
export const removeState = name => removeStateWith(name, removeDatabase)

/**
 * Tries to save and says goodbye when the page unloads. Joins again if the back-forward cache
 * restores it. A page that comes back into view checks its connections, because a phone may have
 * cut them silently.
 * @param {import('./network.js').Network} started
 */
function leaveWithPage(started) {
  const listening = new AbortController()
  /** @type {(type: string, listener: (event: any) => unknown) => void} */
  const listen = (type, listener) =>
    globalThis.addEventListener?.(type, listener, { signal: listening.signal })
  listen('pagehide', () => started.state.saveNotes())
  listen('pagehide', () => started.parts.closing.sayGoodbye('the page was unloaded'))
  listen('pageshow', ({ persisted }) => persisted && started.link.opened())
  listen('visibilitychange', () => {
    if (document.hidden || !started.isReady) return
    started.core.nodes.check()
    started.log.recheck()
  })
  started.on('#closed', () => listening.abort())
}
