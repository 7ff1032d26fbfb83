// Lets the sockets for hole punching receive.

/**
 * In the runtime, a socket receives only after a call of `bind()`. The peer just sends from its
 * pool, so it would never hear that a punch has succeeded. It reads `socketPool` before each
 * attempt, and replaces each socket that it keeps for a partner.
 *
 * @param {Core} core
 */
export function listenOnPool(core) {
  const prepared = new WeakSet()
  let pool = core.socketPool
  Object.defineProperty(core, 'socketPool', {
    get() {
      for (const socket of pool ?? []) {
        if (!prepared.has(socket)) bindAtFirstSend(socket)
        prepared.add(socket)
      }
      return pool
    },
    set(sockets) {
      pool = sockets
    }
  })

  // close() leaves these sockets open, so a partner would go on talking to a closed peer.
  const receive = core._onMessage.bind(core)
  core._onMessage = (/** @type {unknown[]} */ ...datagram) => {
    if (!core.closing) return receive(...datagram)
  }
}

/**
 * Each bound socket checks every datagram of the page, so the unused ones stay unbound.
 *
 * @param {any} socket
 */
function bindAtFirstSend(socket) {
  const { send } = socket
  socket.legacy = true // rc.8 would open a WebSocket for each
  socket.send = (/** @type {unknown[]} */ ...datagram) => {
    socket.send = send
    socket.bind(0)
    return socket.send(...datagram)
  }
}
