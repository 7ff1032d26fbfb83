/**
 * A document in its room's log: the newest snapshot and the records after that snapshot's cursor,
 * or else the whole log. A trimmed log without a snapshot holds only remains, which are ignored.
 * So a document that is opened just as its log expires can lack the edits that were made while its
 * last snapshot uploaded.
 */

import { positionOf, readPage } from '../wire/logwire.js'
import { eventIdOf } from '../base/events.js'
import { Replica, SNAPSHOT, cursorOf, isDeletion, isEmpty, isRecord } from './records.js'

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
  /** @type {string | undefined} */
  start // the snapshot's cursor
  oldestMs = Infinity // commit time of the first necessary record to expire
  isTrimmed = false
  hasDeletions = false // in a protected document that we edit, so the log has deleted text
  partsEnd = 0 // up to this position, batches are parts of the snapshot, which list old deletions
  offsetMs = 0 // of the server's time from our monotonic clock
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
    this.reader = room.courier.reader
  }

  get retentionMs() {
    return this.log.retentionMs
  }

  /** The server's time, which each refresh learns anew. */
  get timeMs() {
    return this.log.clock.now() + this.offsetMs
  }

  set timeMs(timeMs) {
    this.offsetMs = timeMs - this.log.clock.now()
  }

  /** Whether the room's live events have started after the last record that we read. */
  get isBehind() {
    return positionOf(this.reader.bookmark.cursor) > positionOf(this.cursor)
  }

  /** Reads to the end of the log. */
  refresh() {
    const done = this.reading.then(() => this.read())
    this.reading = done.catch(() => {})
    return done
  }

  async read() {
    const known = new Map(this.room.kept.list().map(message => [message.cursor, message]))
    /** @param {Listed} listed */
    const load = async listed => {
      const message = known.get(listed.cursor) ?? (await this.reader.archive.load(listed))
      if (message) message.event = this.room.names.get(message.eventId) ?? ''
      return isRecord(message) ? message : null
    }
    await this.findBase(load)
    for (let more = !this.isTrimmed; more;) {
      const page = await this.reader.archive.page({ op: 'read', after: this.cursor })
      if (page.gap) this.restart(undefined)
      const records = []
      for (const listed of page.records) {
        const isRead = listed.cursor === this.base?.cursor && this.replica.bytes > 0
        if (!isRead) records.push(await load(listed))
        const mayDelete = this.room.isOwner && !isRead && positionOf(listed.cursor) > this.partsEnd
        if (mayDelete) this.hasDeletions ||= isDeletion(records.at(-1))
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
    const { archive } = this.reader
    const passed = this.reader.bookmark.cursor // a snapshot that `find` misses comes after this
    const newest = await this.findSnapshot()
    if (newest && newest.cursor === this.base?.cursor) return
    const snapshot = newest && (await load(newest))
    if (snapshot) {
      this.restart(newest, cursorOf(snapshot) || undefined)
      if (isEmpty(snapshot)) this.partsEnd = positionOf(newest.cursor)
      return this.take([snapshot])
    }
    const { records, cursor } = await archive.page({ op: 'read', limit: 1 })
    if (positionOf(cursor) > records.length) {
      // Records are also missing if another editor has just replaced them.
      if ((await this.findSnapshot())?.cursor !== newest?.cursor) return this.findBase(load)
      this.restart(undefined, passed)
      this.isTrimmed = true
    } else if (!this.base || records[0]?.cursor !== this.base.cursor) this.restart(records[0])
  }

  async findSnapshot() {
    const response = await this.reader.archive.request({ op: 'find', event: eventIdOf(SNAPSHOT) })
    if (response.header.time_ms) this.timeMs = response.header.time_ms
    return readPage(response)?.records[0]
  }

  /** Whether the log still has records that its snapshot contains. */
  async hasLeftovers() {
    const { start } = this
    if (!start) return false
    const [oldest] = (await this.reader.archive.page({ op: 'read', limit: 1 })).records
    return Boolean(oldest) && positionOf(oldest.cursor) <= positionOf(start)
  }

  /** Reads a snapshot that we have just written, which therefore is not old. */
  async refreshAfterSnapshot() {
    await this.refresh()
    if (this.base) this.timeMs = Math.min(this.timeMs, this.base.committedMs)
  }

  /**
   * @param {Listed | undefined} base
   * @param {string} [cursor]
   */
  restart(base, cursor) {
    this.base = base
    this.cursor = this.start = cursor
    this.replica = new Replica()
    this.oldestMs = Infinity
    this.isTrimmed = false
    this.hasDeletions = false
    this.partsEnd = 0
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
    const ageMs = this.timeMs - this.oldestMs
    return this.isTrimmed || ageMs > this.retentionMs * (isEdited ? EDITED_AGE : OPEN_AGE)
  }
}
