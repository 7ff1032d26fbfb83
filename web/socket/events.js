// Brings the program's events to a server.

import { Packet } from 'socket:network'
import { warnOnce } from './base.js'
import { onServerPong } from './servers.js'

const WAITING_PACKETS = 10_000 // about 12 MB
const BATCH_PACKETS = 8

/**
 * The peer sends its event to three random others, which can all be dead or out of reach. So after
 * the next pong of a server, that server gets each packet once more, and drops those that it has.
 */
export function repeatEvents(peer, core, entries) {
  const waiting = [] // promises of datagrams

  onServerPong(peer, entries, async (entry, pong) => {
    if (!entry.isAdmitted) return
    // A round trip precedes each batch. It paces them, and lets a restarted server validate us.
    const batch = entry.isEchoedIn(pong) ? waiting.splice(0, BATCH_PACKETS) : []
    const datagrams = await Promise.all(batch)
    for (const data of datagrams.filter(Boolean)) core.send(data, entry.port, entry.address)
    if (waiting.length > 0) entry.ping(core)
  })

  return packet => {
    // mcast() reports a packet that cannot be encoded. It must not fail its whole batch.
    waiting.push(Packet.encode({ ...packet, hops: 1 }).catch(() => null))
    if (waiting.length > WAITING_PACKETS) {
      waiting.shift()
      warnOnce('too many events wait for a server, so the oldest may be lost.')
    }
  }
}
