/** Datagrams over UDP sockets of both address families: srpnode.js in Node.js. */

import { createSocket } from 'node:dgram'
import { lookup } from 'node:dns/promises'
import { once } from 'node:events'
import { networkInterfaces } from 'node:os'
import { formatAddress, isIpv6, parseAddress, scopeOf } from '../wire/address.js'
import { concat } from '../base/bytes.js'
import { ANY_GLOBAL_IPV6, Addresses } from './addresses.js'
import { Flows } from './flows.js'
import { Reflection } from './reflection.js'

const RECEIVE_BYTES = 1 << 20
const ANY = ['0.0.0.0', '::']
const LOCAL_MAX = 4 // local addresses that we offer
const NAT64_PREFIX_BYTES = 12
const DISCARD_PORT = 9

/** @typedef {import('../core/core.js').Endpoint} Endpoint */
/** @typedef {import('../core/core.js').Link} Link */
/** @typedef {import('./reflection.js').Role} Role */

/** What the link needs of the operating system. A simulation has its own. */
const SYSTEM = {
  /**
   * @param {string} address
   * @param {number} port
   */
  async bind(address, port) {
    const socket = createSocket({
      type: isIpv6(address) ? 'udp6' : 'udp4',
      ipv6Only: isIpv6(address),
      recvBufferSize: RECEIVE_BYTES
    })
    try {
      // Without `exclusive`, the workers of node:cluster would share one socket.
      await once(socket.bind({ port, address, exclusive: true }), 'listening')
    } catch (error) {
      socket.close()
      throw error
    }
    // An unhandled error would end the process. If the socket stops working, flows.js replaces it.
    return socket.on('error', () => {})
  },

  /**
   * The source address of the route to an address, or "".
   * @param {string} address
   */
  async sourceTowards(address) {
    let socket
    try {
      socket = await this.bind(ANY[Number(isIpv6(address))], 0)
      socket.connect(DISCARD_PORT, address) // sends nothing
      await once(socket, 'connect')
      return socket.address().address
    } catch {
      return ''
    } finally {
      socket?.close()
    }
  },

  /** @param {string} name */
  lookup: async name => (await lookup(name, { all: true })).map(({ address }) => address),

  /** @returns {string[]} the addresses of all interfaces, in CIDR notation */
  interfaces() {
    try {
      return Object.values(networkInterfaces()).flatMap(all =>
        all.flatMap(({ cidr }) => cidr ?? [])
      )
    } catch {
      return [] // a sandbox may forbid netlink
    }
  }
}

/** @implements {Link} */
export class UdpLink {
  address = ''
  port = 0
  natType = 0 // 0: not known yet
  receive = (_from, _datagram) => {}
  opened = () => {}
  changed = () => {}
  failed = _error => {}

  /**
   * @param {import('../network.js').Options & {address?: string, port?: number}} options
   * @param {import('../base/clock.js').Clock} clock
   */
  constructor({ peerId, address = '::', port = 0, localAddresses = true }, clock, system = SYSTEM) {
    this.system = system
    this.bound = address === '::' ? ANY : [address || ANY[0]]
    this.offersLocal = localAddresses
    this.isClosed = false
    this.flows = new Flows(system, clock, this.bound, port)
    this.flows.receive = (from, datagram, role) => this.take(from, datagram, role)
    this.flows.moved = () => this.changed()
    /** @type {Map<string, Promise<string[]>>} */
    this.lookups = new Map() // in progress, by name
    const [first] = this.bound
    this.addresses = new Addresses(system, clock, ANY.includes(first) ? '' : first)
    this.addresses.changed = () => this.onNewUplink()
    this.reflection = new Reflection(peerId, clock, (...what) => this.send(...what))
  }

  start() {
    this.open().catch(error => {
      this.failed(error)
      this.failed = () => {} // the silence of the nodes would hide the cause
    })
  }

  async open() {
    await this.flows.open()
    if (!this.isClosed) this.changed()
  }

  // --- our addresses ---

  /** @param {Endpoint[]} nodes */
  async discover(nodes) {
    this.addresses.follow(nodes.map(({ address }) => address))
    const mapping = await this.findMapping(nodes)
    if (mapping) this.adopt(mapping)
    return mapping !== null
  }

  /** @param {Endpoint[]} nodes */
  findMapping(nodes) {
    return this.reflection.discover(nodes)
  }

  /** @param {Endpoint & {natType: number}} mapping */
  adopt(mapping) {
    if (Object.entries(mapping).every(([key, value]) => this[key] === value)) return
    Object.assign(this, mapping)
    this.opened()
  }

  onNewUplink() {
    if (this.isClosed) return
    this.flows.hurry()
    this.changed()
  }

  /** Our private IPv4 endpoints and one public IPv6 endpoint. */
  candidates() {
    if (!this.offersLocal || scopeOf(this.address) === 'loopback') return []
    this.addresses.refresh()
    const { local, ipv6 } = this.addresses
    return [...local.slice(0, LOCAL_MAX), ...ipv6.slice(0, 1)].flatMap(address => {
      const { main } = this.flows.sockets.familyOf(address)
      return main ? [{ address, port: main.address().port }] : []
    })
  }

  /**
   * Whether an address is a private IPv4 address in the subnet of one of our interfaces.
   * @param {string} address
   */
  isOnLink(address) {
    if (isIpv6(address) || scopeOf(address) !== 'private') return false
    return this.addresses.isOnLink(address)
  }

  // --- names ---

  /** @param {import('../base/parse.js').Bootstrap} entry */
  async resolve({ address, address6 }) {
    const found = parseAddress(address) ? [address] : await this.lookup(address)
    const all = [...found, address6].map(each => parseAddress(String(each))).filter(Boolean)
    const addresses = all.map(formatAddress)
    return addresses.some(isIpv6) ? addresses : [...addresses, ...(await this.translate(addresses))]
  }

  /**
   * Entries of one name share a lookup, because Node.js runs only two lookups at a time.
   * @param {string} name
   */
  lookup(name) {
    if (!this.lookups.has(name)) {
      this.lookups.set(
        name,
        this.system.lookup(name).finally(() => this.lookups.delete(name))
      )
    }
    return this.lookups.get(name)
  }

  /**
   * The NAT64 form of public IPv4 addresses, if only IPv6 has a route (RFC 7050).
   * @param {string[]} addresses
   */
  async translate(addresses) {
    const wanted = addresses.filter(address => scopeOf(address) === 'public')
    if (!wanted.length || (await this.system.sourceTowards(wanted[0]))) return []
    if (!(await this.system.sourceTowards(ANY_GLOBAL_IPV6))) return []
    const synthetic = (await this.lookup('ipv4only.arpa').catch(() => [])).find(isIpv6)
    const prefix = synthetic && parseAddress(synthetic)?.subarray(0, NAT64_PREFIX_BYTES)
    return prefix ? wanted.map(address => formatAddress(concat(prefix, parseAddress(address)))) : []
  }

  // --- datagrams ---

  isDirect(_endpoint) {
    return true
  }

  /**
   * @param {Endpoint} to
   * @param {Uint8Array} datagram
   * @param {Role} [role]
   */
  send(to, datagram, role = 'main') {
    this.flows.send(to, datagram, role)
  }

  /**
   * @param {Endpoint} from
   * @param {Uint8Array} datagram
   * @param {Role} role  of the socket that received it
   */
  take({ address, port }, datagram, role) {
    if (this.reflection.take(datagram, role) || role === 'probe') return
    if (isIpv6(address) && /[%.]/.test(address)) return // link-local, or embeds IPv4
    // slice() of a Buffer is no copy, and a view would keep a larger buffer in memory.
    const isWhole = datagram.length === datagram.buffer.byteLength
    const bytes = isWhole ? new Uint8Array(datagram.buffer) : new Uint8Array(datagram)
    this.receive({ address, port }, bytes)
  }

  /**
   * @param {Endpoint[]} silent
   * @param {boolean} isOnline
   */
  watch(silent, isOnline) {
    this.flows.watch(silent, isOnline)
  }

  close() {
    this.isClosed = true
    this.flows.close()
  }
}
