/**
 * The Node.js peer in virtual time, with simulated sockets, NATs, clocks and DNS. A node is a core
 * of srpnode.js that introduces like srpnode; tests/browser/recovery.py uses the real one.
 */

import { EventEmitter } from 'node:events'
import { isIpv6, scopeOf } from '../src/wire/address.js'
import { randomBytes, toHex } from '../src/base/bytes.js'
import { Clock } from '../src/base/clock.js'
import { roomOf } from '../src/core/cache.js'
import { Core } from '../src/core/core.js'
import { HAS_SESSIONS, NOT_MEMBER, isLeave } from '../src/core/membership.js'
import { DEFAULTS, Network } from '../src/network.js'
import { Digests, EACH_BUCKET } from '../src/wire/digests.js'
import { INTRO } from '../src/wire/packet.js'
import { describe, isInFilter } from '../src/wire/pathwire.js'
import { keyOf } from '../src/core/peers.js'
import { Encryption } from '../src/wire/crypto.js'
import { UdpLink } from '../src/nodejs/udp.js'
import { seedOf, useRandom } from './seed.js'
import { World } from './world.js'

const START_MS = 1_700_000_000_000
const HEADER_BYTES = 28
const MAPPING_MS = 30_000
const LACKING_MS = 120_000

export class VirtualClock extends Clock {
  yieldIfDue = () => null // work takes no virtual time
  afterInput = callback => callback() // so no datagram waits

  constructor(host) {
    super()
    this.host = host
  }

  now() {
    return this.host.internet.nowMs
  }

  time() {
    return START_MS + this.now() + this.host.skewMs
  }

  after(ms, callback) {
    const { host } = this
    host.internet.after(Math.max(ms, 0.01), () => {
      if (host.wakeMs > this.now()) this.after(host.wakeMs - this.now(), callback)
      else callback()
    })
  }
}

/** A port-restricted or symmetric NAT without hairpinning. */
class Router {
  mappingMs = MAPPING_MS

  constructor(internet, isSymmetric) {
    Object.assign(this, { internet, isSymmetric })
    this.changeAddress()
  }

  changeAddress() {
    this.address = this.internet.allocate()
    this.ports = new Map()
    this.usedMs = new Map()
    this.flows = new Map()
  }

  translate(socket, to) {
    const key = `${socket.port} ${this.isSymmetric && keyOf(to)}`
    const isExpired = this.internet.nowMs - this.usedMs.get(key) >= this.mappingMs
    if (!this.ports.has(key) || isExpired) this.ports.set(key, this.internet.nextPort++)
    this.usedMs.set(key, this.internet.nowMs)
    const from = { address: this.address, port: this.ports.get(key) }
    this.flows.set(`${from.port} ${keyOf(to)}`, { socket, usedMs: this.internet.nowMs })
    return from
  }

  admit(from, to) {
    const flow = this.flows.get(`${to.port} ${keyOf(from)}`)
    return this.internet.nowMs - flow?.usedMs < this.mappingMs ? flow.socket : undefined
  }
}

/** A machine, and the `system` of its UdpLink. */
export class Host {
  sockets = []
  cores = [] // of a node
  bytes = 0 // sent and received
  skewMs = 0
  wakeMs = 0
  maxDatagram = Infinity

  constructor(internet, properties) {
    Object.assign(this, { internet }, properties)
    internet.hosts.push(this)
  }

  async bind(address, port) {
    const socket = Object.assign(new EventEmitter(), {
      host: this,
      isIpv6: isIpv6(address),
      port: port || this.internet.nextPort++,
      address: () => socket,
      close: () => socket.removeAllListeners(),
      send: (datagram, port, address) => this.internet.carry(socket, { address, port }, datagram)
    })
    this.sockets.push(socket)
    return socket
  }

  async lookup(name) {
    return this.internet.dns[name] ?? Promise.reject(new Error('ENOTFOUND'))
  }

  async sourceTowards(address) {
    return (isIpv6(address) ? this.address6 : this.address) ?? ''
  }

  interfaces() {
    return [this.address && `${this.address}/24`, this.address6 && `${this.address6}/64`].filter(
      Boolean
    )
  }

  sleep(ms) {
    this.wakeMs = this.internet.nowMs + ms
  }

  crash() {
    this.sleep(Infinity)
  }
}

export class Internet extends World {
  hosts = []
  dns = {}
  nextPort = 10_000
  allocated = 0
  delayMs = 20
  loss = 0
  isDropped = (_sender, _receiver, _datagram) => false

  constructor(run = 1) {
    super(seedOf(run))
    useRandom(() => this.random())
  }

  allocate() {
    return `198.51.100.${++this.allocated}`
  }

  router(isSymmetric = false) {
    return new Router(this, isSymmetric)
  }

  /** Drops everything between two hosts. */
  part(...hosts) {
    this.isDropped = (sender, receiver) => hosts.includes(sender) && hosts.includes(receiver)
  }

  mend() {
    this.isDropped = () => false
  }

  carry(socket, to, datagram) {
    const { host, port } = socket
    const isLocal = scopeOf(to.address) === 'private'
    let from = { address: socket.isIpv6 ? host.address6 : host.address, port }
    if (!from.address || to.address === host.router?.address) return
    if (host.router && !socket.isIpv6 && !isLocal) from = host.router.translate(socket, to)
    host.bytes += datagram.length + HEADER_BYTES
    this.after(isLocal ? 1 : this.delayMs, () => {
      const target = this.find(from, to, isLocal && host.router)
      if (!target || target.host.wakeMs > this.nowMs || this.random() < this.loss) return
      if (datagram.length > Math.min(host.maxDatagram, target.host.maxDatagram)) return
      if (this.isDropped(host, target.host, datagram)) return
      target.host.bytes += datagram.length + HEADER_BYTES
      target.emit('message', datagram, from)
    })
  }

  find(from, to, lan) {
    for (const { address, address6, router, sockets } of this.hosts) {
      if (router?.address === to.address) return router.admit(from, to)
      if (![address, address6].includes(to.address) || (lan && lan !== router)) continue
      return sockets.find(each => each.port === to.port && each.isIpv6 === isIpv6(to.address))
    }
  }

  /** Runs until a condition holds. Returns the time that took, or Infinity. */
  async until(isDone, limitMs = 120_000) {
    const startMs = this.nowMs
    for (;;) {
      await new Promise(setImmediate)
      if (isDone()) return this.nowMs - startMs
      if (this.nowMs >= startMs + limitMs) return Infinity
      this.run(Math.min(this.agenda.heap[0].ms + 5, startMs + limitMs))
    }
  }

  pass(ms) {
    return this.until(() => false, ms)
  }

  /** A host with the two identities of a node. */
  server(properties) {
    const host = new Host(this, { address: this.allocate(), ...properties })
    host.entries = [3511, 3512].map(port => startNode(host, port))
    return host
  }

  /** A host at home whose peer is in the room. `events` lists what the application was told. */
  async member(options, properties) {
    const address = `192.168.1.${this.hosts.length + 2}`
    const host = new Host(this, { address, router: this.router(), events: [], ...properties })
    const identity = {
      peerId: toHex(randomBytes(32)),
      signingKeys: await Encryption.createKeyPair()
    }
    const all = { ...DEFAULTS, ...identity, clusterId: new Uint8Array(32), ...options }
    const clock = new VirtualClock(host)
    host.net = new Network(
      all,
      () => new UdpLink(all, clock, host),
      host.state,
      clock,
      host.contactMs
    )
    for (const name of ['#ready', '#offline', '#join', '#leave']) {
      host.net.on(name, () => host.events.push(name))
    }
    host.prepare?.(host.net)
    if (host.contactMs) return host // it stands by
    host.room = await host.net.subcluster({ sharedKey: new Uint8Array(32), ...host.joining })
    return host
  }
}

function startNode(host, port) {
  const { address, address6 } = host
  const peerId = toHex(randomBytes(32))
  const clock = new VirtualClock(host)
  const link = Object.assign(new UdpLink({ peerId, port }, clock, host), { natType: 31 })
  link.start()
  const options = { ...DEFAULTS, peerId, clock, link, indexed: [], clusterId: randomBytes(32) }
  const core = new Core(options, { left() {} })
  host.cores.push(core)
  const validate = core.joins.onJoin.bind(core.joins)
  core.joins.onJoin = join => {
    const { clusterId, json, sender, sig, subclusterId } = join
    if (sender?.id !== json.requesterPeerId) return validate(join)
    const tell = (to, about) => {
      const names = { requesterPeerId: about.id, responderPeerId: peerId, natType: about.natType }
      const claim = about.cluster === sender.cluster ? HAS_SESSIONS : NOT_MEMBER
      const room = { clusterId, subclusterId, usr3: Uint8Array.of(claim) }
      core.send(to, { type: INTRO, ...room, ...describe(about, names) })
    }
    sender.cluster = toHex(clusterId)
    sender.natType = json.natType
    sender.rooms = (sender.rooms ?? new Map()).set(toHex(subclusterId), roomOf(join))
    for (const other of core.peers) {
      if (other === sender || !other.natType || isInFilter(sig, other.id)) continue
      if (!other.rooms?.size) continue
      if (sig.length > 1 && other.rooms.has(toHex(subclusterId))) sender.lackedMs = clock.now()
      tell(other, sender)
      tell(sender, other)
    }
  }
  const handle = core.handle.bind(core)
  core.handle = packet => {
    if (isLeave(packet)) packet.sender.rooms?.delete(toHex(packet.subclusterId))
    handle(packet)
  }
  core.agreements.compare = (asker, request) => compareAtNode(core, asker, request)
  return { address, address6, port, peerId }
}

/** As renew_at_node() in srpnode/core/contact/digests.pxd. */
function compareAtNode({ cache, clock, peers }, asker, { challenge, digests }) {
  const ours = new Digests(challenge)
  for (const [id, key] of asker.rooms ?? []) {
    const isMember = peer => peer !== asker && !peer.missed && peer.rooms?.get(id) === key
    const members = [...peers].filter(isMember).map(peer => peer.id)
    ours.addRoom(id, members, cache.rooms.get(key)?.digest)
  }
  if (asker.rooms) ours.addCluster(asker.cluster)
  const same = ours.compare(digests)
  if (clock.now() - asker.lackedMs < LACKING_MS) return same
  EACH_BUCKET.forEach(bucket => ours.omitMembers(bucket))
  return { ...same, members: (same.members | ours.compare(digests).members) >>> 0 }
}
