/** Exchanges a document's state and live updates with present members and neighbours. */

import * as Y from 'yjs'
import { NOT_MEMBER } from '../core/membership.js'
import { AWARENESS } from './cursors.js'
import { encodeUpdate } from './encoding.js'
import { Forwarder } from './forwarder.js'
import { splitUpdate } from './parts.js'
import { isReadOnly, mayEdit } from './viewer.js'

const STATE = 'yjs state' // a state vector, answered by DIFFERENCE
const HELLO = 'yjs hello' // the state vector of a new neighbour, which also asks for ours
const DIFFERENCE = 'yjs difference'
const UPDATE = 'yjs update'
const RESEND_MS = 5000
const FIRST_COPY_MS = 5000

/** @typedef {import('srpnode').Peer} Peer */

/**
 * @typedef {object} Reach
 * @property {import('srpnode').Subcluster} room
 * @property {import('./neighbours.js').Neighbours} neighbours
 * @property {import('./tasks.js').Tasks} tasks
 */

export class Members {
  /** @type {Set<Peer>} */
  unsynced = new Set()
  hasCopy = false // from a member

  /**
   * @param {Y.Doc} doc
   * @param {import('./cursors.js').Cursors} cursors
   * @param {Reach} reach
   * @param {object} handlers
   * @param {(update: Uint8Array) => void} handlers.apply
   * @param {() => boolean} handlers.isLoaded  from the server
   * @param {(added: string[], removed: string[]) => void} handlers.listed
   * @param {() => void} handlers.changed
   */
  constructor(doc, cursors, { room, neighbours, tasks }, handlers) {
    this.doc = doc
    this.cursors = cursors
    this.room = room
    this.neighbours = neighbours
    this.tasks = tasks
    this.handlers = handlers
    this.isReadOnly = isReadOnly(room)
    // Otherwise an editor would pass on a reader's change under the writer's key.
    this.forwarder = new Forwarder(
      room,
      tasks,
      UPDATE,
      ({ author }) => !this.isReadOnly && mayEdit(room, author)
    )
  }

  start() {
    const { doc, neighbours, room, tasks } = this
    tasks.listen(room, '#join', peer => this.onJoin(peer))
    tasks.listen(room, '#leave', peer => this.onLeave(peer))
    tasks.listen(room, '#undelivered', ({ event, peerId }) => {
      if ([STATE, DIFFERENCE, UPDATE].includes(event)) this.resendLater(room.peers.get(peerId))
    })
    for (const event of [STATE, DIFFERENCE, UPDATE]) {
      tasks.listen(room, event, message => message.verified && this.onMessage(event, message))
    }
    neighbours.receive = (event, value) => tasks.attempt(() => this.onNeighbour(event, value))
    neighbours.post(HELLO, Y.encodeStateVector(doc))
    for (const peer of room.peers.values()) {
      tasks.attempt(() => this.onJoin(peer))
      tasks.attempt(() => this.cursors.greet(peer))
    }
  }

  /** Whether a node has introduced a member with which we have no session yet. */
  get isExpecting() {
    const { courier, peers } = this.room
    const { claims = new Map(), candidates } = courier.roster ?? {}
    return [...claims].some(
      ([id, claim]) => claim > NOT_MEMBER && !peers.has(id) && !candidates.get(id)?.hasLeft
    )
  }

  /** @param {Uint8Array} update */
  async broadcast(update) {
    if (this.isReadOnly) return
    this.neighbours.post(UPDATE, update)
    if (!this.room.synced) this.forwarder.spread(update) // the log reaches everybody
    if (!this.room.peers.size) return
    for (const part of splitUpdate(update)) await this.room.stream(UPDATE, part)
  }

  /**
   * @param {Peer} peer
   * @param {Uint8Array} [vector]  of the state that the member has
   */
  async sendDifference(peer, vector) {
    if (this.isReadOnly) return
    const parts = splitUpdate(encodeUpdate(this.doc, vector))
    for (const part of parts) await peer.emit(part === parts.at(-1) ? DIFFERENCE : UPDATE, part)
  }

  /** @param {Peer} peer */
  async onJoin(peer) {
    const { handlers, tasks, unsynced } = this
    const isEditor = mayEdit(this.room, peer.publicKey)
    if (isEditor) unsynced.add(peer)
    handlers.listed([peer.peerId], [])
    handlers.changed()
    if (!isEditor) return peer.emit(STATE, Y.encodeStateVector(this.doc)) // for its cursor
    // Until we have a copy we ask only one member, because each would send the whole document.
    const isFirst = () => unsynced.values().next().value === peer
    await tasks.until(() => this.hasCopy || handlers.isLoaded() || isFirst(), FIRST_COPY_MS)
    await this.ask(peer)
  }

  /** @param {Peer} peer */
  async ask(peer) {
    if (this.unsynced.has(peer)) await peer.emit(STATE, Y.encodeStateVector(this.doc))
  }

  /** @param {Peer} peer */
  onLeave(peer) {
    this.unsynced.delete(peer)
    this.handlers.listed([], [peer.peerId])
    this.handlers.changed()
  }

  /** @param {Peer | undefined} peer  a member that was too slow for an update */
  resendLater(peer) {
    const resend = async () => {
      if (!this.room.peers.has(peer.peerId)) return
      await this.sendDifference(peer)
      await this.ask(peer)
    }
    if (peer) this.tasks.schedule(peer.peerId, RESEND_MS, resend)
  }

  /**
   * @param {string} event
   * @param {import('srpnode').Message} message
   */
  async onMessage(event, message) {
    const peer = this.room.peers.get(message.peerId)
    if (event !== STATE) {
      if (!mayEdit(this.room, message.author)) return
      this.handlers.apply(message)
      if (event !== DIFFERENCE || !this.unsynced.delete(peer)) return
      this.hasCopy = true
      this.handlers.changed()
    } else if (peer) {
      await this.cursors.greet(peer)
      await this.sendDifference(peer, message)
    }
  }

  /**
   * @param {string} event
   * @param {Uint8Array} value
   */
  onNeighbour(event, value) {
    const { cursors, doc, neighbours } = this
    if (event === AWARENESS) return cursors.apply(value)
    if (event === UPDATE) return this.handlers.apply(value)
    if (!this.isReadOnly) neighbours.post(UPDATE, encodeUpdate(doc, value))
    if (event === HELLO) neighbours.post(STATE, Y.encodeStateVector(doc))
    cursors.greetNeighbours()
  }
}
