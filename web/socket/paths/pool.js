// Lets the sockets for hole punching receive, and closes those that nobody uses any more.
//
// Of the sockets that have been silent for five minutes, SPARE_SOCKETS stay open. The partners of
// the others need a new path when they return.

import { findAt, runEachTick, waitOneTick } from '../base/base.js'

const SILENT_TICKS = 300 // ticks, because the clock also advances in a sleep, and can jump
const SPARE_SOCKETS = 8 // a partner that only sleeps returns on its old path

/**
 * In the runtime, a socket receives only after a call of `bind()`. The peer just sends from its
 * pool, so it would never hear that a punch has succeeded. It reads `socketPool` before each
 * attempt, and replaces each socket that it keeps for a partner. It never closes one.
 *
 * @param {Core} core
 * @returns {Wrapper} for `_onConnection`
 */
export function listenOnPool(core) {
  /** @type {Map<UdpSocket, PunchSocket>} */
  const open = new Map()
  let pool = core.socketPool
  const isInPool = socket => pool.includes(socket)
  Object.defineProperty(core, 'socketPool', {
    get() {
      for (const socket of pool ?? []) {
        if (!open.has(socket)) open.set(socket, new PunchSocket(core, socket, isInPool))
      }
      return pool
    },
    set(sockets) {
      pool = sockets
    }
  })

  const listKept = () => [...open.values()].filter(each => !isInPool(each.socket))

  const closeSilent = () => {
    const kept = listKept()
    for (const each of kept) each.silentTicks += 1
    const silent = kept.filter(each => each.silentTicks > SILENT_TICKS)
    silent.sort((a, b) => a.silentTicks - b.silentTicks)
    for (const each of silent.slice(SPARE_SOCKETS)) {
      open.delete(each.socket)
      each.close()
    }
  }
  runEachTick(core, [closeSilent]).then(async () => {
    await waitOneTick(core) // the program's last messages may still be on their way out
    open.forEach(each => each.close())
  })

  // The ping of a partner that has slept lists it anew, but without the socket that it can reach.
  return (accept, ...values) => {
    const [packet, peerId, port, address, proxy, given] = values
    const isNew = !proxy && !core.getPeer(peerId)
    const heard = isNew ? listKept().find(each => each.hasJustHeard({ address, port })) : null
    return accept(packet, peerId, port, address, proxy, given ?? heard?.socket)
  }
}

/**
 * Each bound socket checks every datagram of the page, so each is bound only at its first use.
 * The peer reuses a socket after a second, and takes any sender for its new target. So a socket
 * ignores late replies of earlier targets until a partner keeps it.
 */
class PunchSocket {
  silentTicks = 0
  #target
  #isClosed = false

  /**
   * @param {Core} core
   * @param {UdpSocket} socket
   * @param {(socket: UdpSocket) => boolean} isInPool
   */
  constructor(core, socket, isInPool) {
    const { send, emit } = socket
    this.socket = socket
    socket.legacy = true // rc.8 would open a WebSocket for each
    socket.send = (data, port, address, ...rest) => {
      if (core.closing && isInPool(socket)) return
      // A send would bind a closed socket again.
      if (this.#isClosed) return core.socket.send(data, port, address, ...rest)
      if (!this.#target) socket.bind(0)
      this.#target = { address, port }
      return send.call(socket, data, port, address, ...rest)
    }
    socket.emit = (event, ...values) => {
      // The peer does not listen for errors here, so a failed punch would throw.
      if (event === 'error' && socket.listenerCount(event) === 0) return false
      if (event !== 'message') return emit.call(socket, event, ...values)
      const isStray = !findAt([this.#target], values[1]) && isInPool(socket)
      if (isStray || core.closing) return false
      this.silentTicks = 0
      return emit.call(socket, event, ...values)
    }
  }

  /** @param {Endpoint} sender */
  hasJustHeard(sender) {
    return this.silentTicks === 0 && Boolean(this.#target && findAt([this.#target], sender))
  }

  close() {
    this.#isClosed = true
    if (this.#target) this.socket.close(() => {}) // a socket whose bind has failed would throw
  }
}
