// Sends the `meta` of a message of any size, encrypted and bound to its payload (commitments.js).
//
// The peer sends it in the clear, and only in the head of a large message. So a small message with
// a `meta` becomes a head and one fragment.
//
// The `meta` must fit into that head, as ASCII text in JSON, and base64 would take a quarter of
// that space. So a stream cipher maps each character to another of the same 94. Each message has
// its own key stream, from the room's key and the random start of the sealed payload.

import { Buffer } from 'socket:buffer'
import { sodium } from 'socket:crypto'
import { findRoomKey } from '../base/base.js'
import { commitTo, isCommittedTo, isCommitting } from './commitments.js'
import { escapeJson, unescapeJson } from './fragments.js'

const SMALL_MESSAGE_BYTES = 1024 // when it is sealed
const META_CHARACTERS = 956 // the rest of the head holds the size and the time
const SEED_BYTES = 32
const ASCII = String.fromCharCode(...Array.from({ length: 96 }, (_, at) => 0x20 + at))
const PLAIN_ALPHABET = ASCII.replace(/[~\x7f]/g, '') // JSON can escape these two
const CIPHER_ALPHABET = ASCII.replace(/["\\]/g, '') // and would have to escape these

/** @type {(core: Core, signing: Signing) => Wrapper} */
export function encryptMeta(core, { sendsClear }) {
  return async (split, kind, sealed, fields) => {
    if (!fields.sig) return split(kind, sealed, fields) // the answer to a query
    const text = writeMeta(fields.meta)
    if (!text && sealed.length <= SMALL_MESSAGE_BYTES) return split(kind, sealed, fields)
    if (sendsClear) return split(kind, demandHead(sealed), fields)
    const roomKey = findRoomKey(core, fields)
    const committed = commitTo(roomKey, sealed, text)
    const shifts = deriveShifts(roomKey, committed, text.length)
    const meta = text ? { srp: shiftText(text, shifts, PLAIN_ALPHABET, CIPHER_ALPHABET) } : {}
    return split(kind, demandHead(committed), { ...fields, meta })
  }
}

/**
 * The peer decides on a head by `byteLength`, and then splits by `length`.
 * @type {(sealed: Uint8Array) => Uint8Array}
 */
function demandHead(sealed) {
  if (sealed.length > SMALL_MESSAGE_BYTES) return sealed
  const value = SMALL_MESSAGE_BYTES + 1
  return Object.defineProperty(Buffer.from(sealed), 'byteLength', { value })
}

/**
 * It follows verifyMessages(). A verified message keeps only its encrypted `meta` and the time that
 * the peer adds, because anybody can write the rest of a head.
 * @type {(core: Core) => Wrapper}
 */
export function decryptMeta(core) {
  return (deliver, packet, ...rest) => {
    const { srp, ...added } = packet.meta ?? {}
    const roomKey = findRoomKey(core, packet)
    const text = decryptText(roomKey, packet.message, srp)
    if (packet.verified && !isSendersText(roomKey, packet.message, text)) delete packet.verified
    if (packet.verified) packet.meta = parseSignedMeta(text, added.ts)
    else packet.meta = parseMeta(text, added) ?? unescapeJson(packet.meta)
    return deliver(packet, ...rest)
  }
}

/**
 * The payloads of 0.20.0 commit to nothing, but its small messages never have a `meta`.
 * @type {(roomKey: Uint8Array, sealed: Uint8Array, text: string) => boolean}
 */
function isSendersText(roomKey, sealed, text) {
  if (isCommitting(sealed)) return isCommittedTo(roomKey, sealed, text)
  return !text || sealed.length > SMALL_MESSAGE_BYTES
}

/** @type {(roomKey: Uint8Array, start: Uint8Array, head: any) => unknown} of an announcement */
export function readSignedMeta(roomKey, start, { meta, ts }) {
  return parseSignedMeta(decryptText(roomKey, start, meta.srp), meta.ts || ts)
}

/** @type {(text: string, ts: unknown) => unknown} */
function parseSignedMeta(text, ts) {
  const time = Number.isFinite(ts) ? { ts } : {}
  return parseMeta(text, time) ?? time
}

/** @type {(meta: unknown) => string} empty if there is nothing to send */
function writeMeta(meta) {
  const escapeCharacter = each => `\\u00${each.charCodeAt(0).toString(16)}`
  const text = JSON.stringify(escapeJson(meta || {})).replace(/[~\x7f]/g, escapeCharacter)
  if (text === '{}') return ''
  if (text.length <= META_CHARACTERS) return text
  const message =
    `\`meta\` takes ${text.length} bytes, but only ${META_CHARACTERS} fit. ` +
    'Put the rest into the payload.'
  throw Object.assign(new RangeError(message), { code: 'too_large' })
}

/** @type {(roomKey: Uint8Array, sealed: unknown, srp: unknown) => string} empty without one */
function decryptText(roomKey, sealed, srp) {
  if (!roomKey || !(sealed instanceof Uint8Array) || typeof srp !== 'string') return ''
  const shifts = deriveShifts(roomKey, sealed, srp.length)
  const backwards = shifts.map(shift => CIPHER_ALPHABET.length - shift)
  return shiftText(srp, backwards, CIPHER_ALPHABET, PLAIN_ALPHABET)
}

/** @type {(text: string, added: object) => unknown} nothing for an empty or a damaged text */
function parseMeta(text, added) {
  if (!text) return undefined
  try {
    const meta = unescapeJson(JSON.parse(text))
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
