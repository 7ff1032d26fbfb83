/** Takes the place of the Saver in a document that we may only read. It publishes nothing. */

import { HistoryError } from 'srpnode'

const READ_ONLY =
  'this document is read-only, so changes stay on this device: ' +
  "disable editing, or pass the writer's key pair"

/**
 * Whether a member may change the document of a room.
 * @param {import('srpnode').Subcluster} room
 * @param {Uint8Array | null} publicKey  which the member has proved
 */
export const mayEdit = ({ owner }, publicKey) =>
  !owner || owner.every((byte, i) => byte === publicKey?.[i])

/** @param {import('srpnode').Subcluster} room */
export const isReadOnly = ({ owner, isOwner }) => Boolean(owner) && !isOwner

export class Viewer {
  stranded = { note() {}, check() {} }

  /**
   * @param {import('yjs').Doc} doc
   * @param {import('./tasks.js').Tasks} tasks
   * @param {() => void} changed
   */
  constructor(doc, tasks, changed) {
    this.tasks = tasks
    this.changed = changed
    this.isSaved = !doc.store.clients.has(doc.clientID)
  }

  /**
   * @param {Uint8Array} _update
   * @param {import('yjs').Transaction} transaction
   */
  addEdit(_update, { local }) {
    if (!local) return
    this.isSaved = false
    this.tasks.warn('read_only', READ_ONLY)
    this.changed()
  }

  async flush() {
    if (!this.isSaved) throw new HistoryError(READ_ONLY, 'denied')
  }

  async compact() {
    throw new HistoryError(READ_ONLY, 'denied')
  }

  async finish() {}
  start() {}
  awaitEarlierVisit() {}
  noteBorrowed() {}
  planAudit() {}
  publishBatch() {}
  handOver() {}
}
