/** WebRTC in virtual time: as much of RTCPeerConnection as call.js uses. */

const DESCRIBE_MS = [5, 400] // a busy browser takes the longer times
const CONNECT_MS = [100, 1500]
const NOTICE_MS = [20, 8000] // until the other end learns of a close
const CANDIDATE = `a=candidate:1 1 udp 1 ${'0'.repeat(36)}.local 9000 typ host`

class Channel {
  readyState = 'connecting'
  bufferedAmount = 0

  /** @param {import('./internet.js').Internet} internet */
  constructor(internet) {
    this.internet = internet
  }

  /** @param {string | Uint8Array} message */
  send(message) {
    const { internet, remote } = this
    const data = typeof message === 'string' ? message : Uint8Array.from(message).buffer
    if (this.isLossy && internet.random() < internet.loss) return
    internet.after(internet.delayMs, () => {
      if (remote.readyState === 'open') remote.onmessage({ data })
    })
  }
}

class Connection {
  signalingState = 'stable'
  connectionState = 'new'
  remoteDescription = null

  /**
   * @param {import('./internet.js').Internet} internet
   * @param {Ice} ice
   */
  constructor(internet, ice) {
    Object.assign(this, { internet, ice, ufrag: `ufrag${ice.connections.size}` })
    this.reliable = new Channel(internet)
    this.lossy = Object.assign(new Channel(internet), { isLossy: true })
    ice.connections.set(this.ufrag, this)
  }

  /** As in a browser, a closed connection fires no event and settles no promise. */
  later(rangeMs, work) {
    const { internet } = this
    internet.after(internet.between(rangeMs), () => this.connectionState === 'closed' || work())
  }

  createDataChannel(_label, { negotiated }) {
    return negotiated ? this.reliable : this.lossy
  }

  async setLocalDescription() {
    await new Promise(resolve => this.later(DESCRIBE_MS, resolve))
    const sdp = `a=ice-ufrag:${this.ufrag}\na=ice-pwd:${'p'.repeat(22)}
      a=fingerprint:${'0'.repeat(64)}\na=setup:actpass`
    this.localDescription = { type: this.remote ? 'answer' : 'offer', sdp }
    if (!this.remote) this.signalingState = 'have-local-offer'
    this.later(this.ice.gatherMs, () => {
      this.localDescription.sdp += `\n${CANDIDATE}`
      this.onicecandidate({ candidate: { type: 'host' } })
      if (this.ice.hasStun) this.later(DESCRIBE_MS, () => this.onicecandidate({}))
    })
  }

  /** @param {RTCSessionDescriptionInit} description */
  async setRemoteDescription(description) {
    this.remote = this.ice.connections.get(description.sdp.match(/ice-ufrag:(\w+)/)[1])
    this.remoteDescription = description
    this.signalingState = 'stable'
    if (description.type === 'answer') this.later(CONNECT_MS, () => this.connect())
  }

  connect() {
    const { ice, remote } = this
    if (ice.isBlocked || remote.remote !== this || remote.connectionState === 'closed') return
    if (![this, remote].every(end => end.remoteDescription.sdp.includes(CANDIDATE))) return
    for (const end of [this, remote]) {
      end.connectionState = 'connected'
      for (const name of ['reliable', 'lossy']) {
        Object.assign(end[name], { readyState: 'open', remote: end.remote[name] })
      }
    }
    this.lossy.onopen()
    remote.ondatachannel({ channel: remote.lossy })
  }

  close() {
    const { connectionState, remote } = this
    if (connectionState === 'connected') remote.later(NOTICE_MS, () => remote.lossy.onclose())
    this.connectionState = this.signalingState = 'closed'
    this.reliable.readyState = this.lossy.readyState = 'closed'
  }
}

/**
 * @typedef {object} Ice
 * @property {Map<string, Connection>} connections  all that were ever made, by ufrag
 * @property {number[]} gatherMs  the range of times until the first candidate
 * @property {boolean} hasStun  otherwise gathering never completes
 * @property {boolean} isBlocked  new connections fail
 */

/**
 * Replaces the global RTCPeerConnection.
 * @param {import('./internet.js').Internet} internet
 * @returns {Ice}
 */
export function installWebRtc(internet) {
  const ice = { connections: new Map(), gatherMs: [1, 50], hasStun: true, isBlocked: false }
  globalThis.RTCPeerConnection = Connection.bind(null, internet, ice)
  return ice
}
