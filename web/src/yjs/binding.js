/** Connects a document to a room, from connect() to disconnect(), and derives its status. */

import * as Y from 'yjs'
import { isEqual } from '../base/bytes.js'
import { warnOnce } from '../base/warn.js'
import { Cursors } from './cursors.js'
import { Members } from './members.js'
import { BATCH, applyRecords } from './records.js'
import { Saver } from './saver.js'
import { Server } from './server.js'
import { Tasks } from './tasks.js'
import { Viewer, isReadOnly } from './viewer.js'

const INTRODUCTIONS_MS = 300 // after our join
const HANDSHAKES_MS = 3000 // an introduced member may have crashed
const LAST_SAVE_MS = 5000

/** @typedef {Record<'connected' | 'expired' | 'synced' | 'saved', boolean>} Status */

/**
 * @typedef {object} Handlers
 * @property {(status: Partial<Status>) => void} status
 * @property {(added: string[], removed: string[]) => void} listed
 * @property {(error: Error) => void} failed
 * @property {(code: string, message: string) => void} warned
 */

export class Binding {
  knowsMembers = false
  isActive = false
  isEnding = false
  hasLateEdits = false // made after disconnect(), so they wait for the next connection
  updates = 0

  /**
   * @param {{doc: Y.Doc, awareness: import('y-protocols/awareness').Awareness, origin: unknown}} what
   * @param {import('srpnode').Subcluster} room
   * @param {import('./neighbours.js').Neighbours} neighbours
   * @param {Handlers} handlers
   */
  constructor({ doc, awareness, origin }, room, neighbours, handlers) {
    const tasks = new Tasks(handlers.failed, handlers.warned)
    const reach = { room, neighbours, tasks }
    const changed = () => this.review()
    this.doc = doc
    this.origin = origin
    this.room = room
    this.neighbours = neighbours
    this.handlers = handlers
    this.tasks = tasks
    this.server = new Server(room, tasks, {
      apply: (records, isStored) => this.merge(() => this.takeRecords(records), isStored),
      loaded: () => this.onLoaded(),
      changed
    })
    this.saver = isReadOnly(room)
      ? new Viewer(doc, tasks, changed)
      : new Saver(doc, this.server, tasks, changed)
    this.cursors = new Cursors(awareness, reach)
    this.members = new Members(doc, this.cursors, reach, {
      apply: update => this.merge(() => Y.applyUpdate(doc, update, origin), false),
      isLoaded: () => this.server.isLoaded,
      listed: handlers.listed,
      changed
    })
  }

  start() {
    const { doc, members, room, saver, server, tasks } = this
    tasks.listen(doc, 'update', (update, origin, _, transaction) => {
      this.updates++
      if (origin === this.origin) return
      if (this.isEnding) {
        this.hasLateEdits = true
        return
      }
      tasks.attempt(() => members.broadcast(update))
      saver.addEdit(update, transaction)
    })
    tasks.listen(room, '#warning', ({ code, message }) => {
      if (code === 'no_storage') this.handlers.warned(code, message)
      else warnOnce(message)
    })
    saver.start()
    server.start()
    members.start()
    if (room.courier.reader.isPending?.(Infinity)) tasks.attempt(() => saver.awaitEarlierVisit())
    this.isActive = true
    this.review()
  }

  /** @param {import('srpnode').Message[]} records */
  takeRecords(records) {
    const { doc, origin, room, saver, tasks } = this
    const ownKey = room.network.publicKey ?? new Uint8Array() // unknown to a hosted application
    applyRecords(doc, records, origin).forEach(tasks.report)
    for (const record of this.knowsMembers ? [] : records) {
      // Editors share the owner's key, but only our outbox supplies records without a cursor.
      const isOurs = room.owner ? !record.cursor : isEqual(record.publicKey, ownKey)
      if (record.event === BATCH && isOurs) saver.stranded.note(record)
    }
  }

  /**
   * @param {() => void} apply
   * @param {boolean} isStored  the server is known to have the change
   */
  merge(apply, isStored) {
    const { doc, updates } = this
    this.tasks.attempt(apply)
    const isNew = this.updates > updates || doc.store.pendingStructs || doc.store.pendingDs
    if (isNew && !isStored) this.saver.noteBorrowed()
  }

  onLoaded() {
    const { members, saver, server, tasks } = this
    saver.planAudit()
    tasks.attempt(async () => {
      await tasks.until(() => server.isOnline, HANDSHAKES_MS)
      const leftMs = server.joinedMs + INTRODUCTIONS_MS - tasks.clock.now()
      if (leftMs > 0) await tasks.until(() => server.catchup.isComplete, leftMs)
      await tasks.until(() => !members.isExpecting, HANDSHAKES_MS)
      this.knowsMembers = true
      this.review()
      await tasks.until(() => !members.unsynced.size, HANDSHAKES_MS)
      saver.stranded.check()
    })
  }

  review() {
    const { members, saver, server } = this
    this.tasks.notify()
    if (!this.isActive) return
    this.handlers.status({
      connected: server.isConnected && server.isProven,
      ...(server.isLoaded && { expired: server.isExpired }),
      synced: server.isLoaded && this.knowsMembers && !members.unsynced.size,
      saved: saver.isSaved
    })
  }

  /** Saves what it can. */
  async end() {
    const { room, saver, server, tasks } = this
    const report = () => {
      const saved = saver.isSaved && !this.hasLateEdits
      this.handlers.status({ connected: false, synced: false, saved })
    }
    this.isActive = false
    this.isEnding = true
    report()
    if (!room.isClosed && (server.isConnected || !room.network.problem)) {
      let isOver = false
      Promise.allSettled([saver.finish()]).then(() => {
        isOver = true
        tasks.notify()
      })
      await tasks.until(() => isOver, LAST_SAVE_MS)
    }
    if (!room.isClosed) tasks.attempt(() => saver.handOver())
    this.cursors.end()
    tasks.end()
    report()
  }
}
