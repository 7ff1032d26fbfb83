/**
 * Hosts, their NATs, and the programs that run on them.
 *
 * A host has one public address. Its NAT keeps ports unless it is symmetric, has no hairpinning,
 * and forgets a flow `mappingMs` after its last datagram in either direction.
 */

import { EventEmitter } from 'node:events'
import { uniform } from './standins.mjs'

const HEADER_BYTES = 28
const JITTER = 0.2
const TIMER_JITTER_MS = 0.5
const NAT_PORTS = [1024, 65536]
const LOCAL_PORTS = [32768, 61000]

const drawPort = range => Math.floor(uniform(...range))

export class Host {
  sockets = new Map() // listeners by port
  sentBytes = 0
  receivedBytes = 0
  wakesMs = 0
  isOffline = false
  loss = 0 // the share of datagrams that its line drops, in each direction
  #flows = new Map() // when each was last used
  #outerPorts = new Map()
  #innerPorts = new Map()
  #lastSentMs = 0

  /** `world` is { clock, hosts, mappingMs }, and `nat` a NatKind of the laboratory. */
  constructor(world, address, nat, delayMs) {
    Object.assign(this, { world, clock: world.clock, address, nat, delayMs })
    world.hosts.set(address, this)
  }

  get isAsleep() {
    return this.wakesMs > this.clock.ms
  }

  forgetFlows() {
    this.#flows.clear()
  }

  /** Cuts the host's line for a while, or for ever. Both times count from now. */
  planOutage(fromMs, untilMs) {
    const plan = (ms, isOffline) => this.clock.at(this.clock.ms + ms, () => {
      this.isOffline = isOffline
    })
    plan(fromMs, true)
    plan(untilMs, false)
  }

  /** A line without loss draws no random numbers. */
  #drawLoss() {
    return this.isOffline || (this.loss > 0 && uniform(0, 1) < this.loss)
  }

  send(data, innerPort, port, address) {
    if (this.#drawLoss()) return
    const outerPort = this.nat === 'symmetric' ? this.#map(innerPort, port, address) : innerPort
    this.#flows.set(this.#nameFlow(outerPort, port, address), this.clock.ms)

    const target = this.world.hosts.get(address)
    if (target !== this) this.sentBytes += data.length + HEADER_BYTES
    if (!target || (target === this && this.nat !== 'none')) return

    // Jitter does not reorder the datagrams of a host.
    const sentMs = this.clock.ms + this.delayMs * uniform(1, 1 + JITTER)
    this.#lastSentMs = Math.max(this.#lastSentMs, sentMs)
    const source = { address: this.address, port: outerPort }
    this.clock.at(this.#lastSentMs + target.delayMs, () => target.#receive(data, port, source))
  }

  #receive(data, port, source) {
    if (this.#drawLoss()) return false
    const flow = this.#nameFlow(port, source.port, source.address)
    if (this.isAsleep || (this.nat !== 'none' && !this.#isOpen(flow))) return false
    this.#flows.set(flow, this.clock.ms)
    this.receivedBytes += data.length + HEADER_BYTES
    const innerPort = this.nat === 'symmetric' ? this.#innerPorts.get(flow) : port
    return this.sockets.get(innerPort)?.(Buffer.from(data), source)
  }

  /** Returns the outer port of a symmetric NAT for this destination. */
  #map(innerPort, port, address) {
    const innerFlow = this.#nameFlow(innerPort, port, address)
    const known = this.#outerPorts.get(innerFlow)
    if (this.#isOpen(this.#nameFlow(known, port, address))) return known

    const outerPort = drawPort(NAT_PORTS)
    this.#outerPorts.set(innerFlow, outerPort)
    this.#innerPorts.set(this.#nameFlow(outerPort, port, address), innerPort)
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

  constructor(program) {
    super()
    this.#program = program
  }

  bind(port) {
    const { sockets } = this.#program.host
    while (!port || sockets.has(port)) port = drawPort(LOCAL_PORTS)
    this.#port = port
    sockets.set(port, (...datagram) => this.#program.isAlive && this.emit('message', ...datagram))
    Promise.resolve().then(() => this.emit('listening'))
  }

  send(data, port, address, onSent) {
    if (!this.#port) this.bind()
    if (this.#program.isAlive) this.#program.host.send(data, this.#port, port, address)
    if (onSent) Promise.resolve().then(onSent)
  }

  address() {
    return { port: this.#port }
  }

  unref() {
    return this
  }

  close() {
    this.#program.host.sockets.delete(this.#port)
  }
}

/** The sockets and timers of one peer. It serves as the peer's module `dgram`. */
export class Program {
  isAlive = true
  peer = null
  timers = {
    setTimeout: (action, ms) => this.#startTimer(action, ms, false),
    setInterval: (action, ms) => this.#startTimer(action, ms, true),
    clearTimeout: timer => this.#stopTimer(timer),
    clearInterval: timer => this.#stopTimer(timer)
  }

  constructor(host) {
    this.host = host
  }

  /** The peer's constructor calls this. Its timers are methods that tests may replace. */
  createSocket(_type, _listener, peer) {
    if (!this.peer) {
      this.peer = peer
      for (const [name, method] of Object.entries(this.timers)) peer[`_${name}`] = method
    }
    return new Socket(this)
  }

  #startTimer(action, ms, repeats) {
    const { clock } = this.host
    const timer = { isStopped: false }
    const arm = () => clock.at(clock.ms + (ms || 1) + uniform(0, TIMER_JITTER_MS), fire)
    const fire = () => {
      if (timer.isStopped || !this.isAlive) return false
      if (this.host.isAsleep) return clock.at(this.host.wakesMs, fire)
      if (repeats) arm()
      action()
      return true
    }
    arm()
    return timer
  }

  #stopTimer(timer) {
    if (timer) timer.isStopped = true
  }
}
