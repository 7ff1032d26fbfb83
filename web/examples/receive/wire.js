/** The messages of a transfer, as its receiver sees them. See docs/internals/transfer-protocol.md. */

const [NEWLINE, LINE_BYTES_MAX, ENTRIES_MAX, LISTING_MAX] = [10, 65536, 1e6, 2e8]
const KINDS = ['file', 'folder', 'link', 'omitted']
export const INVALID = 'The sender sent an invalid message.'

/**
 * @typedef {object} Entry
 * @property {string} path
 * @property {string} kind
 * @property {number} size
 * @property {number} mode
 * @property {number} modifiedNs
 * @property {string} text  the target of a link, or why the entry is omitted
 */

/** Another attempt may succeed. */
export class Interrupted extends Error {}

function interrupt() {
  throw new Interrupted('The transfer was interrupted.')
}

/** @param {any} value */
export const isSize = value => Number.isSafeInteger(value) && value >= 0

export class Wire {
  #reader
  #writer
  #input = new Uint8Array()

  /** @param {{readable: ReadableStream, writable: WritableStream}} connection */
  constructor({ readable, writable }) {
    this.#reader = readable.getReader()
    this.#writer = writable.getWriter()
  }

  /** @param {unknown[]} messages */
  async write(messages) {
    const lines = messages.map(message => `${JSON.stringify(message)}\n`)
    await this.#writer.write(new TextEncoder().encode(lines.join(''))).catch(interrupt)
  }

  /**
   * Sends a last message. The outcome stands even if the sender is gone.
   * @param {unknown} message
   */
  async conclude(message) {
    await Promise.allSettled([this.write([message]), this.#writer.close()])
    await Promise.allSettled([this.#reader.cancel()])
  }

  /** @param {number} sizeMax */
  async readBytes(sizeMax) {
    while (!this.#input.length) {
      this.#input = (await this.#reader.read().catch(interrupt)).value ?? interrupt()
    }
    const bytes = this.#input.subarray(0, sizeMax)
    this.#input = this.#input.subarray(bytes.length)
    return bytes
  }

  async read() {
    const decoder = new TextDecoder()
    let line = ''
    while (!line.endsWith('\n')) {
      const size = this.#input.indexOf(NEWLINE) + 1 || this.#input.length
      line += decoder.decode(await this.readBytes(size), { stream: true })
      if (line.length > LINE_BYTES_MAX) throw new Error(INVALID)
    }
    const message = JSON.parse(line)
    if (message?.error) throw new Error(`The sender reports: ${message.error}`)
    return message
  }

  /** @returns {Promise<Entry[]>} */
  async readListing() {
    const [hello, count] = [await this.read(), await this.read()]
    if (hello?.[0] !== 'hello' || !(count >= 1 && count <= ENTRIES_MAX)) throw new Error(INVALID)
    const entries = new Map()
    for (let room = LISTING_MAX; entries.size < count;) {
      const [path, kind, size, mode, modifiedNs, text] = await this.read()
      const entry = { path: `${path}`, kind, size, mode, modifiedNs, text: `${text}` }
      room -= entry.path.length + entry.text.length
      if (!KINDS.includes(kind) || !isSize(size) || room < 0) throw new Error(INVALID)
      if (!extendsTree(entry, entries)) throw new Error(`The path ${path} is unsafe.`)
      if (kind === 'link' && !staysInside(entry)) omit(entry, 'the link may lead out of the folder')
      if (count > 1 && entry.kind !== 'omitted') requireUtf8(entry)
      entries.set(entry.path, entry)
    }
    return omitAmbiguousLinks([...entries.values()])
  }
}

/**
 * @param {Entry} entry
 * @param {string} text
 */
const omit = (entry, text) => Object.assign(entry, { kind: 'omitted', text })

/**
 * macOS and Windows take some different names for the same. If a link and a folder share one there,
 * the entries of the folder could be unpacked through the link.
 * @param {Entry[]} entries
 */
function omitAmbiguousLinks(entries) {
  const fold = ({ path }) =>
    path
      .normalize('NFKD')
      .toLowerCase()
      .toUpperCase()
      .replaceAll('\\', '/')
      .replace(/\p{Default_Ignorable_Code_Point}|(?<![. ])[. ]+(?=\/|$)/gu, '')
  const folders = new Set(entries.filter(entry => entry.kind === 'folder').map(fold))
  for (const link of entries.filter(entry => entry.kind === 'link' && folders.has(fold(entry)))) {
    omit(link, 'some systems take its name for that of a folder')
  }
  return entries
}

/**
 * An archive may be unpacked on Windows, where a backslash separates names too.
 * @param {Entry} entry
 * @param {Map<string, Entry>} entries
 */
function extendsTree({ path, kind }, entries) {
  const isPlain = path.split(/[/\\]/).every(name => !/^\.{0,2}$|\0/.test(name))
  if (!isPlain || entries.has(path)) return false
  if (!path.includes('/')) return kind === 'file' || kind === 'folder'
  return entries.get(path.slice(0, path.lastIndexOf('/')))?.kind === 'folder'
}

/**
 * Other bytes arrive as lone surrogates. In an archive they would all become U+FFFD, so one entry
 * could replace another.
 * @param {Entry} entry
 */
function requireUtf8({ path, text }) {
  if (/\p{Cs}/u.test(`${path}/${text}`)) {
    throw new Error(`A name is not UTF-8 (${path}): pass this link to \`srpnode receive\`.`)
  }
}

/** @param {Entry} link */
function staysInside({ path, text }) {
  const steps = text.split('/').filter(step => step && step !== '.')
  const climbs = steps.filter(step => step === '..').length
  const depth = path.split('/').length - 1
  return !/^$|^\/|[\0\\]/.test(text) && !steps.includes('..', climbs) && climbs < depth
}
