/**
 * Gets a small message to the members of a large room that its sender does not list.
 *
 * A request walks over a few members with the list of those who have the message. Each sends the
 * message to the other members that it lists, and adds them.
 *
 *     request = hops left (1 byte), count (2), that many peer ID prefixes (4 each), message
 */

import { concat, fromHex, toHex, toUint } from '../base/bytes.js'

const SMALL_ROOM_PEERS = 3 // with so few, nodes have introduced everybody
const WALKS = 2
const HOPS = 3
const HEADER_BYTES = 3
const PREFIX_BYTES = 4
const MESSAGE_BYTES_MAX = 4000

/** @param {{peerId: string}} peer */
const prefixOf = ({ peerId }) => peerId.slice(0, 2 * PREFIX_BYTES)

export class Forwarder {
  /**
   * @param {import('srpnode').Subcluster} room
   * @param {import('./tasks.js').Tasks} tasks
   * @param {string} event  under which unlisted members get the message
   * @param {(request: import('srpnode').Message) => boolean} [isAllowed]  for us to send as ours
   */
  constructor(room, tasks, event, isAllowed = () => true) {
    this.room = room
    this.tasks = tasks
    this.event = event
    this.request = `${event} forward`
    tasks.listen(
      room,
      this.request,
      request => request.verified && isAllowed(request) && this.onRequest(request)
    )
  }

  /** @param {Uint8Array} message  which the members that we list already have */
  spread(message) {
    const peers = [...this.room.peers.values()]
    if (peers.length <= SMALL_ROOM_PEERS || message.length > MESSAGE_BYTES_MAX) return
    const reached = [this.room.network, ...peers].map(prefixOf)
    for (let i = 0; i < WALKS; i++) this.passOn(peers, HOPS, reached, message)
  }

  /** @param {Uint8Array} request */
  onRequest(request) {
    const [hops, high, low] = request
    const end = HEADER_BYTES + PREFIX_BYTES * (256 * high + low)
    const message = request.subarray(end)
    if (hops > HOPS || !message.length || message.length > MESSAGE_BYTES_MAX) return
    const reached = new Set(toHex(request.subarray(HEADER_BYTES, end)).match(/.{8}/g))
    const peers = [...this.room.peers.values()]
    const others = peers.filter(peer => !reached.has(prefixOf(peer)))
    for (const peer of others) this.tasks.attempt(() => peer.emit(this.event, message))
    const all = [...reached, ...others.map(prefixOf)]
    if (others.length) this.passOn(others, HOPS, all, message)
    else if (hops) this.passOn(peers, hops - 1, all, message)
  }

  /**
   * @param {import('srpnode').Peer[]} candidates
   * @param {number} hops
   * @param {string[]} reached
   * @param {Uint8Array} message
   */
  passOn(candidates, hops, reached, message) {
    const peer = candidates[Math.floor(Math.random() * candidates.length)]
    const header = concat(Uint8Array.of(hops), toUint(reached.length, 2), fromHex(reached.join('')))
    this.tasks.attempt(() => peer?.emit(this.request, concat(header, message)))
  }
}
