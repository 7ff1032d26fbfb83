/** The key exchange of sealed boxes in OpenSSL, whose X25519 is twice as fast as WebAssembly. */

import { createPrivateKey, createPublicKey, diffieHellman, generateKeyPairSync } from 'node:crypto'
import { Box } from '../wire/box.js'

const SIGMA = Buffer.from('expand 32-byte k')
const DOUBLE_ROUNDS = 10
// The words of each quarter round of Salsa20: four columns, then four rows.
const QUARTERS = [
  [0, 4, 8, 12],
  [5, 9, 13, 1],
  [10, 14, 2, 6],
  [15, 3, 7, 11],
  [0, 1, 2, 3],
  [5, 6, 7, 4],
  [10, 11, 8, 9],
  [15, 12, 13, 14]
]
const SIGMA_WORDS = [0, 5, 10, 15]
const KEY_WORDS = [1, 2, 3, 4, 11, 12, 13, 14]
const OUTPUT_WORDS = [...SIGMA_WORDS, 6, 7, 8, 9]
// The public and the private key of Alice in RFC 7748, section 6.1.
const SAMPLE_KEYS = [
  '8520f0098930a754748b7ddcb43ef75a0dbf3a0d26381af4eba4a98eaa9b4e6a',
  '77076d0a7318a57d3c16c17251b26645df4c2f87ebc0992ab177fba51db92c2a'
]

/**
 * @param {number} word
 * @param {number} bits
 */
const rotate = (word, bits) => (word << bits) | (word >>> (32 - bits))

/**
 * HSalsa20 with a zero input, which turns a shared secret into the key of crypto_box.
 * Neither OpenSSL nor this build of libsodium exports it.
 * @param {Buffer} secret
 */
function deriveKey(secret) {
  const x = new Int32Array(16)
  SIGMA_WORDS.forEach((word, i) => (x[word] = SIGMA.readInt32LE(4 * i)))
  KEY_WORDS.forEach((word, i) => (x[word] = secret.readInt32LE(4 * i)))
  for (let round = 0; round < DOUBLE_ROUNDS; round++) {
    for (const [a, b, c, d] of QUARTERS) {
      x[b] ^= rotate(x[a] + x[d], 7)
      x[c] ^= rotate(x[b] + x[a], 9)
      x[d] ^= rotate(x[c] + x[b], 13)
      x[a] ^= rotate(x[d] + x[c], 18)
    }
  }
  OUTPUT_WORDS.forEach((word, i) => secret.writeInt32LE(x[word], 4 * i))
  return secret
}

/** @param {Uint8Array} bytes */
const toBase64 = bytes => Buffer.from(bytes).toString('base64url')

/**
 * OpenSSL imports this format much faster than DER.
 * @param {Uint8Array} publicKey
 * @param {string} [d]  the private key
 * @returns {import('node:crypto').JsonWebKeyInput}
 */
const toJwk = (publicKey, d) => ({
  format: 'jwk',
  key: { kty: 'OKP', crv: 'X25519', x: toBase64(publicKey), d }
})

/** Like Exchange of wire/box.js. */
export class NativeExchange {
  /**
   * @param {Uint8Array} publicKey
   * @param {Uint8Array} privateKey
   */
  constructor(publicKey, privateKey) {
    this.publicKey = createPublicKey(toJwk(publicKey))
    this.privateKey = createPrivateKey(toJwk(publicKey, toBase64(privateKey)))
  }

  /** A separate export() of a generated key can deadlock with the garbage collector. */
  offer() {
    const generate = /** @type {Function} */ (generateKeyPairSync) // its types lack this format
    const { publicKey, privateKey } = generate('x25519', { publicKeyEncoding: { format: 'jwk' } })
    const key = deriveKey(diffieHellman({ privateKey, publicKey: this.publicKey }))
    return { ephemeral: Buffer.from(publicKey.x, 'base64url'), key }
  }

  /** @param {Uint8Array} ephemeral */
  accept(ephemeral) {
    const publicKey = createPublicKey(toJwk(ephemeral))
    return deriveKey(diffieHellman({ privateKey: this.privateKey, publicKey }))
  }
}

/** WebAssembly stays in use where node:crypto lacks any of this, as in FIPS mode. */
export function useNativeExchange() {
  try {
    const [publicKey, privateKey] = SAMPLE_KEYS.map(hex => Buffer.from(hex, 'hex'))
    new NativeExchange(publicKey, privateKey).offer()
  } catch {
    return
  }
  Box.Exchange = NativeExchange
}
