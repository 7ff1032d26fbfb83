/**
 * The calls on the values of one room, which all its handles share.
 *
 * Invariants:
 *   - The changes of one value take effect in their order, and a read waits for the earlier ones.
 *   - A call holds a room at the server only while it runs, and only CALLS_MAX run at once.
 */

import { isEqual } from '../../base/bytes.js'
import { StalledError } from '../../base/errors.js'
import { BoundedMap } from '../../base/limits.js'
import { checkFunction } from '../arguments.js'
import { encode } from '../data.js'
import { abortable, onAbort, onExpiry } from '../waiting.js'
import { Change } from './change.js'
import { checkName, toPayload } from './layout.js'
import { Register } from './register.js'
import { Watcher } from './watcher.js'

const CALLS_MAX = 32 // further ones wait
const CACHED_KEYS = 8 // of the values that were used last
const RENEWAL_MS = 5000 // that a read waits for its renewal, because the program may end after it
const NO_RESULT =
  'the function of updateValue() returned nothing: return the new data, also after changing it ' +
  'in place. To remove the value, use deleteValue()'
const NO_ASYNC =
  'the function of updateValue() must not be async: await what it needs before the call'
const PUSHED =
  "the function of updateValue() returned its list's new length, as push() does: return the list"

/** @import { Wait } from '../arguments.js' */
/** @import { Reading } from './register.js' */

/** @internal */
export class Values {
  /** @type {Map<string, Register>} */
  #registers = new BoundedMap(CACHED_KEYS)
  /** @type {Map<string, Promise<void>>} by name: the end of all changes so far */
  #turns = new Map()
  /** @type {Set<() => void>} each starts a call that waits for CALLS_MAX */
  #waiting = new Set()
  #running = 0

  /**
   * @param {import('../status.js').Server} server
   * @param {Uint8Array} roomKey
   * @param {import('../read_health.js').ReadHealth} reads
   * @param {import('../local/copies.js').RoomCopies | null} copies  with `localFirst`
   */
  constructor(server, roomKey, reads, copies) {
    this.copies = copies
    this.reads = reads
    this.server = server
    this.roomKey = roomKey
  }

  /**
   * @param {string} name
   * @param {Wait} wait
   */
  async get(name, wait) {
    const register = this.#open(name)
    const reading = await this.#afterChanges(name, wait, signal => register.read(signal))
    const value = register.open(reading)
    await this.#renew(register, reading, wait)
    return value
  }

  /**
   * @param {string} name
   * @param {Uint8Array} payload
   * @param {Wait} wait
   */
  overwrite(name, payload, wait) {
    return this.#change(this.#open(name), () => payload, wait)
  }

  /**
   * @param {string} name
   * @param {(data: any) => any} update
   * @param {Wait} wait
   */
  update(name, update, wait) {
    const register = this.#open(name)
    checkFunction(update, 'the second argument of updateValue()')
    return this.#change(register, reading => apply(update, register.open(reading)), wait)
  }

  /**
   * @param {string} name
   * @param {(value: any) => unknown} callback
   */
  watch(name, callback) {
    const register = this.#open(name)
    const watcher = new Watcher(register, callback, this.copies?.openValue(register))
    return () => watcher.stop()
  }

  /** @param {string} name */
  #open(name) {
    checkName(name)
    if (!this.#registers.has(name)) {
      this.#registers.set(name, new Register(this.server.network, this.roomKey, name, this.reads))
    }
    return this.#registers.get(name)
  }

  /**
   * @param {Register} register
   * @param {import('./change.js').Edit} edit
   * @param {Wait} wait
   */
  async #change(register, edit, wait) {
    const { name } = register
    const change = new Change(register, edit)
    const running = this.#afterChanges(name, wait, signal => change.run(signal))
    const turn = Promise.allSettled([this.#turns.get(name), running]).then(() => {
      if (this.#turns.get(name) === turn) this.#turns.delete(name)
    })
    this.#turns.set(name, turn)
    const value = await running.catch(error => Promise.reject(change.explain(error)))
    if (change.kept) await this.#renew(register, change.kept, wait)
    return value
  }

  /**
   * @template T
   * @param {string} name
   * @param {Wait} wait
   * @param {(signal: AbortSignal) => Promise<T>} work
   */
  #afterChanges(name, wait, work) {
    return this.#within(wait, async signal => {
      await abortable(Promise.resolve(this.#turns.get(name)), signal)
      await this.#enter(signal)
      return work(signal).finally(() => this.#leave())
    })
  }

  /** @param {AbortSignal} signal */
  async #enter(signal) {
    if (this.#running < CALLS_MAX) return void this.#running++
    await new Promise((resolve, reject) => {
      const start = () => resolve(null)
      this.#waiting.add(start)
      onAbort(signal, () => this.#waiting.delete(start) && reject(signal.reason))
    })
  }

  #leave() {
    const [start] = this.#waiting
    this.#waiting.delete(start)
    if (start) start()
    else this.#running--
  }

  /**
   * @param {Register} register
   * @param {Reading} reading
   * @param {Wait} wait
   */
  async #renew(register, reading, wait) {
    if (reading.renewalInMs > 0) return
    const brief = { ...wait, timeoutMs: Math.min(wait.timeoutMs, RENEWAL_MS) }
    await this.#within(brief, signal => abortable(register.renew(reading), signal)).catch(() => {})
  }

  /**
   * The work's signal is aborted by the caller, the timeout, or a server that turns us away.
   * @template T
   * @param {Wait} wait
   * @param {(signal: AbortSignal) => Promise<T>} work
   */
  async #within(wait, work) {
    const { log } = this.server.network
    const ending = new AbortController()
    const expire = () =>
      ending.abort(wait.signal?.aborted ? wait.signal.reason : this.#explainStall(wait))
    const checkServer = () => {
      const obstacle = this.server.findObstacle()
      if (obstacle) ending.abort(obstacle)
    }
    const cancel = onExpiry(log.clock, wait, expire)
    log.watchers.add(checkServer)
    checkServer()
    try {
      return await work(ending.signal)
    } finally {
      cancel()
      log.watchers.delete(checkServer)
    }
  }

  /** @param {Wait} wait */
  #explainStall({ timeoutMs }) {
    const { code, message } = this.server.status
    const reason = code === 'offline' ? message : 'check the connection'
    return new StalledError(`the server did not respond within ${timeoutMs} ms: ${reason}`)
  }
}

function refuseDataField() {
  throw new TypeError('the function of updateValue() gets the data itself: leave out `.data`')
}

/**
 * The new payload, or null if the data stays the same.
 * @param {(data: any) => any} update
 * @param {{data: any} | null} value
 */
function apply(update, value) {
  const data = value ? value.data : null
  const before = encode(data) // the function may change it in place
  // `list?.data ?? []`, as in a listener, would silently wipe the list.
  if (Array.isArray(data)) Object.defineProperty(data, 'data', { get: refuseDataField })
  const result = update(data)
  if (result === undefined) throw new TypeError(NO_RESULT)
  if (typeof result?.then === 'function') throw new TypeError(NO_ASYNC)
  if (Array.isArray(data) && result === data.length && !isEqual(encode(data), before)) {
    throw new TypeError(PUSHED)
  }
  const payload = toPayload(result)
  return isEqual(payload, before) ? null : payload
}
