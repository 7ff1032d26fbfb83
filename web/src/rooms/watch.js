/**
 * The list behind watch(): the stored events in the server's order, and then our unsent ones.
 *
 * Invariants:
 *   - An event is listed once. One of ours stays in `own` until the reader brings it, so that it
 *     does not vanish in between.
 *   - Each list is a new array, and an unchanged event is the same object in all of them.
 *   - A change of `synced` or `expired` causes a list, also without a new event.
 *
 * With `localFirst`, the list has two states:
 *
 *   HELD --the server's list is complete--> LIVE --a gap--> HELD
 *
 * While it is HELD, the listener gets the list from before in place of `stored`, our confirmed
 * events stay in `own`, and only `own` enters the local copy.
 */

import { warnOnce } from '../base/warn.js'
import { START, positionOf } from '../wire/logwire.js'
import { describeNames } from './arguments.js'
import { explainGap, logGap } from './gaps.js'
import { Listener } from './listener.js'
import { toList } from './reader.js'
import { toQueuedEvent } from './records.js'
import { until } from './waiting.js'

const EVENTS_MANY = 5000
const FLOOR_CHECK_MS = 3_600_000

/** @typedef {import('../delivery/publishing/publisher.js').Entry} Entry */
/** @typedef {import('./schema.js').RoomEvent & {pending: boolean}} Watched */
/** @typedef {import('./reader.js').Reader} Reader */
/** @typedef {{events: Watched[], expired: boolean, ids: Set<string>}} Shown */

/** @internal */
export class Watch {
  /** @type {Watched[]} */
  #stored = []
  /** @type {Set<string>} */
  #ids = new Set() // of the stored events
  /** @type {Map<Entry, Watched>} */
  #own = new Map()
  /** @type {string | undefined} */
  #before // where older() continues; there is nothing older without it
  #since = Infinity // the position after which the list is what a look back would find
  #isLookingBack = false
  #hasNews = true // the first list is due even if it is empty
  #isSynced = false // the last page has reached the end of the log
  #hasExpired = false
  /** @type {string | undefined} */
  #cursor // up to which the log is read
  /** @type {Shown | null} */
  #held = null
  /** @type {unknown} */
  #floorConnection // over which we have last learned where the log starts
  #isSaveDue = false
  /** @type {import('./local/list.js').ListCopy | undefined} */
  #copy

  /**
   * @param {Reader} reader
   * @param {import('./sender.js').Sender} sender
   * @param {(events: any) => unknown} callback
   * @param {import('./schema.js').GapHandler} onGap
   */
  constructor(reader, sender, callback, onGap = logGap) {
    this.reader = reader
    this.sender = sender
    this.label = `watch(${describeNames(reader.names)})`
    this.listener = new Listener(() => callback(this.#list()), this.label)
    /** @type {Listener<import('./reader.js').Gap>} */
    this.gaps = new Listener(({ code }) => onGap(explainGap(reader.names, code)), 'onGap')
  }

  /**
   * Runs until close().
   * @param {number} [latest]
   * @param {import('./local/list.js').ListCopy} [copy]
   */
  async run(latest, copy) {
    this.#isLookingBack = latest !== undefined // older() waits for the first events
    const kept = copy && (await copy.load())
    this.reader.signal.throwIfAborted()
    this.#copy = copy
    copy?.onLoss(() => this.#saveSoon())
    this.sender.watchers.add(this.#noteOwn)
    for (const entry of this.sender.entries) this.#noteOwn(entry)
    if (kept) this.#hold(kept.events.concat(kept.own), kept.expired)
    await Promise.all([this.#read(latest, kept), copy && this.#checkFloorRegularly()])
  }

  /**
   * @param {number | undefined} latest
   * @param {import('./local/list.js').Kept | null} [kept]
   */
  async #read(latest, kept) {
    if (kept?.cursor && latest === undefined) await this.#resume(kept)
    else if (kept?.since < Infinity) await this.#resumeLatest(latest, kept)
    for (;;) {
      const after = latest === undefined ? 'start' : (await this.#lookBack(this.reader, latest)).end
      await this.#follow(after)
    }
  }

  /**
   * Shows a list until the server's is complete. Queued events remain in `own`, which follows them.
   * @param {Watched[]} list
   * @param {boolean} expired
   */
  #hold(list, expired) {
    const queued = new Set([...this.#own.values()].map(({ id }) => id))
    const events = list.filter(({ id, pending }) => !pending || !queued.has(id))
    this.#held = { events, expired, ids: new Set(events.map(({ id }) => id)) }
    this.#isSynced = false
    this.listener.replace(null)
  }

  /** @param {import('./local/list.js').Kept} kept */
  #resume({ events, cursor, expired }) {
    this.#stored = [...events]
    this.#ids = new Set(events.map(({ id }) => id))
    this.#hasExpired = expired
    return this.#follow(cursor, true)
  }

  /**
   * @param {number} latest
   * @param {import('./local/list.js').Kept} kept
   */
  async #resumeLatest(latest, kept) {
    const found = await this.reader.readOn(latest, kept)
    if (!found) return this.reader.forgetEvents()
    this.#prepend(found)
    this.#endLookBack()
    await this.#follow(found.end)
  }

  /**
   * Returns only with `localFirst`, when the list must be read again after a gap.
   * @param {string} after
   * @param {boolean} [isResumed]  from the copy, whose gap loses nothing that a new list would have
   */
  async #follow(after, isResumed = false) {
    let isLoading = after === 'start' // the next attempt would meet the same lost records
    for await (const step of this.reader.follow(after)) {
      const { cursor, event, gap, isRepeat, isFirst, endsPage, isAtEnd } = step
      const isBroken = gap?.code === 'restored' || (gap?.code === 'expired' && !isLoading)
      if (gap || isRepeat || this.#ids.has(event?.id)) this.#since = Infinity
      if (gap || (isFirst && positionOf(cursor) > 0)) this.#noteExpiry()
      if (gap && !(isBroken && isResumed && this.#held)) await this.gaps.call(gap)
      if (isBroken && this.#copy) return this.#startAgain()
      if (gap || isFirst) this.#floorConnection = isFirst && this.reader.log.connection
      if (event) this.#stored.push(...this.#admit([event]))
      if (isAtEnd) isLoading = false
      const isFloorKnown = !this.#copy || this.#floorConnection === this.reader.log.connection
      if (isAtEnd && !isFloorKnown) await Promise.all([this.#dropRemoved(), this.#dropLost(cursor)])
      if (isAtEnd) this.#held = null
      if (endsPage && !this.#held) this.#finishPage(cursor, isAtEnd)
    }
  }

  /**
   * @param {string | undefined} cursor
   * @param {boolean} isAtEnd
   */
  #finishPage(cursor = START, isAtEnd = false) {
    this.#dropOwnThrough(cursor)
    // A backlog of other names leaves the list as whole as it was.
    if (isAtEnd || this.#hasNews) this.#setSynced(isAtEnd)
    if (isAtEnd) this.#saveSoon()
    if (isAtEnd || this.#stored.length) this.#showNews()
  }

  async #checkFloorRegularly() {
    const { log, signal } = this.reader
    for (;;) {
      await until(log.waiters, () => false, { timeoutMs: FLOOR_CHECK_MS, signal })
      await this.#dropRemoved()
      if (!this.#isSynced) continue
      this.#saveSoon()
      this.#showNews()
    }
  }

  /** A reader that has passed the removed records gets no gap, so we ask where the log starts. */
  async #dropRemoved() {
    this.#floorConnection = this.reader.log.connection
    const floor = await this.reader.findFloor()
    this.#since = Math.max(this.#since, floor)
    const removed = this.#stored.filter(({ cursor }) => positionOf(cursor) <= floor)
    if (removed.length || (floor > 0 && !this.#before)) this.#noteExpiry()
    if (!removed.length) return
    for (const { id } of removed) this.#ids.delete(id)
    this.#stored = this.#stored.slice(removed.length)
    this.#hasNews = true
  }

  /**
   * A restore can take our confirmed events before the reader has them, which causes no gap either.
   * @param {string} end  of the log
   */
  async #dropLost(end) {
    for (const entry of this.#own.keys()) {
      if (!entry.cursor || positionOf(entry.cursor) <= positionOf(end)) continue
      if (!(await this.reader.findGapAfter(entry.cursor))) return
      this.#dropOwn(entry)
    }
  }

  /** Our confirmed events may be gone too, so they are only held. */
  async #startAgain() {
    await until(this.reader.log.waiters, () => !this.#isLookingBack, this.reader)
    this.#hold(this.#list(), (this.#held ?? this.#live).expired)
    for (const entry of this.#own.keys()) if (entry.cursor) this.#own.delete(entry)
    this.#stored = []
    this.#ids.clear()
    this.#before = undefined
    this.#cursor = undefined
    this.#hasExpired = false
    this.reader.forgetEvents()
  }

  /** The changes of one moment share a write. */
  #saveSoon() {
    if (!this.#copy || this.#isSaveDue) return
    this.#isSaveDue = true
    queueMicrotask(() => {
      this.#isSaveDue = false
      const own = [...this.#own.values()]
      const { events, expired } = this.#live
      const list = { events, expired, cursor: this.#cursor, since: this.#since }
      this.#copy.save(own, this.#isSynced && this.#cursor ? list : null)
    })
  }

  close() {
    this.sender.watchers.delete(this.#noteOwn)
    this.reader.stop()
    this.listener.close()
    this.gaps.close()
  }

  /**
   * Concurrent calls get consecutive events.
   * @param {Reader} reader  for this call alone
   * @param {number} count
   */
  async older(reader, count) {
    while (this.#isLookingBack) {
      const isFree = await until(reader.log.waiters, () => !this.#isLookingBack, reader)
      if (!isFree) throw reader.server.explainStall(reader.timeoutMs)
    }
    if (!this.#before) return toList([], true)
    return (await this.#lookBack(reader, count)).events
  }

  /**
   * @param {Reader} reader
   * @param {number} count
   */
  async #lookBack(reader, count) {
    this.#isLookingBack = true
    try {
      const found = await reader.lookBack(count, this.#before)
      this.#prepend(found)
      return found
    } finally {
      this.#endLookBack()
    }
  }

  #endLookBack() {
    this.#isLookingBack = false
    this.reader.log.waiters.notify()
  }

  /** @param {import('./reader.js').Found} found */
  #prepend(found) {
    if (!this.#before) this.#startAt(found)
    if (found.gap || found.hasExpired) this.#noteExpiry()
    if (found.gap) this.#since = Infinity
    this.#before = found.before
    this.#stored = this.#admit(found.events).concat(this.#stored)
    if (found.gap) this.gaps.replace(found.gap)
    this.#saveSoon()
    this.#showNews()
  }

  /** @param {import('./reader.js').Found} newest */
  #startAt({ before, end }) {
    this.#dropOwnThrough(end === 'start' ? START : end)
    this.#since = before ? positionOf(before) - 1 : positionOf(this.#cursor)
    this.#floorConnection = this.reader.log.connection
    this.#held = null
    this.#setSynced(true)
  }

  /**
   * Returns the events that are not listed yet. Those from the copy stay the same objects.
   * @param {(import('./schema.js').RoomEvent | Watched)[]} events
   */
  #admit(events) {
    const news = events.filter(({ id }) => !this.#ids.has(id))
    for (const { id } of news) this.#ids.add(id)
    if (news.length) this.#hasNews = true
    const admitted = news.map(event => ('pending' in event ? event : { ...event, pending: false }))
    this.#copy?.remember(admitted)
    return admitted
  }

  /** @param {Entry} entry  which has entered or left the outbox */
  #noteOwn = entry => {
    if (![...this.reader.names.values()].includes(entry.event)) return
    const known = this.#own.get(entry)
    if (this.sender.entries.has(entry)) {
      this.#own.set(entry, known ?? { ...toQueuedEvent(entry), pending: true })
    } else if (known && entry.cursor && positionOf(entry.cursor) > positionOf(this.#cursor)) {
      this.#own.set(entry, { ...known, cursor: entry.cursor, pending: false })
    } else {
      this.#own.delete(entry)
    }
    if (known && !entry.cursor && !this.#own.has(entry)) this.#copy?.withdraw(known)
    this.#saveSoon()
    this.listener.replace(null)
  }

  /** @param {string} cursor  up to which the log is read */
  #dropOwnThrough(cursor) {
    this.#cursor = cursor
    for (const entry of this.#own.keys()) {
      if (entry.cursor && positionOf(entry.cursor) <= positionOf(cursor)) this.#dropOwn(entry)
    }
  }

  /** @param {Entry} entry */
  #dropOwn(entry) {
    if (!this.#ids.has(this.#own.get(entry)?.id)) this.#hasNews = true
    this.#own.delete(entry)
  }

  /** @param {boolean} isSynced */
  #setSynced(isSynced) {
    if (isSynced !== this.#isSynced) this.#hasNews = true
    this.#isSynced = isSynced
  }

  #noteExpiry() {
    if (!this.#hasExpired) this.#hasNews = true
    this.#hasExpired = true
  }

  #showNews() {
    if (!this.#hasNews) return
    this.#hasNews = false
    this.listener.replace(null)
    if (this.#stored.length <= EVENTS_MANY || this.#copy) return // a copy has its own warning
    const remedy = 'start it with the option `latest`, and load more with older()'
    warnOnce(`${this.label} holds more than ${EVENTS_MANY} events in memory: ${remedy}`)
  }

  /** @returns {Shown} */
  get #live() {
    return { events: this.#stored, expired: this.#hasExpired, ids: this.#ids }
  }

  #list() {
    const { events, expired, ids } = this.#held ?? this.#live
    const own = [...this.#own.values()].filter(({ id }) => !ids.has(id))
    return Object.defineProperties(events.concat(own), {
      synced: { value: this.#isSynced },
      expired: { value: expired },
      retentionMs: {
        value: this.#isSynced ? this.reader.log.retentionMs : undefined,
        writable: true
      }
    })
  }
}
