// Keeps the fragments of unfinished downloads in IndexedDB, so that the next start continues them.
//
// All windows and users share them, because they are as sealed as on the wire. A record has the
// datagrams that one download has got in one tick, and its key is the JSON of a PartialLabel. It
// goes when its download ends, after FRAGMENTS_KEPT_MS, or as the oldest one beyond KEPT_FRAGMENTS.
// If the storage fails, a download only begins anew.

import { waitAtMost } from '../base/base.js'
import { Database, joinDatagrams, splitDatagrams } from '../base/database.js'
import { parseJson } from '../base/items.js'

const KEPT_FRAGMENTS = 24_000 // three events of the largest size, in 32 MB
const FRAGMENTS_KEPT_MS = 8 * 86_400_000 // longer than a server keeps the event
const READ_WAIT_MS = 1000

export class Partials {
  #core
  #database
  /** @type {Map<string, PartialLabel>} by key, oldest first */
  #labels = new Map()
  /** @type {Map<string, Uint8Array[]>} by the name of the event */
  #unsaved = new Map()
  #listing
  #serial = 0

  /** @param {Core} core */
  constructor(core) {
    this.#core = core
    this.#database = new Database(core, 'srpDownloads', 'fragments')
    this.#listing = waitAtMost(core, this.#list(), READ_WAIT_MS)
  }

  async #list() {
    const keys = (await this.#database.listKeys()) ?? []
    const labels = keys.map(key => /** @type {const} */ ([key, { atMs: 0, ...parseJson(key) }]))
    labels.sort(([, one], [, other]) => one.atMs - other.atMs)
    this.#labels = new Map([...labels, ...this.#labels])
  }

  /** @param {string} name */
  #listKeys(name) {
    return [...this.#labels].filter(([, label]) => label.name === name).map(([key]) => key)
  }

  /**
   * It waits only briefly for a slow storage, so `take` may also be called later.
   * @type {(name: string, take: (data: Uint8Array, ageMs: number) => void) => Promise<void>}
   */
  async load(name, take) {
    await this.#listing
    const keys = this.#listKeys(name)
    if (keys.length === 0) return
    const agesMs = keys.map(key => Math.max(Date.now() - this.#labels.get(key).atMs, 0))
    const reading = this.#database.readAll(keys).then(values => {
      for (const [at, value] of (values ?? []).entries()) {
        for (const data of splitDatagrams(value) ?? []) take(data, agesMs[at])
      }
    })
    await waitAtMost(this.#core, reading, READ_WAIT_MS)
  }

  /** @type {(name: string, data: Uint8Array) => void} */
  add(name, data) {
    if (!this.#unsaved.has(name)) this.#unsaved.set(name, [])
    this.#unsaved.get(name).push(data)
  }

  /** @param {string} name */
  remove(name) {
    this.#unsaved.delete(name)
    this.#change([], this.#listKeys(name))
  }

  /** Runs once a tick. */
  save() {
    const writes = [...this.#unsaved].map(([name, datagrams]) => {
      const label = { name, atMs: Date.now(), count: datagrams.length, serial: ++this.#serial }
      const key = JSON.stringify(label)
      this.#labels.set(key, label)
      return { key, value: joinDatagrams(datagrams) }
    })
    this.#unsaved.clear()
    this.#change(writes, this.#listExcess())
  }

  /** @returns {string[]} their keys */
  #listExcess() {
    const excess = []
    let fragments = 0
    for (const [key, { atMs, count }] of [...this.#labels].reverse()) {
      const isKept =
        fragments + count <= KEPT_FRAGMENTS && Math.abs(Date.now() - atMs) < FRAGMENTS_KEPT_MS
      if (isKept) fragments += count
      else excess.push(key)
    }
    return excess
  }

  /** @type {(writes: {key: string, value: unknown}[], removals: string[]) => void} */
  #change(writes, removals) {
    for (const key of removals) this.#labels.delete(key)
    if (writes.length + removals.length > 0) this.#database.change(writes, removals)
  }
}
