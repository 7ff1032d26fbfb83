// What we know of each identity of the servers.

import { randomBytes } from 'socket:crypto'
import { warnOnce } from '../base/base.js'
import { DISCOVERY_ENTRIES } from './servers.js'
import { Verdict, showsQuota } from './verdict.js'

const DEFAULT_PORTS = [3511, 3512]
const UNRESTRICTED = 31 // the NAT type of a server
const CHALLENGE_BYTES = 6
const IPV4 = /^\d+\.\d+\.\d+\.\d+$/

/**
 * @param {unknown} nodes as for `connect()`
 * @returns {Entry[]}
 */
export function readEntries(nodes) {
  const listPorts = address => DEFAULT_PORTS.map(port => ({ address, port }))
  const listed = [nodes].flat().flatMap(node => (typeof node === 'string' ? listPorts(node) : node))
  if (listed.length < DISCOVERY_ENTRIES) {
    throw new TypeError(
      "connect() needs a server's name, or two entries or more: pass all of `srpnode info --json`"
    )
  }
  const entries = listed.map(node => new Entry(node))
  const labels = new Set()
  for (const { address, host, port } of entries) {
    const label = `${address ?? host}:${port}`
    const isValid = /^[^\s:/]+$/.test(address ?? host ?? '') && Number.isInteger(port) && port > 0
    if (!isValid) warnOnce(`the entry ${label} needs a name or an IPv4 address, and a port number.`)
    else if (labels.has(label)) warnOnce(`the entry ${label} is listed twice, but counts once.`)
    labels.add(label)
  }
  return entries
}

/** @returns {string} */
export function makeChallenge() {
  return randomBytes(CHALLENGE_BYTES).toString('hex')
}

/**
 * One identity of a server, as an item of `core.peers`. Only a pong that echoes our random
 * challenge changes its peer ID or its address. Private fields stay out of the saved state.
 */
export class Entry {
  #shipped
  #address
  #formerAddress
  #resolvedAddress
  #challenge = makeChallenge()
  #verdict = new Verdict()

  /** @param {any} node */
  constructor(node) {
    const given = typeof node?.address === 'string' ? node.address : undefined
    const address = IPV4.test(given) ? given : undefined
    this.#shipped = { address, peerId: node?.peerId }
    this.#address = address

    // An entry without `clusters` causes a TypeError.
    Object.assign(this, { indexed: true }, node, { clusters: {} })
    this.skipUntilHeard()
    this.peerId = node?.peerId ?? ''
    this.port = node?.port
    /** @type {string | undefined} the server's name in the DNS */
    this.host = given && !address ? given : node?.host
    /** @type {string} undefined until a server has responded at the entry's name */
    this.address = address
    const natType = node?.natType || UNRESTRICTED
    const fixed = { port: this.port, natType, proxy: undefined, socket: undefined }
    for (const [key, value] of Object.entries(fixed)) {
      Object.defineProperty(this, key, { get: () => value, set() {} })
    }
    Object.defineProperty(this, 'address', { get: () => this.#address, set() {} })
    if (!this.peerId) this.#verdict.doubt()
  }

  get verdict() {
    return this.#verdict
  }

  /** @returns {string | undefined} */
  get shippedAddress() {
    return this.#shipped.address
  }

  /** @param {string | undefined} address what the resolver has last answered */
  set resolvedAddress(address) {
    this.#resolvedAddress = address
  }

  get resolvedAddress() {
    return this.#resolvedAddress
  }

  /** The other addresses at which the server may be. */
  get candidates() {
    const addresses = new Set([this.#shipped.address, this.#resolvedAddress])
    return [...addresses].filter(address => address && address !== this.#address)
  }

  /** @param {string} peerId */
  isAsShipped(peerId) {
    return peerId === this.#shipped.peerId && this.#address === this.#shipped.address
  }

  /** @param {Endpoint} endpoint */
  hasBeenAt({ address, port }) {
    return port === this.port && [this.#address, this.#formerAddress].includes(address)
  }

  /** @param {Decoded} pong */
  isEchoedIn(pong) {
    const echo = showsQuota(pong) ? String(pong.usr3) : pong.message.reflectionId
    return echo === this.#challenge
  }

  /**
   * A server that has not admitted us responds to a ping by asking for the token. One that has used
   * up its quota responds only to a ping with a `pingId`.
   * @param {Core} core
   * @param {string} [address]
   */
  ping(core, address = this.#address) {
    const message = { reflectionId: this.#challenge, pingId: this.#challenge }
    if (address) core.ping({ ...this, address }, false, { message })
  }

  /**
   * The peer neither probes such an entry nor sends it joins and events, and we count it as silent.
   * That suits an entry that has never responded, seems dead, or has used up its quota.
   */
  skipUntilHeard() {
    this.lastUpdate = 0
  }

  /** @param {string} address */
  moveTo(address) {
    this.#formerAddress = this.#address
    this.#address = address
    this.lastUpdate = Date.now()
    this.#verdict.reset()
  }

  /** @param {Decoded} pong */
  readPong(pong) {
    const isEchoed = this.isEchoedIn(pong)
    // A server that is installed again has new IDs. The peer would not use it as a relay.
    if (isEchoed) this.peerId = pong.message.responderPeerId
    if (pong.message.responderPeerId !== this.peerId) this.#verdict.doubt()
    this.#verdict.readPong(pong, isEchoed)
    if (isEchoed && showsQuota(pong)) this.skipUntilHeard() // it responds to nothing else
  }
}
