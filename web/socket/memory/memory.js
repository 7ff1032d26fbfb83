// Remembers between starts what each user of each window has read.
//
// The promise: an event that a handler has had does not come again, and one that no handler has had
// is not passed over. The ledger has the events, and the visits tell where each walk begins.
// These rules hold:
//
// * The visits are stored only after the marks of all events that they have passed.
// * An event's mark says `delivered` only after the program has had the time to store the event.
//   Without a promise, that is STORING_MS, and more behind a burst.
//   A command's mark is committed before its handler runs instead.
// * With a saved state, the state has the visits and all marks but those of commands.
// * If the storage fails or stalls, nothing waits for long, and events come again.
// * What this start has delivered counts for each of its users, because they share the handlers.
//   Until a token function has responded, we take the user for the device's last one.

import { steadyMs, waitAtMost } from '../base/base.js'
import { SHORT_ID_DIGITS, addToSavedState, shortenId } from '../base/saved.js'
import { nameHead } from '../messages/assembly.js'
import { readLastUser } from '../sending/storage.js'
import { readSegment } from './journal.js'
import { Ledger, VERIFIED } from './ledger.js'
import { KEPT_S, describeReader } from './readers.js'
import { STATE_JOURNALS, Shelf } from './shelf.js'
import { Visits } from './visits.js'

const COMMIT_DELAY_MS = 100 // one transaction for a burst
const STORAGE_WAIT_MS = 2000 // for a live event
const LOAD_WAIT_MS = 5000 // for a walk, which would bring hours of events again
// A handler that returns no promise may still be storing its event, after all earlier ones.
const STORING_MS = 1000
const STORING_PER_EVENT_MS = 8
const BACKLOG_MAX_MS = 60_000

export class Memory {
  ledger = new Ledger(atMs => this.visits.closePast(atMs))
  visits
  /** It changes whenever the walks must begin anew. */
  epoch = 0
  /** @type {number} for how long ago the program wants delivered events again */
  replayMs
  onLoad = () => {}
  #core
  #credential
  #outbox
  #signingKey
  #shelf
  /** @type {Reader | undefined} */
  #writer
  #isUserGuessed = false
  #isRetained = false
  /** @type {{done: Promise<void>, beganMs: number} | undefined} */
  #load
  /** @type {Promise<unknown>} */
  #lastCommit = Promise.resolve()
  /** @type {Promise<void> | undefined} one that has not begun */
  #nextCommit
  #isCommitPlanned = false
  #isStalled = false
  /** @type {{store(): void} | undefined} they wait for a commit, or for the end of all debts */
  #unstoredVisits
  /** @type {Set<{call: Call, dueMs: number}>} the events that the program may be storing */
  #storing = new Set()
  #backlogEndMs = 0

  /**
   * @param {Core} core
   * @param {{credential: TokenSupply, outbox: Outbox}} parts
   * @param {Given} given
   */
  constructor(core, { credential, outbox }, { signing, hasState, replayMs }) {
    this.#core = core
    this.#credential = credential
    this.#outbox = outbox
    this.#signingKey = signing.key
    this.#shelf = new Shelf(core)
    this.replayMs = replayMs
    this.visits = new Visits(core, hasState)
    if (hasState) this.#restoreState()
    const exportOne = name => [name, this.ledger.export(name)]
    addToSavedState(core, 'srpDelivered', () => Object.fromEntries(STATE_JOURNALS.map(exportOne)))
    this.followUser()
  }

  // --- loading ---

  #restoreState() {
    const { config, cache } = this.#core
    const saved = config.srpDelivered ?? { events: convertOldState(config, cache) }
    for (const name of STATE_JOURNALS) {
      const segments = Array.isArray(saved[name]) ? saved[name].map(readSegment) : []
      const oldestMs = Math.min(segments.at(-1)?.atMs, Date.now()) - 1000 * KEPT_S
      this.ledger.journals[name].setEarlier(segments.filter(each => each.atMs >= oldestMs))
    }
    this.ledger.reindex()
    delete config.srpEvicted
  }

  /** @returns {[string, Journal][]} those that the device's storage keeps */
  #listJournals() {
    const all = Object.entries(this.ledger.journals)
    return all.filter(([name]) => !this.visits.hasState || !STATE_JOURNALS.includes(name))
  }

  /** Turns to the memory of the current user. */
  followUser() {
    const core = this.#core
    const known = this.#credential.user
    const user = known ?? this.#writer?.user ?? readLastUser(core) ?? ''
    const wasGuessed = this.#isUserGuessed
    this.#isUserGuessed = known === undefined && (wasGuessed || !this.#writer)
    if (user === this.#writer?.user) return
    if (this.#writer && !wasGuessed) this.#shelf.save(this.#writer, this.#listJournals())
    for (const [, journal] of this.#listJournals()) {
      journal.setEarlier([])
      for (const segment of journal.listOurs()) {
        if (wasGuessed) this.#shelf.discard(segment)
        segment.key = undefined
        journal.markUnsaved(segment)
      }
    }
    this.ledger.reindex()
    const writer = { ...(this.#writer ?? describeReader(core, this.#signingKey)), user }
    this.#writer = writer
    this.#isRetained = false
    this.#loadVisits()
    // A commit amid the load could give the segments other keys.
    const done = this.#lastCommit.then(() => this.#loadJournals(writer))
    this.#lastCommit = done
    this.#load = { done, beganMs: steadyMs() }
  }

  /** @param {Reader} [predecessor] */
  #loadVisits(predecessor) {
    this.visits.load(this.#writer, predecessor)
    this.#unstoredVisits = undefined
    this.epoch += 1
    if (this.replayMs === Infinity || this.#isRetained) this.#reopenAll()
  }

  /** @param {Reader} writer */
  async #loadJournals(writer) {
    const ownMarks = writer.user && this.#loadUnsent(writer)
    const { found = [], predecessor } = (await this.#shelf.load(writer)) ?? {}
    const adopted = (await ownMarks) || []
    if (writer !== this.#writer) return
    if (predecessor) this.#loadVisits(predecessor)
    for (const [name, journal] of this.#listJournals()) {
      const ourKeys = new Set(journal.listOurs().map(each => each.key))
      const own = found.filter(
        each => each.label.journal === name && !ourKeys.has(each.segment.key)
      )
      const claimed = own.filter(each => this.#shelf.claim(each, writer))
      journal.setEarlier(own.map(each => each.segment))
      for (const { segment } of claimed) journal.markUnsaved(segment)
      for (const [of, id, mark] of adopted)
        if (of === name && !journal.get(id)) journal.set(id, mark)
    }
    if (found.some(({ label }) => label.signer !== writer.signer)) this.visits.noteInherited()
    this.ledger.reindex()
    if (this.replayMs === Infinity || this.#isRetained) this.ledger.reopenAll()
    this.#load = undefined
    this.planCommit()
    this.onLoad()
  }

  /**
   * The outbox gives the unsent events of a start without a token to the next user. Their marks
   * follow them.
   * @type {(writer: Reader) => Promise<[string, string, Mark][]>} the journal, the ID and the mark
   */
  async #loadUnsent(writer) {
    const ids = new Set(this.#outbox.list().flatMap(event => [...event.packets.keys()]))
    const { found = [] } = (await this.#shelf.load({ ...writer, user: '' })) ?? {}
    const entries = found.flatMap(({ label, segment }) =>
      [...segment.marks].map(([id, mark]) => [label.journal, id, mark])
    )
    const isUnsent = id => ids.has(id) || this.#outbox.find(id)
    const keys = new Set(entries.filter(([, id]) => isUnsent(id)).flatMap(each => each.slice(1)))
    const isOurs = ([, id, mark]) => keys.has(id) || (typeof mark === 'string' && keys.has(mark))
    return /** @type {[string, string, Mark][]} */ (entries.filter(isOurs))
  }

  /** Whether a walk would not know what to fetch. */
  get isPending() {
    const awaitsUser = this.#isUserGuessed && this.#credential.isAwaited && !this.visits.hasState
    return awaitsUser || steadyMs() < this.#load?.beganMs + LOAD_WAIT_MS
  }

  /** A short ttl does not shorten this wait, because a stranger can put one on any old event. */
  async awaitLoad() {
    this.followUser()
    const leftMs = this.#load?.beganMs + STORAGE_WAIT_MS - steadyMs()
    if (leftMs > 0) await waitAtMost(this.#core, this.#load.done, leftMs)
  }

  // --- events that come again on purpose ---

  /** With a `cache_retention`, each start without a saved state gets all retained events. */
  noteRetention() {
    if (this.#isRetained) return
    this.#isRetained = true
    this.epoch += 1
    this.#reopenAll()
  }

  get isRetained() {
    return this.#isRetained
  }

  #reopenAll() {
    this.visits.rewindAll()
    this.ledger.reopenAll()
  }

  // --- storing ---

  /** @type {(call: Call, mayBeStoring: boolean) => void} all its handlers have ended */
  endCall(call, mayBeStoring) {
    if (call.hasFailed) return this.planCommit()
    if (!mayBeStoring || this.visits.hasState) return this.#settle(call)
    const nowMs = steadyMs()
    const endMs = Math.max(this.#backlogEndMs, nowMs - STORING_PER_EVENT_MS) + STORING_PER_EVENT_MS
    this.#backlogEndMs = Math.min(endMs, nowMs + BACKLOG_MAX_MS)
    this.#storing.add({ call, dueMs: this.#backlogEndMs + STORING_MS })
    if (this.#storing.size === 1) this.#settleDue()
  }

  #settleDue() {
    for (const each of this.#storing) {
      const leftMs = each.dueMs - steadyMs()
      if (leftMs > 0) return void this.#core._setTimeout(() => this.#settleDue(), leftMs)
      this.#storing.delete(each)
      this.#settle(each.call)
    }
  }

  /** @param {Call} call */
  #settle(call) {
    this.ledger.settle(call)
    this.planCommit()
  }

  planCommit() {
    if (this.#isCommitPlanned) return
    this.#isCommitPlanned = true
    this.#core._setTimeout(() => {
      this.#isCommitPlanned = false
      this.#commit()
    }, COMMIT_DELAY_MS)
  }

  /** @param {number} patienceMs resolves when all marks are stored, or after this time */
  async awaitCommit(patienceMs) {
    const commit = this.#commit()
    if (this.#isStalled) return
    const waitMs = Math.min(patienceMs, STORAGE_WAIT_MS)
    const hasEnded = await waitAtMost(this.#core, commit, waitMs)
    this.#isStalled = !hasEnded && waitMs === STORAGE_WAIT_MS
  }

  #commit() {
    this.#nextCommit ??= this.#lastCommit.then(() => {
      this.#nextCommit = undefined
      return this.#save()
    })
    this.#lastCommit = this.#nextCommit
    return this.#nextCommit
  }

  async #save() {
    const changes = !this.#isUserGuessed && !this.#load && this.visits.takeChanges()
    const visits = changes || this.#unstoredVisits
    const { hasDebts } = this.ledger
    const isSaved = await this.#shelf.save(this.#writer, this.#listJournals())
    if (isSaved) this.#isStalled = false
    const mayStore = isSaved || !hasDebts
    this.#unstoredVisits = mayStore || this.#load ? undefined : visits
    if (mayStore) visits?.store()
  }
}

/**
 * Up to 0.20.0, a state had the packets of its events, or their IDs. It lists the fragments of
 * unfinished events too, and only their count tells them from the others.
 * @type {(config: Core['config'], cache: Core['cache']) => StoredSegment[]}
 */
function convertOldState({ srpEvicted = [] }, { data }) {
  const read = [...data.values()].filter(each => !each.srpUnread)
  const counts = new Map()
  for (const each of read.filter(each => each.index >= 0))
    counts.set(nameHead(each), (counts.get(nameHead(each)) ?? 0) + 1)
  const dropped = new Set(srpEvicted)
  const isWhole = each =>
    !(each.index >= 0) ||
    counts.get(nameHead(each)) > data.get(nameHead(each))?.message.indexes ||
    dropped.has(nameHead(each).slice(0, SHORT_ID_DIGITS))
  const ids = [...dropped, ...read.filter(isWhole).map(shortenId)]
  return [{ atMs: Date.now(), entries: ids.map(id => [id, VERIFIED]) }]
}
