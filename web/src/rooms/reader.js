/**
 * A position in a room's log, from which on(), latest(), watch() and consume() read.
 *
 * Invariants:
 *   - A reader holds at most two pages, and shares nothing with others but the room's `follow`.
 *   - Every record becomes a step, in the log's order. A missing record becomes a gap.
 *   - Every wait ends as soon as the reader is stopped, by throwing the reason.
 */

import { free } from '../base/free.js'
import { RecentIds } from '../base/ids.js'
import { startStopwatch } from '../base/stopwatch.js'
import { warnOnce } from '../base/warn.js'
import { Archive, Tail } from '../delivery/log/archive.js'
import { isTransient, unavailable } from '../delivery/log/connection.js'
import { PAGE_RECORDS_MAX, START, positionOf } from '../wire/logwire.js'
import { describeNames } from './arguments.js'
import { DRIFT, MARGIN_MS } from './progress.js'
import { openRecord, readNameHash, toEvent } from './records.js'
import { abortable, onExpiry, until } from './waiting.js'

const RECENT_MAX = 8192 // IDs, to drop repeats: more than an outbox holds
const PAGE_GROWTH = 4
const SAMPLE_PART = 1 / 5 // of the wanted events
const SHARE_MIN = 1 / 8 // the round trip of a page costs as much as this part of its records

const NO_EVENT = '0'.repeat(64)

/** @typedef {import('../wire/logwire.js').Listed} Listed */
/** @typedef {import('../wire/logwire.js').Page} Page */
/** @typedef {import('./schema.js').RoomEvent} RoomEvent */

/**
 * @typedef {object} Gap
 * @property {import('./errors.js').GapError['code']} code
 * @property {number} [nextMs]  the commit time of the record after it
 */

/**
 * @typedef {object} Step
 * @property {string} [cursor]  the position after this step
 * @property {RoomEvent} [event]
 * @property {number} [committedMs]  of the event
 * @property {Gap} [gap]
 * @property {boolean} [isRepeat]  of a recent event
 * @property {boolean} [isFirst]  its cursor stands for 'start'
 * @property {boolean} [endsPage]
 * @property {boolean} [isAtEnd]  of the log
 */

/**
 * @typedef {object} Found
 * @property {ReturnType<typeof toList>} events  oldest first
 * @property {string} [before]  continues the search
 * @property {string} end  of the log
 * @property {Gap} [gap]
 * @property {boolean} hasExpired  the search has reached removed records
 */

/** @param {number} position */
const cursorAt = position => START.replace('0', `${position}`)

/**
 * Stands for the start of a page. Unlike 'start', it reveals later if these records have expired.
 * With a filter, only a page with a gap or from 'start' is certain to list its first record.
 * @param {Page} page
 */
const cursorBefore = ({ cursor, records: [first] }) =>
  first ? cursorAt(positionOf(first.cursor) - 1) : cursor

/**
 * The server does not know a cursor from cursorBefore(), and so always reports a gap after it.
 * @param {string} after
 * @param {Page} page
 * @returns {Gap | null}
 */
function findGap(after, page) {
  if (!page.gap || after === cursorBefore(page)) return null
  if (after === 'start') return { code: '' }
  const code = positionOf(cursorBefore(page)) > positionOf(after) ? 'expired' : 'restored'
  return { code, nextMs: page.records[0]?.committedMs }
}

/**
 * Compares the records that each way downloads, from a server that filters only `read` by name.
 * @param {number} behind  the records up to the end of the log
 * @param {number} share  of the reader's names in them
 * @param {number} count  of the wanted events
 */
const isLookingBackCheaper = (behind, share, count) =>
  count / share < behind * Math.max(share, SHARE_MIN)

/** @internal */
export class Reader {
  timeoutMs = Infinity // for each response
  #recent = new RecentIds(RECENT_MAX)
  #stopping = new AbortController()
  #isFollowing = false

  /**
   * @param {import('./status.js').Server} server
   * @param {import('../wire/packing.js').Packer} packer
   * @param {import('./arguments.js').Names} names
   * @param {string} [pastCursor]  of an event that was stored before this moment
   */
  constructor(server, packer, names, pastCursor) {
    const { clock, log } = server.network
    this.server = server
    this.log = log
    this.names = names
    this.archive = new Archive(log, packer, [...names.keys()])
    this.signal = this.#stopping.signal
    this.start = { nowMs: clock.now(), readAge: startStopwatch(clock), pastCursor }
  }

  /** @param {unknown} [reason] */
  stop(reason) {
    if (this.signal.aborted) return
    this.#stopping.abort(reason)
    if (this.#isFollowing) this.archive.close()
    else this.archive.cancel()
  }

  /**
   * Stops at an obstacle, instead of waiting for its end.
   * @param {(obstacle: Error) => boolean} isFatal
   */
  stopAtObstacle(isFatal = () => true) {
    const check = () => {
      const obstacle = this.server.findObstacle()
      if (obstacle && isFatal(obstacle)) this.stop(obstacle)
    }
    this.signal.addEventListener('abort', () => this.log.watchers.delete(check))
    if (!this.signal.aborted) this.log.watchers.add(check)
    check()
  }

  /**
   * Repeats a request until it succeeds. A reader with a timeout throws a refusal instead.
   * @template T
   * @param {() => Promise<T>} request
   * @returns {Promise<T>}
   */
  async #persist(request) {
    const { archive, log, server, signal, timeoutMs } = this
    const cancel = onExpiry(log.clock, { timeoutMs }, () => {
      this.stop(server.explainStall(timeoutMs))
    })
    /** @param {() => unknown} isMet */
    const wait = async isMet => {
      await until(log.waiters, isMet, { timeoutMs: Infinity, signal })
      if (log.waiters.isClosed) await abortable(new Promise(() => {}), signal) // the room closes next
    }
    try {
      signal.throwIfAborted()
      return await log.retries.run(() => abortable(request(), signal), wait, {
        onOutcome: archive.onOutcome,
        isRepeated: error => this.#isRepeated(error)
      })
    } finally {
      cancel()
    }
  }

  /** @param {any} error */
  #isRepeated(error) {
    this.signal.throwIfAborted()
    if (isTransient(error) || this.log.waiters.isClosed) return true
    if (this.timeoutMs < Infinity) return false
    warnOnce(`cannot read history, retrying: ${error.message}`)
    return true
  }

  /** @param {import('../wire/logwire.js').Header} header */
  #page(header) {
    return this.#persist(() => this.archive.page(header))
  }

  /** @param {Gap} gap */
  #noteGap(gap = { code: '' }) {
    this.log.core.count('history_gaps')
    return gap
  }

  /** @param {string} after  a cursor or 'start' */
  #peek(after) {
    return this.#page({ op: 'read', after: after === 'start' ? undefined : after, limit: 1 })
  }

  /** @param {string} after */
  async findGapAfter(after) {
    return findGap(after, await this.#peek(after))
  }

  /** The position up to which the server has removed the records. */
  async findFloor() {
    return positionOf(cursorBefore(await this.#peek('start')))
  }

  /** For reading the log once more, whose events would otherwise count as repeats. */
  forgetEvents() {
    this.#recent = new RecentIds(RECENT_MAX)
  }

  /**
   * The number of records that follow() would pass.
   * @param {string} after
   */
  async countAfter(after) {
    const start = cursorBefore(await this.#peek(after))
    const { cursor: end } = await this.#page({ op: 'back', limit: 0 })
    return Math.max(0, positionOf(end) - positionOf(start))
  }

  /**
   * The steps after a cursor, without end and across outages.
   * @param {string} after  a cursor or 'start'
   * @returns {AsyncGenerator<Step>}
   */
  async *follow(after) {
    const takePage = this.#openTail(after === 'start' ? undefined : after)
    for (;;) {
      const page = await this.#persist(takePage)
      const gap = findGap(after, page)
      if (gap) yield { gap: this.#noteGap(gap) }
      else if (after === 'start') yield { cursor: cursorBefore(page), isFirst: true }
      after = page.cursor
      for (const record of page.records) {
        await this.log.clock.yieldIfDue()
        this.signal.throwIfAborted()
        yield await this.#open(record)
      }
      yield { cursor: page.cursor, endsPage: true, isAtEnd: !page.more }
    }
  }

  /**
   * Returns the function that takes the next page, also after a failure.
   * @param {string | undefined} after
   */
  #openTail(after) {
    let tail = null
    this.#isFollowing = true
    return async () => {
      try {
        if (!tail) await this.archive.until(() => this.log.connection)
        this.archive.checkOpen()
        tail ??= new Tail(this.archive, after)
        const page = await tail.take()
        after = page.cursor
        return page
      } catch (error) {
        tail = null
        throw error
      }
    }
  }

  /**
   * Other names cost no decryption, and only the first part of a large record.
   * @param {Listed} record
   * @returns {Promise<Step>}
   */
  async #open(record) {
    const { cursor } = record
    const head = record.bytes ?? (await this.#persist(() => this.#fetchHead(cursor)))
    const name = head && this.names.get(readNameHash(head))
    if (head && !name) return { cursor }
    const bytes =
      record.bytes ?? (head && (await this.#persist(() => this.archive.download(record))))
    if (!bytes) return { cursor, gap: this.#noteGap() }
    const message = openRecord(this.archive, bytes)
    if (!message) return { cursor }
    if (!this.#admit(message.trace.id)) return { cursor, isRepeat: true }
    const event = toEvent(name, message, cursor)
    free(message)
    return { cursor, event, committedMs: record.committedMs }
  }

  /**
   * Returns false for a recent repeat.
   * @param {bigint} id
   */
  #admit(id) {
    const isRepeat = this.#recent.has(id)
    if (isRepeat) this.log.core.count('drop_history_replay')
    else this.#recent.add(id)
    return !isRepeat
  }

  /** @param {string} cursor */
  async #fetchHead(cursor) {
    try {
      return (await this.archive.request({ op: 'fetch', cursor, offset: 0 })).body
    } catch (error) {
      if (error.code === 'gone') return null
      throw error
    }
  }

  /** Where the log ended when this reader was made, or a little earlier. `cursor` may be 'start'. */
  async findStart() {
    const serverMs = await this.askTime()
    const { ageMs, jumpMs } = this.start.readAge()
    const startMs = Math.trunc(serverMs - ageMs * (1 + DRIFT) - MARGIN_MS)
    const mark = { timeMs: startMs, ids: [], seenMs: this.start.nowMs }
    /** @param {Listed} record */
    const isPast = record => record.committedMs < startMs
    let before
    for (let limit = 1; ; limit = Math.min(PAGE_GROWTH * limit, PAGE_RECORDS_MAX)) {
      const { records, more } = await this.#page({ op: 'back', before, limit })
      // Concurrent commits can have their times out of order, so the first new record counts.
      const firstNew = records.findIndex(record => !isPast(record))
      const known = records.findIndex(({ cursor }) => cursor === this.start.pastCursor)
      const past = records[Math.max(known, (firstNew < 0 ? records.length : firstNew) - 1)]
      if (past) {
        if (isPast(past) && past.committedMs >= startMs - jumpMs) this.#warnOfJump(jumpMs)
        const isCovered = past.committedMs < mark.timeMs
        return { cursor: past.cursor, mark: isCovered ? mark : this.#markAfter(past) }
      }
      before = records[0]?.cursor
      // Reading after START reports a gap if the log has lost its first records.
      if (!more || !before) return { cursor: ageMs > this.log.retentionMs ? START : 'start', mark }
    }
  }

  /**
   * A clock that is set after booting looks the same as a pause, and must bring no old commands.
   * @param {number} jumpMs
   */
  #warnOfJump(jumpMs) {
    warnOnce(
      `the clock jumped by ${Math.round(jumpMs / 1000)} s before the server responded, so any ` +
        `events of ${describeNames(this.names)} from that time are skipped. If this machine was ` +
        'paused and needs them, pass a cursor as `after`'
    )
  }

  /**
   * The time that a commit would get now.
   * @returns {Promise<number>}
   */
  askTime() {
    return this.#persist(async () => {
      const { header } = await this.archive.request({ op: 'find', event: NO_EVENT })
      // The time is missing if a reload has just removed the application.
      if (!header.time_ms) throw unavailable('the server does not tell its time')
      return header.time_ms
    })
  }

  /**
   * Returns null if the log does not have the cursor's record.
   * @param {string} cursor
   */
  async findMark(cursor) {
    const before = cursorAt(positionOf(cursor) + 2)
    const { records } = await this.#page({ op: 'back', before, limit: 2 })
    const record = records.find(each => each.cursor === cursor)
    if (!record) return null
    const last = records.at(-1)
    const isWithinCommit = last !== record && last.committedMs === record.committedMs
    const mark = this.#markAfter(record)
    return isWithinCommit ? { ...mark, timeMs: record.committedMs } : mark
  }

  /** @param {Listed} record */
  #markAfter({ committedMs }) {
    return { timeMs: committedMs + 1, ids: [], seenMs: this.log.clock.now() }
  }

  /**
   * The newest events.
   * @param {number} count
   * @param {string} [before]  a cursor
   * @returns {Promise<Found>}
   */
  async lookBack(count, before) {
    /** @type {RoomEvent[]} */
    const events = []
    const { names } = this.archive
    let searched = 0
    let end, gap, more, floor
    do {
      const others = searched - events.length
      const limit = Math.min(Math.max(count - events.length, others), PAGE_RECORDS_MAX)
      searched += limit
      const page = await this.#page({ op: 'back', before, limit, names })
      end ??= page.cursor ?? 'start'
      if (page.gap) gap = this.#noteGap()
      more = page.more && page.records.length > 0
      const oldest = page.records[0]?.cursor ?? before
      floor = oldest ? positionOf(oldest) - 1 : positionOf(page.cursor)
      while (page.records.length && events.length < count) {
        const step = await this.#open(page.records.pop())
        before = step.cursor
        gap ??= step.gap
        if (step.event) events.push(step.event)
      }
    } while (more && events.length < count)
    const hasExpired = !more && events.length < count && floor > 0
    return { events: toList(events.reverse(), !gap), before, end, gap, hasExpired }
  }

  /**
   * Gets the result of lookBack() from a local copy and the records after it. Returns null if the
   * copy cannot serve, or if looking back is cheaper.
   * @param {number} count
   * @param {import('./local/list.js').List} kept
   * @returns {Promise<Found | null>}
   */
  async readOn(count, kept) {
    const asking = this.#page({ op: 'back', before: cursorAt(kept.since + 2), limit: 0 })
    const [{ more: isRetained }, news] = await Promise.all([
      asking,
      this.#readNews(count, kept.cursor, asking)
    ])
    if (!news) return null
    const { end } = news
    // Asking for the floor costs a record, and it does not matter below a full list.
    const isFull = kept.events.length + news.events.length >= count
    const floor = isRetained && (isFull || !kept.since) ? 0 : await this.findFloor()
    const since = Math.max(kept.since, floor)
    const retained = [...kept.events, ...news.events].filter(
      each => positionOf(each.cursor) > since
    )
    const events = toList(retained.slice(-count), true)
    const hasRepeat = new Set(retained.map(({ id }) => id)).size < retained.length
    if (hasRepeat) return null
    if (events.length === count) return { events, before: events[0].cursor, end, hasExpired: false }
    if (since !== floor) return null // the copy does not reach back to the oldest record
    const before = positionOf(end) > floor ? cursorAt(since + 1) : undefined
    return { events, before, end, hasExpired: floor > 0 }
  }

  /**
   * The newest events after a cursor. Returns null at a gap or a repeat, which a look back treats
   * differently, and as soon as that is cheaper. So the first page is only a small sample.
   * @param {number} count
   * @param {string} after
   * @param {Promise<Page>} asking  for the end of the log
   */
  async #readNews(count, after, asking) {
    const { names } = this.archive
    let limit = Math.min(Math.ceil(count * SAMPLE_PART), PAGE_RECORDS_MAX)
    const readPage = () => this.#page({ op: 'read', after, limit, names })
    const [first, head] = await Promise.all([readPage(), asking])
    /** @type {RoomEvent[]} */
    let events = []
    for (let page = first; !page.gap; page = await readPage()) {
      const found = []
      for (const record of page.records) {
        const { event, gap, isRepeat } = await this.#open(record)
        if (gap || isRepeat) return null
        if (event) found.push(event)
      }
      events = events.concat(found).slice(-count)
      const behind = positionOf(head.cursor) - positionOf(page.cursor)
      if (!page.more || behind <= 0) return { events, end: page.cursor }
      const share = found.length / (positionOf(page.cursor) - positionOf(after))
      if (isLookingBackCheaper(behind, share, count)) return null
      after = page.cursor
      limit = Math.min(PAGE_GROWTH * limit, PAGE_RECORDS_MAX)
    }
    return null
  }
}

/**
 * @param {RoomEvent[]} events
 * @param {boolean} value
 */
export const toList = (events, value) =>
  /** @type {RoomEvent[] & {complete: boolean}} */ (
    Object.defineProperty(events, 'complete', { value })
  )
