/** One connection to another page, from the first signal on. */

import { isIpv6 } from '../wire/address.js'
import { shorten } from './signal.js'

export const OPEN_MS = 5000 // from an answer to an open channel
const WAIT_MS = 20_000 // from the first signal to an open channel
const GATHER_MS = 1000 // from our first candidate to the last: they travel with the signal
const GATHER_MAX_MS = 10_000 // a busy browser can take seconds for the first
const SETTLE_MS = 50 // for the other family, once a server has told our public endpoint
const BUFFERED_MAX = 256 * 1024 // datagrams are dropped, not delayed
const RELIABLE_ID = 2 // the channel that is opened in band gets 0 or 1
const RELIABLE_BUFFERED_MAX = 4_000_000 // session windows keep it far below
const REFLEXIVE_PRIORITY = 1694498815 // of a candidate that a server told us, as RFC 8445 has it

let publicAddress = '' // of this machine, as a server told it

export class Call {
  opened = () => {}
  ended = (_reason = '') => {}
  received = _data => {}
  changed = () => {} // isConnected has another value

  /**
   * @param {string} id  peerId
   * @param {import('../core/core.js').Endpoint} endpoint
   * @param {RTCConfiguration} configuration
   * @param {import('../base/clock.js').Clock} clock
   */
  constructor(id, { address, port }, configuration, clock) {
    this.clock = clock
    this.id = id
    this.endpoint = { address, port }
    this.connection = new RTCPeerConnection(configuration)
    /** @type {RTCDataChannel | null} */
    this.channel = null // once it is open
    this.reliable = this.connection.createDataChannel('', { negotiated: true, id: RELIABLE_ID })
    this.reliable.binaryType = 'arraybuffer'
    this.reliable.onmessage = ({ data }) => this.receive(data)
    /** @type {import('./signal.js').Signal | null} */
    this.signal = null // our offer or answer
    this.isProven = true // false: in doubt until the next message arrives
    this.relayedMs = 0 // how long traffic has avoided the open channel
    this.dialledMs = -Infinity // when we began our offer
    this.offered = '' // ufrag of the other side's offer
    /** @type {PromiseWithResolvers<boolean>} */
    const { promise, resolve } = Promise.withResolvers()
    this.settled = promise // whether the channel has opened
    this.settle = resolve
    this.connection.onconnectionstatechange = () => this.watch()
    clock.after(WAIT_MS, () => this.channel || this.ended())
  }

  // --- signals ---

  get isWaiting() {
    return this.connection.signalingState === 'have-local-offer'
  }

  async offer() {
    this.dialledMs = this.clock.now()
    const how = { ordered: false, maxRetransmits: 0 }
    this.listen(this.connection.createDataChannel('srp', how))
    return this.describe()
  }

  /**
   * @param {RTCSessionDescriptionInit} offer
   * @param {string} [ufrag]
   */
  async answer(offer, ufrag = '') {
    this.offered = ufrag
    this.connection.ondatachannel = ({ channel }) => this.listen(channel)
    await this.connection.setRemoteDescription(offer)
    return this.describe()
  }

  /** @param {RTCSessionDescriptionInit} answer */
  async accept(answer) {
    if (this.isWaiting) await this.connection.setRemoteDescription(answer)
  }

  /** Our description with the candidates that are found in time. */
  async describe() {
    const { clock, connection } = this
    const gathered = new Promise(resolve => {
      connection.onicecandidate = ({ candidate }) => {
        if (!candidate) resolve(null)
        else clock.after(candidate.type === 'srflx' ? SETTLE_MS : GATHER_MS, () => resolve(null))
      }
      clock.after(GATHER_MAX_MS, () => resolve(null))
    })
    await connection.setLocalDescription()
    await gathered
    this.signal = shorten(connection.localDescription)
    this.addKnownAddress(this.signal)
    return this.signal
  }

  /**
   * Without any STUN server a page offers the public address that it had, with the ports of its
   * sockets: most NATs keep them.
   * @param {import('./signal.js').Signal} signal
   */
  addKnownAddress({ candidates }) {
    const reflexive = candidates.find(([, address, , type]) => type === 'srflx' && !isIpv6(address))
    if (reflexive) publicAddress = reflexive[1]
    if (reflexive || !publicAddress) return
    for (const [, , port, type] of [...candidates]) {
      if (type === 'host') candidates.push([REFLEXIVE_PRIORITY, publicAddress, port, 'srflx'])
    }
  }

  // --- the channel ---

  /** @param {RTCDataChannel} channel */
  listen(channel) {
    const use = () => {
      this.channel = channel
      this.settle(true)
      this.opened()
    }
    channel.binaryType = 'arraybuffer'
    channel.onmessage = ({ data }) => this.receive(data)
    channel.onclose = () => this.ended()
    if (channel.readyState === 'open') use()
    else channel.onopen = use
  }

  /** @param {string | ArrayBuffer} data */
  receive(data) {
    if (!this.isProven) {
      this.isProven = true
      this.changed()
    }
    this.received(data)
  }

  get isConnected() {
    return this.isProven && this.connection.connectionState === 'connected'
  }

  /** Whether the other side is a page, but the network keeps us apart. */
  get isBlocked() {
    const { connectionState, remoteDescription } = this.connection
    return !['connected', 'closed'].includes(connectionState) && remoteDescription !== null
  }

  watch() {
    this.changed()
    if (this.connection.connectionState === 'failed') this.ended()
  }

  /**
   * @param {Uint8Array} datagram
   * @returns {boolean} whether that is enough: false while the channel is in doubt
   */
  send(datagram) {
    if (this.channel?.readyState !== 'open') return false
    if (this.channel.bufferedAmount <= BUFFERED_MAX) {
      this.channel.send(/** @type {any} */ (datagram))
    }
    return this.isConnected
  }

  /**
   * Sends a session frame in order, with retransmission by the browser.
   * @param {Uint8Array} datagram
   * @returns {boolean} false: the channel cannot take it
   */
  sendReliably(datagram) {
    const { bufferedAmount, readyState } = this.reliable
    if (readyState !== 'open' || bufferedAmount > RELIABLE_BUFFERED_MAX) return false
    if (!this.isConnected) return false
    this.reliable.send(/** @type {any} */ (datagram))
    return true
  }

  /** @param {string} text */
  say(text) {
    if (this.channel?.readyState !== 'open') return false
    this.channel.send(text)
    return true
  }

  close() {
    this.settle(false)
    this.connection.close()
  }
}
