// Lets small events pass the large ones of a long walk.
//
// A page follows the order of arrival, so a line would wait for all photos before it. While a walk
// fetches a large event, it therefore leaves its place once a second, and reads on to the end of
// the room in pages that omit the bulk of such events. These pages move neither the place nor the
// times of the visit: the walk lists their packets again when it gets there.

import { steadyMs } from '../base/base.js'
import { GOSSIPED_FRAGMENTS } from '../messages/reassembly.js'

const PREVIEW_PAUSE_MS = 1000 // so a fast line keeps the order of smaller photos
const PREVIEWED_PACKETS = 2048

export class Preview {
  /** @type {Set<string>} those ahead of the walk; the cache may forget them before it gets there */
  #ids = new Set()
  /** @type {{source: Source, cursor?: string, dueMs: number} | undefined} during a large event */
  #place
  #isRunning = false

  /** @param {Source} source */
  isRunningAt(source) {
    return this.#isRunning && source === this.#place.source
  }

  /** @type {(source: Source) => Partial<PageRequest>} what changes in the next request */
  redirect(source) {
    return this.isRunningAt(source) ? { cursor: this.#place.cursor, omitsBulk: true } : {}
  }

  /** @param {string} id a short one */
  has(id) {
    return this.#ids.has(id)
  }

  /** @param {Listing} listing of the preview, whose packets have all come */
  finishPage({ cursor, hasMore, ids }) {
    for (const id of ids) this.#ids.add(id)
    Object.assign(this.#place, { cursor, dueMs: steadyMs() + PREVIEW_PAUSE_MS })
    this.#isRunning = hasMore && this.#ids.size < PREVIEWED_PACKETS
  }

  /**
   * The walk has finished a page of its own. A preview begins if it is due.
   * @type {(source: Source, listing: Listing, unfinished: Unfinished[]) => void}
   */
  followWalk(source, { cursor, hasMore, ids }, unfinished) {
    for (const id of ids) this.#ids.delete(id)
    if (!hasMore) this.#ids.clear()
    const isAmidBulk = hasMore && unfinished.some(({ parts }) => parts.size > GOSSIPED_FRAGMENTS)
    if (!isAmidBulk || !source.canOmitBulk) this.#place = undefined
    else if (source !== this.#place?.source) {
      this.#place = { source, dueMs: steadyMs() + PREVIEW_PAUSE_MS }
    }
    this.#isRunning = steadyMs() >= this.#place?.dueMs && this.#ids.size < PREVIEWED_PACKETS
    if (this.#isRunning) this.#place.cursor ??= cursor
  }
}
