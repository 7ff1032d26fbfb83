// A table of large values in IndexedDB, which may be missing, forbidden, full or unresponsive.

const DATABASE = 'srpOutbox'
const TABLE = 'events'
const DATABASE_TIMEOUT_MS = 20_000

/**
 * Each call resolves, to undefined if it has failed. The calls take effect in their order.
 *
 * Each has a connection of its own. WebKit closes those of a suspended application, as after a
 * visit to the camera, and an open one would keep the program from deleting the database.
 */
export class Database {
  #core

  /** @param {Core} core for its timers */
  constructor(core) {
    this.#core = core
  }

  /** @returns {Promise<string[] | undefined>} */
  listKeys() {
    return this.#run('readonly', table => table.getAllKeys())
  }

  /** @type {(key: string) => Promise<any>} null without such a key */
  read(key) {
    return this.#run('readonly', table => table.get(key))
  }

  /** @type {(key: string, value: unknown) => Promise<string | undefined>} the key */
  write(key, value) {
    return this.#run('readwrite', table => table.put(value, key))
  }

  /** @param {string} key */
  remove(key) {
    return this.#run('readwrite', table => table.delete(key))
  }

  /**
   * @param {IDBTransactionMode} mode
   * @param {(table: IDBObjectStore) => IDBRequest} ask
   * @returns {Promise<any>}
   */
  async #run(mode, ask) {
    let timer
    const timeout = new Promise(
      (_, reject) => (timer = this.#core._setTimeout(reject, DATABASE_TIMEOUT_MS))
    )
    try {
      return await Promise.race([transact(mode, ask), timeout])
    } catch {
      return undefined
    } finally {
      this.#core._clearTimeout(timer)
    }
  }
}

/**
 * @param {IDBTransactionMode} mode
 * @param {(table: IDBObjectStore) => IDBRequest} ask
 * @returns {Promise<any>}
 */
async function transact(mode, ask) {
  const connection = await openDatabase()
  try {
    const transaction = connection.transaction(TABLE, mode, { durability: 'strict' })
    const request = ask(transaction.objectStore(TABLE))
    await awaitCommit(transaction)
    return request.result ?? null
  } finally {
    connection.close()
  }
}

/** @returns {Promise<IDBDatabase>} */
function openDatabase() {
  return new Promise((resolve, reject) => {
    const request = globalThis.indexedDB.open(DATABASE)
    request.onupgradeneeded = () => request.result.createObjectStore(TABLE)
    request.onsuccess = () => resolve(request.result)
    request.onerror = () => reject(request.error)
  })
}

/** @type {(transaction: IDBTransaction) => Promise<unknown>} */
function awaitCommit(transaction) {
  return new Promise((resolve, reject) => {
    transaction.oncomplete = resolve
    transaction.onabort = () => reject(transaction.error)
  })
}
