// Keeps a working path to each member.

import { findEntry, isLost } from './servers.js'

/**
 * A partner keeps its relay for ever, as its `proxy` or as its own endpoint. The check precedes
 * each message, because 0.5.4 also sends to partners that are no longer in `core.peers`.
 */
export function leaveSilentRelays(peer, core, entries) {
  peer.on('#join', (_packet, partner) => {
    if (partner?.write) Object.defineProperty(partner, 'write', { value: write })
  })

  function write(...message) {
    const relay = findEntry(entries, this.proxy ?? this) ?? this.proxy
    const live = entries.find(entry => !isLost(core, entry))
    if (relay && isLost(core, relay) && live) {
      this.proxy = live
      delete this.socket // the servers know only the main socket
    }
    return Object.getPrototypeOf(this).write.apply(this, message)
  }
}
