/** Frees large temporary buffers at once. V8 lets 32 MB of them gather before it collects any. */

const BYTES_MIN = 32_768 // smaller ones are not worth the time

/** @type {{postMessage: Function} | undefined} */
let closedPort

/**
 * A closed port detaches and drops what it is given. Node.js 20 lacks ArrayBuffer's transfer().
 * @param {{postMessage: Function, close: Function}} port
 */
export function freeThrough(port) {
  port.close()
  closedPort = port
}

/**
 * Every view of the buffer may become empty, so the caller must be its only user.
 * @param {Uint8Array} bytes
 */
export function free({ buffer }) {
  if (buffer.byteLength >= BYTES_MIN) closedPort?.postMessage(null, [buffer])
}
