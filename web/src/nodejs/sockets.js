/** The UDP sockets of a Node.js peer, and a test of the path from its main socket to a node. */

import { isIpv6 } from '../wire/address.js'
import { randomBytes, toHex, toText } from '../base/bytes.js'
import { PING_ID_DIGITS, SIZES, pad } from '../core/mtu.js'
import { PING, PONG, decode, encode } from '../wire/packet.js'

const PINGS_MS = [0, 400, 800]
const ANSWER_MS = 1200

/** @typedef {import('../core/core.js').Endpoint} Endpoint */
/** @typedef {import('./reflection.js').Role} Role */
/** @typedef {import('node:dgram').Socket} Socket */

/** A padded ping that binds no peer ID to its path. */
export class Probe {
  /** @param {number} size  one of SIZES */
  constructor(size) {
    this.pingId = toHex(randomBytes(PING_ID_DIGITS / 2)) + SIZES.indexOf(size).toString(16)
    const json = { requesterPeerId: toHex(randomBytes(32)), pingId: this.pingId }
    this.datagram = pad(encode({ type: PING, json }), size)
  }

  /** @param {Uint8Array} datagram */
  isAnsweredBy(datagram) {
    const packet = decode(datagram)
    return packet?.type === PONG && packet.json.pingId === this.pingId
  }

  /**
   * Only a node at its quota refuses a ping.
   * @param {Uint8Array} datagram
   */
  isRefusedBy(datagram) {
    const packet = decode(datagram)
    return packet?.type === PONG && packet.json.rejected && toText(packet.usr3) === this.pingId
  }
}

/** A main and a probe socket for each address family. */
export class Sockets {
  /** @type {Partial<Record<Role, Socket>>} */
  ipv4 = {}
  /** @type {Partial<Record<Role, Socket>>} */
  ipv6 = {}
  /** @type {(from: Endpoint, datagram: Uint8Array, role: Role) => void} */
  receive = () => {}
  #isClosed = false
  /** @type {Map<Probe, (isAnswered: boolean) => void>} */
  #probes = new Map()

  /**
   * @param {{bind: (address: string, port: number) => Promise<any>}} system
   * @param {import('../base/clock.js').Clock} clock
   */
  constructor(system, clock) {
    this.system = system
    this.clock = clock
  }

  get isOpen() {
    return Boolean(this.ipv4.main || this.ipv6.main)
  }

  /**
   * @param {string[]} addresses  a required one, and perhaps an optional one
   * @param {number} port  of the main sockets; 0: any
   */
  async open([required, optional], port) {
    await this.#openFamily(required, port)
    if (optional) await this.#openFamily(optional, port).catch(() => {}) // IPv6 may be off
  }

  /** @param {string} address */
  familyOf(address) {
    return isIpv6(address) ? this.ipv6 : this.ipv4
  }

  /**
   * @param {Endpoint} to
   * @param {Uint8Array} datagram
   * @param {Role} role
   */
  send({ address, port }, datagram, role) {
    this.familyOf(address)[role]?.send(datagram, port, address)
  }

  /**
   * Whether a node answers a ping of this size from the main socket.
   * @param {Endpoint} node
   * @param {number} size
   * @returns {Promise<boolean>}
   */
  async reaches(node, size) {
    const probe = new Probe(size)
    const ping = () => this.#probes.has(probe) && this.send(node, probe.datagram, 'main')
    const isAnswered = await new Promise(resolve => {
      this.#probes.set(probe, resolve)
      for (const ms of PINGS_MS) this.clock.after(ms, ping)
      this.clock.after(ANSWER_MS, () => resolve(false))
    })
    this.#probes.delete(probe)
    return isAnswered
  }

  close() {
    const sockets = [...Object.values(this.ipv4), ...Object.values(this.ipv6)]
    Object.assign(this, { ipv4: {}, ipv6: {} })
    this.#isClosed = true
    // send() passes its datagram to the kernel in the next tick.
    process.nextTick(() => sockets.forEach(socket => socket.close()))
  }

  /**
   * @param {string} address
   * @param {number} port
   */
  async #openFamily(address, port) {
    for (const role of /** @type {Role[]} */ (['main', 'probe'])) {
      const socket = await this.system.bind(address, role === 'main' ? port : 0)
      this.familyOf(address)[role] = socket
      if (this.#isClosed) return this.close()
      socket.on('message', (datagram, from) => {
        if (!this.#takeAnswer(datagram)) this.receive(from, datagram, role)
      })
    }
  }

  /** @param {Uint8Array} datagram */
  #takeAnswer(datagram) {
    for (const [probe, resolve] of this.#probes) {
      if (!probe.isAnsweredBy(datagram)) continue
      resolve(true)
      return true
    }
    return false
  }
}
