/**
 * Storage for the `state` option in pages: one IndexedDB database, shared by all tabs.
 * Entries have texts as keys. The files of a room are chunks with the keys [room, name, number].
 *
 * A closed connection is reopened. If that fails, the database is lost: operations fail at once, and
 * start further attempts in the background. The one that succeeds stores the missing entries.
 */

import { concat } from '../base/bytes.js'
import { StateError } from '../base/errors.js'
import { warnOnce } from '../base/warn.js'
import { withFactory } from './factory.js'
import { Tabs, lockNameOf, settle } from './tabs.js'

const STORE = 'entries'
const DISCONNECTED = ['InvalidStateError', 'UnknownError', 'AbortError']
const CHUNK_BYTES = 2048
const BLOCKED_MS = 10_000
const REOPEN_MS = 5000

/** @typedef {import('../delivery/state/state.js').Change} Change */
/** @typedef {import('../delivery/state/state.js').Storage} Storage */

/** @typedef {(store: IDBObjectStore) => void} Work */

/** @param {string} name  of a state */
const databaseOf = name => `srpnode state ${name}`

/** Texts sort before arrays. */
const entryKeys = () => IDBKeyRange.upperBound([], true)

/** @param {string[]} path  a room, or one of its files */
const chunkKeys = (...path) => IDBKeyRange.bound(path, [...path, []])

/**
 * @param {IDBDatabase} connection
 * @param {Work} work
 * @param {boolean} isDurable
 * @returns {Promise<void>}
 */
const transact = (connection, work, isDurable) =>
  new Promise((resolve, reject) => {
    const durability = isDurable ? 'strict' : 'relaxed'
    const transaction = connection.transaction(STORE, 'readwrite', { durability })
    transaction.oncomplete = () => resolve()
    transaction.onabort = () => reject(transaction.error)
    work(transaction.objectStore(STORE))
  })

/**
 * @param {Change[]} changes
 * @returns {Work}
 */
const changeEntries = changes => store => {
  for (const [key, value] of changes) {
    if (value === null) store.delete(key)
    else store.put(value, key)
  }
  store.transaction.commit()
}

/**
 * @param {IDBObjectStore} store
 * @param {import('../delivery/state/state.js').FileChange} change
 */
function changeFile(store, { room, name, bytes, isAppended, onFailure }) {
  const keys = name ? chunkKeys(room, name) : chunkKeys(room)
  if (!isAppended) {
    store.delete(keys)
    if (bytes) store.put(bytes, [room, name, 0])
    return
  }
  const finding = store.openCursor(keys, 'prev')
  finding.onsuccess = () => {
    const last = finding.result
    if (!last && onFailure) onFailure()
    else if (last?.value.length < CHUNK_BYTES) last.update(concat(last.value, bytes))
    else store.put(bytes, [room, name, last ? last.key[2] + 1 : 0])
  }
}

/**
 * A frozen tab blocks a removal and all requests after it.
 * @template T
 * @param {IDBRequest<T>} request
 * @param {string} name
 * @returns {Promise<T>}
 */
const unlessBlocked = (request, name) =>
  new Promise((resolve, reject) => {
    const timer = setTimeout(() => {
      request.onsuccess = () => /** @type {any} */ (request.result)?.close()
      reject(
        new StateError(`another tab blocks the removal of the state '${name}': close that tab`)
      )
    }, BLOCKED_MS)
    settle(request)
      .then(resolve, reject)
      .finally(() => clearTimeout(timer))
  })

/**
 * Without commit(), the transaction would end only after a further turn of the busy page.
 * @param {IDBObjectStore} store
 * @param {IDBKeyRange} range
 */
function readRange(store, range) {
  const requests = [store.getAllKeys(range), store.getAll(range)]
  store.transaction.commit()
  return Promise.all(requests.map(settle))
}

/** @implements {Storage} */
class Database {
  /** @type {IDBDatabase | null} */
  connection = null
  /** @type {Promise<void> | null} */
  reopening = null
  /** @type {Map<string, any>} */
  entries = new Map()
  /** @type {Promise<unknown>} */
  lastWrite = Promise.resolve()
  isClosed = false
  /** @type {Error | null} */
  loss = null
  isRestoring = false // the missing entries are being stored, and later operations wait for that
  reopenedMs = -Infinity
  lost = () => {}
  removed = () => {}

  /** @param {string} name */
  constructor(name) {
    this.name = name
    this.tabs = new Tabs(name)
    this.tabs.removed = () => this.giveWay()
  }

  /** Lets a removal proceed. */
  giveWay() {
    if (this.isClosed) return
    this.close()
    this.removed()
  }

  async connect() {
    this.connection = await withFactory(factory => {
      const opening = factory.open(databaseOf(this.name))
      opening.onupgradeneeded = () => opening.result.createObjectStore(STORE)
      return unlessBlocked(opening, this.name)
    })
    this.connection.onversionchange = () => this.giveWay()
    if (this.isClosed) this.connection.close()
    return this.connection.transaction(STORE).objectStore(STORE)
  }

  async read() {
    await this.tabs.elect()
    const store = await this.connect()
    const [keys, values] = await readRange(store, entryKeys())
    this.entries = new Map(keys.map((key, i) => [String(key), values[i]]))
    return this.entries
  }

  /** @type {Storage['readEntry']} */
  async readEntry(key) {
    let request
    await this.run(store => (request = store.get(key)), false)
    return /** @type {IDBRequest} */ (request).result
  }

  /** @type {Storage['readKeys']} */
  async readKeys() {
    let request
    await this.run(store => (request = store.getAllKeys(entryKeys())), false)
    return /** @type {IDBRequest} */ (request).result
  }

  /** @type {Storage['write']} */
  write(changes, isDurable) {
    return this.run(changeEntries(changes), isDurable)
  }

  /** @type {Storage['writeFiles']} */
  writeFiles(changes, isDurable) {
    return this.run(store => changes.forEach(change => changeFile(store, change)), isDurable)
  }

  /** @type {Storage['readFiles']} */
  async readFiles(room, only) {
    const range = only ? chunkKeys(room, only) : chunkKeys(room)
    let reading
    try {
      await this.run(store => (reading = readRange(store, range)).catch(() => {}), false)
    } catch (error) {
      if (this.loss) return new Map() // events may repeat, but the room works
      throw error
    }
    const [keys, chunks] = await reading
    const names = new Set(keys.map(([, name]) => name))
    const read = name => concat(...chunks.filter((_, i) => keys[i][1] === name))
    return new Map([...names].map(name => [name, read(name)]))
  }

  /**
   * @param {Work} work
   * @param {boolean} isDurable
   */
  run(work, isDurable) {
    const running = this.runOrReopen(work, isDurable)
    this.lastWrite = running.catch(() => {})
    return running
  }

  /**
   * @param {Work} work
   * @param {boolean} isDurable
   */
  async runOrReopen(work, isDurable) {
    if (this.loss && !this.isRestoring) {
      if (performance.now() - this.reopenedMs > REOPEN_MS) this.reopenOnce().catch(() => {})
      throw this.loss
    }
    if (this.reopening) await this.reopening
    try {
      await transact(this.connection, work, isDurable)
    } catch (error) {
      if (this.isClosed || !DISCONNECTED.includes(error?.name)) throw error
      await this.reopenOnce()
      await transact(this.connection, work, isDurable)
    }
  }

  reopenOnce() {
    this.reopening ??= this.reopen().finally(() => (this.reopening = null))
    return this.reopening
  }

  /** A browser closes the connection when it clears site data or suspends the page. */
  async reopen() {
    const wasLost = Boolean(this.loss)
    this.reopenedMs = performance.now()
    this.connection.close()
    this.tabs.relock().catch(error => warnOnce(`cannot lock the state '${this.name}': ${error}`))
    try {
      const stored = new Set(await settle((await this.connect()).getAllKeys(entryKeys())))
      const missing = [...this.entries].filter(([key]) => !stored.has(key))
      this.isRestoring = true
      await transact(this.connection, changeEntries(missing), true)
      this.loss = null
    } catch (error) {
      this.connection.close()
      this.loss = error
      if (!wasLost && !this.isClosed) this.lost()
      throw error
    } finally {
      this.isRestoring = false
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

/**
 * Deletes a state. The networks that use it, in any tab, report a StateError and close.
 * @param {string} name
 */
export async function removeDatabase(name) {
  const names = [databaseOf(name), lockNameOf(name)]
  for (const each of names) {
    await withFactory(factory => unlessBlocked(factory.deleteDatabase(each), name))
  }
}
