/** Shares awareness states with members and neighbours. */

import * as presence from 'y-protocols/awareness'
import { Forwarder } from './forwarder.js'

export const AWARENESS = 'yjs awareness' // the sender's own state
const OTHERS = 'yjs others' // the states of other members
const ANNOUNCE_MS = 300

/** @typedef {import('srpnode').Peer} Peer */

/** @param {Uint8Array} update  a count of one, then the client ID as a variable-length integer */
function clientOf(update) {
  const end = update.findIndex((byte, i) => i > 0 && byte < 128)
  return update.subarray(1, end + 1).reduceRight((sum, byte) => 128 * sum + (byte % 128), 0)
}

export class Cursors {
  /** @type {Map<number, Peer | null>} */
  owners = new Map() // of the states that came through us, if we list the owner
  isMuted = false

  /**
   * @param {presence.Awareness} awareness
   * @param {import('./members.js').Reach} reach
   */
  constructor(awareness, { room, neighbours, tasks }) {
    this.awareness = awareness
    this.room = room
    this.neighbours = neighbours
    this.tasks = tasks
    this.forwarder = new Forwarder(room, tasks, OTHERS)
    tasks.listen(awareness, 'update', (changes, origin) => this.onUpdate(changes, origin))
    tasks.listen(room, OTHERS, message => message.verified && this.apply(message))
    tasks.listen(room, AWARENESS, message => {
      const peer = room.peers.get(message.peerId)
      if (message.verified && peer) this.apply(message, peer)
    })
    tasks.listen(room, '#leave', peer => this.remove(owner => owner === peer))
    tasks.listenToPage('pagehide', () => this.broadcast(this.encode(new Map())))
  }

  encode(states = this.awareness.getStates()) {
    return presence.encodeAwarenessUpdate(this.awareness, [this.awareness.clientID], states)
  }

  /** Our state with a new clock, because whoever has seen us leave accepts no other. */
  renew() {
    this.isMuted = true
    this.awareness.setLocalState(this.awareness.getLocalState())
    this.isMuted = false
    return this.encode()
  }

  /** @param {Peer} peer */
  async greet(peer) {
    const { awareness, forwarder, owners, tasks } = this
    const others = [...owners.keys()].filter(client => owners.get(client) !== peer)
    const states = presence.encodeAwarenessUpdate(awareness, others)
    tasks.schedule('announce', ANNOUNCE_MS, () => forwarder.spread(this.encode()))
    await peer.emit(AWARENESS, this.renew())
    if (others.length) await peer.emit(OTHERS, states)
  }

  greetNeighbours() {
    this.neighbours.post(AWARENESS, this.renew())
  }

  /**
   * @param {Uint8Array} update
   * @param {Peer} [owner]
   */
  apply(update, owner) {
    presence.applyAwarenessUpdate(this.awareness, update, this)
    if (!owner || !this.owners.has(clientOf(update))) return
    this.owners.set(clientOf(update), owner)
    this.keepWhileListed(clientOf(update))
  }

  /**
   * Awareness drops a state after 30 s, but a hidden tab may renew its own only once a minute.
   * @param {number} client
   */
  keepWhileListed(client) {
    if (this.owners.get(client)) this.awareness.meta.get(client).lastUpdated = Infinity
  }

  /**
   * @param {Record<'added' | 'updated' | 'removed', number[]>} changes
   * @param {unknown} origin
   */
  async onUpdate({ added, updated, removed }, origin) {
    const { clientID } = this.awareness
    for (const client of origin === this ? [...added, ...updated] : []) {
      if (client !== clientID && !this.owners.has(client)) this.owners.set(client, null)
    }
    for (const client of updated) this.keepWhileListed(client)
    for (const client of removed) this.owners.delete(client)
    const isOurs = [...added, ...updated, ...removed].includes(clientID)
    if (isOurs && !this.isMuted) await this.broadcast(this.encode())
  }

  /** @param {Uint8Array} update */
  async broadcast(update) {
    this.neighbours.post(AWARENESS, update)
    if (this.room.isClosed) return
    this.forwarder.spread(update)
    await this.room.stream(AWARENESS, update)
  }

  /** @param {(owner: Peer | null) => boolean} isGone */
  remove(isGone) {
    const clients = [...this.owners.keys()].filter(client => isGone(this.owners.get(client)))
    presence.removeAwarenessStates(this.awareness, clients, this)
  }

  end() {
    this.tasks.attempt(() => this.broadcast(this.encode(new Map())))
    this.remove(() => true)
  }
}
