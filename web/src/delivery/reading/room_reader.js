/**
 * Reads a room: merges its log with gossip, our own events and those of other tabs.
 *
 * The log decides what was read and in which order. Gossip only makes an event arrive sooner.
 *
 *   log (log/reader.js) --records--> RoomReader --> ListenerQueue --> listeners
 *   gossip, other tabs -----------------^                '--finished--> Bookmark, state
 *
 *   CATCHING UP --the end of the log--> SYNCED --the connection fails--> CATCHING UP
 *   either --leave() or close()--> CLOSED
 *
 * Invariants:
 *   - The ledger recognises an event that came by gossip when the log brings it, and the reverse.
 *   - Each record gets a hold in the bookmark before its event is delivered. The hold lasts until
 *     the event is finished (base/jobs.js), so the saved cursor never passes one unnoticed.
 *   - Reading waits while a listener is behind, so no event of the log is dropped.
 *   - An ordered room delivers only from the log, one event at a time, and waits without a listener.
 *   - #synced means that every record was handed out, not that its event is finished.
 */

import { HistoryError, StalledError } from '../../base/errors.js'
import { RecentIds } from '../../base/ids.js'
import { BoundedMap } from '../../base/limits.js'
import { describeCursor } from '../../base/vacancies.js'
import { warnOnce } from '../../base/warn.js'
import { START, positionOf } from '../../wire/logwire.js'
import { digestOf } from '../../wire/packing.js'
import { ListenerQueue } from './listener_queue.js'
import { Resumption } from './resumption.js'
import { Archive } from '../log/archive.js'
import { Bookmark } from '../log/bookmark.js'
import { BypassWatch } from '../log/bypass.js'
import { Reader } from '../log/reader.js'

const HOLD_MS = 3000 // gossip waits so long for the next record, because the log has the order
const HELD_MAX = 16_384 // packets
const POLL_MS = 100
const OWN_MAX = 256
const PAGED_MAX = 32_768

/** @typedef {import('../../base/events.js').Message} Message */
/** @typedef {import('../../wire/packet.js').Packet} Packet */

/**
 * @typedef {import('../sessions/courier.js').Audience & Pick<import('../../subcluster.js').Subcluster,
 *   'ordered' | 'synced' | 'census' | 'kept' | 'noteHistory' | 'noteSynced' | 'noteError' |
 *   'noteProblem' | 'noteWarning' | 'listensTo' | 'vacancies'> &
 *   import('../../base/vacancies.js').Audience} Audience
 */

/**
 * @typedef {object} Reading
 * @property {import('../state/state.js').RoomState} store  remembers which events are finished
 * @property {string} [after]  the cursor to start after, if the application keeps it
 */

/** @param {string} text */
const denied = text => new HistoryError(text, 'denied')

export class RoomReader {
  /** @type {Set<() => Promise<string | undefined>>} of Yjs providers, which would undo an erase() */
  eraseHooks = new Set()
  /** @type {[Packet, boolean][] | null} */
  held = []
  /** @type {Map<string, bigint>} */
  own = new BoundedMap(OWN_MAX) // IDs of our fragmented events, by cursor
  paged = new RecentIds(PAGED_MAX) // the events that the log has brought since we joined
  /** @type {Resumption | undefined} */
  resumption
  hasToldOfAbsence = false
  isLeft = false // as opposed to ended by the network's close()

  /**
   * @param {Audience} room
   * @param {import('../../wire/packing.js').Packer} packer
   * @param {Reading} reading
   * @param {Pick<import('../rooms.js').Parts,
   *   'core' | 'log' | 'memory' | 'publisher' | 'progress'>} parts
   */
  constructor(room, packer, { store, after }, parts) {
    const { core, log, memory, publisher } = parts
    this.room = room
    this.packer = packer
    this.store = store
    this.core = core
    this.log = log
    this.memory = memory
    this.publisher = publisher
    this.progress = parts.progress
    /** Whether listeners get our own events too, as they also do if an owner follows its feed. */
    this.getsOwn = room.ordered
    this.joinedMs = core.clock.time()
    this.queue = new ListenerQueue(room, store, parts, this.isInbox)
    this.bypass = new BypassWatch(room, log)
    this.bookmark = new Bookmark(store, after)
    this.queue.ledger.getFinishedMs = () => this.bookmark.finishedMs
    this.archive = new Archive(log, packer)
    this.logReader = new Reader(this.archive, this.bookmark, {
      isOrdered: room.ordered,
      take: this.takeRecord.bind(this),
      skipOwn: this.skipOwn.bind(this),
      ready: () => this.queue.ready(),
      synced: this.noteSynced.bind(this),
      gap: this.reportGap.bind(this),
      failed: error => room.noteError(error)
    })
    packer.hasLog = () => log.hasHistory !== false
  }

  get idTables() {
    return [this.queue.ledger, this.packer.heard, this.paged]
  }

  /** @param {number} [latest] */
  start(latest) {
    const { memory, room } = this
    for (const table of this.idTables) memory.ids.users.add(table)
    memory.ids.enforce(this.queue.ledger.bytes)
    room.kept.share(memory.events)
    for (const packets of this.publisher.eventsOf(this.packer)) this.keepOwn(packets)
    if (this.store.isDurable && !this.packer.isLogOnly && !room.ordered) {
      this.resumption = new Resumption(this)
      this.resumption.expectWalk()
    }
    this.log.watchers.add(this.followLog)
    this.followLog()
    if (this.held) this.holdWhileReading()
    if (this.mayRead) this.logReader.run(latest)
  }

  get isInbox() {
    return this.packer.rules.role === 'reader'
  }

  get mayRead() {
    return !this.isInbox || this.packer.isOwner
  }

  /**
   * Throws unless we may change the log, and the server can serve this room as far as we know.
   * @param {boolean} isAllowed
   */
  checkWrite(isAllowed) {
    if (this.isLeft) this.archive.checkOpen()
    this.progress.checkOpen()
    if (!isAllowed) throw denied("only a room's owner may do this: join with the owner's key pair")
    const obstacle = this.log.findObstacle(this.packer)
    if (obstacle) throw obstacle
  }

  close() {
    this.isLeft = this.archive.isClosed || !this.progress.isClosing
    for (const table of this.idTables) this.memory.ids.users.delete(table)
    this.memory.events.users.delete(this.room.kept)
    this.log.watchers.delete(this.followLog)
    this.archive.close()
    this.queue.ledger.saveTimes()
    this.store.touch(this.core.clock.time())
  }

  // --- our events ---

  /**
   * @param {string} cursor
   * @param {Packet[]} packets
   * @param {Message} message
   */
  noteCommit(cursor, packets, message) {
    message.cursor = cursor
    if (packets.length > 1 && !this.getsOwn) this.own.set(cursor, message.trace.id)
  }

  /** @param {Packet[]} packets */
  keepOwn(packets, message = this.packer.openRecord(packets)) {
    if (!message) return
    this.packer.remember(message.trace)
    if (!this.getsOwn) this.queue.accept(message)
    this.room.keep(message)
  }

  /**
   * @param {number} ticket
   * @param {number} [need]  the least for which a copy counts
   */
  isPending(ticket, need) {
    return this.publisher.isPending(ticket, this.room.id, need)
  }

  /**
   * @param {string | undefined} through  a cursor
   * @param {number} timeoutMs
   */
  async erase(through, timeoutMs) {
    const endMs = this.core.clock.now() + timeoutMs
    this.checkWrite(this.packer.isOwner)
    await this.reachLog(endMs)
    through ??= await this.prepareErase(endMs)
    const isErasingLetters = through === undefined && this.isInbox
    if (isErasingLetters) await this.readAllLetters(endMs)
    const kept = isErasingLetters ? this.queue.findFirstUnfinished() : undefined
    const last = isErasingLetters
      ? this.bookmark.finished
      : (through ?? (await this.findEnd(endMs)))
    const cursor = last || START
    await this.archive.request({ op: 'erase', cursor }, endMs)
    this.room.kept.erase(each => each.cursor && positionOf(each.cursor) <= positionOf(cursor))
    if (this.isInbox) this.queue.noteErased(positionOf(cursor))
    if (kept) this.reportKept(kept)
    return kept?.cursor
  }

  /**
   * Returns the cursor through which the hooks want the log erased, if any.
   * @param {number} endMs
   */
  async prepareErase(endMs) {
    let through
    for (const hook of this.eraseHooks) through = await this.archive.within(hook(), endMs)
    return through
  }

  /**
   * An ordered inbox reads nothing beyond a letter whose listener has failed.
   * @param {number} endMs
   */
  async readAllLetters(endMs) {
    const { core, log, queue, room } = this
    const isOver = () => room.synced || queue.current?.receipt.hasFailed
    const poll = () => {
      log.waiters.notify()
      if (!isOver() && !room.isClosed && core.clock.now() < endMs) core.clock.after(POLL_MS, poll)
    }
    if (room.ordered) poll()
    await this.archive.until(isOver, endMs)
    room.vacancies.passDismissed()
  }

  /**
   * A letter that a listener is working on is no problem: the next erase() removes it.
   * @param {import('./listener_queue.js').Unfinished} letter
   */
  reportKept({ cursor, receipt, trace }) {
    const isInWork = [...this.room.jobs.running].some(job => job.receipt === receipt)
    if (!this.queue.unfinished.has(trace.id) || (isInWork && !receipt.hasFailed)) return
    const text =
      `erase() stopped before the letter at ${describeCursor(cursor)}, because no listener has ` +
      'finished it. To give it up, pass that cursor to erase() as `through`'
    this.room.warnOfEvents(text, 'letter_kept', [cursor])
  }

  /**
   * The end of a writer's log.
   * @param {number} endMs
   */
  async findEnd(endMs) {
    const leftMs = endMs - this.core.clock.now()
    if (!(await this.progress.settle(ticket => this.isPending(ticket), leftMs))) {
      throw new StalledError('events are still unconfirmed: check the connection, then erase again')
    }
    return (await this.archive.page({ op: 'back', limit: 0 }, endMs)).cursor
  }

  /**
   * Waits until the server has responded. Throws if it does not serve this room.
   * @param {number} endMs
   */
  async reachLog(endMs) {
    const { log, packer } = this
    await this.archive.untilOrRefused(() => log.connection || log.isAbsent, endMs)
    const error = log.findObstacle(packer) ?? log.refusal
    if (error) throw error
  }

  // --- events from peers ---

  /**
   * The direct message that a stream packet completes, unless the application already has it.
   * @param {Packet} packet
   * @param {boolean} isAsked
   */
  unpack(packet, isAsked) {
    const message = !this.room.isClosed && this.packer.unpack(packet, isAsked)
    return message && this.queue.accept(message) ? message : null
  }

  /**
   * @param {Packet} packet
   * @param {boolean} isAsked
   */
  takeGossip(packet, isAsked) {
    const { queue, room } = this
    if (room.isClosed || this.packer.isLogOnly) return
    if (!this.held && this.log.hasHistory && room.isBehind) {
      this.held = []
      queue.ready().then(() => this.releaseGossip())
    }
    if (this.held) return this.holdGossip(packet, isAsked)
    const message = this.packer.unpack(packet, isAsked)
    if (!message) return
    /** @param {number} timeMs */
    const isBefore = timeMs => message.sentMs > 0 && message.sentMs < timeMs
    if (room.ordered) {
      const isLogged = this.paged.has(message.trace.id) || queue.ledger.knows(message)
      if (!isLogged && !isBefore(this.joinedMs)) this.bypass.expect(message.trace)
    } else if (isBefore(this.bookmark.horizonMs)) room.keep(message)
    else if (queue.deliver(message)) this.bypass.expect(message.trace)
  }

  /**
   * @param {Packet} packet
   * @param {boolean} isAsked
   */
  holdGossip(packet, isAsked) {
    if (this.held.push([packet, isAsked]) <= HELD_MAX) return
    if (!this.room.isBehind) return this.releaseGossip()
    this.held.pop()
    this.core.count('drop_gossip_held')
    warnOnce('a slow listener may miss events of clients without history: make it faster')
  }

  holdWhileReading() {
    const { cursor } = this.bookmark
    this.core.clock.after(HOLD_MS, () => {
      if (this.held && this.bookmark.cursor !== cursor) this.holdWhileReading()
      else this.releaseGossip()
    })
  }

  releaseGossip() {
    const { held } = this
    this.held = null
    for (const [packet, isAsked] of held ?? []) this.takeGossip(packet, isAsked)
  }

  /** @param {Packet[]} packets  an event of another tab */
  takeFromTab(packets) {
    const message = !this.room.isClosed && !this.room.ordered && this.packer.openRecord(packets)
    if (!message) return
    this.packer.remember(message.trace)
    this.queue.deliver(message)
  }

  // --- events from the log ---

  /** @type {import('../log/reader.js').Sink['take']} */
  takeRecord(record, packets, done) {
    const { queue, packer } = this
    const { committedMs, cursor } = record
    const logged = { cursor, committedMs, done }
    const digest = digestOf(packets)
    const heardId = packer.recall(packets, digest)
    queue.ledger.noteCommit(committedMs)
    if (heardId !== undefined && queue.follow(heardId, logged)) return this.noteLogged(heardId)
    const message = this.archive.open(record, packets, digest)
    if (!message) return done()
    packer.remember(message.trace)
    this.room.census.noteLogUser(message.trace.author)
    this.noteLogged(message.trace.id)
    if (this.bookmark.isAfterGap && queue.ledger.wasPassed(message.trace, committedMs)) {
      this.core.count('drop_history_replay')
      return done()
    }
    queue.deliver(message, logged)
  }

  /** @param {bigint} id */
  noteLogged(id) {
    this.paged.add(id)
    this.bypass.confirm(id)
  }

  /** @param {string} cursor */
  skipOwn(cursor) {
    if (this.own.has(cursor)) this.noteLogged(this.own.get(cursor))
    return this.own.delete(cursor)
  }

  /**
   * @param {number} count
   * @param {number} timeoutMs
   */
  async older(count, timeoutMs) {
    if (!this.mayRead) throw denied("only an inbox's owner reads it: pass the owner's key pair")
    const endMs = this.core.clock.now() + timeoutMs
    if (this.packer.isLogOnly) await this.reachLog(endMs)
    const isNew = (/** @type {Message} */ each) => !this.paged.has(each.trace.id)
    const messages = await this.logReader.older(count, endMs - this.core.clock.now(), isNew)
    for (const message of messages) {
      this.noteLogged(message.trace.id)
      this.room.keep(message)
    }
    return messages
  }

  followLog = () => {
    const { room } = this
    const { connection, hasHistory, problem, refusal } = this.log
    this.reportAbsence()
    room.noteHistory(hasHistory)
    this.resumption?.followLog()
    if (!connection) room.noteSynced(false)
    if (refusal) room.noteError(refusal)
    if (problem || hasHistory === false || this.resumption?.isActive) this.releaseGossip()
  }

  /** Tells the application once that the history which it relies on is not there. */
  reportAbsence() {
    const { log, room } = this
    const isNeeded = this.packer.isLogOnly ? log.isAbsent : room.ordered && log.hasHistory === false
    const isAbsent = log.isMissing || isNeeded
    if (log.connection) this.hasToldOfAbsence = false
    if (!isAbsent || this.hasToldOfAbsence) return
    this.hasToldOfAbsence = true
    const text = log.isMissing
      ? 'the server has lost the history of this application, so events wait: ' +
        'restore its configuration, set `history = "off"` there, or pass `history: false`'
      : `${room.ordered ? 'an ordered' : 'this'} room delivers nothing without history: turn it on for this application`
    // The program first adds its listeners.
    this.core.clock.after(0, () => room.noteProblem(new HistoryError(text, 'no_history')))
  }

  /** @param {boolean} isSynced */
  noteSynced(isSynced) {
    this.releaseGossip()
    if (isSynced) this.queue.noteSynced()
    this.room.noteSynced(isSynced)
    if (this.isInbox) this.log.waiters.notifySoon() // erase() may wait
  }

  reportGap() {
    this.core.count('history_gaps')
    this.#tellGap("history has lost unread events: listen for '#gap'")
  }

  /** Cached events do not reach us. With history, the log delivers them. */
  reportSkipped() {
    if (!this.log.hasHistory) this.#tellGap("cached events do not arrive: check the path's MTU")
  }

  /** @param {string} warning */
  #tellGap(warning) {
    this.room.handOut('#gap', this.room)
    if (!this.room.hasListener('#gap')) warnOnce(warning)
  }
}
