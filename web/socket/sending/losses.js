// Tells the program of each event that has ended without a confirmation.
//
// A report waits until the event's user is logged in, and the program listens to `#error`. Until
// then it is also in localStorage, as `srpLost CLUSTER REASON USER` with its time, so a later start
// can give it. Events that end for one reason at one time share a report.
//
// An expiry is not reported if `sent()` waits for the event, and tells of it. Events with a ttl
// under a minute, such as positions, get one report between two confirmations. One that left at
// once gets none if its ttl is under 5 s, or if the program closed right after it (waiting.js).

import { warnOnce } from '../base/base.js'
import { listKeys, readItem, removeItem, writeItem } from '../base/items.js'
import { KEPT_DAYS } from './calendar.js'

const LOSS_KEY = 'srpLost '
/** The code and the text for each reason. */
const LOSS_REASONS = {
  expired: ['expired', 'the ttl of a stored event has passed, and the event may not have arrived.'],
  aged: ['unconfirmed', `an event has waited for ${KEPT_DAYS} days, and is given up.`],
  paused: ['unconfirmed', 'a paused upload is given up, because the server has dropped its start.'],
  damaged: ['unconfirmed', 'a stored event is damaged or unreadable, and is given up.'],
  unstored: ['unconfirmed', 'an event is lost, because the program closed before it was stored.']
}

export class Losses {
  #core
  #credential
  #cluster
  #calendar
  /** @type {Set<string>} the keys of the reports for `#error` */
  #untold = new Set()
  /** @type {Set<string>} the same for `sent(peer)` */
  #unasked = new Set()

  /**
   * @param {Core} core
   * @param {{credential: TokenSupply, cluster: string, calendar: Calendar}} parts
   */
  constructor(core, { credential, cluster, calendar }) {
    this.#core = core
    this.#credential = credential
    this.#cluster = cluster
    this.#calendar = calendar
  }

  /** @type {(reason: LossReason, event: {cluster?: string, user?: string}) => void} */
  note(reason, { cluster = this.#cluster, user = '' }) {
    const key = nameLoss(cluster, reason, user)
    warnOnce(LOSS_REASONS[reason][1])
    writeItem(key, String(Date.now()))
    this.#add(key)
  }

  /** @param {string} key */
  #add(key) {
    this.#untold.add(key)
    this.#unasked.add(key)
  }

  /** Takes the reports that an earlier start or another window could not give. */
  load() {
    for (const key of listKeys(LOSS_KEY)) {
      if (this.#calendar.isOver(Number(readItem(key)) || 0)) removeItem(key)
      else this.#add(key)
    }
  }

  /** @returns {{key: string, code: string, text: string}[]} those that the current user may get */
  #listPossible() {
    const users = [...new Set(['', this.#credential.user ?? ''])]
    return Object.entries(LOSS_REASONS).flatMap(([reason, [code, text]]) =>
      users.map(user => ({ key: nameLoss(this.#cluster, reason, user), code, text }))
    )
  }

  /** @returns {boolean} whether an event has been lost since the last call; a ttl is no loss */
  takeForSent() {
    const isDue = ({ key, code }) => code === 'unconfirmed' && this.#unasked.has(key)
    const due = this.#listPossible().filter(isDue)
    for (const { key } of due) {
      this.#unasked.delete(key)
      removeItem(key)
    }
    return due.length > 0
  }

  /** Runs once a tick. */
  check() {
    if (this.#untold.size === 0) return
    for (const report of this.#listPossible()) if (this.#untold.has(report.key)) this.#tell(report)
  }

  /**
   * It is asynchronous, so that a listener that throws does not disturb the caller.
   * @param {{key: string, code: string, text: string}} report
   */
  async #tell({ key, code, text }) {
    let hasListener = true
    warnOnce(text)
    try {
      hasListener = this.#core.onError(Object.assign(new Error(text), { code }))
    } finally {
      if (hasListener) this.#untold.delete(key)
      if (hasListener) removeItem(key)
    }
  }
}

/** @type {(cluster: string, reason: string, user: string) => string} */
function nameLoss(cluster, reason, user) {
  return `${LOSS_KEY}${cluster} ${reason} ${user}`
}
