// Lets small events pass the large ones of a long walk.
//
// A page follows the order of arrival, so a line would wait for all photos before it. Once a walk
// has met a large event, it therefore leaves its place once a second, and reads on to the end of
// the room in pages that omit such events, or all but their first packets. These pages move neither
// the place nor the times of the visit: the walk lists their packets again when it gets there.

import { steadyMs } from '../base/base.js'

const PREVIEW_PAUSE_MS = 1000 // so a fast line keeps the order of smaller photos
const AHEAD_PACKETS = 100_000 // the ledger must still know them when the walk gets there

export class Preview {
  /** @type {{source: Source, cursor?: string, dueMs: number} | undefined} until the walk's end */
  #place
  #isRunning = false
  #hasMetBulk = false
  #fetched = 0

  /** @param {Source} source */
  isRunningAt(source) {
    return this.#isRunning && source === this.#place.source
  }

  /** @type {(source: Source) => Partial<PageRequest>} what changes in the next request */
  redirect(source) {
    return this.isRunningAt(source) ? { cursor: this.#place.cursor, omitsBulk: true } : {}
  }

  noteBulk() {
    this.#hasMetBulk = true
  }

  /**
   * @param {Listing} listing of the preview, whose packets have all come
   * @param {number} fetched how many of them we have lacked
   * @param {boolean} isCrowded whether unfinished events take much space
   */
  finishPage({ cursor, hasMore }, fetched, isCrowded) {
    this.#fetched += fetched
    Object.assign(this.#place, { cursor, dueMs: steadyMs() + PREVIEW_PAUSE_MS })
    this.#isRunning = hasMore && this.#hasSpace(isCrowded)
  }

  /**
   * The walk has finished a page of its own. A preview begins if it is due.
   * @type {(source: Source, listing: Listing, isCrowded: boolean) => void}
   */
  followWalk(source, { cursor, hasMore }, isCrowded) {
    this.#hasMetBulk &&= hasMore
    if (!this.#hasMetBulk) {
      this.#place = undefined
      this.#fetched = 0
    } else if (source !== this.#place?.source) {
      this.#place = { source, dueMs: steadyMs() + PREVIEW_PAUSE_MS }
    }
    this.#isRunning = steadyMs() >= this.#place?.dueMs && this.#hasSpace(isCrowded)
    if (this.#isRunning) this.#place.cursor ??= cursor
  }

  /** @param {boolean} isCrowded */
  #hasSpace(isCrowded) {
    return !isCrowded && this.#fetched < AHEAD_PACKETS
  }
}
