/** libsodium's sealed boxes, with a key exchange that a platform can replace by a faster one. */

import sodium from 'libsodium-wrappers'
import { concat, randomBytes } from '../base/bytes.js'
import { free } from '../base/free.js'

const KEY_BYTES = 32
const NONCE_BYTES = 24

/** The X25519 key pair that receives the boxes. Its methods return the key of crypto_box. */
export class Exchange {
  /**
   * @param {Uint8Array} publicKey
   * @param {Uint8Array} privateKey
   */
  constructor(publicKey, privateKey) {
    this.publicKey = publicKey
    this.privateKey = privateKey
  }

  /** libsodium would spend a third of the time on collecting its random bytes one by one. */
  offer() {
    const secret = randomBytes(KEY_BYTES)
    const key = sodium.crypto_box_beforenm(this.publicKey, secret)
    return { ephemeral: sodium.crypto_scalarmult_base(secret), key }
  }

  /**
   * Throws if the sender's key is invalid.
   * @param {Uint8Array} ephemeral
   */
  accept(ephemeral) {
    return sodium.crypto_box_beforenm(ephemeral, this.privateKey)
  }
}

export class Box {
  /** @type {new (...keys: Uint8Array[]) => Pick<Exchange, 'offer' | 'accept'>} */
  static Exchange = Exchange

  /** @param {import('./crypto.js').KeyPair} keys  Ed25519 */
  constructor({ publicKey, privateKey }) {
    this.publicKey = sodium.crypto_sign_ed25519_pk_to_curve25519(publicKey)
    const secret = sodium.crypto_sign_ed25519_sk_to_curve25519(privateKey)
    this.exchange = new Box.Exchange(this.publicKey, secret)
  }

  /**
   * Equals crypto_box_seal().
   * @param {Uint8Array} message
   */
  seal(message) {
    const { ephemeral, key } = this.exchange.offer()
    const encrypted = sodium.crypto_secretbox_easy(message, this.nonceOf(ephemeral), key)
    const sealed = concat(ephemeral, encrypted)
    free(encrypted)
    return sealed
  }

  /**
   * Equals crypto_box_seal_open(). Throws if the box is not for us, or was changed.
   * @param {Uint8Array} sealed
   */
  open(sealed) {
    const ephemeral = sealed.subarray(0, KEY_BYTES)
    const rest = sealed.subarray(KEY_BYTES)
    const key = this.exchange.accept(ephemeral)
    return sodium.crypto_secretbox_open_easy(rest, this.nonceOf(ephemeral), key)
  }

  /** @param {Uint8Array} ephemeral */
  nonceOf(ephemeral) {
    return sodium.crypto_generichash(NONCE_BYTES, concat(ephemeral, this.publicKey), null)
  }
}
