/** Numbers the outgoing events of a peer, and wakes those who wait for their confirmation. */

import { Waiters } from '../../base/waiters.js'
import { Need } from './census.js'

const PATIENCE_MS = 5000 // without any confirmation, when closing or leaving

export class Progress extends Waiters {
  ticket = 0 // of the last accepted event
  confirmedMs = 0
  isClosing = false
  /** @type {import('../../base/replies.js').Replies | null} */
  replies = null // from close() on

  checkOpen() {
    this.replies?.admit()
  }

  issueTicket() {
    this.checkOpen()
    return ++this.ticket
  }

  noteConfirmation() {
    this.confirmedMs = this.clock.now()
    this.notify()
  }

  /**
   * Waits until all events so far are confirmed or reported. Returns false after the timeout.
   * @param {(ticket: number, need: number) => boolean} isPending  `need`: the least for a copy
   * @param {number} timeoutMs
   */
  async settle(isPending, timeoutMs) {
    const { ticket } = this
    const isSettled = await this.until(() => !isPending(ticket, Need.UNKNOWN), timeoutMs)
    return isSettled || !isPending(ticket, Need.CERTAIN) // a running census is no failure
  }

  /**
   * Waits for a condition as long as confirmations keep coming.
   * @param {() => boolean} isDone
   * @param {number} timeoutMs
   * @param {() => boolean} [isMoving]  whether there is progress that no confirmation shows yet
   */
  async linger(isDone, timeoutMs, isMoving) {
    const endMs = this.clock.now() + timeoutMs
    let waitMs = Math.min(timeoutMs, PATIENCE_MS)
    while (waitMs >= 1 && !this.isClosed && !(await this.until(isDone, waitMs))) {
      if (isMoving?.()) this.confirmedMs = this.clock.now()
      waitMs = Math.min(endMs, this.confirmedMs + PATIENCE_MS) - this.clock.now()
    }
  }
}
