// Wraps the methods through which the peer sends.

import { JOIN, PUBLISH, findAt, warnOnce } from '../base/base.js'

/** @type {(core: Core, prover: Prover) => Wrapper} */
export function proveAndRoute(core, prover) {
  return (send, data, port, address, given) => {
    const socket = chooseSocket(core, { address, port }, given)
    const proven = prover.prove(data, { address, port })
    if (proven) proven.then(proof => send(proof, port, address, socket))
    else send(data, port, address, socket)
  }
}

/**
 * A timer takes one datagram at a time from the peer's queue. After a close, the runtime would send
 * the rest from a new port, which no NAT or server knows.
 * @type {(core: Core) => Wrapper} for `close`
 */
export function emptySendQueue(core) {
  return close => {
    while (core.sendQueue.length > 0) {
      try {
        core._dequeue()
      } catch (error) {
        // The runtime throws for an invalid port. That datagram has left the queue by then.
        warnOnce('a datagram could not be sent before the peer closed.', error)
      }
    }
    return close()
  }
}

/** @type {(core: Core) => Wrapper} for `send`, which would bind a closed socket again */
export function dropAfterClose(core) {
  return (send, ...datagram) => {
    if (!core.closing) send(...datagram)
  }
}

/**
 * Behind a symmetric NAT, a partner knows only the socket that has punched the hole, and a server
 * only the main one. NAT discovery needs its probe socket, or it misjudges the NAT.
 * @type {(core: Core, to: Endpoint, given: unknown) => unknown}
 */
function chooseSocket(core, to, given) {
  if (given === core.probeSocket) return given
  /** @type {Partner} */
  const receiver = findAt(core.peers, to)
  return receiver ? (receiver.socket ?? core.socket) : given
}

/** @type {(gossip: Gossip, confirmations: Confirmations, catchUp: CatchUp) => Wrapper} */
export function noteOwnPackets(gossip, confirmations, catchUp) {
  return (mcast, packet, ...rest) => {
    const isOwn = packet.hops === 0
    if (isOwn && packet.type === PUBLISH) confirmations.noteSent()
    if (isOwn && packet.type === JOIN) gossip.mark(packet)
    if (isOwn && packet.type === JOIN) catchUp.begin(packet)
    return mcast(packet, ...rest)
  }
}
