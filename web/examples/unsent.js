/**
 * Keeps lines in localStorage until they are confirmed, because a phone ends a tab without
 * `beforeunload`. The next tab sends them again, and readers show a line with the same `id` once.
 */

import { createKey, showNotice } from './room.js'

/** @typedef {{id: string, text: string, typedMs: number}} Line */

let hasWarned = origin === 'null' // a hosted page never has storage

/** @type {(text: string) => Line} */
export const createLine = text => ({ id: createKey(), text, typedMs: Date.now() })

export class Unsent {
  /** @param {string} place  Each line is an item of its own, so tabs do not overwrite each other. */
  constructor(place) {
    this.prefix = `${place} unsent `
  }

  /** @returns {Line[]} oldest first */
  list() {
    try {
      const items = Object.entries(localStorage).filter(([key]) => key.startsWith(this.prefix))
      return items.map(([, json]) => JSON.parse(json)).sort((a, b) => a.typedMs - b.typedMs)
    } catch {
      return [] // the browser blocks site data
    }
  }

  /** @param {Line} line */
  keep(line) {
    try {
      localStorage[this.prefix + line.id] = JSON.stringify(line)
    } catch {
      if (!hasWarned)
        showNotice('This page cannot store unsent lines: keep it open until they are sent.')
      hasWarned = true
    }
  }

  /** @param {string} id */
  forget(id) {
    try {
      localStorage.removeItem(this.prefix + id)
    } catch {
      // Without storage, nothing was kept.
    }
  }
}
