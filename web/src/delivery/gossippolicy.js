/**
 * Decides whether an event needs gossip: how it is signed, when it is gossiped, and for whom.
 *
 * An event starts in one of these states, and only moves down:
 *
 *     waiting     The log gets LOG_PATIENCE_MS to commit it. There is no wait if the server has no
 *                 history, asks for gossip, or is unreachable.
 *     withheld    It is overdue, but signs a constant, which Python clients of 0.3.0 accept only
 *                 from the log. It moves on if the server asks for gossip or gives history up.
 *     released    isDue() has said so, and the publisher has set `wasGossiped`.
 *
 * Snapshots and the events of log-only rooms are never released.
 *
 * The protocol's signature lets a server test guesses of a payload. So an event signs a constant
 * instead, unless gossip is expected to carry it.
 */

export const LOG_PATIENCE_MS = 2000 // without a commit, after which members get events by gossip

/** @typedef {import('./publisher.js').Entry} Entry */
/** @typedef {import('./roomreader.js').Audience} Audience */

export class GossipPolicy {
  /**
   * @param {import('./log/client.js').LogClient} history
   * @param {import('./log/appender.js').Appender} appender
   */
  constructor(history, appender) {
    this.history = history
    this.appender = appender
  }

  // --- how an event is signed ---

  /**
   * Whether the next event of a room signs a constant.
   * @param {Audience} room
   * @param {boolean} isStalled
   */
  signsConstant({ id, peers }, isStalled) {
    const { hasHistory, problem, wantedGossip } = this.history
    const isStuck = problem || this.appender.paused.has(id) || isStalled
    return wantedGossip === false && hasHistory !== false && !(peers.size && isStuck)
  }

  // --- when it is gossiped ---

  /**
   * @param {Entry} entry
   * @param {number} idleMs  for how long it has waited without any commit
   */
  isDue(entry, idleMs) {
    const { hasHistory, problem, wantsGossip } = this.history
    if (entry.snapshot || entry.packer.isLogOnly) return false
    if (hasHistory === false) return true // also again, as earlier receipts have confirmed nothing
    if (entry.wasGossiped || entry.mark) return false // a mark serves only readers of the log
    if (hasHistory && wantsGossip) return true
    const isStuck = problem || this.appender.paused.has(entry.packer.roomId)
    if (!isStuck && idleMs < LOG_PATIENCE_MS) return false
    entry.hidesPayload ??= entry.packer.hidesPayload(entry.packets)
    return !entry.hidesPayload
  }

  // --- for whom ---

  /**
   * A room that was left lists nobody, so its events keep the dependents that they had.
   * @param {Entry} entry
   * @param {Map<object, string[]>} known  by room
   */
  findDependents(entry, known = new Map()) {
    const { room } = entry
    if (!room || (room.isClosed && entry.dependents)) return
    if (!known.has(room)) {
      const peerIds = room.listWithoutLog().map(({ peerId }) => peerId)
      known.set(room, peerIds)
    }
    entry.dependents = known.get(room)
  }
}
