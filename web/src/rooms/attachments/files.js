/** Reads the source of an upload in parts, and writes the target of a download. */

import { PART_BYTES } from './layout.js'

const SOURCES = 'upload() takes a File, a Blob, bytes, or a stream of bytes'

/** @typedef {Blob | ArrayBuffer | Uint8Array | ReadableStream | AsyncIterable<Uint8Array>} Source */
/** @typedef {WritableStream | {write: Function, end: Function, destroy: Function}} Target */

/**
 * @typedef {object} Sink
 * @property {(content: Uint8Array) => unknown} write
 * @property {(reference: import('./layout.js').Attachment) => any} close
 * @property {(reason: unknown) => unknown} abort
 */

/**
 * @param {any} file
 * @internal
 */
export function openSource(file) {
  const path = typeof file?.path === 'string' ? file.path : '' // of a Node.js stream
  const parts = toParts(toChunks(file))
  file.on?.('error', () => {}) // reading throws it, and Node.js would end the process before that
  return {
    name: file.name ?? path.split(/[\\/]/).at(-1),
    type: file.type ?? '',
    size: file.size ?? file.byteLength ?? null,
    parts,
    close() {
      file.destroy?.()
      parts.return().catch(() => {}) // the upload has ended with another error
    }
  }
}

/** @param {any} file */
function toChunks(file) {
  if (file instanceof ArrayBuffer) return [new Uint8Array(file)]
  if (ArrayBuffer.isView(file)) return [file]
  if (file?.arrayBuffer && file.slice) return readBlob(file)
  if (file?.getReader) return readStream(file)
  if (file?.readableEnded) {
    throw new TypeError('the stream has ended, so the upload would be empty: open a new one')
  }
  if (file?.[Symbol.asyncIterator]) return file
  throw new TypeError(`${SOURCES}: for a path, pass fs.createReadStream(path)`)
}

/**
 * In Node.js 20, the stream of a Blob reads ahead without a limit.
 * @param {Blob} blob
 */
async function* readBlob(blob) {
  for (let offset = 0; offset < blob.size; offset += PART_BYTES) {
    yield new Uint8Array(await blob.slice(offset, offset + PART_BYTES).arrayBuffer())
  }
}

/** @param {ReadableStream} stream  which Safari cannot iterate */
async function* readStream(stream) {
  const reader = stream.getReader()
  try {
    for (let next = await reader.read(); !next.done; next = await reader.read()) yield next.value
  } finally {
    await reader.cancel()
  }
}

/**
 * A part is valid until the next is taken. An empty file has one, so that its removal shows.
 * @param {Iterable<unknown> | AsyncIterable<unknown>} chunks
 */
async function* toParts(chunks) {
  const part = new Uint8Array(PART_BYTES)
  let size = 0
  for await (const chunk of chunks) {
    if (!ArrayBuffer.isView(chunk)) throw new TypeError(`${SOURCES}, but this stream has text`)
    let rest = new Uint8Array(chunk.buffer, chunk.byteOffset, chunk.byteLength)
    while (rest.length) {
      if (size === PART_BYTES) {
        yield part
        size = 0
      }
      const piece = rest.subarray(0, PART_BYTES - size)
      part.set(piece, size)
      size += piece.length
      rest = rest.subarray(piece.length)
    }
  }
  yield part.subarray(0, size)
}

/**
 * @param {any} to
 * @returns {Sink}
 */
export function openTarget(to) {
  if (to === undefined) {
    const parts = []
    const close = ({ name, type }) => new File(parts, name, { type })
    return { write: content => parts.push(content), close, abort() {} }
  }
  if (to?.getWriter) return to.getWriter()
  if (to?.write && to.destroy) return openNodeStream(to)
  throw new TypeError('to must be a writable stream: for a path, pass fs.createWriteStream(path)')
}

/** @param {any} stream */
function openNodeStream(stream) {
  /** @param {(done: (error?: Error) => void) => void} start */
  const finish = start =>
    new Promise((resolve, reject) =>
      start(error => (error ? reject(stream.errored ?? error) : resolve(undefined)))
    )
  stream.on('error', () => {}) // the callbacks get it too
  return {
    write: content => finish(done => stream.write(content, done)),
    close: () => finish(done => stream.end(done)),
    abort: reason => stream.destroy(reason)
  }
}
