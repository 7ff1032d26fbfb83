/**
 * Yjs applies the edits of one client ID strictly in order, so a large paste that is still
 * uploading would make all later edits unreadable. Meanwhile they are made under another ID.
 * Outside transactions the document keeps its own ID, by which editors recognise their cursor.
 */

/** @typedef {import('yjs').Doc} Doc */

/** @type {WeakMap<Doc, Alias>} */
const aliases = new WeakMap()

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
