/** Seeded random numbers, ciphers that keep their sizes but cost nothing, and faster built-ins. */

import crypto from 'node:crypto'
import { syncBuiltinESMExports } from 'node:module'
import { PACKET_SPEC, sha256, sodium } from '../../../reference/load.mjs'

const SEAL_BYTES = sodium.crypto_box_SEALBYTES
const SIGNATURE = new Uint8Array(sodium.crypto_sign_BYTES).fill(1)

let state = 1

export function seed(text) {
  state = crypto.createHash('sha256').update(text).digest().readInt32BE() || 1
}

/** Marsaglia's xorshift32. */
function random() {
  state ^= state << 13
  state ^= state >>> 17
  state ^= state << 5
  return (state >>> 0) / 2 ** 32
}

export const uniform = (low, high) => low + random() * (high - low)

export const randomId = () => randomBytes(32).toString('hex')

function randomBytes(length) {
  const bytes = Buffer.allocUnsafe(length)
  for (let index = 0; index < length; index++) bytes[index] = 256 * random()
  return bytes
}

/** The peer derives a room's keys anew for each packet. */
function memoize(derive) {
  const results = new Map()
  return key => {
    const text = Buffer.from(key).toString('latin1')
    if (!results.has(text)) results.set(text, derive(key))
    return results.get(text)
  }
}

Math.random = random
crypto.randomBytes = randomBytes
syncBuiltinESMExports()

Object.assign(sodium, {
  randombytes_buf: randomBytes,
  crypto_sign_seed_keypair: memoize(sodium.crypto_sign_seed_keypair),
  crypto_sign_ed25519_pk_to_curve25519: key => key,
  crypto_sign_ed25519_sk_to_curve25519: key => key,
  crypto_box_seal: text => Buffer.concat([randomBytes(SEAL_BYTES), text]),
  crypto_box_seal_open: box => box.subarray(SEAL_BYTES),
  crypto_sign_detached: () => SIGNATURE,
  crypto_sign_verify_detached: () => true
})

// The peer spends much of its time in these built-ins, for each packet. The results stay the same.
const { entries } = Object
const FIELDS = entries(PACKET_SPEC)
Object.entries = object => (object === PACKET_SPEC ? FIELDS : entries(object))
Buffer.poolSize = 1 << 16
Buffer.alloc = length => Buffer.allocUnsafe(length).fill(0)
Error.stackTraceLimit = 0
process.env = { ...process.env }

// The first hash imports a module, which takes real time.
await sha256('first')
