// Limits a comparison of caches with a member to the rooms that the two have in common.
//
// rc.8 compares its whole cache with each new partner, which spreads the events of all rooms.

import { findAt } from '../base/base.js'
import { GOSSIPED_FRAGMENTS } from '../messages/reassembly.js'

const RETAINED_TTL_MS = 60_000 // a server gives it to each copy of an expired packet

/**
 * The peer offers a packet for six hours after it has got it, also one that is a week old, and a
 * command whose ttl has passed.
 * @type {(core: Core) => Wrapper}
 */
export function withholdRetained(core) {
  const isRetained = packet => packet.ttl === RETAINED_TTL_MS && packet.hops >= core.maxHops
  const isOffered = packet => !isRetained(packet) && Date.now() < packet.timestamp + packet.ttl
  const restrict = isCurrent => packet => isCurrent(packet) && isOffered(packet)
  if (core.dgram) return (makePredicate, ms) => restrict(makePredicate(ms))
  return (isCurrent, packet) => restrict(isCurrent)(packet)
}

/** @type {(core: Core, entries: Entry[], gossip: Gossip) => Wrapper} */
export function offerCommonRooms(core, entries, gossip) {
  return async (sync, to, sinceMs) => {
    const other = typeof to === 'string' ? core.getPeer(to) : to
    gossip.noteComparison(other)
    const isRequested = sinceMs === undefined // by the program, or by us
    if (isRequested || !isLimitedFor(other, gossip)) return sync(to, sinceMs)
    // For a relayed partner, the peer would compare its cache with the server, again and again.
    if (gossip.isStranger(other) || findAt(entries, other.proxy ?? other)) return
    return Object.getPrototypeOf(core).sync.call(restrictTo(other, core, gossip), to, sinceMs)
  }
}

/** @type {(core: Core, gossip: Gossip) => Wrapper} */
export function compareCommonRooms(core, gossip) {
  return async (onSync, packet, port, address) => {
    const other = findAt(core.peers, { address, port })
    gossip.noteComparison({ address, port })
    if (!isLimitedFor(other, gossip)) return onSync(packet, port, address)
    if (gossip.isStranger(other)) return
    const restricted = restrictTo(other, core, gossip)
    return Object.getPrototypeOf(core)._onSync.call(restricted, packet, port, address)
  }
}

/** @type {(other: Partner | undefined, gossip: Gossip) => boolean} */
function isLimitedFor(other, gossip) {
  return Boolean(other) && !other.indexed && gossip.isLimited
}

/**
 * Returns the core with another `cachePredicate`, which chooses the packets of a comparison.
 * Several comparisons may run at once, so the core keeps its own.
 * @type {(other: Partner, core: Core, gossip: Gossip) => Core}
 */
function restrictTo(other, core, gossip) {
  // The partner gets our large events from a server, at its own pace.
  const isShared = packet => gossip.isMember(other, packet) && packet.index <= GOSSIPED_FRAGMENTS
  const restrict = isCurrent => packet => isCurrent(packet) && isShared(packet)
  const predicate = core.dgram
    ? ms => restrict(core.cachePredicate(ms))
    : restrict(core.cachePredicate)
  return new Proxy(core, { get: (_, key) => (key === 'cachePredicate' ? predicate : core[key]) })
}
