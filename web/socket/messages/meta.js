// Encrypts the `meta` of a large message, which the peer sends in the clear.
//
// It must fit into the first fragment, as ASCII text in JSON, and base64 would take a quarter of
// that space. So a stream cipher maps each character to another of the same 94. Each message has
// its own key stream, from the room's key and the random start of the sealed payload.
// Like a clear `meta`, the result is not authenticated.

import { sodium } from 'socket:crypto'
import { findRoomKey } from '../base/base.js'
import { escapeJson, unescapeJson } from './fragments.js'

const SMALL_MESSAGE_BYTES = 1024 // such a message has no `meta` on the wire
const META_CHARACTERS = 956 // the rest of the first fragment holds the size and the time
const SEED_BYTES = 32
const ASCII = String.fromCharCode(...Array.from({ length: 96 }, (_, at) => 0x20 + at))
const PLAIN_ALPHABET = ASCII.replace(/[~\x7f]/g, '') // JSON can escape these two
const CIPHER_ALPHABET = ASCII.replace(/["\\]/g, '') // and would have to escape these

/** @type {(core: Core, signing: Signing) => Wrapper} */
export function encryptMeta(core, { sendsClear }) {
  return async (split, kind, sealed, fields) => {
    const hasMeta = fields.meta && sealed?.length > SMALL_MESSAGE_BYTES
    const roomKey = hasMeta && findRoomKey(core, fields)
    if (!roomKey) return split(kind, sealed, fields)
    const text = writeMeta(fields.meta)
    if (sendsClear) return split(kind, sealed, fields)
    const shifts = deriveShifts(roomKey, sealed, text.length)
    const srp = shiftText(text, shifts, PLAIN_ALPHABET, CIPHER_ALPHABET)
    return split(kind, sealed, { ...fields, meta: { srp } })
  }
}

/** @type {(core: Core) => Wrapper} */
export function decryptMeta(core) {
  return (deliver, packet, ...rest) => {
    packet.meta = readEncrypted(core, packet) ?? unescapeJson(packet.meta)
    return deliver(packet, ...rest)
  }
}

/** @type {(meta: unknown) => string} */
function writeMeta(meta) {
  const escapeCharacter = each => `\\u00${each.charCodeAt(0).toString(16)}`
  const text = JSON.stringify(escapeJson(meta)).replace(/[~\x7f]/g, escapeCharacter)
  if (text.length <= META_CHARACTERS) return text
  const message =
    `\`meta\` takes ${text.length} bytes, but only ${META_CHARACTERS} fit. ` +
    'Put the rest into the payload.'
  throw Object.assign(new RangeError(message), { code: 'too_large' })
}

/** @type {(core: Core, packet: Decoded) => unknown} nothing for a clear or a damaged `meta` */
function readEncrypted(core, packet) {
  const { srp, ...added } = packet.meta ?? {}
  if (typeof srp !== 'string') return undefined
  try {
    const shifts = deriveShifts(findRoomKey(core, packet), packet.message, srp.length)
    const backwards = shifts.map(shift => CIPHER_ALPHABET.length - shift)
    const meta = unescapeJson(
      JSON.parse(shiftText(srp, backwards, CIPHER_ALPHABET, PLAIN_ALPHABET))
    )
    return meta.constructor === Object ? { ...added, ...meta } : meta
  } catch {
    return undefined
  }
}

/** @type {(roomKey: Uint8Array, sealed: Uint8Array, count: number) => number[]} */
function deriveShifts(roomKey, sealed, count) {
  const seed = sodium.crypto_generichash(SEED_BYTES, sealed.subarray(0, SEED_BYTES), roomKey)
  const stream = sodium.randombytes_buf_deterministic(4 * count, seed)
  const words = new DataView(stream.buffer, stream.byteOffset)
  return Array.from({ length: count }, (_, at) => words.getUint32(4 * at) % PLAIN_ALPHABET.length)
}

/** @type {(text: string, shifts: number[], from: string, to: string) => string} */
function shiftText(text, shifts, from, to) {
  return shifts.map((shift, at) => to[(from.indexOf(text[at]) + shift) % to.length]).join('')
}
