/** Descriptions of WebRTC connections: long ones for the browser, short ones that fit a packet. */

import { randomBytes, toHex } from '../base/bytes.js'

const CANDIDATES_MAX = 6
const UFRAG_BYTES = 16
const ICE_LITE = 'a=ice-lite'
const HTTPS_PORT = 443
const TCP_PRIORITY = 1_000_000 // below every UDP candidate
const CANDIDATE = /a=candidate:\S+ 1 udp (\d+) (\S+) (\d+) typ (\w+)/gi
const LOCAL_NAME = /^[\da-f-]{36}\.local$/i // of a machine in the same network
const ADDRESS = /^[\da-f.:]{2,45}$/i

/** What the values of a signal look like. */
const VALUES = {
  type: /^(offer|answer)$/,
  ufrag: /^[\w+/]{4,256}$/,
  password: /^[\w+/]{22,256}$/,
  fingerprint: /^[\da-f]{64}$/i,
  setup: /^(active|passive|actpass)$/
}

/**
 * @typedef {object} Signal
 * @property {string} type  offer or answer
 * @property {string} ufrag
 * @property {string} password
 * @property {string} fingerprint  SHA-256 of the certificate, hex
 * @property {string} setup
 * @property {[priority: number, address: string, port: number, type: string][]} candidates
 */

/**
 * The SDP of a data channel.
 * @param {Signal} signal
 * @param {string[]} [more]  lines of the session
 */
function writeSdp({ ufrag, password, fingerprint, setup, candidates }, more = []) {
  return [
    'v=0',
    'o=- 1 1 IN IP4 0.0.0.0',
    's=-',
    't=0 0',
    'a=group:BUNDLE 0',
    ...more,
    'm=application 9 UDP/DTLS/SCTP webrtc-datachannel',
    'c=IN IP4 0.0.0.0',
    'a=mid:0',
    `a=ice-ufrag:${ufrag}`,
    `a=ice-pwd:${password}`,
    `a=fingerprint:sha-256 ${fingerprint.match(/../g).join(':').toUpperCase()}`,
    `a=setup:${setup}`,
    'a=sctp-port:5000',
    'a=max-message-size:262144',
    ...candidates.map(([priority, address, port, type], i) => {
      const origin = type === 'host' ? '' : ' raddr 0.0.0.0 rport 0'
      return `a=candidate:${i + 1} 1 udp ${priority} ${address} ${port} typ ${type}${origin}`
    }),
    ...(more.includes(ICE_LITE) ? [] : ['a=end-of-candidates']), // TCP candidates may follow
    ''
  ].join('\r\n')
}

/**
 * The answer of a gateway. Everybody can write it who knows the gateway's entry.
 * @param {{address: string, port: number, fingerprint: string, address6?: string}} gateway
 * @returns {RTCSessionDescriptionInit}
 */
export function answerOf({ address, port, fingerprint, address6 }) {
  const ufrag = toHex(randomBytes(UFRAG_BYTES))
  const candidates = [address, address6]
    .filter(Boolean)
    .map((each, i) => [2130706431 - i, each, port, 'host'])
  const signal = { ufrag, password: ufrag, fingerprint, setup: 'passive', candidates }
  return { type: 'answer', sdp: writeSdp(/** @type {any} */ (signal), [ICE_LITE]) }
}

/**
 * The passive TCP candidates of a gateway (RFC 6544). An older entry does not name the port.
 * @param {{address: string, port: number, tcpPort?: number, address6?: string}} gateway
 * @returns {RTCIceCandidateInit[]}
 */
export function tcpCandidatesOf({ address, port, tcpPort, address6 }) {
  const ports = tcpPort === undefined ? [port, HTTPS_PORT] : [tcpPort].filter(Boolean)
  return [address, address6]
    .filter(Boolean)
    .flatMap(host => ports.map(each => `${host} ${each}`))
    .map((endpoint, i) => ({
      candidate: `candidate:tcp${i} 1 tcp ${TCP_PRIORITY - i} ${endpoint} typ host tcptype passive`,
      sdpMid: '0'
    }))
}

/**
 * The short form of our description.
 * @param {RTCSessionDescription} description
 * @returns {Signal}
 */
export function shorten({ type, sdp }) {
  const read = name => sdp.match(new RegExp(`a=${name}:(?:sha-256 )?(.*)`))[1].trim()
  const candidates = [...sdp.matchAll(CANDIDATE)]
    .slice(0, CANDIDATES_MAX)
    .map(([, priority, address, port, kind]) => [Number(priority), address, Number(port), kind])
  return {
    type,
    ufrag: read('ice-ufrag'),
    password: read('ice-pwd'),
    fingerprint: read('fingerprint').replaceAll(':', ''),
    setup: read('setup'),
    candidates: /** @type {any} */ (candidates)
  }
}

/**
 * The long form of a signal, which may come from any member of the subcluster.
 * @param {any} signal
 * @param {(endpoint: {address: string, port: number}) => boolean} allowEndpoint  whether we send there
 * @returns {RTCSessionDescriptionInit | null} null: it is none
 */
export function lengthen(signal, allowEndpoint) {
  const isSignal =
    signal &&
    Array.isArray(signal.candidates) &&
    Object.entries(VALUES).every(([name, pattern]) => pattern.test(signal[name]))
  if (!isSignal) return null
  const candidates = signal.candidates.slice(0, CANDIDATES_MAX).filter(candidate => {
    const [priority, address, port, kind] = Array.isArray(candidate) ? candidate : []
    return (
      Number.isInteger(priority) &&
      Number.isInteger(port) &&
      /^(host|srflx)$/.test(kind) &&
      typeof address === 'string' &&
      (LOCAL_NAME.test(address) || (ADDRESS.test(address) && allowEndpoint({ address, port })))
    )
  })
  return { type: signal.type, sdp: writeSdp({ ...signal, candidates }) }
}
