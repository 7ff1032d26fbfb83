/** The pages to which a mesh lacks a channel, and the backoff of each. */

import { BoundedMap } from '../base/limits.js'

const PAGES_MAX = 48
const BACKOFF = 0.1 // of the outage so far
const BACKOFF_MAX_MS = 300_000

/**
 * How a connection has ended.
 * @typedef {object} Outcome
 * @property {boolean} [wasOpen]
 * @property {boolean} [isBlocked]  the other side is a page, but no path to it works
 * @property {boolean} [isUnanswered]  our offer got no answer
 */

/**
 * @typedef {object} Redial
 * @property {string} id
 * @property {import('./mesh.js').PeerRecord} [record]  an offer through the mesh needs it
 * @property {number} sinceMs
 * @property {number} dueMs
 * @property {boolean} wasOpen
 * @property {number} unanswered  offers in a row
 */

export class Redials {
  /** @type {Map<string, Redial>} */
  #pages = new BoundedMap(PAGES_MAX)

  /** @param {string} id */
  has(id) {
    return this.#pages.has(id)
  }

  /**
   * @param {string} id
   * @param {number} nowMs
   * @param {Outcome} outcome
   * @param {Redial['record']} [record]
   */
  plan(id, nowMs, { wasOpen = false, isUnanswered }, record) {
    const page = this.#pages.get(id) ?? { id, sinceMs: nowMs, dueMs: 0, wasOpen, unanswered: 0 }
    page.dueMs = nowMs + Math.min((nowMs - page.sinceMs) * BACKOFF, BACKOFF_MAX_MS)
    page.unanswered = isUnanswered ? page.unanswered + 1 : 0
    page.record = record ?? page.record
    this.#pages.set(id, page)
  }

  /** @param {string} id */
  cancel(id) {
    this.#pages.delete(id)
  }

  makeAllDue() {
    for (const page of this.#pages.values()) page.dueMs = 0
  }

  /**
   * The pages to dial now, in turn. A channel that worked and is needed has no backoff, except
   * after an unanswered offer: the offers themselves would keep the path in use.
   * @param {number} nowMs
   * @param {(id: string) => boolean} isInUse
   */
  *takeDue(nowMs, isInUse) {
    for (const [id, page] of [...this.#pages]) {
      const isUrgent = page.wasOpen && !page.unanswered && isInUse(id)
      if (nowMs < page.dueMs && !isUrgent) continue
      this.#pages.delete(id)
      this.#pages.set(id, page)
      yield page
    }
  }
}
