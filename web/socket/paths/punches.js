// Keeps the datagrams that open our NAT for a member from delaying all others.

const PUNCH_BYTES = 1
const PUNCH_MS = 10_240 // the member gives up after that long

/**
 * The peer has one send queue, from which a timer takes one datagram at a time. It adds 1024 for
 * each member behind a symmetric NAT. These get a queue of their own, with the same pace.
 * @type {(core: Core) => Wrapper}
 */
export function queuePunchesApart(core) {
  let waiting = []

  return (send, data, port, address, socket) => {
    if (data.length !== PUNCH_BYTES) return send(data, port, address, socket)
    if (waiting.length === 0) core._setTimeout(sendNext, 0)
    waiting.push({ data, port, address, untilMs: Date.now() + PUNCH_MS })
  }

  function sendNext() {
    const isUseful = punch => Date.now() < punch.untilMs && !core.closing
    if (!isUseful(waiting[0])) waiting = waiting.filter(isUseful)
    const punch = waiting.shift()
    if (waiting.length > 0) core._setTimeout(sendNext, 0)
    // A punch that fails is no error, because the two members then use a relay.
    if (punch) core.socket.send(punch.data, punch.port, punch.address, () => {})
  }
}
