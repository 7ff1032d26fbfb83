/** Storage for the `state` option in pages: one IndexedDB database, shared by all tabs. */

import { warnOnce } from '../base/warn.js'
import { Tabs, settle } from './tabs.js'

const STORE = 'entries'
const DISCONNECTED = ['InvalidStateError', 'UnknownError', 'AbortError']

/** @typedef {import('../delivery/state.js').Change} Change */
/** @typedef {import('../delivery/state.js').Storage} Storage */

/**
 * @param {IDBDatabase} connection
 * @param {Change[]} changes
 * @param {boolean} isDurable
 * @returns {Promise<void>}
 */
const transact = (connection, changes, isDurable) =>
  new Promise((resolve, reject) => {
    const durability = isDurable ? 'strict' : 'relaxed'
    const transaction = connection.transaction(STORE, 'readwrite', { durability })
    const store = transaction.objectStore(STORE)
    for (const [key, value] of changes) {
      if (value === null) store.delete(key)
      else store.put(value, key)
    }
    transaction.oncomplete = () => resolve()
    transaction.onabort = () => reject(transaction.error)
    transaction.commit()
  })

/** @implements {Storage} */
class Database {
  /** @type {IDBDatabase | null} */
  connection = null
  /** @type {Promise<void> | null} */
  reopening = null
  /** @type {Map<string, any>} */
  entries = new Map()
  isClosed = false

  /** @param {string} name */
  constructor(name) {
    this.name = name
    this.tabs = new Tabs(name)
  }

  async connect() {
    const opening = indexedDB.open(`srpnode state ${this.name}`)
    opening.onupgradeneeded = () => opening.result.createObjectStore(STORE)
    this.connection = await settle(opening)
    if (this.isClosed) this.connection.close()
    return this.connection.transaction(STORE).objectStore(STORE)
  }

  async read() {
    await this.tabs.elect()
    const store = await this.connect()
    const [keys, values] = await Promise.all([settle(store.getAllKeys()), settle(store.getAll())])
    this.entries = new Map(keys.map((key, i) => [String(key), values[i]]))
    return this.entries
  }

  /** @type {Storage['write']} */
  async write(changes, isDurable) {
    if (this.reopening) await this.reopening
    try {
      await transact(this.connection, changes, isDurable)
    } catch (error) {
      if (this.isClosed || !DISCONNECTED.includes(error?.name)) throw error
      await (this.reopening ??= this.reopen().finally(() => (this.reopening = null)))
      await transact(this.connection, changes, isDurable)
    }
  }

  /** A browser closes the connection when it clears site data or suspends the page. */
  async reopen() {
    this.connection.close()
    this.tabs.relock().catch(error => warnOnce(`cannot lock the state '${this.name}': ${error}`))
    try {
      const stored = new Set(await settle((await this.connect()).getAllKeys()))
      const missing = [...this.entries].filter(([key]) => !stored.has(key))
      await transact(this.connection, missing, true)
    } catch (error) {
      this.connection.close() // so that the next write tries again
      throw error
    }
  }

  close() {
    this.isClosed = true
    this.connection?.close()
    this.tabs.close()
  }
}

/**
 * @param {string} name
 * @returns {Promise<Storage>}
 */
export const openDatabase = async name => new Database(name)
