/** A session at a gateway over a WebSocket. It stands in for a connection and its data channel. */

import { FullError } from '../base/errors.js'
import {
  FrameReader,
  KEEP_ALIVE_MS,
  frame,
  hello,
  isRefusal,
  readGreeting
} from '../wire/frames.js'

const DIAL_MS = 10_000
const POLL_MS = 4 // a WebSocket has no event for a drained buffer
const LOW_WATER_BYTES = 64 * 1024

export class Tunnel {
  /** @type {ReturnType<typeof readGreeting>} */
  greeting = null
  isRefused = false
  isClosed = false
  keptAliveMs = -Infinity
  ended = () => {}

  /**
   * @param {import('../core/service.js').Service} service
   * @param {import('../base/clock.js').Clock} clock
   */
  constructor(service, clock) {
    this.service = service
    this.clock = clock
    /** @type {WebSocket} */
    this.socket = service.dialTunnel()
    this.socket.binaryType = 'arraybuffer'
  }

  get readyState() {
    return this.socket.readyState === this.socket.OPEN ? 'open' : 'closed'
  }

  get bufferedAmount() {
    return this.socket.bufferedAmount
  }

  /**
   * Returns when the session has ended, with the reason if it failed to open.
   * @param {(message: Uint8Array) => void} receive  takes the greeting first
   */
  async serve(receive) {
    const { clock, service, socket } = this
    const frames = new FrameReader()
    socket.onopen = () => this.send(hello(service.label))
    socket.onmessage = ({ data }) => {
      for (const message of frames.read(new Uint8Array(data))) {
        this.greeting ??= readGreeting(message)
        this.isRefused = !this.greeting && isRefusal(message)
        if (!this.greeting) return this.ended()
        receive(message)
      }
      this.keepAlive()
    }
    clock.after(DIAL_MS, () => this.greeting || this.ended())
    await new Promise(
      resolve => (socket.onclose = socket.onerror = this.ended = () => resolve(null))
    )
    socket.close()
    if (this.greeting || this.isClosed) return null
    if (!this.isRefused) return service.explainTunnel(false)
    return new FullError(`${service.url} has reached a session limit: try again later`)
  }

  /** Messages start new timers, because a hidden tab runs long timer chains only once a minute. */
  keepAlive() {
    if (this.isClosed || this.clock.now() - this.keptAliveMs < KEEP_ALIVE_MS / 10) return
    const sentMs = (this.keptAliveMs = this.clock.now())
    this.send(new Uint8Array())
    this.clock.after(KEEP_ALIVE_MS, () => sentMs === this.keptAliveMs && this.keepAlive())
  }

  /** @param {Uint8Array} message */
  send(message) {
    if (this.readyState === 'open') this.socket.send(frame(message))
  }

  async drained() {
    while (this.readyState === 'open' && this.bufferedAmount > LOW_WATER_BYTES) {
      await new Promise(resolve => setTimeout(resolve, POLL_MS))
    }
  }

  close() {
    this.isClosed = true
    this.socket.close()
    this.ended()
  }
}
