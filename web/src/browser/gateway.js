/**
 * Datagrams of a page: the gateway of a server gives us a UDP port of its own, and one data channel
 * or WebSocket carries its traffic. srpnode/gateway/README.md describes the messages.
 */

import { isIpv6, readEndpoint, writeEndpoint } from '../wire/address.js'
import { drained } from './backpressure.js'
import { concat, toText } from '../base/bytes.js'
import { FingerprintError, FullError, NoPeersError, UnreachableError } from '../base/errors.js'
import { isAddress } from '../wire/message.js'
import { bootstrap, urls } from '../base/parse.js'
import { keyOf } from '../core/peers.js'
import { answerOf, tcpCandidatesOf } from './signal.js'
import { Tunnel } from './tunnel.js'
import { Service } from '../core/service.js'
import { HEAD_BYTES } from '../wire/frames.js'

const DIAL_MS = 10_000
const QUICK_DIAL_MS = 2000 // shows that the previous connection was dead, and not congested
const STAGGER_MS = 200 // between the dials of two gateways
const SILENT_MS = 500 // of a connection whose nodes do not answer, before it is replaced
const TRIAL_MS = 3000 // for the nodes of a new connection to answer
const RETRY_MS = 1000
const RETRY_MAX_MS = 4000 // pages are back within 10 s of their server
const UDP_HEAD_START_MS = 600
const WEBRTC_HEAD_START_MS = 1500 // before the first WebSocket
const UDP_RETRY_MS = 5000 // between attempts to leave TCP
const UDP_RETRY_MAX_MS = 30_000
const UDP_CHECK_MS = 2000 // for ICE to connect in such an attempt
const BUFFERED_MAX = 256 * 1024 // datagrams are dropped, not delayed
const GREETING = 0x7b // "{"

/** @typedef {import('../core/core.js').Endpoint} Endpoint */
/** @typedef {import('../core/core.js').Link} Link */
/** @typedef {RTCPeerConnection | Tunnel} Connection */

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

/**
 * @param {import('../base/parse.js').Bootstrap[]} entries
 * @param {boolean} tcpFallback
 * @returns {Gateway[]}
 */
const gatewaysOf = (entries, tcpFallback) =>
  entries
    .filter(({ address, web }) => web && !isIpv6(address))
    .filter(({ address }, i, all) => all.findIndex(other => other.address === address) === i)
    .map(({ address, web }) => ({
      address,
      ...web,
      ...(!tcpFallback && { tcpPort: 0 }),
      label: ''
    }))

/** @param {Gateway | Service} target */
const nameOf = target =>
  JSON.stringify(target, ['url', 'address', 'address6', 'port', 'tcpPort', 'fingerprint'])

/** @implements {Link} */
export class GatewayLink {
  address = ''
  port = 0
  natType = 0
  /** @type {NonNullable<Link['transport']>} */
  transport = 'udp'
  isBehindGateway = true
  receive = (_from, _datagram) => {}
  opened = () => {}
  changed = () => {}
  roamed = () => {}
  failed = _error => {}
  tunnelled = _nodes => {}

  /**
   * @param {import('../network.js').Options} options
   * @param {import('../base/clock.js').Clock} clock
   */
  constructor({ peers, lookup, tcpFallback = true }, clock) {
    /** @type {(Gateway | Service)[]} */
    this.targets = gatewaysOf(bootstrap(peers), tcpFallback) // the last one used comes first
    if (!this.targets.length && !urls(peers).length) {
      throw new NoPeersError(
        'peers: no server has a gateway for pages: install srpnode-web there, and pass its URL ' +
          'or the output of `srpnode info --json`; a host name alone lacks the fingerprint'
      )
    }
    this.clock = clock
    this.lookup = lookup
    this.tcpFallback = tcpFallback
    this.isUnsupported = !globalThis.RTCPeerConnection && !(tcpFallback && urls(peers).length)
    this.isClosed = false
    /** @type {RTCDataChannel | Tunnel | null} */
    this.channel = null
    /** @type {Map<string, import('./call.js').Call>} */
    this.routes = new Map() // by endpoint: ways that need no gateway
    /** @type {Connection | null} */
    this.connection = null // of the channel
    /** @type {Set<Connection> | null} */
    this.race = null // dials in progress: the first one that is greeted wins
    this.isLeavingTcp = false // the race is one dial over UDP, while TCP works
    /** @type {WeakMap<Connection, number>} */
    this.dialledMs = new WeakMap()
    this.greetedMs = -Infinity
    this.heardMs = -Infinity
    this.listening = new AbortController()
    this.watchNetwork()
    this.startRace()
  }

  get gateways() {
    return this.targets.flatMap(target => (target instanceof Service ? [] : [target]))
  }

  get hasWebSocket() {
    return this.targets.some(target => target instanceof Service)
  }

  /**
   * @param {import('../base/parse.js').Bootstrap[]} entries
   * @param {Service[]} services
   */
  use(entries, services) {
    const tunnels = this.tcpFallback ? services : []
    const skipsWebRtc = tunnels.length && !globalThis.RTCPeerConnection
    const wanted = [...gatewaysOf(skipsWebRtc ? [] : entries, this.tcpFallback), ...tunnels]
    const kept = this.targets.filter(target => wanted.map(nameOf).includes(nameOf(target)))
    const added = wanted.filter(target => !kept.map(nameOf).includes(nameOf(target)))
    const hasLost = kept.length < this.targets.length
    this.targets = [...kept, ...added]
    if (!this.race || this.isLeavingTcp) return
    if (hasLost) this.startRace()
    else this.addToRace(added)
  }

  watchNetwork() {
    const { signal } = this.listening
    const { connection } = /** @type {any} */ (globalThis.navigator ?? {})
    const onChange = () => {
      if (this.race && !this.isLeavingTcp) this.startRace()
      this.roamed()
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
    else if (now - this.greetedMs > TRIAL_MS && this.targets.length > 1) {
      this.targets.push(this.targets.shift()) // the gateway runs, but its node does not
      this.startRace(this.targets.slice(0, -1))
    }
  }

  /** Dials gateways in parallel. The last one used has a head start, because it keeps our port. */
  startRace(targets = this.targets) {
    this.endRace()
    this.race = new Set()
    this.addToRace(targets)
  }

  /** @param {(Gateway | Service)[]} targets */
  addToRace(targets) {
    const { gateways, race } = this
    for (const [i, target] of targets.entries()) {
      const delayMs = target instanceof Service && gateways.length ? WEBRTC_HEAD_START_MS : 0
      this.clock.after(delayMs + i * STAGGER_MS, () => this.keepDialling(target, race))
    }
  }

  endRace() {
    for (const connection of this.race ?? []) if (connection !== this.connection) connection.close()
    this.race = null
    this.isLeavingTcp = false
  }

  /**
   * Dials over UDP now and then while a TCP connection is in use, because ICE gives up on UDP.
   * @param {Connection} connection
   */
  retryUdp(connection, waitMs = UDP_RETRY_MS) {
    this.clock.after(waitMs, () => {
      if (connection !== this.connection) return
      this.retryUdp(connection, Math.min(2 * waitMs, UDP_RETRY_MAX_MS))
      const { address, gateways } = this
      if (this.race || !gateways.length) return
      const sameServer = connection instanceof Tunnel && gateways.find(at => at.address === address)
      this.startRace([sameServer || gateways[0]])
      this.isLeavingTcp = true
    })
  }

  /**
   * @param {Gateway | Service} gateway
   * @param {Set<Connection>} race
   */
  async keepDialling(gateway, race, waitMs = RETRY_MS) {
    if (this.race !== race) return
    let connection, error
    try {
      if (gateway instanceof Service) {
        race.add((connection = new Tunnel(gateway, this.clock)))
        this.dialledMs.set(connection, this.clock.now())
        error = await connection.serve(data => this.take(gateway, connection, connection, data))
      } else {
        race.add((connection = new RTCPeerConnection(configurationFor(gateway, this.gateways))))
        this.dialledMs.set(connection, this.clock.now())
        error = await this.serve(gateway, connection)
      }
    } catch (cause) {
      if (gateway instanceof Service) error = gateway.web.explain(gateway.url, cause)
      else error = cause instanceof UnreachableError ? cause : explainException(cause)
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
      const isLastResort = gateway instanceof Service || !this.hasWebSocket
      if (!this.connection && isLastResort) this.failed(error)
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
   * @param {Gateway | Service} gateway
   * @param {Connection} connection
   * @param {RTCDataChannel | Tunnel} channel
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
      this.targets.sort((a, b) => Number(b === gateway) - Number(a === gateway))
      this.transport = connection instanceof Tunnel ? 'websocket' : tcp ? 'tcp' : 'udp'
      if (this.transport !== 'udp') this.retryUdp(connection)
      const wasQuick = this.clock.now() - this.dialledMs.get(connection) < QUICK_DIAL_MS
      if (wasQuick && this.greetedMs > -Infinity) this.roamed()
      this.greetedMs = this.clock.now()
      this.correctClock(time - Date.now())
      if (connection instanceof Tunnel) this.tunnelled(connection.greeting.nodes)
      this.opened()
    } else {
      channel.send(/** @type {any} */ (message)) // it asks whether we have moved to another network
      this.roamed()
    }
  }

  /** @param {number} offsetMs */
  correctClock(offsetMs) {
    this.clock.offsetMs = offsetMs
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
    const channel = (to && this.routes.get(keyOf(to))?.channel) ?? this.channel
    return channel instanceof Tunnel ? channel.drained() : drained(channel)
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
      'check that WebRTC is enabled, or pass the URL of the node as `peers`',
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
    return new FullError(
      `the handshake with ${place} did not finish, probably at a session limit: try again later`
    )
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
