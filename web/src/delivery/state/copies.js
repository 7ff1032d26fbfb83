/**
 * Keeps the local copies of `localFirst` within their space. rooms/local has their content.
 *
 * Each copy is a file of the room 'copies', which no real room's ID can equal. Its entry
 * `copy/NAME` has its room, its size and its rank in the order of use, so that a start reads only
 * the files that it shows.
 *
 * Invariants:
 *   - A copy is only a cache. No method throws, and a file that fails is deleted.
 *   - A copy without space on the disk waits in memory, unlisted, until restore() has written it.
 */

import { concat } from '../../base/bytes.js'
import { BoundedMap } from '../../base/limits.js'

export const COPIES = 'copies'
const PREFIX = 'copy/'
const BYTES_MAX = 32 << 20
const SPARES_MAX = 1024
const BLOCK_BYTES = 4096 // sizes are rounded up, which limits the files and spares most entry writes

/** @typedef {{room: string, blocks: number, rank: number}} Listing */

export class Copies {
  bytesMax = BYTES_MAX
  /** @type {Map<string, Listing> | undefined} */
  #loaded
  /** @type {Map<string, {room: string, bytes: Uint8Array}>} whole files, in case they are lost */
  #spares = new BoundedMap(SPARES_MAX)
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
    return this.#listings.has(name) || this.#spares.has(name)
  }

  /** @param {string} name */
  #findWaiting(name) {
    return this.#listings.has(name) ? undefined : this.#spares.get(name)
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
      const waiting = this.#findWaiting(name)
      if (waiting) return bytes ?? waiting.bytes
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
   * @param {() => void} [onLoss]  is called if that has failed, and only the caller has the content
   */
  write(room, name, bytes, offset, onLoss) {
    const waiting = this.#findWaiting(name)
    if (offset && waiting) {
      waiting.bytes = concat(waiting.bytes, bytes)
      return
    }
    this.#spares.delete(name)
    if (!offset) this.#spares.set(name, { room, bytes })
    const onFailure = () => {
      this.#removeFile(name)
      if (!this.has(name)) onLoss?.()
    }
    this.#state.noteFile({ room: COPIES, name, bytes, isAppended: offset > 0, onFailure })
    this.#list(room, name, offset + bytes.length)
  }

  /** A value or list may never change again, so nothing else would bring its file back. */
  restore() {
    for (const [name, { room, bytes }] of [...this.#spares]) {
      if (this.#findWaiting(name)) this.write(room, name, bytes, 0)
    }
  }

  /** @param {string} name */
  remove(name) {
    this.#spares.delete(name)
    this.#removeFile(name)
  }

  /** @param {string} name */
  #removeFile(name) {
    this.#state.noteFile({ room: COPIES, name, bytes: null, onFailure() {} })
    if (!this.#listings.has(name)) return
    this.#blocks -= this.#listings.get(name).blocks
    this.#listings.delete(name)
    this.#state.note(PREFIX + name, null)
  }

  /** Moves the copies to memory, and also deletes the files that only other tabs know. */
  async giveWay() {
    const { storage } = this.#state
    this.#state.saveFiles()
    const reading = storage.readFiles(COPIES).catch(() => new Map())
    for (const [name, { room }] of [...this.#listings]) {
      if (!this.#spares.has(name)) this.#keepSpare(room, name, reading)
      this.#removeFile(name)
    }
    await storage.writeFiles([{ room: COPIES }], false).catch(() => {})
  }

  /**
   * The spare exists at once, so that it gets the changes that are made during the read.
   * @param {string} room
   * @param {string} name
   * @param {Promise<Map<string, Uint8Array>>} reading
   */
  async #keepSpare(room, name, reading) {
    const spare = { room, bytes: new Uint8Array() }
    this.#spares.set(name, spare)
    const bytes = (await reading).get(name)
    if (bytes) spare.bytes = concat(bytes, spare.bytes)
    else if (this.#spares.get(name) === spare) this.remove(name)
  }

  /** @param {string} room */
  removeRoom(room) {
    for (const [name, copy] of [...this.#listings, ...this.#spares]) {
      if (copy.room === room) this.remove(name)
    }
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
