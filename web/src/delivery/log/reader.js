/** Follows the log of one room from its cursor, at the pace of the application. */

import { PAGE_RECORDS_MAX, positionOf, readRecord } from '../../wire/logwire.js'
import { Tail } from './archive.js'
import { isTransient } from './connection.js'

const DOWNLOADS_MAX = 256 // large records that wait for their turn

/** @typedef {import('../../base/events.js').Message} Message */
/** @typedef {import('../../wire/logwire.js').Listed} Listed */
/** @typedef {import('../../wire/logwire.js').Page} Page */

/**
 * @typedef {object} Sink
 * @property {boolean} isOrdered  it takes large records in their place, too
 * @property {(record: Listed, packets: import('../../wire/packet.js').Packet[],
 *   done: () => void) => void} take
 * @property {(cursor: string) => boolean} skipOwn  whether the record is ours and needs no download
 * @property {() => Promise<void>} ready  waits until the application can take more
 * @property {(isSynced: boolean) => void} synced
 * @property {() => void} gap
 * @property {(error: Error) => void} failed
 */

export class Reader {
  /** @type {{record: Listed, done: () => void}[]} */
  downloads = []
  isAtEnd = false
  /** @type {Tail | null} */
  tail = null
  /** @type {{position: number, before?: string} | null} */
  edge = null // records up to this position are older than all that the application has
  /** @type {Promise<unknown>} */
  paging = Promise.resolve()

  /**
   * @param {import('./archive.js').Archive} archive
   * @param {import('./bookmark.js').Bookmark} bookmark
   * @param {Sink} sink
   */
  constructor(archive, bookmark, sink) {
    this.archive = archive
    this.log = archive.log
    this.bookmark = bookmark
    this.sink = sink
  }

  /** @param {number} [latest]  how many events to start with if there is no cursor */
  async run(latest) {
    for (const hold of [...this.bookmark.stragglers]) {
      await this.persist(() => this.readStraggler(hold))
    }
    if (latest !== undefined && this.bookmark.cursor === undefined) {
      await this.persist(async () => this.takePage(await this.findLatest(latest)))
    }
    let isOpen = true
    while (isOpen) isOpen = await this.persist(() => this.readPage())
  }

  /** @param {import('./bookmark.js').Hold} hold  of an event that an earlier run did not finish */
  async readStraggler(hold) {
    const { archive, bookmark, sink } = this
    const page = await archive.page({ op: 'read', after: hold.cursor || undefined, limit: 1 })
    const [record] = page.records
    const bytes = record && (await archive.download(record))
    await this.waitForSink()
    archive.checkOpen()
    if (page.gap || !bytes) sink.gap()
    if (page.gap) bookmark.noteGap(true)
    if (bytes) sink.take(record, readRecord(bytes), () => bookmark.release(hold))
    else bookmark.release(hold)
  }

  /** The room can end before the caller resumes, and would then finish a record unheard. */
  async waitForSink() {
    const pause = this.log.clock.yieldIfDue()
    if (pause) await pause
    await this.sink.ready()
    this.archive.checkOpen()
  }

  /**
   * Repeats a task until it succeeds. Returns false if the room is left first.
   * @param {() => Promise<void>} task
   */
  async persist(task) {
    const { archive, log } = this
    const hasEnded = () => archive.isClosed || log.waiters.isClosed
    /** @param {any} error */
    const isRepeated = error => {
      if (!hasEnded() && !isTransient(error)) this.sink.failed(error)
      return !hasEnded()
    }
    try {
      await log.retries.run(task, isMet => archive.until(isMet), { isRepeated })
      return true
    } catch (error) {
      if (hasEnded()) return false
      throw error
    }
  }

  /**
   * @param {number} count
   * @returns {Promise<Page>}
   */
  async findLatest(count) {
    /** @type {Listed[]} */
    const records = []
    let page, newest
    do {
      const limit = Math.min(count - records.length, PAGE_RECORDS_MAX)
      page = await this.archive.page({ op: 'back', before: records[0]?.cursor, limit })
      newest ??= page
      records.unshift(...page.records)
    } while (page.more && page.records.length && records.length < count)
    if (page.more) this.bookmark.horizonMs = records[0]?.committedMs ?? this.log.clock.time()
    // A restart must resume before the first of these records, not at the newest ones of its time.
    const before = records[0]?.cursor
    const earlier =
      page.more && before && (await this.archive.page({ op: 'back', before, limit: 1 }))
    if (before) this.bookmark.advance(earlier ? earlier.records[0]?.cursor : '')
    return { ...newest, records }
  }

  async readPage() {
    if (!this.tail) await this.archive.until(() => this.log.connection)
    try {
      this.archive.checkOpen()
      this.tail ??= new Tail(this.archive, this.bookmark.cursor || undefined)
      const page = await this.tail.take()
      await this.takePage(page)
      if (!page.more) this.bookmark.noteGap(false)
      this.setAtEnd(!page.more)
    } catch (error) {
      this.tail = null
      this.setAtEnd(false)
      this.sink.synced(false)
      throw error
    }
  }

  /** @param {Page} page */
  async takePage({ records, cursor, gap }) {
    const { archive, bookmark, downloads, sink } = this
    if (gap) sink.gap()
    if (gap) bookmark.noteGap(true)
    if (gap || !this.edge) {
      const before = records[0]?.cursor
      this.edge = { before, position: before ? positionOf(before) - 1 : positionOf(cursor) }
      this.log.waiters.notify()
    }
    this.edge.before ??= records[0]?.cursor
    for (const record of records) {
      if (downloads.length >= DOWNLOADS_MAX)
        await archive.until(() => downloads.length < DOWNLOADS_MAX)
      const bytes = record.bytes ?? (sink.isOrdered ? await archive.download(record) : undefined)
      await this.waitForSink()
      archive.checkOpen()
      const done = bookmark.pass(record)
      if (bytes !== undefined) this.take(record, bytes, done)
      else if (downloads.push({ record, done }) === 1) this.persist(() => this.downloadAll())
    }
    if (sink.isOrdered && records.length) await this.waitForSink() // #synced and #gap follow the last event
    bookmark.advance(cursor)
  }

  /**
   * @param {Listed} record
   * @param {Uint8Array | null} bytes  null if it was removed before we could download it
   * @param {() => void} done
   */
  take(record, bytes, done) {
    if (bytes) return this.sink.take(record, readRecord(bytes), done)
    this.sink.gap()
    done()
  }

  async downloadAll() {
    const { archive, downloads, sink } = this
    while (downloads.length) {
      const [{ record, done }] = downloads
      const isOwn = sink.skipOwn(record.cursor)
      const bytes = !isOwn && (await archive.download(record))
      await this.waitForSink()
      archive.checkOpen()
      if (isOwn) done()
      else this.take(record, bytes, done)
      downloads.shift()
      this.log.waiters.notify()
    }
    this.setAtEnd(this.isAtEnd)
  }

  /** @param {boolean} isAtEnd */
  setAtEnd(isAtEnd) {
    this.isAtEnd = isAtEnd
    if (isAtEnd && !this.downloads.length && this.log.connection) this.sink.synced(true)
  }

  /**
   * The next older events, oldest first. Concurrent calls get consecutive pages.
   * @param {number} count
   * @param {number} timeoutMs
   * @param {(message: Message) => boolean} isNew
   */
  older(count, timeoutMs, isNew) {
    const endMs = this.log.clock.now() + timeoutMs
    const previous = this.paging
    const paging = this.archive
      .within(previous, endMs)
      .then(() => this.pageBack(count, endMs, isNew))
    this.paging = Promise.allSettled([previous, paging]).then(() => {})
    return paging
  }

  /**
   * A failure leaves the edge where it was, so the next call skips nothing.
   * @param {number} count
   * @param {number} endMs
   * @param {(message: Message) => boolean} isNew
   */
  async pageBack(count, endMs, isNew) {
    const { archive, log } = this
    await archive.untilOrRefused(() => this.edge || log.hasHistory === false, endMs)
    if (log.hasHistory === false) return []
    if (log.refusal) throw log.refusal
    /** @type {Map<bigint, Message>} */
    const found = new Map()
    const { edge } = this
    let { before } = edge
    for (let more = true; more && found.size < count;) {
      const limit = Math.min(count - found.size, PAGE_RECORDS_MAX)
      const page = await archive.page({ op: 'back', before, limit }, endMs)
      for (const record of page.records.reverse()) {
        await log.clock.yieldIfDue()
        before = record.cursor
        const bytes = positionOf(before) <= edge.position && (await archive.download(record, endMs))
        if (bytes === null) this.sink.gap()
        const message = bytes && archive.open(record, readRecord(bytes))
        if (message && isNew(message)) found.set(message.trace.id, message)
      }
      if (page.gap) this.sink.gap()
      more = page.more && page.records.length > 0
    }
    edge.before = before
    return [...found.values()].reverse()
  }
}
