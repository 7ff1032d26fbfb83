// Creates the peer, also from stored options or a saved state.

import { Buffer } from 'socket:buffer'
import { network } from 'socket:network'
import { warnOnce } from './base/base.js'

let lastStart = Promise.resolve()

/**
 * Returns the peer, and the `Peer` object behind it as `core` if this call has created one.
 * @param {any} options
 * @param {Entry[]} entries
 * @param {(core: Core) => void} onCore is called before the peer binds its ports
 * @returns {Promise<{peer: Bus, core?: Core}>}
 */
export function startPeer(options, entries, onCore) {
  // 0.5.4 means to have one peer in a page, but creates two if the calls overlap. rc.8 may have
  // several, so its next start waits only until this one has read its options.
  const earlier = lastStart
  let release
  lastStart = new Promise(resolve => (release = resolve))
  const onCreated = (/** @type {Core} */ core) => {
    if (core.dgram) release()
    onCore(core)
  }
  return earlier.then(() => createPeer(options, entries, onCreated)).finally(release)
}

/** @type {typeof startPeer} */
async function createPeer(options, entries, onCore) {
  // If `config` exists, the peer ignores `peers` beside it, and contacts Socket's public servers.
  const config = options.config ?? options
  config.peers = entries.filter(entry => entry.address)
  restoreBuffer(options, 'clusterId')
  restoreBuffer(config, 'clusterId')

  // The core takes its options as properties. rc.8 must run it outside its worker thread.
  let core
  options.worker = false
  config._listen = function () {
    core = this
    delete core._listen
    removeOurKeys(core.config)
    restoreCache(core)
    onCore(core)
    return listen(core)
  }
  const peer = await network(options).finally(() => removeOurKeys(config))
  return { peer, core }
}

/**
 * The state could not be saved with these keys.
 * @param {any} config
 */
function removeOurKeys(config) {
  delete config.peers
  delete config._listen
}

/**
 * IndexedDB returns a buffer as a plain Uint8Array, and JSON as an object.
 * @type {(holder: any, key: string) => void}
 */
function restoreBuffer(holder, key) {
  const value = holder[key]
  if (value instanceof Uint8Array || value?.type === 'Buffer') holder[key] = Buffer.from(value)
}

/** @param {Core} core */
function restoreCache(core) {
  for (const [id, packet] of core.cache.data) {
    for (const key of Object.keys(packet)) restoreBuffer(packet, key)
    if (id in core.unpublished) packet.hops = 0 // so the outbox takes it for a new event
  }
}

/**
 * After a reload, the runtime keeps the ports of the old page bound.
 * @type {(core: Core) => Promise<void>}
 */
function listen(core) {
  return new Promise((resolve, reject) => {
    for (const socket of [core.socket, core.probeSocket]) {
      const bind = socket.bind.bind(socket)
      socket.bind = port =>
        bind(port, error => {
          if (error && !port) return reject(error)
          if (!error) return
          warnOnce('a port that the options name is in use, so the peer takes a free one.')
          socket.bind(0)
        })
    }
    core._listen().then(resolve, reject)
  })
}
