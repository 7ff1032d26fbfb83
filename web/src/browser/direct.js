/**
 * Channels from page to page, without a server. What is sent to the other's endpoint takes the
 * channel, and while a channel is in doubt also the gateway.
 *
 * The first pages that we meet exchange offer and answer in streams. The mesh decides whom we call
 * further on: its messages travel along the channels, so it needs no server.
 */

import { isIpv6 } from '../wire/address.js'
import { Call, OPEN_MS } from './call.js'
import { BoundedMap, Bucket } from '../base/limits.js'
import { LINKS_MAX } from './links.js'
import { FIRST_CALLS, Mesh } from './mesh.js'
import { keyOf } from '../core/peers.js'
import { Records } from './record.js'
import { openOwn, sealFor } from '../wire/seal.js'
import { decodeShort } from '../wire/session.js'
import { lengthen } from './signal.js'
import { fromHex } from '../base/bytes.js'

const SIGNAL = 'srpnode.js signal'
const MESH = 'srpnode.js mesh'
const UNRELIABLE = { reliable: false } // signals have their own retries
const REPEAT_MS = 700
const OFFERS = 4
const CALLS_MAX = 48
const CALLS_PER_MINUTE = 60
const REDIAL_MS = 3000 // between two dials of blocked pages
const UNUSABLE_MS = 12_000 // after which a new connection is more promising
const UNANSWERED_MS = 12_000 // the least pause after an ignored offer, in which the mesh can dial
const REDIAL_MAX_MS = 300_000
const RENEW_MS = 600_000

/** @typedef {import('../subcluster.js').Peer} Peer */
/** @typedef {import('./record.js').SignedRecord} SignedRecord */

/** Makes and keeps the direct channels of a page. */
export class Direct {
  /**
   * @param {import('../network.js').Network} network
   * @param {string[]} stun  servers that tell us our public endpoint, besides the gateways
   */
  constructor(network, stun) {
    this.network = network
    this.link = /** @type {import('./gateway.js').GatewayLink} */ (network.link)
    const gateways = this.link.gateways.flatMap(({ address, address6, port }) =>
      [address, address6]
        .filter(Boolean)
        .map(host => `stun:${isIpv6(host) ? `[${host}]` : host}:${port}`)
    )
    this.configuration = { iceServers: [{ urls: [...stun, ...gateways] }] }
    this.allowance = new Bucket(CALLS_PER_MINUTE / 60, CALLS_PER_MINUTE)
    this.answers = new Bucket(CALLS_PER_MINUTE / 60, CALLS_PER_MINUTE)
    /** @type {Map<string, Call>} */
    this.calls = new Map() // by peerId
    /** @type {Map<string, {mesh: Mesh, records: Records}>} */
    this.meshes = new Map() // by subcluster
    /** @type {Map<string, {sinceMs: number, dueMs: number, earliestMs: number, wasOpen: boolean}>} */
    this.blocked = new BoundedMap(CALLS_MAX) // pages to dial again, by peerId
    network.clock.every(REDIAL_MS, () => {
      this.review()
      this.redial()
    })
    network.clock.every(RENEW_MS, () => this.renewRecords())
    network.on('#ready', () => {
      this.renewRecords()
      for (const page of this.blocked.values()) page.dueMs = 0
    })
    network.on('#join', peer => this.meet(peer))
    network.on('#leave', peer => this.end(this.calls.get(peer.peerId)))
  }

  /** @param {Peer} peer */
  meet(peer) {
    this.joinMesh(peer.subcluster)
    const failed = () => this.network.core.count('dial_failed')
    const listen = (event, take) =>
      peer.on(event, message => {
        if (!message.verified) return
        take(message.json())
        this.notePage(peer.peerId)
      })
    listen(SIGNAL, signal => this.take(peer, signal).catch(failed))
    listen(MESH, message => this.takeMesh(peer.peerId, message))
    this.meshes.get(peer.subcluster.id).mesh.meet(peer.peerId)
  }

  // --- channels ---

  /**
   * @param {string} id  peerId
   * @param {import('../core/core.js').Endpoint} endpoint
   * @param {boolean} [isAnswer]  another page calls: anybody can invent such pages
   * @returns {Call | null} null: there are too many, or the endpoint is that of another peer
   */
  open(id, endpoint, isAnswer = false) {
    const holder = this.network.core.peers.at(endpoint)
    if (this.network.isClosed || (holder && holder.id !== id)) return null
    const most = isAnswer ? CALLS_MAX - FIRST_CALLS : CALLS_MAX
    if (this.calls.size >= most && !this.calls.has(id)) return null
    if (!(isAnswer ? this.answers : this.allowance).take(performance.now())) return null
    this.end(this.calls.get(id))
    let call
    try {
      call = new Call(id, endpoint, this.configuration)
    } catch {
      // Browsers limit the number of connections. The mesh dials again later.
      this.network.core.count('dial_failed')
      return null
    }
    this.calls.set(id, call)
    call.opened = () => this.use(call)
    call.ended = () => this.end(call)
    const origin = { clusterId: this.network.clusterId, usr4: fromHex(id) }
    call.received = data => {
      if (typeof data === 'string') return this.takeMesh(id, JSON.parse(data))
      const frame = decodeShort(new Uint8Array(data))
      if (frame) this.network.route(/** @type {any} */ ({ ...frame, ...origin }))
      else this.link.receive(call.endpoint, new Uint8Array(data))
    }
    call.changed = () => this.network.core.paths.update(id)
    return call
  }

  /** @param {Call} call */
  use(call) {
    this.link.routes.set(keyOf(call.endpoint), call)
    this.blocked.delete(call.id)
    this.follow(call.id)
    call.changed()
    // The other side counts on the channel when it hears from us there.
    for (const id of this.network.subclusters.keys()) {
      this.network.core.contacts.greet(call.endpoint, id)
      this.meshes.get(id)?.mesh.tell(call.id, false)
    }
  }

  /** @param {Call | undefined} call */
  end(call) {
    if (!call || this.calls.get(call.id) !== call) return
    const isSilent = call.channel && this.network.core.peers.byId.get(call.id)?.timeouts > 1
    this.calls.delete(call.id)
    for (const [key, route] of this.link.routes) if (route === call) this.link.routes.delete(key)
    if (call.channel) for (const { mesh } of this.meshes.values()) mesh.remove(call.id)
    // The other page may give up a channel that looks fine from here.
    const isWanted = call.channel ? this.isSmall : this.blocked.has(call.id)
    if (call.isBlocked || call.relayedMs || isSilent || isWanted) this.noteBlocked(call)
    call.changed()
    call.close()
  }

  /**
   * Keeps the channel to a page that has moved to another gateway.
   * @param {string} id
   */
  follow(id) {
    const call = this.calls.get(id)
    const route = this.network.core.paths.routes.get(id)
    const peer = route?.direct ?? (route?.introducer?.isIndexed && route.introducedAt)
    if (!call?.channel || !peer || keyOf(peer) === keyOf(call.endpoint)) return
    this.link.routes.delete(keyOf(call.endpoint))
    call.endpoint = endpointOf(peer)
    call.isProven = false // a pong through the new gateway says nothing about the channel
    this.link.routes.set(keyOf(peer), call)
  }

  /** Whether there are so few members that no mesh closes a channel for lack of capacity. */
  get isSmall() {
    return this.network.core.paths.routes.size <= LINKS_MAX
  }

  /**
   * Plans a dial to a member that turns out to be a page, although its answer was lost or late.
   * @param {string} id
   */
  notePage(id) {
    if (this.calls.has(id) || this.blocked.has(id) || !this.isSmall) return
    this.noteBlocked({ id, channel: null, isWaiting: false })
  }

  /**
   * Plans the next dial after a tenth of the outage so far. The lower peer ID dials.
   * @param {Pick<Call, 'id' | 'channel' | 'isWaiting'>} call
   */
  noteBlocked({ id, channel, isWaiting }) {
    if (id < this.network.peerId) return
    const now = this.network.clock.now()
    const { sinceMs = now, wasOpen = channel !== null } = this.blocked.get(id) ?? {}
    const dueMs = now + Math.min((now - sinceMs) / 10, REDIAL_MAX_MS)
    const earliestMs = isWaiting ? now + UNANSWERED_MS : now
    this.blocked.set(id, { sinceMs, dueMs, earliestMs, wasOpen })
  }

  /** Ends the channels that fail their path probes, whatever ICE says about them. */
  review() {
    for (const call of [...this.calls.values()].filter(({ channel }) => channel)) {
      const isRelayed = this.network.core.paths.routes.get(call.id)?.kind === 'relay'
      this.follow(call.id)
      call.relayedMs = isRelayed ? call.relayedMs + REDIAL_MS : 0
      if (call.relayedMs >= UNUSABLE_MS) this.end(call)
    }
  }

  /** Dials one blocked page. A channel that worked and is needed now has no backoff. */
  redial() {
    const { clock, core, online, subclusters } = this.network
    if (!online) return // only the mesh can carry an offer now
    for (const [id, page] of this.blocked) {
      const peer = [...subclusters.values()].map(({ peers }) => peers.get(id)).find(Boolean)
      const route = core.paths.routes.get(id)
      if (!peer || !route || this.calls.has(id) || clock.now() < page.earliestMs) continue
      if (clock.now() < page.dueMs && !(page.wasOpen && core.paths.isInUse(route))) continue
      this.blocked.delete(id)
      this.blocked.set(id, page) // the others go first next time
      this.call(peer).catch(() => core.count('dial_failed'))
      return
    }
  }

  close() {
    for (const { mesh } of this.meshes.values()) mesh.close()
    for (const call of [...this.calls.values()]) this.end(call)
  }

  // --- offer and answer in streams ---

  /** @param {Peer} peer */
  async call(peer) {
    const call = this.calls.has(peer.peerId) ? null : this.open(peer.peerId, peer.place)
    if (!call) return
    const signal = await call.offer()
    for (let i = 0; i < OFFERS && call.isWaiting; i++) {
      await peer.emit(SIGNAL, signal, UNRELIABLE).catch(() => {})
      await new Promise(resolve => setTimeout(resolve, REPEAT_MS))
    }
    if (call.isWaiting) this.end(call) // it is no page
  }

  /**
   * Takes an offer or an answer.
   * @param {Peer} peer
   * @param {any} signal
   */
  async take(peer, signal) {
    const known = this.calls.get(peer.peerId)
    if (signal.type === 'offer' && known?.offered === signal.ufrag) {
      if (known.signal) await peer.emit(SIGNAL, known.signal, UNRELIABLE) // the answer was lost
      return
    }
    const description = this.read(signal)
    if (description?.type === 'answer') {
      await known?.accept(description)
    } else if (description && !known?.isConnected && peer.peerId < this.network.peerId) {
      const call = this.open(peer.peerId, peer.place, true)
      if (call) await peer.emit(SIGNAL, await call.answer(description, signal.ufrag), UNRELIABLE)
    }
  }

  /** @param {any} signal */
  read(signal) {
    return lengthen(signal, endpoint => this.network.core.punch.allowEndpoint(endpoint, true))
  }

  // --- the mesh ---

  /** @param {import('../subcluster.js').Subcluster} subcluster */
  joinMesh(subcluster) {
    if (this.meshes.has(subcluster.id)) return
    const records = new Records(subcluster)
    const mesh = new Mesh(records.own(), this.host(subcluster, records))
    this.meshes.set(subcluster.id, { mesh, records })
  }

  renewRecords() {
    for (const { mesh, records } of this.meshes.values()) mesh.record = records.own()
  }

  /**
   * @param {import('../subcluster.js').Subcluster} subcluster
   * @param {Records} records
   * @returns {import('./mesh.js').Host}
   */
  host(subcluster, records) {
    const { clock, core, signingKeys } = this.network
    const sealed = (record, signal) => sealFor(JSON.stringify(signal), fromHex(record.key))
    const opened = text => this.read(JSON.parse(openOwn(text, signingKeys)))
    const attempt = work => work().catch(() => core.count('drop_signal')) // others may lie
    return {
      now: () => clock.now(),
      random: Math.random,
      after: (ms, work) => clock.after(ms, work),
      accepts: record => records.accepts(record),
      dial: id => this.call(subcluster.peers.get(id)).catch(() => core.count('dial_failed')),
      connections: () => this.calls.size,
      reaches: id => {
        const route = subcluster.peers.has(id) && core.paths.routes.get(id)
        if (!route || !this.link.channel) return false
        return route.direct ? !route.direct.missed : route.answersProbes && !route.misses
      },
      send: (id, message) => {
        const text = JSON.stringify({ ...message, subcluster: subcluster.id })
        if (this.calls.get(id)?.say(text)) return
        subcluster.peers
          .get(id)
          ?.emit(MESH, text, UNRELIABLE)
          .catch(() => {})
      },
      offer: (record, use) => {
        const known = this.calls.get(record.id)
        // There is a channel, but its first message came before the other side had a mesh.
        if (known?.channel) this.meshes.get(subcluster.id).mesh.tell(record.id, true)
        const call = known ? null : this.open(record.id, endpointOf(record))
        if (!call) return use(null)
        attempt(async () => sealed(record, await call.offer())).then(use)
      },
      answer: (record, offer, use) => {
        // Any member can make an offer in its name: that ends no channel.
        if (this.calls.get(record.id)?.channel) return
        const call = this.open(record.id, endpointOf(record), true)
        if (call) attempt(async () => sealed(record, await call.answer(opened(offer)))).then(use)
      },
      open: (record, answer, use) => {
        const call = this.calls.get(record.id)
        if (!call) return use(false)
        attempt(async () => call.accept(opened(answer)))
        clock.after(OPEN_MS, () => {
          if (!call.channel) this.end(call)
        })
        call.settled.then(use)
      },
      close: id => {
        const isUsed = [...this.meshes.values()].some(({ mesh }) => mesh.links.has(id))
        if (!isUsed) this.end(this.calls.get(id))
      }
    }
  }

  /**
   * @param {string} id  who sends it
   * @param {any} message
   */
  takeMesh(id, message) {
    const { mesh, records } = this.meshes.get(message.subcluster) ?? {}
    if (!mesh) return
    const { type, record } = message
    const isOpen = this.calls.get(id)?.channel
    if (type === 'near' && isOpen && record?.id === id && records.accepts(record)) mesh.add(record)
    mesh.receive(id, message)
  }
}

/** @param {any} record */
const endpointOf = ({ address, port }) => ({ address, port })
