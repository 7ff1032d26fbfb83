/** Frees large temporary buffers at once. V8 lets 32 MB of them gather before it collects any. */

const BYTES_MIN = 32_768 // smaller ones are not worth the time

/**
 * Every view of the buffer may become empty, so the caller must be its only user.
 * @param {Uint8Array} bytes
 */
export function free(bytes) {
  const buffer = /** @type {any} */ (bytes.buffer)
  if (buffer.byteLength < BYTES_MIN) return
  try {
    buffer.transfer(0)
  } catch {
    // Node.js protects the pool of its small buffers, and an older browser lacks transfer().
  }
}
