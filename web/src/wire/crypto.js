/**
 * Keys, ids, seals and signatures. A message is sealed twice to the subcluster's public key, with a
 * signature of its private key in between. So only those who have the shared key read and write.
 */

import { blake2b } from '@noble/hashes/blake2.js'
import { sha256 } from '@noble/hashes/sha2.js'
import sodium from 'libsodium-wrappers'
import {
  adoptBytes,
  concat,
  fromHex,
  isEqual,
  randomBytes,
  toBytes,
  toHex,
  toText,
  toUint
} from '../base/bytes.js'
import { KeyLengthError, PlatformError, SealError } from '../base/errors.js'
import { free } from '../base/free.js'
import { adoptKeyPair, checkLength } from '../base/keys.js'
import { encodeValue } from '../base/values.js'
import { warnOnce } from '../base/warn.js'
import { Box } from './box.js'

const SIGNATURE_BYTES = 64
// How the other statements of a signing key begin: ours, TLS's CertificateVerify, a mesh record.
// A new kind of statement must begin with "srpnode\0".
const STATEMENT = /^(srpnode(\0| hello| author)| {64}TLS 1\.3, |([\da-f]{64} ){3})/
const STATEMENT_PREFIX_BYTES = 195
const ESCAPE = toBytes('srpnode\0payload')
const MESSAGE_LABEL = toBytes('srpnode\0message')
const INSPECT = Symbol.for('nodejs.util.inspect.custom')
const PERSON = toBytes('srpnode event'.padEnd(16, '\0'))
const MASKED = 0x80 // in the last byte of a signature; Ed25519 never sets this bit
const CODE_BYTES = 24
const UNDEFINED_SECRET =
  "createSharedKey(undefined) makes a random key, which no other client has: check that the secret's " +
  'variable is set. For a random key, pass no argument'
const FOREIGN_SEED =
  'createKeyPair() hashes a Uint8Array of another frame or realm, so the same bytes give another ' +
  'key elsewhere. To keep this key everywhere, pass await Encryption.createSharedKey(bytes)'

/** @typedef {{publicKey: Uint8Array, privateKey: Uint8Array}} KeyPair  an Ed25519 key pair */
/** @typedef {string | Uint8Array} Seed */

export const sodiumReady = sodium.ready.catch(cause => {
  const remedy = globalThis.WebAssembly
    ? "add 'wasm-unsafe-eval' to script-src in the page's Content-Security-Policy"
    : 'it is turned off. Exclude this site from Lockdown Mode, or from a similar security setting'
  throw new PlatformError(`srpnode.js cannot compile WebAssembly: ${remedy}`, { cause })
})
sodiumReady.catch(() => {}) // the first call that needs it throws

/** @param {Seed} [seed] */
const seedBytes = (seed = randomBytes(32)) =>
  typeof seed === 'string' ? toBytes(seed) : adoptBytes(seed)

export { checkLength }

/** Makes ids and keys: always the same from one seed, random without a seed. */
export class Encryption {
  /**
   * A peerId: 64 hex digits, SHA-256 of the seed.
   * @param {Seed} [seed]
   */
  static async createId(seed) {
    return toHex(sha256(seedBytes(seed)))
  }

  /**
   * A clusterId: 32 bytes, SHA-256 of the seed.
   * @param {Seed} [seed]
   */
  static async createClusterId(seed) {
    return sha256(seedBytes(seed))
  }

  /**
   * The key of a subcluster: 32 bytes, BLAKE2b of the seed. It lets a peer read and write.
   * @param {Seed} [seed]
   */
  static async createSharedKey(seed) {
    if (arguments.length && seed === undefined) warnOnce(UNDEFINED_SECRET)
    return deriveKey(seed)
  }

  /**
   * An Ed25519 key pair from 32 bytes, or from the BLAKE2b of a string. Never use the seed of a
   * room's key, or that key itself: each member could derive this pair.
   * @param {Seed} [seed]
   * @returns {Promise<KeyPair>}
   */
  static async createKeyPair(seed) {
    await sodiumReady
    // Identities depend on the hashing of these. A Buffer of another realm has never been hashed.
    const isForeign = seed?.constructor?.name === 'Uint8Array' && !(seed instanceof Uint8Array)
    if (isForeign) warnOnce(FOREIGN_SEED)
    else seed = adoptBytes(seed)
    const bytes = seed instanceof Uint8Array ? seed : deriveKey(seed)
    return keyPairOf(checkLength(bytes, 32, 'seed'))
  }

  /**
   * Encrypts a value for the holder of a signing key: libsodium's sealed box, 48 bytes longer.
   * It does not say who made it.
   * @param {import('./packing.js').Value} value
   * @param {Uint8Array} publicKey
   * @returns {Promise<Uint8Array>}
   */
  static async seal(value, publicKey) {
    await sodiumReady
    return sealBox(encodeValue(value), checkPublicKey(publicKey, 'publicKey'))
  }

  /**
   * The bytes in a sealed box. Throws SealError.
   * @param {Uint8Array} box
   * @param {KeyPair} keys
   * @returns {Promise<Uint8Array>}
   */
  static async open(box, keys) {
    await sodiumReady
    const plain = openBox(adoptBytes(box), checkKeyPair(keys, 'keys'))
    if (plain) return plain
    throw new SealError('the box is for another key, or was changed: check the key pair')
  }
}

/**
 * @param {any} key
 * @param {string} name
 * @returns {Uint8Array}
 */
export function checkPublicKey(key, name) {
  key = checkLength(key, 32, name)
  try {
    sodium.crypto_sign_ed25519_pk_to_curve25519(key)
  } catch {
    throw new KeyLengthError(`${name}: is no public key; pass the publicKey of a key pair`)
  }
  return key
}

/**
 * @param {any} keys
 * @param {string} name
 * @returns {KeyPair}
 */
export function checkKeyPair(keys, name) {
  const privateKey = checkLength(keys?.privateKey, 64, `${name}.privateKey`)
  const publicKey = checkLength(keys.publicKey, 32, `${name}.publicKey`)
  const derived = sodium.crypto_sign_seed_keypair(privateKey.subarray(0, 32))
  if (isEqual(derived.publicKey, publicKey)) return adoptKeyPair(keys)
  throw new KeyLengthError(`${name}: the two keys are no pair; make one with Encryption`)
}

/**
 * @param {Uint8Array} plain
 * @param {Uint8Array} publicKey  Ed25519
 */
export const sealBox = (plain, publicKey) =>
  sodium.crypto_box_seal(plain, sodium.crypto_sign_ed25519_pk_to_curve25519(publicKey))

/**
 * @param {Uint8Array} box
 * @param {KeyPair} keys
 * @returns {Uint8Array | null} null: it is not for us, or was changed
 */
export function openBox(box, { publicKey, privateKey }) {
  try {
    return sodium.crypto_box_seal_open(
      box,
      sodium.crypto_sign_ed25519_pk_to_curve25519(publicKey),
      sodium.crypto_sign_ed25519_sk_to_curve25519(privateKey)
    )
  } catch {
    return null
  }
}

/** @param {Uint8Array} part */
const isStatement = part =>
  STATEMENT.test(String.fromCharCode(...part.subarray(0, STATEMENT_PREFIX_BYTES)))

/**
 * Signs an event. Like the reference peer, it signs the message from byte 64 on only.
 * Somebody else may have chosen the payload, so one that reads as a statement is escaped.
 * @param {Uint8Array} message
 * @param {Uint8Array} privateKey
 */
export function sign(message, privateKey) {
  const part = message.subarray(SIGNATURE_BYTES)
  return sodium.crypto_sign_detached(isStatement(part) ? concat(ESCAPE, part) : part, privateKey)
}

/**
 * Whether sign() made this signature, or a peer that escapes nothing.
 * @param {Uint8Array} message
 * @param {Uint8Array} signature
 * @param {Uint8Array} publicKey
 */
export function verify(message, signature, publicKey) {
  const part = message.subarray(SIGNATURE_BYTES)
  const forms = isStatement(part) ? [concat(ESCAPE, part), part] : [part]
  return forms.some(form => verifyWhole(form, signature, publicKey))
}

/**
 * Checks a detached Ed25519 signature.
 * @param {Uint8Array} message
 * @param {Uint8Array} signature
 * @param {Uint8Array} publicKey
 */
export function verifyWhole(message, signature, publicKey) {
  if (signature.length !== SIGNATURE_BYTES || publicKey.length !== 32) return false
  return sodium.crypto_sign_verify_detached(signature, message, publicKey)
}

/**
 * Seals a text for one person.
 * @param {string} text
 * @param {Uint8Array} publicKey  Ed25519
 */
export const sealFor = (text, publicKey) => toHex(sealBox(toBytes(text), publicKey))

/**
 * The reverse. Throws if it is not for us.
 * @param {string} sealed
 * @param {KeyPair} keys
 */
export function openOwn(sealed, keys) {
  const plain = openBox(fromHex(sealed), keys)
  if (!plain) throw new SealError('the text is sealed for another key')
  return toText(plain)
}

/** Seals, opens and authenticates for the members of one subcluster. */
export class Sealer {
  /** @type {Box | undefined} */
  #box

  /** @param {KeyPair} keys */
  constructor(keys) {
    this.keys = keys
  }

  /** Converting the keys is the largest cost of joining, and a silent room never needs them. */
  get box() {
    return (this.#box ??= new Box(this.keys))
  }

  /** @param {Uint8Array} message */
  seal(message) {
    const inner = this.box.seal(message)
    const signature = sodium.crypto_sign_detached(inner, this.keys.privateKey)
    const signed = concat(signature, inner)
    const sealed = this.box.seal(signed)
    free(inner)
    free(signed)
    return sealed
  }

  /**
   * The reverse of seal().
   * @param {Uint8Array} sealed
   * @param {boolean} [isAuthentic]  a member's tag covers these bytes, so the signature adds nothing
   * @returns {Uint8Array | null} null: no member has sealed it, or somebody has changed it
   */
  open(sealed, isAuthentic = false) {
    try {
      const outer = this.box.open(sealed)
      const signature = outer.subarray(0, SIGNATURE_BYTES)
      const inner = outer.subarray(SIGNATURE_BYTES)
      const isValid =
        isAuthentic || sodium.crypto_sign_verify_detached(signature, inner, this.keys.publicKey)
      const message = isValid ? this.box.open(inner) : null
      free(outer)
      return message
    } catch {
      return null
    }
  }

  /**
   * What a sender signs in a room with Socket peers, as socket-relay.js does.
   * @param {number} type
   * @param {Uint8Array[]} named  the cluster ID and the event's ID; in a direct message, also
   *   receiver and sender
   * @param {Uint8Array} sealed
   */
  makeStatement(type, named, sealed) {
    const hash = blake2b.create({ key: this.keys.privateKey, dkLen: SIGNATURE_BYTES })
    hash.update(Uint8Array.of(type))
    for (const field of named) hash.update(Uint8Array.of(field.length)).update(field)
    return concat(MESSAGE_LABEL, hash.update(sealed).digest())
  }

  /**
   * Removes the mask that 0.19.0 has put on a signature. A clear one stays as it is.
   * @param {Uint8Array} signature
   * @param {Uint8Array} sealed
   */
  unmask(signature, sealed) {
    if (signature.length !== SIGNATURE_BYTES || !(signature.at(-1) & MASKED)) return signature
    const pad = blake2b(sealed, { key: this.keys.privateKey, dkLen: SIGNATURE_BYTES })
    pad[SIGNATURE_BYTES - 1] |= MASKED
    return pad.map((byte, at) => byte ^ signature[at])
  }

  /**
   * 24 bytes that only a member can make of these fields.
   * @param {Uint8Array[]} fields
   */
  authenticate(...fields) {
    const parts = []
    for (const field of fields) parts.push(toUint(field.length, 2), field)
    // This build of libsodium takes no personalization.
    const options = { key: this.keys.privateKey, dkLen: CODE_BYTES, personalization: PERSON }
    return blake2b(concat(...parts), options)
  }
}

/**
 * @param {Uint8Array} seed  32 bytes
 * @returns {KeyPair}
 */
export function keyPairOf(seed) {
  const { publicKey, privateKey } = sodium.crypto_sign_seed_keypair(seed)
  // Node.js then logs the pair without its secret. Copies and JSON still have both keys.
  const value = () => ({ publicKey })
  return Object.defineProperty({ publicKey, privateKey }, INSPECT, { value })
}

/** @param {Seed} [seed] */
function deriveKey(seed) {
  return seed === undefined ? randomBytes(32) : blake2b(seedBytes(seed), { dkLen: 32 })
}
