/**
 * The file of one local copy: a series of encrypted texts. docs/internals/local-copy.md has the
 * format, which later versions must keep reading.
 */

import { blake2b } from '@noble/hashes/blake2.js'
import sodium from 'libsodium-wrappers'
import { concat, randomBytes, readUint, toBytes, toHex, toText, toUint } from '../../base/bytes.js'
import { ID_BYTES } from '../../base/ids.js'

const NAME_BYTES = 16
const LENGTH_BYTES = 4
const NONCE_BYTES = 24
const RETURN_MS = 60_000 // between two attempts to write a copy that has lost its space

/** The storage pads a file to this multiple before it appends. @param {number} size */
const roundUp = size => ID_BYTES * Math.ceil(size / ID_BYTES)

/** @internal */
export class Copy {
  size = 0 // of the file, without what other tabs have appended
  onLoss = () => {} // must replace the file
  #replacedMs = -Infinity
  #clock
  #copies
  #roomId
  #key
  #name

  /**
   * @param {import('../../network.js').Network} network
   * @param {string} roomId
   * @param {Uint8Array} roomKey
   * @param {unknown[]} label  says what is copied
   */
  constructor({ clock, state }, roomId, roomKey, label) {
    const seed = concat(toBytes('srpnode\0copy'), roomKey, toBytes(JSON.stringify(label)))
    this.#clock = clock
    this.#copies = state.copies
    this.#roomId = roomId
    this.#key = blake2b(seed, { dkLen: 32 })
    this.#name = toHex(blake2b(this.#key, { dkLen: NAME_BYTES }))
  }

  /** False also after an eviction, or after an append has failed. */
  get exists() {
    return this.#copies.has(this.#name)
  }

  /** Otherwise lists that evict each other would be written whole at each event. */
  get mayReplace() {
    return this.exists || this.#clock.now() >= this.#replacedMs + RETURN_MS
  }

  /**
   * The texts, or none if the file is damaged. A crash can cut off the last one, or leave zeros in
   * its place. Then `size` stays 0, so that nothing is appended to the file.
   * @returns {Promise<string[]>}
   */
  async read() {
    const bytes = await this.#copies.read(this.#roomId, this.#name)
    const texts = []
    try {
      for (let at = 0; at < bytes?.length;) {
        const length = readUint(bytes, at, LENGTH_BYTES)
        const end = at + LENGTH_BYTES + length
        if (!length || !(end <= bytes.length)) return texts
        texts.push(this.#open(bytes.subarray(at + LENGTH_BYTES, end)))
        at = roundUp(end)
      }
    } catch {
      this.remove()
      return []
    }
    this.size = bytes?.length ?? 0
    return texts
  }

  /** @param {string} text */
  replace(text) {
    this.size = 0
    this.#replacedMs = this.#clock.now()
    this.append(text)
  }

  /** @param {string} text */
  append(text) {
    const nonce = randomBytes(NONCE_BYTES)
    const box = sodium.crypto_secretbox_easy(toBytes(text), nonce, this.#key)
    const length = NONCE_BYTES + box.length
    const padding = new Uint8Array(roundUp(LENGTH_BYTES + length) - LENGTH_BYTES - length)
    const frame = concat(toUint(length, LENGTH_BYTES), nonce, box, padding)
    this.#copies.write(this.#roomId, this.#name, frame, this.size, () => this.#noteLoss())
    this.size += frame.length
  }

  #noteLoss() {
    if (!this.size) return // it has been removed since
    this.#replacedMs = -Infinity
    this.onLoss()
  }

  remove() {
    this.size = 0
    this.#replacedMs = -Infinity
    if (this.exists) this.#copies.remove(this.#name)
  }

  /** @param {Uint8Array} sealed */
  #open(sealed) {
    const nonce = sealed.subarray(0, NONCE_BYTES)
    return toText(sodium.crypto_secretbox_open_easy(sealed.subarray(NONCE_BYTES), nonce, this.#key))
  }
}
