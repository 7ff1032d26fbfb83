/**
 * The pages to which a mesh lacks a channel, and the backoff of each.
 *
 * Of two pages, the one with the lower peer ID leads. The other one dials after a longer pause,
 * which each attempt of the leader restarts. Both must dial, because only one of them may have
 * noticed that the channel is gone.
 */

import { BoundedMap } from '../base/limits.js'

const PAGES_MAX = 48
const BACKOFF = 0.1 // of the outage so far
const BACKOFF_MAX_MS = 300_000
const PATIENCE_MS = 15_000 // with twice the backoff, to leave the leader time for its next dial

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
  isLeaderFor(id) {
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
    page.dueMs = nowMs + (this.isLeaderFor(id) ? backoffMs : PATIENCE_MS + 2 * backoffMs)
    page.unanswered = isUnanswered ? page.unanswered + 1 : 0
    page.record = record ?? page.record
    this.#pages.set(id, page)
  }

  /** @param {string} id */
  cancel(id) {
    this.#pages.delete(id)
  }

  /** Ends the backoff wherever we lead. */
  makeAllDue() {
    for (const page of this.#pages.values()) if (this.isLeaderFor(page.id)) page.dueMs = 0
  }

  /**
   * The pages to dial now. Where we lead, a channel that worked and is needed has no backoff,
   * except after an unanswered offer: the offers themselves would keep the path in use.
   * @param {number} nowMs
   * @param {(id: string) => boolean} isInUse
   */
  due(nowMs, isInUse) {
    const isUrgent = ({ id, wasOpen, unanswered }) =>
      this.isLeaderFor(id) && wasOpen && !unanswered && isInUse(id)
    return [...this.#pages.values()].filter(page => nowMs >= page.dueMs || isUrgent(page))
  }

  /**
   * Moves a page that has had its turn to the back. Pages that have left get no turn, so they
   * drift to the front, where a full table evicts.
   * @param {Redial} page
   */
  moveToBack(page) {
    if (this.#pages.delete(page.id)) this.#pages.set(page.id, page)
  }
}
