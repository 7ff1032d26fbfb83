/** A device's `localStorage` and `indexedDB`, which all its windows share, and which outlast them. */

const QUOTA_CHARACTERS = 5 * 2 ** 20 // as in WebKit

Object.defineProperty(globalThis, 'indexedDB', { get: () => globalThis.localStorage?.indexedDB })

/** Runs a request in a later microtask, so that the program that has made it is still entered. */
function later(action) {
  Promise.resolve().then(action)
}

/** The calls of IndexedDB that a table of values needs. */
class IndexedDB {
  quota = Infinity // in bytes of the values' `bytes`
  isStalled = false // no transaction ends
  tables = new Map()
  #connections = new Set()

  /** As WebKit does when it suspends the application. */
  closeConnections() {
    this.#connections.clear()
  }

  open() {
    const result = {
      createObjectStore: name => this.tables.set(name, new Map()),
      close: () => this.#connections.delete(result),
      transaction: (_name, mode) => {
        if (this.#connections.has(result)) return this.#begin(mode)
        throw new DOMException('The connection is closing.', 'InvalidStateError')
      }
    }
    this.#connections.add(result)
    const request = { result }
    later(() => {
      if (this.tables.size === 0) request.onupgradeneeded()
      request.onsuccess()
    })
    return request
  }

  #begin(mode) {
    const transaction = {}
    const ask = (isWrite, action) => {
      if (isWrite && mode !== 'readwrite') throw new DOMException('It only reads.', 'ReadOnlyError')
      const request = {}
      later(() => {
        if (this.isStalled) return
        try {
          request.result = action()
        } catch (error) {
          transaction.error = error
        }
        transaction[transaction.error ? 'onabort' : 'oncomplete']?.()
      })
      return request
    }
    transaction.objectStore = name => {
      const table = this.tables.get(name)
      return {
        getAllKeys: () => ask(false, () => [...table.keys()].sort()),
        get: key => ask(false, () => structuredClone(table.get(key))),
        delete: key => ask(true, () => void table.delete(key)),
        put: (value, key) => ask(true, this.#put.bind(this, table, key, structuredClone(value)))
      }
    }
    return transaction
  }

  #put(table, key, value) {
    const bytes = [...table.values(), value].reduce((sum, each) => sum + each.bytes.length, 0)
    if (bytes > this.quota) throw new DOMException('The quota is exceeded.', 'QuotaExceededError')
    table.set(key, value)
    return key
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

  clear() {
    this.#characters = 0
    this.#keys = undefined
    this.#items.clear()
  }

  #measure(key) {
    return this.#items.has(String(key)) ? `${key}${this.getItem(key)}`.length : 0
  }
}
