/** A TCP session at a gateway, for Node.js. srpnode/gateway/README.md describes the frames. */

import { connect } from 'node:net'
import { readEndpoint, writeEndpoint } from '../wire/address.js'
import { concat, toText } from '../base/bytes.js'
import { isAddress } from '../wire/message.js'

const LENGTH_BYTES = 2
const HEAD_BYTES = 6
const LOW_WATER_BYTES = 64 * 1024
const BUFFERED_MAX = 512 * 1024
const KEEP_ALIVE_MS = 10_000 // the gateway ends a session after 30 s of silence
const GATEWAY = { address: '0.0.0.0', port: 0 }

/** @typedef {import('../core/core.js').Endpoint} Endpoint */

/**
 * Where a gateway may listen.
 * @typedef {object} Target
 * @property {import('../base/parse.js').Bootstrap} entry
 * @property {number} port
 * @property {string} label  gets our endpoint of the last session back
 */

export class Tunnel {
  /** @type {(Endpoint & {natType: number}) | null} */
  mapping = null // our endpoint at the gateway
  /** @type {Endpoint[]} */
  nodes = []
  input = new Uint8Array()
  greeted = () => {}
  receive = (_from, _datagram) => {}
  closed = () => {}

  /**
   * @param {Target} target
   * @param {string} host
   * @param {string} [localAddress]
   */
  constructor(target, host, localAddress) {
    this.target = target
    this.socket = connect({ host, port: target.port, localAddress, noDelay: true })
    const keepAlive = setInterval(() => this.write(new Uint8Array()), KEEP_ALIVE_MS).unref()
    this.socket.on('data', data => this.split(concat(this.input, /** @type {Uint8Array} */ (data))))
    this.socket.on('error', () => {}) // 'close' follows
    this.socket.on('close', () => {
      clearInterval(keepAlive)
      this.closed()
    })
    this.send(GATEWAY, new TextEncoder().encode(`+${target.label}`))
  }

  /** @param {Uint8Array} input */
  split(input) {
    while (input.length >= LENGTH_BYTES && !this.socket.destroyed) {
      const end = LENGTH_BYTES + ((input[0] << 8) | input[1])
      if (end > input.length) break
      if (end > LENGTH_BYTES + HEAD_BYTES) this.take(input.subarray(LENGTH_BYTES, end))
      input = input.subarray(end)
    }
    this.input = input.slice()
  }

  /** @param {Uint8Array} frame */
  take(frame) {
    const from = readEndpoint(frame.subarray(0, HEAD_BYTES))
    if (!this.mapping) this.readGreeting(frame.subarray(HEAD_BYTES))
    else if (from.port) this.receive(from, frame.slice(HEAD_BYTES))
  }

  /** @param {Uint8Array} message */
  readGreeting(message) {
    try {
      const { address, port, natType, label, nodes } = JSON.parse(toText(message))
      this.nodes = nodes.map(([address, port]) => ({ address, port }))
      const isValid = each => isAddress(each.address) && Number.isInteger(each.port)
      if (![{ address, port }, ...this.nodes].every(isValid)) return this.close()
      this.mapping = { address, port, natType }
      this.target.label = String(label)
    } catch {
      return this.close() // a refusal, or another kind of server
    }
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

  /** @param {Uint8Array} frame */
  write(frame) {
    if (!this.socket.writable || this.socket.writableLength > BUFFERED_MAX) return false
    this.socket.write(concat(Uint8Array.of(frame.length >> 8, frame.length & 255), frame))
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
