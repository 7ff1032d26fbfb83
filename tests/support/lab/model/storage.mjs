/** A device's `localStorage` and `indexedDB`, which all its windows share, and which outlast them. */

import { running } from './tasks.mjs'

const COMMIT_MS = 10
const READ_MS = 1
const QUOTA_CHARACTERS = 5 * 2 ** 20 // as in WebKit

Object.defineProperty(globalThis, 'indexedDB', { get: () => globalThis.localStorage?.indexedDB })

/** Runs a request in a later microtask, so that the program that has made it is still entered. */
function later(action) {
  Promise.resolve().then(action)
}

const measure = value => value.bytes?.length ?? JSON.stringify(value).length

/** The calls of IndexedDB that the module needs. The tables of all databases differ in name. */
class IndexedDB {
  quota = Infinity // in bytes
  isStalled = false // no transaction ends
  hasLostFiles = false // it lists records that it cannot read, as Chromium after a disk cleaner
  tables = new Map()
  /** If it is set, each transaction takes the time of the promise that it returns. */
  awaitDisk
  #databases = new Set()
  #busyUntilMs = new Map() // by table
  #connections = new Set()

  /** As WebKit does when it suspends the application. */
  closeConnections() {
    this.#connections.clear()
  }

  /** As the user does in the system's settings. */
  clear() {
    for (const table of this.tables.values()) table.clear()
  }

  open(database) {
    const result = {
      createObjectStore: name => this.tables.set(name, this.tables.get(name) ?? new Map()),
      close: () => this.#connections.delete(result),
      transaction: (name, mode) => {
        if (this.#connections.has(result)) return this.#begin(name, mode)
        throw new DOMException('The connection is closing.', 'InvalidStateError')
      }
    }
    this.#connections.add(result)
    const request = { result }
    later(() => {
      if (!this.#databases.has(database)) request.onupgradeneeded()
      this.#databases.add(database)
      request.onsuccess()
    })
    return request
  }

  /** A transaction takes effect as a whole, or not at all. A program that ends before loses it. */
  #begin(name, mode) {
    const transaction = {}
    const steps = []
    const changes = new Map() // by key; `undefined` deletes it
    const table = this.tables.get(name)
    const ask = (isWrite, action) => {
      if (isWrite && mode !== 'readwrite') throw new DOMException('It only reads.', 'ReadOnlyError')
      const request = {}
      steps.push(() => (request.result = action()))
      return request
    }
    const read = key => {
      if (!this.hasLostFiles || !table.has(key)) return structuredClone(table.get(key))
      transaction.error = new DOMException('The file is missing.', 'NotReadableError')
    }
    transaction.objectStore = () => {
      return {
        getAllKeys: () => ask(false, () => [...table.keys()].sort()),
        get: key => ask(false, () => read(key)),
        delete: key => ask(true, () => void changes.set(key, undefined)),
        put: (value, key) => {
          const copy = structuredClone(value)
          return ask(true, () => changes.set(key, copy) && key)
        }
      }
    }
    const end = () => {
      if (this.isStalled) return
      for (const step of steps) step()
      transaction.error ??= this.#commit(table, changes)
      transaction[transaction.error ? 'onabort' : 'oncomplete']?.()
    }
    if (this.awaitDisk) this.awaitDisk().then(end)
    else running.runLater(this.#takeTurn(name, mode), end)
    return transaction
  }

  /** Returns when a transaction ends, from now. Those of one table run one after the other. */
  #takeTurn(name, mode) {
    const nowMs = running.host.clock.ms
    const waitMs = Math.max((this.#busyUntilMs.get(name) ?? 0) - nowMs, 0)
    const ms = waitMs + (mode === 'readwrite' ? COMMIT_MS : READ_MS)
    this.#busyUntilMs.set(name, nowMs + ms)
    return ms
  }

  #commit(table, changes) {
    if (this.quota < Infinity && [...changes.values()].some(Boolean)) {
      const values = [...new Map([...table, ...changes]).values()].filter(Boolean)
      const bytes = values.reduce((sum, each) => sum + measure(each), 0)
      if (bytes > this.quota) return new DOMException('The quota is exceeded.', 'QuotaExceededError')
    }
    for (const [key, value] of changes) {
      if (value === undefined) table.delete(key)
      else table.set(key, value)
    }
    return undefined
  }
}

export class Storage {
  quota = QUOTA_CHARACTERS
  indexedDB = new IndexedDB() // undefined on a device without it
  #items = new Map()
  #keys // of the items, until they change
  #characters = 0

  get length() {
    return this.#items.size
  }

  key(index) {
    this.#keys ??= [...this.#items.keys()]
    return this.#keys[index] ?? null
  }

  getItem(key) {
    return this.#items.get(String(key)) ?? null
  }

  setItem(key, value) {
    const characters = this.#characters - this.#measure(key) + `${key}${value}`.length
    if (characters > this.quota) throw new DOMException('The quota is exceeded.', 'QuotaExceededError')
    this.#characters = characters
    this.#keys = undefined
    this.#items.set(String(key), String(value))
  }

  removeItem(key) {
    this.#characters -= this.#measure(key)
    this.#keys = undefined
    this.#items.delete(String(key))
  }

  /** The device forgets the application, with its IndexedDB. */
  wipe() {
    this.clear()
    this.indexedDB?.clear()
  }

  clear() {
    this.#characters = 0
    this.#keys = undefined
    this.#items.clear()
  }

  #measure(key) {
    return this.#items.has(String(key)) ? `${key}${this.getItem(key)}`.length : 0
  }
}
