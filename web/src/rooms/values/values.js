/**
 * The calls on the values of one room, which all its handles share.
 *
 * Invariants:
 *   - The calls on one value take effect in their order.
 *   - A value holds a room at the server only during an attempt, and only ATTEMPTS_MAX run at once.
 *   - Closing a handle ends its reads. Its changes go on until finish() ends them.
 */

import { BoundedMap } from '../../base/limits.js'
import { checkFunction } from '../arguments.js'
import { closedRoom } from '../errors.js'
import { Slots } from '../slots.js'
import { abortable, onAbort, onExpiry, until } from '../waiting.js'
import { Call } from './change.js'
import { checkName } from './layout.js'
import { PendingView } from './pending.js'
import { CallQueue } from './queue.js'
import { Register } from './register.js'
import { Watcher } from './watcher.js'

const ATTEMPTS_MAX = 32 // further values wait
const CACHED_KEYS = 8 // of the values that were used last
const RENEWAL_MS = 5000 // that a read waits for its renewal, because the program may end after it
const CLOSING_MS = 2000 // that closing waits for changes without progress

/** @import { Wait } from '../arguments.js' */
/** @import { Reading, Setbacks } from './register.js' */

/** @internal */
export class Values {
  /** @type {Map<string, {queue: CallQueue, users: number}>} those with a call or a listener */
  #used = new Map()
  /** @type {Map<string, CallQueue>} */
  #recent = new BoundedMap(CACHED_KEYS)
  /** @type {Map<Call, CallQueue>} that have not ended */
  #changes = new Map()
  #slots

  /**
   * @param {import('../status.js').Server} server
   * @param {Uint8Array} roomKey
   * @param {import('../read_health.js').ReadHealth} reads
   * @param {Setbacks} setbacks
   * @param {import('../local/copies.js').RoomCopies | null} copies  with `localFirst`
   */
  constructor(server, roomKey, reads, setbacks, copies) {
    this.copies = copies
    this.reads = reads
    this.server = server
    this.roomKey = roomKey
    this.setbacks = setbacks
    this.#slots = new Slots(server, ATTEMPTS_MAX)
  }

  get isIdle() {
    return !this.#changes.size
  }

  /**
   * @param {string} name
   * @param {Wait} wait
   */
  get(name, wait) {
    return this.#run(name, null, wait)
  }

  /**
   * @param {string} name
   * @param {Uint8Array} payload
   * @param {Wait} wait
   * @param {object} handle
   */
  overwrite(name, payload, wait, handle) {
    return this.#run(name, payload, wait, handle)
  }

  /**
   * @param {string} name
   * @param {(data: any) => any} update
   * @param {Wait} wait
   * @param {object} handle
   * @param {boolean} [allowsExpired]
   */
  update(name, update, wait, handle, allowsExpired) {
    checkFunction(update, 'the second argument of updateValue()')
    return this.#run(name, update, wait, handle, allowsExpired)
  }

  /**
   * @param {string} name
   * @param {(value: any) => unknown} callback
   */
  watch(name, callback) {
    checkFunction(callback, `the callback of onValue('${name}')`)
    const queue = this.#use(name)
    const copy = this.copies?.openValue(queue.register)
    const { publicKey } = this.server.network.signingKeys
    const local = copy && { copy, view: new PendingView(queue, publicKey) }
    const watcher = new Watcher(queue.register, callback, local)
    return () => {
      watcher.stop()
      this.#release(name)
    }
  }

  /**
   * Waits for the changes of a closed handle, or of all handles. The rest fail.
   * @param {Wait} wait
   * @param {object} [handle]
   */
  async finish({ timeoutMs, signal }, handle) {
    const { clock, log } = this.server.network
    const changes = [...this.#changes].filter(([call]) => !handle || call.handle === handle)
    const queues = [...new Set(changes.map(([, queue]) => queue))]
    const startMs = clock.now()
    const isOver = () => !log.connection || !changes.findLast(([call]) => this.#changes.has(call))
    while (!isOver() && !signal?.aborted && !log.waiters.isClosed) {
      const progressMs = queues.reduce((ms, queue) => Math.max(ms, queue.progressMs), startMs)
      const waitMs = Math.min(progressMs + CLOSING_MS, startMs + timeoutMs) - clock.now()
      if (waitMs <= 0) break
      await until(log.waiters, isOver, { timeoutMs: waitMs, signal }).catch(() => {})
    }
    for (const [call, queue] of changes) {
      queue.withdraw(call, closedRoom())
      this.#changes.delete(call)
    }
  }

  /**
   * Listeners and calls share a register, so a change can start from the version of a listener.
   * @param {string} name
   */
  #use(name) {
    checkName(name)
    const queue = this.#used.get(name)?.queue ?? this.#recent.get(name) ?? this.#createQueue(name)
    this.#used.set(name, { queue, users: (this.#used.get(name)?.users ?? 0) + 1 })
    return queue
  }

  /** @param {string} name */
  #release(name) {
    const use = this.#used.get(name)
    if (--use.users) return
    this.#used.delete(name)
    this.#recent.set(name, use.queue)
  }

  /** @param {string} name */
  #createQueue(name) {
    const { reads, roomKey, server, setbacks } = this
    const register = new Register(server.network, roomKey, name, reads, setbacks)
    this.copies?.openValue(register) // our changes update the copy, also without a listener
    return new CallQueue(register, this.#slots)
  }

  /**
   * @param {string} name
   * @param {import('./change.js').Edit} edit
   * @param {Wait} wait
   * @param {object} [handle]
   * @param {boolean} [allowsExpired]
   */
  async #run(name, edit, wait, handle, allowsExpired) {
    const { log } = this.server.network
    const queue = this.#use(name)
    const call = new Call(edit, handle, allowsExpired)
    if (call.isChange) this.#changes.set(call, queue)
    queue.add(call)
    const outcome = await this.#within(wait, signal => {
      onAbort(signal, () => queue.withdraw(call, signal.reason))
      return call.ended
    })
    this.#release(name)
    if (this.#changes.delete(call)) log.waiters.notifySoon()
    if ('error' in outcome) throw outcome.error
    if (outcome.kept) await this.#renew(queue.register, outcome.kept, wait)
    return outcome.value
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
      ending.abort(
        wait.signal?.aborted ? wait.signal.reason : this.server.explainStall(wait.timeoutMs)
      )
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
}
