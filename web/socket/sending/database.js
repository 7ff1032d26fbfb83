// A table of large values in IndexedDB, which may be missing, forbidden, full or stalled.

const DATABASE = 'srpOutbox'
const TABLE = 'events'
const DATABASE_TIMEOUT_MS = 20_000

/** Each call resolves, to undefined if it has failed. The calls take effect in their order. */
export class Database {
  #core
  /** @type {Promise<IDBDatabase> | undefined} */
  #connection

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
    const stall = new Promise(
      (_, reject) => (timer = this.#core._setTimeout(reject, DATABASE_TIMEOUT_MS))
    )
    try {
      this.#connection ??= openDatabase()
      const connection = await Promise.race([this.#connection, stall])
      const transaction = connection.transaction(TABLE, mode, { durability: 'strict' })
      const request = ask(transaction.objectStore(TABLE))
      await Promise.race([awaitCommit(transaction), stall])
      return request.result ?? null
    } catch {
      this.#connection = undefined // WebKit closes the connections of a suspended application
      return undefined
    } finally {
      this.#core._clearTimeout(timer)
    }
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
