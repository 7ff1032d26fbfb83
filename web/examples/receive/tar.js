/** Writes the headers of a POSIX (pax) tar archive. A page can save only one file at a time. */

const BLOCK = 512
const TYPES = { file: '0', link: '2', folder: '5' }
const AT = { name: 0, mode: 100, size: 124, time: 136, sum: 148, type: 156, link: 157, magic: 257 }
const OCTAL_MAX = 8 ** 11 - 1
const MODE_MASK = 0o755

export const END = new Uint8Array(2 * BLOCK)

/** @param {number} size */
export const padding = size => new Uint8Array((BLOCK - (size % BLOCK)) % BLOCK)

/** @param {string} text */
const encode = text => new TextEncoder().encode(text)

/** @param {number} value */
const octal = value => Math.min(Math.max(Math.floor(value) || 0, 0), OCTAL_MAX).toString(8)

/** @param {Partial<Record<keyof AT, string>>} fields */
function block(fields) {
  const bytes = new Uint8Array(BLOCK)
  const all = { name: 'entry', magic: 'ustar\x0000', sum: ' '.repeat(8), ...fields }
  for (const [field, text] of Object.entries(all)) bytes.set(encode(text), AT[field])
  const sum = bytes.reduce((total, byte) => total + byte, 0)
  bytes.set(encode(`${octal(sum).padStart(6, '0')}\0`), AT.sum)
  return bytes
}

/**
 * A record starts with its length, which includes its own digits.
 * @param {[string, unknown]} attribute
 */
function record([key, value]) {
  const text = ` ${key}=${value}\n`
  const size = encode(text).length
  return `${size + `${size + `${size}`.length}`.length}${text}`
}

/** @param {import('./wire.js').Entry} entry */
export function header({ path, kind, size, mode, modifiedNs, text }) {
  const attributes = { path, ...{ file: { size }, link: { linkpath: text } }[kind] }
  const records = encode(Object.entries(attributes).map(record).join(''))
  const details = { mode: octal(mode & MODE_MASK), time: octal(modifiedNs / 1e9) }
  const link = kind === 'link' ? 'entry' : ''
  return Uint8Array.from([
    ...block({ ...details, type: 'x', size: octal(records.length) }),
    ...records,
    ...padding(records.length),
    ...block({ ...details, type: TYPES[kind], size: octal(attributes.size), link })
  ])
}
