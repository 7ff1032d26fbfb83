/** The reference and the parts of an attachment. docs/internals/history-protocol.md has both. */

import { concat, readUint, toUint } from '../../base/bytes.js'
import { NetworkError } from '../../base/errors.js'
import { free } from '../../base/free.js'
import { decode, encode } from '../../wire/packet.js'
import { BYTES_PREFIX } from '../data.js'
import { shorten } from '../records.js'

export const VERSION = 1
export const PART = 'part' // the name of the feed's events
export const PART_BYTES = 55_000 // so that a record fits into one request
const OFFSET_BYTES = 8
const UPLOAD_AGAIN = 'ask its author to upload it again'

/**
 * The result of upload(), to put into an event. Anybody who has it can download the file.
 * @typedef {object} Attachment
 * @property {number} version
 * @property {string} name  as its author states it, or ''
 * @property {string} type  the media type as its author states it, or ''
 * @property {number} size  in bytes
 * @property {string} author  the ID of the client that can remove it
 * @property {string} key
 * @property {string} sha256
 */

/** An attachment cannot be downloaded or removed. */
export class AttachmentError extends NetworkError {
  name = 'AttachmentError'

  /**
   * @param {string} message
   * @param {'gone' | 'damaged' | 'invalid' | 'denied'} code
   */
  constructor(message, code) {
    super(message)
    this.code = code
  }
}

export const gone = () =>
  new AttachmentError(`the attachment has expired or was removed: ${UPLOAD_AGAIN}`, 'gone')

export const damaged = () =>
  new AttachmentError(`the attachment does not match its reference: ${UPLOAD_AGAIN}`, 'damaged')

/** @param {unknown} value */
const isHex32 = value => typeof value === 'string' && /^[\da-f]{64}$/.test(value)

/** @param {unknown} value */
const textOf = value => (typeof value === 'string' ? value : '')

/**
 * Any member may have made it.
 * @param {any} given
 * @returns {Attachment}
 */
export function readReference(given) {
  const { version, name, type, size, author, key, sha256 } = given ?? {}
  if (Number.isInteger(version) && version > VERSION) {
    const text = `the attachment has the newer format ${version}: upgrade srpnode`
    throw new AttachmentError(text, 'invalid')
  }
  if (!Number.isSafeInteger(size) || size < 0 || ![author, key, sha256].every(isHex32)) {
    throw new AttachmentError('this is no attachment: pass the whole result of upload()', 'invalid')
  }
  return { version, name: textOf(name), type: textOf(type), size, author, key, sha256 }
}

/**
 * @param {import('../../wire/packing.js').Packer} feed
 * @param {number} offset
 * @param {Uint8Array} content
 * @internal
 */
export function packPart(feed, offset, content) {
  const payload = concat(BYTES_PREFIX, toUint(offset, OFFSET_BYTES), content)
  const [first, ...fragments] = feed.pack(PART, payload, { clock: 1 })
  const shortened = fragments.map(each => ({ datagram: encode(shorten(each), { isBrief: true }) }))
  free(payload)
  if (fragments.length) free(fragments[0].message) // all are views of the sealed payload
  return [decode(encode(first)), ...shortened]
}

/**
 * @param {unknown} data
 * @internal
 */
export function readPart(data) {
  if (!(data instanceof Uint8Array) || data.length < OFFSET_BYTES) throw damaged()
  return { offset: readUint(data, 0, OFFSET_BYTES), content: data.subarray(OFFSET_BYTES) }
}
