// Fetches the payloads of bulky events, which no page lists, and the rest of unfinished events.
//
// An event is due while a call of download() waits for it, or while it is owed to a handler that
// wants its bytes. So only its mark and its fragments (partials.js) must outlast a start.
// One event has the line at a time: that of the newest call, or else the oldest owed one, once no
// walk is reading. Each step pulls the fragments that it lacks, and has one of these results:
//
//   progress    The next step follows at once.
//   a miss      The event rests, for longer each time, and asks the next archive. If no archive
//               has its next fragment, or nothing gets through, it is stuck: other events and
//               caughtUp() then pass it. An unfinished upload is tried again when a member
//               arrives, who may be its sender.
//   whole       The intake hands it to the calls and the handlers. One that does not serve them is
//               fetched once more, and then counts as damaged.
//   gone        Each archive lacks its head. An archive evicts only whole events, so a head without
//               its fragments means an unfinished upload, and the end of that is no loss.
//               While a server is silent, the calls learn only that the event is unavailable.
//
// A server of 0.21.0, or one whose disk fails, lists all fragments in its pages. A walk gets them.

import { Buffer } from 'socket:buffer'
import { Packet } from 'socket:network'
import { TICK_MS, isOnline, steadyMs } from '../base/base.js'
import { shortenRoom } from '../base/saved.js'
import { describeArrival } from '../inbox/intake.js'
import { readHeadId } from '../messages/announcements.js'
import { nameEvent, nameMessage } from '../messages/assembly.js'
import { HAS_HEAD, LACKS_HEAD } from './pages.js'
import { Partials } from './partials.js'
import { NEVER_ARRIVES, OUT_OF_REACH } from './walk.js'

const MISS_PAUSES_MS = [0, 100, 200, 400, 800, 1600, 3000, 6000, 12_000, 30_000]
const PATIENT_MISSES = 4 // the next commit normally comes within these
const SILENT_SERVER_MISSES = 7 // after a start, one server responds before the other
const HOPELESS_MISSES = 8
const TRIAL_FRAGMENTS = 2 // after a miss
const FUTILE_FRAGMENTS = 16 // a step ends if none of so many arrives
const WHOLE_TRIES = 2
const DOWNLOAD_ERRORS = {
  gone: 'No server has this event any more. Ask its sender to send it again.',
  unavailable: 'A server does not respond, and the others lack this event. Try again later.',
  damaged: 'A large event is damaged or forged, so it is lost.',
  unsupported: 'No server sends large events on demand. Update srpnode on your servers.',
  closed: 'The peer has closed before the download has ended.'
}

export class Downloads {
  #parts
  #catchUp
  #partials
  /** @type {Map<string, Download>} by the name of the event, the newest call last */
  #jobs = new Map()
  /** @type {Download[]} those that handlers wait for, oldest first */
  #owed = []
  /** @type {Download | undefined} */
  #running
  /** @type {Download | undefined} the one that should run */
  #chosen
  /** @type {Source | undefined} the last one that has brought something */
  #source

  /**
   * @param {WalkParts} parts
   * @param {CatchUp} catchUp
   */
  constructor(parts, catchUp) {
    this.#parts = parts
    this.#catchUp = catchUp
    this.#partials = new Partials(parts.core)
    parts.inbox.onDownloadDue = () => catchUp.isReading || this.wake()
    parts.intake.onWhole = (first, message) => this.#noteWhole(first, message)
  }

  // --- the calls of download() ---

  /** @type {(room: Bus, id: string, options: DownloadOptions) => Promise<Uint8Array>} */
  async download(room, id, { signal, onProgress }) {
    signal?.throwIfAborted()
    if (this.#parts.core.closing) throw makeDownloadError('closed')
    const job = this.#findJob(room, readHeadId(id))
    const call = /** @type {DownloadCall} */ ({ id, onProgress })
    const result = new Promise((resolve, reject) => Object.assign(call, { resolve, reject }))
    const abort = () => {
      job.calls.delete(call)
      call.reject(signal.reason)
      this.wake()
    }
    signal?.addEventListener('abort', abort)
    job.calls.add(call)
    Object.assign(job, { dueMs: 0, wholes: 0 })
    this.#jobs.delete(job.name)
    this.#jobs.set(job.name, job)
    this.wake()
    return result.finally(() => signal?.removeEventListener('abort', abort))
  }

  /** @type {(first: Decoded, message?: Opened) => void} without a message, it has not opened */
  #noteWhole(first, message) {
    const job = this.#jobs.get(nameMessage(first))
    if (!job) return
    job.wholes += 1
    job.lacking = undefined
    for (const call of job.calls) {
      if (call.id !== message?.packet.id) continue
      job.calls.delete(call)
      reportProgress(call, 1)
      call.resolve(message.value)
    }
  }

  /** @type {(job: Download, code: keyof typeof DOWNLOAD_ERRORS) => void} */
  #rejectCalls(job, code) {
    for (const call of job.calls) call.reject(makeDownloadError(code))
    job.calls.clear()
  }

  /** @param {'closed' | 'unsupported'} code */
  rejectAll(code) {
    for (const job of this.#jobs.values()) this.#rejectCalls(job, code)
  }

  // --- whose turn it is ---

  /** @type {(room: Bus, head: string) => Download} */
  #findJob({ subclusterId }, head) {
    const name = nameEvent({ subclusterId }, head)
    if (!this.#jobs.has(name)) {
      const room = { clusterId: Buffer.from(this.#parts.core.clusterId), subclusterId }
      const empty = { calls: new Set(), requested: new Set(), verdicts: new Map() }
      this.#jobs.set(name, { name, room, head, ...empty, wholes: 0, misses: 0, dueMs: 0 })
    }
    return this.#jobs.get(name)
  }

  /** Brings the jobs up to date with the marks, the handlers and the calls. */
  #review() {
    const toJob = ({ room, key, head }) => Object.assign(this.#findJob(room, head), { key })
    this.#owed = this.#parts.inbox.listDownloads().map(toJob)
    const owed = new Set(this.#owed)
    for (const job of this.#jobs.values()) {
      if (owed.has(job) || job.calls.size > 0 || job === this.#running) continue
      this.#jobs.delete(job.name)
      this.#partials.remove(job.name)
    }
  }

  /** @returns {Download | undefined} */
  #choose() {
    const mayAsk = isOnline() && this.#parts.core.natType && this.#catchUp.sources.list().length > 0
    const isDue = job => job?.dueMs <= steadyMs() && (mayAsk || !job.hasLookedLocally)
    const called = [...this.#jobs.values()].findLast(job => job.calls.size > 0 && isDue(job))
    if (called || this.#owed.includes(this.#running)) return called ?? this.#running
    const oldest = this.#owed.find(job => !job.isStuck || isDue(job))
    return isDue(oldest) && !this.#catchUp.isReading ? oldest : undefined
  }

  /** Something may have become due, or may no longer be. */
  wake() {
    if (this.#parts.core.closing) return
    this.#review()
    this.#chosen = this.#choose()
    this.#catchUp.releaseWaiters()
    if (this.#chosen && !this.#running) this.#run(this.#chosen)
  }

  /** @param {Download} job */
  async #run(job) {
    this.#running = job
    try {
      await (job.hasLookedLocally ? this.#step(job) : this.#takeLocalFragments(job))
    } finally {
      this.#running = undefined
    }
    this.wake()
  }

  /** @param {{subclusterId: Uint8Array}} room a member has arrived there */
  noteArrival(room) {
    const id = shortenRoom(room)
    for (const job of this.#jobs.values()) {
      const isPaused = job.name.startsWith(id) && [...job.verdicts.values()].includes('unfinished')
      if (isPaused && job.misses > PATIENT_MISSES)
        Object.assign(job, { misses: PATIENT_MISSES, dueMs: 0 })
    }
  }

  /** Runs once a tick. */
  check() {
    this.wake()
    this.#partials.save()
  }

  close() {
    this.rejectAll('closed')
    this.#partials.save()
  }

  /** @type {(room: {subclusterId: Uint8Array}) => Download[]} */
  #listOwed(room) {
    const id = shortenRoom(room)
    return this.#owed.filter(job => job.name.startsWith(id))
  }

  /** @param {{subclusterId: Uint8Array}} room whether its handlers await bytes that can come now */
  isBusy(room) {
    return this.#listOwed(room).some(job => !job.isStuck)
  }

  /** @param {RoomIds} room whether its handlers await bytes whose loss would cause a notice */
  mayMiss(room) {
    const { ledger } = this.#parts.memory
    this.#review()
    return this.#listOwed(room).some(job => !ledger.findOwed(job.key).isUnfinished)
  }

  // --- one step ---

  /** @param {Download} job */
  async #step(job) {
    const { inbox, largeEvents } = this.#parts
    const { sources } = this.#catchUp
    const lacking = job.wholes < WHOLE_TRIES && largeEvents.listLacking(job.name)
    if (!lacking) return this.#giveUp(job, 'damaged')
    const source = [job.source, this.#source].find(each => sources.list().includes(each))
    job.source = source ?? sources.findNext()
    job.lacking ??= lacking

    const responses = await this.#pull(
      job,
      job.misses ? lacking.slice(0, TRIAL_FRAGMENTS) : lacking
    )
    await inbox.drain(job.room)
    const [before, after] = [job.lacking, largeEvents.listLacking(job.name)]
    const listing = responses.find(each => each.listing)?.listing
    job.lacking = after
    if (!before || after?.join() !== before.join()) this.#noteProgress(job)
    else if (listing) this.#noteMiss(job, listing)
    if (job.source?.timeouts > 0) job.source = sources.findNext(job.source)
  }

  /** @param {Download} job */
  async #takeLocalFragments(job) {
    const { core, inbox, intake } = this.#parts
    job.hasLookedLocally = true
    intake.addFromOutbox(job.head)
    await this.#partials.load(job.name, (data, ageMs) => {
      const packet = Packet.decode(data)
      if (!packet || nameMessage(packet) !== job.name) return
      const arrived = describeArrival(packet, core)
      intake.add({ ...arrived, atMs: arrived.atMs - ageMs, isPulled: true })
    })
    await inbox.drain(job.room)
  }

  /** @type {(job: Download, indexes: number[]) => Promise<BurstResponse[]>} */
  #pull(job, indexes) {
    const { room, head, requested } = job
    let futile = 0
    requested.clear()
    const order = {
      indexes,
      isWanted: () => job === this.#chosen && futile < FUTILE_FRAGMENTS,
      hasCome: index => !requested.has(index),
      onRequest: burst => burst.forEach(index => requested.add(index)),
      onResponse: ({ arrived, lost }) => {
        futile = arrived > 0 ? 0 : futile + lost
        if (lost > 0) this.#catchUp.noteCongestion()
        const share = arrived > 0 && this.#parts.largeEvents.measureShare(job.name)
        for (const call of share ? job.calls : []) reportProgress(call, share)
      }
    }
    return this.#catchUp.requests.pull(job.source, { room, head }, order)
  }

  /** @type {(arrived: Arrived, data: Uint8Array) => boolean} whether we have requested it */
  take(arrived, data) {
    const { packet, isRefused } = arrived
    const job = this.#jobs.get(nameMessage(packet))
    if (!job?.requested.delete(Math.max(packet.index, 0))) return false
    job.isRefused = isRefused
    if (isRefused) return true
    if (packet.index > 1) this.#partials.add(job.name, data)
    this.#parts.intake.add({ ...arrived, isFetched: true, isPulled: true })
    return true
  }

  /** @param {Download} job */
  #noteProgress(job) {
    Object.assign(job, { misses: 0, isStuck: false })
    job.verdicts.clear()
    this.#source = job.source
    this.#markUnfinished(job, undefined)
  }

  /** @type {(job: Download, listing: Listing) => void} */
  #noteMiss(job, listing) {
    const { sources } = this.#catchUp
    const verdict = this.#judge(job, listing)
    job.verdicts.set(job.source.address, verdict)
    job.source = sources.findNext(job.source)
    job.misses += 1
    const verdicts = sources.listArchives().map(each => job.verdicts.get(each.address))
    const areAll = (...kinds) => verdicts.length > 0 && verdicts.every(it => kinds.includes(it))
    if (areAll('gone')) return this.#noteAbsence(job)
    if (areAll('gone', 'old')) this.#rejectCalls(job, 'unsupported')

    const isMissing = job.misses > 1 && areAll('gone', 'old', 'unknown', 'unfinished')
    job.isStuck = isMissing || job.misses >= HOPELESS_MISSES
    const isUnfinished = isMissing && verdicts.includes('unfinished')
    if (isUnfinished) this.#markUnfinished(job, true)
    const neverArrives = job.misses === HOPELESS_MISSES && verdicts.includes('sent')
    if (neverArrives && this.#owed.includes(job)) this.#catchUp.tell(job.room, NEVER_ARRIVES)
    if (verdict === 'old') this.#refetchStarts(job.room)
    const isInPages = verdict === 'old' || (verdict === 'unknown' && job.misses > PATIENT_MISSES)
    if (isInPages) this.#catchUp.walk(job.room)
    this.#rest(job)
  }

  /** @type {(job: Download, listing: Listing) => DownloadVerdict} of a step without progress */
  #judge(job, { state, hasFirst, sent, completeS }) {
    if (state === LACKS_HEAD) return this.#parts.largeEvents.isFresh(job.name) ? 'unknown' : 'gone'
    if (state !== HAS_HEAD) return completeS > 0 ? 'old' : 'unknown'
    if (!hasFirst || job.isRefused) return 'unfinished'
    return sent > 0 ? 'sent' : 'withheld'
  }

  /** @type {(job: Download, isUnfinished?: true) => void} */
  #markUnfinished({ key }, isUnfinished) {
    const { memory } = this.#parts
    const mark = memory.ledger.findOwed(key)
    if (!mark || mark.isUnfinished === isUnfinished) return
    memory.ledger.mark(key, { ...mark, isUnfinished })
    memory.planCommit()
  }

  /** @param {RoomIds} room its walk has passed the events of which we have no packet any more */
  #refetchStarts(room) {
    const isPassed = job => this.#parts.largeEvents.listLacking(job.name)?.[0] === 0
    const passed = this.#listOwed(room).filter(isPassed)
    const keys = passed.map(job => job.key).filter(key => this.#parts.inbox.lacks(key))
    this.#catchUp.refetch(room, keys)
  }

  /** @param {Download} job however many events are stuck, they cost about one request a tick */
  #rest(job) {
    const ownMs = MISS_PAUSES_MS[Math.min(job.misses, MISS_PAUSES_MS.length) - 1]
    const stuck = job.misses > PATIENT_MISSES ? this.#owed.filter(each => each.isStuck).length : 0
    const pauseMs = job.calls.size > 0 ? ownMs : Math.max(ownMs, (stuck - 1) * TICK_MS)
    job.dueMs = steadyMs() + pauseMs
    if (pauseMs < TICK_MS) this.#parts.core._setTimeout(() => this.wake(), pauseMs + 1)
  }

  /** @param {Download} job no archive that responds has it */
  #noteAbsence(job) {
    if (!this.#catchUp.sources.isAnySilent) return this.#giveUp(job, 'gone')
    const awaitsServer = job.calls.size > 0 && job.misses < SILENT_SERVER_MISSES
    if (awaitsServer) this.#rest(job)
    else this.#giveUp(job, 'unavailable')
  }

  /** @type {(job: Download, code: 'gone' | 'unavailable' | 'damaged') => void} */
  #giveUp(job, code) {
    const text = code === 'damaged' ? DOWNLOAD_ERRORS.damaged : OUT_OF_REACH
    this.#rejectCalls(job, code)
    const isLoss = this.#owed.includes(job) && this.#parts.inbox.giveUp(job.key)
    if (isLoss) this.#catchUp.tell(job.room, text)
  }
}

/** @type {(code: keyof typeof DOWNLOAD_ERRORS) => Error} */
function makeDownloadError(code) {
  return Object.assign(new Error(DOWNLOAD_ERRORS[code]), { code })
}

/** @type {(call: DownloadCall, share: number) => Promise<void>} its error must not disturb us */
async function reportProgress({ onProgress }, share) {
  onProgress?.(share)
}
