/** A document in the caches of nodes: the room's published records that will not expire soon. */

import { isEqual } from '../base/bytes.js'
import { Replica, isRecord } from './records.js'

const FRESH_PART = 0.9 // of a record's lifetime; the rest is the pause between two new replicas

/** @typedef {import('srpnode').Message} Message */

export class CacheStore {
  bytesPerMs = 5 // of a member's gossip
  retentionMs = 6 * 3_600_000
  replica = new Replica()
  /** @type {WeakSet<Message>} */
  added = new WeakSet() // to the replica, which outlasts the room's bounded history
  validUntilMs = Infinity
  /** @type {WeakSet<Message>} */
  absent = new WeakSet() // in the room's history, but not in a cache

  /** @param {import('srpnode').Subcluster} room */
  constructor(room) {
    this.room = room
  }

  /** A hosted application has no clock. */
  get timeMs() {
    return this.room.network.clock?.time() ?? Date.now()
  }

  refresh() {
    if (this.timeMs > this.validUntilMs) {
      this.replica = new Replica()
      this.added = new WeakSet()
      this.validUntilMs = Infinity
    }
    for (const record of this.listFresh().filter(each => !this.added.has(each))) {
      this.added.add(record)
      this.replica.add(record)
      this.validUntilMs = Math.min(this.validUntilMs, record.sentMs + this.lifetimeMs(record))
    }
  }

  listFresh() {
    const { timeMs } = this
    /** @param {Message} record */
    const isFresh = record =>
      Math.abs(timeMs - record.sentMs) < FRESH_PART * this.lifetimeMs(record)
    const records = this.room.history().filter(isRecord)
    return records.filter(record => isFresh(record) && !this.absent.has(record))
  }

  /**
   * How long we rely on a record. A hosted application gets the records of a log here too.
   * @param {Message} record
   */
  lifetimeMs(record) {
    return (!this.room.network.log && record.cursor && record.keptMs) || this.retentionMs / 2
  }

  /** @param {Uint8Array} value  of a record of ours that nobody has confirmed */
  discard(value) {
    for (const each of this.room.history()) if (isEqual(each, value)) this.absent.add(each)
    this.validUntilMs = -Infinity
  }

  /** Old records drop out of the replica instead, and are then published as missing. */
  needsRenewal() {
    return false
  }
}
