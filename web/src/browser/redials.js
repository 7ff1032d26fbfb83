/**
 * The pages to which a mesh lacks a channel, and the backoff of each.
 *
 * Of two pages, the one with the lower peer ID leads. The other one dials only if the leader has
 * stopped, as a page from before 0.2.0 does after its first attempt.
 */

import { BoundedMap } from '../base/limits.js'

const PAGES_MAX = 48
const BACKOFF = 0.1 // of the outage so far
const BACKOFF_MAX_MS = 300_000
const PATIENCE_MS = 15_000 // with twice the backoff, so that the leader's next dial comes first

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
  #ownId

  /** @param {string} ownId */
  constructor(ownId) {
    this.#ownId = ownId
  }

  /** @param {string} id */
  leads(id) {
    return this.#ownId < id
  }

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
    const backoffMs = Math.min((nowMs - page.sinceMs) * BACKOFF, BACKOFF_MAX_MS)
    page.dueMs = nowMs + (this.leads(id) ? backoffMs : PATIENCE_MS + 2 * backoffMs)
    page.unanswered = isUnanswered ? page.unanswered + 1 : 0
    page.record = record ?? page.record
    this.#pages.set(id, page)
  }

  /** @param {string} id */
  cancel(id) {
    this.#pages.delete(id)
  }

  makeAllDue() {
    for (const page of this.#pages.values()) if (this.leads(page.id)) page.dueMs = 0
  }

  /**
   * The pages to dial now, in turn. A channel that worked and is needed has no backoff, except
   * after an unanswered offer: the offers themselves would keep the path in use.
   * @param {number} nowMs
   * @param {(id: string) => boolean} isInUse
   */
  *takeDue(nowMs, isInUse) {
    for (const [id, page] of [...this.#pages]) {
      const isUrgent = this.leads(id) && page.wasOpen && !page.unanswered && isInUse(id)
      if (nowMs < page.dueMs && !isUrgent) continue
      this.#pages.delete(id)
      this.#pages.set(id, page)
      yield page
    }
  }
}
