/** The formats of rooms with an owner: their IDs, and the letters of an inbox. */

import { sha256 } from '@noble/hashes/sha2.js'
import { concat, isEqual, toBytes } from '../base/bytes.js'
import { openBox, sealBox } from './crypto.js'

const KEY_BYTES = 32

/** The shared key of all inboxes. It hides nothing: each letter is sealed to the owner. */
export const INBOX_KEY = sha256(toBytes('srpnode\0inbox'))

/**
 * The restrictions of a room. An ordinary room has none.
 * @typedef {object} Rules
 * @property {boolean} [presence]  false: no join, gossip or sessions
 * @property {boolean} [socketPeers]  it accepts untagged events, and signs payloads
 * @property {boolean} [clearSignatures]  it writes and accepts Socket's own weak signatures
 * @property {boolean} [sessionsOnly]  no direct messages under the room key, even with Socket peers
 * @property {boolean} [publishes]  false: a SessionRoom, which opens no log and saves no state
 * @property {'writer' | 'reader'} [role]  what only the owner may be
 * @property {Uint8Array} [owner]  a public key
 */

/**
 * The rule is part of the ID, so the service stores none, and nobody can claim a room first.
 * @param {Uint8Array} publicKey  of the room
 * @param {Rules} rules
 */
export const subclusterIdOf = (publicKey, { role, owner }) =>
  role ? sha256(concat(toBytes(`srpnode\0${role}`), owner, publicKey)) : publicKey

/**
 * @param {Uint8Array} value
 * @param {Uint8Array} author
 * @param {Uint8Array} owner
 */
export const sealLetter = (value, author, owner) => sealBox(concat(author, value), owner)

/**
 * The value of a letter; null unless it is for us, and names the author of its event.
 * @param {Uint8Array} letter
 * @param {Uint8Array} author
 * @param {import('./crypto.js').KeyPair} ownerKeys
 */
export function openLetter(letter, author, ownerKeys) {
  const plain = openBox(letter, ownerKeys)
  return plain && isEqual(plain.subarray(0, KEY_BYTES), author) ? plain.subarray(KEY_BYTES) : null
}
