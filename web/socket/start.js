// Creates the peer.

import { network } from 'socket:network'

/** Returns the peer, and the `Peer` object behind it as `core`. */
export async function start(options, entries) {
  // If `config` exists, the peer ignores `peers` beside it, and contacts Socket's public servers.
  const config = options.config ?? options
  config.peers = [...entries]

  // rc.8 reveals its core only to a callback, and only outside its worker thread.
  let core
  const { onListening } = config
  options.worker = false
  config.onListening = function () {
    core = this
    // The state could not be saved with these two keys.
    for (const saved of [config, core.config]) {
      delete saved.peers
      saved.onListening = onListening
    }
    onListening?.call(core)
  }
  const peer = await network(options)
  return { peer, core }
}
