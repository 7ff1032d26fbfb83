/**
 * Gets a document onto the server, and knows whether it is there.
 *
 * Our edits are published in batches. An audit compares the document with the server's, and
 * publishes what is missing: content from before the connection, a refused batch, or the edits of
 * a member that crashed or has no history. It also writes the snapshots, and keeps the document in
 * the caches of nodes for clients without history.
 *
 * Edits that follow a refused one are unreadable without it. So when the user deletes refused
 * content, we publish what is missing at once, without waiting for the next audit.
 *
 * The readers of a protected document must not find deleted text. So while its log has a deletion,
 * an audit that forgets is due: it replaces the log by a snapshot.
 */

import { DeliveryError, HistoryError } from 'srpnode'
import * as Y from 'yjs'
import { isEqual } from '../base/bytes.js'
import { useAliasDuring } from './alias.js'
import { encodeUpdate, eraseContent } from './encoding.js'
import { splitUpdate } from './parts.js'
import { BATCH, SNAPSHOT } from './records.js'
import { Snapshots } from './snapshots.js'
import { Stranded } from './stranded.js'

const BATCH_MS = 350 // leaves time for a retransmission within a second
const MERGED_MAX = 100 // updates; beyond it, encoding from the document is faster and smaller
const LARGE_BYTES = 64_000
const AUDIT_MS = 5000
const AUDIT_MAX_MS = 600_000
const RETRY_MAX_MS = 60_000
const SPREAD_MS = 100 // for each member, so that they do not all publish the same
const GRACE_MS = 2000 // for a member to save its own edits
const POLL_MS = 500
const UPKEEP_MS = 1000 // after loading, so that opening does not pay for it
const FORGET_MS = 10_000 // plus 1 ms for each byte of the document, so snapshots cost 1 kB/s
const GOSSIP_BYTES_MAX = 250_000 // about half a minute of gossip

const NO_HISTORY =
  'without history, the server loses it within hours or when it stops: ' +
  "pass the server's URL as `peers`, and turn on history for the provider's cluster"
const NOT_CACHED =
  'this document is too large for the caches of nodes, so a client without history gets it ' +
  "only from present members: give such clients the server's URL, then set `gossip = false`"

/** @type {(reason: string, cause: unknown, all?: import('srpnode').Undelivered[]) => Error} */
const notSaved = (reason, cause, all) =>
  Object.assign(new DeliveryError(`the document was not saved: ${reason}`, all), { cause })

const noHistory = () => notSaved(NO_HISTORY, new HistoryError(NO_HISTORY, 'no_history'))

export class Saver {
  /** @type {Uint8Array[]} */
  batch = []
  /** @type {Map<number, number>} */
  beforeBatch = new Map() // a state vector
  unconfirmed = 0
  /**
   * Reasons for an audit. `doubts` make the document unsaved. `borrowed` changes came from members,
   * and become a doubt when we edit, because our edit may be unreadable without them.
   * `compactions` were requested by the application.
   */
  noted = { edits: 0, borrowed: 0, doubts: 0, compactions: 0 }
  audited = { ...this.noted }
  /** @type {Promise<void> | null} */
  auditing = null
  flushes = 0
  /** @type {{error: Error} | null} */
  failure = null // the latest
  retryMs = 0
  isFull = false // the log has refused a record for lack of space
  refusedBytes = 0 // of the largest update that was refused since the last successful audit
  mayHaveShrunk = false // what the server lacks, since we last measured it
  isRepairing = false
  hasToldOfNoHistory = false
  cacheCheckedMs = -Infinity

  /**
   * @param {Y.Doc} doc
   * @param {import('./server.js').Server} server
   * @param {import('./tasks.js').Tasks} tasks
   * @param {() => void} changed
   */
  constructor(doc, server, tasks, changed) {
    this.doc = doc
    this.server = server
    this.tasks = tasks
    this.changed = changed
    this.snapshots = new Snapshots(doc, server.log, tasks)
    this.stranded = new Stranded(doc)
  }

  start() {
    const { server, tasks } = this
    tasks.listen(server.room, '#undelivered', undelivered => this.onUndelivered(undelivered))
    tasks.listen(server.room, '#gap', () => this.doubt())
    for (const type of ['pagehide', 'visibilitychange']) {
      tasks.listenToPage(type, () => this.publishBatch())
    }
    tasks.listen(server.net, '#offline', () => {
      // Without history, a member may have confirmed our last edits in place of the node.
      if (!server.usesLog && this.noted.edits && server.room.peers.size) this.doubt()
    })
    const { eraseHooks } = server.room.courier.reader // a hosted application has none
    const prepareErase = () => this.prepareErase()
    eraseHooks?.add(prepareErase)
    tasks.cleanups.push(() => eraseHooks?.delete(prepareErase))
    if (this.doc.store.clients.has(this.doc.clientID)) {
      tasks.schedule('earlier', 2 * BATCH_MS, () => this.keepEarlierEdits())
    }
    this.doubt()
  }

  get isSaved() {
    return this.isSettled && !this.lacksHistory
  }

  /** Whether only the caches of nodes can hold the document. */
  get lacksHistory() {
    const { room, usesLog } = this.server
    return !usesLog && room.hasHistory === false && this.doc.store.clients.size > 0
  }

  /** Whether the log has all our changes, or without history the cache of a node. */
  get isSettled() {
    const isPending = this.batch.length || this.unconfirmed || this.hasNew('doubts')
    return !isPending && !this.stranded.exist
  }

  /** @param {(keyof Saver['noted'])[]} reasons */
  hasNew(...reasons) {
    return reasons.some(reason => this.noted[reason] > this.audited[reason])
  }

  // --- batches ---

  /**
   * @param {Uint8Array} update
   * @param {Y.Transaction} transaction
   */
  addEdit(update, { local, beforeState, deleteSet }) {
    const { batch, server, tasks } = this
    if (!local && !server.isLoaded) return this.doubt() // a local copy, which the server may have
    this.noted.edits++
    if (deleteSet.clients.size) this.mayHaveShrunk = true
    if (local && server.isLoaded) this.stranded.forget()
    if (update.length > LARGE_BYTES) {
      this.publishBatch()
      this.publish(update)
    } else if (!batch.length) {
      batch.push(update)
      this.beforeBatch = beforeState
      if (!tasks.scheduled.has('batch')) queueMicrotask(() => this.publishBatch())
    } else if (batch.length <= MERGED_MAX) batch.push(update)
    if (!server.isLoaded || this.hasNew('borrowed') || server.store.needsRenewal(true)) this.doubt()
    this.planAudit()
    this.changed()
  }

  publishBatch() {
    this.publishIfShrunk()
    const updates = this.batch.splice(0)
    if (!updates.length) return
    const update =
      updates.length > MERGED_MAX
        ? encodeUpdate(this.doc, Y.encodeStateVector(this.beforeBatch))
        : Y.mergeUpdates(updates)
    this.tasks.schedule('batch', BATCH_MS, () => this.publishBatch())
    this.publish(update)
  }

  /** Publishes what the server lacks, if that has become smaller than what was refused. */
  publishIfShrunk() {
    if (!this.refusedBytes || !this.mayHaveShrunk) return
    this.mayHaveShrunk = false
    const missing = this.server.store.replica.findMissing(this.doc)
    if (missing.length >= this.refusedBytes) return
    this.refusedBytes = 0
    this.retryMs = 0
    this.publish(missing)
    this.planAudit()
  }

  /** @param {Uint8Array} update  Its content may have been deleted while it was on its way. */
  noteRefused(update) {
    this.refusedBytes = Math.max(this.refusedBytes, update.length)
    this.tasks.schedule('batch', BATCH_MS, () => this.publishBatch())
  }

  /** The outbox holds edits of an earlier visit, which the document may not show yet. */
  async awaitEarlierVisit() {
    this.unconfirmed++
    this.doubt()
    await this.server.settle()
    this.unconfirmed--
    this.changed()
  }

  /** No audit runs before loading ends, so `state` would lack the edits made before we began. */
  keepEarlierEdits() {
    const { doc, server } = this
    if ((server.isConnected && server.isLoaded) || !server.net.options?.state) return
    const others = Y.snapshot(doc).sv
    others.delete(doc.clientID)
    this.publish(encodeUpdate(doc, Y.encodeStateVector(others)))
  }

  /** @param {Uint8Array} update */
  async publish(update) {
    const publishAll = async () =>
      Promise.all(splitUpdate(update).map(part => this.server.publish(BATCH, part)))
    this.unconfirmed++
    const upload = publishAll().catch(error => {
      this.noteRefused(update)
      this.fail(error)
    })
    await (update.length > LARGE_BYTES ? useAliasDuring(this.doc, upload) : upload)
    this.unconfirmed--
    this.changed()
  }

  /** @param {import('srpnode').Undelivered} undelivered */
  onUndelivered(undelivered) {
    const { event, value, reason, error: cause } = undelivered
    if (event !== BATCH && event !== SNAPSHOT) return
    const { code } = /** @type {{code?: string}} */ (cause ?? {})
    this.server.cache.discard(value)
    if (event === BATCH) this.noteRefused(value)
    this.isFull ||= code === 'quota'
    const mayCompact = code === 'quota' && this.server.room.allowsSnapshots && !this.isRepairing
    if (code === 'gone' || mayCompact) this.doubt()
    else this.fail(notSaved(reason, cause, [undelivered]))
  }

  /** @param {Error} error */
  fail(error) {
    this.failure = { error }
    this.retryMs ||= AUDIT_MS
    this.doubt()
    this.tasks.attempt(() => this.tasks.report(error))
  }

  // --- audits ---

  doubt() {
    if (!this.doc.store.clients.size) return
    this.noted.doubts++
    this.planAudit()
    this.changed()
  }

  noteBorrowed() {
    this.noted.borrowed++
    this.planAudit()
  }

  planAudit() {
    const { isLoaded, log, room, store } = this.server
    if (this.auditing || !isLoaded) return
    this.reportNoHistory()
    /** @type {(name: string, ms: number) => void} */
    const plan = (name, ms) =>
      this.tasks.schedule(name, ms + SPREAD_MS * room.peers.size * Math.random(), () => {
        if (!this.auditing) return this.audit(name === 'forget')
      })
    const isExpiring = this.doc.store.clients.size && store.needsRenewal(false)
    if (this.retryMs) plan('retry', this.retryMs)
    else if (this.hasNew('doubts') || isExpiring) plan('audit now', 0)
    else if (this.hasNew('edits', 'borrowed')) plan('audit', AUDIT_MS)
    else if (this.needsUpkeep) plan('upkeep', UPKEEP_MS)
    if (log.hasDeletions) {
      if (!room.allowsSnapshots || this.snapshots.isBlocked) this.snapshots.warnOfDeletedText()
      else if (!this.retryMs) plan('forget', FORGET_MS + this.snapshots.documentBytes)
    }
    if (store.retentionMs < Infinity || this.server.net.log?.wantsGossip) {
      plan('renew', Math.min(AUDIT_MAX_MS, store.retentionMs / 8))
    }
  }

  reportNoHistory() {
    if (this.hasToldOfNoHistory || !this.lacksHistory) return
    this.hasToldOfNoHistory = true
    this.tasks.report(noHistory())
  }

  get needsUpkeep() {
    const { doc, server, snapshots } = this
    return doc.store.clients.size > 0 && server.usesLog && snapshots.needsInspection
  }

  async audit(forgets = false) {
    while (this.auditing) await this.auditing
    const { failure, retryMs } = this
    this.auditing = this.compareAndRepair(forgets).catch(error => this.fail(error))
    await this.auditing
    this.auditing = null
    this.retryMs = this.failure === failure ? 0 : Math.min(retryMs + AUDIT_MS, RETRY_MAX_MS)
    if (this.isSettled) this.refusedBytes = 0
    this.planAudit()
    this.changed()
  }

  /** @param {boolean} forgets */
  async compareAndRepair(forgets) {
    const { doc, server } = this
    await this.tasks.until(() => server.isLoaded)
    const noted = { ...this.noted }
    const version = Y.snapshot(doc)
    const isEdited = this.hasNew('edits')
    const isRequested = this.hasNew('compactions')
    if (version.sv.size) {
      this.publishBatch()
      await server.settle()
      await this.repair(version, { isEdited, isRequested, forgets })
      await server.settleTabs()
    }
    this.audited = noted
    this.changed()
    if (version.sv.size && (isEdited || server.room.allowsSnapshots)) await this.renewCache()
  }

  /**
   * @param {Y.Snapshot} version
   * @param {{isEdited: boolean, isRequested: boolean, forgets: boolean}} reasons  for a snapshot
   */
  async repair(version, reasons) {
    const { log, room, store, usesLog } = this.server
    const isStored = await this.waitUntilStored(store, version)
    const isEdited = reasons.isEdited || !isStored
    const mustForget = reasons.forgets && log.hasDeletions && room.allowsSnapshots
    const isRequested = reasons.isRequested || mustForget
    const situation = { isEdited, isRequested, isFull: this.isFull && !isStored }
    const plan = usesLog && (await this.snapshots.planIfDue(situation))
    if (plan) {
      if (await this.writeSnapshot(plan)) return this.repair(version, reasons)
      if (plan.error) throw plan.error
    } else if (!isStored) {
      await this.reportingRefusals(() => this.publish(store.replica.findMissing(this.doc)))
      if (room.owner) await log.refresh() // to see whether that had deletions
    }
  }

  /**
   * A full room is an error only once an audit has found no way to free space.
   * @param {() => Promise<void>} publish
   */
  async reportingRefusals(publish) {
    this.isRepairing = true
    await publish().finally(() => (this.isRepairing = false))
  }

  /**
   * Returns whether the log has changed in such a way that the audit must look again.
   * @param {import('./snapshots.js').Plan} plan
   */
  async writeSnapshot({ records, replaces }) {
    const { failure, server } = this
    for (const { event, value } of records) {
      if (replaces) {
        try {
          await server.room.snapshot(event, value, { replaces, partial: event === BATCH })
        } catch (error) {
          if (error.code === 'gone') return true // another editor was faster
          throw notSaved(error.message, error)
        }
      } else {
        await this.reportingRefusals(() => server.publish(event, value, { mark: true }))
        if (this.failure !== failure) return false // without all its parts, it would hide edits
      }
    }
    this.isFull = false
    await server.log.refreshAfterSnapshot()
    return false
  }

  /** Publishes what the caches lack. The log gets it again too, until the next snapshot. */
  async renewCache() {
    const { doc, server, tasks } = this
    const { clock } = server.net
    if (!server.usesLog || clock.now() - this.cacheCheckedMs < AUDIT_MAX_MS) return
    const version = Y.snapshot(doc)
    this.publishBatch()
    if (!(await server.isCacheNeeded())) return
    this.cacheCheckedMs = clock.now()
    server.cache.refresh()
    if (server.cache.replica.covers(version)) return
    const missing = server.cache.replica.findMissing(doc)
    if (missing.length <= GOSSIP_BYTES_MAX) return server.publish(BATCH, missing)
    tasks.warn('not_cached', NOT_CACHED)
    await server.log.reader.archive.request({ op: 'ping', uncached: true }) // for the operator
  }

  /**
   * Gives present members the time to save their own edits. Returns whether the version is stored.
   * @param {import('./server.js').Server['store']} store
   * @param {Y.Snapshot} version
   */
  async waitUntilStored(store, version) {
    const isUrgent = () => this.flushes || !this.server.room.peers.size || store.needsRenewal(false)
    for (let leftMs; ; leftMs -= POLL_MS) {
      await store.refresh()
      if (store.replica.covers(version)) return true
      if (leftMs <= 0 || isUrgent() || !this.hasNew('borrowed')) return false
      leftMs ??= GRACE_MS + store.replica.findMissing(this.doc).length / store.bytesPerMs
      await this.tasks.until(isUrgent, POLL_MS)
    }
  }

  // --- on request ---

  /** Waits until the server has the document as it is now. */
  async flush() {
    await this.settle()
    if (this.lacksHistory) throw noHistory()
  }

  /** The last save, before the provider leaves. */
  async finish() {
    await this.settle()
    if (this.server.room.owner && this.server.isLoaded) await this.audit(true)
  }

  async settle() {
    const { failure, server } = this
    if (!server.isConnected && this.isSettled && !this.hasNew('borrowed')) return
    this.flushes++
    try {
      this.publishBatch()
      this.tasks.notify()
      if (this.hasNew('edits', 'borrowed', 'doubts')) await this.audit()
      else await server.settle()
    } finally {
      this.flushes--
    }
    if (this.failure !== failure) throw this.failure.error
    this.stranded.check()
  }

  /** Replaces the log by a snapshot, which has no deleted content. */
  async compact() {
    await this.tasks.until(() => this.server.isLoaded)
    this.snapshots.checkAllowed()
    await this.saveSnapshot()
    this.snapshots.checkUnblocked()
  }

  /**
   * Empties the document for room.erase(). Returns the cursor through which to erase the log.
   * A snapshot of the deletions stays, or the next editor with a copy would restore everything.
   */
  async prepareErase() {
    const { doc, server } = this
    await this.tasks.until(() => server.isLoaded)
    await server.log.refresh()
    this.tasks.checkOpen()
    eraseContent(doc, server.room)
    try {
      await this.saveSnapshot()
      return doc.store.clients.size ? server.log.start : undefined
    } catch (error) {
      if (!this.isFull) throw error
      return undefined // the snapshot follows once the whole log is gone
    }
  }

  async saveSnapshot() {
    this.noted.compactions++
    this.doubt()
    await this.flush()
  }

  /** Leaves whatever the server may lack to the network's outbox. */
  handOver() {
    const { cache, store } = this.server
    this.publishBatch()
    if (!this.hasNew('borrowed', 'doubts')) return
    if (store === cache) cache.refresh()
    const { replica } = store
    for (const record of store === cache ? [] : cache.listFresh()) {
      const isOurs = isEqual(record.publicKey, this.server.net.publicKey) // so it is in the outbox
      if (isOurs || record.cursor) replica.add(record)
    }
    if (!replica.covers(Y.snapshot(this.doc))) this.publish(replica.findMissing(this.doc))
  }
}
