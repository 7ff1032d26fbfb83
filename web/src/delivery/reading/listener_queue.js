/**
 * Hands each event of a room to its listeners once, and records when it is finished.
 *
 * base/jobs.js has the rule. A published event is in one of these states until it is finished:
 *
 *   new --> OFFERED --it succeeds, or is passed outside an inbox--> finished, and saved
 *    |       ^   |
 *    |       |   '--otherwise--> KEPT: a restart brings it again; an ordered room offers it again
 *    '--> SET ASIDE: a suspect, until later events have had their turn (suspects.js)
 *
 * Invariants: a delivered event is either in `unfinished` or in the ledger, so no copy is delivered.
 * The bookmark holds the record of each unfinished one.
 */

import { BoundedMap } from '../../base/limits.js'
import { DOUBTFUL, INTERRUPTED, Receipt, SUCCEEDED, USE_CONSUME } from '../../base/receipt.js'
import { describeCursor } from '../../base/vacancies.js'
import { warnOnce } from '../../base/warn.js'
import { positionOf } from '../../wire/logwire.js'
import { Ledger } from './ledger.js'
import { LogicalClock } from './logical.js'
import { Retraction, applyRetractions } from './retraction.js'
import { Suspects } from './suspects.js'

const UNFINISHED_MAX = 131_072 // beyond it, the oldest event only comes again after a restart
const RETRY_MS = 1000
const RETRY_MAX_MS = 30_000
const RETRY_SUSPECTS_MS = 10_000 // without later events; a supervisor gives up on faster crashes
const STUCK_MS = 30_000
const SAVE_MS = 5000
const WORKED_MAX = 256 // event names

/** @typedef {import('../../base/events.js').Message} Message */

/** @typedef {{cursor: string, committedMs: number, done: () => void}} Logged  a record */

/**
 * @typedef {object} Unfinished
 * @property {import('../../wire/packing.js').Trace} trace
 * @property {string} eventId  the hash of its name
 * @property {string} name  under which the listeners get it
 * @property {string} cursor
 * @property {number} serial  in order of delivery, from 1
 * @property {number} [committedMs]
 * @property {Receipt} [receipt]  of its last delivery
 * @property {(() => void)[]} releases
 */

export class ListenerQueue {
  /** @type {Map<bigint, Unfinished>} */
  unfinished = new BoundedMap(UNFINISHED_MAX)
  /** @type {Unfinished | null} */
  current = null // which the next event of an ordered room waits for
  /** @type {{entry: Unfinished, message: Message}[]} */
  setAside = []
  /** @type {Map<string, boolean>} */
  hasSucceeded = new Map() // by the name of each suspect
  /** @type {number | undefined} */
  waitingSinceMs
  /** @type {Retraction | undefined} */
  retraction
  received = 0 // new events
  onProgress = () => {} // hasFinished() may have changed
  isWatching = false
  hadReader = false
  hasSynced = false
  isRetryDue = false
  isSaveDue = false

  /**
   * @param {import('./room_reader.js').Audience} room
   * @param {import('../state/state.js').RoomState} store
   * @param {Pick<import('../rooms.js').Parts, 'core' | 'log' | 'memory'>} parts
   * @param {boolean} isInbox
   */
  constructor(room, store, { core, log, memory }, isInbox) {
    this.room = room
    this.store = store
    this.core = core
    this.log = log
    this.isInbox = isInbox
    this.budget = memory.ids
    this.suspects = new Suspects(store)
    applyRetractions(store, this.suspects)
    this.ledger = new Ledger(store)
    this.logical = new LogicalClock(store, core.clock)
    /** Up to this position, the unfinished letters of an earlier run had a listener. */
    this.heardEarlier = store.get('heard') ?? 0
  }

  /** Whether the listeners should get no further event yet. */
  get isBusy() {
    return this.room.ordered ? this.current !== null || !this.isAttended : this.room.isBehind
  }

  /**
   * An ordered room skips nothing before its first listener, or between two loops. An application
   * that only waits for #synced wants no events.
   */
  get isAttended() {
    const { room } = this
    const hasReader = room.listenedNames.length > 0
    this.hadReader ||= hasReader
    return hasReader || (!this.hadReader && room.hasListener('#synced'))
  }

  /** Waits until the listeners can take an event, or the room is left. */
  async ready() {
    const { core, room } = this
    while (this.isBusy && !room.isClosed) {
      this.waitingSinceMs ??= core.clock.now()
      this.watchWaiting()
      await room.waitForListeners()
    }
    this.waitingSinceMs = undefined
  }

  watchWaiting() {
    const { clock } = this.core
    if (this.isWatching) return
    this.isWatching = true
    clock.after(STUCK_MS, () => {
      this.isWatching = false
      if (this.waitingSinceMs === undefined) return
      if (clock.now() - this.waitingSinceMs < STUCK_MS) return this.watchWaiting()
      this.core.count('history_stalls')
      warnOnce('history waits for the application: add a listener, or let its callbacks finish')
    })
  }

  /**
   * Whether an event is finished or with the listeners. Its record is released once it is finished.
   * @param {bigint} id
   * @param {Logged} [record]
   */
  follow(id, record) {
    const entry = this.unfinished.get(id)
    if (!entry && !this.ledger.has(id)) return false
    if (!record) return true
    if (!entry) record.done()
    else {
      entry.cursor ||= record.cursor
      entry.releases.push(record.done)
      if (entry.receipt) entry.receipt.cursor = entry.cursor
    }
    return true
  }

  /**
   * Delivers an event unless it is a duplicate. Returns whether it is new.
   * @param {Message} message
   * @param {Logged} [record]  if it comes from the log
   */
  deliver(message, record) {
    const { room, suspects } = this
    if (!this.admit(message, record)) {
      room.keep(message)
      return false
    }
    const { cursor, eventId, trace } = message
    const releases = record ? [record.done] : []
    const name = room.names.get(eventId) ?? '#message'
    const serial = ++this.received
    const committedMs = record?.committedMs
    const entry = { trace, eventId, name, cursor, serial, committedMs, releases }
    this.unfinished.set(trace.id, entry)
    if (suspects.isPassed(trace.id)) {
      room.keep(message)
      this.passSuspect(entry)
    } else if (suspects.isSuspect(trace.id) && !room.ordered && room.listensTo(eventId)) {
      this.setAside.push({ entry, message })
      if (!this.hasSucceeded.has(name)) this.hasSucceeded.set(name, false)
      this.retrySuspects()
    } else this.offer(entry, message)
    return true
  }

  /**
   * @param {Unfinished} entry
   * @param {Message} message
   */
  offer(entry, message) {
    const { log, room, store } = this
    const terms = {
      hasLog: log.hasHistory !== false,
      isStored: store.isDurable,
      isRepeatable: store.isDurable && Boolean(entry.cursor),
      isBacklog: room.isCatchingUp,
      crashed: () => this.noteCrash(entry),
      prepareRetraction: () => this.prepareRetraction(entry),
      pause: room.ordered ? this.pause : undefined
    }
    entry.receipt = new Receipt(terms, receipt => this.noteSettled(entry, message, receipt))
    entry.receipt.cursor = entry.cursor
    if (room.ordered) this.current = entry
    if (this.isInbox && room.listensTo(entry.eventId)) this.noteHeard(entry)
    room.deliver(message, entry.receipt)
  }

  /**
   * @param {Unfinished} entry
   * @param {Message} message
   * @param {Receipt} receipt
   */
  noteSettled(entry, message, { hasListener, isRetractable, outcome }) {
    const { room, store } = this
    if (outcome === INTERRUPTED && room.ordered) return void this.offerAgain(entry, message)
    if (!this.isInbox) {
      if (outcome !== INTERRUPTED || !store.isDurable) this.finish(entry)
    } else if (outcome === DOUBTFUL) this.suspects.notePassed(entry.trace.id)
    else if (outcome === SUCCEEDED) {
      const wasLeftEarlier = positionOf(entry.cursor) <= this.heardEarlier
      if (hasListener || !wasLeftEarlier) this.finish(entry)
    }
    const isSuccess = outcome === SUCCEEDED && hasListener && !isRetractable
    if (isSuccess && room.ordered) this.noteWorked(entry)
    if (isSuccess && this.hasSucceeded.has(entry.name)) {
      this.hasSucceeded.set(entry.name, true)
      this.retrySuspects()
    }
    this.current = null
    room.notifyWaiting()
  }

  /**
   * @param {Unfinished} entry
   * @param {Message} message
   */
  async offerAgain(entry, message) {
    const { room } = this
    await null // the listener that was interrupted is removed first
    while (!this.isAttended && !room.isClosed) await room.waitForListeners()
    if (!room.isClosed) this.offer(entry, message)
  }

  /** @param {Unfinished} entry */
  finish({ committedMs, releases, trace }) {
    this.unfinished.delete(trace.id)
    this.record(trace, committedMs)
    this.suspects.forget(trace.id)
    for (const release of releases.splice(0)) release()
    this.onProgress()
  }

  /** @param {number} received  whether this many events are finished, in order */
  hasFinished(received) {
    const [oldest] = this.unfinished.values()
    return !oldest || oldest.serial > received
  }

  // --- letters ---

  findFirstUnfinished() {
    const logged = [...this.unfinished.values()].filter(each => each.cursor)
    return logged.sort((a, b) => positionOf(a.cursor) - positionOf(b.cursor))[0]
  }

  /** @param {number} last  the owner has passed the letters up to this position */
  noteErased(last) {
    for (const entry of this.unfinished.values()) {
      if (!entry.cursor || positionOf(entry.cursor) > last) continue
      if (entry.receipt) entry.receipt.isErased = true
      this.finish(entry)
    }
  }

  /** @param {Unfinished} entry */
  noteHeard({ cursor }) {
    const position = positionOf(cursor)
    if (position > (this.store.get('heard') ?? 0)) this.store.note('heard', position)
  }

  // --- suspects ---

  noteSynced() {
    this.hasSynced = true
    this.retrySuspects()
  }

  /** close() gives the suspects their turn, unless a crash would cut off running callbacks. */
  windDown() {
    if (this.hasSynced && !this.room.jobs.hasRunningCallback) this.offerSuspects(() => true)
  }

  /**
   * Ordered rooms: whether a listener for this name has ever succeeded without closing.
   * @param {string} name
   */
  hasWorker(name) {
    const worked = this.store.get('worked') ?? []
    return worked.includes(name) || worked.length >= WORKED_MAX
  }

  /** @param {Unfinished} entry */
  noteWorked({ name }) {
    const { room, store } = this
    if (room.jobs.isClosing || this.hasWorker(name)) return
    store.note('worked', [...(store.get('worked') ?? []), name])
  }

  /** @param {Unfinished} entry */
  noteCrash({ name, trace }) {
    if (!this.store.isDurable || this.room.ordered) return
    this.suspects.noteCrash(trace.id, this.hasSucceeded.get(name) ?? false)
  }

  /**
   * @param {Unfinished} entry
   * @returns {import('../../base/receipt.js').Retract | undefined}
   */
  prepareRetraction({ name, trace: { id } }) {
    const { room, store, suspects } = this
    if (!store.isDurable || !store.state.storage) return undefined
    this.retraction ??= new Retraction(store)
    const crashes = suspects.crashes(id)
    const mayPass = room.ordered ? !this.hasWorker(name) : (this.hasSucceeded.get(name) ?? false)
    const afterCrash = suspects.markAfterCrash(id, mayPass)
    return isCrash => this.retraction.add(id, isCrash ? afterCrash : crashes)
  }

  retrySuspects() {
    if (!this.hasSynced || !this.setAside.length) return
    this.offerSuspects(({ name }) => this.hasSucceeded.get(name))
    if (!this.setAside.length || this.isRetryDue) return
    this.isRetryDue = true
    this.core.clock.after(RETRY_SUSPECTS_MS, () => this.retryWhenIdle())
  }

  /** No later event has come. The crashes may have been an outage that is over by now. */
  retryWhenIdle() {
    this.isRetryDue = false
    if (this.room.isClosed) return
    const isIdle = [...this.unfinished.values()].every(({ receipt }) => !receipt?.unsettled)
    if (isIdle) this.offerSuspects(() => true)
    this.retrySuspects()
  }

  /**
   * The suspect with the fewest crashes is first, so that they take turns.
   * @param {(entry: Unfinished) => boolean} isDue
   */
  offerSuspects(isDue) {
    const { room, suspects } = this
    if (room.isClosed && !room.jobs.isClosing) return
    const due = this.setAside.filter(({ entry }) => isDue(entry))
    this.setAside = this.setAside.filter(({ entry }) => !isDue(entry))
    due.sort((a, b) => suspects.crashes(a.entry.trace.id) - suspects.crashes(b.entry.trace.id))
    // Without a listener, a suspect waits for the next start.
    for (const { entry, message } of due)
      if (room.listensTo(entry.eventId)) this.offer(entry, message)
  }

  /** @param {Unfinished} entry */
  passSuspect(entry) {
    if (this.isInbox) return // a letter stays, and erase() reports it
    const when = this.room.ordered ? 'after close()' : 'while later events succeeded'
    const text =
      `the event at ${describeCursor(entry.cursor)} is passed: it kept crashing the application ` +
      `${when}. Handle it by hand, and check its writer. ${USE_CONSUME}`
    this.room.jobs.countPassed()
    this.room.warnOfEvents(text, 'keeps_crashing', [entry.cursor])
    this.finish(entry)
  }

  // --- the ledger ---

  /**
   * Records an event that no listener has to finish: ours, or a direct message. Returns whether it
   * is new.
   * @param {Message} message
   */
  accept(message) {
    const isNew = this.admit(message)
    if (isNew) this.record(message.trace)
    return isNew
  }

  /**
   * @param {Message} message
   * @param {Logged} [record]
   */
  admit(message, record) {
    const { trace } = message
    if (this.follow(trace.id, record) || this.follow(trace.provedId, record)) return false
    if (this.ledger.knows(message)) {
      record?.done()
      return false
    }
    if (this.ledger.isBelowFloor(trace)) {
      Object.assign(message, { verified: false, author: null })
      this.core.count('history_unverified')
    }
    this.logical.follow(message)
    return true
  }

  /**
   * @param {import('../../wire/packing.js').Trace} trace
   * @param {number} [committedMs]
   */
  record(trace, committedMs) {
    this.ledger.add(trace, committedMs)
    this.budget.enforce()
    if (this.isSaveDue || !this.store.isDurable) return
    this.isSaveDue = true
    this.core.clock.after(SAVE_MS, () => {
      this.isSaveDue = false
      this.ledger.saveTimes()
    })
  }

  /**
   * Waits before a callback of an ordered room gets its event again. False: the room was left.
   * @param {any} error
   * @param {number} failures
   */
  pause = async (error, failures) => {
    const { log, room } = this
    const waitMs = Math.min(RETRY_MS * 2 ** (failures - 1), RETRY_MAX_MS)
    const plan = room.isClosed ? 'its event stays unread' : `calling it again in ${waitMs} ms`
    console.warn(`srpnode: a callback of an ordered room failed; ${plan}: ${error?.stack ?? error}`)
    await log.waiters.until(() => room.isClosed, waitMs)
    return !room.isClosed
  }
}
