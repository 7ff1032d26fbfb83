// What we add to the peer's saved state.

export const SHORT_ID_DIGITS = 12

/** @type {(packet: Decoded) => string} */
export function shortenId(packet) {
  return packet.packetId.toString('hex').slice(0, SHORT_ID_DIGITS)
}

/**
 * The value goes into `config`, because the peer restores no further key of a state.
 * @type {(core: Core, key: string, read: () => unknown) => void}
 */
export function addToSavedState(core, key, read) {
  Object.defineProperty(core.config, key, { enumerable: true, configurable: true, get: read })
}
