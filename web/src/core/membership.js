/** What joins, introductions and leave notices say about membership of a room. */

import { isEqual, randomBytes, toBytes } from '../base/bytes.js'
import { JOIN, STREAM } from '../wire/packet.js'

// The claim: usr3 of a join or an introduction.
export const UNKNOWN = 0
export const NOT_MEMBER = 1
export const BEST_EFFORT = 2
export const HAS_SESSIONS = 3

const LEAVE = toBytes('leave')
const LEAVE_COPIES = 2

/** @typedef {import('./core.js').Core} Core */
/** @typedef {import('./core.js').Received} Received */

/**
 * Reports the claim of a join or introduction, if the peer itself or a bootstrap node sent it.
 * @param {Core} core
 * @param {Received} packet
 */
export function reportClaim(core, packet) {
  const { type, hops, json, sender, usr3 } = packet
  const id = json.requesterPeerId
  const isOwnJoin = type === JOIN && hops <= 1 && sender?.id === id
  if (!isOwnJoin && !sender?.isIndexed) return
  // Reference peers respond to a rendezvous for any room.
  if (json.rendezvousRequesterPeerId && !json.rendezvousPeerId) return
  if (!core.contacts.checkCookie(packet) && sender.sendsCookie) return
  const claim = usr3.length === 1 && usr3[0] <= HAS_SESSIONS ? usr3[0] : UNKNOWN
  core.program.claimed?.(
    id,
    claim || (isOwnJoin ? BEST_EFFORT : UNKNOWN),
    core.ownSubcluster(packet)
  )
}

/**
 * Tells connected peers and nodes to stop introducing us. Returns whether there were any.
 * @param {Core} core
 * @param {Uint8Array} [subclusterId]  without it, we leave the network
 */
export function sendLeave(core, subclusterId) {
  const room = subclusterId && { clusterId: core.clusterId, subclusterId }
  const peers = [...core.peers].filter(peer => core.isValidated(peer))
  for (const peer of peers) {
    for (let i = 0; i < LEAVE_COPIES; i++) {
      core.send(peer, { type: STREAM, usr1: LEAVE, packetId: randomBytes(32), ...room })
    }
  }
  return peers.length > 0
}

/** @param {Received} packet */
export const isLeave = packet => isEqual(packet.usr1, LEAVE)

/**
 * @param {Core} core
 * @param {Received} packet
 */
export function onLeave(core, packet) {
  const { sender, subclusterId } = packet
  if (!core.contacts.checkCookie(packet)) return core.count('drop_forged')
  if (subclusterId.length === 32) {
    if (sender.id) core.paths.release(core.ownSubcluster(packet), sender.id)
  } else if (!sender.isIndexed) {
    core.peers.remove(sender)
    core.paths.remove(sender.id)
  }
}
