// What all parts share.

export const TICK_MS = 1000
export const PONG = 2
export const JOIN = 4
export const PUBLISH = 5

const warnings = new Set()

export function waitOneTick(core) {
  return new Promise(resolve => core._setTimeout(resolve, TICK_MS))
}

export function warnOnce(text, ...details) {
  if (!warnings.has(text)) console.warn(`socket-relay.js: ${text}`, ...details)
  warnings.add(text)
}
