// What we add to the peer's saved state.

import { Buffer } from 'socket:buffer'

export const SHORT_ID_DIGITS = 12

/** @type {(packet: Decoded) => string} */
export function shortenId(packet) {
  return packet.packetId.toString('hex').slice(0, SHORT_ID_DIGITS)
}

/** @type {(packet: Decoded) => string} the short ID of the event's first packet */
export function findEventId(packet) {
  const id = packet.index > 0 ? packet.previousId : packet.packetId
  return id.toString('hex').slice(0, SHORT_ID_DIGITS)
}

/** @type {(room: {subclusterId: Uint8Array}) => string} */
export function shortenRoom({ subclusterId }) {
  return Buffer.from(subclusterId).toString('hex').slice(-SHORT_ID_DIGITS)
}

/**
 * The value goes into `config`, because the peer restores no further key of a state.
 * @type {(core: Core, key: string, read: () => unknown) => void}
 */
export function addToSavedState(core, key, read) {
  Object.defineProperty(core.config, key, { enumerable: true, configurable: true, get: read })
}
