/** srpnode.js in a web page or a worker. */

import { attachChannels } from './browser/attach.js'
import { openGateway } from './browser/gateway.js'
import { openDatabase, removeDatabase } from './browser/indexeddb.js'
import { followCallbacks } from './browser/taskcontexts.js'
import * as web from './browser/web.js'
import { logChanges } from './changes.js'
import { followUrls } from './directory.js'
import { removeStateWith, startNetwork } from './network.js'
import { connectWith, joinWith } from './rooms/client.js'

export * from './api.js'

/**
 * Joins the room of a secret, with a client of its own. Without `state`, it throws if the server
 * cannot be reached or refuses the token.
 * @template {import('./rooms/schema.js').Schema} [S={}]
 * @param {import('./network.js').Options['peers']} server  its URL, or several
 * @param {string} application  its name in the server's configuration
 * @param {string} secret  from createSecret()
 * @param {import('./rooms/client.js').ClientOptions &
 *   import('./rooms/client.js').JoinOptions} [options]
 * @returns {Promise<import('./rooms/room.js').Room<S>>}
 */
export const join = (server, application, secret, options) =>
  joinWith(start, server, application, secret, options)

/**
 * Starts a client for many rooms, like join().
 * @param {import('./network.js').Options['peers']} server
 * @param {string} application
 * @param {import('./rooms/client.js').ClientOptions} [options]
 * @returns {Promise<import('./rooms/client.js').Client>}
 */
export const connect = (server, application, options) =>
  connectWith(start, server, application, options)

/**
 * Starts a peer. It reaches the network through the gateway of a server, and other pages directly.
 * @param {import('./network.js').Options} options
 */
export async function network(options) {
  return start(options, { writeChange: line => console.info(line) })
}

/**
 * @param {import('./network.js').Options} options
 * @param {object} use
 * @param {(line: string) => void} [use.writeChange]  the rooms of join() have their status instead
 * @param {number} [use.contactMs]  for a client of join(); see Wiring
 */
async function start(options, { writeChange, contactMs }) {
  followCallbacks()
  const started = await startNetwork(options, openGateway, openDatabase, contactMs)
  if ((options.direct ?? true) && globalThis.RTCPeerConnection)
    attachChannels(started, options.stun ?? [])
  leaveWithPage(started)
  if (writeChange) logChanges(started, writeChange)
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
 * Asks the user before the page takes unsent events with it. Tries to save and says goodbye when it
 * unloads, and joins again if the back-forward cache restores it. A page that comes back into view
 * checks its connections, because a phone may have cut them silently.
 * @param {import('./network.js').Network} started
 */
function leaveWithPage(started) {
  const listening = new AbortController()
  /** @type {(type: string, listener: (event: any) => unknown) => void} */
  const listen = (type, listener) =>
    globalThis.addEventListener?.(type, listener, { signal: listening.signal })
  listen('beforeunload', event => {
    const { entries, spool } = started.publisher
    if (entries.size && !spool.isDurable) event.preventDefault()
  })
  listen('pagehide', () => started.publisher.appender.endHolds())
  listen('pagehide', () => started.state.saveNotes())
  listen('pagehide', () => started.parts.closing.sayGoodbye('the page was unloaded'))
  listen('pageshow', ({ persisted }) => persisted && started.link.opened())
  listen('visibilitychange', () => {
    if (document.hidden || !(started.isReady || started.standby.isActive)) return
    started.core.nodes.check()
    started.log.recheck()
  })
  started.on('#closed', () => listening.abort())
}
