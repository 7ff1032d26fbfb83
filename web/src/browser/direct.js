/**
 * Channels from page to page, without a server. What is sent to the other's endpoint takes the
 * channel, and while a channel is in doubt also the gateway.
 *
 * The mesh of each room decides whom to dial and when. This file carries out its dials, with offer
 * and answer through a server or through the mesh, and reports how each connection ends.
 */

import { formatEndpoint } from '../wire/address.js'
import { Call, OPEN_MS } from './call.js'
import { Bucket } from '../base/limits.js'
import { ANSWER_MS, FIRST_CALLS, Mesh } from './mesh.js'
import { keyOf } from '../core/peers.js'
import { Records } from './record.js'
import { openOwn, sealFor } from '../wire/crypto.js'
import { decodeShort } from '../wire/session.js'
import { lengthen } from './signal.js'
import { PAGE_STREAMS } from './streams.js'
import { fromHex } from '../base/bytes.js'

const SIGNAL = 'srpnode.js signal'
const MESH = 'srpnode.js mesh'
const UNRELIABLE = { reliable: false } // signals have their own retries
const REPEAT_MS = 700
const OFFERS = 4
const CALLS_MAX = 48
const CALLS_PER_MINUTE = 60
const REVIEW_MS = 3000
const UNUSABLE_MS = 12_000 // after which a new connection is more promising
const RENEW_MS = 600_000

/** @typedef {import('../subcluster.js').Peer} Peer */
/** @typedef {import('./record.js').SignedRecord} SignedRecord */

/** Makes and keeps the direct channels of a page. */
export class Direct {
  /**
   * @param {import('../core/core.js').Core} core
   * @param {object} page
   * @param {Uint8Array} page.clusterId
   * @param {import('../wire/crypto.js').KeyPair} page.signingKeys
   * @param {string[]} page.stun
   * @param {() => boolean} page.isOnline
   * @param {() => boolean} page.isClosing
   * @param {(frame: import('../core/core.js').Received) => void} page.onFrame  of a session
   */
  constructor(core, { stun, ...page }) {
    this.core = core
    this.clock = core.clock
    this.page = page
    this.link = /** @type {import('./gateway.js').GatewayLink} */ (core.link)
    this.stun = stun
    this.allowance = new Bucket(CALLS_PER_MINUTE / 60, CALLS_PER_MINUTE)
    this.answers = new Bucket(CALLS_PER_MINUTE / 60, CALLS_PER_MINUTE)
    /** @type {Map<string, Call>} */
    this.calls = new Map() // by peerId
    /** @type {Map<string, {mesh: Mesh, records: Records, subcluster: Peer['subcluster']}>} */
    this.meshes = new Map() // by subcluster
    this.clock.every(REVIEW_MS, () => this.review())
    this.clock.every(RENEW_MS, () => this.renewRecords())
  }

  get configuration() {
    const gateways = this.link.gateways.flatMap(({ address, address6, port }) =>
      [address, address6].filter(Boolean).map(host => `stun:${formatEndpoint(host, port)}`)
    )
    const urls = [...this.stun, ...gateways]
    return { iceServers: urls.length ? [{ urls }] : [] }
  }

  /** A server responds again, and our endpoint may be a new one. */
  resume() {
    this.renewRecords()
    for (const { mesh } of this.meshes.values()) mesh.onOnline()
  }

  /** @param {Peer} peer */
  meet(peer) {
    this.joinMesh(peer.subcluster)
    if (peer.reliable && !(peer.capabilities & PAGE_STREAMS)) return // its session says it is no page
    const { mesh } = this.meshes.get(peer.subcluster.id)
    const failed = () => this.core.count('dial_failed')
    const listen = (event, take) =>
      peer.on(event, message => {
        if (!message.verified) return
        take(message.json())
        mesh.notePage(peer.peerId)
      })
    listen(SIGNAL, signal => this.take(peer, signal).catch(failed))
    listen(MESH, message => this.takeMesh(peer.peerId, message))
    mesh.meet(peer.peerId)
  }

  // --- channels ---

  /**
   * @param {string} id  peerId
   * @param {import('../core/core.js').Endpoint} endpoint
   * @param {boolean} [isAnswer]  another page calls: anybody can invent such pages
   * @returns {Call | null} null: there are too many, or the endpoint is that of another peer
   */
  open(id, endpoint, isAnswer = false) {
    const holder = this.core.peers.at(endpoint)
    if (this.page.isClosing() || (holder && holder.id !== id)) return null
    const most = isAnswer ? CALLS_MAX - FIRST_CALLS : CALLS_MAX
    if (this.calls.size >= most && !this.calls.has(id)) return null
    if (!(isAnswer ? this.answers : this.allowance).take(this.clock.now())) return null
    this.hangUp(id)
    let call
    try {
      call = new Call(id, endpoint, this.configuration, this.clock)
    } catch {
      // Browsers limit the number of connections. The mesh dials again later.
      this.core.count('dial_failed')
      return null
    }
    this.calls.set(id, call)
    call.opened = () => this.use(call)
    call.ended = () => this.end(call)
    const origin = { clusterId: this.page.clusterId, usr4: fromHex(id) }
    call.received = data => {
      if (typeof data === 'string') return this.takeMesh(id, JSON.parse(data))
      const frame = decodeShort(new Uint8Array(data))
      if (frame) this.page.onFrame(/** @type {any} */ ({ ...frame, ...origin }))
      else this.link.receive(call.endpoint, new Uint8Array(data))
    }
    call.changed = () => this.core.paths.update(id)
    return call
  }

  /** @param {Call} call */
  use(call) {
    this.link.routes.set(keyOf(call.endpoint), call)
    this.follow(call.id)
    call.changed()
    // The other side counts on the channel when it hears from us there.
    for (const [id, { mesh, subcluster }] of this.meshes) {
      if (subcluster.isClosed) continue
      this.core.contacts.greet(call.endpoint, id)
      mesh.onOpened(call.id)
    }
  }

  /** @param {string} id */
  hangUp(id) {
    this.end(this.calls.get(id))
  }

  /** @param {Call | undefined} call */
  end(call) {
    if (!call || this.calls.get(call.id) !== call) return
    const isSilent = call.channel && this.core.peers.byId.get(call.id)?.timeouts > 1
    this.calls.delete(call.id)
    for (const [key, route] of this.link.routes) if (route === call) this.link.routes.delete(key)
    const outcome = {
      wasOpen: call.channel !== null,
      isBlocked: call.isBlocked || call.relayedMs > 0 || isSilent,
      isUnanswered: call.isWaiting
    }
    for (const { mesh } of this.meshes.values()) mesh.onEnded(call.id, outcome)
    call.changed()
    call.close()
  }

  /**
   * Keeps the channel to a page that has moved to another gateway.
   * @param {string} id
   */
  follow(id) {
    const call = this.calls.get(id)
    const route = this.core.paths.routes.get(id)
    const peer = route?.direct ?? (route?.introducer?.isIndexed && route.introducedAt)
    if (!call?.channel || !peer || keyOf(peer) === keyOf(call.endpoint)) return
    this.link.routes.delete(keyOf(call.endpoint))
    call.endpoint = endpointOf(peer)
    call.isProven = false // a pong through the new gateway says nothing about the channel
    this.link.routes.set(keyOf(peer), call)
  }

  /** Ends the channels that fail their path probes, whatever ICE says about them. */
  review() {
    for (const call of [...this.calls.values()].filter(({ channel }) => channel)) {
      const isRelayed = this.core.paths.routes.get(call.id)?.kind === 'relay'
      this.follow(call.id)
      call.relayedMs = isRelayed ? call.relayedMs + REVIEW_MS : 0
      if (call.relayedMs >= UNUSABLE_MS) this.end(call)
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
      await new Promise(resolve => this.clock.after(REPEAT_MS, () => resolve(null)))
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
    } else if (description && !known?.isConnected && peer.peerId < this.core.id) {
      const call = this.open(peer.peerId, peer.place, true)
      if (call) await peer.emit(SIGNAL, await call.answer(description, signal.ufrag), UNRELIABLE)
    }
  }

  /** @param {any} signal */
  read(signal) {
    return lengthen(signal, endpoint => this.core.punch.allowEndpoint(endpoint, true))
  }

  // --- the mesh ---

  /** @param {import('../subcluster.js').Subcluster} subcluster */
  joinMesh(subcluster) {
    const known = this.meshes.get(subcluster.id)
    if (known?.subcluster === subcluster) return
    known?.mesh.close() // the room was left and joined again
    const records = new Records(this.core, this.page.signingKeys, subcluster)
    const mesh = new Mesh(records.own(), this.host(subcluster, records))
    this.meshes.set(subcluster.id, { mesh, records, subcluster })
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
    const { clock, core } = this
    return {
      now: () => clock.now(),
      random: Math.random,
      after: (ms, work) => clock.after(ms, work),
      accepts: record => records.accepts(record),
      dial: id => this.call(subcluster.peers.get(id)).catch(() => core.count('dial_failed')),
      mayDial: id => this.page.isOnline() && subcluster.peers.has(id),
      connections: () => this.calls.size,
      hasConnection: id => this.calls.has(id),
      members: () => core.paths.routes.size,
      isInUse: id => core.paths.routes.has(id) && core.paths.isInUse(core.paths.routes.get(id)),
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
      ...this.signalling(subcluster.id),
      close: id => {
        const isUsed = [...this.meshes.values()].some(({ mesh }) => mesh.links.has(id))
        if (!isUsed) this.hangUp(id)
      }
    }
  }

  /**
   * Offer and answer for a mesh. They are sealed, because other pages carry them.
   * @param {string} subclusterId
   * @returns {Pick<import('./mesh.js').Host, 'offer' | 'answer' | 'open'>}
   */
  signalling(subclusterId) {
    const { clock, core } = this
    const sealed = (record, signal) => sealFor(JSON.stringify(signal), fromHex(record.key))
    const opened = text => this.read(JSON.parse(openOwn(text, this.page.signingKeys)))
    const attempt = work => work().catch(() => core.count('drop_signal')) // others may lie
    return {
      offer: async (record, use) => {
        const known = this.calls.get(record.id)
        // There is a channel, but its first message came before the other side had a mesh.
        if (known?.channel) this.meshes.get(subclusterId).mesh.tell(record.id, true)
        const call = known ? null : this.open(record.id, endpointOf(record))
        if (!call) return use(null)
        const offer = attempt(async () => sealed(record, await call.offer()))
        // Browsers never settle the pending operations of a connection that closes.
        use(await Promise.race([offer, call.settled]))
        clock.after(ANSWER_MS, () => call.isWaiting && this.end(call))
      },
      answer: (record, offer, use) => {
        const known = this.calls.get(record.id)
        // Any member can make an offer in its name: that ends no channel.
        if (known?.channel) return
        // When two offers cross, both pages keep that of the lower peer ID.
        if (core.id < record.id && clock.now() - known?.dialledMs < ANSWER_MS) return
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
