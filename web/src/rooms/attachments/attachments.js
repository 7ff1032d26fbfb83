/**
 * Uploads, downloads and removes the attachments of one client. Each is a feed of its own.
 *
 * Invariants:
 *   - A transfer holds only a few parts, whatever the size of its file.
 *   - A transfer that waits for the application holds no slot, and follows no feed.
 *   - An upload that returns no reference erases its feed. The client keeps trying until it closes.
 */

import { fromHex, randomBytes, toHex } from '../../base/bytes.js'
import { createSha256 } from '../../base/hash.js'
import { Archive } from '../../delivery/log/archive.js'
import { keyPairOf } from '../../wire/crypto.js'
import { Packer } from '../../wire/packing.js'
import { readNames } from '../arguments.js'
import { Reader } from '../reader.js'
import { Slots } from '../slots.js'
import { abortable, onAbort } from '../waiting.js'
import { openSource, openTarget } from './files.js'
import { AttachmentError, PART, VERSION, damaged, gone, readPart, readReference } from './layout.js'
import { Upload } from './upload.js'

const TRANSFERS_MAX = 8 // in each direction; further ones wait
const KEY_BYTES = 32
const TAIL_BYTES = 262_144 // at least the content of a page
const CLEAN_UP_MS = 5000 // that a failed upload and close() wait for the erasure
const POLL_MS = 50
const LEFT_OVER = 'the parts of a failed upload stay on the server until they expire'

/** @import { Source, Target } from './files.js' */
/** @import { Attachment } from './layout.js' */
/** @import { Pause } from '../slots.js' */

/**
 * @typedef {object} TransferOptions
 * @property {(doneBytes: number, totalBytes: number | null) => unknown} [onProgress]  the total of
 *   a stream is null until its end
 * @property {number | string} [timeoutMs]  without any progress: 60 s
 * @property {AbortSignal} [signal]  cancels the transfer
 */

/** @typedef {import('../arguments.js').Wait & Pick<TransferOptions, 'onProgress'>} Caller */

/** @internal */
export class Attachments {
  #uploads
  #downloads
  /** @type {Set<Upload>} */
  #unfinished = new Set() // neither complete nor erased

  /** @param {import('../status.js').Server} server */
  constructor(server) {
    this.server = server
    this.network = server.network
    this.log = server.network.log
    const countWait = () => this.network.core.count('attachments_waited')
    this.#uploads = new Slots(server, TRANSFERS_MAX, countWait)
    this.#downloads = new Slots(server, TRANSFERS_MAX, countWait)
  }

  /**
   * @param {Source} file
   * @param {Caller & {name?: string, type?: string}} caller
   * @returns {Promise<Attachment>}
   */
  async upload(file, caller) {
    const source = openSource(file)
    const { name = source.name, type = source.type } = caller
    const place = { author: toHex(this.network.publicKey), key: toHex(randomBytes(KEY_BYTES)) }
    const upload = new Upload(this.server, this.#openFeed(place))
    this.#unfinished.add(upload)
    try {
      const digest = await this.#uploads.run(caller, pause =>
        sendFile(source, upload, caller, pause)
      )
      await caller.onProgress?.(upload.storedBytes, upload.size)
      upload.stop()
      this.#finish(upload)
      return { version: VERSION, name, type, size: upload.size, ...place, sha256: digest }
    } catch (error) {
      upload.stop()
      source.close()
      this.#cleanUp(upload)
      await this.log.waiters.until(() => !this.#unfinished.has(upload), CLEAN_UP_MS)
      throw error
    }
  }

  /**
   * @param {unknown} given
   * @param {Caller & {to?: Target}} caller
   */
  async download(given, caller) {
    const ending = new AbortController()
    const sink = openTarget(caller.to, reason => ending.abort(reason))
    const cancel = onAbort(caller.signal, () => ending.abort(caller.signal.reason))
    try {
      return await this.#receive(readReference(given), sink, { ...caller, signal: ending.signal })
    } catch (error) {
      Promise.allSettled([sink.abort(error)]) // it may wait for a write that never ends
      throw error
    } finally {
      cancel()
    }
  }

  /**
   * @param {Attachment} reference
   * @param {import('./files.js').Sink} sink
   * @param {Caller} caller
   */
  async #receive(reference, sink, caller) {
    let size = 0
    /** @param {Uint8Array} content */
    const write = async content => {
      size += content.length
      const isLast = size === reference.size
      await abortable(Promise.resolve(sink.write(content, isLast)), caller.signal)
      await caller.onProgress?.(size, reference.size)
    }
    const tail = await this.#downloads.run(caller, pause =>
      this.#read(reference, caller, reader =>
        receiveFile(reader, reference, content => pause(write(content)))
      )
    )
    for (const content of tail) await write(content)
    return abortable(Promise.resolve(sink.close(reference)), caller.signal)
  }

  /**
   * @param {unknown} given
   * @param {Caller} caller
   */
  async remove(given, caller) {
    const reference = readReference(given)
    if (reference.author !== toHex(this.network.publicKey)) {
      const remedy = "join with the author's state or identitySecret"
      throw new AttachmentError(`only its author can remove an attachment: ${remedy}`, 'denied')
    }
    const endMs = this.log.clock.now() + caller.timeoutMs
    await this.#read(reference, caller, ({ archive, signal }) =>
      abortable(erase(archive, endMs), signal)
    )
  }

  /**
   * Gives the uploads that closing has ended the time to erase their parts.
   * @param {number} timeoutMs
   */
  drain(timeoutMs) {
    return this.log.waiters.until(() => !this.#unfinished.size, Math.min(timeoutMs, CLEAN_UP_MS))
  }

  /**
   * @template T
   * @param {Attachment} reference
   * @param {Caller} caller
   * @param {(reader: Reader) => Promise<T>} work
   */
  async #read(reference, { signal, timeoutMs }, work) {
    const reader = new Reader(this.server, this.#openFeed(reference), readNames(PART))
    const cancel = onAbort(signal, () => reader.stop(signal.reason))
    reader.timeoutMs = timeoutMs
    reader.stopAtObstacle()
    try {
      return await work(reader)
    } finally {
      cancel()
      reader.stop()
    }
  }

  /** @param {Upload} upload */
  async #cleanUp(upload) {
    const { waiters } = this.log
    while (upload.isInFlight && !waiters.isClosed) await waiters.sleep(POLL_MS)
    try {
      if (upload.hasLeftParts) await erase(new Archive(this.log, upload.feed), Infinity)
    } catch (error) {
      console.warn(`srpnode: ${LEFT_OVER}: ${error.message}`)
    }
    this.#finish(upload)
  }

  /** @param {Upload} upload */
  #finish(upload) {
    this.#unfinished.delete(upload)
    this.log.connection?.closeRoom(upload.feed.roomId)
    this.log.waiters.notify()
  }

  /** @param {Pick<Attachment, 'author' | 'key'>} place */
  #openFeed({ author, key }) {
    const { clock, clusterId, signingKeys } = this.network
    const keys = keyPairOf(fromHex(key))
    const owner = fromHex(author)
    return new Packer(clusterId, keys, signingKeys, clock, { role: 'writer', owner })
  }
}

/**
 * @param {Archive} archive
 * @param {number} endMs
 */
async function erase(archive, endMs) {
  const { cursor } = await archive.page({ op: 'back', limit: 0 }, endMs)
  await archive.request({ op: 'erase', cursor }, endMs)
}

/**
 * Returns the digest.
 * @param {ReturnType<typeof openSource>} source
 * @param {Upload} upload
 * @param {Caller} caller
 * @param {Pause} pause
 */
async function sendFile(source, upload, caller, pause) {
  const isBusy = () => upload.isInFlight
  const digest = createSha256()
  for (;;) {
    const { done, value } = await pause(source.parts.next(), isBusy)
    if (value) {
      digest.update(value)
      upload.add(value)
      await upload.log.clock.yieldIfDue()
    }
    while (upload.isFull || (done && !upload.isStored)) await upload.waitForProgress(caller)
    if (done) return toHex(digest.digest())
    await pause(caller.onProgress?.(upload.storedBytes, source.size), isBusy)
  }
}

/**
 * Writes the parts, but returns the last few. At its last page a reader follows the feed, which
 * takes one of the connection's rooms, so it must not wait for the application there.
 * @param {Reader} reader
 * @param {Attachment} reference
 * @param {(content: Uint8Array) => Promise<void>} write
 */
async function receiveFile(reader, reference, write) {
  const tail = []
  const digest = createSha256()
  let size = 0
  for await (const { event, isAtEnd } of reader.follow('start')) {
    if (isAtEnd) throw gone()
    if (event?.author !== reference.author) continue
    const { offset, content } = readPart(event.data)
    if (offset < size) continue // the upload has repeated it
    if (offset > size) throw gone()
    size += content.length
    digest.update(content)
    const isLast = size >= reference.size
    if (isLast && (size > reference.size || toHex(digest.digest()) !== reference.sha256)) {
      throw damaged()
    }
    if (reference.size - offset > TAIL_BYTES) await write(content)
    else if (content.length || isLast) tail.push(content)
    if (isLast) return tail
  }
}
