// Keeps a working path to each member, and accepts its direct messages.

import { JOIN, STREAM, TICK_MS, findAt } from './base.js'
import { findLive, isLost } from './servers.js'

const KNOWN_PARTNERS = 1024 // the peer itself means to list at most 256
const DEAD_PATH_HEARTBEATS = 2 // one lost heartbeat must not cost a member its path
const NO_CLUSTER = 'AA==' // what a server's connection ping names

/** @type {(peer: Bus, core: Core, entries: Entry[], probe: (entry: Entry) => unknown) => void} */
export function keepPartners(peer, core, entries, probe) {
  const known = new Map() // by peer ID, in the order of their last `#join`
  const elsewhere = new WeakSet() // their last message has not come on their path

  peer.on('#join', (_packet, partner) => {
    if (!partner?.write) return
    Object.defineProperty(partner, 'write', { value: write })
    known.delete(partner.peerId)
    known.set(partner.peerId, partner)
    if (known.size > KNOWN_PARTNERS) known.delete(known.keys().next().value)
  })

  // The peer drops the messages of a member that it has removed, often a live one. Anybody can
  // forge a message, so only a known member is listed again, and only with the path that it had.
  peer.on('#data', (packet, port, address) => {
    if (packet.type !== STREAM || packet.usr3.toString('hex') !== core.peerId) return
    const partner = known.get(packet.usr4.toString('hex'))
    if (!partner) return
    if (!core.getPeer(partner.peerId)) core.peers.push(partner)
    if (findAt([partner], { address, port })) elsewhere.delete(partner)
    else elsewhere.add(partner)
  })

  // rc.8 also drops our own messages to such a member. Its path has probably died.
  const { stream } = core
  core.stream = async (peerId, sharedKey, fields) => {
    const copy = { ...fields } // write() encrypts in place, once for each receiver
    const removed = !core.getPeer(peerId) && known.get(peerId)
    if (!removed) return stream.call(core, peerId, sharedKey, copy)
    removed.proxy = findLive(core, entries) ?? removed.proxy
    return removed.write(sharedKey, copy)
  }

  // The check precedes each message, because 0.5.4 also sends to partners that it has removed.
  function write(...message) {
    const isSilent = Date.now() - this.lastUpdate > DEAD_PATH_HEARTBEATS * core.config.keepalive
    const hasMoved = isSilent && elsewhere.has(this) // and not just fallen asleep
    if (hasMoved) this.proxy ??= findLive(core, entries)
    replaceRelay(core, entries, this)
    const entry = findAt(entries, this.proxy ?? this)
    if (entry && Date.now() - entry.lastUpdate > TICK_MS) probe(entry)
    return Object.getPrototypeOf(this).write.apply(this, message)
  }
}

/**
 * A heartbeat removes expired partners by their positions from before its first removal. With two
 * of them, it would remove a live partner, unless they are the last ones.
 * @param {Core} core
 */
export function sortExpiredLast(core) {
  const isExpired = each => !each.indexed && each.lastUpdate + core.config.keepalive < Date.now()
  const { onInterval } = core // from the program's options
  core.onInterval = () => {
    onInterval?.call(core)
    core.peers.sort((a, b) => Number(isExpired(a)) - Number(isExpired(b)))
  }
}

/**
 * rc.8 takes a member's join for a sign of life, even if a server has passed it on. It would keep
 * a dead direct path for ever, because it ignores introductions to a listed member.
 * @type {(peer: Bus, core: Core) => void}
 */
export function expireDeadPaths(peer, core) {
  const heardMs = new WeakMap() // by item of `core.peers`
  peer.on('#data', async (packet, port, address) => {
    const sender = findAt(core.peers, { address, port })
    if (sender) heardMs.set(sender, Date.now())
    const partner = packet.type === JOIN && core.getPeer(packet.message?.requesterPeerId)
    const isDirect = partner?.write && findAt(core.peers, partner.proxy ?? partner) === partner
    if (!isDirect) return
    await Promise.resolve() // the peer handles the join first
    const isDead = Date.now() - heardMs.get(partner) > DEAD_PATH_HEARTBEATS * core.config.keepalive
    if (isDead) partner.lastUpdate = heardMs.get(partner)
  })
}

/**
 * A partner keeps its relay for ever, as its `proxy` or as its own endpoint. That relay may be lost
 * or have moved, or it is a member that has introduced the two and may not reach both.
 * @type {(core: Core, entries: Entry[], partner: Partner) => void}
 */
function replaceRelay(core, entries, partner) {
  const way = partner.proxy ?? partner
  const entry = findAt(entries, way) ?? entries.find(each => each.hasBeenAt(way))
  const isDirect = !entry && way.peerId === partner.peerId
  if (isDirect) return
  const isMember = !entry && isMemberOfRoom(way)
  const live = findLive(core, entries)
  if (live && (isMember || isLost(core, entry ?? way))) partner.proxy = live
  else if (entry && entry.address !== way.address) partner.proxy = entry
}

/**
 * rc.8 also fires `#join`, which replaces `write`, without noting the member's cluster.
 * @type {(other: Partner) => boolean}
 */
function isMemberOfRoom(other) {
  return Object.hasOwn(other, 'write') || Object.keys(other.clusters).some(id => id !== NO_CLUSTER)
}
