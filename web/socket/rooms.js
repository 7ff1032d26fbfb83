// Lets the members of each room meet.

import { Packet } from 'socket:network'
import { JOIN, findAt, waitOneTick } from './base.js'
import { findLive } from './servers.js'

const PARTNER_TICKS = 5 // hole punching falls back to the relay after two seconds

export const watchedRooms = new WeakMap() // with their members

/**
 * 0.5.4 fires `#join` only for a new connection, although a server's joins name further rooms.
 * @type {(peer: Bus, core: Core, entries: Entry[]) => void}
 */
export function meetInEveryRoom(peer, core, entries) {
  const roomOf = join => peer.subclusters.get(join.subclusterId.toString('base64'))
  const membersOf = join => watchedRooms.get(roomOf(join))

  peer.on('#data', async (packet, port, address) => {
    if (packet.type !== JOIN || !findAt(entries, { address, port })) return
    if (!membersOf(packet) || !core.clusters[packet.clusterId.toString('base64')]) return
    const peerId = packet.message?.requesterPeerId
    for (let n = 0; n < PARTNER_TICKS && !core.getPeer(peerId); n++) await waitOneTick(core)
    const partner = core.getPeer(peerId)
    const isNew = partner?.write && membersOf(packet).get(peerId)?._peer !== partner
    if (isNew && !core.closing) core.onJoin(packet, partner, partner.port, partner.address)
  })
}

/**
 * A join goes to random peers, so the members of a room may seldom reach the same server.
 * @type {(core: Core, entries: Entry[], join: Decoded) => Promise<void>}
 */
export async function copyJoin(core, entries, join) {
  const data = await Packet.encode({ ...join, hops: 1 })
  const entry = findLive(core, entries)
  if (entry) core.send(data, entry.port, entry.address)
}
