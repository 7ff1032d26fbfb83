// Opens messages and calls their handlers. Socket's own listener tells nobody the result.

import { Buffer } from 'socket:buffer'
import { Encryption } from 'socket:network'
import { wrap } from '../base/base.js'

/** @type {(peer: Bus, event: string, listener: (...values: any[]) => void) => void} */
export function replaceSocketsListener(peer, event, listener) {
  peer.removeAllListeners(event)
  peer._on(event, listener)
}

/**
 * Returns nothing for a message that no member has sealed. A signature that signatures.js has left
 * in the packet is Socket's own.
 * @type {(peer: Bus, core: Core, packet: Decoded, peerId?: string) => Opened | undefined}
 */
export function openMessage(peer, core, packet, peerId) {
  const roomId = packet.subclusterId.toString('base64')
  const room = peer.subclusters.get(roomId)
  const value = room && attempt(() => Buffer.from(core.encryption.open(packet.message, roomId)))
  if (!value) return undefined
  const { sig, usr1, usr2 } = packet
  if (sig.length > 1 && attempt(() => Encryption.verify(value, sig, usr2))) packet.verified = true
  const member = room.peers.get(packet.streamFrom || peerId)
  return { room, member, name: usr1.toString('hex'), value, packet }
}

/** @type {<T>(action: () => T) => T | undefined} libsodium throws for a stranger's bytes */
function attempt(action) {
  try {
    return action()
  } catch {
    return undefined
  }
}

/** @param {Opened} message */
export function hasHandler({ room, member, name }) {
  return room.listenerCount(name) > 0 || member?.listenerCount(name) > 0
}

/**
 * An error of a handler becomes an unhandled rejection, as it does without the module.
 * @type {(message: Opened) => {promises: Promise<unknown>[], mayBeStoring: boolean}}
 */
export function callHandlers({ room, member, name, value, packet }) {
  const promises = []
  let mayBeStoring = false
  for (const emitter of member ? [room, member] : [room]) {
    for (const handler of emitter.rawListeners(name)) {
      try {
        const result = handler.call(emitter, value, packet)
        if (typeof result?.then !== 'function') mayBeStoring = true
        else promises.push(new Promise(end => Promise.resolve(result).finally(() => end(true))))
      } catch (error) {
        Promise.reject(error)
      }
    }
  }
  return { promises, mayBeStoring }
}

/**
 * Tells of each further handler of a room or a member, with the hash of its name.
 * @type {(emitter: Bus, watched: WeakSet<Bus>, onHandler: (name: string) => void) => void}
 */
export function watchHandlers(emitter, watched, onHandler) {
  if (watched.has(emitter)) return
  watched.add(emitter)
  wrap(emitter, '_on', (on, name, handler) => {
    const result = on(name, handler)
    if (name[0] !== '#') onHandler(name)
    return result
  })
}
