/** Reads the source of an upload in parts, and writes the target of a download. */

import { kindOf } from '../../base/bytes.js'
import { ClosedError } from '../../base/errors.js'
import { PART_BYTES } from './layout.js'

const SOURCES = 'upload() takes a File, a Blob, bytes, or a stream of bytes'

/** @typedef {Blob | ArrayBuffer | Uint8Array | ReadableStream | AsyncIterable<Uint8Array>} Source */
/** @typedef {WritableStream | {write: Function, end: Function, destroy: Function}} Target */

/**
 * @typedef {object} Sink
 * @property {(content: Uint8Array, isLast: boolean) => unknown} write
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
  if (kindOf(file) === 'ArrayBuffer') return [new Uint8Array(file)]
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
 * @param {(reason: unknown) => void} onFailure  called if the stream fails or closes too early
 * @returns {Sink}
 */
export function openTarget(to, onFailure) {
  if (to === undefined) {
    const parts = []
    const close = ({ name, type }) => new File(parts, name, { type })
    return { write: content => parts.push(content), close, abort() {} }
  }
  if (to?.getWriter) {
    const writer = to.getWriter()
    writer.closed?.catch(onFailure)
    return writer
  }
  if (to?.write && to.destroy) return pipeTo(to, onFailure)
  throw new TypeError('to must be a writable stream: for a path, pass fs.createWriteStream(path)')
}

/**
 * Middleware such as Express's compression() supports pipe(), but not the callback of write().
 * @param {any} target
 * @param {(reason: unknown) => void} onFailure
 * @returns {Sink}
 */
function pipeTo(target, onFailure) {
  const streams = globalThis.process?.getBuiltinModule?.('node:stream') // pages cannot import it
  if (!streams || !(target instanceof streams.Stream)) return openNodeStream(target)
  const to = /** @type {import('node:stream').Writable} */ (target)
  const source = new streams.PassThrough()
  const finished = streams.promises.finished(to, { readable: false })
  finished.then(() => {
    if (source.readableEnded) return
    onFailure(new ClosedError('the stream `to` has ended before the download: pass an open one'))
  }, onFailure)
  const stopWatching = destroyWhenAbandoned(to)
  finished.then(stopWatching, stopWatching)
  carrierOf(to).once('aborted', () => to.destroy()) // HTTP/2 would wait for its last write
  source.pipe(to, { end: false })
  source.on('end', () => to.end()) // pipe() would leave process.stdout open
  const { write } = openNodeStream(source)
  return {
    write(content, isLast) {
      if (!isLast) return write(content)
      source.end(content) // a visitor who knows the length may leave as soon as it has these bytes
      return finished
    },
    close: () => finished,
    abort(reason) {
      source.destroy()
      to.destroy(/** @type {Error} */ (reason))
    }
  }
}

/**
 * The stream whose state shows whether a visitor has left. An HTTP/2 response only wraps it.
 * @param {any} response
 */
const carrierOf = response => (response.stream?.on ? response.stream : response)

/** @param {any} destination */
const isGone = destination => destination.destroyed || carrierOf(destination).aborted === true

/**
 * After `stream.pipe(response)`, Node.js leaves the stream open when the visitor leaves, and its
 * download would stay in memory for good. Returns the function that stops watching.
 * @param {any} stream
 */
function destroyWhenAbandoned(stream) {
  const watched = new Set()
  const listPipes = () => [stream._readableState?.pipes ?? []].flat() // no public API lists them
  const check = () => {
    const closedPipes = listPipes().filter(isGone).length
    const readers = stream.listenerCount('data') + stream.listenerCount('readable')
    if (!stream.readableFlowing && readers <= closedPipes) stream.destroy()
  }
  const checkSoon = () => setTimeout(check) // the application may attach another reader first
  /** @this {any} the destination, which stays open if the application itself calls unpipe() */
  function onUnpipe(source) {
    if (source === stream && isGone(this)) checkSoon()
  }
  const watch = () => {
    for (const destination of listPipes().filter(each => !watched.has(each))) {
      watched.add(destination)
      destination.on('unpipe', onUnpipe)
      carrierOf(destination).on('aborted', checkSoon)
    }
    if (listPipes().some(isGone)) checkSoon()
  }
  watch()
  stream.on('resume', watch).on('pause', watch)
  return () => {
    stream.off('resume', watch).off('pause', watch)
    for (const destination of watched) {
      destination.off('unpipe', onUnpipe)
      carrierOf(destination).off('aborted', checkSoon)
    }
  }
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
