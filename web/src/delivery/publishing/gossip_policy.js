/**
 * Decides whether an event needs gossip: when it is gossiped, and for whom.
 *
 * By default the server asks for gossip, and an event is gossiped at once. So it is if the server
 * has no history or is unreachable. Otherwise the log gets LOG_PATIENCE_MS to commit the event, and
 * only a stall releases it. Snapshots and the events of log-only rooms are never released.
 */

import { Need, PATIENCE_MS } from './census.js'

export const LOG_PATIENCE_MS = 2000 // without a commit, after which members get events by gossip
const WARNING_PATIENCE_MS = 2000 // for a census that can lead only to a warning

/** @typedef {import('./publisher.js').Entry} Entry */
/** @typedef {import('./room_writer.js').Audience} Audience */

export class GossipPolicy {
  /**
   * @param {import('../log/client.js').LogClient} history
   * @param {import('../log/appender.js').Appender} appender
   */
  constructor(history, appender) {
    this.history = history
    this.appender = appender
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
    return Boolean(isStuck) || idleMs >= LOG_PATIENCE_MS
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
