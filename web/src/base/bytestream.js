/**
 * One byte stream on its own data channel or lane of a session, as a pair of WHATWG streams.
 *
 * Binary messages are data. Data channels have neither flow control nor half-close, so text adds
 * both: a number allows that many more bytes, END follows the last byte, RECEIVED confirms END, and
 * STOP says that nobody reads any more. A channel that closes early is a reset.
 */

import { kindOf } from './bytes.js'
import { startTimer } from './clock.js'
import { StreamRefusedError, StreamResetError, UnreachableError } from './errors.js'

export const WINDOW_BYTES = 2 << 20
export const CHUNK_BYTES = 65_536
export const END = 'end'
export const RECEIVED = 'received'
export const STOP = 'stop'

/**
 * @typedef {object} Channel  reliable and ordered
 * @property {(message: any) => void} send
 * @property {() => void} close
 * @property {(event: any) => unknown} onmessage
 * @property {(event: any) => unknown} onclose
 * @property {string} [binaryType]
 */

/** @param {string} reason */
export const unreachable = reason =>
  new UnreachableError(`cannot open a stream because ${reason}: try again, or use peer.emit()`)

/** @param {string} name */
export const refused = name =>
  new StreamRefusedError(`the peer has no server "${name}", or is at its limit`)

/**
 * Waits for a step in opening a stream. A failure closes the channel.
 * @template T
 * @param {Channel} channel
 * @param {number} timeoutMs
 * @param {(resolve: (result: T) => void, reject: (error: Error) => void) => void} start
 * @returns {Promise<T>}
 */
export async function awaitOpening(channel, timeoutMs, start) {
  /** @type {PromiseWithResolvers<T>} */
  const { promise, resolve, reject } = Promise.withResolvers()
  const late = () => reject(unreachable('the peer did not accept it in time'))
  const cancel = startTimer(Math.max(0, timeoutMs), late)
  channel.onclose = ({ reason }) => reject(unreachable(reason ?? 'the peer has closed it'))
  try {
    start(resolve, reject)
    return await promise
  } catch (error) {
    channel.close()
    throw error
  } finally {
    cancel()
  }
}

export class ByteStream {
  isReading = true
  isWriting = true
  /** @type {Error | null} */
  writeError = null
  wakeWriter = () => {}

  /** @param {Channel} channel  open */
  constructor(channel, windowBytes = WINDOW_BYTES) {
    this.windowBytes = this.sendCredit = this.receiveCredit = windowBytes
    this.channel = channel
    /** @type {ReadableStreamDefaultController<Uint8Array>} */
    this.reader = null
    /** @type {WritableStreamDefaultController} */
    this.writer = null
    /** @type {ReadableStream<Uint8Array>} */
    this.readable = new ReadableStream(
      {
        start: controller => void (this.reader = controller),
        pull: () => this.grantCredit(),
        cancel: () => {
          if (this.isReading) this.send(STOP)
          this.isReading = false
        }
      },
      { highWaterMark: windowBytes, size: chunk => chunk.length }
    )
    /** @type {WritableStream<ArrayBufferView | ArrayBuffer>} */
    this.writable = new WritableStream({
      start: controller => void (this.writer = controller),
      write: chunk => this.write(chunk),
      close: () => {
        this.send(END)
        return this.waitFor(() => !this.isWriting)
      }
    })
    // Unlike the sink's abort(), the signal does not wait for a blocked write.
    this.writer.signal.onabort = () => queueMicrotask(() => this.reset('it was aborted'))
    channel.binaryType = 'arraybuffer'
    channel.onmessage = ({ data }) =>
      typeof data === 'string' ? this.onText(data) : this.onData(data)
    channel.onclose = event => this.reset(event?.reason ?? 'the peer aborted it')
  }

  /** @param {any} data */
  send(data) {
    try {
      this.channel.send(data)
    } catch {
      this.reset('its channel is closed')
    }
  }

  /** @param {() => boolean} isReady */
  async waitFor(isReady) {
    while (!this.writeError && !isReady()) {
      await new Promise(resolve => (this.wakeWriter = () => resolve(null)))
    }
    if (this.writeError) throw this.writeError
  }

  /** @param {ArrayBufferView | ArrayBuffer} chunk */
  async write(chunk) {
    const isBuffer = kindOf(chunk) === 'ArrayBuffer'
    const view = isBuffer ? new Uint8Array(/** @type {ArrayBuffer} */ (chunk)) : chunk
    if (!ArrayBuffer.isView(view)) {
      this.stopWriting(new TypeError('a stream takes bytes: pipe text through a TextEncoderStream'))
      this.reset('a chunk was not bytes')
      throw this.writeError
    }
    for (let at = 0; at < view.byteLength;) {
      await this.waitFor(() => this.sendCredit > 0)
      const size = Math.min(view.byteLength - at, CHUNK_BYTES, this.sendCredit)
      this.send(new Uint8Array(view.buffer, view.byteOffset + at, size))
      this.sendCredit -= size
      at += size
    }
  }

  grantCredit() {
    const credit = this.reader.desiredSize - this.receiveCredit
    if (credit < this.windowBytes / 4) return
    this.receiveCredit += credit
    this.send(String(credit))
  }

  /** @param {ArrayBuffer | Uint8Array} data */
  onData(data) {
    this.receiveCredit -= data.byteLength
    if (this.receiveCredit < 0) this.reset('the peer exceeded the window')
    else if (this.isReading && data.byteLength) this.reader.enqueue(new Uint8Array(data))
  }

  /** @param {string} text */
  onText(text) {
    if (text === END && this.isReading) {
      this.isReading = false
      this.reader.close()
      this.send(RECEIVED)
    } else if (text === RECEIVED || text === STOP) {
      this.stopWriting(text === STOP ? new StreamResetError('the peer has stopped reading') : null)
      if (!this.isReading) this.channel.close()
    } else if (Number.isSafeInteger(Number(text))) {
      this.sendCredit += Number(text)
      this.wakeWriter()
    }
  }

  /** @param {Error | null} error */
  stopWriting(error) {
    if (!this.isWriting) return
    this.isWriting = false
    this.writeError = error
    if (error) this.writer.error(error)
    this.wakeWriter()
  }

  /**
   * Fails the directions that are not complete, so that a truncated stream never looks finished.
   * @param {string} reason
   */
  reset(reason) {
    const error = new StreamResetError(`the stream ended early because ${reason}: open a new one`)
    if (this.isReading) this.reader.error(error)
    this.isReading = false
    this.stopWriting(error)
    this.channel.close()
  }
}
