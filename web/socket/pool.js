// Lets the sockets for hole punching receive.

import { findAt } from './base.js'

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
        if (!prepared.has(socket)) listenToTarget(socket, () => pool.includes(socket))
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
 * Each bound socket checks every datagram of the page, so each is bound only at its first use.
 * The peer reuses a socket after a second, and takes any sender for its new target. So a socket
 * ignores late replies of earlier targets until a partner keeps it.
 *
 * @type {(socket: any, isInPool: () => boolean) => void}
 */
function listenToTarget(socket, isInPool) {
  const { send, emit } = socket
  let target
  socket.legacy = true // rc.8 would open a WebSocket for each
  socket.send = (data, port, address, ...rest) => {
    if (!target) socket.bind(0)
    target = { address, port }
    return send.call(socket, data, port, address, ...rest)
  }
  socket.emit = (event, ...values) => {
    const isStray = event === 'message' && !findAt([target], values[1]) && isInPool()
    return !isStray && emit.call(socket, event, ...values)
  }
}
