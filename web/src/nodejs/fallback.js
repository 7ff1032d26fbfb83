/** Moves a Node.js peer to TCP or a WebSocket while UDP is blocked or drops full-size datagrams. */

import { connect } from 'node:net'
import { isIpv6, scopeOf } from '../wire/address.js'
import { SIZES } from '../core/mtu.js'
import { DEFAULT_PORTS, bootstrap } from '../base/parse.js'
import { keyOf } from '../core/peers.js'
import { Probe } from './sockets.js'
import { Tunnel } from './tunnel.js'
import { UdpLink } from './udp.js'

const TCP_PORTS = [3515, 443] // where a server with default ports may have its gateway
const DIAL_MS = 5000
const WEBSOCKET_MS = 15_000 // a proxy, TLS and the upgrade add up to four round trips
const STAGGER_MS = 250 // between attempts at several ports and hosts (RFC 8305)
const TCP_HEAD_START_MS = 600 // before the first WebSocket
const UDP_HEAD_START_MS = 300 // at least, after a URL has listed the first entries
const GRACE_MS = 50 // for UDP, once a tunnel works
const SILENT_MS = 5000 // of the nodes behind a tunnel, before it is given up
const RETRY_MS = 1000 // between attempts at the other transport
const RETRY_MAX_MS = 30_000

/** @typedef {import('../core/core.js').Endpoint} Endpoint */
/** @typedef {import('./tunnel.js').Target} Target */
/** @typedef {import('../core/service.js').Service} Service */

/**
 * @param {import('../base/parse.js').Bootstrap[]} entries
 * @returns {Target[]}
 */
function targetsOf(entries) {
  const targets = new Map()
  for (const entry of entries) {
    const guessed = DEFAULT_PORTS.includes(entry.port) ? TCP_PORTS : []
    const { tcpPort } = /** @type {any} */ (entry.web ?? {})
    for (const port of tcpPort === undefined ? guessed : [tcpPort]) {
      if (!Number.isInteger(port) || port < 1 || port > 65535) continue
      targets.set(keyOf({ address: entry.address, port }), { entry, port, label: '' })
    }
  }
  return [...targets.values()]
}

export class FallbackLink extends UdpLink {
  /** @type {Tunnel | null} */
  tunnel = null
  /** @type {Set<Tunnel> | null} */
  dials = null // in progress: the first one whose node answers wins
  count = _name => {}
  tunnelled = _nodes => {}
  refusedForQuota = () => {}
  /** @type {Target[]} */
  targets = []
  /** @type {Service[]} */
  services = []
  hasFailed = false
  waitMs = RETRY_MS
  dueMs = 0
  servedMs = 0
  /** @type {Endpoint[]} */
  narrow = [] // nodes that answered only small datagrams

  /**
   * @param {ConstructorParameters<typeof UdpLink>[0]} options
   * @param {import('../base/clock.js').Clock} clock
   */
  constructor(options, clock) {
    super(options, clock)
    this.clock = clock
    this.entries = bootstrap(options.peers)
    this.isEnabled = options.tcpFallback !== false
    this.use(this.entries, [])
    this.localAddress = options.address === '::' ? undefined : options.address
  }

  /**
   * @param {import('../base/parse.js').Bootstrap[]} entries
   * @param {Service[]} services
   */
  use(entries, services) {
    if (!this.entries.length) this.dueMs = this.clock.now() + UDP_HEAD_START_MS
    this.entries = entries
    if (!this.isEnabled) return
    this.targets = targetsOf(entries)
    this.services = services
  }

  get transport() {
    if (!this.tunnel) return 'udp'
    return this.tunnel.target.entry ? 'tcp' : 'websocket'
  }

  get isBehindGateway() {
    return this.tunnel !== null
  }

  get hasFallback() {
    return this.targets.length + this.services.length > 0 && !this.hasFailed
  }

  /**
   * @param {boolean} isServed
   * @param {Endpoint[]} answering
   */
  review(isServed, answering) {
    const now = this.clock.now()
    if (isServed) this.servedMs = now
    if (!this.tunnel) this.narrow = answering
    if (isServed && !this.tunnel) return this.reset()
    if (this.tunnel && now - this.servedMs > SILENT_MS) return this.switchTo(null)
    if (this.dials || now < this.dueMs) return
    this.dueMs = now + this.waitMs
    this.waitMs = Math.min(2 * this.waitMs, RETRY_MAX_MS)
    if (this.tunnel) this.tryUdp()
    else if (this.flows.sockets.isOpen) this.tryTcp()
  }

  reset() {
    for (const dial of this.dials ?? []) if (dial !== this.tunnel) dial.close()
    Object.assign(this, { dials: null, hasFailed: false, waitMs: RETRY_MS, dueMs: 0 })
  }

  async tryTcp() {
    const dials = (this.dials = new Set())
    const overTcp = this.targets.map(async (target, position) => {
      const addresses = await super.resolve(target.entry).catch(() => [])
      const options = { port: target.port, localAddress: this.localAddress, noDelay: true }
      const attempts = addresses.map((host, i) =>
        this.dial(target, () => connect({ ...options, host }), (position + i) * STAGGER_MS, dials)
      )
      await Promise.all(attempts)
    })
    const overWebSocket = this.services.map(async (service, position) => {
      const delayMs = position * STAGGER_MS + (this.targets.length ? TCP_HEAD_START_MS : 0)
      const open = () => service.web.toStream(service.dialTunnel())
      const tunnel = await this.dial(service, open, delayMs, dials).catch(() => null)
      if (this.dials === dials && !tunnel?.mapping) service.explainTunnel(tunnel?.isRefused)
    })
    await Promise.all([...overTcp, ...overWebSocket])
    if (this.dials === dials) Object.assign(this, { dials: null, hasFailed: true })
  }

  /**
   * Returns the tunnel when it has closed.
   * @param {Target} target
   * @param {() => import('node:stream').Duplex} open
   * @param {number} delayMs
   * @param {Set<Tunnel>} dials
   */
  async dial(target, open, delayMs, dials) {
    await new Promise(resolve => this.clock.after(delayMs, () => resolve(null)))
    if (this.dials !== dials) return null
    const tunnel = new Tunnel(target, open())
    const probe = new Probe(SIZES[0])
    dials.add(tunnel)
    tunnel.greeted = () => {
      this.preferUdp()
      for (const node of tunnel.nodes) tunnel.send(node, probe.datagram)
    }
    const win = () => this.dials === dials && tunnel.socket.writable && this.switchTo(tunnel)
    tunnel.receive = (from, datagram) => {
      if (tunnel === this.tunnel) this.receive(from, datagram)
      else if (probe.isAnsweredBy(datagram)) this.clock.after(GRACE_MS, win)
      else if (probe.isRefusedBy(datagram)) this.refusedForQuota()
    }
    const limitMs = target.entry ? DIAL_MS : WEBSOCKET_MS
    this.clock.after(limitMs, () => tunnel === this.tunnel || tunnel.close())
    await new Promise(resolve => (tunnel.closed = () => resolve(null)))
    if (tunnel === this.tunnel && !this.isClosed) this.switchTo(null)
    return tunnel
  }

  /** The endpoints at which UDP would reach the nodes, as each entry resolves. */
  findNodes() {
    // IPv4 is preferred whenever it answers, so a wide IPv6 path is no reason to return to it.
    const needsIpv4 = this.narrow.some(({ address }) => !isIpv6(address))
    return this.entries.map(async entry => {
      const addresses = await super.resolve(entry).catch(() => [])
      const usable = addresses.filter(address => !needsIpv4 || !isIpv6(address))
      return usable.map(address => ({ address, port: entry.port }))
    })
  }

  /** After an outage, TCP may get through before the core's next ping. */
  preferUdp() {
    this.findNodes().forEach(async nodes => {
      for (const node of await nodes) {
        this.flows.reaches(node, SIZES[0]).then(isReached => isReached && this.useUdp())
      }
    })
  }

  async tryUdp() {
    const nodes = await Promise.all(this.findNodes())
    if (await this.flows.revive(nodes.flat(), SIZES[0])) this.useUdp()
  }

  useUdp() {
    if (this.tunnel) this.switchTo(null)
    else this.reset()
  }

  /** @param {Tunnel | null} tunnel */
  switchTo(tunnel) {
    this.tunnel?.close()
    this.tunnel = tunnel
    this.reset()
    this.servedMs = this.clock.now()
    this.dueMs = this.servedMs + RETRY_MS
    if (this.transport === 'websocket') this.tunnelled(tunnel.nodes)
    if (tunnel) this.adopt(tunnel.mapping)
    this.changed()
  }

  /** @param {Endpoint[]} nodes */
  async findMapping(nodes) {
    const found = this.tunnel ? null : await super.findMapping(nodes)
    return this.tunnel?.mapping ?? found
  }

  /** @param {import('../base/parse.js').Bootstrap} entry */
  async resolve(entry) {
    const isBehindTunnel = this.tunnel?.target.entry?.address === entry.address
    const node = isBehindTunnel && this.tunnel.nodes.find(({ port }) => port === entry.port)
    return node ? [node.address] : super.resolve(entry)
  }

  /**
   * IPv6 and our LAN stay on UDP, because the gateway cannot reach them.
   * @param {Endpoint} endpoint
   */
  isDirect({ address }) {
    if (!this.tunnel || isIpv6(address)) return true
    return !['public', scopeOf(this.tunnel.mapping.address)].includes(scopeOf(address))
  }

  /**
   * @param {Endpoint} to
   * @param {Uint8Array} datagram
   * @param {import('./reflection.js').Role} [role]
   */
  send(to, datagram, role) {
    if (this.isDirect(to)) super.send(to, datagram, role)
    else if (!this.tunnel.send(to, datagram)) this.count('drop_tcp_queue')
  }

  async drained() {
    await this.tunnel?.drained()
  }

  close() {
    super.close()
    this.reset()
    this.tunnel?.close()
  }
}

/**
 * @param {import('../network.js').Options} options
 * @param {import('../base/clock.js').Clock} clock
 */
export const openWithFallback = (options, clock) => new FallbackLink(options, clock)
