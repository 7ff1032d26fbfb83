// Hands each event to its handlers once, however late the program adds them.
//
// An event is delivered when all its handlers have returned, and their promises have resolved.
// From its arrival until then, the ledger has it as owed. These rules hold:
//
// * If a handler fails, the event stays owed, and the next start brings it again.
// * An event without a handler waits here, if there is space. Otherwise, and in a later start, only
//   its mark is left, and a walk fetches it by its ID as soon as it has a handler (errands.js).
// * Events of one name come oldest first, so refetched ones precede those that wait.
// * A bulky event comes as its announcement first. If a handler wants the bytes, a download brings
//   the whole event in its stead (downloads.js), and all handlers get that.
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
import { awaitHandlers, listHandlers, listHashes, wantsBytes, watchHandlers } from './emitters.js'
import { callHandlers, hasHandler } from './handlers.js'
import { Queue } from './queue.js'

const WAITING_BYTES = 32_000_000
const EVENT_OVERHEAD_BYTES = 2000
const REFETCH_WAIT_MS = 5000 // without a refetched event
const OVERSLEPT_MS = 1000
const OLD_COPY_WAIT_MS = 1000

export class Inbox {
  /** Of the intake. Each room has a further one behind it. */
  queue = new Queue()
  /** @type {(room: Bus) => void} the room has owed events that a walk should fetch */
  onDue = () => {}
  /** @type {() => unknown} */
  onDownloadDue = () => {}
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
    if (owed?.rank === rank && !isSame && !isHeard) return
    if (!isSame || event.isOnServer) this.#owe(event, tray)
    const isHere = event.value ? this.#hasBytes(key) : this.#waiting.has(key)
    if (isSame && isHere) return

    if (isSame && tray.isRefetching) tray.holdsUntilMs = steadyMs() + REFETCH_WAIT_MS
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

  /** @type {(event: OwedEvent, tray: Tray) => void} */
  #owe({ key, rank, ttl, room, name, trace, isQuiet }, tray) {
    const { ledger, visits } = this.#memory
    const owed = ledger.findOwed(key)
    const mark = {
      topic: nameTopic(tray, name),
      rank,
      sinceS: (owed ?? visits.open(room)).sinceS,
      isQuiet: Boolean(isQuiet || (ttl && (ttl.isCommand || !ttl.isGuessed))),
      isCommand: ttl?.isCommand || undefined,
      isUnfinished: trace.wasWhole ? undefined : owed?.isUnfinished,
      ...trace
    }
    if (JSON.stringify(mark) === JSON.stringify(owed)) return // or it would lose its turn
    ledger.mark(key, mark)
    this.#memory.planCommit()
    if (trace.head && !trace.wasWhole) this.onDownloadDue()
  }

  /** @param {OwedEvent} event of which we know only the head */
  oweRest(event) {
    this.#owe(event, this.#findTray(event.room))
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
  #hasBytes(key) {
    return Boolean(this.#waiting.get(key)?.value)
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
    tray.holdsUntilMs = steadyMs() + REFETCH_WAIT_MS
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
    this.onDownloadDue()
    await this.#release(tray, (lacksEvents || tray.isRefetching) && isOnline())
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
    for (const event of this.#waiting.values()) {
      const tray = !event.value && hasHandler(event) && this.#findTray(event.room)
      if (isOverdue(event)) this.#drop(event)
      // The program has removed the handler that wanted the bytes.
      else if (tray && !tray.holdsUntilMs) this.#noteHandlers(tray, [event.name])
    }
    for (const tray of this.#trays.values()) {
      if (!tray.holdsUntilMs || steadyMs() < tray.holdsUntilMs) continue
      tray.queue.add(() => this.#release(tray, false))
    }
  }

  // --- events of which only the mark is left ---

  /** @type {(key: string) => boolean} whether an event is owed, and is not here as needed */
  lacks(key) {
    const event = this.#waiting.get(key)
    const isHere = event && (event.value || !wantsBytes(event.room, event.name))
    return !isHere && Boolean(this.#memory.ledger.findOwed(key))
  }

  /** @type {(tray: Tray) => string[]} the keys of those that need no download */
  #listLacking(tray) {
    const heard = [...tray.dueNames].filter(name => listHandlers(tray.room, name).length > 0)
    return heard.flatMap(name => {
      const downloads = new Set(this.#listDownloadsOf(tray, name))
      const owed = this.#memory.ledger.listOwed(nameTopic(tray, name))
      return owed.filter(key => this.lacks(key) && !downloads.has(key))
    })
  }

  /** @returns {{room: Bus, key: string, head: string}[]} those whose bytes the handlers need */
  listDownloads() {
    const { ledger } = this.#memory
    return [...(ledger.hasDebts ? this.#trays.values() : [])].flatMap(tray => {
      const { room } = tray
      const names = new Set([room, ...room.peers.values()].flatMap(listHashes))
      const keys = [...names].flatMap(name => this.#listDownloadsOf(tray, name))
      return keys.map(key => ({ room, key, head: ledger.findOwed(key).head }))
    })
  }

  /**
   * Only the whole event shows whether a member's handler gets it, so that is worth one download.
   * @type {(tray: Tray, name: string) => string[]} their keys
   */
  #listDownloadsOf(tray, name) {
    const { ledger } = this.#memory
    const isHeard = listHandlers(tray.room, name).length > 0
    const needsBytes = wantsBytes(tray.room, name)
    if (!isHeard && !needsBytes) return []
    return ledger.listOwed(nameTopic(tray, name)).filter(key => {
      const { head, isAnnounced, wasWhole } = ledger.findOwed(key)
      const isWanted = isHeard ? needsBytes || !isAnnounced : !wasWhole
      return head && isWanted && !this.#hasBytes(key)
    })
  }

  /** @type {(key: string) => boolean} whether the program misses this owed event */
  giveUp(key) {
    const mark = this.#memory.ledger.findOwed(key)
    if (!mark) return false
    this.#stopWaiting(key)
    this.#memory.ledger.mark(key, 0)
    this.#memory.planCommit()
    return !mark.isQuiet && !mark.isUnfinished
  }

  /** @type {(room: RoomIds) => string[]} the keys of the events that a walk must now fetch */
  beginRefetch(room) {
    const tray = this.#trays.get(shortenRoom(room))
    const keys = tray ? this.#listLacking(tray) : []
    tray?.dueNames.clear()
    if (keys.length > 0) tray.isRefetching = true
    return keys
  }

  /** @param {RoomIds} room another walk must begin its refetch again */
  abortRefetch(room) {
    const tray = this.#findTray(room)
    tray.isRefetching = false
    this.#noteHandlers(tray, listHashes(tray.room))
  }

  /** @param {RoomIds} room */
  endRefetch(room) {
    const tray = this.#trays.get(shortenRoom(room))
    tray.isRefetching = false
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
  return 2 * (value?.length ?? 0) + EVENT_OVERHEAD_BYTES
}
