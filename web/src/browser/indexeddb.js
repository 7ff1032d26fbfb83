/** Storage for the `state` option in pages: one IndexedDB database. */

import { StateError } from '../base/errors.js'

const STORE = 'entries'
const LOCK_MS = 5000 // a reloading page needs a moment to release its lock

/**
 * @template T
 * @param {IDBRequest<T>} request
 * @returns {Promise<T>}
 */
const settle = request =>
  new Promise((resolve, reject) => {
    request.onsuccess = () => resolve(request.result)
    request.onerror = () => reject(request.error)
  })

/**
 * Takes a lock that lasts until the returned database is closed. An upgrade waits for all other
 * connections, and unlike Web Locks that also works on pages from http://.
 * @param {string} name
 * @returns {Promise<IDBDatabase>}
 */
async function upgrade(name) {
  for (;;) {
    const current = await settle(indexedDB.open(name))
    current.close()
    const request = indexedDB.open(name, current.version + 1)
    let isOurs = false
    request.onupgradeneeded = () => {
      isOurs = true
    }
    const database = await settle(request)
    if (isOurs) return database
    database.close()
  }
}

/** @param {string} name */
async function takeLock(name) {
  const locking = upgrade(`srpnode lock ${name}`)
  const timeout = new Promise(resolve => setTimeout(resolve, LOCK_MS))
  if (await Promise.race([locking, timeout])) return locking
  locking.then(lock => lock.close()).catch(() => {})
  throw new StateError(`the state '${name}' is in use: close the other tab, or use another name`)
}

/**
 * @param {string} name
 * @returns {Promise<import('../delivery/state.js').Storage>}
 */
export async function openDatabase(name) {
  const opening = indexedDB.open(`srpnode state ${name}`)
  opening.onupgradeneeded = () => opening.result.createObjectStore(STORE)
  const database = await settle(opening)
  const lock = await takeLock(name).catch(error => {
    database.close()
    throw error
  })
  return {
    async read() {
      const store = database.transaction(STORE).objectStore(STORE)
      const [keys, values] = await Promise.all([settle(store.getAllKeys()), settle(store.getAll())])
      return new Map(keys.map((key, i) => [String(key), values[i]]))
    },
    write: (changes, isDurable) =>
      new Promise((resolve, reject) => {
        const durability = isDurable ? 'strict' : 'relaxed'
        const transaction = database.transaction(STORE, 'readwrite', { durability })
        const store = transaction.objectStore(STORE)
        for (const [key, value] of changes) {
          if (value === null) store.delete(key)
          else store.put(value, key)
        }
        transaction.oncomplete = () => resolve()
        transaction.onabort = () => reject(transaction.error)
        transaction.commit()
      }),
    close() {
      database.close()
      lock.close()
    }
  }
}
