/**
 * What a peer keeps across restarts. Keys and values of the storage, format 1:
 *
 *   identity            {format, clusterId, peerId, seed}
 *   peers               endpoints of nodes and members (acquaintances.js)
 *   outbox/NUMBER       an unconfirmed event of ours; the decimals name its tab (spool.js)
 *   room/ID/…           logical clock and delivered IDs (ledger.js), cursor (log/bookmark.js)
 *   noHistory           the service said so at the last contact (log/client.js)
 *
 * A value with `forgetMs` is deleted at the first start after that time.
 */

import { fromHex, toHex } from '../base/bytes.js'
import { StateError } from '../base/errors.js'
import { Encryption } from '../wire/seal.js'

const FORMAT = 1
const SEED_BYTES = 32

/** @typedef {[key: string, value: any]} Change  null deletes the key */

/** @typedef {{type: string, from?: string, key?: string, value?: any}} Notice */

/**
 * The other users of a shared storage.
 * @typedef {object} Tabs
 * @property {string} id  ours: digits other than 0
 * @property {boolean} isFirst  whether the stored peer ID is ours to use
 * @property {() => void} announce  the identity is stored
 * @property {(notice: Notice) => void} post
 * @property {(listener: (notice: Notice) => void) => void} listen
 */

/**
 * @typedef {object} Storage
 * @property {Tabs} [tabs]
 * @property {() => Map<string, any> | Promise<Map<string, any>>} read  State keeps the map current
 * @property {(changes: Change[], isDurable: boolean) => Promise<void>} write  all or nothing
 * @property {() => void} close
 */

/** Without a storage it keeps nothing. */
export class State {
  /**
   * @param {string} [name]
   * @param {Storage | null} [storage]
   * @param {Map<string, any>} [entries]
   */
  constructor(name = '', storage = null, entries = new Map()) {
    this.name = name
    this.storage = storage
    this.tabs = storage?.tabs
    this.entries = entries
    /** @type {Map<string, any>} */
    this.unsaved = new Map()
    this.isScheduled = false
    this.hasWarned = false
  }

  /**
   * The entries whose keys have a prefix, without that prefix.
   * @param {string} prefix
   * @returns {Change[]}
   */
  list(prefix) {
    const found = [...this.entries].filter(([key]) => key.startsWith(prefix))
    return found.map(([key, value]) => [key.slice(prefix.length), value])
  }

  /**
   * Stores a value durably. Throws StateError.
   * @param {string} key
   * @param {any} value
   */
  async commit(key, value) {
    if (!this.storage) return
    await this.write([[key, value]], true)
    this.entries.set(key, value)
  }

  /**
   * Stores a value in the background. A crash before that can repeat an event, but loses none.
   * @param {string} key
   * @param {any} value  null deletes the key
   */
  note(key, value) {
    if (!this.storage) return
    if (value === null) this.entries.delete(key)
    else this.entries.set(key, value)
    this.unsaved.set(key, value)
    // Listeners run in the next microtask, and must see an event before it is stored as delivered.
    if (!this.isScheduled) queueMicrotask(() => queueMicrotask(() => this.saveNotes()))
    this.isScheduled = true
  }

  saveNotes() {
    this.isScheduled = false
    if (!this.unsaved.size || !this.storage) return
    this.write([], false).catch(error => {
      if (!this.hasWarned) console.warn(`srpnode: events may repeat after a restart: ${error}`)
      this.hasWarned = true
    })
  }

  /**
   * @param {Change[]} changes
   * @param {boolean} isDurable
   */
  async write(changes, isDurable) {
    const notes = [...this.unsaved]
    this.unsaved.clear()
    try {
      await this.storage.write([...notes, ...changes], isDurable)
    } catch (cause) {
      throw explain(this.name, cause)
    }
  }

  /**
   * The stored identity, or a new one. A given identity is stored, or must match.
   * Further tabs share the signing keys, but each is a peer with an ID of its own.
   * @param {import('../network.js').Options} options
   */
  async identify({ clusterId, peerId, signingKeys }) {
    const stored = this.entries.get('identity')
    if (this.entries.size) this.check(stored, toHex(clusterId))
    const isFurtherTab = this.tabs && !this.tabs.isFirst
    if (isFurtherTab && (peerId || !stored)) {
      const remedy = peerId ? 'omit the option peerId to share it' : 'close the other tab'
      throw new StateError(`the state '${this.name}' is in use: ${remedy}`)
    }
    peerId ??= stored?.peerId ?? (await Encryption.createId())
    signingKeys ??= await Encryption.createKeyPair(stored && fromHex(stored.seed))
    const seed = toHex(signingKeys.privateKey.subarray(0, SEED_BYTES))
    if (!stored) {
      await this.commit('identity', { format: FORMAT, clusterId: toHex(clusterId), peerId, seed })
    } else if (peerId !== stored.peerId || seed !== stored.seed) {
      const option = peerId === stored.peerId ? 'signingKeys' : 'peerId'
      throw new StateError(
        `${option}: differs from the state '${this.name}'; omit the option, or use a new state`
      )
    }
    this.tabs?.announce()
    return { peerId: isFurtherTab ? await Encryption.createId() : peerId, signingKeys }
  }

  /**
   * @param {any} identity
   * @param {string} clusterId
   */
  check(identity, clusterId) {
    if (identity?.format > FORMAT) {
      throw new StateError(`a newer version wrote the state '${this.name}': upgrade srpnode.js`)
    }
    if (![identity?.peerId, identity?.seed].every(hex => /^[\da-f]{64}$/.test(hex))) {
      throw this.damaged('identity')
    }
    if (identity.clusterId !== clusterId) {
      throw new StateError(`the state '${this.name}' belongs to another cluster: use a new one`)
    }
  }

  /** @param {string} key */
  damaged(key) {
    return new StateError(
      `the state '${this.name}' has a damaged entry '${key}': restore it, or use a new state`
    )
  }

  /** @param {number} timeMs  since 1970 */
  forgetExpired(timeMs) {
    for (const [key, value] of this.entries) if (value?.forgetMs < timeMs) this.note(key, null)
  }

  close() {
    this.saveNotes()
    this.storage?.close()
    this.storage = null
  }
}

/**
 * @param {string} name
 * @param {Error} cause
 */
function explain(name, cause) {
  if (cause instanceof StateError) return cause
  const remedy = 'check free space and permissions'
  return new StateError(`cannot use the state '${name}' (${cause}): ${remedy}`, { cause })
}

/**
 * @param {string | undefined} name  the `state` option
 * @param {(name: string) => Promise<Storage>} openStorage
 */
export async function openState(name, openStorage) {
  if (name === undefined || name === null) return new State()
  if (typeof name !== 'string' || !name) {
    throw new TypeError('state: give a folder in Node.js, or a database name in a page')
  }
  let storage
  try {
    storage = await openStorage(name)
    return new State(name, storage, await storage.read())
  } catch (cause) {
    storage?.close()
    throw explain(name, cause)
  }
}
