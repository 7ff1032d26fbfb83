/**
 * Hosts, their NATs, and the programs that run on them.
 *
 * A host has one public address. Its NAT keeps ports unless it is symmetric, has no hairpinning,
 * and forgets a flow `mappingMs` after its last datagram in either direction. Two further kinds of
 * symmetric NAT give each flow another address, or each datagram another port.
 */

import { EventEmitter } from 'node:events'
import { RELEASE } from '../../../reference/load.mjs'
import { uniform } from './standins.mjs'
import { Storage } from './storage.mjs'
import { running, setRunning } from './tasks.mjs'

// This import needs the hooks that load.mjs has registered.
const { enterPage, makePage } = await import('../../../reference/shims/page.mjs')

const HEADER_BYTES = 28
const JITTER = 0.2
const TIMER_JITTER_MS = 0.5
const ONLINE_DELAY_MS = 3700 // of `navigator.onLine` in the runtime on Linux
const NAT_PORTS = [1024, 65536]
const LOCAL_PORTS = [32768, 61000]
const SYMMETRIC_KINDS = ['symmetric', 'address-per-flow', 'port-per-datagram']
const PORT_STEP = 101 // between the old and the new ports of a NAT that keeps ports

const drawPort = range => Math.floor(uniform(...range))

Object.defineProperty(navigator, 'onLine', { get: () => running.host.seemsOnline })
Object.defineProperty(globalThis, 'localStorage', { get: () => running?.host.storage })
Object.defineProperty(globalThis, '__args', { get: () => running && { index: running.window } })
Date.now = () => running?.host.wallMs ?? 0

/** One direction of a line with a rate. Datagrams wait in a queue, which drops them when full. */
class Bottleneck {
  dropped = 0
  #freeMs = 0

  constructor(bitsPerSecond, queueMs) {
    Object.assign(this, { bitsPerSecond, queueMs })
  }

  /** Returns when the datagram has passed, or undefined if it is dropped. */
  enqueue(data, nowMs) {
    if (this.#freeMs > nowMs + this.queueMs) {
      this.dropped++
      return undefined
    }
    const takesMs = (8000 * (data.length + HEADER_BYTES)) / this.bitsPerSecond
    this.#freeMs = Math.max(this.#freeMs, nowMs) + takesMs
    return this.#freeMs
  }
}

export class Host {
  sockets = new Map() // listeners by port
  storage = new Storage() // undefined on a device without `localStorage`
  windows = 0 // the members that run on it
  sentBytes = 0
  sentDatagrams = 0
  receivedBytes = 0
  bytesPerDay = 0 // in both directions; main.mjs measures it
  wakesMs = 0
  hashMs = 0.02 // with a few milliseconds, a timer of 0 ms passes a hash, as on a busy device
  clockErrorMs = 0 // of its wall clock; its timers are not affected
  stallsUntilMs = 0 // its downlink holds all datagrams back until then
  isOffline = false // its line is cut, and the device does not know
  isLinkUp = true // without a link, each send fails
  loss = 0 // the share of datagrams that its line drops, in each direction
  drops = null // a test of each datagram that its line would deliver, as for a small MTU
  largestBytes = Infinity // its uplink drops larger datagrams
  uplink = null // see limitRate()
  downlink = null
  offeredBytes = 0 // unlike `sentBytes`, with those that its line has dropped
  #flows = new Map() // when each was last used
  #outerPorts = new Map()
  #innerPorts = new Map()
  #outerAddresses = new Map() // by flow, if each has its own
  #portShift = 0
  #lastSentMs = 0
  #linkChangedMs = 0

  /** `world` is { clock, hosts, dns, mappingMs }, and `nat` a NatKind of the laboratory. */
  constructor(world, address, nat, delayMs) {
    Object.assign(this, { world, clock: world.clock, address, nat, delayMs })
    world.hosts.set(address, this)
  }

  get wallMs() {
    return this.clock.wallMs + this.clockErrorMs
  }

  get isAsleep() {
    return this.wakesMs > this.clock.ms
  }

  /** What `navigator.onLine` tells. */
  get seemsOnline() {
    const isNoticed = this.clock.ms >= this.#linkChangedMs + ONLINE_DELAY_MS
    return isNoticed ? this.isLinkUp : !this.isLinkUp
  }

  /** Unlike an assignment to `isLinkUp`, this reaches `navigator.onLine` late. */
  changeLink(isUp) {
    this.isLinkUp = isUp
    this.#linkChangedMs = this.clock.ms
  }

  forgetFlows() {
    this.#flows.clear()
    this.#outerAddresses.clear()
  }

  move(address) {
    this.world.hosts.delete(this.address)
    this.address = address
    this.world.hosts.set(address, this)
  }

  /** The NAT loses its mappings, and gives each socket another outer port from now on. */
  changePorts() {
    this.forgetFlows()
    if (this.nat !== 'none') this.#portShift += PORT_STEP
  }

  /** Moves to another network without a gap. */
  changeNetwork(nat) {
    this.forgetFlows()
    this.move(this.#allocateAddress())
    this.nat = nat
    this.#portShift = 0
  }

  #allocateAddress() {
    const number = (this.world.furtherAddresses = (this.world.furtherAddresses ?? 0) + 1)
    return `198.19.${Math.floor(number / 100) % 256}.${100 + (number % 100)}`
  }

  /** Cuts the host's line for a while, or for ever. Both times count from now. */
  planOutage(fromMs, untilMs) {
    const plan = (ms, isOffline) => this.clock.at(this.clock.ms + ms, () => {
      this.isOffline = isOffline
    })
    plan(fromMs, true)
    plan(untilMs, false)
  }

  /** Gives the line a rate in each direction, and a queue that holds `queueMs` of traffic. */
  limitRate(bitsPerSecond, queueMs = 100) {
    this.uplink = new Bottleneck(bitsPerSecond, queueMs)
    this.downlink = new Bottleneck(bitsPerSecond, queueMs)
  }

  /** A line without loss draws no random numbers. */
  #drawLoss() {
    return this.isOffline || !this.isLinkUp || (this.loss > 0 && uniform(0, 1) < this.loss)
  }

  send(data, innerPort, port, address) {
    this.sentDatagrams++
    this.offeredBytes += data.length + HEADER_BYTES
    if (this.#drawLoss() || data.length > this.largestBytes) return
    const leavesMs = this.uplink ? this.uplink.enqueue(data, this.clock.ms) : this.clock.ms
    if (leavesMs === undefined) return
    const outerPort = this.#map(innerPort, port, address)
    const flow = this.#nameFlow(outerPort, port, address)
    this.#flows.set(flow, this.clock.ms)

    const target = this.world.hosts.get(address)
    if (target !== this) this.sentBytes += data.length + HEADER_BYTES
    if (!target || (target === this && this.nat !== 'none')) return

    // Jitter does not reorder the datagrams of a host.
    const sentMs = leavesMs + this.delayMs * uniform(1, 1 + JITTER)
    this.#lastSentMs = Math.max(this.#lastSentMs, sentMs)
    const source = { address: this.#outerAddresses.get(flow) ?? this.address, port: outerPort }
    this.clock.at(this.#lastSentMs + target.delayMs, () => target.#arrive(data, port, source))
  }

  #arrive(data, port, source) {
    if (!this.downlink) return this.#receive(data, port, source)
    const passedMs = this.downlink.enqueue(data, this.clock.ms)
    if (passedMs !== undefined) this.clock.at(passedMs, () => this.#receive(data, port, source))
    return false
  }

  #receive(data, port, source) {
    if (this.stallsUntilMs > this.clock.ms) {
      return this.clock.at(this.stallsUntilMs, () => this.#receive(data, port, source))
    }
    if (this.#drawLoss() || this.drops?.(data)) return false
    const flow = this.#nameFlow(port, source.port, source.address)
    if (this.isAsleep || (this.nat !== 'none' && !this.#isOpen(flow))) return false
    this.#flows.set(flow, this.clock.ms)
    this.receivedBytes += data.length + HEADER_BYTES
    const innerPort = this.#isSymmetric ? this.#innerPorts.get(flow) : this.#shiftPort(port, -1)
    return this.sockets.get(innerPort)?.(Buffer.from(data), source)
  }

  get #isSymmetric() {
    return SYMMETRIC_KINDS.includes(this.nat)
  }

  #shiftPort(port, direction) {
    return (port + direction * this.#portShift) & 0xffff
  }

  /** Returns the outer port for this destination. */
  #map(innerPort, port, address) {
    if (!this.#isSymmetric) return this.#shiftPort(innerPort, 1)
    const innerFlow = this.#nameFlow(innerPort, port, address)
    const known = this.#outerPorts.get(innerFlow)
    const isKept = this.nat !== 'port-per-datagram'
    if (isKept && this.#isOpen(this.#nameFlow(known, port, address))) return known

    const outerPort = drawPort(NAT_PORTS)
    this.#outerPorts.set(innerFlow, outerPort)
    const flow = this.#nameFlow(outerPort, port, address)
    this.#innerPorts.set(flow, innerPort)
    if (this.nat === 'address-per-flow') {
      this.#outerAddresses.set(flow, this.#allocateAddress())
      this.world.hosts.set(this.#outerAddresses.get(flow), this)
    }
    return outerPort
  }

  #nameFlow(ownPort, port, address) {
    if (this.nat === 'full-cone') return ownPort
    if (this.nat === 'address-restricted') return `${ownPort} ${address}`
    return `${ownPort} ${address}:${port}`
  }

  #isOpen(flow) {
    return this.#flows.get(flow) + this.world.mappingMs > this.clock.ms
  }
}

class Socket extends EventEmitter {
  #program
  #port = 0
  #isDeaf = false

  constructor(program) {
    super()
    this.#program = program
  }

  /** As in the runtime, an error has no code, and goes to the callback if there is one. */
  bind(port, onBound = this.#emitError) {
    const { sockets } = this.#program.host
    if (sockets.has(port)) {
      Promise.resolve(new Error('address already in use')).then(onBound)
      return this
    }
    while (!port || sockets.has(port)) port = drawPort(LOCAL_PORTS)
    this.#port = port
    this.#program.openSockets.add(this)
    sockets.set(port, (...datagram) => this.#receive(...datagram))
    Promise.resolve().then(() => {
      onBound(null)
      this.emit('listening')
    })
    return this
  }

  #emitError = error => error && this.emit('error', error)

  #receive(data, source) {
    if (!this.#program.isAlive || this.#isDeaf) return false
    this.#program.enter()
    return this.emit('message', data, source)
  }

  send(data, port, address, onSent = this.#emitError) {
    const { host, isAlive } = this.#program
    if (!this.#port) {
      this.bind()
      this.#isDeaf = this.#program.isInRuntime // which reads only after a call of bind()
    }
    if (isAlive) host.send(data, this.#port, port, address)
    const hasFailed = !host.isLinkUp && RELEASE === '0.5.4' // rc.8 reports no failed send
    Promise.resolve(hasFailed ? new Error('network is unreachable') : null).then(onSent)
  }

  address() {
    return { port: this.#port }
  }

  unref() {
    return this
  }

  close() {
    if (!this.#port) {
      throw Object.assign(new Error('Not running'), { code: 'ERR_SOCKET_DGRAM_NOT_RUNNING' })
    }
    this.#program.host.sockets.delete(this.#port)
    this.#program.openSockets.delete(this)
    this.#port = 0
  }
}

/** The sockets, timers and resolver of one page. It serves as the peer's module `dgram`. */
export class Program {
  #page
  isAlive = true
  window = 0 // its index in the application
  peer = null
  onEnter = () => {}
  openSockets = new Set() // those that have a port
  runningTimers = new Set()
  timers = {
    setTimeout: (action, ms) => this.#startTimer(action, ms, false),
    setInterval: (action, ms) => this.#startTimer(action, ms, true),
    clearTimeout: timer => this.#stopTimer(timer),
    clearInterval: timer => this.#stopTimer(timer)
  }

  /** The peer also runs in Node.js, but socket-relay.js only in the runtime. */
  constructor(host, isInRuntime = false) {
    this.host = host
    this.isInRuntime = isInRuntime
    this.#page = makePage(this, name => host.world.dns.resolve(this, name))
  }

  /** Call this before any code of the program. */
  enter() {
    if (running === this) return
    setRunning(this)
    enterPage(this.#page)
    this.onEnter()
  }

  /** Runs a task after `ms`, unless the program has ended by then. */
  runLater(ms, action) {
    const { host } = this
    const run = () => {
      if (!this.isAlive) return false
      if (host.isAsleep) return host.clock.at(host.wakesMs, run)
      this.enter()
      action()
      return true
    }
    host.clock.at(host.clock.ms + ms, run)
  }

  /** The peer's constructor calls this. Its timers are methods that tests may replace. */
  createSocket(_type, _listener, peer) {
    if (peer && peer._setTimeout !== this.timers.setTimeout) {
      this.peer = peer
      for (const [name, method] of Object.entries(this.timers)) peer[`_${name}`] = method
    }
    return new Socket(this)
  }

  #startTimer(action, ms, repeats) {
    const { clock } = this.host
    const timer = {}
    this.runningTimers.add(timer)
    const arm = () => clock.at(clock.ms + (ms || 1) + uniform(0, TIMER_JITTER_MS), fire)
    const fire = () => {
      if (!this.runningTimers.has(timer) || !this.isAlive) return false
      if (this.host.isAsleep) return clock.at(this.host.wakesMs, fire)
      if (repeats) arm()
      else this.runningTimers.delete(timer)
      this.enter()
      action()
      return true
    }
    arm()
    return timer
  }

  #stopTimer(timer) {
    this.runningTimers.delete(timer)
  }
}
