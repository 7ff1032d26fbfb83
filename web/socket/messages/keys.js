// Converts each room's public key only once.
//
// The peer converts it from Ed25519 to X25519 whenever it seals or opens a message. That takes an
// eighth of the time of a catch-up, and its result never changes.

import { Buffer } from 'socket:buffer'
import { sodium } from 'socket:crypto'
import { setNewest } from '../base/base.js'

const CONVERTED_KEYS = 256
const KEEPS_RESULTS = Symbol.for('srpnode converted keys') // for other copies of the module

/** libsodium must be ready. */
export function keepConvertedKeys() {
  const convert = sodium.crypto_sign_ed25519_pk_to_curve25519
  if (convert[KEEPS_RESULTS]) return
  const converted = new Map()
  const convertOnce = (key, format) => {
    if (format || !(key instanceof Uint8Array)) return convert(key, format)
    const name = Buffer.from(key).toString('hex')
    if (!converted.has(name)) setNewest(converted, name, convert(key), CONVERTED_KEYS)
    return Uint8Array.from(converted.get(name))
  }
  convertOnce[KEEPS_RESULTS] = true
  sodium.crypto_sign_ed25519_pk_to_curve25519 = convertOnce
}
