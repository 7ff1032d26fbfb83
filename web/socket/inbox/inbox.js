// Hands each event to its handlers once, however late the program adds them.
//
// An event is delivered when all its handlers have returned, and their promises have resolved.
// From its arrival until then, the ledger has it as owed. These rules hold:
//
// * If a handler fails, the event stays owed, and the next start brings it again.
// * An event without a handler waits here, if there is space. Otherwise, and in a later start, only
//   its mark is left, and a walk recalls the event as soon as it has a handler (errands.js).
// * Events of one name come oldest first, so recalled ones precede those that wait.
// * No event waits for the promise of an earlier one.
// * A copy waits no longer than its ttl, and only a server can tell whether the event lasts longer
//   than that copy. After six hours, a copy does not show its event's ttl, so it waits a second.
// * A command's mark is committed before its handlers run. Only its own room waits for that, and
//   the commands that arrive meanwhile share the next commit.
// * An event with a ttl under a second waits for no handler and for no commit.
// * A copy is dropped if we have had one of the same rank or a higher one.

import { isOnline, steadyMs } from '../base/base.js'
import { SHORT_ID_DIGITS, shortenRoom } from '../base/saved.js'
import { VERIFIED } from '../memory/ledger.js'
import { awaitHandlers, listHandlers, listHashes, watchHandlers } from './emitters.js'
import { callHandlers, hasHandler } from './handlers.js'
import { Queue } from './queue.js'

const WAITING_BYTES = 32_000_000
const EVENT_OVERHEAD_BYTES = 2000
const OWED_ID_DIGITS = 16
const RECALL_WAIT_MS = 5000 // without a recalled event
const OVERSLEPT_MS = 1000
const OLD_COPY_WAIT_MS = 1000

export class Inbox {
  /** Of the intake. Each room has a further one behind it. */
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

  /**
   * @param {Core} core
   * @param {Memory} memory
   */
  constructor(core, memory) {
    this.#core = core
    this.#memory = memory
    memory.onLoad = () => {
      for (const tray of this.#trays.values()) this.#noteHandlers(tray, listHashes(tray.room))
    }
  }

  /** @type {Wrapper} for `subcluster` */
  watchRoom = async (subcluster, options) => {
    const room = await subcluster(options)
    this.#findTray(room)
    return room
  }

  /** @type {(room: Bus) => Tray} */
  #findTray(room) {
    const id = shortenRoom(room)
    if (!this.#trays.has(id)) {
      const names = { dueNames: new Set(), waitingNames: new Set() }
      this.#trays.set(id, { id, room, ...names, queue: new Queue(), holdsUntilMs: 0 })
      watchHandlers(room, name => this.#noteHandlers(this.#trays.get(id), [name]))
    }
    return this.#trays.get(id)
  }

  /** @param {{subclusterId: Uint8Array}} room resolves when its packets so far have been handled */
  async drain(room) {
    await this.queue.drain()
    await this.#trays.get(shortenRoom(room))?.queue.drain()
  }

  // --- new events ---

  /** @type {(key: string, rank: number) => boolean} whether a handler has got such a copy */
  #hasHad(key, rank) {
    return this.#memory.ledger.findRank(key) >= rank
  }

  /** @param {InboxEvent} event whether the handlers have got, or will get, as good a copy */
  #isOutranked({ key, rank }) {
    return this.#hasHad(key, rank) || this.#memory.ledger.findOwed(key)?.rank > rank
  }

  /** @type {(key: string) => boolean} whether no copy of this event is worth opening */
  isRedundant(key) {
    return this.#hasHad(key, VERIFIED) || this.#waiting.get(key)?.rank === VERIFIED
  }

  /** @param {InboxEvent} event only a task of the queue may call this */
  async offer(event) {
    if (event.ttl?.isBrief) return this.#deliverBrief(event)
    const tray = this.#findTray(event.room)
    this.#reserve(event)
    tray.queue.add(() => this.#take(event, tray))
  }

  /** @param {InboxEvent} event */
  async #deliverBrief(event) {
    await awaitHandlers()
    if (this.#isOutranked(event) || !hasHandler(event) || isOverdue(event)) return
    this.#memory.ledger.journals.brief.set(event.key, event.rank)
    callHandlers(event)
  }

  /** @param {InboxEvent} event if it is a command that can run, the commit of its mark begins */
  #reserve(event) {
    const { key, rank, ttl } = event
    if (!ttl?.isCommand || this.#isOutranked(event)) return
    if (!hasHandler(event) || isOverdue(event)) return
    const leftMs = ttl.endMs - steadyMs()
    this.#memory.ledger.markCommand(key, {
      rank,
      endMs: Date.now() + leftMs,
      isGuessed: ttl.isGuessed
    })
    event.commit = this.#memory.awaitCommit(leftMs / 2)
  }

  /** @type {(event: InboxEvent, tray: Tray) => Promise<void>} */
  async #take(event, tray) {
    await this.#review(tray)
    if (event.commit) return this.#deliverInTurn(event, tray)
    if (this.#isOutranked(event)) return
    const { key, rank, ttl, name } = event
    const owed = this.#memory.ledger.findOwed(key)
    const isHeard = hasHandler(event)
    const isSame = owed?.rank === rank && owed.topic === nameTopic(tray, name)
    if (owed?.rank === rank && (isSame ? this.#waiting.has(key) : !isHeard)) return

    if (!isSame) this.#owe(event, tray)
    if (isSame && tray.isRecalling) tray.holdsUntilMs = steadyMs() + RECALL_WAIT_MS
    const isHolding = tray.holdsUntilMs > 0 || awaitHandlers()
    const mustQueue = isHolding && tray.waitingNames.has(name) && !isSame && !ttl?.isCommand
    if (!isHeard || mustQueue || isOverdue(event)) return this.#postpone(event, tray)
    this.#reserve(event)
    await this.#deliverInTurn(event, tray)
  }

  /** @type {(event: InboxEvent, tray: Tray) => Promise<void>} */
  async #deliverInTurn(event, tray) {
    if (event.commit) await event.commit
    this.#deliver(event, tray)
  }

  /** @type {(event: InboxEvent, tray: Tray) => void} */
  #owe({ key, rank, ttl, room, name, packet, firstId, isOwn }, tray) {
    const { sinceS } = this.#memory.visits.open(room)
    const id = packet.packetId.toString('hex').slice(0, OWED_ID_DIGITS)
    const isQuiet = Boolean(isOwn || (ttl && (ttl.isCommand || !ttl.isGuessed)))
    const topic = nameTopic(tray, name)
    this.#memory.ledger.mark(key, { topic, rank, sinceS, id, firstId, isQuiet })
    this.#memory.planCommit()
  }

  /** @type {(event: InboxEvent, tray: Tray) => void} */
  #deliver(event, tray) {
    const { key, rank } = event
    const memory = this.#memory
    this.#stopWaiting(key)
    if (event.commit) return this.#runCommand(event, tray)
    if (!memory.ledger.findOwed(key)) this.#owe(event, tray)
    const call = memory.ledger.beginCall(key, rank)
    callHandlers(event, () => memory.ledger.failCall(call)).then(({ mayBeStoring }) =>
      memory.endCall(call, mayBeStoring)
    )
  }

  /**
   * During the commit, the program may remove the handler, or the device may sleep.
   * @type {(event: InboxEvent, tray: Tray) => void}
   */
  #runCommand(event, tray) {
    event.commit = undefined
    const hasOverslept = steadyMs() > event.ttl.endMs + OVERSLEPT_MS
    if (hasHandler(event) && !hasOverslept) return void callHandlers(event)
    this.#memory.ledger.unmarkCommand(event.key, event.rank)
    this.#owe(event, tray)
    this.#postpone(event, tray)
  }

  // --- events that wait ---

  /** @type {(event: InboxEvent, tray: Tray) => void} */
  #postpone(event, tray) {
    this.#stopWaiting(event.key)
    if (isOverdue(event)) return this.#drop(event)
    if (event.ttl?.mayEndSooner) event.staleMs = steadyMs() + OLD_COPY_WAIT_MS
    this.#waiting.set(event.key, event)
    this.#waitingBytes += measureEvent(event)
    tray.waitingNames.add(event.name)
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
    this.#core._setTimeout(() => tray.queue.add(() => this.#review(tray)), 0)
  }

  /** @param {Tray} tray its further handlers get what has waited for them */
  async #review(tray) {
    await awaitHandlers()
    if (!tray.isReviewDue) return
    tray.isReviewDue = false
    const lacksEvents = this.#listLacking(tray).length > 0
    if (lacksEvents) this.onDue(tray.room)
    await this.#release(tray, (lacksEvents || tray.isRecalling) && isOnline())
  }

  /** @type {(tray: Tray, awaitsOlder: boolean) => Promise<void>} */
  async #release(tray, awaitsOlder) {
    if (!awaitsOlder) tray.holdsUntilMs = 0
    const ours = [...this.#waiting.values()].filter(each => each.room === tray.room)
    for (const event of ours) this.#reserve(event)
    await Promise.all(ours.map(each => each.commit))
    // Without an `await`, no handler can return in between, and get a later event first.
    for (const event of ours) {
      const isHeld = awaitsOlder || event.ttl?.isCommand
      if (event.commit) this.#deliver(event, tray)
      else if (this.#hasHad(event.key, event.rank)) this.#stopWaiting(event.key)
      else if (isOverdue(event)) this.#drop(event)
      else if (hasHandler(event) && !isHeld) this.#deliver(event, tray)
    }
    const left = [...this.#waiting.values()].filter(each => each.room === tray.room)
    tray.waitingNames = new Set(left.map(each => each.name))
  }

  /** Runs once a tick. */
  check() {
    for (const event of this.#waiting.values()) if (isOverdue(event)) this.#drop(event)
    for (const tray of this.#trays.values()) {
      if (!tray.holdsUntilMs || steadyMs() < tray.holdsUntilMs) continue
      tray.queue.add(() => this.#release(tray, false))
    }
  }

  // --- events of which only the mark is left ---

  /** @type {(key: string) => boolean} whether an event is owed, and is not here */
  lacks(key) {
    return !this.#waiting.has(key) && Boolean(this.#memory.ledger.findOwed(key))
  }

  /** @type {(tray: Tray) => string[]} their keys */
  #listLacking(tray) {
    const heard = [...tray.dueNames].filter(name => listHandlers(tray.room, name).length > 0)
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
    this.#noteHandlers(tray, listHashes(tray.room))
  }

  /** @param {RoomIds} room */
  endRecall(room) {
    const tray = this.#trays.get(shortenRoom(room))
    tray.isRecalling = false
    tray.isReviewDue = true
    tray.queue.add(() => this.#review(tray))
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
