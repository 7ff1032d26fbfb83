/**
 * Yjs applies the edits of one client ID strictly in order, so a large paste that is still
 * uploading would make all later edits unreadable. Meanwhile they are made under another ID.
 * Outside transactions the document keeps its own ID, by which editors recognise their cursor.
 */

import * as Y from 'yjs'

/** @typedef {Y.Doc} Doc */

/** @type {WeakMap<Doc, Alias>} */
const aliases = new WeakMap()

/**
 * The list in which Y.PermanentUserData keeps the client IDs of our user, if it is in use.
 * @param {Doc} doc
 * @param {number} ownId
 */
function findUserIds(doc, ownId) {
  /** @param {unknown} type */
  const isUserIds = type =>
    type instanceof Y.Array && type._item?.parentSub === 'ids' && type.toArray().includes(ownId)
  const items = /** @type {Y.Item[]} */ (doc.store.clients.get(ownId) ?? [])
  return /** @type {Y.Array<number>} */ (items.findLast(({ parent }) => isUserIds(parent))?.parent)
}

class Alias {
  uploads = 0
  id = 0
  /** @type {number | null} */
  ownId = null

  /** @param {Doc} doc */
  constructor(doc) {
    doc.on('beforeTransaction', ({ local }) => {
      if (!local || !this.uploads) return
      this.ownId ??= doc.clientID
      doc.clientID = this.id
      if (!doc.store.clients.has(this.id)) findUserIds(doc, this.ownId)?.push([this.id])
    })
    doc.on('beforeObserverCalls', () => {
      doc.clientID = this.ownId ?? doc.clientID
      this.ownId = null
    })
  }
}

/**
 * @param {Doc} doc
 * @param {Promise<unknown>} upload
 */
export async function useAliasDuring(doc, upload) {
  if (!aliases.has(doc)) aliases.set(doc, new Alias(doc))
  const alias = aliases.get(doc)
  alias.id = crypto.getRandomValues(new Uint32Array(1))[0]
  alias.uploads++
  await upload.finally(() => alias.uploads--)
}
