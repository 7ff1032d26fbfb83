/**
 * A Yjs provider with the interface of y-webrtc's.
 *
 * Live updates and awareness go directly to the members that are present. Updates are also
 * published in batches, so that nodes retain the document when everybody has left. Published events
 * expire, so members regularly publish whatever the recent ones do not cover.
 */

import { ClosedError, Encryption, network } from 'srpnode'
import * as presence from 'y-protocols/awareness'
import * as Y from 'yjs'

const STATE = 'yjs state' // a state vector, answered by DIFFERENCE
const DIFFERENCE = 'yjs difference'
const UPDATE = 'yjs update'
const AWARENESS = 'yjs awareness'
const BATCH = 'yjs batch'

const BATCH_MS = 5000
const BATCH_BYTES_MAX = 16_000 // more is probably a stored document, which nodes may have already
const RENEW_MS = 600_000
const FRESH_MS = 3 * 3_600_000 // half of the retention

/** @typedef {import('srpnode').Peer} Peer */

/**
 * @typedef {object} OwnOptions
 * @property {string} [password]  part of the room key, along with the room name
 * @property {presence.Awareness} [awareness]
 * @property {import('srpnode').Network} [network]  a running peer to use instead of a new one
 */

/** @typedef {OwnOptions & Partial<import('srpnode').Options>} ProviderOptions */

/**
 * @typedef {object} ProviderEvents
 * @property {{connected: boolean}} status
 * @property {{synced: boolean}} synced
 * @property {{added: string[], removed: string[], peers: string[]}} peers
 * @property {Error} error
 */

export class SrpProvider {
  /**
   * @param {string} roomName
   * @param {Y.Doc} doc
   * @param {ProviderOptions} options  the rest goes to network()
   */
  constructor(roomName, doc, options) {
    this.roomName = roomName
    this.doc = doc
    this.options = options ?? {}
    this.awareness = this.options.awareness ?? new presence.Awareness(doc)
    this.connected = false
    this.synced = false
    /** @type {{name: string, callback: (value: any) => unknown, isOnce: boolean}[]} */
    this.listeners = []
    /** @type {Binding | null} */
    this.binding = null
    /** @type {Promise<unknown>} */
    this.changing = Promise.resolve()
    this.destroy = this.destroy.bind(this)
    doc.on('destroy', this.destroy)
    this.connect()
  }

  /** The subcluster, once connect() has finished. */
  get room() {
    return this.binding?.room ?? null
  }

  /** Joins the room. The constructor calls it. */
  connect() {
    return this.inTurn(async () => {
      if (this.binding) return
      const { password = '', network: given, awareness, ...options } = this.options
      const clusterId = await Encryption.createClusterId('srpnode yjs')
      const sharedKey = await Encryption.createSharedKey(JSON.stringify([this.roomName, password]))
      const net = given ?? (await network({ clusterId, peers: [], ...options }))
      this.binding = new Binding(this, await net.subcluster({ sharedKey, replay: true }))
    })
  }

  /** Publishes the remaining changes and leaves the room. */
  disconnect() {
    return this.inTurn(async () => {
      const { binding, room } = this
      if (!binding) return
      this.binding = null
      await binding.end()
      if (this.options.network) room.leave()
      else await room.network.close()
    })
  }

  async destroy() {
    this.doc.off('destroy', this.destroy)
    await this.disconnect()
    if (!this.options.awareness) this.awareness.destroy()
    this.listeners = []
  }

  /**
   * Publishes the remaining changes, and waits until another peer has them.
   * @param {number | string} [timeoutMs]
   */
  async flush(timeoutMs) {
    await this.changing
    const { binding } = this
    if (!binding) throw new ClosedError('the provider is disconnected: call connect() first')
    await binding.publishMissing()
    await binding.room.flush(timeoutMs)
  }

  /** @param {() => Promise<void>} work */
  inTurn(work) {
    const done = this.changing.then(work)
    this.changing = done.catch(error => this.emit('error', error))
    return done
  }

  /**
   * @template {keyof ProviderEvents} Name
   * @param {Name} name
   * @param {(value: ProviderEvents[Name]) => unknown} callback
   */
  on(name, callback) {
    this.listeners.push({ name, callback, isOnce: false })
  }

  /**
   * @template {keyof ProviderEvents} Name
   * @param {Name} name
   * @param {(value: ProviderEvents[Name]) => unknown} callback
   */
  once(name, callback) {
    this.listeners.push({ name, callback, isOnce: true })
  }

  /**
   * @param {keyof ProviderEvents} name
   * @param {(value: any) => unknown} callback
   */
  off(name, callback) {
    this.listeners = this.listeners.filter(each => each.name !== name || each.callback !== callback)
  }

  /**
   * @template {keyof ProviderEvents} Name
   * @param {Name} name
   * @param {ProviderEvents[Name]} value
   */
  emit(name, value) {
    const listeners = this.listeners.filter(each => each.name === name)
    if (name === 'error' && !listeners.length) console.error('srpnode/yjs:', value)
    for (const { callback, isOnce } of listeners) {
      if (isOnce) this.off(name, callback)
      callback(value)
    }
  }
}

/** Connects a document to a room, from connect() to disconnect(). */
class Binding {
  /** @type {Uint8Array[]} */
  batch = []
  /** @type {Map<Peer, Set<number>>} */
  clients = new Map() // the awareness IDs of each member
  /** @type {Set<Peer>} */
  unsynced = new Set()
  /** @type {Map<string, ReturnType<typeof setTimeout>>} */
  timers = new Map()
  /** @type {(() => void)[]} */
  cleanups = []

  /**
   * @param {SrpProvider} provider
   * @param {import('srpnode').Subcluster} room
   */
  constructor(provider, room) {
    const { awareness, doc } = provider
    this.provider = provider
    this.room = room
    this.doc = doc
    this.awareness = awareness
    this.listen(doc, 'update', (update, origin) => origin !== provider && this.onChange(update))
    this.listen(awareness, 'update', (changes, origin) => this.onAwareness(changes, origin))
    this.listen(room.network, '#ready', () => this.setConnected(true))
    this.listen(room.network, '#offline', () => this.setConnected(false))
    this.listen(room, '#join', peer => this.onJoin(peer))
    this.listen(room, '#leave', peer => this.onLeave(peer))
    this.listen(room, '#undelivered', ({ peerId }) => this.onUndelivered(room.peers.get(peerId)))
    for (const event of [STATE, DIFFERENCE, UPDATE, AWARENESS, BATCH]) {
      this.listen(room, event, message => message.verified && this.onMessage(event, message))
    }
    for (const type of ['pagehide', 'visibilitychange']) {
      const publish = () => this.attempt(() => this.publishBatch())
      globalThis.addEventListener?.(type, publish, true) // before the network says goodbye
      this.cleanups.push(() => globalThis.removeEventListener?.(type, publish, true))
    }
    for (const batch of room.history(BATCH)) {
      if (batch.verified) this.attempt(() => this.onMessage(BATCH, batch))
    }
    for (const peer of room.peers.values()) this.attempt(() => this.onJoin(peer))
    this.setConnected(room.network.isReady)
    this.renewAfter(BATCH_MS)
  }

  /** @param {() => unknown} work */
  async attempt(work) {
    try {
      await work()
    } catch (error) {
      this.provider.emit('error', error)
    }
  }

  /**
   * @param {{on: Function, off: Function}} source
   * @param {string} event
   * @param {(...values: any[]) => unknown} callback
   */
  listen(source, event, callback) {
    /** @param {unknown[]} values */
    const listener = (...values) => this.attempt(() => callback(...values))
    source.on(event, listener)
    this.cleanups.push(() => source.off(event, listener))
  }

  /**
   * Runs work later, unless work of this name is already scheduled.
   * @param {string} name
   * @param {number} ms
   * @param {() => unknown} work
   */
  schedule(name, ms, work) {
    const run = () => this.timers.delete(name) && this.attempt(work)
    if (!this.timers.has(name)) this.timers.set(name, setTimeout(run, ms))
  }

  /** @param {boolean} connected */
  setConnected(connected) {
    if (connected === this.provider.connected) return
    this.provider.connected = connected
    this.provider.emit('status', { connected })
  }

  /** @param {boolean} synced */
  setSynced(synced) {
    if (synced === this.provider.synced) return
    this.provider.synced = synced
    this.provider.emit('synced', { synced })
  }

  // --- members ---

  /** @param {Peer} peer */
  async onJoin(peer) {
    const peers = [...this.room.peers.keys()]
    this.clients.set(peer, new Set())
    this.unsynced.add(peer)
    this.provider.emit('peers', { added: [peer.peerId], removed: [], peers })
    this.setSynced(false)
    // A member that has seen us leave accepts only a newer state.
    this.awareness.setLocalState(this.awareness.getLocalState())
    await peer.emit(STATE, Y.encodeStateVector(this.doc))
  }

  /** @param {Peer} peer */
  onLeave(peer) {
    const peers = [...this.room.peers.keys()]
    presence.removeAwarenessStates(this.awareness, [...(this.clients.get(peer) ?? [])], peer)
    this.clients.delete(peer)
    this.provider.emit('peers', { added: [], removed: [peer.peerId], peers })
    if (this.unsynced.delete(peer) && peers.length) this.setSynced(!this.unsynced.size)
    // If it crashed, only some members may have its last changes.
    this.schedule('inherit', BATCH_MS * Math.random(), () => this.publishMissing())
  }

  /** @param {Peer | undefined} peer  a member that was too slow for an update */
  onUndelivered(peer) {
    const resend = () => peer.emit(DIFFERENCE, Y.encodeStateAsUpdate(this.doc))
    if (peer) this.schedule(peer.peerId, BATCH_MS, resend)
  }

  /**
   * @param {string} event
   * @param {import('srpnode').Message} message
   */
  async onMessage(event, message) {
    const peer = this.room.peers.get(message.peerId)
    if (event === STATE) return peer?.emit(DIFFERENCE, Y.encodeStateAsUpdate(this.doc, message))
    if (event === AWARENESS)
      return peer && presence.applyAwarenessUpdate(this.awareness, message, peer)
    Y.applyUpdate(this.doc, message, this.provider)
    if (event === DIFFERENCE && this.unsynced.delete(peer)) this.setSynced(!this.unsynced.size)
  }

  /**
   * @param {Record<'added' | 'updated' | 'removed', number[]>} changes
   * @param {any} origin
   */
  async onAwareness({ added, updated, removed }, origin) {
    const { awareness } = this
    for (const client of [...added, ...updated]) this.clients.get(origin)?.add(client)
    if (![...added, ...updated, ...removed].includes(awareness.clientID)) return
    await this.room.stream(
      AWARENESS,
      presence.encodeAwarenessUpdate(awareness, [awareness.clientID])
    )
  }

  /** @param {Uint8Array} update */
  onChange(update) {
    this.batch.push(update)
    this.schedule('batch', BATCH_MS, () => this.publishBatch())
    return this.room.stream(UPDATE, update)
  }

  // --- retention ---

  async publishBatch() {
    if (!this.batch.length) return
    const update = Y.mergeUpdates(this.batch.splice(0))
    await (update.length > BATCH_BYTES_MAX ? this.publishMissing() : this.room.emit(BATCH, update))
  }

  /** Publishes the part of the document that recent batches do not cover. */
  async publishMissing() {
    const { doc, room } = this
    const retained = new Y.Doc()
    const timeMs = room.network.clock?.time() ?? Date.now() // a hosted network has no clock
    for (const batch of room.history(BATCH)) {
      if (!batch.verified || Math.abs(timeMs - batch.sentMs) > FRESH_MS) continue
      this.attempt(() => Y.applyUpdate(retained, batch))
    }
    this.batch = []
    if (Y.equalSnapshots(Y.snapshot(retained), Y.snapshot(doc))) return
    await room.emit(BATCH, Y.encodeStateAsUpdate(doc, Y.encodeStateVector(retained)))
  }

  /** @param {number} ms  at least; the jitter keeps members from publishing the same part */
  renewAfter(ms) {
    this.schedule('renew', ms * (1 + Math.random()), () => {
      this.renewAfter(RENEW_MS)
      return this.publishMissing()
    })
  }

  async end() {
    for (const cleanup of this.cleanups) cleanup()
    for (const timer of this.timers.values()) clearTimeout(timer)
    const others = [...this.clients.values()].flatMap(clients => [...clients])
    presence.removeAwarenessStates(this.awareness, others, this.provider)
    this.setConnected(false)
    this.setSynced(false)
    await this.attempt(() => this.publishMissing())
  }
}
