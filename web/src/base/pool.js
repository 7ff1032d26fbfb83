/** Memory for datagrams on their way out. A view costs a tenth of a new ArrayBuffer. */

const SLAB_BYTES = 65_536

let slab = new ArrayBuffer(0)
let usedBytes = 0

/**
 * Zeroed bytes that share their buffer with others. They keep all of it in memory, so they must be
 * dropped soon, and never reach the application.
 * @param {number} size
 */
export function allocateBrief(size) {
  if (usedBytes + size > slab.byteLength) {
    slab = new ArrayBuffer(Math.max(size, SLAB_BYTES))
    usedBytes = 0
  }
  usedBytes += size
  return new Uint8Array(slab, usedBytes - size, size)
}

/** @param {Uint8Array[]} parts */
export function concatBrief(parts) {
  const bytes = allocateBrief(parts.reduce((sum, part) => sum + part.length, 0))
  let at = 0
  for (const part of parts) {
    bytes.set(part, at)
    at += part.length
  }
  return bytes
}
