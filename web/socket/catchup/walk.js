// Reads one room from the servers, page by page. A page is the next 64 packets after a cursor.
//
// 1. We request the page, and the server lists the IDs of its packets. Of a bulky event, it lists
//    only the announcement, so a walk never waits for a payload (downloads.js).
// 2. We pull the packets that we lack (requests.js). If some do not come, we begin again at 1.
// 3. The inbox takes them in their order (page.js). Then the cursor moves on, and we continue while
//    more follows.
//
// So we have had each packet before a cursor. The first walk reads each server's archive, and later
// walks take one in turn. progress.js has our bookmarks there. Between two pages, the walk runs the
// errands that are due (errands.js). It never gives up: without a server, it stays due.
//
// A walk gives at most one notice, and gives it before it ends.

import { isOnline, setNewest, splitInto, steadyMs } from '../base/base.js'
import { Refetch, Replay } from './errands.js'
import { Page } from './page.js'
import { CHOSEN_IDS } from './pages.js'
import { Progress } from './progress.js'

const SERVER_LIMIT_PAUSE_MS = 400
const NOTED_IDS = 4096
const NAMED_COMMANDS = 1024
export const OUT_OF_REACH = 'the server does not reach back far enough, so events may be missing.'
export const NEVER_ARRIVES = 'some events of a server never arrive. The next start tries again.'

export class Walk {
  /** Whether the room needs a further listing. */
  isDue = false
  isUnderWay = false
  #parts
  #catchUp
  #progress
  /** @type {Source | undefined} */
  #source
  /** @type {Set<string>} the addresses of the archives that we have read to their end */
  #read = new Set()
  #page = this.#makePage()
  /** @type {(Refetch | Replay)[]} the first one is running */
  #errands = []
  /** @type {(Refetch | Replay)[]} those that a server could not settle wait for the next walk */
  #deferred = []
  /** @type {Map<string, true>} the IDs of fetched packets that have brought no event */
  #useless = new Map()
  /** @type {Map<string, true>} the IDs of packets that never arrive */
  #skipped = new Map()
  #hasTold = false // in this walk
  #hasToldOwed = false // since the room last had no download to make
  #isEnded = false

  /**
   * @param {WalkParts} parts
   * @param {CatchUp} catchUp
   * @param {RoomIds} room
   */
  constructor(parts, catchUp, room) {
    const { memory } = parts
    this.#parts = parts
    this.#catchUp = catchUp
    this.room = room
    this.#progress = new Progress(memory, room)
    const isPartial = memory.replayMs > 0 && memory.replayMs < Infinity
    if (isPartial) this.#errands.push(new Replay(memory, this.#progress))
  }

  /** Whether it is under way, and its server responds. */
  get isReading() {
    return this.isUnderWay && !this.#source?.timeouts
  }

  async begin() {
    this.isDue = true
    if (this.isUnderWay) return
    this.isUnderWay = true
    this.#source = this.#catchUp.sources.findNext(this.#source)
    this.#errands.push(...this.#deferred.splice(0))
    try {
      await this.#parts.memory.awaitLoad()
      await this.#readRoom()
    } finally {
      this.isUnderWay = false
    }
    this.#catchUp.downloads.wake()
  }

  /** Another walk takes over. */
  end() {
    this.#isEnded = true
    if (this.#errands.length + this.#deferred.length > 0) this.#parts.inbox.abortRefetch(this.room)
  }

  /** @type {(arrived: Arrived, data: Uint8Array) => boolean} whether we have requested it */
  take(arrived, data) {
    return this.#page.take(arrived, data)
  }

  /**
   * Cursors without a handler leave thousands of marks, and nearly all their events have expired.
   * So one listing costs less than naming them. It comes last, because it brings new events too.
   * @param {string[]} keys of owed events
   */
  refetch(keys) {
    const isCommand = key => this.#parts.memory.ledger.findOwed(key).isCommand
    const commands = keys.filter(isCommand)
    const others = keys.filter(key => !isCommand(key))
    const groups =
      commands.length > NAMED_COMMANDS
        ? [...splitInto(others, CHOSEN_IDS), commands]
        : splitInto(keys, CHOSEN_IDS)
    this.#errands.push(...groups.map(some => new Refetch(some, this.#parts, this.#progress)))
  }

  /**
   * The next listing may show the same loss, and so may the downloads of further events.
   * @param {string} text about an owed event that has failed to come
   */
  tellOfOwed(text) {
    if (this.#hasToldOwed) return
    this.#tell(text)
    this.begin()
  }

  /** @param {string} text */
  #tell(text) {
    if (!this.#hasTold) this.#parts.notices.report(this.room, text)
    this.#hasTold = this.#hasToldOwed = true
  }

  // --- one page ---

  async #readRoom() {
    while (this.#mayRequest()) {
      const errand = this.#findErrand()
      const read = await this.#readPage(errand)
      if (!read) continue
      await this.#parts.inbox.drain(this.room)
      if (this.#isEnded) return
      this.#closePage(read.hopeless, errand)
      if (errand) this.#finishErrandPage(errand, read.listing)
      else if (!this.#finishOwnPage(read)) return
    }
    this.isDue = true
  }

  /** It turns to another source if ours is lost. */
  #mayRequest() {
    const { core, memory } = this.#parts
    const { sources } = this.#catchUp
    if (!sources.list().includes(this.#source)) this.#source = sources.findNext(this.#source)
    const isReady = core.natType && !core.closing // otherwise the peer would drop the responses
    return isReady && isOnline() && Boolean(this.#source) && !memory.isPending && !this.#isEnded
  }

  /** @returns {Refetch | Replay | undefined} a page that we have begun is finished first */
  #findErrand() {
    if (!this.#page.isUntouched) return this.#page.errand
    if (this.#errands.length === 0) this.refetch(this.#parts.inbox.beginRefetch(this.room))
    return (this.#page.errand = this.#errands[0])
  }

  #makePage() {
    return new Page(arrived => arrived.isRefused || this.#parts.intake.add(arrived))
  }

  /** @type {(errand?: Refetch | Replay) => Promise<ReadPage | undefined>} once it is complete */
  async #readPage(errand) {
    const source = this.#source
    const request = { room: this.room, ...(errand ?? this.#progress).resumeAt(source) }
    const askedMs = steadyMs()
    if (!errand) this.isDue = false
    const listing = await this.#catchUp.requests.list(source, request)
    if (!listing) this.#source = this.#catchUp.sources.findNext(source)
    if (!listing || this.#isEnded || errand !== this.#findErrand()) return undefined
    if (!errand && !this.#believe(listing)) return undefined

    const isWanted = (id, isDoubled) => {
      const isNew = this.#isNew(id, isDoubled)
      return errand ? errand.wants(id, isNew) : isNew
    }
    const unread = this.#page.read(listing.ids, isWanted).lacking.map(each => each.index)
    if (unread.length > 0) await this.#pull(request, listing.ids, unread)
    const { lacking, hopeless } = this.#page.read(listing.ids, isWanted)
    return lacking.length === 0 ? { listing, askedMs, hopeless } : undefined
  }

  /** @type {(listing: Listing) => boolean} whether we can go on with this listing */
  #believe(listing) {
    const verdict = this.#progress.judge(this.#source, listing)
    if (verdict === 'gap') this.#tell(OUT_OF_REACH)
    if (verdict === 'retention') this.#parts.memory.noteRetention()
    return verdict !== 'retention' && verdict !== 'question'
  }

  /** @type {(id: string, isDoubled?: boolean) => boolean} */
  #isNew(id, isDoubled) {
    const { memory, largeEvents } = this.#parts
    if (isDoubled) return !memory.ledger.isCertain(id)
    return !memory.ledger.knows(id) && !largeEvents.has(id) && !this.#useless.has(id)
  }

  /** @type {(request: PageRequest, ids: string[], indexes: number[]) => Promise<void>} */
  async #pull(request, ids, indexes) {
    const page = this.#page
    const toIds = some => some.map(index => ids[index])
    const responses = await this.#catchUp.requests.pull(this.#source, request, {
      indexes,
      isWanted: () => !this.#isEnded,
      hasCome: index => page.hasCome(ids[index]),
      onRequest: burst => page.noteRequested(toIds(burst)),
      onResponse: ({ burst, sent = 0 }) => page.noteSent(toIds(burst.slice(0, sent)))
    })
    const isServerAtLimit = responses.some(({ burst, sent }) => sent < burst.length)
    if (!isServerAtLimit) return
    await new Promise(resolve => this.#parts.core._setTimeout(resolve, SERVER_LIMIT_PAUSE_MS))
  }

  // --- after a page ---

  /** @type {(hopeless: Listed[], errand?: Refetch | Replay) => void} */
  #closePage(hopeless, errand) {
    const useless = this.#page.listFetched().filter(id => this.#isNew(id))
    for (const id of useless) setNewest(this.#useless, id, true, NOTED_IDS)
    this.#page = this.#makePage()
    if (hopeless.length > 0 && !errand) this.#progress.noteSkipped(this.#source)
    if (hopeless.some(({ id }) => !this.#skipped.has(id))) this.#tell(NEVER_ARRIVES)
    for (const { id } of hopeless) setNewest(this.#skipped, id, true, NOTED_IDS)
  }

  /** @type {(errand: Refetch | Replay, listing: Listing) => void} */
  #finishErrandPage(errand, listing) {
    errand.finishPage(this.#source, listing)
    if (errand instanceof Replay) this.#read.clear()
    const archives = [this.#source, ...this.#catchUp.sources.listArchives()]
    const unread = errand.isDone ? [] : archives.filter(each => !errand.hasRead(each))
    const next = unread.find(each => each === this.#source || each.timeouts === 0)
    if (next) return void (this.#source = next)

    this.#errands.shift()
    if (unread.length > 0 || (errand.isInDoubt && !errand.isDone)) {
      errand.beginAgain()
      this.#deferred.push(errand)
    } else if (errand.end()) this.#tell(OUT_OF_REACH)
    if (this.#errands.length + this.#deferred.length === 0) this.#parts.inbox.endRefetch(this.room)
  }

  /** @type {(read: ReadPage) => boolean} whether the walk goes on */
  #finishOwnPage({ listing, askedMs }) {
    const { sources, downloads } = this.#catchUp
    const isFinal = this.#progress.finishPage(this.#source, listing)
    if (listing.hasMore || this.#findErrand()) return true
    this.#read.add(this.#source.address)
    const unread = sources
      .listArchives()
      .find(each => !each.timeouts && !this.#read.has(each.address))
    this.#source = unread ?? this.#source
    if (unread || !isFinal) return Boolean(unread)
    this.#hasTold = false
    this.#hasToldOwed &&= downloads.mayMiss(this.room)
    if (this.#deferred.length === 0) this.#catchUp.noteEnd(this.room, askedMs)
    return false
  }
}
