/**
 * Keeps the local copies of `localFirst` within their space. rooms/local has their content.
 *
 * Each copy is a file of the room 'copies', which no real room's ID can equal. Its entry
 * `copy/NAME` has its room, its size and its rank in the order of use, so that a start reads only
 * the files that it shows.
 *
 * Invariant: a copy is only a cache. No method throws, and a file that fails is deleted.
 */

export const COPIES = 'copies'
const PREFIX = 'copy/'
const BYTES_MAX = 32 << 20
const BLOCK_BYTES = 4096 // sizes are rounded up, which limits the files and spares most entry writes

/** @typedef {{room: string, blocks: number, rank: number}} Listing */

export class Copies {
  bytesMax = BYTES_MAX
  /** @type {Map<string, Listing> | undefined} */
  #loaded
  #blocks = 0
  #rank = 0
  #storedRank = 0 // the highest of earlier runs
  #state

  /** @param {import('./state.js').State} state */
  constructor(state) {
    this.#state = state
  }

  /** By name, the least recently used first. */
  get #listings() {
    if (this.#loaded) return this.#loaded
    const stored = this.#state.list(PREFIX).sort(([, a], [, b]) => a.rank - b.rank)
    this.#blocks = stored.reduce((sum, [, { blocks }]) => sum + blocks, 0)
    this.#storedRank = stored.at(-1)?.[1].rank ?? 0
    this.#rank = this.#storedRank
    this.#loaded = new Map(stored)
    return this.#loaded
  }

  /** Whether this run has had a copy. */
  get isUsed() {
    return this.#listings.size > 0 || this.#rank > 0
  }

  /** The IDs of the rooms that have a copy. */
  get rooms() {
    return [...this.#listings.values()].map(({ room }) => room)
  }

  /** @param {string} name */
  has(name) {
    return this.#listings.has(name)
  }

  /**
   * It asks the storage even for an unlisted name, because another tab may have written the file.
   * @param {string} room
   * @param {string} name
   * @returns {Promise<Uint8Array | undefined>}
   */
  async read(room, name) {
    const state = this.#state
    if (state.unsavedFiles.has(`${COPIES}/${name}`)) state.saveFiles()
    try {
      const bytes = (await state.storage.readFiles(COPIES, name)).get(name)
      if (bytes) this.#list(room, name, bytes.length)
      else if (this.has(name)) this.remove(name)
      return bytes
    } catch {
      this.remove(name)
    }
  }

  /**
   * Replaces or extends a file in the background.
   * @param {string} room
   * @param {string} name
   * @param {Uint8Array} bytes
   * @param {number} offset  0, or the size of the file
   */
  write(room, name, bytes, offset) {
    this.#state.noteFile({ room: COPIES, name, bytes, isAppended: offset > 0 })
    this.#list(room, name, offset + bytes.length)
  }

  /** @param {string} name */
  remove(name) {
    this.#state.noteFile({ room: COPIES, name, bytes: null })
    if (!this.has(name)) return
    this.#blocks -= this.#listings.get(name).blocks
    this.#listings.delete(name)
    this.#state.note(PREFIX + name, null)
  }

  /** Also deletes the files that only other tabs know. */
  async removeAll() {
    const state = this.#state
    for (const name of [...this.#listings.keys()]) this.remove(name)
    await state.storage.writeFiles([{ room: COPIES }], false).catch(() => {})
  }

  /** @param {string} room */
  removeRoom(room) {
    for (const [name, listing] of this.#listings) if (listing.room === room) this.remove(name)
  }

  /**
   * Makes a copy the most recently used one, and evicts others if it needs their space.
   * @param {string} room
   * @param {string} name
   * @param {number} size
   */
  #list(room, name, size) {
    const listings = this.#listings
    const known = listings.get(name)
    const blocks = Math.ceil(size / BLOCK_BYTES)
    const listing = { room, blocks, rank: ++this.#rank }
    listings.delete(name)
    listings.set(name, listing)
    this.#blocks += blocks - (known?.blocks ?? 0)
    const isUsedInThisRun = known?.rank > this.#storedRank
    if (!isUsedInThisRun || blocks !== known.blocks) this.#state.note(PREFIX + name, listing)
    for (const oldest of listings.keys()) {
      if (this.#blocks * BLOCK_BYTES <= this.bytesMax) return
      this.remove(oldest)
    }
  }
}
