// Lets the members of each room meet.

import { Buffer } from 'socket:buffer'
import { INTRO, JOIN, findAt, waitOneTick } from '../base/base.js'

const PARTNER_TICKS = 5 // hole punching falls back to the relay after two seconds
const MEMBER_CLAIMS = [2, 3] // in `usr3` of an introduction; a server also introduces strangers

/**
 * Members of two linked servers may be introduced in only one of their rooms. Then only their own
 * joins name the others. A response to a rendezvous proves nothing, because strangers send it too.
 * @type {(core: Core, packet: Decoded, from: Endpoint) => boolean}
 */
export function isOwnJoinOfPartner(core, { type, message }, from) {
  const partner = type === JOIN && core.getPeer(message?.requesterPeerId)
  return Boolean(partner && findAt([partner], from) && !message.rendezvousRequesterPeerId)
}

/**
 * The peer ignores the introduction of a listed partner, and 0.5.4 its joins too. So `#join` would
 * not fire in a further room, nor after a restart, when a pong without a room lists the partner.
 * @type {(peer: Bus, core: Core, packet: Decoded) => Promise<void>} for a packet that we believe
 */
export async function meetInEveryRoom(peer, core, packet) {
  const isVersion054 = peer.peer === core // only 0.5.4 has `peer.peer`
  const { type, usr3 } = packet
  const namesMember =
    type === INTRO ? MEMBER_CLAIMS.includes(usr3[0]) : type === JOIN && isVersion054
  if (!namesMember) return
  const members = peer.subclusters.get(packet.subclusterId.toString('base64'))?.peers
  if (!members || !core.clusters[packet.clusterId.toString('base64')]) return
  const peerId = packet.message?.requesterPeerId
  for (let n = 0; n < PARTNER_TICKS && !core.getPeer(peerId); n++) await waitOneTick(core)
  const partner = core.getPeer(peerId)
  const isNew = partner?.write && members.get(peerId)?._peer !== partner
  if (isNew && !core.closing) core.onJoin(packet, partner, partner.port, partner.address)
}

/**
 * A room may name another cluster, but its events still carry that of the peer. A server sends them
 * only to those who have joined the room there.
 * @type {(core: Core) => Wrapper}
 */
export function joinInOwnCluster(core) {
  const own = Buffer.from(core.clusterId ?? '')
  return (join, sharedKey, room) => {
    const isElsewhere = room?.clusterId && !own.equals(Buffer.from(room.clusterId))
    if (isElsewhere) join(sharedKey)
    return join(sharedKey, room)
  }
}
