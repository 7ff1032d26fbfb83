// Runs asynchronous tasks one after the other.

import { warnOnce } from '../base/base.js'

export class Queue {
  length = 0
  /** @type {Promise<unknown>} */
  #last = Promise.resolve()

  /** @param {() => unknown} task */
  add(task) {
    this.length += 1
    this.#last = this.#last.then(async () => {
      try {
        await task()
      } catch (error) {
        warnOnce('an event could not be delivered.', error)
      }
      this.length -= 1
    })
  }

  /** @returns {Promise<unknown>} resolves when the tasks so far have ended */
  drain() {
    return this.#last
  }
}
