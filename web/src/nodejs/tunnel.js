/** A session at a gateway for Node.js, over TCP or a WebSocket. */

import { readEndpoint, writeEndpoint } from '../wire/address.js'
import { concat } from '../base/bytes.js'
import {
  FrameReader,
  HEAD_BYTES,
  KEEP_ALIVE_MS,
  frame,
  hello,
  isRefusal,
  readGreeting
} from '../wire/frames.js'

const LOW_WATER_BYTES = 64 * 1024
const BUFFERED_MAX = 512 * 1024

/** @typedef {import('../core/core.js').Endpoint} Endpoint */

/**
 * Where a gateway may listen. A Service is a target without entry and port.
 * @typedef {object} Target
 * @property {import('../base/parse.js').Bootstrap} [entry]
 * @property {number} [port]
 * @property {string} label  gets our endpoint of the last session back
 */

export class Tunnel {
  /** @type {(Endpoint & {natType: number}) | null} */
  mapping = null // our endpoint at the gateway
  /** @type {Endpoint[]} */
  nodes = []
  isRefused = false
  greeted = () => {}
  receive = (_from, _datagram) => {}
  closed = () => {}

  /**
   * @param {Target} target
   * @param {import('node:stream').Duplex} socket
   */
  constructor(target, socket) {
    this.target = target
    this.socket = socket
    const frames = new FrameReader()
    const keepAlive = setInterval(() => this.write(new Uint8Array()), KEEP_ALIVE_MS).unref()
    this.socket.on('data', data => frames.read(data).forEach(message => this.take(message)))
    this.socket.on('end', () => this.close())
    this.socket.on('error', () => {}) // 'close' follows
    this.socket.on('close', () => {
      clearInterval(keepAlive)
      this.closed()
    })
    this.write(hello(target.label))
  }

  /** @param {Uint8Array} message */
  take(message) {
    if (this.socket.destroyed) return
    const from = readEndpoint(message.subarray(0, HEAD_BYTES))
    if (!this.mapping) this.takeGreeting(message)
    else if (from.port) this.receive(from, message.subarray(HEAD_BYTES))
  }

  /** @param {Uint8Array} message */
  takeGreeting(message) {
    const greeting = readGreeting(message)
    this.isRefused = isRefusal(message)
    if (!greeting) return this.close()
    this.mapping = greeting.mapping
    this.nodes = greeting.nodes
    this.target.label = greeting.label
    this.greeted()
  }

  /**
   * @param {Endpoint} to
   * @param {Uint8Array} datagram
   * @returns {boolean} false: the queue is full, and the datagram is dropped
   */
  send(to, datagram) {
    return this.write(concat(writeEndpoint(to), datagram))
  }

  /** @param {Uint8Array} message */
  write(message) {
    if (!this.socket.writable || this.socket.writableLength > BUFFERED_MAX) return false
    this.socket.write(frame(message))
    return true
  }

  async drained() {
    if (!this.socket.writable || this.socket.writableLength <= LOW_WATER_BYTES) return
    await new Promise(resolve => this.socket.write('', resolve))
  }

  close() {
    this.socket.destroy()
  }
}
