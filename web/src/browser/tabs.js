/** The tabs that use one state. They exchange notices, and one of them has the stored peer ID. */

import { withFactory } from './factory.js'

const LOCK_MS = 5000 // a reloading page needs a moment to release its lock
const ID_DIGITS = 8

/**
 * @template T
 * @param {IDBRequest<T>} request
 * @returns {Promise<T>}
 */
export const settle = request =>
  new Promise((resolve, reject) => {
    request.onsuccess = () => resolve(request.result)
    request.onerror = () => reject(request.error)
  })

/**
 * Takes a lock that lasts until the returned database is closed. An upgrade waits for all other
 * connections, and unlike Web Locks that also works on pages from http://.
 * @param {IDBFactory} factory
 * @param {string} name
 * @param {() => boolean} isWanted
 * @returns {Promise<IDBDatabase | null>}
 */
async function upgrade(factory, name, isWanted) {
  while (isWanted()) {
    const current = await settle(factory.open(name))
    current.close()
    if (!isWanted()) break // or this would create the database of a removed state again
    const request = factory.open(name, current.version + 1)
    let isOurs = false
    request.onupgradeneeded = () => {
      isOurs = true
    }
    const database = await settle(request)
    if (isOurs) return database
    database.close()
  }
  return null
}

/**
 * A deletion waits for all connections, and the tab that then creates the database has the lock.
 * @param {IDBFactory} factory
 * @param {string} name
 */
async function recreate(factory, name) {
  for (;;) {
    factory.deleteDatabase(name)
    const request = factory.open(name)
    let isOurs = false
    request.onupgradeneeded = () => {
      isOurs = true
    }
    const database = await settle(request)
    const unlock = () => {
      database.close()
      factory.deleteDatabase(name)
    }
    if (isOurs) return unlock
    database.close()
  }
}

/** @param {string} name  of a state */
export const lockNameOf = name => `srpnode lock ${name}`

/** @typedef {import('../delivery/state/state.js').Notice} Notice */

export class Tabs {
  id = Array.from({ length: ID_DIGITS }, () => 1 + Math.floor(9 * Math.random())).join('')
  isFirst = false
  hasYielded = false
  hasIdentity = false
  isClosed = false
  /** @type {IDBDatabase | null} */
  lock = null
  /** @type {Notice[]} */
  early = []
  /** @type {(notice: Notice) => unknown} */
  listener = notice => this.early.push(notice)
  heardFirst = () => {}
  removed = () => {} // the lock's database is being deleted

  /** @param {string} name */
  constructor(name) {
    this.lockName = lockNameOf(name)
    this.channel = new BroadcastChannel(`srpnode tabs ${name}`)
    this.channel.onmessage = ({ data }) => {
      if (data.type === 'first') this.heardFirst()
      else if (data.type !== 'new') this.listener(data)
      else if (this.hasIdentity) this.announce()
    }
  }

  /** Waits for the lock, or for a notice from its holder. A frozen tab sends none. */
  async elect() {
    const locking = this.takeLock()
    const { promise: yielding, resolve } = Promise.withResolvers()
    this.heardFirst = () => resolve(null)
    setTimeout(this.heardFirst, LOCK_MS)
    this.post({ type: 'new' })
    this.lock = await Promise.race([locking, yielding])
    this.isFirst = Boolean(this.lock)
    this.hasYielded = !this.isFirst
    if (this.hasYielded) locking.then(lock => lock?.close()).catch(() => {})
  }

  /**
   * A request for the lock cannot be withdrawn, and in a frozen tab it blocks all later ones. So a
   * tab that has yielded in time makes none.
   */
  async takeLock() {
    const isWanted = () => !this.isClosed && !this.hasYielded
    const lock = await withFactory(factory => upgrade(factory, this.lockName, isWanted))
    if (lock) lock.onversionchange = ({ newVersion }) => newVersion === null && this.removed()
    return lock
  }

  /**
   * Waits until no other tab has the lock of one key. Returns the function that unlocks.
   * @param {string} key
   */
  lockKey(key) {
    return withFactory(factory => recreate(factory, `${this.lockName} ${key}`))
  }

  /** The identity is stored, so further tabs can start. */
  announce() {
    this.hasIdentity = true
    if (this.isFirst) this.post({ type: 'first' })
  }

  /** Takes the lock again after the browser has closed its database. */
  async relock() {
    if (!this.lock) return
    const closed = this.lock
    closed.close()
    this.lock = null
    try {
      this.lock = await this.takeLock()
    } catch (error) {
      this.lock = closed // so that the next call tries again
      throw error
    }
    if (this.isClosed) this.lock?.close()
  }

  /** @param {(notice: Notice) => void} listener */
  listen(listener) {
    this.listener = listener
    this.early.splice(0).forEach(listener)
  }

  /** @param {Notice} notice */
  post(notice) {
    if (!this.isClosed) this.channel.postMessage({ ...notice, from: this.id })
  }

  close() {
    this.isClosed = true
    this.channel.close()
    this.lock?.close()
  }
}
