/** Syncs files and folders to disk in Node.js's thread pool, so that nobody waits for the disk. */

import { open } from 'node:fs/promises'

const PAUSE_MS = 1000 // after each round, which spares flash memory if a file changes often

export class Syncer {
  /** @type {Set<string>} */
  #due = new Set()
  #isRunning = false
  #isClosed = false
  #endPause = () => {}

  /** @param {string[]} paths  which are synced in this order */
  add(paths) {
    if (process.platform === 'win32') return // where an open file can block removeState()
    for (const path of paths) {
      this.#due.delete(path)
      this.#due.add(path)
    }
    if (!this.#isRunning) this.#run()
  }

  /** The remaining syncs start at once, and keep the process alive. */
  close() {
    this.#isClosed = true
    this.#endPause()
  }

  async #run() {
    this.#isRunning = true
    while (this.#due.size) {
      const paths = [...this.#due]
      this.#due.clear()
      for (const path of paths) await sync(path).catch(() => {}) // it may have been deleted
      if (!this.#isClosed) await this.#pause()
    }
    this.#isRunning = false
  }

  /** @returns {Promise<void>} */
  #pause() {
    return new Promise(resolve => {
      this.#endPause = resolve
      setTimeout(resolve, PAUSE_MS).unref()
    })
  }
}

/** @param {string} path */
async function sync(path) {
  const file = await open(path, 'r')
  await file.sync().finally(() => file.close())
}
