// Opens messages and calls their handlers. Socket's own listener tells nobody the result.

import { Buffer } from 'socket:buffer'
import { Encryption } from 'socket:network'
import { listHandlers, wantsBytes } from './emitters.js'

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
  packet.size = value.length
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

/** @param {Opened} message an announcement has no value, so it must suit all handlers */
export function hasHandler({ room, member, name, value }) {
  const isHeard = listHandlers(room, name).length > 0 || listHandlers(member, name).length > 0
  return isHeard && Boolean(value || !wantsBytes(room, name))
}

/**
 * An error of a handler becomes an unhandled rejection, as it does without the module.
 * `onFailure` is called at once for a handler that throws, and later for one that rejects.
 * @param {Opened} message
 * @param {() => void} [onFailure]
 * @returns {Promise<{mayBeStoring: boolean}>} resolves when all handlers have ended
 */
export async function callHandlers({ room, member, name, value, packet }, onFailure) {
  let mayBeStoring = false
  const call = async (emitter, handler) => {
    try {
      const result = handler.call(emitter, value, packet)
      if (typeof result?.then === 'function') await result
      else mayBeStoring = true
    } catch (error) {
      onFailure?.()
      Promise.reject(error)
    }
  }
  const callAll = emitter => listHandlers(emitter, name).map(handler => call(emitter, handler))
  await Promise.all([room, member].flatMap(callAll))
  return { mayBeStoring }
}
