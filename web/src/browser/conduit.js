/**
 * The WebRTC connection for the byte streams that one page opens to another.
 *
 * It is separate from the mesh's channel, so bulk data delays no path probe. Offer and answer travel
 * in the pair's session, which binds the DTLS certificates to the signing keys and the room key.
 */

import { Call } from './call.js'

export const STREAM_SIGNAL = 'srpnode.js stream'
const RESTART_MS = 5000
const OUTAGE_MS = 40_000
const IDLE_MS = 30_000

export class Conduit extends Call {
  /** @type {Map<RTCDataChannel, (reason: string) => void>} */
  streams = new Map() // how to fail each one
  connectedMs = this.clock.now()
  usedMs = this.clock.now()
  restartedMs = -Infinity

  /**
   * @param {import('../subcluster.js').Peer} peer
   * @param {string} id  chosen by the page that dials
   * @param {RTCConfiguration} configuration
   * @param {import('../base/clock.js').Clock} clock
   */
  constructor(peer, id, configuration, clock) {
    super(id, peer.place, configuration, clock)
    this.peer = peer
    this.isOutbound = false
  }

  async dial() {
    this.isOutbound = true
    await this.tell(await this.offer())
  }

  /** @param {object} signal */
  tell(signal) {
    return this.peer.emit(STREAM_SIGNAL, { ...signal, id: this.id })
  }

  /**
   * @param {RTCDataChannel} channel
   * @param {(reason: string) => void} fail
   */
  track(channel, fail) {
    if (!this.streams.has(channel)) {
      channel.addEventListener('close', () => this.streams.delete(channel))
    }
    this.streams.set(channel, fail)
    this.usedMs = this.clock.now()
  }

  /** An open connection outlives a failure of ICE: maintain() restarts it. */
  watch() {
    if (!this.channel) super.watch()
  }

  /** Finds a new path after a network change, and ends a connection that is idle or lost. */
  async maintain() {
    const now = this.clock.now()
    if (this.isConnected) this.connectedMs = now
    if (this.streams.size || !this.isOutbound) this.usedMs = now
    if (now - this.connectedMs > OUTAGE_MS || now - this.usedMs > IDLE_MS) return this.ended()
    if (this.isConnected || !this.isOutbound || !this.channel || this.isWaiting) return
    if (now - this.restartedMs < RESTART_MS) return
    this.restartedMs = now
    this.connection.restartIce()
    await this.tell(await this.describe())
  }

  close(reason = 'no direct path to the peer works') {
    for (const fail of this.streams.values()) fail(reason)
    super.close()
  }
}
