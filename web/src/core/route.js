/** What paths.js knows about the paths to one peer. */

import { isIpv6 } from '../wire/address.js'
import { keyOf } from './peers.js'
import { StreamCheck } from './streamcheck.js'

/** @typedef {import('./core.js').Endpoint} Endpoint */
/** @typedef {import('./peers.js').Known} Known */
/** @typedef {Endpoint & {natType: number}} Mapping */
/** @typedef {'direct' | 'local' | 'ipv6' | 'relay'} PathKind */

/** @param {{natType: number}} peer */
export const isSymmetric = ({ natType }) => (natType & 2) === 0

/**
 * Whether an endpoint belongs to a NAT mapping. A symmetric NAT uses a new port for each peer.
 * @param {Endpoint} endpoint
 * @param {Mapping} mapping
 */
export const isAt = ({ address, port }, mapping) =>
  address === mapping.address && (port === mapping.port || isSymmetric(mapping))

export class Route {
  /** @type {Set<string>} */
  subclusters = new Set()
  /** @type {Known | undefined} */
  direct = undefined // carries the traffic; without it, the relay does
  /** @type {Known | undefined} */
  relay = undefined
  /** @type {Known | undefined} */
  introducer = undefined
  /** @type {Known | undefined} */
  inboundRelay = undefined // brought the peer's last probe or stream
  /** @type {Mapping | undefined} */
  introducedAt = undefined
  /** @type {Mapping | undefined} */
  lastDirect = undefined
  /** @type {Endpoint[]} */
  candidates = [] // local and IPv6 endpoints from the peer's last answer
  /** @type {PathKind} */
  kind = 'relay'
  /** @type {Uint8Array | null} */
  nonce = null // of the relay probes in flight
  streamCheck = new StreamCheck()
  isAnnounced = false
  answersProbes = false // older and reference peers do not
  needsMtu = false // a session has had more to send than every path carries
  relayLimit = Infinity // the largest datagram between the relay and the peer
  pingedAt = '' // the endpoint of our last hole-punching ping
  punches = 0 // since a direct path last worked
  misses = 0 // rounds of relay probes without an answer
  punchedMs = -Infinity
  retriedMs = -Infinity
  usedMs = -Infinity
  slowUntilMs = -Infinity // the peer has answered late, so the path counts as idle
  probingMs = -Infinity // the first of the latest relay probes
  answeredMs = -Infinity // the last answer through a relay
  confirmedMs = -Infinity // by a session, unless it has doubted the path since
  probedMs = -Infinity // the peer's last probe

  /**
   * @param {string} id
   * @param {number} now
   */
  constructor(id, now) {
    this.id = id
    this.heardMs = now // the last sign of life on any path
  }

  /** Whether the application may care. Peers of other rooms are only worth one hole punch. */
  get isWanted() {
    return this.subclusters.size > 0 || this.usedMs > -Infinity
  }

  /** @returns {import('../subcluster.js').Place} */
  get place() {
    const { address, port, natType } = this.direct ??
      this.introducedAt ??
      this.lastDirect ?? { ...this.relay, natType: 0 }
    return { address, port, natType, isProxied: !this.direct }
  }

  /** Whether silence means that the peer is gone. */
  get isMonitored() {
    return this.answersProbes || this.lastDirect !== undefined
  }

  /** @param {Endpoint} endpoint */
  hasCandidate(endpoint) {
    return this.candidates.some(candidate => keyOf(candidate) === keyOf(endpoint))
  }

  /** @param {Endpoint} endpoint */
  isLocal(endpoint) {
    return !isIpv6(endpoint.address) && this.hasCandidate(endpoint)
  }
}
