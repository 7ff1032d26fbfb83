/** A document in the caches of nodes: the room's published records that will not expire soon. */

import { isEqual } from '../base/bytes.js'
import { Replica, isRecord } from './records.js'

/** @typedef {import('srpnode').Message} Message */

export class CacheStore {
  bytesPerMs = 5 // of a member's gossip
  retentionMs = 6 * 3_600_000
  replica = new Replica()
  /** @type {Set<Message>} */
  records = new Set() // in the replica
  /** @type {WeakSet<Message>} */
  undelivered = new WeakSet()

  /** @param {import('srpnode').Subcluster} room */
  constructor(room) {
    this.room = room
  }

  refresh() {
    const fresh = new Set(this.room.history().filter(message => this.isFresh(message)))
    if ([...this.records].some(record => !fresh.has(record))) {
      this.records.clear()
      this.replica = new Replica()
    }
    for (const record of fresh) if (!this.records.has(record)) this.replica.add(record)
    this.records = fresh
  }

  /**
   * A hosted application has no clock, and gets the records of a log here too.
   * @param {Message} message
   */
  isFresh(message) {
    const ageMs = Math.abs((this.room.network.clock?.time() ?? Date.now()) - message.sentMs)
    const limitMs = (message.cursor && message.keptMs) || this.retentionMs / 2
    return isRecord(message) && ageMs < limitMs && !this.undelivered.has(message)
  }

  /** @param {Uint8Array} value  of a record of ours that nobody has confirmed */
  discard(value) {
    for (const each of this.room.history()) if (isEqual(each, value)) this.undelivered.add(each)
  }

  /** Old records drop out of the replica instead, and are then published as missing. */
  needsRenewal() {
    return false
  }

  snapshotIfDue() {
    return null
  }
}
