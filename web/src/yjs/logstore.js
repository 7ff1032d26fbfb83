/**
 * A document in its room's log: the newest snapshot and the records after that snapshot's cursor,
 * or else the whole log. A trimmed log without a snapshot holds only remains, which are ignored.
 */

import { positionOf } from '../wire/logwire.js'
import { eventIdOf } from '../base/events.js'
import { Replica, SNAPSHOT, cursorOf, isRecord, writeSnapshot } from './records.js'

const SLACK_BYTES = 64_000
const EDITED_AGE = 0.05 // part of the retention after which an edit renews the document
const OPEN_AGE = 0.5 // the same for a document that is only open

/** @typedef {import('srpnode').Message} Message */
/** @typedef {import('../wire/logwire.js').Listed} Listed */

export class LogStore {
  bytesPerMs = 100 // of a slow member's upload
  replica = new Replica()
  /** @type {string | undefined} */
  cursor // of the last record read
  /** @type {Listed | undefined} */
  base // the snapshot, or else the first record of the log
  oldestMs = Infinity // commit time of the first necessary record to expire
  isTrimmed = false
  documentBytes = 0 // when it was last encoded
  /** @type {Promise<unknown>} */
  reading = Promise.resolve()

  /**
   * @param {import('srpnode').Subcluster} room
   * @param {(records: Message[]) => void} apply
   */
  constructor(room, apply) {
    this.room = room
    this.apply = apply
    this.log = room.network.log
    this.feed = room.courier.feed
  }

  get retentionMs() {
    return this.log.retentionMs
  }

  /** Whether the room's live events have started after the last record that we read. */
  get isBehind() {
    return positionOf(this.feed.bookmark.cursor) > positionOf(this.cursor)
  }

  /** Reads to the end of the log. */
  refresh() {
    const done = this.reading.then(() => this.read())
    this.reading = done.catch(() => {})
    return done
  }

  async read() {
    const known = new Map(this.room.history().map(message => [message.cursor, message]))
    /** @param {Listed} listed */
    const load = async listed => {
      const message = known.get(listed.cursor) ?? (await this.feed.archive.load(listed))
      if (message) message.event = this.room.names.get(message.eventId) ?? ''
      return isRecord(message) ? message : null
    }
    await this.findBase(load)
    for (let more = !this.isTrimmed; more;) {
      const page = await this.feed.archive.page({ op: 'read', after: this.cursor })
      if (page.gap) this.restart(undefined)
      const records = []
      for (const listed of page.records) {
        const isRead = listed.cursor === this.base?.cursor && this.replica.bytes > 0
        if (!isRead) records.push(await load(listed))
        this.oldestMs = Math.min(this.oldestMs, listed.committedMs)
      }
      this.take(records.filter(Boolean))
      this.cursor = page.cursor
      more = page.more
    }
  }

  /**
   * Starts over if the log has another base than before.
   * @param {(listed: Listed) => Promise<Message | null>} load
   */
  async findBase(load) {
    const { archive } = this.feed
    const passed = this.feed.bookmark.cursor // a snapshot that `find` misses comes after this
    const [newest] = (await archive.page({ op: 'find', event: eventIdOf(SNAPSHOT) })).records
    if (newest && newest.cursor === this.base?.cursor) return
    const snapshot = newest && (await load(newest))
    if (snapshot) {
      this.restart(newest, cursorOf(snapshot) || undefined)
      return this.take([snapshot])
    }
    const { records, cursor } = await archive.page({ op: 'read', limit: 1 })
    if (positionOf(cursor) > records.length) {
      this.restart(undefined, passed)
      this.isTrimmed = true
    } else if (!this.base || records[0]?.cursor !== this.base.cursor) this.restart(records[0])
  }

  /**
   * @param {Listed | undefined} base
   * @param {string} [cursor]
   */
  restart(base, cursor) {
    this.base = base
    this.cursor = cursor
    this.replica = new Replica()
    this.oldestMs = Infinity
    this.isTrimmed = false
  }

  /** @param {Message[]} records */
  take(records) {
    for (const record of records) this.replica.add(record)
    this.apply(records)
  }

  /**
   * Whether a batch would lack the records that it builds on, now or too soon.
   * @param {boolean} isEdited
   */
  needsRenewal(isEdited) {
    const ageMs = this.log.clock.time() - this.oldestMs
    return this.isTrimmed || ageMs > this.retentionMs * (isEdited ? EDITED_AGE : OPEN_AGE)
  }

  /**
   * A snapshot, if the document needs renewal or if that halves a latecomer's download.
   * @param {import('yjs').Doc} doc
   * @param {boolean} isEdited
   */
  snapshotIfDue(doc, isEdited) {
    if (this.needsRenewal(isEdited)) return writeSnapshot(doc, this.cursor ?? '')
    const isWasteful = () => this.replica.bytes > 2 * this.documentBytes + SLACK_BYTES
    if (!isEdited || !isWasteful()) return null
    const snapshot = writeSnapshot(doc, this.cursor ?? '')
    this.documentBytes = snapshot.length
    return isWasteful() ? snapshot : null
  }
}
