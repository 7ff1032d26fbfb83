/** An application of the reference peer, which keeps a journal of what it sent and received. */

import { Encryption, Packet, sha256 } from '../../../reference/load.mjs'
import { makeInstance } from './instances.mjs'
import { Program } from './network.mjs'
import { ask } from './pipe.mjs'
import { randomId } from './standins.mjs'

// This import needs the hooks that load.mjs has registered.
const { network } = await import('socket:network')
const { createId, createKeyPair, createSharedKey } = Encryption
const idMakers = new WeakMap() // by module, which replaces these two in its own page only

export async function importModule(release) {
  Object.assign(Encryption, { createId, createKeyPair, createSharedKey }) // also after earlier runs
  const module = await makeInstance(release)
  idMakers.set(module, { createId: Encryption.createId, createKeyPair: Encryption.createKeyPair })
  return module
}

const EVENT = 'said'
const PROMPT_EVENT = 'told' // its handler is never late
const PAUSES_AT_S = [1, 30] // amid the catch-up, and amid the talk
const RESTART_MS = 1500
const SLEEP_MS = 90_000
const AsyncFunction = (async () => {}).constructor

export class Member {
  roomIds = new Map() // { clusterId, subclusterId } by name
  #settings
  #mistakes
  #modules
  #module
  #program
  #window
  #peer
  #rooms = new Map()
  #tiles = {} // by room

  /** `settings` is { entries, cluster, habit, module, token, start }. Each start takes a module. */
  constructor(host, rooms, settings, mistakes, modules) {
    this.host = host
    this.clock = host.clock
    this.#settings = settings
    this.#mistakes = mistakes
    this.#modules = modules
    this.#window = host.windows++
    host.restart ??= (ms = 1) => this.restart(ms) // for a program that ends itself
    // outcome.py describes the journal.
    this.journal = {
      peer_id: randomId(),
      rooms,
      started_ms: this.clock.ms,
      ready_ms: this.clock.ms,
      absences: [],
      sent: [],
      received: [],
      received_ms: [],
      notes: [],
      joins: [],
      leaves: [],
      forgotten: [],
      errors: [],
      token_calls_ms: []
    }
  }

  async start() {
    const module = (this.#module = this.#modules.pop())
    const isFirstStart = !this.#program
    this.#program = new Program(this.host, Boolean(this.#settings.module))
    this.#program.window = this.#window
    this.#program.onEnter = () => Object.assign(Encryption, idMakers.get(module))
    this.#program.enter()
    this.#rooms.clear()
    const { entries, entryCount, cluster, peerId } = { ...this.#settings, ...this.#mistakes }
    const options = {
      peerId: peerId ?? this.journal.peer_id,
      clusterId: await (cluster
        ? Encryption.createClusterId(cluster)
        : sha256('population', { bytes: true })),
      signingKeys: await Encryption.createKeyPair()
    }
    const peer = await this.#open(options, entries.slice(0, entryCount))
    this.#peer = peer
    if (isFirstStart) peer.once('#ready', () => (this.journal.ready_ms = this.clock.ms))

    peer.on('#error', error => this.journal.errors.push([this.clock.ms, error.code]))

    const onForgotten = ([other]) => this.journal.forgotten.push([this.clock.ms, other?.peerId])
    peer.on('#disconnection', onForgotten)
    this.#program.peer.onDisconnect = onForgotten // 0.5.4 fires no event
    for (const [rank, name] of this.journal.rooms.entries()) {
      const join = () => this.#join(name, peer, options)
      await this.#delay(rank > 0 && this.host.delays?.room_s, join)
    }
  }

  /** A program may set `device.delays` at its start, for its further rooms and its handlers. */
  #delay(seconds, action) {
    return seconds ? void this.#program.timers.setTimeout(action, 1000 * seconds) : action()
  }

  #open(options, entries) {
    const token = this.#settings.token ? () => this.#fetchToken() : undefined
    if (this.#settings.start) {
      return this.#evaluate(this.#settings.start, { options, entries, token, earlier: this.#peer })
    }
    if (this.#settings.module) return this.#module.connect(options, entries, { token })
    options.peers = entries.map(entry => ({ ...entry, clusters: {} }))
    options.worker = false
    return network(options)
  }

  #fetchToken() {
    const { journal, clock } = this
    journal.token_calls_ms.push(clock.ms)
    return this.#evaluate(this.#settings.token, { seconds: (clock.ms - journal.started_ms) / 1000 })
  }

  /** Runs the body of a function from the test. Model.run() lists the names that it can use. */
  #evaluate(body, names) {
    const { journal, clock, host } = this
    const { timers } = this.#program
    const scope = {
      Encryption,
      sha256,
      ...this.#module,
      ...timers,
      module: this.#settings.module,
      device: host,
      dns: host.world.dns,
      sleep: s => new Promise(resolve => timers.setTimeout(resolve, 1000 * s)),
      mint: (subject, validS) => ask('mint', subject, Math.floor(clock.wallMs / 1000) + validS),
      note: value => journal.notes.push([clock.ms, value]),
      ...names
    }
    // The block lets the body declare one of these names itself.
    return new AsyncFunction(...Object.keys(scope), `{${body}\n}`)(...Object.values(scope))
  }

  async #join(name, peer, options) {
    const { journal, clock } = this
    const sharedKey = await Encryption.createSharedKey(this.#mistakes.secret ?? name)
    const room = await peer.subcluster({ sharedKey })
    this.roomIds.set(name, { clusterId: options.clusterId, subclusterId: room.subclusterId })
    room.on('#join', other => journal.joins.push([clock.ms, name, other.peerId]))
    room.on('#leave', other => journal.leaves.push([clock.ms, name, other.peerId]))
    const hear = value => {
      journal.received.push(String(value))
      journal.received_ms.push(clock.ms)
    }
    if (this.host.delays) await room.on(PROMPT_EVENT, hear)
    await this.#delay(this.host.delays?.handler_s, () => this.#listen(room, name, hear))

    const names = { peer, core: this.#program.peer, room, roomName: name, sharedKey, options }
    this.#rooms.set(name, {
      async send(event, value) {
        for (const other of room.peers.values()) await other.emit(event, value)
      },
      publish: (event, value) => {
        if (this.#settings.module === true) return room.emit(event, value)
        // In 0.5.4, room.emit() seals an event once more for each member, which spoils it.
        options.sharedKey = sharedKey
        return peer.emit(event, value)
      },
      ...(await this.#evaluate(this.#settings.habit, names))
    })
  }

  /** `device.delays` may also make the handler fail, pause, or take large events on demand. */
  #listen(room, name, hear) {
    const { fails, pause_s: pauseS, on_demand: onDemand } = this.host.delays ?? {}
    const handler = onDemand ? this.#openGallery(room, name, hear) : hear
    const fail = async value => {
      this.journal.notes.push([this.clock.ms, ['failed', String(value).split(',')[0]]])
      throw new Error('the store is full')
    }
    for (const atS of pauseS ? PAUSES_AT_S : []) {
      this.#delay(atS, () => room.off(EVENT, handler))
      this.#delay(atS + pauseS, () => room.addListener(EVENT, handler, { onDemand }))
    }
    return fails ? room.on(EVENT, fail) : room.on(EVENT, handler, { onDemand })
  }

  /** Returns a handler that stores each ID. Every start downloads the events that it still lacks. */
  #openGallery(room, name, hear) {
    const tiles = (this.#tiles[name] ??= new Map()) // whether each download has ended, by ID
    const open = async id => {
      tiles.set(id, false)
      try {
        hear(await this.#module.download(room, id))
      } catch (error) {
        if (!['gone', 'unavailable'].includes(error.code)) throw error
        this.journal.notes.push([this.clock.ms, ['gone', name]])
        if (error.code === 'unavailable') return
      }
      tiles.set(id, true)
    }
    for (const [id, hasEnded] of tiles) if (!hasEnded) open(id)
    return (value, { id }) => (value ? hear(value) : void (tiles.has(id) || open(id)))
  }

  /** Caches events of age.mjs as if they had arrived in their time. */
  remember(events) {
    this.#program.enter()
    const { cache } = this.#program.peer
    // A plain peer would send each packet that it evicts.
    for (const { ageS, packet } of this.#settings.module ? events : events.slice(-cache.maxSize)) {
      const copy = Packet.from({ ...packet })
      cache.insert(copy.packetId.toString('hex'), copy)
      copy.timestamp -= 1000 * ageS
    }
  }

  /** `way` is 'send', for a direct message to each member of the room, or 'publish'. */
  async say(way, name) {
    if (this.host.isAsleep || !this.#program.isAlive || !this.#rooms.has(name)) return
    this.#program.enter()
    const { sent, peer_id: peerId } = this.journal
    const text = `${peerId.slice(0, 8)} ${sent.length}`
    sent.push([this.clock.ms, way, name, text])
    await this.#rooms.get(name)[way](EVENT, text)
  }

  /** The application starts again after `ms`, with the same peer ID and with new ports. */
  restart(ms) {
    this.#noteAbsence(ms + RESTART_MS)
    this.#program.isAlive = false
    this.#mistakes = {}
    if (ms) this.clock.at(this.clock.ms + ms, () => this.start())
    else this.start()
  }

  /** Another user logs in. */
  logIn() {
    this.#program.enter()
    this.#evaluate("setToken(peer, () => mint('guest', 3600))", { peer: this.#peer })
  }

  /** The router loses its mappings. */
  reboot() {
    this.#noteAbsence(0)
    this.host.forgetFlows()
  }

  /** The router loses its mappings, and picks other ports. */
  changePorts() {
    this.host.changePorts()
  }

  /** The device changes to another network without a gap, as from Wi-Fi to cellular. */
  changeNetwork(_ms, nat) {
    this.host.changeNetwork(nat ?? this.host.nat)
  }

  /** The device stops for a while, and wakes without its mappings. */
  sleep() {
    this.#noteAbsence(SLEEP_MS)
    this.host.wakesMs = this.clock.ms + SLEEP_MS
    this.host.forgetFlows()
  }

  /** The device has no network for a while, and knows that. */
  disconnect(ms) {
    this.host.changeLink(false)
    this.clock.at(this.clock.ms + ms, () => this.host.changeLink(true))
  }

  /** The line drops everything for a while, and the device does not know. */
  cut(ms) {
    this.host.planOutage(0, ms)
  }

  /** The downlink delivers nothing for a while, and then all at once. */
  stall(ms) {
    this.host.stallsUntilMs = this.clock.ms + ms
  }

  /** The device's wall clock jumps back, or ahead for a negative time. */
  setClockBack(ms) {
    this.host.clockErrorMs -= ms
  }

  #noteAbsence(ms) {
    this.journal.absences.push([this.clock.ms, this.clock.ms + ms])
  }

  report() {
    const partners = this.#program.peer.peers.filter(other => !other.indexed)
    const isDirect = other => !other.proxy && !other.address.startsWith('198.51.')
    return {
      ...this.journal,
      direct: partners.filter(isDirect).map(other => other.peerId),
      nat: this.host.nat,
      nat_type: this.#program.peer.natType,
      received_bytes: this.host.receivedBytes,
      bytes_per_day: this.host.bytesPerDay,
      sent_datagrams: this.host.sentDatagrams,
      open_sockets: this.#program.openSockets.size,
      running_timers: this.#program.runningTimers.size,
      proxies: Object.fromEntries(partners.map(other => [other.peerId, other.proxy?.peerId ?? '']))
    }
  }
}
