/**
 * Decides whether an event needs gossip: how it is signed, when it is gossiped, and for whom.
 *
 * By default the server asks for gossip, and an event is gossiped at once. With `gossip = false`
 * there, a stall releases only the events that sign their payload. An event that was emitted before
 * the log failed normally has a constant signature, and goes on waiting for the log.
 *
 * An event starts in one of these states, and only moves down:
 *
 *     waiting     The log gets LOG_PATIENCE_MS to commit it. There is no wait if the server has no
 *                 history, asks for gossip, or is unreachable.
 *     withheld    It is overdue, but its signature must not be gossiped; see below. It moves on if
 *                 the server asks for gossip or gives history up.
 *     released    takeIfDue() has said so, and has set `wasGossiped`.
 *
 * Snapshots and the events of log-only rooms are never released.
 *
 * The protocol's signature lets a server test guesses of a payload. An event has one of three:
 *
 *     payload       Gossip is expected to carry the event: the server asks for that, has no
 *                   history, or has failed while members are connected. A slow link is no reason.
 *     constant      The server wants no gossip. The event is withheld, because a member without
 *                   history may refuse a constant.
 *     provisional   The server has never responded. The event signs its payload, and is withheld
 *                   unless the server fails while members are connected. If the server then wants
 *                   no gossip, the publisher replaces the signature before the event leaves.
 */

import { UNSIGNED_BYTES } from '../../wire/packing.js'
import { Need, PATIENCE_MS } from './census.js'

export const LOG_PATIENCE_MS = 2000 // without a commit, after which members get events by gossip
const WARNING_PATIENCE_MS = 2000 // for a census that can lead only to a warning

/** @typedef {import('./publisher.js').Entry} Entry */
/** @typedef {import('./room_writer.js').Audience} Audience */
/** @typedef {'payload' | 'constant' | 'provisional'} Signature */

export class GossipPolicy {
  /**
   * @param {import('../log/client.js').LogClient} history
   * @param {import('../log/appender.js').Appender} appender
   */
  constructor(history, appender) {
    this.history = history
    this.appender = appender
  }

  // --- how an event is signed ---

  /**
   * @param {Audience} room
   * @param {number} size  of the payload
   * @returns {Signature}
   */
  chooseSignature(room, size) {
    const { hasHistory, wantedGossip } = this.history
    if (room.packer.isLogOnly) return 'constant'
    if (hasHistory === false || this.isCutOff(room)) return 'payload'
    if (wantedGossip === undefined && size > UNSIGNED_BYTES) return 'provisional'
    return wantedGossip === false ? 'constant' : 'payload'
  }

  /**
   * Right after the start an event waits briefly for the server's terms, because replacing a
   * signature changes the packet IDs of a fragmented event, which emit() has returned by then.
   * @param {Pick<Entry, 'signature'>} entry
   */
  awaitsTerms({ signature }) {
    return signature === 'provisional' && this.history.awaitsTerms
  }

  /**
   * Whether the log has failed, and gossip could reach a member meanwhile.
   * @param {Audience} [room]
   */
  isCutOff(room) {
    const { link, mayBeSlow, problem } = this.history
    const isUnreachable = (problem !== null && !mayBeSlow) || !link.urls.length
    return (isUnreachable || this.appender.hasEngineFailed) && room?.peers.size > 0
  }

  // --- when it is gossiped ---

  /**
   * Releases an event if it should not wait for the log. Returns whether to gossip it now.
   * @param {Entry} entry
   * @param {number} idleMs  for how long it has waited without any commit
   */
  takeIfDue(entry, idleMs) {
    if (!this.isDue(entry, idleMs)) return false
    entry.wasGossiped = true
    // The log must get what the members got.
    if (entry.signature === 'provisional') entry.signature = 'payload'
    return true
  }

  /**
   * @param {Entry} entry
   * @param {number} idleMs
   */
  isDue(entry, idleMs) {
    const { hasHistory, problem, wantsGossip } = this.history
    if (entry.snapshot || entry.packer.isLogOnly) return false
    if (hasHistory === false) return true // also again, as earlier receipts have confirmed nothing
    if (entry.wasGossiped || entry.mark) return false // a mark serves only readers of the log
    if (hasHistory && wantsGossip) return true
    const isStuck = problem || this.appender.paused.has(entry.packer.roomId)
    if (!isStuck && idleMs < LOG_PATIENCE_MS) return false
    if (entry.signature === 'provisional') return this.isCutOff(entry.room)
    entry.hidesPayload ??= entry.packer.hidesPayload(entry.packets)
    return !entry.hidesPayload
  }

  // --- for whom ---

  /** @param {Audience} [room]  unknown for an event of an earlier run, until it is joined */
  need(room) {
    return room?.census.need ?? Need.NONE
  }

  /**
   * Whether we may yet learn of a member that misses our events in this room.
   * @param {Audience} room
   */
  awaitsCensus(room) {
    const { hasHistory, problem, wantedGossip } = this.history
    if (hasHistory === false || problem || room.packer.isLogOnly) return false
    return room.census.isRunning(wantedGossip === false ? WARNING_PATIENCE_MS : PATIENCE_MS)
  }
}
