/**
 * Byte streams inside a session. Frames travel as records, so they arrive once and in order;
 * docs/internals/delivery-protocol.md lists them.
 * To a ByteStream, each lane looks like a data channel.
 */

import { concat, readUint, toUint } from '../../base/bytes.js'
import { END as END_TEXT, RECEIVED, STOP } from '../../base/bytestream.js'

export const SESSION_STREAMS = 4 // the capability
export const STREAM_EVENT = '#stream' // no application can emit this name
export const LANE_WINDOW_BYTES = 1 << 20
export const FRAME_BYTES = 1 << 14 // streams take turns with this much
const OPEN = 0
const DATA = 1
const CREDIT = 2
const END = 3
const DONE = 4
const RESET = 5
const HEAD_BYTES = 5 // kind, stream ID: even if the frame's sender opened the stream
const COUNT_BYTES = 8
const JOINED_BYTES = 1024 // shorter writes share a frame while they wait
const STREAMS_MAX = 256 // that each end has open

/**
 * Reliable, ordered frames to one peer.
 * @typedef {object} Pipe
 * @property {(frame: Uint8Array, isAwaited: boolean) => void} send  isAwaited: the peer's close()
 *   waits for this frame, so ours has to deliver it
 * @property {() => boolean} hasRoom  if not, pump() is called later
 */

/** One stream. Counts are bytes from its start. */
export class Lane {
  /** @type {(event: {data: string | Uint8Array}) => void} */
  onmessage = () => {}
  /** @type {(event: {reason?: string}) => void} */
  onclose = () => {}
  isOver = false
  /** @type {Uint8Array[]} */
  output = []
  #written = 0
  #uncredited = 0
  #received = 0
  #confirmed = NaN // by DONE
  #hasEnded = false
  #hasSentDone = false
  #send
  #changed

  /**
   * @param {(kind: number, body?: Uint8Array) => void} send
   * @param {() => void} changed  it has output, or is over
   */
  constructor(send, changed) {
    this.#send = send
    this.#changed = changed
  }

  /** @param {string | Uint8Array} message  as bytestream.js describes */
  send(message) {
    if (typeof message !== 'string') {
      this.#write(message)
    } else if (message === END_TEXT) {
      this.#hasEnded = true
      if (!this.output.length) this.#send(END)
    } else if (message === RECEIVED || message === STOP) {
      this.#hasSentDone = true
      this.#send(DONE, toUint(this.#received, COUNT_BYTES))
    } else {
      this.#send(CREDIT, toUint(Number(message), COUNT_BYTES))
    }
    this.#settle()
  }

  /** Resets the stream unless it is over. */
  close() {
    this.#send(RESET)
    this.isOver = true
    this.#changed()
  }

  /** @param {string} reason */
  fail(reason) {
    this.isOver = true
    this.#changed()
    this.onclose({ reason })
  }

  sendNext() {
    const data = this.output.shift()
    this.#uncredited += data.length
    this.#send(DATA, data)
    if (this.#hasEnded && !this.output.length) this.#send(END)
  }

  /**
   * @param {number} kind
   * @param {Uint8Array} body
   */
  receive(kind, body) {
    const count = body.length === COUNT_BYTES ? readUint(body, 0, COUNT_BYTES) : 0
    if (kind === DATA) {
      this.#received += body.length
      this.onmessage({ data: body })
    } else if (kind === CREDIT && count <= this.#uncredited) {
      this.#uncredited -= count
      this.onmessage({ data: String(count) })
    } else if (kind === END) {
      this.onmessage({ data: END_TEXT })
    } else if (kind === DONE) {
      this.#confirmed = count
      this.#settle()
    } else {
      if (kind !== RESET) this.close()
      this.fail(kind === RESET ? 'the peer aborted it' : 'the peer broke the protocol')
    }
  }

  /** @param {Uint8Array} data */
  #write(data) {
    const { output } = this
    this.#written += data.length
    if (output.at(-1)?.length < JOINED_BYTES) data = concat(output.pop(), data)
    for (let at = 0; at < data.length; at += FRAME_BYTES) {
      output.push(data.slice(at, at + FRAME_BYTES))
    }
  }

  /** After DONE, the writer fails only if it has bytes that the peer did not take. */
  #settle() {
    const isStopped = !Number.isNaN(this.#confirmed)
    if (isStopped) this.output.length = 0
    this.isOver ||= isStopped && this.#hasSentDone
    this.#changed()
    // DONE may come with the window used up, and no credit follows it.
    const isStuck = isStopped && !this.#hasEnded && this.#uncredited >= LANE_WINDOW_BYTES
    if (this.#written > this.#confirmed || isStuck) this.onmessage({ data: STOP })
    else if (isStopped && this.#hasEnded) this.onmessage({ data: RECEIVED })
  }
}

/** The streams with one peer. */
export class Multiplexer {
  /** @type {Map<number, Lane>} */
  #lanes = new Map()
  /** @type {Set<number>} */
  #waiting = new Set() // our lanes beyond the limit, of which the peer knows nothing yet
  /** @type {Set<Lane>} */
  #turns = new Set()
  #open = [0, 0] // ours, theirs
  #nextId = 0
  #pipe
  #accept

  /**
   * @param {Pipe} pipe
   * @param {(lane: Lane) => void} accept  takes a stream that the peer opens
   */
  constructor(pipe, accept) {
    this.#pipe = pipe
    this.#accept = accept
  }

  /** The peer learns of the stream with its first data. */
  open() {
    const id = this.#nextId
    this.#nextId += 2
    this.#waiting.add(id)
    return this.#add(id)
  }

  /** @param {Uint8Array} frame */
  receive(frame) {
    if (frame.length < HEAD_BYTES) return
    const id = (readUint(frame, 1, 4) ^ 1) >>> 0
    const lane = this.#lanes.get(id)
    if (lane || frame[0] !== OPEN) return lane?.receive(frame[0], frame.subarray(HEAD_BYTES))
    if (!(id & 1) || this.#open[1] >= STREAMS_MAX) return this.#send(id, RESET)
    this.#open[1]++
    this.#accept(this.#add(id))
  }

  /** Hands over little more than can be sent now, so that messages do not queue behind it. */
  pump() {
    for (const id of this.#waiting) {
      if (this.#open[0] >= STREAMS_MAX) break
      this.#waiting.delete(id)
      this.#open[0]++
      this.#send(id, OPEN)
      this.#turns.add(this.#lanes.get(id))
    }
    for (const lane of this.#turns) {
      if (!this.#pipe.hasRoom()) break
      this.#turns.delete(lane)
      if (lane.output.length) lane.sendNext()
      if (lane.output.length && !lane.isOver) this.#turns.add(lane)
    }
  }

  /**
   * Ends all streams. The peer learns of it from the end of the session.
   * @param {string} reason
   */
  close(reason) {
    const lanes = [...this.#lanes.values()]
    for (const table of [this.#lanes, this.#waiting, this.#turns]) table.clear()
    for (const lane of lanes) lane.fail(reason)
  }

  /** @param {number} id */
  #add(id) {
    const lane = new Lane(
      (kind, body) => lane.isOver || this.#waiting.has(id) || this.#send(id, kind, body),
      () => this.#lanes.get(id) === lane && this.#update(id, lane)
    )
    this.#lanes.set(id, lane)
    return lane
  }

  /**
   * @param {number} id
   * @param {Lane} lane
   */
  #update(id, lane) {
    if (lane.isOver) {
      this.#lanes.delete(id)
      this.#turns.delete(lane)
      if (!this.#waiting.delete(id)) this.#open[id & 1]--
    } else if (lane.output.length && !this.#waiting.has(id)) {
      this.#turns.add(lane)
    }
    this.pump()
  }

  /**
   * @param {number} id
   * @param {number} kind
   * @param {Uint8Array} body
   */
  #send(id, kind, body = new Uint8Array()) {
    this.#pipe.send(concat(Uint8Array.of(kind), toUint(id, 4), body), kind === DONE)
  }
}
