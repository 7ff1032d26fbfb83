/**
 * Datagrams of a page: the gateway of a server gives us a UDP port of its own, and one data channel
 * carries what is sent and received there. srpnode/gateway/README.md describes the messages.
 */

import { isIpv6, readEndpoint, writeEndpoint } from '../wire/address.js'
import { drained } from './backpressure.js'
import { concat, toText } from '../base/bytes.js'
import { FingerprintError, FullError, NoPeersError, UnreachableError } from '../base/errors.js'
import { isAddress } from '../wire/message.js'
import { bootstrap } from '../base/parse.js'
import { keyOf } from '../core/peers.js'
import { answerOf, tcpCandidatesOf } from './signal.js'

const DIAL_MS = 10_000
const STAGGER_MS = 200 // between the dials of two gateways
const SILENT_MS = 500 // of a connection whose nodes do not answer, before it is replaced
const TRIAL_MS = 3000 // for the nodes of a new connection to answer
const RETRY_MS = 1000
const RETRY_MAX_MS = 4000 // pages are back within 10 s of their server
const UDP_HEAD_START_MS = 600
const UDP_RETRY_MS = 5000 // between attempts to leave TCP
const UDP_RETRY_MAX_MS = 30_000
const UDP_CHECK_MS = 2000 // for ICE to connect in such an attempt
const BUFFERED_MAX = 256 * 1024 // datagrams are dropped, not delayed
const HEAD_BYTES = 6 // address and port in front of each datagram
const GREETING = 0x7b // "{"

/** @typedef {import('../core/core.js').Endpoint} Endpoint */
/** @typedef {import('../core/core.js').Link} Link */

/**
 * @typedef {object} Gateway
 * @property {string} address  IPv4, or a host name
 * @property {number} port
 * @property {number} [tcpPort]  0: none
 * @property {string} fingerprint
 * @property {string} [address6]
 * @property {string} label  names our endpoint there when we come back
 * @property {[address: string, port: number][]} [nodes]  from its last greeting
 */

/**
 * Without IPv4, Chromium cannot register the mDNS name of a host candidate, and never uses its
 * socket. A server-reflexive candidate makes the socket usable. It must come from another gateway,
 * because browsers discard the ICE responses of an endpoint that is also their STUN server.
 * @param {Gateway} gateway
 * @param {Gateway[]} all
 */
function configurationFor({ address6 }, all) {
  const other = address6 && all.find(each => each.address6 && each.address6 !== address6)
  return other ? { iceServers: [{ urls: `stun:[${other.address6}]:${other.port}` }] } : {}
}

/** @implements {Link} */
export class GatewayLink {
  address = ''
  port = 0
  natType = 0
  /** @type {'udp' | 'tcp'} */
  transport = 'udp'
  receive = (_from, _datagram) => {}
  opened = () => {}
  changed = () => {}
  failed = _error => {}

  /**
   * @param {import('../network.js').Options} options
   * @param {import('../base/clock.js').Clock} clock
   */
  constructor({ peers, lookup, tcpFallback = true }, clock) {
    /** @type {Gateway[]} */
    this.gateways = bootstrap(peers)
      .filter(({ address, web }) => web && !isIpv6(address))
      .filter(({ address }, i, all) => all.findIndex(other => other.address === address) === i)
      .map(({ address, web }) => ({
        address,
        ...web,
        ...(!tcpFallback && { tcpPort: 0 }),
        label: ''
      }))
    if (!this.gateways.length) {
      throw new NoPeersError(
        'peers: no server has a gateway for pages: install srpnode-web there, and pass the ' +
          'output of `srpnode info --json`; a host name alone lacks the fingerprint of the gateway'
      )
    }
    this.clock = clock
    this.lookup = lookup
    this.isClosed = false
    /** @type {RTCDataChannel | null} */
    this.channel = null
    /** @type {Map<string, import('./call.js').Call>} */
    this.routes = new Map() // by endpoint: ways that need no gateway
    /** @type {RTCPeerConnection | null} */
    this.connection = null // of the channel
    /** @type {Set<RTCPeerConnection> | null} */
    this.race = null // dials in progress: the first one that is greeted wins
    this.isLeavingTcp = false // the race is one dial over UDP, while TCP works
    this.greetedMs = -Infinity
    this.heardMs = -Infinity
    this.listening = new AbortController()
    this.watchNetwork()
    this.startRace()
  }

  watchNetwork() {
    const { signal } = this.listening
    const { connection } = /** @type {any} */ (globalThis.navigator ?? {})
    const onChange = () => {
      if (this.race && !this.isLeavingTcp) this.startRace()
      this.changed()
    }
    let type = connection?.type
    const onEstimate = () => {
      if (connection.type !== type) onChange() // the event also reports new bandwidth estimates
      type = connection.type
    }
    globalThis.addEventListener?.('online', onChange, { signal })
    globalThis.addEventListener?.('offline', onChange, { signal })
    globalThis.document?.addEventListener('resume', onChange, { signal })
    connection?.addEventListener('change', onEstimate, { signal })
  }

  /** No node answers. The connection stays in use until another one is open. */
  stalled() {
    const now = this.clock.now()
    if (this.race || now - this.heardMs < SILENT_MS) return
    if (this.heardMs >= this.greetedMs) this.startRace()
    else if (now - this.greetedMs > TRIAL_MS && this.gateways.length > 1) {
      this.gateways.push(this.gateways.shift()) // the gateway runs, but its node does not
      this.startRace(this.gateways.slice(0, -1))
    }
  }

  /** Dials gateways in parallel. The last one used has a head start, because it keeps our port. */
  startRace(gateways = this.gateways) {
    this.endRace()
    const race = (this.race = new Set())
    for (const [i, gateway] of gateways.entries()) {
      this.clock.after(i * STAGGER_MS, () => this.keepDialling(gateway, race))
    }
  }

  endRace() {
    for (const connection of this.race ?? []) if (connection !== this.connection) connection.close()
    this.race = null
    this.isLeavingTcp = false
  }

  /**
   * Dials over UDP now and then while a TCP connection is in use, because ICE gives up on UDP.
   * @param {RTCPeerConnection} connection
   */
  retryUdp(connection, waitMs = UDP_RETRY_MS) {
    this.clock.after(waitMs, () => {
      if (connection !== this.connection) return
      this.retryUdp(connection, Math.min(2 * waitMs, UDP_RETRY_MAX_MS))
      if (this.race) return
      this.startRace(this.gateways.slice(0, 1))
      this.isLeavingTcp = true
    })
  }

  /**
   * @param {Gateway} gateway
   * @param {Set<RTCPeerConnection>} race
   */
  async keepDialling(gateway, race, waitMs = RETRY_MS) {
    if (this.race !== race) return
    let connection, error
    try {
      connection = new RTCPeerConnection(configurationFor(gateway, this.gateways))
      race.add(connection)
      error = await this.serve(gateway, connection)
    } catch (cause) {
      error = cause instanceof UnreachableError ? cause : explainException(cause)
    }
    connection?.close()
    race.delete(connection)
    if (connection === this.connection && !this.isClosed) {
      this.connection = this.channel = null
      if (!this.race || this.heardMs < this.greetedMs) this.startRace()
    } else if (this.race === race && this.isLeavingTcp) {
      if (this.connection) this.endRace()
      else this.startRace()
    } else if (this.race === race && this.connection && error instanceof FingerprintError) {
      // Certificates of earlier releases share one issuer and serial number, and Firefox refuses
      // the second while a connection holds the first.
      this.connection.close()
      this.connection = this.channel = null
      this.startRace()
    } else if (this.race === race) {
      // If an open connection recovers, no #ready follows. Its nodes report a real outage.
      if (!this.connection) this.failed(error)
      this.clock.after(waitMs * (0.5 + Math.random()), () =>
        this.keepDialling(gateway, race, Math.min(2 * waitMs, RETRY_MAX_MS))
      )
    }
  }

  /**
   * Dials a gateway. Returns when the connection has ended, with the reason if it never opened.
   * @param {Gateway} gateway
   * @param {RTCPeerConnection} connection
   */
  async serve(gateway, connection) {
    const target = { ...gateway, address: await this.locate(gateway.address) }
    const channel = connection.createDataChannel(gateway.label, {
      ordered: false,
      maxRetransmits: 0
    })
    channel.binaryType = 'arraybuffer'
    channel.onmessage = ({ data }) => this.take(gateway, connection, channel, new Uint8Array(data))
    let wasConnected = false
    const ended = new Promise(resolve => {
      channel.onclose = resolve
      connection.onconnectionstatechange = () => {
        if (/disconnected|failed|closed/.test(connection.connectionState)) resolve(null)
      }
      connection.oniceconnectionstatechange = () => {
        wasConnected ||= connection.iceConnectionState === 'connected'
      }
      if (this.isLeavingTcp) this.clock.after(UDP_CHECK_MS, () => wasConnected || resolve(null))
      this.clock.after(DIAL_MS, () => this.channel === channel || resolve(null))
    })
    await connection.setLocalDescription()
    await connection.setRemoteDescription(answerOf(target))
    const fallback = this.isLeavingTcp ? [] : tcpCandidatesOf(target)
    this.clock.after(UDP_HEAD_START_MS, () => {
      if (wasConnected || connection.signalingState === 'closed') return
      for (const each of fallback) connection.addIceCandidate(each).catch(() => {}) // no ICE-TCP
    })
    await ended
    return explain(target, wasConnected, connection.sctp?.transport.state === 'failed')
  }

  /**
   * The host for one dial. Without the option `lookup`, the browser has to resolve a name.
   * @param {string} host
   */
  async locate(host) {
    const { clock, lookup } = this
    if (!lookup || isAddress(host)) return host
    try {
      const timeout = new Promise(resolve => clock.after(DIAL_MS, () => resolve([])))
      const addresses = [await Promise.race([lookup(host), timeout])].flat().filter(isAddress)
      if (!addresses.length) throw new Error('no IPv4 address in time')
      return addresses[Math.floor(Math.random() * addresses.length)]
    } catch (cause) {
      const remedy = 'check `peers` and `lookup`'
      throw new UnreachableError(`cannot resolve ${host} (${cause}): ${remedy}`, { cause })
    }
  }

  /**
   * The addresses of an entry's node. Browsers hide what a name resolves to, but its gateway tells.
   * @param {import('../base/parse.js').Bootstrap} entry
   */
  async resolve({ address, port }) {
    if (isAddress(address)) return [address]
    const nodes = this.gateways.find(gateway => gateway.address === address)?.nodes ?? []
    return nodes.filter(node => node[1] === port).map(node => node[0])
  }

  /**
   * Takes a message of the gateway.
   * @param {Gateway} gateway
   * @param {RTCPeerConnection} connection
   * @param {RTCDataChannel} channel
   * @param {Uint8Array} message
   */
  take(gateway, connection, channel, message) {
    const from = readEndpoint(message.subarray(0, HEAD_BYTES))
    const datagram = message.subarray(HEAD_BYTES)
    if (from.port) {
      this.heardMs = this.clock.now()
      if (channel === this.channel && !this.isLeavingTcp) this.endRace()
      this.receive(from, datagram)
    } else if (datagram[0] === GREETING) {
      const { address, port, natType, label, nodes, time, tcp } = JSON.parse(toText(datagram))
      if (!this.race?.has(connection)) return
      this.connection?.close()
      Object.assign(this, { address, port, natType, connection, channel })
      Object.assign(gateway, { label, nodes })
      this.endRace()
      this.gateways = [gateway, ...this.gateways.filter(other => other !== gateway)]
      this.transport = tcp ? 'tcp' : 'udp'
      if (tcp) this.retryUdp(connection)
      this.greetedMs = this.clock.now()
      this.clock.offsetMs = time - Date.now()
      this.opened()
    } else {
      channel.send(/** @type {any} */ (message)) // it asks whether we have moved to another network
    }
  }

  /** @param {Endpoint} endpoint */
  isDirect(endpoint) {
    return this.routes.get(keyOf(endpoint))?.isConnected ?? false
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
    if (isIpv6(to.address)) return // the gateway's ports are IPv4: such peers are relayed
    this.channel.send(/** @type {any} */ (concat(writeEndpoint(to), datagram)))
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
    this.listening.abort()
    this.endRace()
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
  if (isRefused && wasConnected) {
    return new FingerprintError(
      `${place} has another certificate than its entry says: copy the ` +
        'entry that `srpnode info --json` prints there now'
    )
  }
  if (wasConnected) {
    return new FullError(`${place} has reached a session limit: try again later`)
  }
  if (!isAddress(address)) {
    return new UnreachableError(
      `no answer from ${place}: check the name and the network. Firefox cannot dial a name: ` +
        'pass the option `lookup`, or add an entry with the IP address'
    )
  }
  return new UnreachableError(
    `no answer from ${place}: this network may block its UDP and TCP ports, try another ` +
      'one; if nobody can connect, run `srpnode doctor` on the server'
  )
}

/**
 * @param {import('../network.js').Options} options
 * @param {import('../base/clock.js').Clock} clock
 */
export const openGateway = (options, clock) => new GatewayLink(options, clock)
