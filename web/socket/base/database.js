// A table in IndexedDB, which may be missing, forbidden, full or unresponsive.

import { Buffer } from 'socket:buffer'

const DATABASE_TIMEOUT_MS = 20_000

/**
 * Each call resolves, to undefined if it has failed. The calls take effect in their order.
 *
 * Each has a connection of its own. WebKit closes those of a suspended application, as after a
 * visit to the camera, and an open one would keep the program from deleting the database.
 */
export class Database {
  #core
  #names

  /**
   * @param {Core} core for its timers
   * @param {string} database
   * @param {string} table its only one
   */
  constructor(core, database, table) {
    this.#core = core
    this.#names = { database, table }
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

  /** @type {(keys: string[]) => Promise<any[] | undefined>} */
  readAll(keys) {
    return this.#run('readonly', table => keys.map(key => table.get(key)))
  }

  /** @type {(writes: {key: string, value: unknown}[], removals: string[]) => Promise<unknown>} */
  change(writes, removals) {
    return this.#run('readwrite', table => [
      ...removals.map(key => table.delete(key)),
      ...writes.map(({ key, value }) => table.put(value, key))
    ])
  }

  /**
   * @param {IDBTransactionMode} mode
   * @param {(table: IDBObjectStore) => IDBRequest | IDBRequest[]} ask
   * @returns {Promise<any>}
   */
  async #run(mode, ask) {
    let timer
    const timeout = new Promise(
      (_, reject) => (timer = this.#core._setTimeout(reject, DATABASE_TIMEOUT_MS))
    )
    try {
      return await Promise.race([transact(this.#names, mode, ask), timeout])
    } catch {
      return undefined
    } finally {
      this.#core._clearTimeout(timer)
    }
  }
}

/**
 * @param {{database: string, table: string}} names
 * @param {IDBTransactionMode} mode
 * @param {(table: IDBObjectStore) => IDBRequest | IDBRequest[]} ask
 * @returns {Promise<any>}
 */
async function transact({ database, table }, mode, ask) {
  const connection = await openDatabase(database, table)
  try {
    const transaction = connection.transaction(table, mode, { durability: 'strict' })
    const asked = ask(transaction.objectStore(table))
    await awaitCommit(transaction)
    return Array.isArray(asked) ? asked.map(each => each.result) : (asked.result ?? null)
  } finally {
    connection.close()
  }
}

/** @type {(datagrams: Uint8Array[]) => {bytes: Uint8Array, sizes: number[]}} as one value */
export function joinDatagrams(datagrams) {
  return { bytes: Buffer.concat(datagrams), sizes: datagrams.map(each => each.length) }
}

/** @type {(value: any) => Uint8Array[] | undefined} nothing if it is damaged */
export function splitDatagrams(value) {
  try {
    let at = 0
    const datagrams = value.sizes.map(size => Buffer.from(value.bytes.subarray(at, (at += size))))
    return at === value.bytes.length ? datagrams : undefined
  } catch {
    return undefined
  }
}

/** @type {(database: string, table: string) => Promise<IDBDatabase>} */
function openDatabase(database, table) {
  return new Promise((resolve, reject) => {
    const request = globalThis.indexedDB.open(database)
    request.onupgradeneeded = () => request.result.createObjectStore(table)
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
