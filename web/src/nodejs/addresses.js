/**
 * The addresses of this machine, and which of them the system sends from. Only those are worth
 * offering to a peer, and only a new source towards a node is a change of network.
 */

import { formatAddress, hasPrefix, isIpv6, parseAddress, scopeOf } from '../wire/address.js'

export const ANY_GLOBAL_IPV6 = '2000::'
const WATCH_MS = 500 // Node.js has no event for changes of interfaces
const SETTLE_MS = 3000 // routes and duplicate address detection follow a new address
const STALE_MS = 10_000 // a route can change while the addresses stay

/** @typedef {{address: string, bits: number, scope: string}} Interface */

/**
 * @param {string} cidr
 * @returns {Interface}
 */
function parseInterface(cidr) {
  const [address, bits] = cidr.split('/')
  return { address, bits: Number(bits), scope: scopeOf(address) }
}

/**
 * @param {string} address
 * @param {Interface} own
 */
const isInSubnet = (address, own) =>
  hasPrefix(parseAddress(address), parseAddress(own.address), own.bits)

export class Addresses {
  changed = () => {}
  #cidrs = ''
  /** @type {Interface[]} */
  #interfaces = []
  /** @type {string[]} */
  #nodes = []
  /** @type {Map<string, string>} */
  #uplinks = new Map() // our source towards each node; "" without a route or a carrier
  /** @type {Map<string, string>} */
  #substitutes = new Map() // the source that the system uses in place of an address
  #surveys = 0
  #surveyedMs = -Infinity
  #settledMs = -Infinity

  /**
   * @param {{interfaces(): string[], sourceTowards(address: string): Promise<string>}} system
   * @param {import('../base/clock.js').Clock} clock
   * @param {string} bound  the only address that our sockets use, or ""
   */
  constructor(system, clock, bound) {
    this.system = system
    this.clock = clock
    this.bound = bound
    this.#readInterfaces()
    clock.every(WATCH_MS, () => this.#watch())
  }

  /** Our private IPv4 sources, those towards the nodes first. */
  get local() {
    return this.#asSources(this.#private)
  }

  /** Our public IPv6 sources. */
  get ipv6() {
    return this.#asSources(this.#public6)
  }

  /** @param {string} address */
  isOnLink(address) {
    return this.#private.some(own => isInSubnet(address, own))
  }

  /** @param {string[]} nodes  the addresses whose routes matter from now on */
  follow(nodes) {
    this.#nodes = [...new Set(nodes)]
    this.#survey()
  }

  /** Asks the system again if it has a choice, and our knowledge is old. */
  refresh() {
    if (this.#substitutes.size && this.clock.now() - this.#surveyedMs > STALE_MS) this.#survey()
  }

  get #private() {
    return this.#interfaces.filter(({ address, scope }) => !isIpv6(address) && scope === 'private')
  }

  get #public6() {
    return this.#interfaces.filter(({ address, scope }) => isIpv6(address) && scope === 'public')
  }

  /** @param {string} address */
  #has(address) {
    return this.#interfaces.some(own => own.address === address)
  }

  /** @param {Interface[]} interfaces */
  #asSources(interfaces) {
    const all = interfaces.map(({ address }) => address)
    if (this.bound) return all.filter(address => address === this.bound)
    const uplinks = [...this.#uplinks.values()].filter(address => all.includes(address))
    const sources = [...uplinks, ...all].map(address => {
      const substitute = this.#substitutes.get(address)
      return all.includes(substitute) ? substitute : address
    })
    return [...new Set(sources)]
  }

  /** Returns whether a usable address has come or gone. */
  #readInterfaces() {
    const cidrs = this.system.interfaces()
    if (cidrs.join() === this.#cidrs) return false
    const before = this.#interfaces
    this.#cidrs = cidrs.join()
    this.#interfaces = cidrs.map(parseInterface).filter(({ scope }) => scope !== 'invalid')
    return JSON.stringify(before) !== JSON.stringify(this.#interfaces)
  }

  #watch() {
    if (this.#readInterfaces()) {
      this.#settledMs = this.clock.now() + SETTLE_MS
      const hasUplink = [...this.#uplinks.values()].some(Boolean)
      if (!hasUplink) this.changed() // any address may be the way out
    }
    if (this.clock.now() < this.#settledMs) this.#survey()
  }

  async #survey() {
    const survey = ++this.#surveys
    this.#surveyedMs = this.clock.now()
    const uplinks = new Map()
    const substitutes = new Map()
    for (const node of this.#nodes) uplinks.set(node, await this.#findSource(node))
    for (const [address, destination] of this.#listChoices()) {
      substitutes.set(address, await this.#findSource(destination))
    }
    if (survey !== this.#surveys) return
    const hasMoved = [...this.#uplinks].some(
      ([node, before]) => uplinks.has(node) && uplinks.get(node) !== before
    )
    this.#uplinks = uplinks
    this.#substitutes = substitutes
    if (hasMoved) this.changed()
  }

  /** @param {string} destination */
  async #findSource(destination) {
    const source = this.bound || (await this.system.sourceTowards(destination))
    return this.#has(source) ? source : ''
  }

  /** Each address that has an alternative, with a destination that shows the system's choice. */
  #listChoices() {
    const isShared = (/** @type {Interface} */ own) =>
      this.#private.some(other => other !== own && isInSubnet(other.address, own))
    const local = this.#private.filter(isShared)
    const ipv6 = this.#public6.length > 1 ? this.#public6 : []
    return [
      ...local.map(own => [own.address, this.#neighbourOf(own)]),
      ...ipv6.map(own => [own.address, ANY_GLOBAL_IPV6])
    ]
  }

  /**
   * The first host of a subnet that is not this machine.
   * @param {Interface} own
   */
  #neighbourOf({ address, bits }) {
    const bytes = parseAddress(address)
    const view = new DataView(bytes.buffer)
    const size = 2 ** (32 - bits)
    const network = view.getUint32(0) - (view.getUint32(0) % size)
    for (let host = 1; host < size - 1; host++) {
      view.setUint32(0, network + host)
      if (!this.#has(formatAddress(bytes))) return formatAddress(bytes)
    }
    return address
  }
}
