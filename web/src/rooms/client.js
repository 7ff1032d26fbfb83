/** A client of one application: starts the lower layer, hands out rooms, and closes both. */

import { isEqual, toHex } from '../base/bytes.js'
import {
  AccessError,
  ClosedError,
  DeliveryError,
  NotReadyError,
  UnreachableError
} from '../base/errors.js'
import { bootstrap } from '../base/parse.js'
import { Encryption } from '../wire/crypto.js'
import { Packer } from '../wire/packing.js'
import { WAIT_OPTIONS, checkOptions, readWait } from './arguments.js'
import { Attachments } from './attachments/attachments.js'
import { checkSecret, deriveSigningKeys, exposedIdentity } from './keys.js'
import { Room } from './room.js'
import { SharedRoom } from './shared.js'
import { Server } from './status.js'
import { Setbacks } from './values/register.js'
import { abortable, onAbort, until } from './waiting.js'

const OPTIONS = [
  'state',
  'token',
  'identitySecret',
  'startOffline',
  'localFirst',
  'network',
  ...WAIT_OPTIONS
]
const OWN_SETTINGS = {
  clusterId: 'the argument `application`',
  peers: 'the argument `server`',
  signingKeys: 'the option `identitySecret`',
  state: 'the option `state`',
  token: 'the option `token`'
}
const FIRST_CONTACT_MS = 2000 // after which a client starts offline, if it may
const OFFLINE_REMEDY = 'To start while the server is away, pass startOffline: true'
const REVIEW_MS = 1000
const RECHECK_MS = 10_000 // for history that a room is waiting for
const RESTORE_MS = 10_000 // for local copies that had no space
const DAY_MS = 86_400_000

/** @import { Network, Options } from '../network.js' */
/** @import { Wait } from './arguments.js' */
/** @import { Schema, WaitOptions } from './schema.js' */

/**
 * @typedef {object} ClientOptions
 * @property {string} [state]  keeps the ID, queued events and the positions of consume(): a folder
 *   in Node.js, the name of an IndexedDB database in a page
 * @property {Options['token']} [token]  for a private server, or a function that returns one
 * @property {string} [identitySecret]  yields the client's ID
 * @property {boolean} [startOffline]  true: resolve within 2 s, as with `state`, even if the server
 *   is away or refuses us
 * @property {boolean} [localFirst]  true: resolve without waiting for the server, and start watch()
 *   and onValue() with what they showed last time. It needs `state`
 * @property {Omit<Options, 'clusterId' | 'peers' | 'signingKeys' | 'state' | 'token'> &
 *   {address?: string, port?: number}} [network]  further settings of network()
 * @property {number | string} [timeoutMs]  to reach the server: 30 s
 * @property {AbortSignal} [signal]  ends that wait
 */

/**
 * @typedef {object} JoinOptions
 * @property {boolean} [public]  true: anybody may read and write, so the secret may have under 16
 *   characters
 */

/** @typedef {(options: Options, use: {contactMs: number}) => Promise<Network>} StartNetwork */

/** One member in any number of rooms. Made by connect() or join(). */
export class Client {
  /** @type {Map<string, SharedRoom>} */
  #rooms = new Map()
  /** @type {Promise<void> | undefined} */
  #closing
  #network
  #server
  #attachments
  #setbacks = new Setbacks()
  #isLocalFirst

  /**
   * @param {Network} network
   * @param {string} application
   * @param {boolean} [isLocalFirst]
   * @internal
   */
  constructor(network, application, isLocalFirst = false) {
    /** @type {string} our public key, which others see as `event.author` */
    this.id = toHex(network.publicKey)
    /** @type {string} */
    this.application = application
    this.#network = network
    this.#server = new Server(network, application)
    this.#isLocalFirst = isLocalFirst
    this.#attachments = new Attachments(this.#server)
    const review = () => this.#rooms.forEach(({ sender }) => sender.review())
    network.log.isAwaited = () => this.#usesEvents()
    network.log.watchers.add(review)
    for (const change of ['#ready', '#offline']) {
      network.on(change, review)
      network.on(change, () => network.log.waiters.notify())
    }
    network.on('#error', error => {
      if (!(error instanceof AccessError)) console.warn(`srpnode: ${error.message}`)
    })
    network.on('#closed', () => void this.close({ timeoutMs: 0 }))
    network.clock.every(REVIEW_MS, () => {
      review()
      if (!this.#closing) this.#rooms.forEach(({ status }) => status.logIfUnheard())
    })
    network.clock.every(RECHECK_MS, () => this.#recheckHistory())
    if (isLocalFirst) network.clock.every(RESTORE_MS, () => network.state.copies.restore())
    network.clock.every(DAY_MS, () => this.#rooms.forEach(({ positions }) => positions.touch()))
  }

  /**
   * The lower layer, for feeds, inboxes, byte streams and Yjs. Reading it starts the peer.
   * @returns {Network}
   */
  get network() {
    this.#network.standby.end()
    return this.#network
  }

  /**
   * With a tag, Vue does not wrap this object in a Proxy, which would lack its private fields.
   * @internal
   */
  get [Symbol.toStringTag]() {
    return 'Client'
  }

  /**
   * A new handle of the room that a secret selects. Closing it leaves other handles working.
   * @template {Schema} [S={}]
   * @param {string} secret
   * @param {JoinOptions} [options]
   * @returns {Promise<Room<S>>}
   */
  async join(secret, options = {}) {
    checkOptions(options, ['public'], 'join')
    checkSecret(secret, options)
    return this.openRoom(secret, false)
  }

  /**
   * The number of events that the server has not confirmed, in all rooms and in all tabs of our
   * state. removeState() would delete them. Throws StateError.
   * @returns {Promise<number>}
   */
  async countUnsent() {
    const { entries, spool } = this.#network.publisher
    const shared = await spool.listShared()
    if (this.#closing) throw new ClosedError('this client is closed: count before you close it')
    const own = [...entries].map(entry => entry.key ?? entry)
    return new Set([...shared, ...own]).size
  }

  /**
   * @param {string} secret
   * @param {boolean} closesClient
   * @returns {Promise<Room<any>>}
   * @internal
   */
  async openRoom(secret, closesClient) {
    const { clock, clusterId, signingKeys } = this.#network
    const key = await Encryption.createSharedKey(secret)
    const keys = await Encryption.createKeyPair(key)
    if (isEqual(keys.publicKey, signingKeys.publicKey)) throw exposedIdentity()
    if (this.#closing) throw new ClosedError('this client is closed: connect again')
    const packer = new Packer(clusterId, keys, signingKeys, clock, { presence: false })
    const shared =
      this.#rooms.get(packer.roomId) ??
      new SharedRoom(this.#server, packer, key, this.#setbacks, this.#isLocalFirst)
    this.#rooms.set(packer.roomId, shared)
    return new Room(this, shared, this.#attachments, (wait, handle) =>
      closesClient ? this.close(wait) : this.#leave(shared, wait, handle)
    )
  }

  /**
   * Waits for the server's first response.
   * @param {Wait} wait
   * @param {boolean} [startOffline]  whether it may start without one, as any client with a state
   * @internal
   */
  async reachServer({ timeoutMs, signal }, startOffline) {
    const { log, state } = this.#network
    const mayBeOffline = Boolean(startOffline || state.storage)
    if (mayBeOffline) timeoutMs = Math.min(timeoutMs, FIRST_CONTACT_MS)
    const ready = this.#network.ready(timeoutMs)
    let hasFailed = false
    ready.catch(() => {
      hasFailed = true
      log.waiters.notify()
    })
    const isDecided = () => hasFailed || this.#isFirstContactOver(mayBeOffline)
    await until(log.waiters, isDecided, { timeoutMs, signal })
    if (log.connection || mayBeOffline) return
    const obstacle = this.#server.findObstacle()
    if (obstacle instanceof AccessError) throw obstacle
    await abortable(ready.catch(suggestOfflineStart), signal) // members work without history
  }

  /** @param {boolean} mayBeOffline */
  #isFirstContactOver(mayBeOffline) {
    const { log, online, problem } = this.#network
    if (log.connection || this.#server.findObstacle()) return true
    return mayBeOffline ? log.problem || problem : log.problem && online
  }

  #usesEvents() {
    if (this.#network.publisher.promised.size) return true
    return [...this.#rooms.values()].some(({ status }) => status.usesEvents)
  }

  #recheckHistory() {
    const { log } = this.#network
    if (log.isAbsent && this.#usesEvents()) log.connect()
  }

  /**
   * Events that are still queued stay with the client.
   * @param {SharedRoom} shared
   * @param {Wait} wait
   * @param {object} handle
   */
  async #leave(shared, wait, handle) {
    const { roomId } = shared.packer
    if (!this.#closing) {
      await Promise.all([this.#drain([roomId], wait), shared.values.finish(wait, handle)])
    }
    if (this.#closing) return this.#closing.catch(() => {})
    if (shared.handles.size || !shared.values.isIdle || this.#rooms.get(roomId) !== shared) return
    this.#rooms.delete(roomId)
    await shared.close()
  }

  /**
   * Waits for the events of some rooms, unless the server refuses them. A state keeps the events,
   * so with one it does not wait through an outage.
   * @param {string[]} roomIds
   * @param {Wait} wait
   */
  async #drain(roomIds, { timeoutMs, signal }) {
    const { log, progress, publisher } = this.#network
    const { isDurable } = publisher.spool
    const { ticket } = progress
    /** @param {string} roomId */
    const isFlowing = roomId => {
      const queue = publisher.promised.queues.get(roomId)
      const isPending = this.#rooms.get(roomId)?.sender.isPending(ticket) ?? queue
      return isPending && !queue?.refusal
    }
    const isOffline = () => isDurable && this.#server.status.code === 'offline'
    const isDone = () =>
      Boolean(
        signal?.aborted || !roomIds.some(isFlowing) || this.#server.findObstacle() || isOffline()
      )
    const cancel = onAbort(signal, () => progress.notifySoon())
    if (isDurable) await progress.linger(isDone, timeoutMs, () => log.connection?.isUploading)
    else await progress.until(isDone, timeoutMs)
    cancel()
  }

  /**
   * Closes all rooms, and flushes. Unsent events stay in `state`; without one, it throws
   * DeliveryError, which lists them. It never waits for a handler.
   * @param {WaitOptions} [options]
   * @returns {Promise<void>}
   */
  async close(options = {}) {
    checkOptions(options, WAIT_OPTIONS, 'close')
    if (this.#closing) return this.#closing.catch(() => {}) // the first caller gets the error
    this.#closing = this.#shutDown(readWait(options))
    return this.#closing
  }

  /** @param {Wait} wait */
  async #shutDown(wait) {
    const { clock, publisher } = this.#network
    const endMs = clock.now() + wait.timeoutMs
    const rooms = [...this.#rooms.values()]
    for (const { handles } of rooms) handles.forEach(room => room.end())
    const changes = rooms.map(({ values }) => values.finish(wait))
    await Promise.all([this.#drain([...publisher.promised.queues.keys()], wait), ...changes])
    await this.#attachments.drain(wait.signal?.aborted ? 0 : Math.max(0, endMs - clock.now()))
    const isKept = publisher.spool.isDurable || publisher.isClosed
    const lost = isKept ? [] : [...publisher.entries].filter(entry => entry.isPromised)
    const loss = lost.length ? this.#explainLoss(lost) : undefined
    const closings = rooms.map(shared => shared.close(loss))
    for (const entry of lost) publisher.remove(entry)
    await Promise.all(closings)
    publisher.promised.isAwaited = false
    const leftMs = wait.signal?.aborted ? 0 : Math.max(0, endMs - clock.now())
    await this.#network.close(leftMs).catch(error => {
      if (!loss) throw error
      loss.undelivered.push(...error.undelivered)
    })
    if (loss) throw loss
  }

  /** @param {import('../delivery/publishing/publisher.js').Entry[]} entries */
  #explainLoss(entries) {
    const reason = this.#server.findObstacle()?.message ?? this.#network.publisher.explainStall()
    const undelivered = entries.map(({ event, packer, packets }) => {
      this.#network.core.count('undelivered')
      return { event, value: packer.payloadOf(packets), peerId: '', reason }
    })
    const problem = `close() gave up ${entries.length} unconfirmed event(s) (${reason})`
    const remedy = 'error.undelivered lists them, and the option `state` would keep them'
    return new DeliveryError(`${problem}: ${remedy}`, undelivered)
  }
}

/**
 * @param {Options['peers']} server
 * @param {string} application
 * @param {ClientOptions} options
 * @returns {Promise<Options>}
 */
async function toSettings(server, application, { identitySecret, network = {}, state, token }) {
  if (!server || ![server].flat().length) {
    throw new TypeError("server is missing: pass its URL, such as 'https://node.example.org'")
  }
  bootstrap(server, 'server') // so that an error names this argument
  if (typeof application !== 'string' || !application) {
    throw new TypeError(
      "application must be its name in the server's configuration, such as 'chat'"
    )
  }
  for (const [name, instead] of Object.entries(OWN_SETTINGS)) {
    if (network?.[name] !== undefined)
      throw new TypeError(`network.${name}: use ${instead} instead`)
  }
  const clusterId = await Encryption.createClusterId(application)
  const signingKeys =
    identitySecret === undefined ? undefined : await deriveSigningKeys(identitySecret)
  return { metered: true, ...network, clusterId, peers: server, signingKeys, state, token }
}

/**
 * @param {StartNetwork} start
 * @param {Options['peers']} server
 * @param {string} application
 * @param {ClientOptions} options
 * @internal
 */
export async function connectWith(start, server, application, options = {}) {
  checkOptions(options, OPTIONS, 'connect')
  const wait = readWait(options)
  const { localFirst = false, startOffline = false } = options
  for (const [name, value] of Object.entries({ localFirst, startOffline })) {
    if (typeof value !== 'boolean') throw new TypeError(`${name} must be true or false`)
  }
  if (localFirst && !options.state) {
    throw new TypeError('localFirst keeps its copy in a state: also pass the option `state`')
  }
  const settings = await toSettings(server, application, options)
  wait.signal?.throwIfAborted()
  const network = await start(settings, { contactMs: wait.timeoutMs / 2 })
  const client = new Client(network, application, localFirst)
  if (!localFirst) await closeOnFailure(client, client.reachServer(wait, startOffline))
  return client
}

/**
 * @param {StartNetwork} start
 * @param {Options['peers']} server
 * @param {string} application
 * @param {string} secret
 * @param {ClientOptions & JoinOptions} options
 * @internal
 */
export async function joinWith(start, server, application, secret, options = {}) {
  checkOptions(options, [...OPTIONS, 'public'], 'join')
  checkSecret(secret, options)
  const { public: _, ...rest } = options
  const client = await connectWith(start, server, application, rest)
  return closeOnFailure(client, client.openRoom(secret, true))
}

/**
 * @template T
 * @param {Client} client
 * @param {Promise<T>} step
 */
async function closeOnFailure(client, step) {
  try {
    return await step
  } catch (error) {
    await client.close({ timeoutMs: 0 })
    throw error
  }
}

/** @param {Error} error */
function suggestOfflineStart(error) {
  if (error instanceof UnreachableError || error instanceof NotReadyError) {
    const message = `${error.message}. ${OFFLINE_REMEDY}`
    error.stack = error.stack?.replace(error.message, () => message) // which Node.js prints
    error.message = message
  }
  throw error
}
