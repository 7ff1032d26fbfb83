// Wraps the two methods through which the peer sends.

import { Packet } from 'socket:network'
import { JOIN, PONG, PUBLISH } from './base.js'
import { addProof } from './proof.js'
import { findEntry } from './servers.js'

const TYPE_AT = 4

/**
 * Adds the proof to each response to an entry's ping. It adds no cookie, because the server would
 * then stop working around the faults of this peer.
 */
export function wrapSend(core, entries, credential) {
  const send = core.send.bind(core)
  core.send = (data, port, address, ...rest) => {
    const entry = data[TYPE_AT] === PONG && findEntry(entries, { address, port })
    const pong = entry && credential.token && Packet.decode(data)
    if (!pong?.message?.pingId) return send(data, port, address, ...rest)
    addProof(pong, entry, credential.token).then(proof => send(proof, port, address, ...rest))
  }
}

/** Reports each join and each packet of an event that this peer sends for the first time. */
export function wrapMcast(core, onJoin, onEvent) {
  const mcast = core.mcast.bind(core)
  core.mcast = (packet, ...rest) => {
    if (packet.hops === 0 && packet.type === PUBLISH) onEvent(packet)
    if (packet.hops === 0 && packet.type === JOIN) onJoin(packet)
    return mcast(packet, ...rest)
  }
}
