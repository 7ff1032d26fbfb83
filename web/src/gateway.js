/**
 * Datagrams of a page: the gateway of a server gives us a UDP port of its own, and one data channel
 * carries what is sent and received there. srpnode/gateway/README.md describes the messages.
 */

import { drained } from './backpressure.js'
import { concat, toText } from './bytes.js'
import { FingerprintError, FullError, NoPeersError, UnreachableError } from './errors.js'
import { keyOf } from './peers.js'
import { answerOf } from './signal.js'

const DIAL_MS = 10_000
const RETRY_MS = 1000
const RETRY_MAX_MS = 4000 // pages are back within 10 s of their server
const BUFFERED_MAX = 256 * 1024 // datagrams are dropped, not delayed
const HEAD_BYTES = 6 // address and port in front of each datagram
const GREETING = 0x7b // "{"

/** @typedef {import('./core.js').Endpoint} Endpoint */
/** @typedef {import('./core.js').Link} Link */

/**
 * @typedef {object} Gateway
 * @property {string} address
 * @property {number} port
 * @property {string} fingerprint
 * @property {string} [address6]
 * @property {string} label  names our endpoint there when we come back
 */

/** @param {Endpoint} endpoint */
const writeHead = ({ address, port }) =>
  Uint8Array.of(...address.split('.').map(Number), port >> 8, port & 255)

/** @param {Uint8Array} message */
const readHead = message => ({
  address: message.subarray(0, 4).join('.'),
  port: (message[4] << 8) | message[5]
})

/** @implements {Link} */
export class GatewayLink {
  address = ''
  port = 0
  natType = 0
  receive = (from, datagram) => {}
  opened = () => {}
  failed = error => {}

  /**
   * @param {import('./network.js').Options} options
   * @param {import('./clock.js').Clock} clock
   */
  constructor({ peers }, clock) {
    /** @type {Gateway[]} */
    this.gateways = peers
      .filter(
        ({ address, web }, i) => web && peers.findIndex(other => other.address === address) === i
      )
      .map(({ address, web }) => ({ address, ...web, label: '' }))
    if (!this.gateways.length) {
      throw new NoPeersError('peers: no server has a gateway for pages: install srpnode-web there')
    }
    this.clock = clock
    this.isClosed = false
    /** @type {RTCDataChannel | null} */
    this.channel = null
    /** @type {Map<string, import('./call.js').Call>} */
    this.routes = new Map() // by endpoint: ways that need no gateway
    this.keepOpen()
  }

  /** Dials one gateway after the other, and again whenever a connection is lost. */
  async keepOpen() {
    let waitMs = RETRY_MS
    while (!this.isClosed) {
      const [gateway] = this.gateways
      const error = await this.serve(gateway).catch(explainException)
      this.connection?.close()
      if (this.isClosed) return
      if (this.channel) {
        this.channel = null
        waitMs = RETRY_MS
        continue
      }
      this.failed(error)
      this.gateways.push(this.gateways.shift())
      await this.pause(waitMs * (0.5 + Math.random()))
      waitMs = Math.min(2 * waitMs, RETRY_MAX_MS)
    }
  }

  /**
   * Waits, but not longer than until the browser is online again.
   * @param {number} ms
   */
  pause(ms) {
    return new Promise(resolve => {
      globalThis.addEventListener?.('online', resolve, { once: true })
      this.clock.after(ms, () => resolve(null))
    })
  }

  /**
   * Dials a gateway. Returns when the connection has ended, with the reason if it never opened.
   * @param {Gateway} gateway
   */
  async serve(gateway) {
    const connection = (this.connection = new RTCPeerConnection())
    const channel = connection.createDataChannel(gateway.label, {
      ordered: false,
      maxRetransmits: 0
    })
    channel.binaryType = 'arraybuffer'
    channel.onmessage = ({ data }) => this.take(gateway, channel, new Uint8Array(data))
    let wasConnected = false
    const ended = new Promise(resolve => {
      channel.onclose = resolve
      connection.onconnectionstatechange = () => {
        if (/disconnected|failed|closed/.test(connection.connectionState)) resolve(null)
      }
      connection.oniceconnectionstatechange = () => {
        wasConnected ||= connection.iceConnectionState === 'connected'
      }
      this.clock.after(DIAL_MS, () => this.channel === channel || resolve(null))
    })
    await connection.setLocalDescription()
    await connection.setRemoteDescription(answerOf(gateway))
    await ended
    return explain(gateway, wasConnected, connection.sctp?.transport.state === 'failed')
  }

  /**
   * Takes a message of the gateway.
   * @param {Gateway} gateway
   * @param {RTCDataChannel} channel
   * @param {Uint8Array} message
   */
  take(gateway, channel, message) {
    const from = readHead(message)
    const datagram = message.subarray(HEAD_BYTES)
    if (from.port) {
      this.receive(from, datagram)
    } else if (datagram[0] === GREETING) {
      const { address, port, natType, label, time } = JSON.parse(toText(datagram))
      Object.assign(this, { address, port, natType, channel })
      gateway.label = label
      this.clock.offsetMs = time - Date.now()
      this.opened()
    } else {
      channel.send(/** @type {any} */ (message)) // it asks whether we have moved to another network
    }
  }

  /** @param {Endpoint} endpoint */
  isDirect(endpoint) {
    return this.routes.has(keyOf(endpoint))
  }

  /**
   * @param {Endpoint} to
   * @param {Uint8Array} datagram
   */
  send(to, datagram) {
    if (!this.routes.get(keyOf(to))?.send(datagram)) this.sendByGateway(to, datagram)
  }

  /**
   * @param {Endpoint} to
   * @param {Uint8Array} datagram
   */
  sendByGateway(to, datagram) {
    if (this.channel?.readyState !== 'open' || this.channel.bufferedAmount > BUFFERED_MAX) return
    this.channel.send(/** @type {any} */ (concat(writeHead(to), datagram)))
  }

  /**
   * Resolves once another datagram fits into the send buffer.
   * @param {Endpoint} [to]  without it, the buffer towards the gateway
   */
  drained(to) {
    return drained((to && this.routes.get(keyOf(to))?.channel) ?? this.channel)
  }

  close() {
    this.isClosed = true
    this.connection?.close()
  }
}

/** @param {Error} cause */
const explainException = cause =>
  new UnreachableError(
    `the browser cannot open a WebRTC connection (${cause.message}): ` +
      'check that WebRTC is enabled, or reload the page',
    { cause }
  )

/**
 * Why a gateway could not be opened.
 * @param {{address: string, port: number}} gateway
 * @param {boolean} wasConnected  it answered
 * @param {boolean} isRefused  we did not accept its certificate
 */
function explain({ address, port }, wasConnected, isRefused) {
  const place = `${address}:${port}`
  if (isRefused) {
    return new FingerprintError(
      `${place} has another certificate than its entry says: copy the ` +
        'entry that `srpnode info --json` prints there now'
    )
  }
  if (wasConnected) {
    return new FullError(`${place} has no place for another browser of this network: try it later`)
  }
  return new UnreachableError(
    `no answer from ${place}: this network may block UDP, try another ` +
      'one; if nobody can connect, run `srpnode doctor` on the server'
  )
}

/**
 * @param {import('./network.js').Options} options
 * @param {import('./clock.js').Clock} clock
 */
export const openGateway = (options, clock) => new GatewayLink(options, clock)
