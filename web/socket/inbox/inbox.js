// Hands each event to its handlers once, however late the program adds them.
//
// An event is delivered when its handlers have returned or thrown, and their promises have settled.
// From its arrival until then, the ledger has it as owed. These rules hold:
//
// * An event without a handler waits here, if there is space. Otherwise, and in a later start, only
//   its mark is left, and a walk recalls the event as soon as it has a handler (errands.js).
// * Events of one name come oldest first, so recalled ones precede those that wait.
// * No event waits for the promise of an earlier one.
// * An event with a ttl is marked as delivered before its handlers run. Its copy waits no longer
//   than its ttl, and only a server can tell whether the event lasts longer than that copy. The
//   copy of an event older than six hours does not show the ttl, so it waits only a second.
// * An event with a ttl under a second waits for no handler and for no commit.
// * A copy is dropped if we have had one of the same rank or a higher one.

import { isOnline, setNewest, steadyMs } from '../base/base.js'
import { SHORT_ID_DIGITS, shortenRoom } from '../base/saved.js'
import { VERIFIED } from '../memory/ledger.js'
import { callHandlers, hasHandler, watchHandlers } from './handlers.js'
import { Queue } from './queue.js'

const WAITING_BYTES = 32_000_000
const EVENT_OVERHEAD_BYTES = 2000
const RUNNING_EVENTS = 131_072 // whose promises have not settled
const RECALL_WAIT_MS = 5000 // without a recalled event
const OVERSLEPT_MS = 1000
const OLD_COPY_WAIT_MS = 1000

export class Inbox {
  queue = new Queue()
  /** @type {(room: Bus) => void} the room has owed events that a walk should recall */
  onDue = () => {}
  #core
  #memory
  /** @type {Map<string, Tray>} by room */
  #trays = new Map()
  /** @type {Map<string, InboxEvent>} by key, oldest first */
  #waiting = new Map()
  #waitingBytes = 0
  /** @type {Map<string, number>} the ranks, by key */
  #running = new Map()
  #watched = new WeakSet()

  /**
   * @param {Core} core
   * @param {Memory} memory
   */
  constructor(core, memory) {
    this.#core = core
    this.#memory = memory
    memory.onLoad = () => {
      for (const tray of this.#trays.values()) this.#noteHandlers(tray, tray.room.eventNames())
    }
  }

  /** @type {Wrapper} for `subcluster` */
  watchRoom = async (subcluster, options) => {
    const room = await subcluster(options)
    const tray = this.#findTray(room)
    watchHandlers(room, this.#watched, name => this.#noteHandlers(tray, [name]))
    return room
  }

  /** @type {(room: Bus) => Tray} */
  #findTray(room) {
    const id = shortenRoom(room)
    if (!this.#trays.has(id)) {
      const names = { dueNames: new Set(), waitingNames: new Set() }
      this.#trays.set(id, { id, room, ...names, holdsUntilMs: 0 })
    }
    return this.#trays.get(id)
  }

  // --- new events ---

  /** @type {(key: string, rank: number) => boolean} whether a handler has got such a copy */
  #hasHad(key, rank) {
    return Math.max(this.#memory.ledger.findRank(key), this.#running.get(key) ?? 0) >= rank
  }

  /** @type {(key: string) => boolean} whether no copy of this event is worth opening */
  isRedundant(key) {
    return this.#hasHad(key, VERIFIED) || this.#waiting.get(key)?.rank === VERIFIED
  }

  /** @param {InboxEvent} event only a task of the queue may call this */
  async offer(event) {
    const { key, rank, ttl } = event
    const tray = this.#findTray(event.room)
    const topic = nameTopic(tray, event.name)
    const owed = this.#memory.ledger.findOwed(key)
    if (this.#hasHad(key, rank) || owed?.rank > rank) return
    const isHeard = hasHandler(event)
    const isSame = owed?.rank === rank && owed.topic === topic
    if (owed?.rank === rank && (isSame ? this.#waiting.has(key) : !isHeard)) return
    if (ttl?.isBrief && (!isHeard || isOverdue(event))) return

    this.#stopWaiting(key)
    const mustQueue = !ttl && !isSame && tray.holdsUntilMs > 0 && tray.waitingNames.has(event.name)
    if (isSame && tray.isRecalling) tray.holdsUntilMs = steadyMs() + RECALL_WAIT_MS
    const runsNow = isHeard && !mustQueue && !isOverdue(event)
    if (!isSame && !(runsNow && ttl)) this.#owe(event, topic)
    if (runsNow) await this.#deliver(event)
    else if (!isOverdue(event)) this.#keep(event, tray)
    else if (isHeard) this.#noteHandlers(tray, [event.name])
  }

  /** @type {(event: InboxEvent, topic: string) => void} */
  #owe({ key, rank, ttl, room, firstId, isOwn }, topic) {
    const { sinceS } = this.#memory.visits.open(room)
    this.#memory.ledger.mark(key, { topic, rank, sinceS, firstId, isQuiet: Boolean(ttl || isOwn) })
    this.#memory.planCommit()
  }

  /** @param {InboxEvent} event */
  async #deliver(event) {
    const { key, rank, ttl } = event
    const memory = this.#memory
    if (ttl?.isBrief) memory.ledger.journals.brief.set(key, rank)
    else if (ttl) {
      memory.ledger.markCommand(key, rank, ttl.latestEndMs)
      await memory.awaitCommit((ttl.endMs - steadyMs()) / 2)
      if (ttl.latestEndMs && steadyMs() > ttl.endMs + OVERSLEPT_MS) return
    }
    const { promises, mayBeStoring } = callHandlers(event)
    if (ttl) return
    if (promises.length === 0) return memory.noteDelivered(key, rank, mayBeStoring)
    setNewest(this.#running, key, rank, RUNNING_EVENTS)
    Promise.all(promises).then(() => {
      if (this.#running.get(key) === rank) this.#running.delete(key)
      memory.noteDelivered(key, rank, mayBeStoring)
    })
  }

  // --- events that wait ---

  /** @type {(event: InboxEvent, tray: Tray) => void} */
  #keep(event, tray) {
    if (event.ttl?.mayEndSooner) event.staleMs = steadyMs() + OLD_COPY_WAIT_MS
    this.#waiting.set(event.key, event)
    this.#waitingBytes += measureEvent(event)
    tray.waitingNames.add(event.name)
    if (event.member) watchHandlers(event.member, this.#watched, () => this.#noteHandlers(tray, []))
    if (this.#waitingBytes <= WAITING_BYTES) return
    for (const oldest of this.#waiting.values()) {
      if (this.#waitingBytes <= (WAITING_BYTES * 7) / 8) break
      this.#drop(oldest)
    }
  }

  /** @param {string} key */
  #stopWaiting(key) {
    if (this.#waiting.has(key)) this.#waitingBytes -= measureEvent(this.#waiting.get(key))
    this.#waiting.delete(key)
  }

  /** @param {InboxEvent} event its mark stays */
  #drop(event) {
    this.#stopWaiting(event.key)
    if (hasHandler(event)) this.#noteHandlers(this.#findTray(event.room), [event.name])
  }

  /**
   * The program may be about to add further handlers, so the events come after a timer.
   * @type {(tray: Tray, names: string[]) => void}
   */
  #noteHandlers(tray, names) {
    for (const name of names) tray.dueNames.add(name)
    tray.holdsUntilMs = steadyMs() + RECALL_WAIT_MS
    if (tray.isReviewDue) return
    tray.isReviewDue = true
    this.#core._setTimeout(() => this.queue.add(() => this.#review(tray)), 0)
  }

  /** @param {Tray} tray */
  async #review(tray) {
    tray.isReviewDue = false
    const lacksEvents = this.#listLacking(tray).length > 0
    if (lacksEvents) this.onDue(tray.room)
    await this.#release(tray, (lacksEvents || tray.isRecalling) && isOnline())
  }

  /** @type {(tray: Tray, awaitsOlder: boolean) => Promise<void>} */
  async #release(tray, awaitsOlder) {
    if (!awaitsOlder) tray.holdsUntilMs = 0
    const ours = [...this.#waiting.values()].filter(each => each.room === tray.room)
    for (const event of ours) {
      if (isOverdue(event)) this.#drop(event)
      else if (hasHandler(event) && (event.ttl || !awaitsOlder)) {
        this.#stopWaiting(event.key)
        if (!this.#hasHad(event.key, event.rank)) await this.#deliver(event)
      }
    }
    const left = ours.filter(each => this.#waiting.has(each.key))
    tray.waitingNames = new Set(left.map(each => each.name))
  }

  /** Runs once a tick. */
  check() {
    for (const event of this.#waiting.values()) if (isOverdue(event)) this.#drop(event)
    for (const tray of this.#trays.values()) {
      if (!tray.holdsUntilMs || steadyMs() < tray.holdsUntilMs) continue
      this.queue.add(() => this.#release(tray, false))
    }
  }

  // --- events of which only the mark is left ---

  /** @type {(key: string) => boolean} whether an event is owed, and is not here */
  lacks(key) {
    const isHere = this.#waiting.has(key) || this.#running.has(key)
    return !isHere && Boolean(this.#memory.ledger.findOwed(key))
  }

  /** @type {(tray: Tray) => string[]} their keys */
  #listLacking(tray) {
    const heard = [...tray.dueNames].filter(name => tray.room.listenerCount(name) > 0)
    const owed = heard.flatMap(name => this.#memory.ledger.listOwed(nameTopic(tray, name)))
    return owed.filter(key => this.lacks(key))
  }

  /** @type {(room: RoomIds) => string[]} the keys of the events that a walk must now recall */
  beginRecall(room) {
    const tray = this.#trays.get(shortenRoom(room))
    const keys = tray ? this.#listLacking(tray) : []
    tray?.dueNames.clear()
    if (keys.length > 0) tray.isRecalling = true
    return keys
  }

  /** @param {RoomIds} room another walk must begin its recall again */
  abortRecall(room) {
    const tray = this.#findTray(room)
    tray.isRecalling = false
    this.#noteHandlers(tray, tray.room.eventNames())
  }

  /** @param {RoomIds} room */
  endRecall(room) {
    const tray = this.#trays.get(shortenRoom(room))
    tray.isRecalling = false
    this.queue.add(() => this.#review(tray))
  }
}

/** @type {(tray: {id: string}, name: string) => string} for the hash of an event's name */
export function nameTopic({ id }, name) {
  return `${id} ${name.slice(0, SHORT_ID_DIGITS)}`
}

/** @param {InboxEvent} event */
function isOverdue({ ttl, staleMs }) {
  return steadyMs() > ttl?.endMs || steadyMs() > staleMs
}

/** @param {InboxEvent} event it has its payload sealed and open */
function measureEvent({ value }) {
  return 2 * value.length + EVENT_OVERHEAD_BYTES
}
