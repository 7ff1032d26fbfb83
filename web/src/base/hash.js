/** SHA-256 for bulk data, which a platform can replace by a faster one. */

import { sha256 as portable } from '@noble/hashes/sha2.js'

const NATIVE_BYTES_MIN = 256 // a shorter input is hashed sooner than a native call is set up

/** @typedef {{update: (bytes: Uint8Array) => Hash, digest: () => Uint8Array}} Hash */

/** @type {() => Hash} */
export let createSha256 = portable.create

/** @param {() => Hash} create */
export function useSha256(create) {
  createSha256 = create
}

/** @param {Uint8Array} bytes */
export function sha256(bytes) {
  if (bytes.length < NATIVE_BYTES_MIN) return portable(bytes)
  return new Uint8Array(createSha256().update(bytes).digest()) // a Buffer's slice() is no copy
}
