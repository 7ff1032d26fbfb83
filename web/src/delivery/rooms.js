/** The couriers of all rooms of a peer: routes packets to them, and winds them down. */

import { isEqual, toHex } from '../base/bytes.js'
import { HistoryError } from '../base/errors.js'
import { Bucket } from '../base/limits.js'
import { sendLeave } from '../core/membership.js'
import { STREAM } from '../wire/packet.js'
import { HELLO, writeRefusal } from '../wire/session.js'
import { Census } from './publishing/census.js'
import { Courier } from './sessions/courier.js'
import { RoomReader } from './reading/room_reader.js'
import { tagOf } from './sessions/finder.js'

const SEND_PER_SECOND = 2000 // best-effort packets: receive buffers hold few
const SEND_BURST = 32
const REFUSALS_PER_SECOND = 100
const LEAVE_MS = 30_000
const SOCKET_PEER =
  'a message that only a room with Socket peers accepts was dropped. If this room has such ' +
  'members, pass `socketPeers: true` to subcluster()'

/** @typedef {import('../core/core.js').Received} Received */

/**
 * What all rooms of a peer share.
 * @typedef {object} Parts
 * @property {import('../core/core.js').Core} core
 * @property {import('./log/client.js').LogClient} log
 * @property {import('./publishing/publisher.js').Publisher} publisher
 * @property {import('./publishing/progress.js').Progress} progress
 * @property {Record<'events' | 'ids', import('../base/budget.js').Budget>} memory
 * @property {() => number} capabilities  bits that our sessions announce
 * @property {(peerId: string) => {sendReliably(frame: Uint8Array): boolean} | undefined} findCall
 *   the connection to another page
 * @property {typeof import('./failures.js').report} report  also reports to the network
 */

export class Rooms {
  /** @type {Map<string, Courier>} */
  couriers = new Map() // by room ID; a room that was left stays while it delivers its last messages
  pace = new Bucket(SEND_PER_SECOND, SEND_BURST)
  refusals = new Bucket(REFUSALS_PER_SECOND, REFUSALS_PER_SECOND)
  isOnline = false

  /** @param {Parts} parts */
  constructor(parts) {
    this.parts = parts
    this.core = parts.core
  }

  /**
   * @param {import('./publishing/room_writer.js').Audience} room
   * @param {import('../wire/packing.js').Packer} packer
   * @param {import('./reading/room_reader.js').Reading} reading
   */
  join(room, packer, reading) {
    const { core, couriers, pace, parts } = this
    if (couriers.has(room.id)) this.dismiss(couriers.get(room.id))
    room.census = new Census(core.clock)
    if (packer.rules.presence !== false) room.census.start(this.isOnline)
    this.checkKeys(room, packer)
    this.reportRefusals(room, packer)
    const reader = new RoomReader(room, packer, reading, parts)
    const courier = new Courier(room, packer, reader, { ...parts, pace })
    if (packer.rules.presence === false) return courier // no packet is routed to it
    couriers.set(room.id, courier)
    if (packer.rules.publishes === false) core.joins.wholeRooms.set(room.id, { isSampled: false })
    core.subscribe(packer.subclusterId, tagOf(packer, packer.signingKeys.publicKey))
    return courier
  }

  /**
   * Warns if the room's key is also the seed of an identity. Such rooms exist, so they still work.
   * @param {import('./publishing/room_writer.js').Audience} room
   * @param {import('../wire/packing.js').Packer} packer
   */
  checkKeys(room, { rules, sealer, signingKeys }) {
    const isExposed = (/** @type {Uint8Array} */ key) => key && isEqual(key, sealer.keys.publicKey)
    if (!isExposed(rules.owner) && !isExposed(signingKeys.publicKey)) return
    const whom = isExposed(rules.owner) ? 'its owner' : 'this client'
    const text =
      `this room's key also yields the private key of ${whom}, so each member can act as it: ` +
      'make the two keys from different secrets'
    // The application first adds its listeners.
    this.core.clock.after(0, () => room.noteWarning(new HistoryError(text, 'exposed_key')))
  }

  /**
   * @param {import('./publishing/room_writer.js').Audience} room
   * @param {import('../wire/packing.js').Packer} packer
   */
  reportRefusals(room, packer) {
    let needsWarning = !packer.rules.socketPeers
    packer.onRefusal = ({ type }) => {
      this.core.count(type === STREAM ? 'drop_sessionless' : 'drop_untagged')
      if (needsWarning) room.noteWarning(new HistoryError(SOCKET_PEER, 'socket_peer'))
      needsWarning = false
    }
  }

  /** @param {boolean} isOnline */
  setOnline(isOnline) {
    if (isOnline === this.isOnline) return
    this.isOnline = isOnline
    for (const { reader, room } of this.couriers.values()) {
      if (isOnline) room.census.start(isOnline)
      else room.census.noteOffline()
      if (isOnline) reader.resumption?.expectWalk()
      else reader.resumption?.visit.noteOffline()
    }
  }

  /** @param {Courier} courier */
  async leave(courier) {
    const isDrained = () => courier.roster.dismissDrained()
    if (!isDrained()) await this.parts.progress.linger(isDrained, LEAVE_MS)
    this.dismiss(courier)
  }

  /** @param {Courier} courier */
  dismiss(courier) {
    const { packer, roster } = courier
    if (this.couriers.get(packer.roomId) !== courier) return
    roster.sayGoodbye('the subcluster was left')
    this.couriers.delete(packer.roomId)
    this.core.joins.wholeRooms.delete(packer.roomId)
    this.core.unsubscribe(packer.roomId)
    sendLeave(this.core, packer.subclusterId)
  }

  /** Says goodbye to each member that has all our messages. Returns whether none is left. */
  dismissDrained() {
    if (this.parts.publisher.awaitsMembers) return false
    return [...this.couriers.values()].map(({ roster }) => roster.dismissDrained()).every(Boolean)
  }

  /** @param {string} reason */
  sayGoodbye(reason) {
    this.couriers.forEach(({ roster }) => roster.sayGoodbye(reason))
  }

  /** @param {string} peerId */
  lose(peerId) {
    this.couriers.forEach(({ roster }) => roster.lose(peerId))
  }

  /**
   * Whether any event up to this ticket is neither confirmed nor reported.
   * @param {number} ticket
   * @param {number} [need]  the least for which a copy counts
   */
  isPending(ticket, need) {
    if (this.parts.publisher.isPending(ticket, undefined, need)) return true
    return [...this.couriers.values()].some(courier => courier.isPending(ticket))
  }

  /** @param {Received} packet  a session frame */
  route(packet) {
    const { core, couriers } = this
    const { clusterId, message, sender, subclusterId, usr4 } = packet
    if (usr4.length !== 32) return core.count('drop_malformed')
    const prefix = toHex(subclusterId)
    const id = [...couriers.keys()].find(each => each.startsWith(prefix))
    if (id && isEqual(clusterId, core.clusterId)) couriers.get(id).roster.receive(packet)
    else if (message[0] === HELLO && this.refusals.take(core.clock.now())) {
      core.send(sender, writeRefusal(packet))
    }
  }

  /**
   * @param {Received} packet  a publish, or a stream packet outside any session
   * @param {boolean} isAsked
   */
  unpack(packet, isAsked) {
    const courier = this.couriers.get(this.core.ownSubcluster(packet))
    const hasPublishes = courier?.packer.rules.publishes !== false
    if (packet.type === STREAM || !hasPublishes) courier?.unpack(packet, isAsked)
    else if (courier?.reader.resumption) courier.reader.resumption.add(packet, isAsked)
    else courier?.reader.takeGossip(packet, isAsked)
  }
}
