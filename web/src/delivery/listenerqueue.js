/** Hands each event of a room to the application once, and records it when it is finished. */

import { BoundedMap } from '../base/limits.js'
import { Receipt } from '../base/receipt.js'
import { warnOnce } from '../base/warn.js'
import { Ledger } from './ledger.js'
import { LogicalClock } from './logical.js'

const UNFINISHED_MAX = 65_536
const RETRY_MS = 1000
const RETRY_MAX_MS = 30_000
const STUCK_MS = 30_000
const SAVE_MS = 5000

/** @typedef {import('../base/events.js').Message} Message */

export class ListenerQueue {
  /** @type {Map<bigint, Receipt>} */
  unfinished = new BoundedMap(UNFINISHED_MAX)
  /** @type {number | undefined} */
  waitingSinceMs
  isWatching = false
  hadReader = false
  isSaveDue = false

  /**
   * @param {import('./roomreader.js').Audience} room
   * @param {import('./state.js').RoomState} store
   * @param {Pick<import('./rooms.js').Parts, 'core' | 'log' | 'memory'>} parts
   */
  constructor(room, store, { core, log, memory }) {
    this.room = room
    this.store = store
    this.core = core
    this.log = log
    this.budget = memory.ids
    this.ledger = new Ledger(store)
    this.logical = new LogicalClock(store, core.clock)
  }

  /** Whether the listeners should get no further event yet. */
  get isBusy() {
    return this.room.ordered ? this.unfinished.size > 0 || !this.isAttended : this.room.isBehind
  }

  /**
   * An ordered room skips nothing before its first listener, or between two loops. An application
   * that only waits for #synced wants no events.
   */
  get isAttended() {
    const { room } = this
    const hasReader =
      room.hasListener('#message') || [...room.names.values()].some(name => room.hasListener(name))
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
   * Whether an event is finished or with the listeners. `done` is called once it is finished.
   * @param {bigint} id
   * @param {() => void} [done]
   */
  follow(id, done) {
    const receipt = this.unfinished.get(id)
    if (!receipt && !this.ledger.has(id)) return false
    if (!receipt) done?.()
    else if (done) receipt.watch(isFinished => isFinished && done())
    return true
  }

  /**
   * Delivers an event unless it is a duplicate. Returns whether it is new.
   * @param {Message} message
   * @param {{committedMs?: number, done?: () => void}} [record]  if it comes from the log
   */
  deliver(message, { committedMs, done } = {}) {
    const isNew = this.admit(message, done)
    if (!isNew) this.room.keep(message)
    else {
      this.offer(message, () => {
        this.record(message.trace, committedMs)
        done?.()
      })
    }
    return isNew
  }

  /**
   * An event that a listener gives up stays unfinished for the next run, or in an ordered room for
   * the next listener.
   * @param {Message} message
   * @param {() => void} finished
   */
  offer(message, finished) {
    const { log, room, store, unfinished } = this
    const { id } = message.trace
    const receipt = new Receipt({
      hasLog: log.hasHistory !== false,
      isStored: store.isDurable,
      isRepeatable: store.isDurable && Boolean(message.cursor),
      pause: room.ordered ? this.pause : undefined
    })
    unfinished.set(id, receipt)
    receipt.watch(async isFinished => {
      if (!isFinished && room.ordered) {
        while (!this.isAttended && !room.isClosed) await room.waitForListeners()
        if (!room.isClosed) this.offer(message, finished)
      } else if (isFinished || !store.isDurable) {
        unfinished.delete(id)
        finished()
        room.notifyWaiting()
      }
    })
    room.deliver(message, receipt)
  }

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
   * @param {() => void} [done]  for a duplicate: called once the event is finished
   */
  admit(message, done) {
    const { trace } = message
    if (this.follow(trace.id, done) || this.follow(trace.provedId, done)) return false
    if (this.ledger.knows(message)) {
      done?.()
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
   * @param {import('../wire/packing.js').Trace} trace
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
