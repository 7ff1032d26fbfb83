/** The listener behind once(). It finishes its event at once. */

import { Backlog } from './backlog.js'
import { SUCCEEDED } from './receipt.js'

export class Once {
  backlog = new Backlog() // what an earlier listener has left, after the event that we take

  /** @param {(value: any) => void} heard  removes this listener */
  constructor(heard) {
    this.heard = heard
  }

  /**
   * @param {unknown} value
   * @param {import('./receipt.js').Receipt} [receipt]
   */
  put(value, receipt) {
    this.heard(value)
    receipt?.settle(SUCCEEDED)
  }

  /** @param {Backlog} backlog */
  inherit(backlog) {
    if (!backlog.size) return
    const { value, receipt } = backlog.shift()
    this.backlog.takeOver(backlog)
    this.put(value, receipt)
  }
}
