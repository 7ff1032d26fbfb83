// @ts-nocheck
// Copy this file unchanged. `make generated` joins it from the files in srpnode's web/socket.
/*! From srpnode 0.22.0. SPDX-License-Identifier: Apache-2.0 */
// Connects a Socket application to your own servers, and keeps it going through outages.
// These are its public calls. wiring.js lists what it changes in Socket's peer.

import { Buffer } from 'socket:buffer'
import { randomBytes, sodium } from 'socket:crypto'
import { lookup } from 'socket:dns/promises'
import { Cache, Encryption, NAT, Packet, network, sha256 } from 'socket:network'

const CORE_METHODS = ['mcast', 'ping', 'requestReflection', 'send', '_clearTimeout', '_setTimeout']
const CAUGHT_UP_ERRORS = {
  closed: 'The peer has closed before the room has caught up.',
  unsupported: 'No server lists the events of a room. Update srpnode on your servers.'
}

const credentials = new WeakMap() // by peer, and by core
const outboxes = new WeakMap() // by peer

/**
 * @typedef {object} Emitter
 * @property {(event: string, listener: (...values: any[]) => unknown) => unknown} on
 * @property {(event: string, listener: (...values: any[]) => unknown) => unknown} once
 * @property {(event: string, listener: (...values: any[]) => unknown) => unknown} off
 * @property {(event: string, value: any, options?: object) => Promise<any>} emit
 */
/** @typedef {Emitter & {peerId: string, [key: string]: any}} Member */
/**
 * @typedef {object} EventInfo the second argument of a handler
 * @property {string} id for `download()`; a direct message has none
 * @property {number} size of the payload, in bytes
 * @property {any} meta
 * @property {boolean} [verified]
 */
/**
 * @typedef {object} OnDemand
 * @property {(event: string, listener: (bytes: Uint8Array | null, packet: EventInfo &
 *   {[key: string]: any}) => unknown, options: {onDemand: boolean}) => unknown} on
 *   With `onDemand`, an event of over 64 KB comes without its bytes.
 */
/** @typedef {Emitter & OnDemand & {peers: Map<string, Member>, [key: string]: any}} Room */
/** @typedef {Emitter & {subcluster(options: object): Promise<Room>, [key: string]: any}} Peer */
/** @typedef {string | (() => string | Promise<string>) | null | undefined} Token */

/**
 * Use this in place of `network(options)`.
 *
 * @param {object} options those of `network()`, or a saved state
 * @param {string | readonly (string | object)[]} nodes the name or IPv4 address of each server, or
 *   the output of `srpnode info --json`
 * @param {{token?: Token, replay?: boolean | number, clearSignatures?: boolean | 'accept'}}
 *   [settings] `token` is for a private server. `replay` also brings the events that earlier starts
 *   have had, except commands: all that the server still has, or those of so many milliseconds.
 *   Pass it whenever the program's own store is empty.
 *   `clearSignatures` keeps Socket's own weak signatures and its clear `meta`, for a room
 *   whose members have not all updated. With 'accept', they count, but we do not send them.
 * @returns {Promise<Peer>} the peer that `network()` returns. Its `#error` also tells of a refusal,
 *   with the name `AccessError`, and of a start that fails, with the code `unreachable`.
 *   An error with the code `events_missed` has the `room` that has lost events.
 */
export async function connect(options, nodes, settings) {
  const entries = readEntries(nodes)
  const credential = new TokenSupply(settings?.token)
  const replayMs = readReplayMs(settings?.replay)
  const onCore = core => credentials.set(core, credential)
  const { peer, core } = await startPeer(options, entries, onCore)
  if (!core && credentials.has(peer.peer)) {
    reuseFirstPeer(peer, options, settings?.token)
  } else if (CORE_METHODS.every(name => core?.[name])) {
    credentials.set(peer, credential)
    keepConvertedKeys()
    const { signingKeys } = /** @type {any} */ (options)
    const signing = readSigning(signingKeys, settings?.clearSignatures)
    const given = { signing, hasState: 'data' in options, replayMs }
    const { outbox } = attachParts(peer, core, entries, credential, given)
    outboxes.set(peer, outbox)
  } else {
    warnOnce('failover is off. Use Socket 0.5.4 or 0.6.0-rc.8, and do not call network() yourself.')
  }
  return peer
}

/**
 * Presents another token to the servers at once, for example after a login.
 *
 * @param {Peer} peer the result of `connect()`
 * @param {Token} token as for `connect()`, or null to go on without one
 */
export function setToken(peer, token) {
  const credential = credentials.get(peer) ?? credentials.get(peer?.peer)
  if (!credential) throw new TypeError('setToken() needs the peer that `await connect()` returns')
  outboxes.get(peer)?.endSession()
  credential.use(token, 'end')
  credential.renewIfDue(false)
}

/**
 * Waits until a message has arrived. It keeps waiting through an outage.
 *
 * @param {Peer | object} subject The result of an `emit()` stands for that message. The result of
 *   `connect()` stands for all events that the program has emitted so far.
 * @returns {Promise<void>} resolves when a server has confirmed the event. It rejects with the code
 *   `unconfirmed` if an event has waited for 30 days, the device has lost it, or the server has
 *   dropped the start of its paused upload. It rejects with `expired` if the ttl of the one event
 *   has passed, and with `closed` if the peer closes first. For a direct message, it resolves when
 *   the member has it. It rejects with `undelivered` if the message had to be given up, and with
 *   `unconfirmable` if it went out only once.
 */
export async function sent(subject) {
  await awaitSending(subject)
}

/**
 * Counts the events that wait on this device for a server.
 *
 * @param {Peer} peer the result of `connect()`
 * @returns {Promise<{own: number, others: Map<string, number>}>} `others` has the events that leave
 *   only when another user logs in, by the subject of that user's token.
 */
export async function unsent(peer) {
  const outbox = outboxes.get(peer)
  if (!outbox) throw new TypeError('unsent() needs the peer that `await connect()` returns')
  await awaitBlobs()
  return outbox.countUnsent()
}

/**
 * Waits until the room's handlers have got every event that a server holds at the time of the
 * call, or until `events_missed` has told of the rest. It waits for no handler to be added or to
 * finish, but it keeps waiting while the device is offline, or no server responds and admits it.
 *
 * @param {Room} room the result of `subcluster()`, with its handlers added
 * @returns {Promise<void>} rejects with the code `closed` if the peer closes first, and with
 *   `unsupported` if all servers are too old, or are not srpnode
 */
export async function caughtUp(room) {
  const catchUp = catchUps.get(room)
  if (!catchUp) throw new TypeError('caughtUp() needs the room that `await subcluster()` returns')
  const code = await catchUp.awaitEnd(room.subclusterId)
  if (code !== 'complete') throw Object.assign(new Error(CAUGHT_UP_ERRORS[code]), { code })
}

/**
 * Fetches the bytes of an event that a handler with `{ onDemand: true }` has got without them.
 * It goes before other downloads, and continues where an earlier start has stopped.
 *
 * @param {Room} room the result of `subcluster()`
 * @param {string} id as the handler has got it, in this start or an earlier one
 * @param {{signal?: AbortSignal, onProgress?: (share: number) => void}} [options] `share` grows
 *   from 0 to 1
 * @returns {Promise<Uint8Array>} It keeps waiting through an outage, and for the rest of an upload.
 *   It rejects with the signal's reason, or with the code `gone` if no server has the event,
 *   `unavailable` if only a server that does not respond may have it,
 *   `damaged` if its bytes are not the announced ones, `unsupported` if the servers are too old,
 *   and `closed` if the peer closes first.
 */
export async function download(room, id, options) {
  const catchUp = catchUps.get(room)
  if (!catchUp) throw new TypeError('download() needs the room that `await subcluster()` returns')
  if (!readHeadId(id)) throw new TypeError("download() needs the `id` that an event's handler gets")
  return catchUp.downloads.download(room, id, options ?? {})
}

/**
 * Call this right after `subcluster()`.
 *
 * @param {Room} room
 * @returns {Map<string, Member>} everybody who has fired `#join`, by peer ID. Unlike `room.peers`,
 *   it keeps those who have left.
 */
export function watchMembers(room) {
  const members = new Map()
  room.on('#join', member => members.set(member.peerId, member))
  return members
}

/** @type {(replay: unknown) => number} */
function readReplayMs(replay) {
  if (replay === true) return Infinity
  if (replay === false || replay === undefined || replay === null) return 0
  if (typeof replay === 'number' && replay >= 0) return replay
  throw new TypeError('`replay` must be true, false, or a number of milliseconds')
}

/**
 * 0.5.4 creates only one peer in a page, and returns it again.
 * @type {(peer: Bus, options: any, token: Token) => void}
 */
function reuseFirstPeer(peer, options, token) {
  if ((options.config ?? options).peerId !== peer.peerId) {
    warnOnce('Socket 0.5.4 keeps its first peer ID. Reload the page to use another one.')
  }
  if (!token) return
  // This call may be a mere repetition, so it must not end the user's access.
  const credential = credentials.get(peer.peer)
  credential.offer(token)
  credential.renewIfDue(false)
}

// --- base/ages.js ---
// Tells for how long we have held an event, also if the device's clock was set back meanwhile.
//
// The peer's cache and the storage need times of `Date.now()`. So we note how far the clock had
// been set back when each time was taken. For a time of an earlier start, that counts as zero.
// So a step while the program is closed moves the deadlines of the waiting events. If an emit then
// seems to be in the future, an event with a ttl expires at once.

const DOUBTFUL_MS = 1000 // a time that is further ahead precedes a step that we have not seen

/** @type {WeakMap<object, number>} */
const setBacksMs = new WeakMap()

/** @param {object} held a packet or an event that gets its time now */
function startAge(held) {
  setBacksMs.set(held, steadyMs() - Date.now())
}

/** @type {(held: object, sinceMs: number) => number} `Infinity` if the age cannot be known */
function measureAgeMs(held, sinceMs) {
  const ageMs = steadyMs() - (setBacksMs.get(held) ?? 0) - sinceMs
  return ageMs < -DOUBTFUL_MS ? Infinity : ageMs
}

// --- base/base.js ---
// What all parts share.

const TICK_MS = 1000
const REMEMBERED_MEMBERS = 1024 // four times as many as the peer lists
const FULL_PACKET_BYTES = 1400 // about, with its headers
const TYPE_AT = 4 // in a datagram
const PING = 1
const PONG = 2
const INTRO = 3
const JOIN = 4
const PUBLISH = 5
const STREAM = 6
const SYNC = 7

const warnings = new Set()
let latestMs = 0
let setBackMs = 0

/**
 * Returns a time for our own pauses, which never goes back. Unlike `performance.now()`, it advances
 * during a sleep on every system. The peer's times, such as `lastUpdate`, follow `Date.now()`.
 * @returns {number}
 */
function steadyMs() {
  const wallMs = Date.now()
  setBackMs += Math.max(0, latestMs - wallMs)
  latestMs = wallMs
  return wallMs + setBackMs
}

/** @returns {boolean} */
function isOnline() {
  return globalThis.navigator?.onLine !== false
}

/** @type {<T extends Endpoint>(list: T[], at: Endpoint) => T | undefined} */
function findAt(list, { address, port }) {
  return list.find(each => each.address === address && each.port === port)
}

/** @type {(core: Core, fields: Decoded) => Uint8Array | undefined} the room's private key */
function findRoomKey({ encryption }, { subclusterId }) {
  return encryption.keys[Buffer.from(subclusterId).toString('base64')]?.privateKey
}

/** @type {(ping: {message: any}) => boolean} for the fields of a ping */
function isHeartbeat({ message }) {
  return Boolean(message.natType) && !message.isConnection
}

/** @type {(at: Endpoint) => string} */
function endpointOf({ address, port }) {
  return `${address}:${port}`
}

/** @type {<T>(items: T[], size: number) => T[][]} the last part may be smaller */
function splitInto(items, size) {
  const length = Math.ceil(items.length / size)
  return Array.from({ length }, (_, part) => items.slice(part * size, (part + 1) * size))
}

/**
 * Makes an item the newest of a map, and drops the oldest one if the map is over its limit.
 * @type {<K, V>(map: Map<K, V>, key: K, value: V, limit: number) => void}
 */
function setNewest(map, key, value, limit) {
  map.delete(key)
  map.set(key, value)
  if (map.size > limit) map.delete(map.keys().next().value)
}

/**
 * Replaces a method. A call runs the first wrapper, which gets the next one before the arguments.
 * The last wrapper gets the method itself.
 * @type {<T>(owner: T, name: keyof T, ...wrappers: Wrapper[]) => void}
 */
function wrap(owner, name, ...wrappers) {
  const method = /** @type {any} */ (owner[name])?.bind(owner)
  owner[name] = wrappers.reduceRight((next, wrapper) => wrapper.bind(null, next), method)
}

/**
 * Wraps a callback that the program may set or replace at any time.
 * @type {<T>(owner: T, name: keyof T, wrapper: Wrapper) => void}
 */
function wrapCallback(owner, name, wrapper) {
  let wrapped
  const set = callback => (wrapped = callback && wrapper.bind(null, callback.bind(owner)))
  set(owner[name])
  Object.defineProperty(owner, name, { get: () => wrapped, set, configurable: true })
}

/** @type {(core: Core) => Promise<void>} */
function waitOneTick(core) {
  return new Promise(resolve => core._setTimeout(resolve, TICK_MS))
}

/** @type {(core: Core, promise: Promise<unknown>, ms: number) => Promise<boolean>} if in time */
function waitAtMost(core, promise, ms) {
  return new Promise(resolve => {
    const timer = core._setTimeout(() => resolve(false), ms)
    promise.then(() => {
      core._clearTimeout(timer)
      resolve(true)
    })
  })
}

/**
 * Runs the checks until the peer closes. One that returns a promise delays the others.
 * @type {(core: Core, checks: (() => unknown)[]) => Promise<void>}
 */
async function runEachTick(core, checks) {
  for (; !core.closing; await waitOneTick(core)) {
    for (const check of checks) {
      try {
        await check()
      } catch (error) {
        warnOnce('a check of the servers failed, and will be repeated.', error)
      }
    }
  }
}

/** @type {(text: string, ...details: unknown[]) => void} */
function warnOnce(text, ...details) {
  if (!warnings.has(text)) console.warn(`socket-relay.js: ${text}`, ...details)
  warnings.add(text)
}

/**
 * Fires `#error`. It is asynchronous, so that a listener that throws does not disturb the caller.
 * @type {(core: Core, text: string, fields: Record<string, unknown>) => Promise<void>}
 */
async function reportError(core, text, fields) {
  warnOnce(text)
  core.onError(Object.assign(new Error(text), fields))
}

// --- base/database.js ---
// A table in IndexedDB, which may be missing, forbidden, full or unresponsive.

const DATABASE_TIMEOUT_MS = 20_000

/**
 * Each call resolves, to undefined if it has failed. The calls take effect in their order.
 *
 * Each has a connection of its own. WebKit closes those of a suspended application, as after a
 * visit to the camera, and an open one would keep the program from deleting the database.
 */
class Database {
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
function joinDatagrams(datagrams) {
  return { bytes: Buffer.concat(datagrams), sizes: datagrams.map(each => each.length) }
}

/** @type {(value: any) => Uint8Array[] | undefined} nothing if it is damaged */
function splitDatagrams(value) {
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

// --- base/items.js ---
// Reads and writes localStorage, which may be missing, forbidden or full.

/** @type {<T>(action: (storage: Storage) => T) => T | undefined} undefined if it fails */
function useStorage(action) {
  try {
    return action(globalThis.localStorage)
  } catch {
    return undefined
  }
}

/** @type {(key: string, text: string) => boolean} whether it has worked */
function writeItem(key, text) {
  const hasWorked = useStorage(storage => {
    storage.setItem(key, text)
    return true
  })
  return hasWorked ?? false
}

/** @param {string} key */
function removeItem(key) {
  useStorage(storage => storage.removeItem(key))
}

/** @type {(key: string) => string | undefined} */
function readItem(key) {
  return useStorage(storage => storage.getItem(key)) ?? undefined
}

/** @type {(key: string) => any} undefined if it is missing or damaged */
function parseItem(key) {
  return parseJson(readItem(key))
}

/** @type {(text: string | undefined) => any} undefined if it is damaged */
function parseJson(text) {
  try {
    return JSON.parse(text)
  } catch {
    return undefined
  }
}

/** @type {(prefix: string) => string[]} */
function listKeys(prefix) {
  const list = storage => Array.from({ length: storage.length }, (_, at) => storage.key(at))
  return (useStorage(list) ?? []).filter(key => key?.startsWith(prefix))
}

// --- base/saved.js ---
// What we add to the peer's saved state.

const SHORT_ID_DIGITS = 12

/** @type {(packet: Decoded) => string} */
function shortenId(packet) {
  return packet.packetId.toString('hex').slice(0, SHORT_ID_DIGITS)
}

/** @type {(packet: Decoded) => string} the short ID of the event's first packet */
function findEventId(packet) {
  const id = packet.index > 0 ? packet.previousId : packet.packetId
  return id.toString('hex').slice(0, SHORT_ID_DIGITS)
}

/** @type {(room: {subclusterId: Uint8Array}) => string} */
function shortenRoom({ subclusterId }) {
  return Buffer.from(subclusterId).toString('hex').slice(-SHORT_ID_DIGITS)
}

/**
 * The value goes into `config`, because the peer restores no further key of a state.
 * @type {(core: Core, key: string, read: () => unknown) => void}
 */
function addToSavedState(core, key, read) {
  Object.defineProperty(core.config, key, { enumerable: true, configurable: true, get: read })
}

// --- servers/discovery.js ---
// Repeats a NAT discovery that hangs, and reports a start that cannot succeed.

const DISCOVERY_TICKS = 4 // a NAT discovery normally takes one second
const OFFLINE_TICKS = 30 // after that long without a response, fewer pings spare the battery
const OFFLINE_PING_TICKS = 4
const UNREACHABLE_TICKS = 15
const PAUSED = 'paused'
const UNREACHABLE_CAUSES =
  'Check that the server runs, that its firewall admits both UDP ports, that this network has ' +
  'IPv4 and allows UDP, and that the server has not blocked this address. It keeps trying.'
const LATER_WINDOW_CAUSE =
  'On Linux, the Socket runtime gives UDP only to its first window, so call connect() there. ' +
  'On other systems, the cause is the server or the network.'

/** @type {(core: Core, entries: Entry[]) => void} */
function superviseDiscovery(core, entries) {
  let discoveryTicks = 0
  const check = async () => {
    skipEntries(entries, entry => isSilent(core, entry))
    discoveryTicks = isDiscovering(core) ? discoveryTicks + 1 : 0
    if (discoveryTicks <= DISCOVERY_TICKS) return
    await repeatDiscovery(core, entries)
    discoveryTicks = 1 // the new attempt has begun
  }
  runEachTick(core, [check])
}

/** @type {(core: Core, entries: Entry[]) => Wrapper} */
function correctDiscovery(core, entries) {
  // A relayed partner is out of reach, or has a server's endpoint. Two reflections from that
  // endpoint would hide a symmetric NAT.
  const canReflect = other => other.indexed || !(other.proxy || findAt(entries, other))
  return requestReflection => {
    // A peer that knows its NAT type drops the second step if it has just heard from anybody.
    if (core.reflectionStage && !core.reflectionId) core.lastUpdate = 0
    const { peers } = core
    core.peers = peers.filter(canReflect)
    const request = requestReflection() // it chooses before it first waits
    core.peers = peers
    return request
  }
}

/**
 * A router with two lines shows each entry another address. The peer would wait for a match.
 * @type {(core: Core, pong: Decoded) => void}
 */
function acceptReflection(core, { message }) {
  const isAwaited = message.isReflection && message.reflectionId === core.reflectionId
  if (isAwaited) core.address = message.address
}

/**
 * A NAT discovery hangs if the entry that it probes has died, and in 0.5.4 if a pong is lost.
 * @type {(core: Core, entries: Entry[]) => Promise<void>}
 */
async function repeatDiscovery(core, entries) {
  // Any ID stops the peer's own attempts, which multiply while no entry responds.
  core.reflectionId = PAUSED
  core.reflectionStage = 0
  core._clearTimeout(core.reflectionFirstReponderTimeout) // Socket spells it this way

  // 0.5.4 pings its entries only once, so it would miss a network that comes up late.
  let askedMs = Date.now()
  const isDead = entry => entry.lastUpdate < askedMs
  let ticks = 0
  do {
    askedMs = Math.min(askedMs, Date.now()) // the clock may be set back meanwhile
    if (ticks < OFFLINE_TICKS || ticks % OFFLINE_PING_TICKS === 0) {
      for (const entry of entries) entry.ping(core)
    }
    await waitOneTick(core)
    ticks += 1
    const hasSucceeded = core.reflectionId !== PAUSED
    if (hasSucceeded || core.closing) return
  } while (!canSpare(entries, isDead))
  skipEntries(entries, isDead)
  startDiscovery(core)
}

/**
 * Discovers the NAT of a new network. The program has been ready all along, so `#ready` does not
 * fire. A discovery that the peer has begun itself, as after a sleep, goes on unchanged.
 * @param {Core} core
 */
function discoverAgain(core) {
  if (isDiscovering(core)) return
  const { onReady } = core
  core.onReady = () => (core.onReady = onReady)
  startDiscovery(core)
}

/** @type {(core: Core) => boolean} */
function isDiscovering(core) {
  return Boolean(!core.natType || core.reflectionId || core.reflectionStage)
}

/** @param {Core} core */
function startDiscovery(core) {
  // The discovery needs one entry that it has never probed.
  for (const other of core.peers) other.probed = 0
  core.reflectionId = null
  core.lastUpdate = 0
  core.requestReflection()
}

/**
 * Returns a check that fires `#error` once if the peer never becomes ready.
 * @type {(core: Core, entries: Entry[]) => () => void}
 */
function reportFailedStart(core, entries) {
  let isDone = false
  let onlineTicks = 0
  return () => {
    isDone ||= Boolean(core.isReady)
    const isExplained = entries.some(entry => entry.verdict.refusal === 'quota')
    onlineTicks = isOnline() && !isExplained ? onlineTicks + 1 : 0
    if (isDone || onlineTicks <= UNREACHABLE_TICKS) return
    isDone = true
    const faults = new Set(entries.filter(entry => isSilent(core, entry)).map(describeSilence))
    const found = [...faults].join(', ') || 'NAT discovery does not finish'
    const isLaterWindow = globalThis.__args?.index > 0
    const causes = isLaterWindow
      ? `${LATER_WINDOW_CAUSE} ${UNREACHABLE_CAUSES}`
      : UNREACHABLE_CAUSES
    const text = `the program cannot start (unreachable): ${found}. ${causes}`
    reportError(core, text, { code: 'unreachable' })
  }
}

/** @type {(entry: Entry) => string} */
function describeSilence({ address, host, port, resolvedAddress }) {
  const tried = address ?? resolvedAddress
  if (!tried) return `${host} does not resolve`
  return host ? `${host} (${tried}:${port}) is silent` : `${tried}:${port} is silent`
}

// --- servers/entry.js ---
// What we know of each identity of the servers.

const DEFAULT_PORTS = [3511, 3512]
const UNRESTRICTED = 31 // the NAT type of a server
const CHALLENGE_BYTES = 6
const IPV4 = /^\d+\.\d+\.\d+\.\d+$/

/**
 * @param {unknown} nodes as for `connect()`
 * @returns {Entry[]}
 */
function readEntries(nodes) {
  const listPorts = address => DEFAULT_PORTS.map(port => ({ address, port }))
  const listed = [nodes].flat().flatMap(node => (typeof node === 'string' ? listPorts(node) : node))
  if (listed.length < DISCOVERY_ENTRIES) {
    throw new TypeError(
      "connect() needs a server's name, or two entries or more: pass all of `srpnode info --json`"
    )
  }
  const entries = listed.map(node => new Entry(node))
  const labels = new Set()
  for (const { address, host, port } of entries) {
    const label = `${address ?? host}:${port}`
    const isValid = /^[^\s:/]+$/.test(address ?? host ?? '') && Number.isInteger(port) && port > 0
    if (!isValid) warnOnce(`the entry ${label} needs a name or an IPv4 address, and a port number.`)
    else if (labels.has(label)) warnOnce(`the entry ${label} is listed twice, but counts once.`)
    labels.add(label)
  }
  return entries
}

/** @returns {string} */
function makeChallenge() {
  return randomBytes(CHALLENGE_BYTES).toString('hex')
}

/**
 * One identity of a server, as an item of `core.peers`. Only a pong that echoes our random
 * challenge changes its peer ID or its address. Private fields stay out of the saved state.
 */
class Entry {
  #shipped
  #address
  #formerAddress
  #resolvedAddress
  #challenge = makeChallenge()
  #verdict = new Verdict()

  /** @param {any} node */
  constructor(node) {
    const given = typeof node?.address === 'string' ? node.address : undefined
    const address = IPV4.test(given) ? given : undefined
    this.#shipped = { address, peerId: node?.peerId }
    this.#address = address

    // An entry without `clusters` causes a TypeError.
    Object.assign(this, { indexed: true }, node, { clusters: {} })
    this.skipUntilHeard()
    this.peerId = node?.peerId ?? ''
    this.port = node?.port
    /** @type {string | undefined} the server's name in the DNS */
    this.host = given && !address ? given : node?.host
    /** @type {string} undefined until a server has responded at the entry's name */
    this.address = address
    const natType = node?.natType || UNRESTRICTED
    const fixed = { port: this.port, natType, proxy: undefined, socket: undefined }
    for (const [key, value] of Object.entries(fixed)) {
      Object.defineProperty(this, key, { get: () => value, set() {} })
    }
    Object.defineProperty(this, 'address', { get: () => this.#address, set() {} })
    if (!this.peerId) this.#verdict.doubt()
  }

  get verdict() {
    return this.#verdict
  }

  /** @returns {string | undefined} */
  get shippedAddress() {
    return this.#shipped.address
  }

  /** @param {string | undefined} address what the resolver has last answered */
  set resolvedAddress(address) {
    this.#resolvedAddress = address
  }

  get resolvedAddress() {
    return this.#resolvedAddress
  }

  /** The other addresses at which the server may be. */
  get candidates() {
    const addresses = new Set([this.#shipped.address, this.#resolvedAddress])
    return [...addresses].filter(address => address && address !== this.#address)
  }

  /** @param {string} peerId */
  isAsShipped(peerId) {
    return peerId === this.#shipped.peerId && this.#address === this.#shipped.address
  }

  /** @param {Endpoint} endpoint */
  hasBeenAt({ address, port }) {
    return port === this.port && [this.#address, this.#formerAddress].includes(address)
  }

  /** @param {Decoded} pong */
  isEchoedIn(pong) {
    const echo = showsQuota(pong) ? String(pong.usr3) : pong.message.reflectionId
    return echo === this.#challenge
  }

  /**
   * A server that has not admitted us responds to a ping by asking for the token. One that has used
   * up its quota responds only to a ping with a `pingId`.
   * @param {Core} core
   * @param {string} [address]
   */
  ping(core, address = this.#address) {
    const message = { reflectionId: this.#challenge, pingId: this.#challenge }
    if (address) core.ping({ ...this, address }, false, { message })
  }

  /**
   * The peer neither probes such an entry nor sends it joins and events, and we count it as silent.
   * That suits an entry that has never responded, seems dead, or has used up its quota.
   */
  skipUntilHeard() {
    this.lastUpdate = 0
  }

  /** @param {string} address */
  moveTo(address) {
    this.#formerAddress = this.#address
    this.#address = address
    this.lastUpdate = Date.now()
    this.#verdict.reset()
  }

  /** @param {Decoded} pong */
  readPong(pong) {
    const isEchoed = this.isEchoedIn(pong)
    // A server that is installed again has new IDs. The peer would not use it as a relay.
    if (isEchoed) this.peerId = pong.message.responderPeerId
    if (pong.message.responderPeerId !== this.peerId) this.#verdict.doubt()
    this.#verdict.readPong(pong, isEchoed)
    if (isEchoed && showsQuota(pong)) this.skipUntilHeard() // it responds to nothing else
  }
}

// --- servers/line.js ---
// Judges whether our line loses so many datagrams that a server's two copies of an event may fail.
//
// Each loss adds to a score, and each datagram that arrives takes one point off. So the score rises
// if more than one in LOSS_POINTS is lost. A new line counts as lossy until it has shown otherwise.

const LOSS_POINTS = 16
const FIRST_POINTS = 24
const POINTS_MAX = 64

class Line {
  #points = FIRST_POINTS

  /** A single loss does not make a good line lossy. */
  get isLossy() {
    return this.#points > LOSS_POINTS
  }

  /** @param {boolean} hasArrived of a datagram that we have expected from a server */
  note(hasArrived) {
    const points = this.#points + (hasArrived ? -1 : LOSS_POINTS)
    this.#points = Math.min(Math.max(points, 0), POINTS_MAX)
  }
}

// --- servers/names.js ---
// Follows the servers that have a name to their current addresses.

const SHIPPED_WAIT_MS = 3000 // a shipped address has this long to respond before a lookup
const SEARCH_MAX_MS = 15_000
const SPARE_SEARCH_MAX_MS = 60_000 // while any entry serves us
const BLOCKED_ANSWER = '0.0.0.0' // of a filtering resolver

/**
 * An answer of the resolver is only a candidate. An entry moves when its server responds there.
 * @type {(core: Core, entries: Entry[], pong: Decoded, from: Endpoint) => void}
 */
function moveEntry(core, entries, pong, { address, port }) {
  const isCandidate = each => each.port === port && each.candidates.includes(address)
  const entry = entries.find(each => isCandidate(each) && each.isEchoedIn(pong))
  if (!entry) return
  // A false host still knows our challenge, so it could otherwise reclaim the entry at any time.
  if (address !== entry.shippedAddress && !needsLookup(core, entry)) return
  // The peer credits a datagram to the first item with its source, which must not be a member.
  if (!entry.address) core.peers.unshift(entry)
  entry.moveTo(address)
}

/**
 * Each name has a loop of its own, because a lookup can take many seconds.
 * @type {(core: Core, entries: Entry[]) => void}
 */
function followNames(core, entries) {
  for (const name of new Set(entries.map(entry => entry.host).filter(Boolean))) {
    runEachTick(core, [searchName(core, entries, name)])
  }
}

/**
 * Returns a check that looks for the server with growing pauses, while its entries are lost or
 * have left their shipped address.
 * @type {(core: Core, entries: Entry[], name: string) => () => Promise<void>}
 */
function searchName(core, entries, name) {
  const named = entries.filter(entry => entry.host === name)
  const firstPauseMs = named.every(entry => entry.shippedAddress) ? SHIPPED_WAIT_MS : 0
  const isAway = entry => entry.shippedAddress && entry.address !== entry.shippedAddress
  let pauseMs = firstPauseMs
  let sinceMs = steadyMs()

  return async () => {
    const sought = named.filter(entry => needsLookup(core, entry) || isAway(entry))
    if (sought.length === 0 || !isOnline()) {
      pauseMs = firstPauseMs
      sinceMs = steadyMs()
      return
    }
    pauseMs = Math.min(pauseMs, findLive(core, entries) ? SPARE_SEARCH_MAX_MS : SEARCH_MAX_MS)
    if (steadyMs() < sinceMs + pauseMs) return
    if (sought.some(entry => needsLookup(core, entry))) await resolveName(name, named)
    for (const entry of sought) {
      for (const address of entry.candidates) entry.ping(core, address)
    }
    pauseMs = Math.max(2 * pauseMs, TICK_MS)
    sinceMs = steadyMs()
  }
}

/**
 * A refusal at an address from the resolver may be the result of a false answer.
 * @type {(core: Core, entry: Entry) => boolean}
 */
function needsLookup(core, entry) {
  return entry.address === entry.shippedAddress ? isSilent(core, entry) : isLost(core, entry)
}

/**
 * The runtime reports all failures alike. The last answer stays a candidate after one.
 * @type {(name: string, named: Entry[]) => Promise<void>}
 */
async function resolveName(name, named) {
  const answer = await lookup(name, { family: 4 }).catch(() => null)
  if (!answer || answer.address === BLOCKED_ANSWER) return
  for (const entry of named) entry.resolvedAddress = answer.address
}

// --- servers/outages.js ---
// Notices an outage, so that the program joins its rooms again as soon as a server responds.

/**
 * Returns a check that puts the verdicts in doubt. The joins that follow also fetch missed events.
 * @type {(core: Core, entries: Entry[]) => () => void}
 */
function noticeOutages(core, entries) {
  let wasOnline = isOnline()
  let wereSilent = false
  return () => {
    const hasReturned = isOnline() && !wasOnline
    const areSilent = Boolean(core.natType) && entries.every(entry => isSilent(core, entry))
    if (hasReturned || (areSilent && !wereSilent)) for (const each of entries) each.verdict.doubt()
    // The peer does this after a long silence, but not once our pings have been answered.
    if (hasReturned) core.requestReflection()
    wasOnline = isOnline()
    wereSilent = areSilent
  }
}

// --- servers/polls.js ---
// Encodes the polls of a room's members, and decodes the rosters. core/meeting/roster.pxd has the
// format.

const POLL_TOKEN_BYTES = 4
const ROOMS_PER_POLL = 31
const IDS_PER_LOOKUP = 10
const POLL_LABEL = 20 // in `usr1`
const ROSTERS_LABEL = 21
const SHORT_PEER_ID_BYTES = 3
const RECORD_BYTES = 6
const TOO_LARGE = 254 // in place of the number of members
const NO_MEMBER = 255
const HARD_NAT = 0x80

/** @type {(peerId: string) => string} how a roster names the peer */
function shortenPeerId(peerId) {
  return peerId.slice(0, 2 * SHORT_PEER_ID_BYTES).toLowerCase()
}

/** @type {(rooms: RoomIds[], token: string, cookie: number) => Promise<Uint8Array>} of one cluster */
function encodePoll(rooms, token, cookie) {
  const head = Buffer.from(token + cookie.toString(16).padStart(8, '0'), 'hex')
  const message = Buffer.concat([head, ...rooms.map(each => Buffer.from(each.subclusterId))])
  const label = [POLL_LABEL] // an unset packet ID would become a hash of 32 bytes
  const { clusterId } = rooms[0]
  return Packet.encode(new Packet({ type: SYNC, clusterId, packetId: label, usr1: label, message }))
}

/** @type {(join: Decoded, shortIds: string[]) => Promise<Uint8Array>} for these members only */
function encodeLookup(join, shortIds) {
  const digits = shortIds.join('').padEnd(2 * SHORT_PEER_ID_BYTES * IDS_PER_LOOKUP, shortIds[0])
  return Packet.encode({ ...join, hops: 1, usr4: Buffer.from(digits, 'hex') })
}

/** @type {(sync: Decoded) => boolean} */
function isRosters({ usr1 }) {
  return usr1.length === 1 && usr1[0] === ROSTERS_LABEL
}

/** @type {(sync: Decoded) => {token: string, rosters: Map<number, Roster>}} by position in the poll */
function decodeRosters({ message }) {
  const readShortId = at => message.toString('hex', at, at + SHORT_PEER_ID_BYTES)
  const links = new Set()
  const rosters = new Map()
  let at = POLL_TOKEN_BYTES + 1
  for (let left = message[POLL_TOKEN_BYTES]; left > 0; left--, at += SHORT_PEER_ID_BYTES) {
    links.add(readShortId(at))
  }
  while (at + RECORD_BYTES <= message.length) {
    const count = message[at + 1]
    const members = new Map()
    const digest = message.toString('hex', at + 2, at + RECORD_BYTES)
    const [isJoined, isWhole] = [count !== NO_MEMBER, count < TOO_LARGE]
    rosters.set(message[at], { isJoined, isWhole, digest, members, links })
    at += RECORD_BYTES
    for (let left = isWhole ? count : 0; left > 0; left--, at += SHORT_PEER_ID_BYTES + 1) {
      const state = message[at + SHORT_PEER_ID_BYTES]
      members.set(readShortId(at), { silentS: state & ~HARD_NAT, isHard: state >= HARD_NAT })
    }
  }
  return { token: message.toString('hex', 0, POLL_TOKEN_BYTES), rosters }
}

// --- servers/relays.js ---
// Knows which servers can relay to each member. Each identity of a server relays only to its own
// peers, and a member's program may name other servers than ours.
//
// We remember LINKED_SERVERS identities that our program does not name. A forgotten one returns
// when a member's join names it.

const LINKED_SERVERS = 16
const SIGN_HEARTBEATS = 2 // a server takes only every second join

class Relays {
  #core
  #entries
  #linked = new Map() // by endpoint: the servers that are no entries, but whose joins one passes on
  #signs = new Map() // by peer ID: when each server last named it, or relayed its message

  /**
   * @param {Core} core
   * @param {Entry[]} entries
   */
  constructor(core, entries) {
    this.#core = core
    this.#entries = entries
  }

  /** @type {(packet: Decoded, from: Endpoint) => void} */
  read(packet, from) {
    const entry = findAt(this.#entries, from)
    const linked = this.findLinked(from)
    if (linked) linked.lastUpdate = Date.now()
    if (entry && packet.type === JOIN) {
      this.#addLinked(packet.message ?? {})
      this.#admitSecondCopy(packet)
    }
    const server = entry ?? linked
    if (server && packet.type === INTRO) this.addSign(packet.message?.requesterPeerId, server)
    if (server && packet.type === STREAM) this.addSign(packet.usr4.toString('hex'), server)
  }

  /**
   * A member without a NAT also names itself as a rendezvous peer, but is no server.
   * @type {(at: Endpoint) => Partner | undefined}
   */
  findLinked(at) {
    const server = this.#linked.get(endpointOf(at))
    const listed = server && this.#core.getPeer(server.peerId)
    return listed && isMemberOfRoom(listed) ? undefined : server
  }

  /**
   * Returns the given relay, unless only another server is known to reach the member.
   * @type {(peerId: string, relay: Partner) => Partner}
   */
  choose(peerId, relay) {
    const known = [...this.#readSigns(peerId).keys()].filter(each => !isLost(this.#core, each))
    return known.includes(relay) ? relay : (known[0] ?? relay)
  }

  /** @returns {Partner[]} */
  listLinked() {
    return [...this.#linked.values()].filter(each => this.findLinked(each))
  }

  /** After a move, only the servers that we hear from again know our endpoint. */
  forgetSigns() {
    this.#signs.clear()
  }

  /** @param {string} peerId it has restarted, so the servers of its earlier signs may not know it */
  keepNewestSign(peerId) {
    const newestFirst = [...this.#readSigns(peerId)].sort(([, one], [, other]) => other - one)
    if (newestFirst.length > 1) this.#signs.set(peerId, new Map(newestFirst.slice(0, 1)))
  }

  /** @param {any} message from a relayed join; it names the joiner's server as the rendezvous */
  #addLinked({ rendezvousAddress: address, rendezvousPort: port, rendezvousPeerId: peerId }) {
    const isValid = typeof address === 'string' && Number.isInteger(port)
    if (!isValid || findAt(this.#entries, { address, port })) return
    const key = endpointOf({ address, port })
    const server = this.#linked.get(key) ?? { address, port, clusters: {}, lastUpdate: 0 }
    server.peerId = peerId
    setNewest(this.#linked, key, server, LINKED_SERVERS)
  }

  /**
   * The peer responds only to the first copy of a join, and a member's copy is faster than that of
   * the servers. The joiner's server must still get our response, or no server can relay to it.
   * @param {Decoded} join one that an entry has passed on
   */
  #admitSecondCopy({ packetId, message }) {
    const {
      requesterPeerId: peerId,
      rendezvousAddress: address,
      rendezvousPort: port
    } = message ?? {}
    const { gate } = this.#core
    const mayNeedRelay = this.#core.getPeer(peerId)?.proxy || gate.has(`CONN${peerId}`)
    if (!mayNeedRelay || this.#readSigns(peerId).size > 0) return
    if (this.findLinked({ address, port })) gate.delete(packetId.toString('hex'))
  }

  /** @type {(peerId: string, server: Partner) => void} */
  addSign(peerId, server) {
    const signs = this.#readSigns(peerId).set(server, steadyMs())
    setNewest(this.#signs, peerId, signs, REMEMBERED_MEMBERS)
  }

  /** @type {(peerId: string) => Map<Partner, number>} only the recent ones */
  #readSigns(peerId) {
    const sinceMs = steadyMs() - SIGN_HEARTBEATS * this.#core.config.keepalive
    return new Map([...(this.#signs.get(peerId) ?? [])].filter(([, atMs]) => atMs >= sinceMs))
  }
}

// --- servers/rosters.js ---
// Asks each entry who is in our rooms. One poll covers many rooms, and renews our memberships.

const POLL_TIMEOUT_MS = 750

class Rosters {
  line = new Line()
  #core
  #entries
  /** @type {Map<Entry, number>} */
  #cookies = new Map()
  /** @type {Map<Entry, Map<string, Roster>>} by room */
  #rosters = new Map()
  /** @type {Map<string, (rosters: Map<number, Roster>) => void>} by the token of an open poll */
  #readers = new Map()

  /**
   * @param {Core} core
   * @param {Entry[]} entries
   */
  constructor(core, entries) {
    this.#core = core
    this.#entries = entries
  }

  /** @type {(entry: Entry, pong: Decoded) => void} */
  readPong(entry, pong) {
    if (pong.message.rejected === undefined) this.#cookies.set(entry, pong.clock)
  }

  /** @returns {Entry[]} */
  listPolled() {
    const takesPolls = entry => entry.verdict.features & TAKES_POLLS && this.#cookies.has(entry)
    return this.#entries.filter(entry => takesPolls(entry) && !isLost(this.#core, entry))
  }

  /** @type {(entry: Entry, room: RoomIds) => Roster | undefined} from the last poll */
  find(entry, room) {
    return this.#rosters.get(entry)?.get(keyOfRoom(room))
  }

  /**
   * A poll shows that an entry responds, so the identities of a server take turns to get the ping.
   * Each pong still shows our endpoint, and brings a cookie that outlasts two heartbeats.
   * @type {Wrapper}
   */
  skipSparePings = async (ping, to, withRetry, fields, socket) => {
    const isSpare = isHeartbeat(fields) && to === this.#findResting(to?.address)
    if (!isSpare || !to) return ping(to, withRetry, fields, socket)
  }

  /** @type {(address: string) => Entry | undefined} the identity with the newest pong */
  #findResting(address) {
    const siblings = this.#entries.filter(each => each.address === address)
    const isSound = each => this.#rosters.get(each)?.size > 0 && each.verdict.isAdmitted
    if (siblings.length < 2 || !siblings.every(isSound) || this.line.isLossy) return undefined
    const [newest] = siblings.sort((a, b) => b.verdict.lastPongMs - a.verdict.lastPongMs)
    const ageMs = steadyMs() - newest.verdict.lastPongMs
    return ageMs < this.#core.config.keepalive + POLL_TIMEOUT_MS ? newest : undefined
  }

  forget() {
    this.#rosters.clear()
  }

  /** Resolves when each entry has responded, or has failed twice. It then has no rosters. */
  async refresh() {
    const polled = isOnline() && this.#core.natType ? this.listPolled() : []
    for (const entry of this.#entries) if (!polled.includes(entry)) this.#rosters.delete(entry)
    await Promise.all(polled.map(entry => this.#refreshAt(entry)))
  }

  /** @param {Entry} entry */
  async #refreshAt(entry) {
    const rosters = new Map()
    const polls = listPolls(this.#core)
    const pollTwice = async rooms => {
      const isAnswered = await this.#poll(entry, rooms, rosters)
      this.line.note(isAnswered)
      if (isAnswered || this.#core.closing) return
      // It may have restarted, or we may have moved.
      if (rooms === polls[0]) this.#core.ping(entry, false, { message: {} })
      await this.#poll(entry, rooms, rosters)
    }
    await Promise.all(polls.map(pollTwice))
    this.#rosters.set(entry, rosters)
  }

  /**
   * Adds the response to `found`, and resolves with whether it covers all the rooms.
   * @type {(entry: Entry, rooms: RoomIds[], found: Map<string, Roster>) => Promise<boolean>}
   */
  async #poll(entry, rooms, found) {
    const token = randomBytes(POLL_TOKEN_BYTES).toString('hex')
    const keys = rooms.map(keyOfRoom)
    const data = await encodePoll(rooms, token, this.#cookies.get(entry))
    let timer
    const isAnswered = await new Promise(resolve => {
      timer = this.#core._setTimeout(() => resolve(false), POLL_TIMEOUT_MS)
      this.#readers.set(token, rosters => {
        for (const [position, roster] of rosters) found.set(keys[position], roster)
        if (keys.every(key => found.has(key))) resolve(true)
      })
      this.#core.send(data, entry.port, entry.address)
    })
    this.#core._clearTimeout(timer)
    this.#readers.delete(token)
    return isAnswered
  }

  /** @type {Wrapper} */
  takeRosters = async (onSync, packet, port, address) => {
    if (!isRosters(packet)) return onSync(packet, port, address)
    if (!findAt(this.#entries, { address, port })) return
    const { token, rosters } = decodeRosters(packet)
    // It replaces a pong, without which the peer would discover its NAT anew.
    if (this.#readers.has(token)) this.#core.lastUpdate = Date.now()
    this.#readers.get(token)?.(rosters)
  }
}

/** @type {(room: RoomIds) => string} */
function keyOfRoom({ clusterId, subclusterId }) {
  return [clusterId, subclusterId].map(id => Buffer.from(id).toString('base64')).join(' ')
}

/** @type {(core: Core) => RoomIds[][]} the rooms of each poll */
function listPolls({ clusters }) {
  const decode = id => Buffer.from(id, 'base64')
  return Object.entries(clusters).flatMap(([cluster, rooms]) => {
    const toIds = room => ({ clusterId: decode(cluster), subclusterId: decode(room) })
    return splitInto(Object.keys(rooms).map(toIds), ROOMS_PER_POLL)
  })
}

// --- servers/servers.js ---
// Finds the entries that respond.

const DISCOVERY_ENTRIES = 2
const GRACE_MS = 10_000 // how long the reply to a heartbeat may be overdue
const PROBE_TICKS = 3
const NO_CLUSTER = 'AA==' // what a server's connection ping names

/** @type {(core: Core, other: Partner) => boolean} */
function isSilent(core, other) {
  return Date.now() - other.lastUpdate > core.config.keepalive + GRACE_MS
}

/** @type {(core: Core, other: Partner) => boolean} */
function isLost(core, other) {
  return isSilent(core, other) || Boolean(other.verdict?.refusesAll)
}

/**
 * rc.8 also fires `#join`, which replaces `write`, without noting the member's cluster.
 * @type {(other: Partner) => boolean}
 */
function isMemberOfRoom(other) {
  return Object.hasOwn(other, 'write') || Object.keys(other.clusters).some(id => id !== NO_CLUSTER)
}

/**
 * After the clock is set back, a time in the future would hide a silence.
 * @param {Core} core
 */
function correctFutureTimes(core) {
  for (const each of [core, ...core.peers]) each.lastUpdate = Math.min(each.lastUpdate, Date.now())
}

/**
 * All members prefer the same entry, so that it knows both ends of a relayed pair.
 * @type {(core: Core, entries: Entry[]) => Entry | undefined}
 */
function findLive(core, entries) {
  return entries.find(entry => !isLost(core, entry))
}

/**
 * Returns a function that finds out within PROBE_TICKS whether an entry has died. If no other
 * server responds either, the fault is probably ours, and nothing changes.
 * @type {(core: Core, entries: Entry[]) => (entry: Entry) => Promise<void>}
 */
function makeProbe(core, entries) {
  const probed = new Set()
  return async entry => {
    const isElsewhere = other => other.address !== entry.address && !isLost(core, other)
    if (probed.has(entry) || !isOnline() || !entries.some(isElsewhere)) return
    probed.add(entry)
    const askedMs = Date.now()
    const isDead = other => other.lastUpdate < askedMs
    for (let tick = 0; tick < PROBE_TICKS && isDead(entry); tick++) {
      for (const other of tick === 0 ? [entry] : entries) other.ping(core)
      await waitOneTick(core)
    }
    if (isDead(entry)) skipEntries(entries, isDead)
    probed.delete(entry)
  }
}

/**
 * The peer sends joins and events to a dead entry for two minutes, and probes it for ever.
 * @type {(entries: Entry[], isDead: (entry: Entry) => boolean) => void}
 */
function skipEntries(entries, isDead) {
  if (!canSpare(entries, isDead)) return
  for (const entry of entries.filter(isDead)) entry.skipUntilHeard()
}

/** @type {(entries: Entry[], isDead: (entry: Entry) => boolean) => boolean} */
function canSpare(entries, isDead) {
  return entries.filter(entry => !isDead(entry)).length >= DISCOVERY_ENTRIES
}

/**
 * The peer credits a connection to whoever has its peer ID. So an entry would seem alive while its
 * server pings us from a new address, and we would never look that address up.
 * @type {(core: Core, entries: Entry[]) => Wrapper}
 */
function creditEntriesByAddress(core, entries) {
  return async (accept, ...values) => {
    const [, peerId, port, address] = values
    const named = core.getPeer(peerId)
    const isElsewhere = entries.includes(named) && !findAt([named], { address, port })
    if (!isElsewhere) await accept(...values)
  }
}

// --- servers/verdict.js ---
// Whether one entry admits the program.

const REFUSALS = 5 // in a row, because the first pongs after a start say "not admitted" too
const DENIED = 'denied' // a refusal of the token, for any reason
const QUOTA_CODE = 8
const DENIAL_CODES = {
  3: 'token_invalid',
  4: 'token_expired',
  5: 'token_revoked',
  6: 'subject_full',
  7: 'node_full'
}
// The packet ID of a server's pong has the label, its traits, and a mark with these bits.
const LABEL = 'srp1'
const FEATURES_AT = 18
const LABEL_AT = 20
const TRAITS_AT = 24
const MARK_AT = 25
const MARK_CHECKS_TOKENS = 0x01
const MARK_ADMITTED = 0x02
const MARK_CLUSTER_REFUSED = 0x20
const MARK_APPLICATION_FULL = 0x40
const MARK_FEATURES = 0x80 // without it, random bytes are in their place
const TAKES_LISTS = 1 // a feature; core/access/verdicts.pxd has all
const TAKES_POLLS = 4
const AWAITS_COMMITS = 8

/**
 * The states are admitted, in doubt and refused.
 *
 * Anybody can forge a pong, so one without our challenge can only put the verdict in doubt. The
 * entry then gets the challenge once a tick. One echo without a refusal admits us, and REFUSALS
 * echoes with the same refusal refuse us. One echo is enough for the quota, which is told seldom.
 */
class Verdict {
  /** A server forgets the rooms of a peer that it has not admitted. */
  needsJoin = false
  isInDoubt = false
  doubtedMs = 0
  lastPongMs = 0
  /** @type {number | undefined} the server's bits, such as TAKES_LISTS, from its first pong on */
  features
  #shown // the refusal in the last echo
  #refusals = 0
  #countedMs = 0
  #denialCode

  get isAdmitted() {
    return !this.#shown && !this.isInDoubt
  }

  get isDenied() {
    return this.#believed === DENIED
  }

  /** @returns {string | undefined} its code, or a general one if the server has told none */
  get refusal() {
    return this.isDenied ? (this.#denialCode ?? DENIED) : this.#believed
  }

  /** The refusal `cluster` may concern only one of several rooms. */
  get refusesAll() {
    return Boolean(this.#believed) && this.#believed !== 'cluster'
  }

  get #believed() {
    return this.#refusals >= REFUSALS ? this.#shown : undefined
  }

  doubt() {
    this.isInDoubt = true
    this.doubtedMs = steadyMs()
  }

  /** Earlier refusals say nothing about a new token or a new address. */
  reset() {
    this.#refusals = 0
    this.doubt()
  }

  /** @type {(pong: Decoded, isEchoed: boolean) => void} */
  readPong(pong, isEchoed) {
    this.lastPongMs = steadyMs()
    const shown = readRefusal(pong)
    const isNews = shown !== this.#believed
    if (pong.message.rejected === undefined) this.features = readFeatures(pong)
    else this.#denialCode = DENIAL_CODES[pong.usr1[0]]
    if (!isEchoed) {
      if (isNews) this.doubt()
      return
    }
    // A forged join can cause the mark of a refused join. A real join then clears it.
    if ((isNews || this.isInDoubt) && shown !== DENIED) this.needsJoin = true
    if (shown !== this.#shown) this.#refusals = 0
    this.#countEcho()
    if (shown === 'quota') this.#refusals = REFUSALS
    this.#shown = shown
    this.isInDoubt = Boolean(shown) && !this.#believed
  }

  /** After a pause, the line delivers many echoes at once, before we can answer with our proof. */
  #countEcho() {
    if (this.#refusals > 0 && steadyMs() - this.#countedMs < TICK_MS / 10) return
    this.#refusals += 1
    this.#countedMs = steadyMs()
  }
}

/** @type {(pong: Decoded) => boolean} */
function showsQuota(pong) {
  return pong.message.rejected === true && pong.usr1[0] === QUOTA_CODE
}

/** @type {(pong: Decoded) => {traits: number, mark: number}} */
function readTrailer({ packetId }) {
  const hasLabel = packetId.toString('latin1', LABEL_AT, LABEL_AT + LABEL.length) === LABEL
  return hasLabel
    ? { traits: packetId[TRAITS_AT], mark: packetId[MARK_AT] }
    : { traits: 0, mark: 0 }
}

/** @type {(pong: Decoded) => number} */
function readFeatures(pong) {
  const [high, low] = pong.packetId.subarray(FEATURES_AT)
  return readTrailer(pong).mark & MARK_FEATURES ? (high << 8) | low : 0
}

/** @type {(pong: Decoded) => string | undefined} */
function readRefusal(pong) {
  if (showsQuota(pong)) return 'quota'
  const { mark } = readTrailer(pong)
  if (mark & MARK_CHECKS_TOKENS && !(mark & MARK_ADMITTED)) return DENIED
  if (mark & MARK_CLUSTER_REFUSED) return 'cluster'
  if (mark & MARK_APPLICATION_FULL) return 'application_full'
}

// --- messages/announcements.js ---
// Lets a reader trust the name, size and `meta` of a bulky event, without the rest of it.
//
// The event's own signature covers the whole payload, and the key stream of its `meta` depends on
// the payload's start. So the announcement is the head and fragment 1, with a second signature, in
// fields that other readers ignore:
//
//   head        `usr4` has the hash of the sealed payload.
//   fragment 1  `sig` covers the name, all that the head says, and the payload's start.
//   the others  `usr4` asks the servers to send them only on request (core/cache/pulls.pxd).
//
// An event's `id` is the ID of its first packet and that hash. So a download needs nothing else,
// and cannot bring other bytes.

const ANNOUNCEMENT = 0x85 // as the type in a statement
const ON_DEMAND = 1
const HASH_BYTES = 32
const EVENT_ID = /^(?<head>[0-9a-f]{2,64})[0-9a-f]{64}$/

/** @type {(head: Decoded, first: Decoded) => Uint8Array} what the second signature covers */
function describeStart({ packetId, usr4, sig, message }, first) {
  const { size, indexes, ts, meta } = message
  const fields = [packetId, usr4, sig].map(each => Buffer.from(each).toString('hex'))
  const text = JSON.stringify([...fields, size, indexes, meta.ts || ts, meta.srp])
  return Buffer.concat([Buffer.from(text), Buffer.from(first.message)])
}

/** @type {(core: Core, signing: Signing) => Wrapper} it gets the payload in its final form */
function announceBulkyEvents(core, { privateKey, sendsClear }) {
  return async (split, kind, sealed, fields) => {
    const packets = await split(kind, sealed, fields)
    const [head, first, ...rest] = packets
    if (kind.type !== PUBLISH || !isBulkyHead(head) || sendsClear || !fields.sig) return packets
    head.usr4 = Buffer.from(await sha256(sealed), 'hex')
    const roomKey = findRoomKey(core, fields)
    const statement = makeStatement(roomKey, ANNOUNCEMENT, fields, describeStart(head, first))
    first.sig = Buffer.from(sodium.crypto_sign_detached(statement, privateKey))
    for (const each of rest) each.usr4 = Buffer.from([ON_DEMAND])
    return packets
  }
}

/**
 * Returns the packet that the handlers get, if the sender has signed this start of an event.
 * @type {(core: Core, packets: Decoded[]) => Decoded | undefined}
 */
function readAnnouncement(core, [head, first]) {
  const { size, indexes } = head.message
  const isPlausible = head.usr4.length === HASH_BYTES && indexes === Math.ceil(size / PAYLOAD_BYTES)
  if (!isPlausible || !(first?.message instanceof Uint8Array)) return undefined
  const roomKey = findRoomKey(core, head)
  const message = describeStart(head, first)
  if (!isSigned(roomKey, { ...head, type: ANNOUNCEMENT, sig: first.sig, message })) return undefined
  return Object.assign(Packet.from({ ...head }), {
    verified: true,
    meta: readSignedMeta(roomKey, first.message, head.message),
    size: size - SEALING_BYTES,
    id: makeEventId(head, head.usr4.toString('hex'))
  })
}

/** @type {(first: Decoded, hash: string) => string} for the hash of the sealed payload */
function makeEventId({ packetId }, hash) {
  return packetId.toString('hex') + hash
}

/** @type {(id: unknown) => string | undefined} the ID of the first packet, if it is an event's */
function readHeadId(id) {
  return typeof id === 'string' ? EVENT_ID.exec(id)?.groups.head : undefined
}

// --- messages/assembly.js ---
// Collects the fragments of large messages until each message is whole.
//
// A large message is a head, which tells the number of fragments, and the fragments, which name
// their head. They arrive in any order. Each costs constant time here, and these rules hold:
//
// * A message leaves when it is whole, so each one here lacks a packet.
// * At most UNFINISHED_PACKETS wait. Beyond that, the message that has been idle longest is lost.
// * Anybody who knows the room's ID can send a packet. So one with a higher `srpTrust` takes the
//   place of another, and only the ID of a fragment with some trust counts as known.
// * A message that stays idle for the whole lifetime expires.

const UNFINISHED_PACKETS = 50_000 // six messages of the largest size
const PAYLOAD_BYTES = 1024 // of a fragment
const SEALING_BYTES = 160 // so much longer than its content is a sealed payload
// An event with more fragments is bulky. It gives way to all others, and only its start comes
// unasked.
const BULKY_FRAGMENTS = 64

class Assembly {
  /** @type {Map<string, Unfinished>} by room and head, the longest idle first */
  #messages = new Map()
  /** @type {Set<string>} the short IDs of the fragments with some trust */
  #ids = new Set()
  #packets = 0
  #lifetimeMs
  #onLoss

  /**
   * @param {number} lifetimeMs
   * @param {(message: Unfinished) => void} [onLoss] is called if a message has to give way
   */
  constructor(lifetimeMs, onLoss) {
    this.#lifetimeMs = lifetimeMs
    this.#onLoss = onLoss
  }

  /** @param {string} id a short one */
  has(id) {
    return this.#ids.has(id)
  }

  /** @type {(name: string) => Map<number, Decoded> | undefined} by index */
  findParts(name) {
    return this.#messages.get(name)?.parts
  }

  /** @type {(packet: Decoded, index: number) => Decoded | undefined} one of the same message */
  findPart(packet, index) {
    return this.findParts(nameMessage(packet))?.get(index)
  }

  /**
   * Returns false for a packet that no message can use, such as a second one with the same index.
   * @param {Decoded} packet a head or a fragment
   */
  fits(packet) {
    const rival = this.findPart(packet, packet.index)
    if (rival && (rival.srpTrust ?? 0) >= (packet.srpTrust ?? 0)) return false
    return packet.index === 0 ? isValidHead(packet.message) : packet.index < UNFINISHED_PACKETS
  }

  /**
   * @param {Decoded} packet one that fits
   * @returns {Decoded[] | undefined} the head and the fragments in order, if they are now all there
   */
  add(packet) {
    const name = nameMessage(packet)
    const message = this.#messages.get(name) ?? makeUnfinished(name, packet)
    if (message.parts.has(packet.index)) this.#uncount(message.parts.get(packet.index))
    message.parts.set(packet.index, packet)
    message.grownMs = packet.timestamp
    while (message.parts.has(message.run)) message.run += 1
    this.#packets += 1
    if (packet.srpTrust && packet.index > 0) this.#ids.add(shortenId(packet))
    this.#messages.delete(name)
    this.#messages.set(name, message)

    const length = message.parts.get(0)?.message.indexes + 1
    if (message.run >= length) {
      this.#remove(message)
      return Array.from({ length }, (_, index) => message.parts.get(index))
    }
    if (this.#packets > UNFINISHED_PACKETS) this.#loseIdlest()
    return undefined
  }

  #loseIdlest() {
    const [idlest] = this.#messages.values()
    this.#remove(idlest)
    this.#onLoss?.(idlest)
  }

  /** Runs once a tick. */
  expire() {
    for (const message of this.#messages.values()) {
      if (Date.now() - message.grownMs <= this.#lifetimeMs) return
      this.#remove(message)
    }
  }

  /** @param {Unfinished} message */
  #remove({ name, parts }) {
    this.#messages.delete(name)
    for (const packet of parts.values()) this.#uncount(packet)
  }

  /** @param {Decoded} packet */
  #uncount(packet) {
    this.#packets -= 1
    if (packet.srpTrust) this.#ids.delete(shortenId(packet))
  }
}

/** @type {(packet: Decoded) => string} the whole ID of the head of its message */
function nameHead({ index, packetId, previousId }) {
  return (index > 0 ? previousId : packetId).toString('hex')
}

/** @type {(packet: Decoded) => string} */
function nameMessage(packet) {
  return nameEvent(packet, nameHead(packet))
}

/** @type {(room: {subclusterId: Uint8Array}, head: string) => string} as nameMessage() */
function nameEvent(room, head) {
  return `${shortenRoom(room)} ${head}`
}

/** @param {Decoded} packet */
function isBulkyHead({ index, message }) {
  return index === 0 && message.indexes > BULKY_FRAGMENTS
}

/** @type {(name: string, packet: Decoded) => Unfinished} */
function makeUnfinished(name, { subclusterId }) {
  return { name, subclusterId, parts: new Map(), run: 0 }
}

/** @type {(content: any) => boolean} anybody who knows the room's ID can send a head */
function isValidHead(content) {
  const { indexes, size, meta } = content ?? {}
  const isCount = (value, most) => Number.isInteger(value) && value > 0 && value <= most
  const hasSize = isCount(indexes, UNFINISHED_PACKETS - 1) && isCount(size, indexes * PAYLOAD_BYTES)
  return hasSize && meta instanceof Object
}

/**
 * Returns the packet that the handlers get. It has the head's fields, and the last `nextId`.
 * @type {(core: Core, packets: Decoded[]) => Promise<Decoded>}
 */
function composeMessage(core, [head, ...fragments]) {
  // compose() changes the head's `meta`, which mcast() may still be encoding.
  const packets = [{ ...head, message: structuredClone(head.message) }, ...fragments]
  const parts = new Map(packets.map(each => [each.packetId.toString('hex'), each]))
  const { index, previousId, nextId } = fragments.at(-1)
  return core.cache.compose({ ...head, index, previousId, nextId }, parts)
}

// --- messages/commitments.js ---
// Lets a sealed payload commit to its `meta`, so that the payload's signature covers that too.
//
// A sealed box begins with a public key that its sender has drawn. We derive that key from the
// room's key, the box's content and the `meta` instead. The result is an ordinary sealed box, which
// any peer opens. X25519 ignores the highest bit of a key, so that bit says that the box commits.

const BOX_KEY_BYTES = 32
const BOX_NONCE_BYTES = 24
const CONTENT_ID_BYTES = 64 // the content begins with a signature of its random rest
const COMMITS_BIT = 0x80 // in the last byte of the key
const COMMITMENT_LABEL = 'srpnode\0meta'

/** @type {(sealed: Uint8Array) => boolean} */
function isCommitting(sealed) {
  return Boolean(sealed[BOX_KEY_BYTES - 1] & COMMITS_BIT)
}

/** @type {(roomKey: Uint8Array, sealed: Uint8Array, text: string) => Uint8Array} */
function commitTo(roomKey, sealed, text) {
  const { content, receiver } = openOuterBox(roomKey, sealed)
  const { publicKey, privateKey } = deriveBoxKeys(roomKey, content, text)
  const nonce = sodium.crypto_generichash(BOX_NONCE_BYTES, joinBytes(publicKey, receiver))
  return joinBytes(publicKey, sodium.crypto_box_easy(content, nonce, receiver, privateKey))
}

/** @type {(roomKey: Uint8Array, sealed: Uint8Array, text: string) => boolean} */
function isCommittedTo(roomKey, sealed, text) {
  try {
    const { publicKey } = deriveBoxKeys(roomKey, openOuterBox(roomKey, sealed).content, text)
    return sodium.memcmp(publicKey, sealed.subarray(0, BOX_KEY_BYTES))
  } catch {
    return false // it is no box for this room
  }
}

/**
 * @param {Uint8Array} roomKey its second half is the public key
 * @param {Uint8Array} sealed
 * @returns {{content: Uint8Array, receiver: Uint8Array}}
 */
function openOuterBox(roomKey, sealed) {
  const receiver = sodium.crypto_sign_ed25519_pk_to_curve25519(roomKey.subarray(BOX_KEY_BYTES))
  const secret = sodium.crypto_sign_ed25519_sk_to_curve25519(roomKey)
  return { content: sodium.crypto_box_seal_open(sealed, receiver, secret), receiver }
}

/**
 * @param {Uint8Array} roomKey
 * @param {Uint8Array} content
 * @param {string} text
 * @returns {{publicKey: Uint8Array, privateKey: Uint8Array}}
 */
function deriveBoxKeys(roomKey, content, text) {
  const covered = joinBytes(COMMITMENT_LABEL, content.subarray(0, CONTENT_ID_BYTES), text)
  const keys = sodium.crypto_box_seed_keypair(
    sodium.crypto_generichash(BOX_KEY_BYTES, covered, roomKey)
  )
  keys.publicKey[BOX_KEY_BYTES - 1] |= COMMITS_BIT
  return keys
}

/** @type {(...parts: (Uint8Array | string)[]) => Uint8Array} */
function joinBytes(...parts) {
  return Buffer.concat(parts.map(part => Buffer.from(part)))
}

// --- messages/fragments.js ---
// Repairs the handling of large messages, which travel in fragments.

const FRAGMENT_BYTES = 1024
const META_BYTES = 940 // the rest of the first fragment holds the size and the times

/**
 * The ID of a fragmented message covers only its size, its millisecond and its `meta`. Receivers
 * mix the fragments of two messages with one ID, also those of different senders.
 * @type {Wrapper}
 */
function makeHeadsUnique(split, type, message, fields) {
  const isLarge = message?.byteLength > FRAGMENT_BYTES // the answer to a query may be no buffer
  return split(type, message, { ...fields, meta: isLarge ? addNonce(fields.meta) : fields.meta })
}

/**
 * Without a `ts`, compose() would add one to the cached head, which then differs from the sent one.
 * @type {(meta: any) => object}
 */
function addNonce(meta) {
  const content = escapeJson(meta?.toJSON?.() ?? meta)
  const unique = { ...content, ts: content?.ts || Date.now(), srpNonce: makeChallenge() }
  return Array.isArray(content) || JSON.stringify(unique).length > META_BYTES ? content : unique
}

/** @type {(earlierId: Uint8Array, content: Uint8Array) => Promise<Uint8Array>} as the peer does */
async function deriveFragmentId(earlierId, content) {
  const hash = bytes => sha256(bytes, { bytes: true })
  return hash(Buffer.concat(await Promise.all([hash(earlierId), hash(content)])))
}

/**
 * A peer takes the number of characters for that of the bytes, and so cuts other JSON than ASCII
 * short. That happens also when it passes a packet on.
 * @type {(value: any) => any}
 */
function escapeJson(value) {
  const text = JSON.stringify(value) ?? ''
  return /\P{ASCII}/u.test(text) ? { srpJson: Buffer.from(text).toString('base64') } : value
}

/** @type {(value: any) => any} */
function unescapeJson(value) {
  if (typeof value?.srpJson !== 'string') return value
  const { srpJson, ...added } = value
  try {
    const content = JSON.parse(Buffer.from(srpJson, 'base64').toString())
    return Array.isArray(content) ? content : { ...added, ...content }
  } catch {
    return value // anybody can send such a field
  }
}

// --- messages/keys.js ---
// Converts each room's public key only once.
//
// The peer converts it from Ed25519 to X25519 whenever it seals or opens a message. That takes an
// eighth of the time of a catch-up, and its result never changes.

const CONVERTED_KEYS = 256
const KEEPS_RESULTS = Symbol.for('srpnode converted keys') // for other copies of the module

/** libsodium must be ready. */
function keepConvertedKeys() {
  const convert = sodium.crypto_sign_ed25519_pk_to_curve25519
  if (convert[KEEPS_RESULTS]) return
  const converted = new Map()
  const convertOnce = (key, format) => {
    if (format || !(key instanceof Uint8Array)) return convert(key, format)
    const name = Buffer.from(key).toString('hex')
    if (!converted.has(name)) setNewest(converted, name, convert(key), CONVERTED_KEYS)
    return Uint8Array.from(converted.get(name))
  }
  convertOnce[KEEPS_RESULTS] = true
  sodium.crypto_sign_ed25519_pk_to_curve25519 = convertOnce
}

// --- messages/meta.js ---
// Sends the `meta` of a message of any size, encrypted and bound to its payload (commitments.js).
//
// The peer sends it in the clear, and only in the head of a large message. So a small message with
// a `meta` becomes a head and one fragment.
//
// The `meta` must fit into that head, as ASCII text in JSON, and base64 would take a quarter of
// that space. So a stream cipher maps each character to another of the same 94. Each message has
// its own key stream, from the room's key and the random start of the sealed payload.

const SMALL_MESSAGE_BYTES = 1024 // when it is sealed
const META_CHARACTERS = 956 // the rest of the head holds the size and the time
const SEED_BYTES = 32
const ASCII = String.fromCharCode(...Array.from({ length: 96 }, (_, at) => 0x20 + at))
const PLAIN_ALPHABET = ASCII.replace(/[~\x7f]/g, '') // JSON can escape these two
const CIPHER_ALPHABET = ASCII.replace(/["\\]/g, '') // and would have to escape these

/** @type {(core: Core, signing: Signing) => Wrapper} */
function encryptMeta(core, { sendsClear }) {
  return async (split, kind, sealed, fields) => {
    if (!fields.sig) return split(kind, sealed, fields) // the answer to a query
    const text = writeMeta(fields.meta)
    if (!text && sealed.length <= SMALL_MESSAGE_BYTES) return split(kind, sealed, fields)
    if (sendsClear) return split(kind, demandHead(sealed), fields)
    const roomKey = findRoomKey(core, fields)
    const committed = commitTo(roomKey, sealed, text)
    const shifts = deriveShifts(roomKey, committed, text.length)
    const meta = text ? { srp: shiftText(text, shifts, PLAIN_ALPHABET, CIPHER_ALPHABET) } : {}
    return split(kind, demandHead(committed), { ...fields, meta })
  }
}

/**
 * The peer decides on a head by `byteLength`, and then splits by `length`.
 * @type {(sealed: Uint8Array) => Uint8Array}
 */
function demandHead(sealed) {
  if (sealed.length > SMALL_MESSAGE_BYTES) return sealed
  const value = SMALL_MESSAGE_BYTES + 1
  return Object.defineProperty(Buffer.from(sealed), 'byteLength', { value })
}

/**
 * It follows verifyMessages(). A verified message keeps only its encrypted `meta` and the time that
 * the peer adds, because anybody can write the rest of a head.
 * @type {(core: Core) => Wrapper}
 */
function decryptMeta(core) {
  return (deliver, packet, ...rest) => {
    const { srp, ...added } = packet.meta ?? {}
    const roomKey = findRoomKey(core, packet)
    const text = decryptText(roomKey, packet.message, srp)
    if (packet.verified && !isSendersText(roomKey, packet.message, text)) delete packet.verified
    if (packet.verified) packet.meta = parseSignedMeta(text, added.ts)
    else packet.meta = parseMeta(text, added) ?? unescapeJson(packet.meta)
    return deliver(packet, ...rest)
  }
}

/**
 * The payloads of 0.20.0 commit to nothing, but its small messages never have a `meta`.
 * @type {(roomKey: Uint8Array, sealed: Uint8Array, text: string) => boolean}
 */
function isSendersText(roomKey, sealed, text) {
  if (isCommitting(sealed)) return isCommittedTo(roomKey, sealed, text)
  return !text || sealed.length > SMALL_MESSAGE_BYTES
}

/** @type {(roomKey: Uint8Array, start: Uint8Array, head: any) => unknown} of an announcement */
function readSignedMeta(roomKey, start, { meta, ts }) {
  return parseSignedMeta(decryptText(roomKey, start, meta.srp), meta.ts || ts)
}

/** @type {(text: string, ts: unknown) => unknown} */
function parseSignedMeta(text, ts) {
  const time = Number.isFinite(ts) ? { ts } : {}
  return parseMeta(text, time) ?? time
}

/** @type {(meta: unknown) => string} empty if there is nothing to send */
function writeMeta(meta) {
  const escapeCharacter = each => `\\u00${each.charCodeAt(0).toString(16)}`
  const text = JSON.stringify(escapeJson(meta || {})).replace(/[~\x7f]/g, escapeCharacter)
  if (text === '{}') return ''
  if (text.length <= META_CHARACTERS) return text
  const message =
    `\`meta\` takes ${text.length} bytes, but only ${META_CHARACTERS} fit. ` +
    'Put the rest into the payload.'
  throw Object.assign(new RangeError(message), { code: 'too_large' })
}

/** @type {(roomKey: Uint8Array, sealed: unknown, srp: unknown) => string} empty without one */
function decryptText(roomKey, sealed, srp) {
  if (!roomKey || !(sealed instanceof Uint8Array) || typeof srp !== 'string') return ''
  const shifts = deriveShifts(roomKey, sealed, srp.length)
  const backwards = shifts.map(shift => CIPHER_ALPHABET.length - shift)
  return shiftText(srp, backwards, CIPHER_ALPHABET, PLAIN_ALPHABET)
}

/** @type {(text: string, added: object) => unknown} nothing for an empty or a damaged text */
function parseMeta(text, added) {
  if (!text) return undefined
  try {
    const meta = unescapeJson(JSON.parse(text))
    return meta.constructor === Object ? { ...added, ...meta } : meta
  } catch {
    return undefined
  }
}

/** @type {(roomKey: Uint8Array, sealed: Uint8Array, count: number) => number[]} */
function deriveShifts(roomKey, sealed, count) {
  const seed = sodium.crypto_generichash(SEED_BYTES, sealed.subarray(0, SEED_BYTES), roomKey)
  const stream = sodium.randombytes_buf_deterministic(4 * count, seed)
  const words = new DataView(stream.buffer, stream.byteOffset)
  return Array.from({ length: count }, (_, at) => words.getUint32(4 * at) % PLAIN_ALPHABET.length)
}

/** @type {(text: string, shifts: number[], from: string, to: string) => string} */
function shiftText(text, shifts, from, to) {
  return shifts.map((shift, at) => to[(from.indexOf(text[at]) + shift) % to.length]).join('')
}

// --- messages/payloads.js ---
// Makes what a program emits the thing that arrives.
//
// The peer sends any object as JSON, so a Blob, a Map or a promise would arrive as `{}`. It also
// cuts each number of a typed array to one byte. We send the bytes of a Blob or an array, and
// refuse the others.
//
// A Blob takes time to read. Later emits wait for it, so that all keep their order.

const BLOB_KINDS = ['Blob', 'File']
const WAITING_TTL_MS = 1000 // a message with a shorter ttl, such as a position, waits for nothing

/** @type {Promise<unknown> | undefined} the turn of the last emit that waits for a Blob */
let lastTurn

/** @type {Wrapper} for each `emit` */
async function convertPayload(emit, name, value, options) {
  if (options?.meta) writeJson(options.meta)
  const isBlob = BLOB_KINDS.includes(nameKind(value))
  if (isBlob) checkMessageSize(value.size)
  const content = isBlob ? value : convertValue(value)
  const mayPass = !lastTurn || (options?.ttl > 0 && options.ttl < WAITING_TTL_MS)
  if (!isBlob && mayPass) return emit(name, content, options)

  const readContent = async () => (isBlob ? new Uint8Array(await value.arrayBuffer()) : content)
  const turn = awaitBlobs().then(readContent)
  const result = turn.then(payload => emit(name, payload, options))
  const ended = Promise.allSettled([turn]).then(() => {
    if (lastTurn === ended) lastTurn = undefined
  })
  lastTurn = ended
  return result
}

/** Resolves when the peer has got all emits so far. */
async function awaitBlobs() {
  await lastTurn
}

/** @type {(value: any) => unknown} */
function convertValue(value) {
  const kind = nameKind(value)
  if (typeof value !== 'object' || kind === 'Uint8Array' || kind.endsWith('ArrayBuffer'))
    return value
  if (!ArrayBuffer.isView(value)) return writeJson(value)
  return new Uint8Array(value.buffer, value.byteOffset, value.byteLength)
}

/** @type {(value: unknown) => string} throws if it or a part of it would turn into `{}` */
function writeJson(value) {
  return JSON.stringify(value, (key, part) => {
    if (!isOpaque(part)) return part
    const kind = part.constructor?.name || nameKind(part)
    const advice =
      kind === 'Promise' ? 'Await it first.' : 'Emit plain data, a string, bytes or a Blob instead.'
    const where = key && ` in "${key}"`
    throw new TypeError(`The ${kind}${where} would arrive as {}. ${advice}`)
  })
}

/** @type {(part: any) => boolean} whether JSON shows nothing of an instance of a class */
function isOpaque(part) {
  const prototype = part && typeof part === 'object' && Object.getPrototypeOf(part)
  const isInstance = prototype && Object.getPrototypeOf(prototype) && !Array.isArray(part)
  if (!isInstance || part.length === 0 || Object.keys(part).length > 0) return false
  return JSON.stringify(part) === '{}'
}

/** @type {(value: unknown) => string} unlike `instanceof`, also for a value of another frame */
function nameKind(value) {
  return Object.prototype.toString.call(value).slice('[object '.length, -1)
}

// --- messages/queries.js ---
// Hands each query to the program once.
//
// rc.8 notes a query only after it has encoded the answer, or the copies that it passes on. That
// takes a task for each hash, and the copy from a server's other identity often arrives meanwhile.

const QUESTION = '1' // in `usr4`

/** @returns {Wrapper} for `_onQuery` */
function skipCopiesOfQueries() {
  /** @type {Set<string>} the IDs of those that the peer is handling */
  const pending = new Set()
  return async (onQuery, packet, ...rest) => {
    if (packet.usr4.toString() !== QUESTION) return onQuery(packet, ...rest)
    const id = packet.packetId.toString('hex')
    if (pending.has(id)) return undefined
    pending.add(id)
    return onQuery(packet, ...rest).finally(() => pending.delete(id))
  }
}

// --- messages/reassembly.js ---
// Takes the fragments that we receive away from the peer, and hands it only whole messages.
//
// The peer keeps the fragments of an event in its cache. It searches the whole cache for each one,
// and evicts the head of a very large event before the rest is there. rc.8 also drops an unfinished
// direct message when another one begins. So both kinds wait in an Assembly instead.
//
// A stranger can forge a part of an event. A walk therefore skips only a part that we have fetched
// ourselves, or whose ID is the hash that follows from its head. If a whole event does not open,
// only the server's copy of each part counts from then on. If that fails too, the event is damaged.

const EVENT_LIFETIME_MS = 8 * 86_400_000 // longer than a server keeps the first fragments
const MESSAGE_LIFETIME_MS = 600_000 // longer than a sender repeats a direct message
const FAILED_EVENTS = 1024
const LIVE_HEAD_MS = 30_000 // by then, the archives have an event that has come live
// The values of `srpTrust`. No hash covers the name and the signature, which come from the head.
const HASHED = 1
const FETCHED = 2

class LargeEvents {
  #core
  #eviction
  #assembly = new Assembly(EVENT_LIFETIME_MS) // a download brings what it drops
  /** @type {Map<string, number>} the trust that the parts of a failed event need, by its name */
  #failed = new Map()

  /**
   * @param {Core} core
   * @param {Eviction} eviction
   */
  constructor(core, eviction) {
    this.#core = core
    this.#eviction = eviction
  }

  /** @param {string} id a short one */
  has(id) {
    return this.#assembly.has(id)
  }

  /** @type {(packet: Decoded) => Decoded[]} the head and fragment 1 of its event, if here */
  findStart(packet) {
    return [0, 1].map(index => this.#assembly.findPart(packet, index))
  }

  /** @param {Decoded} head one that its sender has signed */
  trust(head) {
    head.srpTrust ??= HASHED
  }

  /**
   * Only a head that we trust tells the number of fragments. Returns nothing for a damaged event.
   * @type {(name: string) => number[] | undefined} the indexes that an event lacks
   */
  listLacking(name) {
    if (this.#failed.get(name) === Infinity) return undefined
    const parts = this.#assembly.findParts(name)
    if (!parts?.get(0)?.srpTrust) return [0, 1]
    return [...Array(parts.get(0).message.indexes + 1).keys()].filter(index => !parts.has(index))
  }

  /** @type {(name: string) => number | undefined} how much of an unfinished event is here */
  measureShare(name) {
    const parts = this.#assembly.findParts(name)
    return parts?.has(0) ? Math.min(parts.size / (parts.get(0).message.indexes + 1), 1) : undefined
  }

  /** @param {string} name whether its head has just come unasked */
  isFresh(name) {
    const head = this.#assembly.findParts(name)?.get(0)
    return head?.srpTrust !== FETCHED && Math.abs(Date.now() - head?.timestamp) < LIVE_HEAD_MS
  }

  /** @type {(arrived: Arrived) => Promise<Decoded[] | undefined>} its event, once it is whole */
  async add({ packet, from, isFetched, isPulled }) {
    const rival = this.#assembly.findPart(packet, packet.index)
    // A pulled packet that no server has just sent is from our storage, which may have damaged it.
    if (isFetched || isPulled) packet.srpTrust = isFetched ? FETCHED : HASHED
    else if (!rival?.srpTrust)
      await prove(packet, this.#assembly.findPart(packet, packet.index - 1))
    const isBarred = (packet.srpTrust ?? 0) < this.#failed.get(nameMessage(packet))
    if (isBarred || !this.#assembly.fits(packet)) return undefined

    const packets = this.#assembly.add(packet)
    if (!rival && !this.#eviction.has(packet)) this.#passOn(packet, from)
    if (packets) this.#retire(packets)
    return packets
  }

  /**
   * A server gives a large event to each member itself, so further copies only fill the lines.
   * @type {(packet: Decoded, from: Endpoint) => void}
   */
  #passOn(packet, from) {
    const core = this.#core
    /** @type {Partner} */
    const sender = findAt(core.peers, from)
    const head = this.#assembly.findPart(packet, 0)
    const fragments = Math.max(head?.message.indexes ?? 0, packet.index)
    const isServed = sender?.indexed && fragments > BULKY_FRAGMENTS && packet.index > 0
    if (!isServed && packet.hops < core.maxHops) core.mcast(packet, [from])
  }

  /** @param {Decoded[]} packets of a whole event */
  #retire(packets) {
    const isGossiped = packets.at(-1).index <= BULKY_FRAGMENTS
    for (const packet of packets) {
      if (isGossiped) this.#eviction.keep(packet)
      else this.#eviction.remember(packet)
    }
  }

  /** @param {Decoded[]} packets of a whole event that does not open */
  noteSpoilt(packets) {
    const isFinal = packets.every(each => each.srpTrust === FETCHED)
    setNewest(this.#failed, nameMessage(packets[0]), isFinal ? Infinity : FETCHED, FAILED_EVENTS)
  }

  /** Runs once a tick. */
  check() {
    this.#assembly.expire()
  }
}

/** @type {(fragment: Decoded, before: Decoded | undefined) => Promise<void>} sets its trust */
async function prove(fragment, before) {
  const earlierId = fragment.index === 1 ? fragment.previousId : before?.srpTrust && before.packetId
  if (!earlierId || !(fragment.message instanceof Uint8Array)) return
  const trueId = await deriveFragmentId(earlierId, fragment.message)
  if (fragment.packetId.equals(trueId)) fragment.srpTrust = HASHED
}

/**
 * Returns whether a walk may skip the IDs of these packets from now on.
 * @type {(packets: Decoded[], isVerified: boolean) => Promise<boolean>} of an event that has opened
 */
async function hasTrueIds(packets, isVerified) {
  const [head, ...fragments] = packets
  const isHeadTrue = async () => (await sha256(head.message)) === head.packetId.toString('hex')
  if (head.srpTrust !== FETCHED && !(isVerified && (await isHeadTrue()))) return false
  for (const each of fragments) if (!each.srpTrust) await prove(each, packets[each.index - 1])
  return fragments.every(each => each.srpTrust)
}

class LargeMessages {
  #core
  #notices
  #assembly = new Assembly(MESSAGE_LIFETIME_MS, message => this.#reportLoss(message))

  /**
   * @param {Core} core
   * @param {Notices} notices
   */
  constructor(core, notices) {
    this.#core = core
    this.#notices = notices
  }

  /** @type {Wrapper} */
  takeFragments = async (onStream, packet, port, address, data) => {
    const core = this.#core
    const isForUs = packet.usr3.toString('hex') === core.peerId
    if (!isForUs || !isReadableFragment(core, packet)) return onStream(packet, port, address, data)
    const id = packet.packetId.toString('hex')
    if (core.gate.has(id) || !this.#assembly.fits(packet)) return
    core.gate.set(id, 1)
    liftRateLimit(core, { address, port })
    const packets = this.#assembly.add(packet)
    if (packets) await onStream(await composeMessage(core, packets), port, address, data)
  }

  /** @param {Unfinished} message */
  #reportLoss(message) {
    const text = 'too many large direct messages are unfinished at once, so one of them is lost.'
    this.#notices.report(message, text)
  }

  /** Runs once a tick. */
  check() {
    this.#assembly.expire()
  }
}

/** @type {(core: Core, packet: Decoded) => boolean} */
function isReadableFragment(core, { index, subclusterId }) {
  return index >= 0 && core.encryption.has(subclusterId.toString('base64'))
}

/**
 * The peer may take only 512 packets a minute from a sender, depending on that sender's first one.
 * @type {(core: Core, from: Endpoint) => void}
 */
function liftRateLimit(core, from) {
  for (const kind of 'RC') core.rates.delete(`${kind}:${endpointOf(from)}`)
}

// --- messages/sent.js ---
// What `sent()` can wait for, and the errors of `sent()` and `emit()`.
//
// Whoever sends a message registers the result of its `emit()` here, with the message's outcome.

const MESSAGE_BYTES = 8_000_000 // as in srpnode's own clients

/** The text for each code. Any outcome but `confirmed` is such a code. */
const SEND_ERRORS = {
  too_large: 'A message may have at most 8 MB. Shrink it, or split it into several.',
  outbox_full: 'Too many events wait for a server. Await sent(peer), and emit this one again.',
  unconfirmed: 'No server has confirmed an event, so it may be lost. Emit it again.',
  expired: "The event's ttl has passed before a server confirmed it. Emit it again if needed.",
  closed: 'The peer has closed, so its unconfirmed events wait for the next start.'
}

/** @type {WeakMap<object, () => Promise<string | Error>>} */
const sendings = new WeakMap()

/**
 * @param {object} subject a peer, or the result of an `emit()`
 * @param {() => Promise<string | Error>} awaitOutcome resolves to `confirmed`, to a code of the
 *   table above, or to the error for `sent()`
 */
function trackSending(subject, awaitOutcome) {
  sendings.set(subject, awaitOutcome)
}

/** @type {(subject: unknown) => Promise<void>} */
async function awaitSending(subject) {
  const awaitOutcome = sendings.get(/** @type {object} */ (await subject))
  if (!awaitOutcome) {
    throw new TypeError('sent() needs the result of `await connect()`, or that of an emit()')
  }
  const outcome = await awaitOutcome()
  if (outcome instanceof Error) throw outcome
  if (outcome !== 'confirmed') throw makeSendError(outcome)
}

/** @type {(code: string, text?: string) => Error} */
function makeSendError(code, text = SEND_ERRORS[code]) {
  return Object.assign(new Error(text), { code })
}

/** @param {number} bytes of a payload, before it is sealed */
function checkMessageSize(bytes) {
  if (bytes > MESSAGE_BYTES) throw makeSendError('too_large')
}

// --- messages/signatures.js ---
// Makes `packet.verified` mean that the holder of the key in `usr2` has sent this payload, under
// this name, to this room, as an event or as a direct message to this member.
//
// The peer signs only the payload, from its 65th byte on, so one signature fits all short events.
// It also lets anybody test guesses of those bytes. We sign a hash under the room's key instead.

const SIGNATURE_BYTES = 64
const PUBLIC_KEY_BYTES = 32
const STATEMENT_LABEL = 'srpnode\0message' // the key also signs other statements
const MASKED_BIT = 0x80 // in the last byte; Ed25519 never sets it

/** @type {(roomKey: Uint8Array, type: number, fields: Decoded, sealed: Uint8Array) => Uint8Array} */
function makeStatement(roomKey, type, { clusterId, usr1, usr3, usr4 }, sealed) {
  const named = type === STREAM ? [clusterId, usr1, usr3, usr4] : [clusterId, usr1]
  const withLengths = named.flatMap(field => [[field.length], field])
  const covered = Buffer.concat([[type], ...withLengths, sealed].map(part => Buffer.from(part)))
  const hash = sodium.crypto_generichash(SIGNATURE_BYTES, covered, roomKey)
  return Buffer.concat([Buffer.from(STATEMENT_LABEL), Buffer.from(hash)])
}

/** @type {(core: Core, signing: Signing) => Wrapper} */
function signMessages(core, { privateKey, sendsClear }) {
  return (split, kind, sealed, fields) => {
    if (sendsClear || !fields.sig) return split(kind, sealed, fields)
    const statement = makeStatement(findRoomKey(core, fields), kind.type, fields, sealed)
    const sig = Buffer.from(sodium.crypto_sign_detached(statement, privateKey))
    return split(kind, sealed, { ...fields, sig })
  }
}

/**
 * The handlers get a copy, because the cache may hold the packet. The peer then checks whatever
 * signature the copy has, by its own rule.
 * @type {(core: Core, signing: Signing) => Wrapper}
 */
function verifyMessages(core, { acceptsClear }) {
  return (deliver, packet, ...rest) => {
    const copy = Packet.from(packet.copy()) // rc.8 would copy an untyped packet again
    const roomKey = findRoomKey(core, packet)
    if (roomKey && isSigned(roomKey, packet)) copy.verified = true
    const needsPeersCheck = roomKey && acceptsClear && !copy.verified
    copy.sig = needsPeersCheck ? unmask(roomKey, packet) : Buffer.alloc(0)
    return deliver(copy, ...rest)
  }
}

/** @type {(roomKey: Uint8Array, packet: Decoded) => boolean} */
function isSigned(roomKey, packet) {
  const { type, sig, usr2, message } = packet
  if (sig.length !== SIGNATURE_BYTES || usr2.length !== PUBLIC_KEY_BYTES) return false
  if (!(message instanceof Uint8Array)) return false // the peer has parsed a stranger's JSON
  const statement = makeStatement(roomKey, type, packet, message)
  return sodium.crypto_sign_verify_detached(sig, statement, usr2)
}

/**
 * The module of 0.19.0 has XORed the peer's signature with a keyed hash of the sealed payload.
 * @type {(roomKey: Uint8Array, packet: Decoded) => Uint8Array}
 */
function unmask(roomKey, { sig, message }) {
  const isMasked = sig[SIGNATURE_BYTES - 1] & MASKED_BIT
  if (!isMasked || !(message instanceof Uint8Array)) return sig
  const mask = sodium.crypto_generichash(SIGNATURE_BYTES, message, roomKey)
  mask[SIGNATURE_BYTES - 1] |= MASKED_BIT
  return Buffer.from(mask.map((byte, at) => byte ^ sig[at]))
}

/** @type {(keys: {publicKey: Uint8Array, privateKey: Uint8Array}, setting: unknown) => Signing} */
function readSigning({ publicKey, privateKey }, clearSignatures) {
  const acceptsClear = Boolean(clearSignatures)
  const sendsClear = acceptsClear && clearSignatures !== 'accept'
  return { key: publicKey, privateKey, acceptsClear, sendsClear }
}

// --- paths/beats.js ---
// Keeps the direct path to a member open with one small datagram, which needs no response.
//
// The peer's heartbeat, a ping and a pong in each direction, takes nine times as many bytes. It
// stays for members that do not have this module. Any packet is a sign of life for the peer, and a
// missing beat causes real pings before the peer gives the path up.
//
// A beat also says whether its sender wants the members' copies of events (copies.js).

const BEAT_LABEL = 22 // in `usr1`
const BEAT_SHARE = 5 / 6 // of a heartbeat, after which the peer removes a silent partner
const OVERDUE_PING_TICKS = [1, 2, 3]

class Beats {
  #parts
  #turn
  /** @type {WeakMap<Partner, {heardMs: number, wantsCopies: boolean}>} */
  #received = new WeakMap()
  /** @type {WeakMap<Partner, boolean>} what our last beat has said */
  #told = new WeakMap()

  /** @param {Pick<Parts, 'core' | 'entries' | 'relays' | 'rosters' | 'direct' | 'members'>} parts */
  constructor(parts) {
    this.#parts = parts
  }

  /** @param {Partner} partner */
  wantsCopies(partner) {
    return Boolean(this.#received.get(partner)?.wantsCopies)
  }

  /** @param {Partner} partner */
  #takesBeats(partner) {
    return !partner.indexed && this.#parts.direct.sendsReceipts(partner.peerId)
  }

  /**
   * A member that uses a relay may still be reachable at its own endpoint.
   * @param {Partner} partner
   */
  #mayBeReached(partner) {
    const { core, entries, relays } = this.#parts
    if (findAt(entries, partner) || relays.findLinked(partner)) return false
    return (
      !partner.proxy || NAT.connectionStrategy(core.natType, partner.natType) !== NAT.STRATEGY_PROXY
    )
  }

  /**
   * A partner may have the endpoint of a linked server, which gets no other heartbeat from us.
   * @type {Wrapper}
   */
  skipHeartbeats = async (ping, to, withRetry, fields, socket) => {
    const isReplaced =
      to && isHeartbeat(fields) && this.#takesBeats(to) && !this.#parts.relays.findLinked(to)
    if (!isReplaced) return ping(to, withRetry, fields, socket)
  }

  /** @type {Wrapper} */
  takeBeats = async (onSync, packet, port, address) => {
    const isBeat = packet.usr1.length === 1 && packet.usr1[0] === BEAT_LABEL
    if (!isBeat) return onSync(packet, port, address)
    const { core, members } = this.#parts
    // A program may start again at the same endpoint, with another peer ID.
    const shortId = packet.packetId.toString('hex')
    const named = core.peers.filter(each => shortenPeerId(each.peerId) === shortId)
    /** @type {Partner} */
    const partner = findAt(named, { address, port })
    if (!partner || partner.indexed) return
    // Without a ping or a pong for one heartbeat, the peer would discover its NAT anew.
    core.lastUpdate = partner.lastUpdate = Date.now()
    this.#received.set(partner, { heardMs: steadyMs(), wantsCopies: packet.message[0] === 1 })
    members.noteAlive(partner.peerId, 0)
  }

  /** Runs once a tick. All members beat in the same second, which lets a radio rest. */
  async check() {
    const { core, rosters } = this.#parts
    const everyMs = BEAT_SHARE * core.config.keepalive
    const turn = Math.floor(Date.now() / everyMs)
    if (turn !== this.#turn) this.#told = new WeakMap()
    this.#turn = turn
    if (!isOnline() || !core.natType) return

    const { isLossy } = rosters.line
    const partners = core.peers.filter(each => this.#takesBeats(each) && this.#mayBeReached(each))
    for (const partner of partners) {
      const heardMs = this.#received.get(partner)?.heardMs ?? -Infinity
      const silentMs = partner.proxy ? steadyMs() - heardMs : Date.now() - partner.lastUpdate
      const overdueTicks = Math.floor((silentMs - everyMs) / TICK_MS)
      if (OVERDUE_PING_TICKS.includes(overdueTicks)) core.ping(partner, false, { message: {} })
    }
    const due = partners.filter(each => this.#told.get(each) !== isLossy)
    const beat = due.length > 0 && (await encodeBeat(core.peerId, isLossy))
    for (const partner of due) {
      this.#told.set(partner, isLossy)
      core.send(beat, partner.port, partner.address)
    }
  }
}

/** @type {(peerId: string, wantsCopies: boolean) => Promise<Uint8Array>} */
function encodeBeat(peerId, wantsCopies) {
  const packetId = Buffer.from(shortenPeerId(peerId), 'hex')
  const message = [Number(wantsCopies)]
  return Packet.encode(new Packet({ type: SYNC, packetId, usr1: [BEAT_LABEL], message }))
}

// --- paths/partners.js ---
// Keeps a working path to each member, and accepts its direct messages.

const DEAD_PATH_HEARTBEATS = 2 // one lost heartbeat must not cost a member its path

// It marks the fields of an event. 0.5.4 would send each member a direct copy, and encrypt the
// event once more for each.
const IS_EVENT = Symbol('event')

class Partners {
  #core
  /** @type {Entry[]} */
  #entries
  #relays
  #probe
  #known = new Map() // by peer ID, in the order of their last `#join`
  #elsewhere = new WeakSet() // their last message has not come on their path
  #heardMs = new WeakMap() // by item of `core.peers`

  /**
   * @param {Core} core
   * @param {Entry[]} entries
   * @param {Relays} relays
   * @param {(entry: Entry) => unknown} probe
   */
  constructor(core, entries, relays, probe) {
    this.#core = core
    this.#entries = entries
    this.#relays = relays
    this.#probe = probe
  }

  /** @param {Partner} partner one that has fired `#join` */
  add(partner) {
    if (!partner?.write) return
    // In 0.5.4, a member object keeps the partner of its first `#join`.
    const value = (sharedKey, fields) =>
      fields[IS_EVENT] ? [] : this.#write(this.find(partner.peerId) ?? partner, [sharedKey, fields])
    if (!Object.hasOwn(partner, 'write')) Object.defineProperty(partner, 'write', { value })
    setNewest(this.#known, partner.peerId, partner, REMEMBERED_MEMBERS)
  }

  /** @type {(peerId: string) => Partner | undefined} the one of its last `#join` */
  find(peerId) {
    return this.#known.get(peerId)
  }

  /**
   * A broken path gives way to the preferred entry, and so does a bad relay. Any relay gives way if
   * only another one knows both ends.
   * @type {(partner: Partner, state: {isBroken: boolean}) => void}
   */
  updatePath(partner, { isBroken }) {
    const live = findLive(this.#core, this.#entries)
    const relay = isBroken && live ? live : this.#findRelay(partner, live)
    if (!relay) return
    const chosen = this.#relays.choose(partner.peerId, relay)
    if (isBroken || !findAt([partner.proxy ?? partner], chosen)) partner.proxy = chosen
  }

  /** @type {(peerId: string, way: Way) => void} one that a probe of its channel has shown to work */
  takePath(peerId, way) {
    const partner = this.find(peerId)
    if (!partner) return
    const { address, port, socket, isDirect } = way
    if (isDirect) Object.assign(partner, { address, port, socket, lastUpdate: Date.now() })
    partner.proxy = isDirect ? null : way
  }

  /** @type {(peerId: string) => Endpoint | undefined} where a packet for the member must go now */
  checkPath(peerId) {
    const partner = this.find(peerId)
    if (partner) this.#prepare(partner)
    return partner?.proxy ?? partner
  }

  /**
   * A partner keeps its relay for ever, as its `proxy` or as its own endpoint. That relay may be lost
   * or have moved, or it is a member that has introduced the two and may not reach both.
   * @type {(partner: Partner, live: Entry | undefined) => Partner | undefined} none on a direct path
   */
  #findRelay(partner, live) {
    const way = partner.proxy ?? partner
    const entry = findAt(this.#entries, way) ?? this.#entries.find(each => each.hasBeenAt(way))
    const server = entry ?? this.#relays.findLinked(way)
    if (!server && way.peerId === partner.peerId) return undefined
    const isMember = !server && isMemberOfRoom(way)
    if (live && (isMember || isLost(this.#core, server ?? way))) return live
    return server ?? way
  }

  /** @type {(partner: Partner, message: [Uint8Array, any]) => Promise<Decoded[]>} */
  #write(partner, [sharedKey, fields]) {
    checkMessageSize(fields.message.length)
    this.#prepare(partner)
    return Object.getPrototypeOf(partner).write.call(partner, sharedKey, fields)
  }

  /**
   * This precedes each message, because 0.5.4 also sends to partners that it has removed.
   * @param {Partner} partner
   */
  #prepare(partner) {
    // A partner that is only silent may have fallen asleep.
    const hasMoved = this.#isOverdue(partner.lastUpdate) && this.#elsewhere.has(partner)
    this.updatePath(partner, { isBroken: hasMoved && !partner.proxy })
    const entry = findAt(this.#entries, partner.proxy ?? partner)
    if (entry && Date.now() - entry.lastUpdate > TICK_MS) this.#probe(entry)
  }

  /**
   * The partner keeps its path, on which it may return after a sleep.
   * @type {(relay: Entry, partner: Partner, message: unknown[]) => Promise<Decoded[]>}
   */
  writeThrough(relay, partner, message) {
    const detour = { ...partner, proxy: this.#relays.choose(partner.peerId, relay) }
    return Object.getPrototypeOf(partner).write.apply(detour, message)
  }

  /** @param {number} heardMs */
  #isOverdue(heardMs) {
    return Date.now() - heardMs > DEAD_PATH_HEARTBEATS * this.#core.config.keepalive
  }

  /**
   * rc.8 drops our messages to a member that it has removed. Its path has probably died.
   * @type {Wrapper}
   */
  streamToRemoved = async (stream, peerId, sharedKey, fields) => {
    const copy = { ...fields } // write() encrypts in place, once for each receiver
    const removed = !this.#core.getPeer(peerId) && this.#known.get(peerId)
    if (!removed) return stream(peerId, sharedKey, copy)
    this.updatePath(removed, { isBroken: true })
    return removed.write(sharedKey, copy)
  }

  /**
   * The peer drops the messages of a member that it has removed, often a live one. Anybody can
   * forge a message, so only a known member is listed again, and only with the path that it had.
   * @type {(message: Decoded, from: Endpoint) => void}
   */
  readMessage(message, from) {
    const partner = this.#known.get(message.usr4.toString('hex'))
    if (!partner) return
    if (!this.#core.getPeer(partner.peerId)) this.#core.peers.push(partner)
    if (findAt([partner], from)) this.#elsewhere.delete(partner)
    else this.#elsewhere.add(partner)
  }

  /** @param {Endpoint} from the source of any packet */
  noteHeard(from) {
    const sender = findAt(this.#core.peers, from)
    if (sender) this.#heardMs.set(sender, Date.now())
  }

  /** @type {(at: Endpoint) => number} since its last packet */
  measureSilenceMs(at) {
    const heardMs = this.#heardMs.get(findAt(this.#core.peers, at)) ?? -Infinity
    return Math.abs(Date.now() - heardMs) // the clock may have been set back
  }

  /**
   * rc.8 takes a member's join for a sign of life, even if a server has passed it on. It would keep
   * a dead direct path for ever, because it ignores introductions to a listed member.
   * @param {Decoded} join
   */
  async expireDeadPath(join) {
    const partner = this.#core.getPeer(join.message?.requesterPeerId)
    const isDirect =
      partner?.write && findAt(this.#core.peers, partner.proxy ?? partner) === partner
    if (!isDirect) return
    await Promise.resolve() // the peer handles the join first
    const heardMs = this.#heardMs.get(partner)
    if (this.#isOverdue(heardMs)) partner.lastUpdate = heardMs
  }
}

/**
 * A heartbeat removes each expired partner by its index, but each removal shifts the later ones.
 * So the second removal would hit a live partner. At the end of the list, it hits none.
 * @type {(core: Core) => Wrapper}
 */
function sortExpiredLast(core) {
  const isExpired = each => !each.indexed && each.lastUpdate + core.config.keepalive < Date.now()
  return onInterval => {
    onInterval?.() // from the program's options
    core.peers.sort((a, b) => Number(isExpired(a)) - Number(isExpired(b)))
  }
}

// --- paths/pool.js ---
// Lets the sockets for hole punching receive, and closes those that nobody uses any more.
//
// Of the sockets that have been silent for five minutes, SPARE_SOCKETS stay open. The partners of
// the others need a new path when they return.

const SILENT_TICKS = 300 // ticks, because the clock also advances in a sleep, and can jump
const SPARE_SOCKETS = 8 // a partner that only sleeps returns on its old path

/**
 * In the runtime, a socket receives only after a call of `bind()`. The peer just sends from its
 * pool, so it would never hear that a punch has succeeded. It reads `socketPool` before each
 * attempt, and replaces each socket that it keeps for a partner. It never closes one.
 *
 * @param {Core} core
 * @returns {Wrapper} for `_onConnection`
 */
function listenOnPool(core) {
  /** @type {Map<UdpSocket, PunchSocket>} */
  const open = new Map()
  let pool = core.socketPool
  const isInPool = socket => pool.includes(socket)
  Object.defineProperty(core, 'socketPool', {
    get() {
      for (const socket of pool ?? []) {
        if (!open.has(socket)) open.set(socket, new PunchSocket(core, socket, isInPool))
      }
      return pool
    },
    set(sockets) {
      pool = sockets
    }
  })

  const listKept = () => [...open.values()].filter(each => !isInPool(each.socket))

  const closeSilent = () => {
    const kept = listKept()
    for (const each of kept) each.silentTicks += 1
    const silent = kept.filter(each => each.silentTicks > SILENT_TICKS)
    silent.sort((a, b) => a.silentTicks - b.silentTicks)
    for (const each of silent.slice(SPARE_SOCKETS)) {
      open.delete(each.socket)
      each.close()
    }
  }
  runEachTick(core, [closeSilent]).then(async () => {
    await waitOneTick(core) // the program's last messages may still be on their way out
    open.forEach(each => each.close())
  })

  // The ping of a partner that has slept lists it anew, but without the socket that it can reach.
  return (accept, ...values) => {
    const [packet, peerId, port, address, proxy, given] = values
    const isNew = !proxy && !core.getPeer(peerId)
    const heard = isNew ? listKept().find(each => each.hasJustHeard({ address, port })) : null
    return accept(packet, peerId, port, address, proxy, given ?? heard?.socket)
  }
}

/**
 * Each bound socket checks every datagram of the page, so each is bound only at its first use.
 * The peer reuses a socket after a second, and takes any sender for its new target. So a socket
 * ignores late replies of earlier targets until a partner keeps it.
 */
class PunchSocket {
  silentTicks = 0
  #target
  #isClosed = false

  /**
   * @param {Core} core
   * @param {UdpSocket} socket
   * @param {(socket: UdpSocket) => boolean} isInPool
   */
  constructor(core, socket, isInPool) {
    const { send, emit } = socket
    this.socket = socket
    socket.legacy = true // rc.8 would open a WebSocket for each
    socket.send = (data, port, address, ...rest) => {
      if (core.closing && isInPool(socket)) return
      // A send would bind a closed socket again.
      if (this.#isClosed) return core.socket.send(data, port, address, ...rest)
      if (!this.#target) socket.bind(0)
      this.#target = { address, port }
      return send.call(socket, data, port, address, ...rest)
    }
    socket.emit = (event, ...values) => {
      // The peer does not listen for errors here, so a failed punch would throw.
      if (event === 'error' && socket.listenerCount(event) === 0) return false
      if (event !== 'message') return emit.call(socket, event, ...values)
      const isStray = !findAt([this.#target], values[1]) && isInPool(socket)
      if (isStray || core.closing) return false
      this.silentTicks = 0
      return emit.call(socket, event, ...values)
    }
  }

  /** @param {Endpoint} sender */
  hasJustHeard(sender) {
    return this.silentTicks === 0 && Boolean(this.#target && findAt([this.#target], sender))
  }

  close() {
    this.#isClosed = true
    if (this.#target) this.socket.close(() => {}) // a socket whose bind has failed would throw
  }
}

// --- paths/punches.js ---
// Keeps the datagrams that open our NAT for a member from delaying all others.

const PUNCH_BYTES = 1
const PUNCH_MS = 10_240 // the member gives up after that long

/**
 * The peer has one send queue, from which a timer takes one datagram at a time. It adds 1024 for
 * each member behind a symmetric NAT. These get a queue of their own, with the same pace.
 * @type {(core: Core) => Wrapper}
 */
function queuePunchesApart(core) {
  let waiting = []

  return (send, data, port, address, socket) => {
    if (data.length !== PUNCH_BYTES) return send(data, port, address, socket)
    if (waiting.length === 0) core._setTimeout(sendNext, 0)
    waiting.push({ data, port, address, untilMs: Date.now() + PUNCH_MS })
  }

  function sendNext() {
    const isUseful = punch => Date.now() < punch.untilMs && !core.closing
    if (!isUseful(waiting[0])) waiting = waiting.filter(isUseful)
    const punch = waiting.shift()
    if (waiting.length > 0) core._setTimeout(sendNext, 0)
    // A punch that fails is no error, because the two members then use a relay.
    if (punch) core.socket.send(punch.data, punch.port, punch.address, () => {})
  }
}

// --- paths/retries.js ---
// Keeps a pair whose punches fail from repeating them every minute. It serves the pairs
// whose introductions have no mark for direct/postponed.js.

const PUNCHING = [NAT.STRATEGY_TRAVERSAL_OPEN, NAT.STRATEGY_TRAVERSAL_CONNECT]
const FALLBACK_ATTEMPTS = 2 // with this count, the peer takes the introducer as its relay
const FALLBACK_MS = 3000 // by then the peer has taken the relay
const PAUSE_HEARTBEATS = 60

/**
 * 0.5.4 removes an idle relayed partner, and punches again at the next introduction. The two ends
 * do so at different times, so a NAT that forgets quickly makes each attempt fail. After two
 * failures, a pair gets one attempt in PAUSE_HEARTBEATS, until either end has another address.
 *
 * A NAT may show each entry another address. The end behind it then pauses first, and takes the
 * relay at once. So our punch has also failed if the partner arrives through the relay meanwhile.
 * @type {(core: Core, entries: Entry[]) => Wrapper}
 */
function pauseFailingPunches(core, entries) {
  const countFailure = (peerId, key) => {
    const partner = core.getPeer(peerId)
    const isDirect = partner && !partner.proxy && !findAt(entries, partner)
    if (!isDirect) core.gate.set(key, (core.gate.get(key) ?? 0) + PAUSE_HEARTBEATS)
  }

  return (introduce, ...values) => {
    const [packet, port, address, data, progress] = values
    const { requesterPeerId: peerId, natType, address: itsAddress } = packet.message
    const isTrying = () => core.gate.has(`CONN${peerId}`) // the peer ignores further introductions
    const needsPunch = PUNCHING.includes(NAT.connectionStrategy(core.natType, natType))
    if (progress || !needsPunch || core.getPeer(peerId)) return introduce(...values)
    const key = `punch ${core.address} ${itsAddress} ${peerId}`
    if (core.gate.get(key) > PAUSE_HEARTBEATS) {
      return introduce(packet, port, address, data, { attempts: FALLBACK_ATTEMPTS })
    }
    const wasTrying = isTrying()
    const attempt = introduce(packet, port, address, data)
    if (isTrying() && !wasTrying) core._setTimeout(() => countFailure(peerId, key), FALLBACK_MS)
    return attempt
  }
}

// --- budget/budget.js ---
// Shares the device's line among the uploads and the channels.
//
// Files and photos fill the line but keep its queue short, so a line of chat never waits long.
// They take turns within one window (capacity.js). Small messages do not wait for it.
//
// The line sends in order. So a response from any receiver shows that all earlier packets have
// left the line, and only the later ones count against the window.
//
// Invariants:
// * A slow or silent receiver holds up no other. Its packets stop counting at the next response to
//   a later one, and the flow with the fewest bytes in flight has the next turn.
// * The timer runs while any bytes count. If no response comes, the line counts as empty.

/** A flow with no larger backlog goes first. */
const SMALL_BACKLOG_BYTES = 4 * FULL_PACKET_BYTES
const TURNS_PER_WINDOW = 3

class Budget {
  capacity = new Capacity()
  #core
  /** @type {Set<Flow>} those that may have something to send, longest wait first */
  #waiting = new Set()
  #sentBytes = 0
  #passedBytes = 0 // those of `#sentBytes` that have left the line
  #presumedBytes = 0 // those that have probably left it, because no response has come
  #timer

  /** @param {Core} core */
  constructor(core) {
    this.#core = core
  }

  /** A turn of several packets needs fewer responses. */
  get turnBytes() {
    return Math.max(this.capacity.windowBytes / TURNS_PER_WINDOW, FULL_PACKET_BYTES)
  }

  get #lineBytes() {
    return this.#sentBytes - Math.max(this.#passedBytes, this.#presumedBytes)
  }

  /**
   * Whether the rest of a flow's backlog may leave at once, without turns.
   * @type {(backlogBytes: number, flyingBytes: number) => boolean}
   */
  mayBurst(backlogBytes, flyingBytes) {
    const othersBytes = Math.max(this.#lineBytes - flyingBytes, 0)
    return this.#waiting.size === 0 && othersBytes + backlogBytes <= this.capacity.burstBytes
  }

  /** @type {(bytes: number) => Departure} for those that leave now */
  charge(bytes) {
    const isEmpty = this.#sentBytes - this.#passedBytes <= FULL_PACKET_BYTES
    this.#sentBytes += bytes
    if (isEmpty && bytes > 0) this.capacity.noteEmptyLine(this.#sentBytes)
    this.#startTimer()
    return { sentMs: steadyMs(), bytes, position: this.#sentBytes }
  }

  /**
   * wake() must follow.
   * @param {Departure} departure the one that has caused a response
   * @param {boolean} isBulk a chat with a near member says nothing about a file for a far one
   */
  noteResponse(departure, isBulk) {
    if (departure.position <= this.#passedBytes) return
    this.#passedBytes = departure.position
    if (isBulk) this.capacity.noteRoundTrip(departure)
    this.#stopTimer()
    this.#startTimer()
  }

  /** @param {Flow} flow it may have something to send */
  wake(flow) {
    this.#waiting.add(flow)
    this.#serve()
  }

  #serve() {
    for (let flow = this.#chooseFlow(); flow; flow = this.#chooseFlow()) {
      if (!this.#hasRoom(flow.countTurnBytes())) return
      this.#waiting.delete(flow)
      this.#waiting.add(flow)
      flow.takeTurn()
    }
  }

  /** @returns {Flow | undefined} it also forgets those that have nothing to send */
  #chooseFlow() {
    let chosen
    let fewestBytes = Infinity
    for (const flow of this.#waiting) {
      if (flow.countTurnBytes() === 0) {
        this.#waiting.delete(flow)
      } else if (flow.countFlyingBytes() < fewestBytes) {
        chosen = flow
        fewestBytes = flow.countFlyingBytes()
      }
    }
    return chosen
  }

  /** @type {(bytes: number) => boolean} on average, the line then has the whole window */
  #hasRoom(bytes) {
    return this.#lineBytes === 0 || this.#lineBytes + bytes / 2 <= this.capacity.windowBytes
  }

  #startTimer() {
    if (this.#lineBytes === 0) return
    this.#timer ??= this.#core._setTimeout(() => this.#timeOut(), this.capacity.silenceMs)
  }

  #stopTimer() {
    if (this.#timer !== undefined) this.#core._clearTimeout(this.#timer)
    this.#timer = undefined
  }

  #timeOut() {
    this.#timer = undefined
    this.#presumedBytes = this.#sentBytes
    if (!this.#core.closing) this.#serve()
  }
}

// --- budget/capacity.js ---
// Estimates how many bytes the device's line takes without a long queue.
//
// The window is the highest recent rate of arrivals, times the *horizon*: the round trip of the
// empty line, plus the queue that we allow. While responses take less than the horizon, the window
// grows with each round trip. On a full line, the queue settles at the allowed length. A radio's
// jitter stays within the horizon, so it does not count as a queue.
//
// Two things change the horizon:
//
// late responses  The path may have become longer. So we let the line run empty now and then, and
//                 measure its round trip again, as BBR does.
// many losses     The line's queue is shorter than the one that we allow. The horizon then stays
//                 below the round trip at which that queue overflows.
//
// Either sign shows that the line is *limited*. Until then, it counts as fast.

const ALLOWED_QUEUE_MS = 200
const FIRST_ROUND_TRIP_MS = 100
const LEAST_ROUND_TRIP_MS = 1 // the rate needs an interval, also if the clock has been set back
const LONGEST_ROUND_TRIP_MS = 4000 // a sleep is no round trip
const FIRST_BUDGET_BYTES = 10 * FULL_PACKET_BYTES // the initial window of RFC 6928
const STARTUP_GAIN = 2 // or the window would grow slowly on a long way
const LEAST_BUDGET_BYTES = 2 * FULL_PACKET_BYTES
const ESTIMATE_HOLDS_MS = 2000
const DRAIN_AFTER_MS = 2000
const DRAIN_AFTER_ROUND_TRIPS = 20 // a drain costs about one
const OVERFLOW_LOSS_SHARE = 0.15 // a radio also loses packets on an empty line, but fewer
const LOSS_MEMORY_PACKETS = 32
const OVERFLOW_DECREASE = 0.7
const LEAST_HORIZON_ROUND_TRIPS = 1.5 // so that the window can still grow
const REMEMBERED_MS = 60_000 // the device may be on another line by then
const LARGEST_BURST_BYTES = 64 * FULL_PACKET_BYTES

class Capacity {
  #rate = new ArrivalRate()
  #emptyRoundTripMs = FIRST_ROUND_TRIP_MS
  #latestRoundTripMs = FIRST_ROUND_TRIP_MS
  #measuredMs = -Infinity // when the line was last empty
  #estimatedMs = -Infinity // when `#emptyRoundTripMs` was last set
  #emptyPosition = 0 // the first response from there on measures the empty line
  #isDraining = false
  #lossShare = 0 // a moving average
  #overflow = { atMs: -Infinity, horizonMs: Infinity }
  #full = { atMs: -Infinity, bytes: Infinity } // the window when the line was last full

  get windowBytes() {
    if (this.#isDraining) return LEAST_BUDGET_BYTES
    if (this.isLimited) return Math.max(this.#provenBytes, LEAST_BUDGET_BYTES)
    return STARTUP_GAIN * this.#provenBytes + FIRST_BUDGET_BYTES
  }

  /** So much may leave at once. */
  get burstBytes() {
    return Math.min(isRecent(this.#full) ? this.#full.bytes : Infinity, LARGEST_BURST_BYTES)
  }

  /** After so long without any response, all receivers are probably silent. */
  get silenceMs() {
    return Math.max(this.#latestRoundTripMs, this.#emptyRoundTripMs) + ALLOWED_QUEUE_MS
  }

  get isLimited() {
    return isRecent(this.#full)
  }

  get #provenBytes() {
    return this.#rate.peakBytesPerMs * this.#horizonMs
  }

  get #horizonMs() {
    const usualMs = this.#emptyRoundTripMs + ALLOWED_QUEUE_MS
    if (!isRecent(this.#overflow)) return usualMs
    const leastMs = LEAST_HORIZON_ROUND_TRIPS * this.#emptyRoundTripMs
    return Math.min(Math.max(this.#overflow.horizonMs, leastMs), usualMs)
  }

  /** @param {Departure} departure its response has just come */
  noteRoundTrip({ sentMs, position }) {
    const measuredMs = Math.max(steadyMs() - sentMs, LEAST_ROUND_TRIP_MS)
    const roundTripMs = Math.min(measuredMs, LONGEST_ROUND_TRIP_MS)
    const wasEmpty = position >= this.#emptyPosition
    if (wasEmpty) this.#emptyPosition = Infinity
    this.#latestRoundTripMs = roundTripMs
    // The growing batches of a start take longer on a slow line, even if it is empty.
    const mayRise = this.isLimited || sentMs > this.#estimatedMs + ESTIMATE_HOLDS_MS
    if ((wasEmpty && mayRise) || roundTripMs < this.#emptyRoundTripMs) {
      this.#emptyRoundTripMs = roundTripMs
      this.#estimatedMs = steadyMs()
      this.#measuredMs = steadyMs()
    }
    if (roundTripMs <= this.#horizonMs) return
    const pauseMs = Math.max(DRAIN_AFTER_MS, DRAIN_AFTER_ROUND_TRIPS * this.#emptyRoundTripMs)
    this.#isDraining ||= !this.isLimited || sentMs > this.#measuredMs + pauseMs
    this.#noteFull()
  }

  /** @param {number} position of a departure that has at most one packet ahead of it */
  noteEmptyLine(position) {
    this.#emptyPosition = Math.min(this.#emptyPosition, position)
    this.#isDraining = false
    this.#measuredMs = steadyMs()
  }

  /** @param {number} bytes that a receiver has confirmed */
  noteArrival(bytes) {
    this.#rate.add(bytes, this.#horizonMs)
    this.#full.bytes = Math.max(this.#full.bytes, this.#provenBytes)
    const packets = Math.ceil(bytes / FULL_PACKET_BYTES)
    this.#lossShare *= (1 - 1 / LOSS_MEMORY_PACKETS) ** packets
  }

  /** A flow has lost nothing for a while, so the others' losses are not those of our line. */
  noteSoundFlow() {
    this.#lossShare = 0
  }

  /**
   * Each flow reports at most one loss for each round trip, so a lossy receiver weighs little.
   * @param {Departure} departure
   */
  noteLoss({ bytes }) {
    if (bytes === 0) return // a small message overflows no queue
    this.#lossShare += (1 - this.#lossShare) / LOSS_MEMORY_PACKETS
    if (this.#lossShare < OVERFLOW_LOSS_SHARE) return
    this.#lossShare = 0
    this.#overflow = { atMs: steadyMs(), horizonMs: OVERFLOW_DECREASE * this.#latestRoundTripMs }
    this.#noteFull()
  }

  #noteFull() {
    this.#full = { atMs: steadyMs(), bytes: this.#provenBytes }
  }
}

/** @type {(finding: {atMs: number}) => boolean} */
function isRecent({ atMs }) {
  return steadyMs() - atMs < REMEMBERED_MS
}

// --- budget/rate.js ---
// Measures the highest rate at which the receivers have lately confirmed our bytes.

const PEAK_MS = 4000 // it outlasts the pause in which the line runs empty

class ArrivalRate {
  /** @type {{atMs: number, bytes: number}[]} those of the last interval, oldest first */
  #arrivals = []
  #arrivedBytes = 0 // their sum
  #earlierMs = Infinity // of the arrival before them
  /** @type {{atMs: number, bytesPerMs: number}[]} each is faster than all later ones */
  #peaks = []

  get peakBytesPerMs() {
    return this.#peaks.find(each => each.atMs > steadyMs() - PEAK_MS)?.bytesPerMs ?? 0
  }

  /** @type {(bytes: number, intervalMs: number) => void} the rate is a mean over that interval */
  add(bytes, intervalMs) {
    const atMs = steadyMs()
    const fromMs = atMs - intervalMs
    this.#arrivals.push({ atMs, bytes })
    this.#arrivedBytes += bytes
    while (this.#arrivals[0].atMs < fromMs) {
      const earlier = this.#arrivals.shift()
      this.#arrivedBytes -= earlier.bytes
      this.#earlierMs = earlier.atMs
    }
    // The first response of the interval also confirms what has arrived since the one before it.
    const gapMs = Math.min(Math.max(fromMs - this.#earlierMs, 0), intervalMs)
    const bytesPerMs = this.#arrivedBytes / (intervalMs + gapMs)
    const isStillPeak = each => each.bytesPerMs > bytesPerMs && each.atMs > atMs - PEAK_MS
    this.#peaks = [...this.#peaks.filter(isStillPeak), { atMs, bytesPerMs }]
  }
}

// --- budget/window.js ---
// The congestion window of one flow, for the losses on the way to its receiver.
//
// It follows NewReno (RFC 9002) with the decrease of CUBIC, and tells capacity.js what it learns.

const LEAST_WINDOW_BYTES = 4 * FULL_PACKET_BYTES
const SOUND_BYTES = 12 * FULL_PACKET_BYTES
const WINDOW_DECREASE = 0.7

class CongestionWindow {
  bytes = LEAST_WINDOW_BYTES
  /** Whether it has seen a loss or a stall. */
  isTroubled = false
  #capacity
  #largestBytes
  #slowStartUntilBytes
  #cutMs = -Infinity
  #losslessBytes = 0

  /**
   * @param {Budget} budget
   * @param {number} largestPackets
   */
  constructor({ capacity }, largestPackets) {
    this.#capacity = capacity
    this.#largestBytes = largestPackets * FULL_PACKET_BYTES
    this.#slowStartUntilBytes = this.#largestBytes
  }

  /** @type {(departure: Departure, flyingBytes: number) => void} */
  noteArrival({ bytes, sentMs }, flyingBytes) {
    this.#capacity.noteArrival(bytes)
    this.#losslessBytes += bytes
    if (this.#losslessBytes > SOUND_BYTES) this.#capacity.noteSoundFlow()
    const isUsed = 2 * flyingBytes >= this.bytes // a sparse chat proves nothing about the path
    if (!isUsed || sentMs < this.#cutMs) return
    const isSlowStart = this.bytes < this.#slowStartUntilBytes
    const growthBytes = isSlowStart ? bytes : (FULL_PACKET_BYTES * bytes) / this.bytes
    this.bytes = Math.min(this.bytes + growthBytes, this.#largestBytes)
  }

  /** @param {Departure} departure all losses of one round trip count once */
  noteLoss(departure) {
    this.#losslessBytes = 0
    if (departure.sentMs < this.#cutMs) return
    this.#capacity.noteLoss(departure)
    this.isTroubled = true
    this.#cutMs = steadyMs()
    this.bytes = Math.max(WINDOW_DECREASE * this.bytes, LEAST_WINDOW_BYTES)
    this.#slowStartUntilBytes = this.bytes
  }

  /** After a stall, the path may be another one. */
  restart() {
    this.isTroubled = true
    this.bytes = LEAST_WINDOW_BYTES
  }
}

// --- direct/channel.js ---
// The direct messages between us and one member.
//
// If the member has this module, they arrive once and in the order of their emits, or the program
// is told. Nothing is sent again to a member that has restarted, and nothing arrives after its ttl.
//
// undecided  No hello has come yet, so the member may lack this module. Each message goes out at
//            once as an early copy, which only other software delivers, and also waits here.
// open       Its hello has come. sender.js and receiver.js do the work.
// plain      It has sent none for UNDECIDED_TICKS. Each message goes out once.
// ended      The member has left or restarted, or our peer has closed. Nothing leads out of it.
//
// Invariants:
// * Each message gets one outcome, and waits here only until then.
// * The waiting messages have at most QUEUE_BYTES.
// * After one report of a loss, the next needs a confirmation in between. So a departure causes one.
//   That also holds for each room that the member has not opened again after a restart.
// * While nothing is unconfirmed, the channel sends only receipts, a few probes after a detour, and
//   those that check the path of fleeting messages.

const UNDECIDED_TICKS = 35 // until our last hello has had its response
const ATTEMPTS_PER_HELLO = 3

/**
 * @typedef {object} ChannelHooks
 * @property {Route} route the fields that lead a packet to the member
 * @property {Timers} timers
 * @property {Budget} budget
 * @property {Paths} paths
 * @property {(packet: Decoded, to?: Endpoint) => void} send on the current path, unless `to` is given
 * @property {(packets: Decoded[], from: Endpoint) => void} deliver those of one message
 * @property {(packet: Decoded) => boolean} isOfOpenRoom
 * @property {() => void} sayHello
 * @property {() => void} reportLoss
 * @property {(isUnconfirmed: boolean) => void} noteUnconfirmed whether a message awaits a receipt
 */

class Channel {
  /** @type {'undecided' | 'open' | 'plain' | 'ended'} */
  #state = 'undecided'
  #hooks
  #firstSeq
  #stamps
  #sender
  #receiver
  #pathFinder
  /** @type {Set<DirectMessage>} in the order of their emits */
  #waiting = new Set()
  #waitingBytes = 0
  /** @type {Map<DirectMessage, (value?: unknown) => void>} only of waiting messages */
  #blockedEmits = new Map()
  #ticks = 0
  #hasSentUnconfirmable = false // if a hello then comes, that may have been a loss
  #hasReported = false
  /** @type {Set<string>} the member has refused their last message, and the program knows that */
  #refusedRooms = new Set()
  /** @type {DirectOutcome} of a message in the states `plain` and `ended` */
  #lateOutcome = 'unconfirmable'

  /**
   * @param {ChannelHooks} hooks
   * @param {Channel} [former] a late hello can bring its IDs back, so we do not reuse its numbers
   */
  constructor(hooks, former) {
    this.#hooks = hooks
    this.#firstSeq = former ? (former.#sender?.nextSeq ?? former.#firstSeq) : 0
    // A member that slept when we met it often wakes at another endpoint, and so arrives anew.
    if (former && !former.#sender) this.#hasSentUnconfirmable = former.#hasSentUnconfirmable
  }

  get isOpen() {
    return this.#state === 'open'
  }

  get isSilent() {
    return !this.isOpen || this.#sender.isStalled
  }

  get waitingBytes() {
    return this.#waitingBytes
  }

  /** @type {(ourId: string, hello: Hello) => void} one with an ID */
  readHello(ourId, { id, clockMs }) {
    if (this.#state === 'open' || this.#state === 'ended') return
    this.#open(new Stamps(ourId, id), clockMs)
  }

  /** Runs once a tick. */
  tick() {
    this.#ticks += 1
    // On some systems, the timer of a ttl stands still while the device sleeps.
    for (const message of this.#waiting) {
      if (message.expiresMs <= steadyMs()) this.#abandon(message)
    }
    if (this.isOpen) this.#pathFinder.tick()
    if (this.#state === 'undecided' && this.#ticks >= UNDECIDED_TICKS) this.#becomePlain()
  }

  /** The member has the module after all, or has not been there. */
  reportUnconfirmable() {
    if (this.#hasSentUnconfirmable) this.#reportLoss()
    this.#hasSentUnconfirmable = false
  }

  /** A message has gone out past the channel. */
  noteFleeting() {
    if (this.isOpen) this.#pathFinder.noteFleeting()
  }

  /** Ends all waiting messages. Later ones use the same channel. */
  giveUp() {
    this.#fail([...this.#waiting], this.#lossOutcome)
  }

  /** @param {'undelivered' | 'closed'} outcome of the messages that wait in an open channel */
  end(outcome) {
    const isUnknown = !this.isOpen && outcome === 'undelivered'
    const closesTooSoon = this.isOpen && outcome === 'closed' && this.#waiting.size > 0
    if (closesTooSoon) {
      this.#sender.sendRest()
      this.#reportLoss()
    }
    this.#state = 'ended'
    if (!isUnknown) this.#lateOutcome = outcome
    this.#fail([...this.#waiting], this.#lateOutcome)
    this.#sender?.stop()
  }

  /**
   * Gives a message its place in the order. fill() or cancel() must follow.
   * @type {(ttlMs: number | undefined) => DirectMessage}
   */
  reserve(ttlMs) {
    /** @type {DirectMessage} */
    const message = { numberedParts: 0, bytes: 0 }
    message.outcome = new Promise(resolve => (message.settle = resolve))
    this.#waiting.add(message)
    if (this.#state === 'plain' || this.#state === 'ended') {
      // A member that has left may still be there. But without a channel, nothing enforces a ttl.
      message.goesOutOnce = ttlMs === undefined
      this.cancel(message, this.#lateOutcome)
      return message
    }
    this.#sender?.add(message)
    this.#noteUnconfirmed()
    if (ttlMs === undefined) return message
    message.expiresMs = steadyMs() + ttlMs
    message.timer = this.#hooks.timers.set(() => this.#abandon(message), ttlMs)
    return message
  }

  /** @type {(message: DirectMessage, packets: Decoded[]) => Decoded[]} what the peer must send */
  fill(message, packets) {
    if (!this.#waiting.has(message)) return message.goesOutOnce ? packets : []
    const bytes = packets.reduce((sum, packet) => sum + weighPacket(packet), 0)
    if (this.#waitingBytes + bytes > QUEUE_BYTES) this.#abandon(message)
    else this.#enqueue(message, packets, bytes)
    return this.isOpen ? [] : packets.map(markEarly)
  }

  /** @type {(message: DirectMessage, outcome: DirectOutcome) => void} */
  cancel(message, outcome) {
    this.#settle(message, outcome)
    this.#sender?.flush()
  }

  /**
   * Resolves when the queue is short, the member is silent, or the message has its outcome.
   * @type {(message: DirectMessage) => Promise<void>}
   */
  async awaitRoom(message) {
    if (!this.#isBlocking || !this.#waiting.has(message)) return
    await new Promise(resolve => this.#blockedEmits.set(message, resolve))
  }

  /** @type {(packet: Decoded, from: Endpoint) => boolean} whether the member has sent it */
  read(packet, from) {
    const stamp = this.isOpen && this.#stamps.read(packet)
    if (!stamp) return false
    if (isReceipt(stamp.kind)) {
      this.#pathFinder.readReceipt(stamp)
      this.#sender.readReceipt(stamp, packet.message)
    } else {
      this.#receiver.read(packet, stamp, from)
    }
    return true
  }

  /** @type {(message: DirectMessage, packets: Decoded[], bytes: number) => void} */
  #enqueue(message, [head, ...fragments], bytes) {
    // The head has the fields of the whole message.
    const bare = fragments.map(each => makeBarePacket(this.#hooks.route, each.message))
    const room = Buffer.from(head.subclusterId).toString('base64')
    Object.assign(message, { packets: [head, ...bare], bytes, room })
    this.#waitingBytes += bytes
    this.#sender?.flush()
  }

  /** @type {(stamps: Stamps, itsClockMs: number) => void} */
  #open(stamps, itsClockMs) {
    const { route, timers, budget, paths, send, deliver, isOfOpenRoom } = this.#hooks
    this.#state = 'open'
    this.#stamps = stamps
    this.#receiver = new Receiver({
      timers,
      deliver,
      isOfOpenRoom,
      sendReceipt: (stamp, bits, to) => send(stamps.write(makeBarePacket(route, bits), stamp), to)
    })
    const senderHooks = {
      timers,
      budget,
      countBacklog: () => this.#waitingBytes,
      send: (packet, stamp, way) => send(stamps.write(packet ?? makeBarePacket(route), stamp), way),
      onConfirmed: message => this.#settle(message, 'confirmed'),
      onRefused: message => this.#handleRefusal(message.room),
      onStalled: attempt => this.#handleStall(attempt),
      onHopeless: () => this.giveUp()
    }
    this.#sender = new Sender(senderHooks, { firstSeq: this.#firstSeq, itsClockMs })
    this.#pathFinder = new PathFinder(paths, this.#sender)
    this.reportUnconfirmable()
    for (const message of this.#waiting) this.#sender.add(message)
    this.#noteUnconfirmed()
    this.#sender.flush()
  }

  #noteUnconfirmed() {
    if (this.#sender) this.#hooks.noteUnconfirmed(this.#waiting.size > 0)
  }

  #becomePlain() {
    this.#state = 'plain'
    this.giveUp()
  }

  /**
   * A refusal for each message would hold up the other rooms, by one round trip each.
   * @param {string} room
   */
  #handleRefusal(room) {
    const refused = [...this.#waiting].filter(message => message.room === room)
    this.#fail(refused, 'undelivered')
    this.#refusedRooms.add(room)
  }

  /** @param {number} attempt */
  #handleStall(attempt) {
    this.#pathFinder.seekDetour(attempt)
    // The member may lack our ID, or it has restarted or given us up.
    if (attempt % ATTEMPTS_PER_HELLO === 1) this.#hooks.sayHello()
    this.#unblockEmits()
  }

  /** @returns {DirectOutcome} before the channel opens, an early copy may have been delivered */
  get #lossOutcome() {
    return this.isOpen ? 'undelivered' : 'unconfirmable'
  }

  /** @param {DirectMessage} message */
  #abandon(message) {
    this.cancel(message, this.#lossOutcome)
  }

  /** @type {(messages: DirectMessage[], outcome: DirectOutcome) => void} */
  #fail(messages, outcome) {
    // From the newest on, so that the sender has nothing left to release with a probe.
    for (const message of messages.reverse()) this.#settle(message, outcome)
  }

  /** @type {(message: DirectMessage, outcome: DirectOutcome) => void} */
  #settle(message, outcome) {
    if (!this.#waiting.delete(message)) return
    this.#waitingBytes -= message.bytes
    if (message.timer !== undefined) this.#hooks.timers.clear(message.timer)
    if (outcome !== 'confirmed') this.#sender?.withdraw(message)
    if (outcome === 'unconfirmable') message.goesOutOnce = true // if the peer still seals it
    this.#noteOutcome(outcome, message.room)
    this.#noteUnconfirmed()
    message.settle(outcome)
    this.#unblockEmit(message)
    this.#unblockEmits()
  }

  /** @type {(outcome: DirectOutcome, room: string | undefined) => void} */
  #noteOutcome(outcome, room) {
    if (outcome === 'confirmed') {
      this.#hasReported = false
      this.#refusedRooms.delete(room)
    } else if (outcome === 'unconfirmable') {
      this.#hasSentUnconfirmable = true
    } else if (outcome === 'undelivered' && !this.#refusedRooms.has(room)) {
      this.#reportLoss()
    }
  }

  #reportLoss() {
    if (!this.#hasReported) this.#hooks.reportLoss()
    this.#hasReported = true
  }

  get #isBlocking() {
    return !this.isSilent && this.#waitingBytes > SHORT_QUEUE_BYTES
  }

  #unblockEmits() {
    if (this.#isBlocking) return
    for (const message of this.#blockedEmits.keys()) this.#unblockEmit(message)
  }

  /** @param {DirectMessage} message */
  #unblockEmit(message) {
    this.#blockedEmits.get(message)?.()
    this.#blockedEmits.delete(message)
  }
}

// --- direct/detours.js ---
// Finds a path for a channel: a detour when it stalls, and afterwards the direct path again.
//
// A path is taken only when the receipt of a probe has shown that it works in both directions.
// A relay must be the first to respond in a stall, but a direct path always wins.

const RETURN_TICKS = [1, 2, 4, 8, 16, 32] // since the pair has left its direct path
const LATER_RETURN_TICKS = 30 // only while we send messages, so that an idle pair stays silent
const OPEN_PROBES = 16

class PathFinder {
  #paths
  #sender
  /** @type {Map<number, Way>} by serial */
  #probes = new Map()
  /** @type {Way | undefined} the direct path to which we try to return */
  #unusedDirect
  #ticks = 0
  #probedSeq = 0
  #hasSentFleeting = false // since the last probe of the direct path

  /**
   * @param {Paths} paths
   * @param {import('./sender.js').Sender} sender
   */
  constructor(paths, sender) {
    this.#paths = paths
    this.#sender = sender
  }

  /** @param {number} attempt counts from 0 in each stall */
  seekDetour(attempt) {
    this.#paths.checkOwnEndpoint()
    for (const way of this.#paths.listDetours(attempt)) this.#probe(way)
  }

  /** No receipt follows a fleeting message, so only a probe shows that its path has died. */
  noteFleeting() {
    this.#hasSentFleeting = true
    if (this.#paths.isDirectPathQuiet()) this.#sender.checkPath()
  }

  tick() {
    const direct = this.#paths.findUnusedDirect()
    if (direct !== this.#unusedDirect || this.#sender.isStalled) this.#ticks = 0
    this.#unusedDirect = direct
    if (!direct || this.#sender.isStalled) return
    this.#ticks += 1
    const hasSent = this.#hasSentFleeting || this.#sender.nextSeq !== this.#probedSeq
    const isLaterTurn = hasSent && this.#ticks % LATER_RETURN_TICKS === 0
    if (!RETURN_TICKS.includes(this.#ticks) && !isLaterTurn) return
    this.#probedSeq = this.#sender.nextSeq
    this.#hasSentFleeting = false
    this.#probe(direct)
  }

  /** @param {Stamp} receipt before the sender reads it, which ends a stall */
  readReceipt({ serial }) {
    const way = this.#probes.get(serial)
    this.#probes.delete(serial)
    if (way && (way.isDirect || this.#sender.isStalled)) this.#paths.take(way)
  }

  /** @param {Way} way */
  #probe(way) {
    setNewest(this.#probes, this.#sender.probe(way), way, OPEN_PROBES)
  }
}

// --- direct/direct.js ---
// Connects member.emit() and the peer's packets to the channel of each member (channel.js).
//
// The peer still seals and splits a message. We take its packets away before they are sent, and
// hand the peer each received message whole.

/** In a received message that has come through a channel, as by `steadyMs()`. */
const TTL_END = Symbol('end')
/** Among the options of an emit, if the channel will notice a dead path by itself. */
const HAS_PATH_CHECK = Symbol('path check')
const FLEETING_MS = 1000 // a message with a shorter ttl goes out once, past the channel
const LONGEST_TTL_MS = 86_400_000
const FILL_MESSAGE = Symbol('fill') // among the options of an emit
const DIRECT_ERRORS = {
  undelivered: 'The member has not confirmed a direct message, so it may be lost.',
  unconfirmable:
    'The direct message went out once, and cannot be confirmed: its ttl is under a second, ' +
    'or the member lacks the current socket-relay.js.',
  closed: 'The peer has closed before the member confirmed a direct message.'
}

class DirectMessages {
  #core
  #budget
  #partners
  #ways
  #postponed
  #eventsAhead
  #unconfirmed
  /** @type {Map<string, Channel>} by peer ID, for the members that are there */
  #channels = new Map()
  /** @type {Map<string, Channel>} those that have ended before they opened, for their successors */
  #unopened = new Map()
  /** @type {Set<Promise<void>>} of the packets that are still being encoded */
  #sends = new Set()
  /** @type {Set<string>} the peer IDs whose `undelivered` is due, at first those of the last start */
  #untold
  #startMs = steadyMs()

  /** @param {Pick<Parts, 'core' | 'entries' | 'budget' | 'relays' | 'partners' | 'eventsAhead'>} parts */
  constructor(parts) {
    this.#core = parts.core
    this.#budget = parts.budget
    this.#partners = parts.partners
    this.#ways = new Ways(parts)
    this.#postponed = new PostponedPunches(parts.core, peerId => this.#ways.isDirect(peerId))
    this.#eventsAhead = parts.eventsAhead
    this.#unconfirmed = new UnconfirmedMembers(parts.core)
    this.#untold = new Set(this.#unconfirmed.takeFormer())
  }

  /** @type {(peerId: string, sayHello: () => void) => void} it replaces the member's channel */
  beginChannel(peerId, sayHello) {
    const core = this.#core
    const former = this.#channels.get(peerId) ?? this.#unopened.get(peerId)
    this.#unopened.delete(peerId)
    former?.end('undelivered')
    this.#postponed.restart(peerId)
    const [usr3, usr4] = [peerId, core.peerId].map(id => Buffer.from(id, 'hex'))
    let delivery = Promise.resolve()
    const hooks = {
      route: { clusterId: Buffer.from(core.clusterId, 'base64'), usr3, usr4 },
      timers: {
        set: (action, ms) => core._setTimeout(action, ms),
        clear: timer => core._clearTimeout(timer)
      },
      budget: this.#budget,
      paths: this.#ways.bindTo(peerId),
      send: (packet, to) => this.#send(peerId, packet, to),
      deliver: (packets, from, ttlEndMs) => {
        delivery = delivery.then(() => this.#deliver(peerId, packets, from, ttlEndMs))
      },
      isOfOpenRoom: packet => core.encryption.has(packet.subclusterId.toString('base64')),
      sayHello,
      noteUnconfirmed: isUnconfirmed => this.#unconfirmed.note(peerId, isUnconfirmed),
      reportLoss: () => this.#reportLoss(peerId)
    }
    this.#channels.set(peerId, new Channel(hooks, former))
  }

  /** @type {(peerId: string, wasAbsent: boolean) => void} */
  endChannel(peerId, wasAbsent) {
    const channel = this.#channels.get(peerId)
    if (channel && !channel.isOpen) setNewest(this.#unopened, peerId, channel, REMEMBERED_MEMBERS)
    channel?.end('undelivered')
    if (wasAbsent) this.noteAbsent(peerId)
    this.#channels.delete(peerId)
    this.#postponed.remove(peerId)
  }

  /** @param {string} peerId of a member that has not been there since we met it */
  noteAbsent(peerId) {
    this.#channels.get(peerId)?.reportUnconfirmable()
  }

  /** @type {Wrapper} for `close`; the last packets need the socket for a few more microtasks */
  endAll = close => {
    for (const channel of this.#channels.values()) channel.end('closed')
    if (this.#sends.size === 0) return close()
    return Promise.allSettled(this.#sends).then(() => close())
  }

  /** @type {(peerId: string) => boolean} */
  sendsReceipts(peerId) {
    return Boolean(this.#channels.get(peerId)?.isOpen)
  }

  /** @type {(peerId: string, ourId: string, hello: Hello, from: Endpoint) => void} */
  readHello(peerId, ourId, hello, from) {
    this.#ways.noteSource(peerId, from)
    this.#channels.get(peerId).readHello(ourId, hello)
  }

  /** Runs once a tick. */
  check() {
    for (const channel of this.#channels.values()) channel.tick()
    this.#postponed.check()
  }

  /** Call this while the program listens to `#error`. It has a tick to add further listeners. */
  tellLosses() {
    if (steadyMs() < this.#startMs + TICK_MS) return
    for (const peerId of this.#untold) this.tellLoss(peerId)
  }

  /**
   * Fires `undelivered` if it is due. Programs take that for a departure, so it must not follow the
   * member's next `#join`. A member that quits is ordinary, so this prints nothing.
   * @param {string} peerId
   */
  async tellLoss(peerId) {
    if (this.#untold.delete(peerId)) this.#core.onError(makeDirectError('undelivered', peerId))
  }

  /**
   * A program may keep the object of a member that has left, and that may return.
   * @type {(peerId: string) => Wrapper} for the member's `emit`
   */
  makeEmitter(peerId) {
    let channel = this.#channels.get(peerId)
    return async (emit, name, value, options) => {
      channel = this.#channels.get(peerId) ?? channel
      const ttlMs = options?.ttl > 0 ? Math.min(options.ttl, LONGEST_TTL_MS) : undefined
      const emitWith = more => emit(name, value, { ...options, ...more })
      if (ttlMs < FLEETING_MS) {
        channel.noteFleeting()
        const marks = { [HAS_PATH_CHECK]: channel.isOpen && this.#ways.isDirect(peerId) }
        return trackDirect(await emitWith(marks), 'unconfirmable', peerId)
      }
      const turn = takeTurn()
      const sendEarlier = head =>
        this.#eventsAhead.sendCopies({ peerId, turn }, head, copy => this.#ways.send(peerId, copy))
      return emitThrough(channel, emitWith, { ttlMs, peerId, sendEarlier })
    }
  }

  /** @type {Wrapper} for `_message2packets` */
  takePackets = async (split, type, sealed, fields) => {
    const packets = await split(type, sealed, fields)
    if (!fields[FILL_MESSAGE]) return packets
    const toSend = await fields[FILL_MESSAGE](packets)
    limitQueues([...this.#channels.values()])
    return toSend
  }

  /** @type {Wrapper} for `_onStream` */
  takeStamped = async (onStream, packet, port, address, ...rest) => {
    const isForUs = packet.usr3.toString('hex') === this.#core.peerId
    if (!isForUs || !isStamped(packet)) return onStream(packet, port, address, ...rest)
    const peerId = packet.usr4.toString('hex')
    const from = { address, port }
    if (!this.#channels.get(peerId)?.read(packet, from)) return
    this.#ways.noteSource(peerId, from)
    liftRateLimit(this.#core, from) // the window is limit enough
  }

  /** @type {Wrapper} for `_onIntro`; the peer passes its `progress` when it repeats the call */
  punchAgain = (onIntro, ...values) => {
    const [packet, port, address, data, progress] = values
    const introduce = (given = progress) => onIntro(packet, port, address, data, given)
    if (progress) return introduce()
    const mark = this.#ways.isServer({ address, port }) && packet.usr4[0]
    if (mark === PUNCH_MARK) return this.#ways.punchNow(packet, () => introduce({ attempts: 0 }))
    if (mark === WAIT_MARK) {
      this.#postponed.add(packet, { address, port })
      return introduce({ attempts: FALLBACK_ATTEMPTS })
    }
    // Only a member with a channel does the same at its end.
    const hasChannel = this.sendsReceipts(packet.message.requesterPeerId)
    return hasChannel ? this.#ways.punchAgain(packet, introduce) : introduce()
  }

  /** @type {Wrapper} for `_onConnection` */
  notePunched = async (accept, ...values) => {
    const [, peerId, port, address, proxy] = values
    await accept(...values)
    if (!proxy) this.#ways.noteConnection(peerId, { address, port })
  }

  /** @type {(peerId: string, packet: Decoded, to?: Endpoint) => void} */
  #send(peerId, packet, to) {
    const sending = Packet.encode(packet).then(data => {
      if (!this.#core.closing) this.#ways.send(peerId, data, to)
    })
    this.#sends.add(sending)
    sending.finally(() => this.#sends.delete(sending))
  }

  /** @type {(id: string, packets: Decoded[], from: Endpoint, endMs: number) => Promise<void>} */
  async #deliver(peerId, packets, { address, port }, endMs) {
    const core = this.#core
    const partner = core.getPeer(peerId) ?? this.#partners.find(peerId)
    if (!partner) return
    try {
      const packet = Object.assign(joinParts(packets), { [TTL_END]: endMs })
      await core.onStream(packet, partner, port, address)
    } catch (error) {
      warnOnce('a direct message could not be delivered.', error)
    }
  }

  /**
   * A listener must not run amid a change of the channel.
   * @param {string} peerId
   */
  async #reportLoss(peerId) {
    this.#untold.add(peerId)
    await Promise.resolve()
    this.tellLoss(peerId)
  }
}

/**
 * The peer hashes and seals at a pace of its own, so the message gets its place before that.
 * @param {Channel} channel
 * @param {(options: object) => Promise<any>} emitWith
 * @param {{ttlMs?: number, peerId: string, sendEarlier: (head: Decoded) => Promise<void>}} details
 */
async function emitThrough(channel, emitWith, { ttlMs, peerId, sendEarlier }) {
  const message = channel.reserve(ttlMs)
  let taken
  const fill = async packets => {
    await Packet.encode(packets[0]) // it throws if the program's options do not fit
    await sendEarlier(packets[0])
    taken = packets
    return channel.fill(message, packets)
  }
  let result
  try {
    result = await emitWith({ [FILL_MESSAGE]: fill })
  } catch (error) {
    channel.cancel(message, 'rejected')
    throw error
  }
  if (!taken) channel.cancel(message, 'undelivered') // the peer knows no way to the member
  await channel.awaitRoom(message)
  return trackDirect(result?.[0] ? result : taken, message.outcome, peerId)
}

/** @type {(result: any, outcome: DirectOutcome | Promise<DirectOutcome>, peerId: string) => object} */
function trackDirect(result, outcome, peerId) {
  const subject = result ?? []
  trackSending(subject, async () => {
    const code = await outcome
    return code === 'confirmed' ? code : makeDirectError(code, peerId)
  })
  return subject
}

/** @type {(code: string, peerId: string) => Error} */
function makeDirectError(code, peerId) {
  const text = `${DIRECT_ERRORS[code]} The member is ${peerId}.`
  return Object.assign(makeSendError(code, text), { peerId })
}

/** @type {(packets: Decoded[]) => Decoded} as the peer composes them */
function joinParts([head, ...fragments]) {
  if (head.index < 0) return head
  const { meta, ts } = head.message
  meta.ts ||= ts
  const message = Buffer.concat(fragments.map(each => each.message))
  return Object.assign(head.copy(), { message, meta, index: -1, isComposed: true })
}

// --- direct/order.js ---
// Keeps a direct message from overtaking the small events that were emitted before it.
//
// An event takes the way through a server, and a direct message often a shorter one. So a member
// gets its own copy of each event that is still on its way, just ahead of the message. An event is
// on its way until a server sends it back to us. One that the outbox holds back gets no copy.

const ORDERED_BYTES = 4096 // of a small event
const ORDERED_PACKETS = 64 // of all events on their way
const EARLIER_EMIT_MS = 100 // a direct message waits no longer for an earlier emit
const COPY_HOPS = 2 // the member need not carry it to a server
const NOTE_PACKETS = Symbol('note') // in the fields of an event
const TURN = Symbol('turn') // among the options of an emit

let turns = 0

/** Counts the program's emits. The peer takes them at a pace of its own. */
function takeTurn() {
  return ++turns
}

/** @type {Wrapper} for the `emit` of a room or the peer */
function noteTurn(emit, name, value, options) {
  return emit(name, value, { ...options, [TURN]: takeTurn() })
}

class EventsAhead {
  #core
  #outbox
  /** @type {Map<Promise<unknown>, number>} the turns of the small events whose emit has not ended */
  #emits = new Map()
  /** @type {Map<string, {packet: Decoded, turn: number, copies: Map<string, Promise<void>>}>} */
  #onTheirWay = new Map() // by short ID

  /** @param {{core: Core, outbox: Outbox}} parts */
  constructor({ core, outbox }) {
    this.#core = core
    this.#outbox = outbox
  }

  /** @type {Wrapper} for `publish` */
  noteEvents = async (publish, sharedKey, fields) => {
    if (!(fields.message?.length <= ORDERED_BYTES)) return publish(sharedKey, fields)
    let packets = []
    const emit = publish(sharedKey, {
      ...fields,
      [NOTE_PACKETS]: made => (packets = made.map(copyPacket))
    })
    const noted = emit.then(
      () => packets.forEach(each => this.#add(each, fields[TURN])),
      () => {} // our own promise rejects too, so a program that ignores it still hears of it
    )
    this.#emits.set(noted, fields[TURN])
    noted.finally(() => this.#emits.delete(noted))
    return emit
  }

  /** @param {Decoded} event one that a server has sent to us */
  noteReturned(event) {
    this.#onTheirWay.delete(shortenId(event))
  }

  /**
   * Resolves when the copies have left.
   * @param {{peerId: string, turn: number}} emit of the direct message
   * @param {Decoded} message
   * @param {(copy: Uint8Array) => void} send
   */
  async sendCopies({ peerId, turn: ourTurn }, { subclusterId }, send) {
    const earlier = [...this.#emits].filter(([, turn]) => turn < ourTurn).map(([emit]) => emit)
    if (earlier.length > 0) await waitAtMost(this.#core, Promise.all(earlier), EARLIER_EMIT_MS)
    for (const { packet, turn, copies } of [...this.#onTheirWay.values()]) {
      if (turn > ourTurn || packet.subclusterId.join() !== subclusterId.join()) continue
      const copy = copies.get(peerId) ?? Packet.encode({ ...packet, hops: COPY_HOPS }).then(send)
      copies.set(peerId, copy)
      await copy
    }
  }

  /** @type {(packet: Decoded, turn: number) => void} */
  #add(packet, turn) {
    const id = shortenId(packet)
    const isHeld = this.#outbox.find(id)?.event.isHeld
    if (isHeld || this.#onTheirWay.size === ORDERED_PACKETS) return
    this.#onTheirWay.set(id, { packet, turn, copies: new Map() })
    this.#core._setTimeout(() => this.#onTheirWay.delete(id), TICK_MS)
  }
}

/** @type {(packet: Decoded) => Decoded} composing an event changes its head's `meta` */
function copyPacket(packet) {
  const message = packet.index === 0 ? JSON.parse(JSON.stringify(packet.message)) : packet.message
  return { ...packet, message }
}

/** @type {Wrapper} for `_message2packets`; publish() of rc.8 returns no fragments */
async function noteEventsPackets(split, type, message, fields) {
  const packets = await split(type, message, fields)
  fields[NOTE_PACKETS]?.(packets)
  return packets
}

// --- direct/postponed.js ---
// Keeps a short visit cheap: a pair that would have to guess ports uses the relay at first.
//
// Such a punch costs the end behind the symmetric NAT up to 0.5 MB. If both ends have this file,
// the server marks their introductions (core/meeting/punch_marks.pxd):
//
// 1. At WAIT, both take the relay.
// 2. Within a minute, the end behind the port-restricted NAT asks that server for a rendezvous.
// 3. The server introduces the two again, with PUNCH, and both punch.
//
// Only that end asks, because it pays just 30 kB if the other has quit meanwhile. While the pair
// stays relayed, it asks again at growing intervals, which a restart or a new address resets.

const WAIT_MARK = 3 // in `usr4`
const PUNCH_MARK = 4
// A random time spreads the punches of a large room, which would otherwise spoil each other.
const LEAST_WAIT_TICKS = 40
const LONGEST_WAIT_TICKS = 55
const WAIT_GROWTH = 3
const REMEMBERED_ADDRESSES = 8 // a NAT may show each server another one

class PostponedPunches {
  #core
  #isDirect
  /** @type {Map<string, PostponedPunch>} by peer ID */
  #pending = new Map()

  /**
   * @param {Core} core
   * @param {(peerId: string) => boolean} isDirect
   */
  constructor(core, isDirect) {
    this.#core = core
    this.#isDirect = isDirect
  }

  /** @type {(introduction: Decoded, server: Endpoint) => void} one with WAIT_MARK */
  add(introduction, server) {
    const core = this.#core
    const { requesterPeerId: peerId, natType, address } = introduction.message
    if (NAT.connectionStrategy(core.natType, natType) !== NAT.STRATEGY_TRAVERSAL_OPEN) {
      return this.remove(peerId)
    }
    const earlier = this.#pending.get(peerId) ?? { ...planPunch(0), addresses: new Map() }
    const addresses = `${core.address} ${address}`
    const hasMoved = earlier.attempts > 0 && !earlier.addresses.has(addresses)
    setNewest(earlier.addresses, addresses, true, REMEMBERED_ADDRESSES)
    setNewest(this.#pending, peerId, { ...earlier, introduction, server }, REMEMBERED_MEMBERS)
    if (hasMoved) this.restart(peerId)
  }

  /** @param {string} peerId */
  restart(peerId) {
    const punch = this.#pending.get(peerId)
    if (punch) Object.assign(punch, planPunch(0))
  }

  /** @param {string} peerId */
  remove(peerId) {
    this.#pending.delete(peerId)
  }

  /** Runs once a tick. */
  check() {
    for (const [peerId, punch] of this.#pending) {
      punch.leftTicks -= 1
      const isDue = punch.leftTicks <= 0
      // Right after an introduction, a direct path may be that of the member's last start.
      if ((isDue || punch.attempts > 0) && this.#isDirect(peerId)) this.remove(peerId)
      else if (isDue) this.#ask(punch)
    }
  }

  /** @param {PostponedPunch} punch */
  async #ask(punch) {
    Object.assign(punch, planPunch(punch.attempts + 1))
    const { peerId: requesterPeerId, natType, address, port } = this.#core
    const { clusterId, subclusterId, message: member } = punch.introduction
    const rendezvousRequesterPeerId = member.requesterPeerId
    const message = { requesterPeerId, natType, address, port, rendezvousRequesterPeerId }
    const usr4 = Buffer.from([PUNCH_MARK])
    const join = new Packet({ type: JOIN, clusterId, subclusterId, usr4, message })
    this.#core.send(await Packet.encode(join), punch.server.port, punch.server.address)
  }
}

/** @type {(attempts: number) => {attempts: number, leftTicks: number}} after so many have failed */
function planPunch(attempts) {
  const firstTicks = LEAST_WAIT_TICKS + Math.random() * (LONGEST_WAIT_TICKS - LEAST_WAIT_TICKS)
  return { attempts, leftTicks: firstTicks * WAIT_GROWTH ** attempts }
}

// --- direct/queues.js ---
// The limits of the messages that wait for receipts.

const SHORT_QUEUE_BYTES = 256_000 // beyond it, an emit waits
const QUEUE_BYTES = 24_000_000 // two messages of the largest size, with their headers
const ALL_QUEUES_BYTES = 200_000_000 // a photo of 1 MB for each of 150 members

/**
 * Gives up whole queues until the others fit. Silent members must not crowd out those who respond,
 * and a file must not crowd out a chat.
 * @param {import('./channel.js').Channel[]} channels
 */
function limitQueues(channels) {
  let totalBytes = channels.reduce((sum, channel) => sum + channel.waitingBytes, 0)
  if (totalBytes <= ALL_QUEUES_BYTES) return
  const longestFirst = [...channels].sort((a, b) => b.waitingBytes - a.waitingBytes)
  const isHoarding = channel => channel.isSilent && channel.waitingBytes > SHORT_QUEUE_BYTES
  for (const channel of [...longestFirst.filter(isHoarding), ...longestFirst]) {
    if (totalBytes <= ALL_QUEUES_BYTES) return
    totalBytes -= channel.waitingBytes
    channel.giveUp()
  }
}

// --- direct/receiver.js ---
// The receiving half of a channel: it delivers whole messages in their order, and sends receipts.
//
// Invariants:
// * Each part before `awaitedSeq` has been released once, or the sender has withdrawn it.
// * The last part of a message is released only if the message is delivered, so a receipt never
//   confirms a message that has expired, or one for a room that the program has not opened.
// * At most SPAN_PARTS parts are held behind a gap, and one message is unfinished.

const PARTS_PER_RECEIPT = 4
const UNFINISHED_PARTS = 10_000 // more than the largest message has

/**
 * @typedef {object} ReceiverHooks
 * @property {Timers} timers
 * @property {(receipt: Stamp, heldBits: Uint8Array, to: Endpoint) => void} sendReceipt
 * @property {(packets: Decoded[], from: Endpoint, ttlEndMs: number) => void} deliver
 * @property {(packet: Decoded) => boolean} isOfOpenRoom
 */

class Receiver {
  #hooks
  #awaitedSeq = 0
  /** @type {number | undefined} of the last message for a room that is not open */
  #refusedSeq
  /** @type {Map<number, {packet: Decoded, stamp: Stamp}>} by `seq` */
  #held = new Map()
  /** @type {Decoded[]} */
  #unfinished = []
  /** @type {{serial: number, from: Endpoint}} of the last packet; its receipt takes its way back */
  #latest
  #owedParts = 0
  #timer

  /** @param {ReceiverHooks} hooks */
  constructor(hooks) {
    this.#hooks = hooks
  }

  /** @type {(packet: Decoded, stamp: Stamp, from: Endpoint) => void} a part or a probe */
  read(packet, stamp, from) {
    this.#latest = { serial: stamp.serial, from }
    this.#skipTo(stamp.floor)
    const isPart = stamp.kind !== KIND.probe
    const offset = stamp.seq - this.#awaitedSeq
    const isInOrder = isPart && offset === 0 && this.#held.size === 0
    if (isPart && offset >= 0 && offset < SPAN_PARTS) this.#held.set(stamp.seq, { packet, stamp })
    while (this.#held.has(this.#awaitedSeq)) this.#release()

    this.#owedParts += 1
    if (!isInOrder || this.#owedParts >= PARTS_PER_RECEIPT) this.#confirm()
    else this.#timer ??= this.#hooks.timers.set(() => this.#confirm(), RECEIPT_DELAY_MS)
  }

  /** @param {number} floor */
  #skipTo(floor) {
    if (floor <= this.#awaitedSeq) return
    this.#awaitedSeq = floor
    this.#unfinished = []
    for (const seq of this.#held.keys()) {
      if (seq < floor) this.#held.delete(seq)
    }
  }

  #release() {
    const { packet, stamp } = this.#held.get(this.#awaitedSeq)
    this.#held.delete(this.#awaitedSeq)
    if (findTtlEndMs(stamp) < steadyMs()) return // the sender withdraws it, or corrects its time
    const beginsMessage = packet.index <= 0
    if (beginsMessage && !this.#hooks.isOfOpenRoom(packet)) {
      this.#refusedSeq = stamp.seq
      return
    }
    this.#awaitedSeq += 1
    if (beginsMessage || this.#unfinished.length === UNFINISHED_PARTS) this.#unfinished = []
    this.#unfinished.push(packet)
    if (stamp.kind === KIND.part) return
    const packets = this.#unfinished.splice(0)
    if (packets[0].index <= 0) this.#hooks.deliver(packets, this.#latest.from, findTtlEndMs(stamp))
  }

  #confirm() {
    if (this.#timer !== undefined) this.#hooks.timers.clear(this.#timer)
    this.#timer = undefined
    this.#owedParts = 0
    const { serial, from } = this.#latest
    const kind = this.#refusedSeq === this.#awaitedSeq ? KIND.refusal : KIND.receipt
    const receipt = { kind, seq: this.#awaitedSeq, serial, timeMs: steadyMs() }
    this.#hooks.sendReceipt(receipt, encodeHeld(this.#awaitedSeq, [...this.#held.keys()]), from)
  }
}

/** @type {(stamp: Stamp) => number} its time has only the low 32 bits of our clock */
function findTtlEndMs({ kind, timeMs }) {
  const nowMs = steadyMs()
  return kind === KIND.lastPartWithTtl ? nowMs + ((timeMs - nowMs) | 0) : Infinity
}

// --- direct/sender.js ---
// The sending half of a channel: it retransmits the parts of each message until they are confirmed.
//
// A part gets the next `seq` when it first goes out. Each transmission, also that of a probe, gets
// the next `serial`, and a receipt echoes the last serial that has arrived. A part is in one state:
//
// flying  It counts against the window. A receipt for a later transmission shows it held or lost.
// lost    It goes out again, before any new part.
// held    The member has it, but waits for an earlier one.
//
// Invariants:
// * Parts are numbered in the order of their messages, and those of one message without a gap.
// * A message is confirmed only by a receipt beyond its last part, so the member has delivered it.
// * `floor` is the first number that we may still send. It lets the member skip what we withdraw.
// * The timer runs exactly while a part is unconfirmed, or a check of the path has no receipt.

const PART_HEADER_BYTES = 300 // on average
const LARGEST_WINDOW_PARTS = 64
const STALL_TIMEOUTS = 3
const GIVE_UP_MS = 120_000
const REORDERED_SERIALS = 3
const PATH_CHECK_MS = 5000 // for so long, a probe of checkPath() is repeated

/**
 * @typedef {object} SenderHooks
 * @property {Timers} timers
 * @property {Budget} budget
 * @property {() => number} countBacklog the bytes of all unconfirmed messages
 * @property {(packet: Decoded | undefined, stamp: Stamp, way?: Way) => void} send a probe has no packet
 * @property {(message: DirectMessage) => void} onConfirmed
 * @property {(message: DirectMessage) => void} onRefused the member has not opened its room
 * @property {(timeouts: number) => void} onStalled at each timeout, from STALL_TIMEOUTS on
 * @property {() => void} onHopeless nothing has been confirmed for GIVE_UP_MS
 */

class Sender {
  nextSeq
  #hooks
  #window
  #roundTrip = new RoundTrip()
  /** @type {Set<DirectMessage>} those with parts that have no number yet */
  #unsent = new Set()
  /** @type {Map<number, Part>} the unconfirmed ones, by `seq` */
  #parts = new Map()
  /** @type {Map<number, Departure>} of each packet on the current path, by serial */
  #departures = new Map()
  #serial = 0
  #echoedSerial = 0
  #clockLeadMs // of the member's clock over ours; never too large, because reports take time
  #checksUntilMs = -Infinity
  #timer
  #timeouts = 0 // in a row
  #waitedMs = 0 // since the last progress; a sum of timeouts, which a sleep does not advance

  /**
   * @param {SenderHooks} hooks
   * @param {{firstSeq: number, itsClockMs: number}} start
   */
  constructor(hooks, { firstSeq, itsClockMs }) {
    this.#hooks = hooks
    this.#window = new CongestionWindow(hooks.budget, LARGEST_WINDOW_PARTS)
    this.nextSeq = firstSeq
    this.#clockLeadMs = itsClockMs - steadyMs()
  }

  get isStalled() {
    return this.#timeouts >= STALL_TIMEOUTS
  }

  /** @param {DirectMessage} message it holds up the later ones until it has its packets */
  add(message) {
    this.#unsent.add(message)
  }

  /** @param {DirectMessage} message one that is no longer worth sending */
  withdraw(message) {
    const floor = this.#floor
    this.#unsent.delete(message)
    for (const part of this.#parts.values()) {
      if (part.message === message) this.#parts.delete(part.seq)
    }
    const mayReleaseOthers = this.#floor > floor && this.#parts.size > 0
    if (mayReleaseOthers && !this.isStalled) this.probe()
    if (this.#parts.size === 0) this.#restartTimer()
  }

  /** Sends a small backlog at once. A larger one waits for its turns in the budget. */
  flush() {
    if (this.#mayBurst) this.#transmitUpTo(Infinity, SPAN_PARTS)
    else if (!this.#isBulk) this.#transmitUpTo(this.#window.bytes, SPAN_PARTS)
    this.#startTimer()
    this.#hooks.budget.wake(this)
  }

  get #isBulk() {
    return this.#hooks.countBacklog() > SMALL_BACKLOG_BYTES
  }

  /** A reload would lose what waits, and a later event would overtake it. A file begins slowly. */
  get #mayBurst() {
    const { budget, countBacklog } = this.#hooks
    return !this.#window.isTroubled && budget.mayBurst(countBacklog(), this.countFlyingBytes())
  }

  countFlyingBytes() {
    return this.#listParts('flying').reduce((sum, part) => sum + part.bytes, 0)
  }

  countTurnBytes() {
    const hasPart = this.#hasNextPart(SPAN_PARTS) || this.#listParts('lost').length > 0
    const freeBytes = hasPart ? Math.max(this.#window.bytes - this.countFlyingBytes(), 0) : 0
    return Math.min(freeBytes, this.#hooks.budget.turnBytes)
  }

  takeTurn() {
    this.#transmitUpTo(this.countFlyingBytes() + this.countTurnBytes(), SPAN_PARTS)
    this.#startTimer()
  }

  /** Probes the path, which stalls the channel if it is dead. */
  checkPath() {
    this.#checksUntilMs = steadyMs() + PATH_CHECK_MS
    if (this.#timer === undefined) this.probe()
    this.#startTimer()
  }

  /** The channel has ended. */
  stop() {
    this.#checksUntilMs = -Infinity
    this.#restartTimer()
  }

  #startTimer() {
    if (this.#timer !== undefined) return
    this.#waitedMs = 0
    // After a long stall, the timeout would outlast a short ttl, and nothing would seek a detour.
    this.#timeouts = Math.min(this.#timeouts, STALL_TIMEOUTS)
    this.#restartTimer()
  }

  /**
   * Our peer closes, so nothing can wait for the window. An awaited emit leaves at most this much.
   * The member takes parts beyond the span if they arrive in order.
   */
  sendRest() {
    this.#transmitUpTo(SHORT_QUEUE_BYTES, Infinity)
  }

  /** @type {(way?: Way) => number} asks for a receipt, and returns the serial that it will echo */
  probe(way) {
    this.#serial += 1
    if (!way) this.#depart(0)
    this.#hooks.send(undefined, { kind: KIND.probe, floor: this.#floor, serial: this.#serial }, way)
    return this.#serial
  }

  /** @type {(receipt: Stamp, heldBits: Uint8Array) => void} */
  readReceipt({ kind, seq: awaitedSeq, serial, timeMs }, heldBits) {
    const isFresh = serial > this.#echoedSerial
    if (isFresh) this.#noteEcho(serial, timeMs)
    const hasProgressed = this.#noteArrivals(awaitedSeq, heldBits)
    if (isFresh) this.#noteLosses(awaitedSeq)
    if (hasProgressed) this.#waitedMs = 0
    if (hasProgressed || (isFresh && (this.isStalled || this.#parts.size === 0))) {
      if (this.isStalled) this.#measureAfterStall()
      this.#timeouts = 0
      this.#restartTimer()
    }
    const refused = kind === KIND.refusal && this.#parts.get(awaitedSeq)
    if (refused) this.#hooks.onRefused(refused.message)
    this.flush()
  }

  /** Without a sample, rare messages that each meet a stall would lengthen the timeout for good. */
  #measureAfterStall() {
    this.#roundTrip.noteEndOfStall()
    this.probe()
  }

  get #floor() {
    const [first] = this.#parts.keys()
    return first ?? this.nextSeq
  }

  /** @type {(state: Part['state']) => Part[]} */
  #listParts(state) {
    return [...this.#parts.values()].filter(part => part.state === state)
  }

  /** @type {(windowBytes: number, spanParts: number) => void} */
  #transmitUpTo(windowBytes, spanParts) {
    let flyingBytes = this.countFlyingBytes()
    while (flyingBytes < windowBytes) {
      const part = this.#listParts('lost')[0] ?? this.#numberNextPart(spanParts)
      if (!part) break
      this.#transmit(part)
      flyingBytes += part.bytes
    }
  }

  /** @type {(spanParts: number) => boolean} */
  #hasNextPart(spanParts) {
    const [message] = this.#unsent
    return Boolean(message?.packets) && this.nextSeq - this.#floor < spanParts
  }

  /** @type {(spanParts: number) => Part | undefined} */
  #numberNextPart(spanParts) {
    if (!this.#hasNextPart(spanParts)) return undefined
    const [message] = this.#unsent
    const packet = message.packets[message.numberedParts]
    message.numberedParts += 1
    const isLast = message.numberedParts === message.packets.length
    if (isLast) this.#unsent.delete(message)
    const part = { message, packet, isLast, seq: this.nextSeq, bytes: weighPacket(packet) }
    this.#parts.set(part.seq, part)
    this.nextSeq += 1
    return part
  }

  /** @param {Part} part */
  #transmit(part) {
    this.#serial += 1
    const departure = this.#depart(part.bytes)
    Object.assign(part, { state: 'flying', serial: this.#serial, departure })
    const stamp = { kind: KIND.part, seq: part.seq, floor: this.#floor, serial: part.serial }
    const { expiresMs } = part.message
    if (part.isLast) stamp.kind = expiresMs ? KIND.lastPartWithTtl : KIND.lastPart
    const timeMs = stamp.kind === KIND.lastPartWithTtl ? expiresMs + this.#clockLeadMs : 0
    this.#hooks.send(part.packet, { ...stamp, timeMs })
  }

  /**
   * Small messages do not wait for the budget. If they counted, they could starve a file.
   * @type {(bytes: number) => Departure} of the packet with the current serial
   */
  #depart(bytes) {
    const departure = this.#hooks.budget.charge(this.#isBulk ? bytes : 0)
    setNewest(this.#departures, this.#serial, departure, SPAN_PARTS)
    return departure
  }

  /** @type {(serial: number, itsClockMs: number) => void} */
  #noteEcho(serial, itsClockMs) {
    this.#echoedSerial = serial
    this.#checksUntilMs = -Infinity
    this.#clockLeadMs = itsClockMs - steadyMs()
    const departure = this.#departures.get(serial)
    if (!departure) return
    this.#roundTrip.addSample(steadyMs() - departure.sentMs)
    this.#hooks.budget.noteResponse(departure, this.#isBulk)
    const hasNeededRepeat = this.#timeouts > 0 && serial === this.#serial
    if (hasNeededRepeat) this.#hooks.budget.capacity.noteLoss(departure)
  }

  /** @type {(awaitedSeq: number, heldBits: Uint8Array) => boolean} whether any part is news */
  #noteArrivals(awaitedSeq, heldBits) {
    const flyingBytes = this.countFlyingBytes()
    let hasProgressed = false
    for (const part of this.#parts.values()) {
      const isConfirmed = part.seq < awaitedSeq
      const isNewlyHeld = part.state !== 'held' && isHeldIn(heldBits, part.seq - awaitedSeq)
      if (!isConfirmed && !isNewlyHeld) continue
      hasProgressed = true
      if (part.state === 'flying') this.#window.noteArrival(part.departure, flyingBytes)
      part.state = 'held'
      if (isConfirmed) this.#parts.delete(part.seq)
      if (isConfirmed && part.isLast) this.#hooks.onConfirmed(part.message)
    }
    return hasProgressed
  }

  /** @param {number} awaitedSeq */
  #noteLosses(awaitedSeq) {
    for (const part of this.#listParts('flying')) {
      const overtakenBy = this.#echoedSerial - part.serial
      const isOverdue = steadyMs() - part.departure.sentMs >= (this.#roundTrip.smoothedMs ?? 0)
      const isLost = overtakenBy >= REORDERED_SERIALS || (overtakenBy >= 0 && isOverdue)
      if (!isLost) continue
      part.state = 'lost'
      this.#window.noteLoss(part.departure)
    }
    // The member drops a held part that seems to have expired.
    const awaited = this.#parts.get(awaitedSeq)
    if (awaited?.state === 'held') awaited.state = 'lost'
  }

  #restartTimer() {
    if (this.#timer !== undefined) this.#hooks.timers.clear(this.#timer)
    this.#timer = undefined
    const isIdle = this.#parts.size === 0
    if (isIdle && steadyMs() >= this.#checksUntilMs) return
    const needsBackoff = !isIdle || this.isStalled // a few probes burden no line
    const waitMs = this.#roundTrip.computeTimeoutMs(needsBackoff ? this.#timeouts : 0)
    this.#timer = this.#hooks.timers.set(() => this.#timeOut(waitMs), waitMs)
  }

  /** @param {number} waitMs */
  #timeOut(waitMs) {
    const oldest = this.#parts.get(this.#floor)
    this.#waitedMs = oldest ? this.#waitedMs + waitMs : 0
    if (this.#waitedMs >= GIVE_UP_MS) return this.#hooks.onHopeless()
    this.#timeouts += 1
    this.#restartTimer()
    if (oldest)
      this.#transmit(oldest) // its receipt tells what else is lost
    else this.probe()
    if (!this.isStalled) return
    this.#window.restart()
    this.#departures.clear() // a stall is no round trip
    this.#hooks.onStalled(this.#timeouts - STALL_TIMEOUTS)
  }
}

/** @type {(packet: Decoded) => number} about its bytes on the wire; a head has no buffer */
function weighPacket({ message }) {
  return PART_HEADER_BYTES + (message.length ?? 0)
}

// --- direct/stamps.js ---
// The wire format of the channel. docs/internals/socket-channel.md describes it.
//
// Each packet has a stamp in `nextId`, which no peer reads. The stamp ends with a tag: a hash of the
// packet under the IDs of both hellos. So only members of the room can write one, and it is void
// after a restart of either end.

const KIND = {
  early: 0,
  part: 1,
  lastPart: 2,
  lastPartWithTtl: 3,
  probe: 4,
  receipt: 5,
  refusal: 6
}
const SPAN_PARTS = 256 // the most that may be numbered and unconfirmed

const STAMP_NUMBERS = ['seq', 'floor', 'serial', 'timeMs'] // 32 bits each, after the kind
const STAMP_HEAD_BYTES = 17
const STAMP_TAG_BYTES = 12
const STAMP_HASH_BYTES = 16 // the shortest that sodium computes
const BARE_ID_BYTES = 8
const TAGGED_FIELDS = ['subclusterId', 'usr1', 'usr2', 'sig']

/** @type {(packet: Decoded) => boolean} */
function isStamped({ nextId }) {
  return nextId.length === STAMP_HEAD_BYTES + STAMP_TAG_BYTES
}

/** @type {(kind: number) => boolean} a refusal is a receipt that also rejects the awaited part */
function isReceipt(kind) {
  return kind === KIND.receipt || kind === KIND.refusal
}

/** @type {(packet: Decoded) => boolean} whether it has nothing of a message */
function isProbeOrReceipt(packet) {
  const [kind] = packet.nextId
  return isStamped(packet) && (kind === KIND.probe || isReceipt(kind))
}

/**
 * Returns a copy that other software delivers, and that a member with a channel drops.
 * @type {(packet: Decoded) => Decoded}
 */
function markEarly(packet) {
  return Object.assign(packet.copy(), { nextId: Buffer.alloc(STAMP_HEAD_BYTES + STAMP_TAG_BYTES) })
}

/**
 * Returns a packet with only what a relay needs. It poses as a fragment without a head.
 * @type {(route: Route, message?: Uint8Array) => Decoded}
 */
function makeBarePacket({ clusterId, usr3, usr4 }, message) {
  return new Packet({ type: STREAM, index: 1, clusterId, usr3, usr4, message })
}

class Stamps {
  #ourId
  #itsId

  /**
   * @param {string} ourId of our hellos
   * @param {string} itsId of the member's hellos
   */
  constructor(ourId, itsId) {
    this.#ourId = ourId
    this.#itsId = itsId
  }

  /** @type {(packet: Decoded, stamp: Stamp) => Decoded} returns a copy */
  write(packet, stamp) {
    const head = Buffer.alloc(STAMP_HEAD_BYTES)
    head[0] = stamp.kind
    STAMP_NUMBERS.forEach((name, at) => head.writeUInt32BE(stamp[name] >>> 0, 1 + 4 * at))
    const tag = computeTag(`${this.#ourId} ${this.#itsId}`, head, packet)
    // The peer would compute a longer ID for a bare packet.
    const packetId = packet.index > 0 ? tag.slice(0, BARE_ID_BYTES) : packet.packetId
    return { ...packet, packetId, nextId: Buffer.concat([head, tag]) }
  }

  /** @type {(packet: Decoded) => Stamp | undefined} none unless the member has written it */
  read(packet) {
    const head = packet.nextId.slice(0, STAMP_HEAD_BYTES)
    const tag = computeTag(`${this.#itsId} ${this.#ourId}`, head, packet)
    if (!tag.equals(packet.nextId.slice(STAMP_HEAD_BYTES))) return undefined
    const numbers = STAMP_NUMBERS.map((name, at) => [name, head.readUInt32BE(1 + 4 * at)])
    return { kind: head[0], ...Object.fromEntries(numbers) }
  }
}

/** @type {(ids: string, head: Uint8Array, packet: Decoded) => any} */
function computeTag(ids, head, packet) {
  const content = packet.index === 0 ? JSON.stringify(packet.message) : packet.message
  const fields = [...TAGGED_FIELDS.map(name => packet[name]), content].map(each =>
    Buffer.from(each)
  )
  const layout = `${ids} ${packet.index} ${fields.map(each => each.length)};`
  const hashed = Buffer.concat([Buffer.from(layout), head, ...fields])
  return Buffer.from(sodium.crypto_generichash(STAMP_HASH_BYTES, hashed)).slice(0, STAMP_TAG_BYTES)
}

/**
 * Returns the content of a receipt: a bit for each number from `awaitedSeq` on.
 * @type {(awaitedSeq: number, heldSeqs: number[]) => Uint8Array}
 */
function encodeHeld(awaitedSeq, heldSeqs) {
  const offsets = heldSeqs.map(seq => seq - awaitedSeq)
  const bits = Buffer.alloc(1 + (Math.max(0, ...offsets) >> 3))
  for (const offset of offsets) bits[offset >> 3] |= 1 << (offset & 7)
  return bits
}

/** @type {(bits: Uint8Array, offset: number) => boolean} */
function isHeldIn(bits, offset) {
  return Boolean(bits[offset >> 3] & (1 << (offset & 7)))
}

// --- direct/timeouts.js ---
// Decides how long a channel waits for a receipt, as in RFC 6298.

const FIRST_RTO_MS = 400
const LEAST_RTO_MS = 150
const LONGEST_RTO_MS = 4000
// A device finds its new endpoint within seconds, and the next attempt must follow soon.
const EAGER_TIMEOUTS = 10
const EAGER_RTO_MS = 700
const RECEIPT_DELAY_MS = 20

class RoundTrip {
  /** @type {number | undefined} */
  smoothedMs
  #deviationMs = 0
  #backoff = 1

  /** @param {number} measuredMs */
  addSample(measuredMs) {
    const sampleMs = Math.min(measuredMs, LONGEST_RTO_MS) // a sleep is no round trip
    this.#backoff = 1
    if (this.smoothedMs === undefined) {
      this.smoothedMs = sampleMs
      this.#deviationMs = sampleMs / 2
      return
    }
    this.#deviationMs += (Math.abs(sampleMs - this.smoothedMs) - this.#deviationMs) / 4
    this.smoothedMs += (sampleMs - this.smoothedMs) / 8
  }

  /**
   * A stall yields no sample, but its cause may be a longer round trip. So the timeout stays
   * doubled until the next sample, as in Karn's algorithm.
   */
  noteEndOfStall() {
    this.#backoff *= 2
  }

  /** @type {(timeouts: number) => number} after this number of timeouts in a row */
  computeTimeoutMs(timeouts) {
    const expectedMs = this.smoothedMs + 4 * this.#deviationMs + RECEIPT_DELAY_MS
    const usualMs =
      this.smoothedMs === undefined ? FIRST_RTO_MS : Math.max(expectedMs, LEAST_RTO_MS)
    const firstMs = usualMs * this.#backoff
    const limitMs = timeouts < EAGER_TIMEOUTS ? Math.max(firstMs, EAGER_RTO_MS) : Infinity
    return Math.min(firstMs * 2 ** timeouts, limitMs, LONGEST_RTO_MS)
  }
}

// --- direct/unconfirmed.js ---
// Tells the next start which members had not confirmed all direct messages.
//
// A reload ends the page without a close, and direct messages are not stored. So localStorage lists
// these members, for each cluster and window, until they confirm or the program is told.

class UnconfirmedMembers {
  #key
  /** @type {Set<string>} */
  #peerIds = new Set()

  /** @param {Core} core */
  constructor({ clusterId }) {
    const cluster = Buffer.from(clusterId ?? '').toString('base64')
    this.#key = `srpUnconfirmed ${cluster} ${globalThis.__args?.index ?? 0}`
  }

  /** @returns {string[]} the peer IDs that the last start has left behind */
  takeFormer() {
    const peerIds = readItem(this.#key)?.split(' ') ?? []
    if (peerIds.length > 0) removeItem(this.#key)
    return peerIds
  }

  /** @type {(peerId: string, isUnconfirmed: boolean) => void} */
  note(peerId, isUnconfirmed) {
    if (this.#peerIds.has(peerId) === isUnconfirmed) return
    if (isUnconfirmed) this.#peerIds.add(peerId)
    else this.#peerIds.delete(peerId)
    if (this.#peerIds.size > 0) writeItem(this.#key, [...this.#peerIds].join(' '))
    else removeItem(this.#key)
  }
}

// --- direct/ways.js ---
// Knows the ways to each member, for its channel: the relays, and the direct path that it has had.
//
// The peer forgets a member's own endpoint as soon as a server relays one of its messages. It also
// never punches towards a member that it lists, although NATs close a path that is not used.

const FURTHER_PUNCHES = 2 // for each direct path that is lost
const QUIET_PATH_MS = 1000
const PING_EVERY_MS = 2000 // for all stalled channels together

class Ways {
  #core
  /** @type {Entry[]} */
  #entries
  #relays
  #partners
  /** @type {Map<string, Way>} by peer ID */
  #direct = new Map()
  /** @type {Map<string, number>} by peer ID, since its direct path last worked */
  #punches = new Map()
  #pingedMs = -Infinity

  /** @param {{core: Core, entries: Entry[], relays: Relays, partners: Partners}} parts */
  constructor({ core, entries, relays, partners }) {
    this.#core = core
    this.#entries = entries
    this.#relays = relays
    this.#partners = partners
  }

  /** @type {(peerId: string) => Paths} */
  bindTo(peerId) {
    return {
      checkOwnEndpoint: () => this.#checkOwnEndpoint(),
      listDetours: attempt => this.#listDetours(peerId, attempt),
      isDirectPathQuiet: () => this.#isDirectPathQuiet(peerId),
      findUnusedDirect: () => this.#findUnusedDirect(peerId),
      take: way => this.#partners.takePath(peerId, way)
    }
  }

  /** @type {(peerId: string, from: Endpoint) => void} of a packet that the member has written */
  noteSource(peerId, from) {
    if (this.#isRelay(peerId, from)) return
    const known = this.#direct.get(peerId)
    const way = known && findAt([known], from) ? known : { ...from, isDirect: true }
    way.socket = this.#partners.find(peerId)?.socket ?? way.socket
    setNewest(this.#direct, peerId, way, REMEMBERED_MEMBERS)
    if (this.#isInUse(peerId, way)) this.#punches.delete(peerId)
  }

  /**
   * Punches if the pair has lost its direct path. Both ends get the same introduction.
   * @type {(introduction: Decoded, introduce: () => unknown) => unknown}
   */
  punchAgain(introduction, introduce) {
    const { requesterPeerId: peerId, natType } = introduction.message
    const canPunch = NAT.connectionStrategy(this.#core.natType, natType) !== NAT.STRATEGY_PROXY
    const mayRetry = this.#direct.has(peerId) && (this.#punches.get(peerId) ?? 0) < FURTHER_PUNCHES
    const isTrying = this.#core.gate.has(`CONN${peerId}`)
    const isDue = canPunch && mayRetry && !isTrying && this.#findRelayed(peerId)
    return isDue ? this.punchNow(introduction, introduce) : introduce()
  }

  /**
   * Lets the peer act on an introduction, although it lists the member or has lately got another.
   * @type {(introduction: Decoded, introduce: () => unknown) => unknown}
   */
  punchNow({ message }, introduce) {
    const { requesterPeerId: peerId, address, port } = message
    const { gate } = this.#core
    setNewest(this.#punches, peerId, (this.#punches.get(peerId) ?? 0) + 1, REMEMBERED_MEMBERS)
    gate.delete(peerId + address + port)
    gate.delete(`CONN${peerId}`)
    Object.assign(this.#core, { bdpCache: [] }) // it would guess the same ports as last time
    const partner = this.#findRelayed(peerId)
    if (partner) partner.connected = false
    const attempt = introduce()
    if (partner) partner.connected = true
    return attempt
  }

  /** @type {(peerId: string) => Partner | undefined} if the peer lists the member with a relay */
  #findRelayed(peerId) {
    const partner = this.#core.getPeer(peerId)
    return partner && this.#isRelay(peerId, partner.proxy ?? partner) ? partner : undefined
  }

  /** @type {(peerId: string, at: Endpoint) => void} the peer has connected to the member there */
  noteConnection(peerId, at) {
    const partner = this.#partners.find(peerId)
    // The peer takes the relay after 2 s, and keeps it even if its first punch then succeeds.
    const isLatePunch = partner?.proxy && !this.#direct.has(peerId)
    const isPunch = isLatePunch || this.#punches.has(peerId)
    if (!isPunch || this.#isRelay(peerId, at)) return
    const way = { ...at, isDirect: true, socket: partner?.socket }
    setNewest(this.#direct, peerId, way, REMEMBERED_MEMBERS) // the channel probes a new way soon
  }

  /** @type {(peerId: string, data: Uint8Array, to?: Endpoint) => void} by default on its path */
  send(peerId, data, to) {
    const way = to ?? this.#partners.checkPath(peerId)
    if (!way) return
    const direct = this.#direct.get(peerId)
    const socket = direct && findAt([direct], way) ? direct.socket : undefined
    this.#core.send(data, way.port, way.address, socket)
  }

  /** @type {(peerId: string) => boolean} whether its current path has no relay */
  isDirect(peerId) {
    const partner = this.#partners.find(peerId)
    return Boolean(partner) && !this.#isRelay(peerId, partner.proxy ?? partner)
  }

  /**
   * A move stalls a channel, and a server's pong reveals it (moves.js). That file pings only after
   * an emit, which may be long past amid a file.
   */
  #checkOwnEndpoint() {
    if (steadyMs() - this.#pingedMs < PING_EVERY_MS) return
    this.#pingedMs = steadyMs()
    findLive(this.#core, this.#entries)?.ping(this.#core)
  }

  /** @type {(peerId: string) => boolean} whether we use it, and nothing has come on it lately */
  #isDirectPathQuiet(peerId) {
    const partner = this.#partners.find(peerId)
    const way = partner?.proxy ?? partner
    if (!way || this.#partners.measureSilenceMs(way) < QUIET_PATH_MS) return false
    return !this.#isRelay(peerId, way)
  }

  /** @type {(peerId: string) => Way | undefined} */
  #findUnusedDirect(peerId) {
    const direct = this.#direct.get(peerId)
    return direct && !this.#isInUse(peerId, direct) ? direct : undefined
  }

  /**
   * Returns the most promising relay, and each other one in turn.
   * @type {(peerId: string, attempt: number) => Way[]}
   */
  #listDetours(peerId, attempt) {
    const live = findLive(this.#core, this.#entries)
    const best = live && this.#relays.choose(peerId, live)
    const entries = this.#entries.filter(entry => !isLost(this.#core, entry))
    const others = [...this.#relays.listLinked(), ...entries].filter(each => each !== best)
    const ways = [this.#direct.get(peerId), best, others[attempt % others.length]]
    return ways.filter(way => way && !this.#isInUse(peerId, way))
  }

  /** @type {(at: Endpoint) => boolean} */
  isServer(at) {
    if (this.#relays.findLinked(at) || this.#entries.some(each => each.hasBeenAt(at))) return true
    /** @type {Partner} */
    const listed = findAt(this.#core.peers, at)
    return Boolean(listed?.indexed) // by addIndexedPeer()
  }

  /** @type {(peerId: string, at: Endpoint) => boolean} a server or another member */
  #isRelay(peerId, at) {
    if (this.isServer(at)) return true
    /** @type {Partner} */
    const listed = findAt(this.#core.peers, at)
    return Boolean(listed) && listed.peerId !== peerId
  }

  /** @type {(peerId: string, way: Way) => boolean} */
  #isInUse(peerId, way) {
    const partner = this.#partners.find(peerId)
    return Boolean(partner && findAt([partner.proxy ?? partner], way))
  }
}

// --- members/arrival.js ---
// One arrival of a member in a room: `#join` fires once, when the member can receive messages.
//
// 1. The peer lists the member. We send it hellos at doubling intervals, until one is echoed.
// 2. `#join` fires at that echo, or before the member's first message. Other software sends no
//    echo, so it fires after ECHO_TICKS at the latest. By then the member has listed us too.
//
// A server also introduces a member in the rooms that it had before a restart. So one that sends
// hellos in other rooms must show itself in this room, or its arrival ends without any event.

const ECHO_TICKS = 3
const DOUBT_TICKS = 10

class Arrival {
  /** @type {Map<Entry, Endpoint & {atMs: number}>} the last one of each, for members.js */
  introductions = new Map()
  hasShownItself = false // with a hello or a message in this room
  #fire
  #isHeard
  #ticks = 0
  #isEchoed = false
  #isInDoubt = false
  #hasFired = false

  /**
   * @param {(event: string) => void} fire calls the room's listeners
   * @param {() => boolean} isHeard whether the room has a listener for `#join`
   */
  constructor(fire, isHeard) {
    this.#fire = fire
    this.#isHeard = isHeard
  }

  get needsHello() {
    return !this.#isEchoed && Number.isInteger(Math.log2(this.#ticks))
  }

  get isMistaken() {
    return this.#isInDoubt && this.#ticks >= DOUBT_TICKS
  }

  /** @param {boolean} sendsHellos */
  tick(sendsHellos) {
    this.#ticks += 1
    this.#isInDoubt = sendsHellos && !this.hasShownItself && !this.#hasFired
    if (this.#isEchoed || (this.#ticks >= ECHO_TICKS && !this.#isInDoubt)) this.#announce()
  }

  noteEcho() {
    this.#isEchoed = true
    this.#announce()
  }

  /** @param {() => unknown} callHandlers of a message from the member */
  deliver(callHandlers) {
    this.#announce()
    return callHandlers()
  }

  end() {
    if (this.#isInDoubt && !this.#hasFired) return
    this.#announce()
    this.#fire('#leave')
  }

  /** A program may add its listener long after subcluster(), and no repeat would tell it. */
  #announce() {
    if (this.#hasFired || !this.#isHeard()) return
    this.#hasFired = true
    this.#fire('#join')
  }
}

// --- members/copies.js ---
// Leaves it to a server to send each event to the members that it lists.
//
// The peer sends each new event to a few random members, and each of them does the same. We drop
// such a copy only if all of this holds:
//
// * The server's roster lists the member, which has this module and reports no lossy line.
// * The server says that it has sent the event to all its members (core/cache/coverage.pxd).
//
// A sender cannot know the second in advance. So it holds its copies back, and sends them if the
// event returns without that mark, or does not return in the usual time: the server may have died,
// and the program may quit at any moment. After HOLD_MS, it also sends them if no server has got
// the event, or if the roster is no longer valid, as after a restart of the server.
//
// A member needs up to a heartbeat to notice that it has lost its own way to the server. When it
// then reports a lossy line, it gets the copies that we have dropped in the last SKIPPED_MS.

const SERVED_HOPS = 15 // the mark
const RELAYED_HOPS = 2 // what such a copy would have had
const HOLD_MS = 1800 // the outbox asks for the event within a tick
const FIRST_RETURN_MS = 200 // until an event has returned
const RETURN_SLACK_MS = 100
const LATEST_RETURN_MS = HOLD_MS - RETURN_SLACK_MS
const SKIPPED_MS = 40_000
const SKIPPED_COPIES = 1000 // a member fetches any others from the server
const WHOLE_EVENT = -1 // as an index

class Copies {
  #parts
  /** @type {WeakMap<Decoded, Entry>} the server that sends each event to its members */
  #servers = new WeakMap()
  /** @type {Map<string, () => unknown>} sends the held copies, by the short ID of our event */
  #held = new Map()
  /** @type {Map<string, number>} when each of those events has left, until a packet returns */
  #unreturned = new Map()
  #returnMs = FIRST_RETURN_MS
  /** @type {Map<string, number>} how often the servers have sent each event of the last second */
  #counts = new Map()
  /** @type {{partner: Partner, packetId: string, untilMs: number}[]} oldest first */
  #skipped = []

  /** @param {Pick<Parts, 'core' | 'entries' | 'rosters' | 'direct' | 'beats' | 'outbox'>} parts */
  constructor(parts) {
    this.#parts = parts
  }

  /** @type {(event: Decoded, entry: Entry) => void} before the peer handles it */
  read(event, entry) {
    const isServed = event.hops === SERVED_HOPS
    if (isServed) event.hops = RELAYED_HOPS
    if (isServed) this.#servers.set(event, entry)
    else this.#release(shortenId(event))
    this.#countCopy(event, isServed)
    this.#noteReturn(findEventId(event)) // a server returns only the first few fragments
  }

  /** @param {string} id a slow return counts at once, and a quick one little by little */
  #noteReturn(id) {
    if (!this.#unreturned.has(id)) return
    const sampleMs = steadyMs() - this.#unreturned.get(id)
    this.#returnMs = Math.max(sampleMs, (3 * this.#returnMs + sampleMs) / 4)
    this.#unreturned.delete(id)
  }

  /**
   * Each identity of a server sends us the event, so a single copy shows a loss.
   * @type {(event: Decoded, isServed: boolean) => void}
   */
  #countCopy(event, isServed) {
    const { core, rosters } = this.#parts
    const id = event.packetId.toString('hex')
    if (this.#counts.has(id)) return void this.#counts.set(id, this.#counts.get(id) + 1)
    if (!isServed || event.index !== WHOLE_EVENT || core.cache.data.has(id)) return
    this.#counts.set(id, 1)
    core._setTimeout(() => {
      rosters.line.note(this.#counts.get(id) > 1)
      this.#counts.delete(id)
    }, TICK_MS)
  }

  /** @type {Wrapper} */
  holdOwnCopies = (mcast, packet, ...rest) => {
    const { core, entries, outbox, rosters } = this.#parts
    const id = packet.type === PUBLISH && packet.hops === 0 && shortenId(packet)
    const server = id && outbox.find(id) && !rosters.line.isLossy && findLive(core, entries)
    if (!server || !rosters.find(server, packet)?.isWhole) return mcast(packet, ...rest)
    this.#servers.set(packet, server)
    this.#held.set(id, () => {
      this.#servers.delete(packet)
      return mcast(Object.assign(packet, { hops: 0 }), ...rest)
    })
    const eventId = findEventId(packet)
    if (eventId === id) this.#unreturned.set(id, steadyMs())
    const overdueMs = Math.min(2 * this.#returnMs + RETURN_SLACK_MS, LATEST_RETURN_MS)
    core._setTimeout(() => this.#unreturned.has(eventId) && this.#release(id), overdueMs)
    core._setTimeout(() => this.#endHold(id, server, packet), HOLD_MS)
    return mcast(packet, ...rest)
  }

  /** @type {(id: string, server: Entry, event: Decoded) => void} */
  #endHold(id, server, event) {
    const { outbox, rosters } = this.#parts
    const waiting = outbox.find(id)
    if (waiting && !waiting.hasArrived) rosters.forget() // so that further events do not wait
    if (!rosters.find(server, event)?.isWhole) this.#release(id)
    this.#held.delete(id)
    this.#unreturned.delete(id)
  }

  /** @param {string} id */
  #release(id) {
    if (!this.#parts.core.closing) this.#held.get(id)?.()
    this.#held.delete(id)
  }

  /**
   * It thins out the peer's own choice, so that all others get as many copies as without it.
   * @type {Wrapper}
   */
  skipServed = (getPeers, packet, ...rest) => {
    const { core, entries, rosters } = this.#parts
    const chosen = getPeers(packet, ...rest)
    const server = this.#servers.get(packet)
    const roster = server && rosters.find(server, packet)
    if (!roster) return chosen
    const unserved = chosen.filter(each => !this.#isServed(each, roster))
    for (const each of chosen) if (!unserved.includes(each)) this.#noteSkipped(each, packet)
    if (packet.hops > 0) return unserved
    // A line may lose one copy, and the server may have died.
    const identities = entries.filter(
      each => each.address === server.address && !isLost(core, each)
    )
    return [...new Set([...identities, ...chosen.filter(each => each.indexed), ...unserved])]
  }

  /** @type {(partner: Partner, event: Decoded) => void} */
  #noteSkipped(partner, event) {
    if (partner.indexed) return
    const packetId = event.packetId.toString('hex')
    this.#skipped.push({ partner, packetId, untilMs: steadyMs() + SKIPPED_MS })
    if (this.#skipped.length > SKIPPED_COPIES) this.#skipped.shift()
  }

  /** Runs once a tick. */
  async check() {
    const { core, beats } = this.#parts
    const recent = this.#skipped.filter(each => steadyMs() < each.untilMs)
    const wanted = recent.filter(each => beats.wantsCopies(each.partner))
    this.#skipped = recent.filter(each => !beats.wantsCopies(each.partner))
    for (const { partner, packetId } of wanted) {
      const event = core.cache.get(packetId)
      const data = event && (await Packet.encode({ ...event, hops: RELAYED_HOPS }))
      if (data && !core.closing) core.send(data, partner.port, partner.address)
    }
  }

  /** @type {(other: Partner, roster: Roster) => boolean} */
  #isServed(other, { links, members }) {
    const { beats, direct } = this.#parts
    const shortId = shortenPeerId(other.peerId)
    if (other.indexed) return links.has(shortId)
    return members.has(shortId) && direct.sendsReceipts(other.peerId) && !beats.wantsCopies(other)
  }
}

// --- members/gossip.js ---
// Keeps joins, events and heartbeats among the members of each room, while a server serves us.
//
// The peer passes each join on, and introduces the joiner to its own partners. One shared member
// thus merges two rooms, until all users of an application carry the events of all others.
// Without a server that is the only way to meet, so the peer is then left alone.

const SAMPLED_HEARTBEATS = 6 // a server takes only every second join
const COMPARISON_MS = 30_000 // a member needs that long to send a full cache
const HOPS_MAX = 16 // the peer would answer such a join with introductions that nobody accepts
const NO_CLAIM = 0 // in `usr3`, which only srpnode's own clients and servers set
const STRANGER_CLAIM = 1
// In `usr4` of a pong, this asks a server for no strangers, and for no events of other rooms.
// In a join, it says that the servers introduce the sender, so that nobody has to pass it on.
const KEEPS_TO_ROOMS = 2

/**
 * Decides who gets a packet from us. It learns the members of our rooms from joins and
 * introductions. It also notes the rooms that still need gossip, because a server introduces only a
 * sample of their members.
 */
class Gossip {
  #core
  #entries
  #roomsOf = new Map() // sets by peer ID, in the order of the last news
  #sampledUntilMs = new Map() // by room
  #comparedMs = new Map() // by endpoint, because a member may list us before we list it
  #oldEvents = new WeakSet()

  /**
   * @param {Core} core
   * @param {Entry[]} entries
   */
  constructor(core, entries) {
    this.#core = core
    this.#entries = entries
  }

  get isLimited() {
    return this.#entries.some(entry => !isSilent(this.#core, entry) && !entry.verdict.refusal)
  }

  /** @type {(packet: Decoded, from: Endpoint) => void} */
  read(packet, from) {
    /** @type {Partner} */
    const sender = findAt(this.#core.peers, from)
    const isFromServer = sender?.indexed // an entry, or one from addIndexedPeer()
    const isCompared = steadyMs() < this.#comparedMs.get(endpointOf(from)) + COMPARISON_MS
    if (packet.type === PUBLISH && isCompared && !isFromServer) this.#oldEvents.add(packet)
    const isNews = packet.type === JOIN || (packet.type === INTRO && isFromServer)
    if (!isNews || !this.#core.encryption.has(roomOf(packet))) return
    const { requesterPeerId, rendezvousRequesterPeerId } = packet.message ?? {}
    // A peer responds to a rendezvous with a join, also for a room that is not its own.
    if (!requesterPeerId || rendezvousRequesterPeerId || packet.usr3[0] === STRANGER_CLAIM) return
    this.#addMember(requesterPeerId, roomOf(packet))

    // A server passes a join on only if it cannot introduce everybody: the room is too large for
    // it, or has members on another server.
    const { rendezvousAddress: address, rendezvousPort: port } = packet.message
    const isPassedOn = port && (isFromServer || findAt(this.#entries, { address, port }))
    if (!isPassedOn || packet.usr3[0] !== NO_CLAIM) return
    const untilMs = steadyMs() + SAMPLED_HEARTBEATS * this.#core.config.keepalive
    this.#sampledUntilMs.set(roomOf(packet), untilMs)
  }

  /** @type {(peerId: string, room: string) => void} */
  #addMember(peerId, room) {
    const rooms = this.#roomsOf.get(peerId) ?? new Set()
    setNewest(this.#roomsOf, peerId, rooms.add(room), REMEMBERED_MEMBERS)
  }

  /**
   * A comparison brings old events, which look like new ones. A server that has evicted them would
   * take them again, so we do not pass on what this member sends next.
   * @param {Endpoint | undefined} other
   */
  noteComparison(other) {
    if (other) setNewest(this.#comparedMs, endpointOf(other), steadyMs(), REMEMBERED_MEMBERS)
  }

  /** @param {Decoded} packet */
  isOld(packet) {
    return this.#oldEvents.has(packet)
  }

  /** @param {Decoded} join our own */
  mark(join) {
    const isSampled = steadyMs() < this.#sampledUntilMs.get(roomOf(join))
    if (this.isLimited && !isSampled) join.usr4 = Buffer.from([KEEPS_TO_ROOMS])
  }

  /** @param {Partner} other */
  isStranger(other) {
    return this.isLimited && !other.indexed && !this.#roomsOf.has(other.peerId)
  }

  /** @type {(other: Partner, packet: Decoded) => boolean} */
  isMember(other, packet) {
    return Boolean(this.#roomsOf.get(other.peerId)?.has(roomOf(packet)))
  }

  /**
   * Returns those who may get a packet from us, or be introduced to the sender of a join.
   * @type {(packet: Decoded, others: Partner[]) => Partner[]}
   */
  listReceivers(packet, others) {
    if (this.isOld(packet)) return others.filter(each => !each.indexed && !this.isLimited)
    if (!this.isLimited || ![JOIN, PUBLISH].includes(packet.type)) return others
    const isOwn = packet.hops === 0
    const isMarked = packet.type === JOIN && packet.usr4[0] === KEEPS_TO_ROOMS
    const isServed = isMarked && packet.hops <= 1 // unless a server has passed it on
    const isReminder = packet.type === JOIN && packet.hops >= HOPS_MAX
    const endsHere = isServed || isReminder || !this.#core.encryption.has(roomOf(packet))
    if (endsHere && !isOwn) return []
    return others.filter(other => other.indexed || this.isMember(other, packet))
  }
}

/** @type {(packet: Decoded) => string} */
function roomOf(packet) {
  return Buffer.from(packet.subclusterId).toString('base64')
}

/** @type {(core: Core, entries: Entry[], gossip: Gossip) => Wrapper} */
function limitReceivers(core, entries, gossip) {
  return (getPeers, packet, others, ...rest) => {
    const chosen = new Set(getPeers(packet, gossip.listReceivers(packet, others), ...rest))
    // The choice is random, so the members of a room might seldom reach the same server.
    const isOwnJoin = packet.type === JOIN && packet.hops === 0
    if (isOwnJoin) chosen.add(findLive(core, entries))
    return [...chosen].filter(Boolean)
  }
}

/**
 * A stranger that gets no heartbeats and sends none expires. NAT discovery may need its help.
 * @type {(core: Core, gossip: Gossip) => Wrapper}
 */
function skipStrangers(core, gossip) {
  return async (ping, to, withRetry, fields, socket) => {
    const isUnwanted = core.peers.includes(to) && gossip.isStranger(to)
    if (!isUnwanted || fields.message.isReflection) return ping(to, withRetry, fields, socket)
  }
}

// --- members/hellos.js ---
// The hello, by which two members with this module agree that they have met in a room.
//
// It is a sealed direct message that poses as a fragment without a head, so no application sees it.
// Its text has these words:
//
// sender  the start of the sender's peer ID, so that nobody can replay it under another name
// id      random, and new whenever the sender begins to list the receiver; empty while it does not
// echo    the last `id` that the sender has got from the receiver, or empty
// asks    "1" if the receiver should respond. A response never asks.
// clock   the low 32 bits of the sender's time in ms (channel.js)
// signed  "1" if the sender signs all its messages, and so this hello.

const HELLO_LABEL = 'srp/hello' // in `usr1`
const HELLO_INDEX = 1
const SENDER_DIGITS = 8

/** @type {(packet: Decoded) => boolean} */
function isHello({ usr1 }) {
  return usr1?.length === HELLO_LABEL.length && String(usr1) === HELLO_LABEL
}

/**
 * Returns the fields for a partner's write().
 * @type {(core: Core, signing: Signing, hello: Hello) => object}
 */
function writeHello(core, { key, sendsClear }, { id = '', echo = '', asks }) {
  const sender = core.peerId.slice(0, SENDER_DIGITS)
  const text = [sender, id, echo, Number(asks), steadyMs() >>> 0, Number(!sendsClear)].join(' ')
  const fields = { usr1: Buffer.from(HELLO_LABEL), usr2: key, message: Buffer.from(text) }
  return sendsClear ? fields : { ...fields, sig: Buffer.alloc(1) } // signatures.js replaces it
}

/** @type {Wrapper} */
async function disguiseHello(split, ...message) {
  const packets = await split(...message)
  if (isHello(packets[0])) packets[0].index = HELLO_INDEX
  return packets
}

/** @type {(core: Core, packet: Decoded) => Hello | undefined} none unless a member has sealed it */
function readHello(core, packet) {
  const { message, subclusterId, usr4 } = packet
  try {
    const opened = core.encryption.open(message, subclusterId.toString('base64'))
    const text = Buffer.from(opened).toString() // rc.8 returns a plain Uint8Array
    const [sender, id, echo, asks, clock, signed] = text.split(' ')
    const isOwnName = usr4.toString('hex').slice(0, SENDER_DIGITS) === sender.toLowerCase()
    const signs = signed === '1'
    if (!isOwnName || !signed) return undefined
    if (signs && !isSigned(findRoomKey(core, packet), packet)) return undefined
    return { id, echo, asks: asks === '1', clockMs: Number(clock), signs }
  } catch {
    return undefined
  }
}

// --- members/members.js ---
// Keeps `room.peers` to those who are there, and fires `#join` and `#leave` in turn for each.
//
// The peer creates a member object, and fires `#join` again and again. We take the first of these
// as an arrival (arrival.js). A member leaves all its rooms:
//
// * when its hello has a new ID, because it has restarted or has given us up;
// * when it has been silent, and then responds to no hello while our server responds;
// * if it sends no hellos: when a server introduces it at a new endpoint, or no longer at all.
//
// A server goes on introducing a member for minutes after it has vanished. So a member that has
// not responded returns only with a sign of life. One that has vanished before we met it looks like
// other software, which confirms nothing. But if we have never heard it, and the servers list it no
// longer, the program is told that its messages are undelivered. A program that restarts with a
// new peer ID can thus list its own last start as a member.
//
// Anybody can put a member's peer ID or public key on a packet. So once a member is known to sign,
// an unverified message reaches only room.on(), and not member.on().

const ABSENT_TICKS = 65 // two heartbeats, or one of the joins that a server takes
const QUESTION_EVERY_TICKS = 4 // after that silence
const RESPONSE_TICKS = 35 // some NATs let nothing in until the member's next heartbeat
const UNASKED_TICKS = 165 // the silence of a member that sends no hellos
// A server introduces only some members of a large room at each join, so the limits grow with it.
const ABSENT_TICKS_PER_MEMBER = 5
const UNASKED_TICKS_PER_MEMBER = 30
const OWN_JOIN_MS = 2000 // an introduction within this time probably responds to our own join
const REPEATED_JOIN_MS = 35_000 // a server takes only one of our joins in this time
const EARLY_HELLO_MS = 100 // a hello can overtake the pong that makes its sender our partner
const ECHO_HOPS = 16 // of a join that a server writes about a member
const DISOWNED = 'nobody' // in `streamFrom`, which the peer prefers to a packet's own claim

class Members {
  /** @type {(room: Bus) => void} */
  onArrival = () => {}
  #peer
  #core
  #entries
  #relays
  #partners
  #direct
  #signing
  /** @type {Map<string, Presence>} by peer ID */
  #present = new Map()
  #vanished = new Map() // its keys are peer IDs
  #repaired = new WeakSet()
  #joinedMs = 0
  #lookedUpMs = new WeakMap() // by presence

  /**
   * @param {Bus} peer
   * @param {Pick<Parts, 'core' | 'entries' | 'relays' | 'partners' | 'direct'> & {signing: Signing}} parts
   */
  constructor(peer, { core, entries, relays, partners, direct, signing }) {
    this.#peer = peer
    this.#core = core
    this.#entries = entries
    this.#relays = relays
    this.#partners = partners
    this.#direct = direct
    this.#signing = signing
  }

  /** @type {Wrapper} */
  repairRoom = async (subcluster, options) => {
    const room = await subcluster(options)
    if (this.#repaired.has(room)) return room
    this.#repaired.add(room)
    this.#peer.setMaxListeners(this.#peer.getMaxListeners() + 1) // the room waits for `#ready`
    if (room.stream) wrap(room, 'stream', convertPayload)
    wrap(room, 'emit', convertPayload, noteTurn, (emit, name, value, more) =>
      emit(name, value, { ...more, [IS_EVENT]: true })
    )
    wrap(room, '_emit', (fire, event, ...values) => {
      if (event === '#join') this.#list(room, values[0], later => fire(later, ...values))
      else if (event !== '#leave') fire(event, ...values)
    })
    return room
  }

  /** @type {(room: Bus, member: Bus, fire: (event: string) => void) => void} */
  #list(room, member, fire) {
    const { peerId } = member
    const presence = this.#present.get(peerId) ?? this.#admit(member)
    if (presence?.arrivals.has(room)) return
    // A listener that throws must not disturb the other members.
    const fireSafely = async event => {
      if (event === '#join') this.#direct.tellLoss(peerId)
      fire(event)
    }
    const isHeard = () => room.listenerCount('#join') > 0
    if (presence) presence.arrivals.set(room, new Arrival(fireSafely, isHeard))
    else room.peers.delete(peerId)
    if (presence) this.onArrival(room)
    if (presence) wrap(member, 'emit', convertPayload, this.#direct.makeEmitter(peerId))
    if (presence || this.#vanished.has(peerId)) this.#sayHello(room, peerId, { asks: true })
  }

  /** @type {(member: Bus) => Presence | undefined} */
  #admit({ peerId, _peer: partner }) {
    if (!partner.write || this.#vanished.has(peerId)) return undefined
    if (this.#present.size === REMEMBERED_MEMBERS) {
      warnOnce(`the rooms list only ${REMEMBERED_MEMBERS} members. All others still get events.`)
      return undefined
    }
    const presence = { peerId, id: makeChallenge(), silentTicks: 0, arrivals: new Map() }
    this.#present.set(peerId, presence)
    this.#beginChannel(presence)
    return presence
  }

  /** @param {Presence} presence */
  #beginChannel({ peerId, arrivals }) {
    this.#direct.beginChannel(peerId, () => {
      const [room] = arrivals.keys()
      const relay = findLive(this.#core, this.#entries)
      if (room) this.#sayHello(room, peerId, { asks: true, relay })
    })
  }

  /** @param {Presence} presence */
  #endArrivals({ peerId, arrivals }) {
    const ended = [...arrivals.values()]
    for (const room of arrivals.keys()) room.peers.delete(peerId)
    arrivals.clear()
    for (const arrival of ended) arrival.end()
  }

  /** @param {Presence} presence */
  #remove(presence) {
    this.#present.delete(presence.peerId)
    this.#direct.endChannel(presence.peerId, !presence.wasHeard)
    if (presence.itsId) setNewest(this.#vanished, presence.peerId, true, REMEMBERED_MEMBERS)
    this.#endArrivals(presence)
  }

  /** @type {(room: Bus, peerId: string, hello: {asks: boolean, relay?: Entry}) => Promise<void>} */
  async #sayHello(room, peerId, { asks, relay }) {
    await Promise.resolve() // partners.js and the reader of a hello finish first
    const { id, itsId: echo } = this.#present.get(peerId) ?? {}
    const fields = writeHello(this.#core, this.#signing, { id, echo, asks })
    const partner = this.#partners.find(peerId)
    if (partner && relay)
      await this.#partners.writeThrough(relay, partner, [room.sharedKey, fields])
    else await partner?.write(room.sharedKey, fields)
  }

  /** @type {Wrapper} */
  takeHellos = async (onStream, packet, port, address, ...rest) => {
    const isForUs = packet.usr3.toString('hex') === this.#core.peerId
    if (!isForUs || !isHello(packet)) return void (await onStream(packet, port, address, ...rest))
    const take = () => this.#takeHello(packet, { address, port })
    if (this.#core.getPeer(packet.usr4.toString('hex'))) take()
    else this.#core._setTimeout(take, EARLY_HELLO_MS)
  }

  /** @type {(packet: Decoded, from: Endpoint) => void} */
  #takeHello(packet, from) {
    const peerId = packet.usr4.toString('hex')
    const room = this.#findRoom(packet)
    const partner = this.#core.getPeer(peerId)
    const hello = room && partner && readHello(this.#core, packet)
    if (!hello) return
    const earlier = this.#present.get(peerId)
    if (hello.id && earlier?.itsId && hello.id !== earlier.itsId) this.#meetAgain(earlier, room)
    const wasListed = earlier?.arrivals.has(room)
    const arrival = this.#listSender(packet, partner)
    if (!arrival) return
    const presence = this.#present.get(peerId)
    noteSigner(presence, packet, hello.signs)
    if (hello.id) presence.itsId = hello.id
    if (hello.id) this.#direct.readHello(peerId, presence.id, hello, from)
    if (hello.asks && wasListed) this.#sayHello(room, peerId, { asks: false })
    if (hello.echo === presence.id) arrival.noteEcho()
  }

  /**
   * Our own ID stays, or the two would renew each other for ever. The member returns to its other
   * rooms if it responds there.
   * @type {(presence: Presence, room: Bus) => void}
   */
  #meetAgain(presence, room) {
    const otherRooms = [...presence.arrivals.keys()].filter(each => each !== room)
    presence.signs = false
    this.#relays.keepNewestSign(presence.peerId)
    this.#beginChannel(presence)
    this.#endArrivals(presence)
    for (const other of otherRooms) this.#sayHello(other, presence.peerId, { asks: true })
  }

  /**
   * Often only one of two members has learnt of the other in a room, above all on linked servers.
   * @type {(packet: Decoded, partner: Partner) => Arrival | undefined}
   */
  #listSender(packet, partner) {
    const room = this.#findRoom(packet)
    const isListed = room?.peers.get(partner.peerId)?._peer === partner
    if (!isListed) this.#core.onJoin(packet, partner, partner.port, partner.address)
    const arrival = this.#present.get(partner.peerId)?.arrivals.get(room)
    if (arrival) arrival.hasShownItself = true
    return arrival
  }

  /** @type {(packet: Decoded) => Bus | undefined} */
  #findRoom(packet) {
    return this.#peer.subclusters.get(packet.subclusterId.toString('base64'))
  }

  /** @type {Wrapper} */
  deliverMessage = (deliver, packet, partner, ...rest) => {
    const callHandlers = () => deliver(packet, partner, ...rest)
    if (isDisowned(this.#present.get(partner.peerId), packet)) {
      packet.streamFrom = DISOWNED
      return callHandlers()
    }
    const arrival = this.#listSender(packet, partner)
    const presence = this.#present.get(partner.peerId)
    if (presence) noteSigner(presence, packet, packet.verified)
    return arrival ? arrival.deliver(callHandlers) : callHandlers()
  }

  /**
   * An event names its sender only by the signing key. `streamFrom` leads it to member.on().
   * The event may be old, so it does not prove that the member still signs.
   * @type {Wrapper}
   */
  deliverEvent = (deliver, packet, port, address, isOwn) => {
    const callHandlers = () => deliver(packet, port, address, isOwn)
    const room = this.#findRoom(packet)
    const isSender = each => each.arrivals.has(room) && each.signingKey?.equals(packet.usr2)
    const claimants = isOwn ? [] : [...this.#present.values()].filter(isSender)
    const sender = claimants.find(each => each.signs) ?? claimants[0]
    if (!sender || isDisowned(sender, packet)) return callHandlers()
    packet.streamFrom = sender.peerId
    return sender.arrivals.get(room).deliver(callHandlers)
  }

  /** @type {Wrapper} */
  noteJoin = (join, ...room) => {
    this.#joinedMs = steadyMs()
    return join(...room)
  }

  /** @type {(packet: Decoded, entry: Entry | undefined) => void} */
  read(packet, entry) {
    if (packet.type === INTRO && entry) this.#readIntroduction(packet, entry)
    const author = findAuthor(packet)
    this.#vanished.delete(author)
    const presence = this.#present.get(author)
    if (!presence) return
    presence.silentTicks = 0
    presence.wasHeard = true
    presence.isDirect = packet.type === PING || packet.type === PONG
  }

  /**
   * An introduction follows the join of either end, and only the member's join shows that it lives.
   * A symmetric NAT shows each entry another endpoint.
   * @type {(packet: Decoded, entry: Entry) => void}
   */
  #readIntroduction(packet, entry) {
    const presence = this.#present.get(packet.message?.requesterPeerId)
    const arrival = presence?.arrivals.get(this.#findRoom(packet))
    if (!arrival) return
    const followsLookup = steadyMs() < this.#lookedUpMs.get(presence) + OWN_JOIN_MS
    if (followsLookup) return
    const { address, port } = packet.message
    const earlier = arrival.introductions.get(entry)
    arrival.introductions.set(entry, { address, port, atMs: steadyMs() })
    const gapMs = steadyMs() - earlier?.atMs
    const mayBeOurs = steadyMs() < this.#joinedMs + OWN_JOIN_MS
    if (!presence.itsId && earlier && !findAt([earlier], { address, port })) {
      this.#remove(presence)
    } else if (!presence.itsId || !mayBeOurs) {
      presence.silentTicks = 0
    } else if (gapMs < REPEATED_JOIN_MS) {
      presence.silentTicks = Math.min(presence.silentTicks, Math.floor(gapMs / TICK_MS))
    }
  }

  /** @param {string | undefined} peerId its next introduction is no sign of life */
  noteLookup(peerId) {
    const presence = this.#present.get(peerId)
    if (presence?.itsId) this.#lookedUpMs.set(presence, steadyMs())
  }

  /** @returns {string[]} peer IDs */
  listPresent() {
    return [...this.#present.keys()]
  }

  /** @type {(room: string) => string[]} the peer IDs in a room, whose ID is in base64 */
  listMet(room) {
    const bus = this.#peer.subclusters.get(room)
    return this.listPresent().filter(peerId => this.#present.get(peerId).arrivals.has(bus))
  }

  /** @type {(peerId: string, silentTicks: number) => void} as a roster or a beat tells it */
  noteAlive(peerId, silentTicks) {
    const presence = this.#present.get(peerId)
    if (!presence || silentTicks > presence.silentTicks) return
    presence.silentTicks = silentTicks
    presence.isDirect = true // the next sign comes as soon as a heartbeat would
  }

  /** @type {(peerId: string, isListed: boolean) => void} whether any roster has the member */
  noteListing(peerId, isListed) {
    const presence = this.#present.get(peerId)
    if (presence) presence.isUnlisted = !isListed
  }

  /** Runs once a tick. Without a server, a member's silence means nothing. */
  check() {
    if (this.#peer.listenerCount('#error') > 0) this.#direct.tellLosses()
    const server = findLive(this.#core, this.#entries)
    for (const presence of this.#present.values()) {
      for (const room of presence.arrivals.keys()) this.#checkArrival(presence, room)
      if (presence.isUnlisted && !presence.wasHeard) this.#direct.noteAbsent(presence.peerId)
      presence.silentTicks = server ? presence.silentTicks + 1 : 0
      this.#checkSilence(presence, server)
    }
  }

  /** @type {(presence: Presence, room: Bus) => void} */
  #checkArrival({ peerId, itsId, arrivals }, room) {
    const arrival = arrivals.get(room)
    arrival.tick(Boolean(itsId))
    if (arrival.needsHello) this.#sayHello(room, peerId, { asks: true })
    if (!arrival.isMistaken) return
    arrivals.delete(room)
    room.peers.delete(peerId)
  }

  /** @type {(presence: Presence, server: Entry) => void} */
  #checkSilence(presence, server) {
    const { peerId, itsId, silentTicks, arrivals } = presence
    const [room] = arrivals.keys()
    const overdueTicks = silentTicks - allowedTicks(presence)
    const isDue = overdueTicks >= 0 && overdueTicks % QUESTION_EVERY_TICKS === 0
    if (itsId && room && isDue) this.#sayHello(room, peerId, { asks: true, relay: server })
    if (overdueTicks < RESPONSE_TICKS) return
    const isOurFault = Date.now() - server.lastUpdate > RESPONSE_TICKS * TICK_MS
    if (isOurFault) presence.silentTicks = 0
    else this.#remove(presence)
  }
}

/** @type {(presence: Presence | undefined, packet: Decoded) => boolean} */
function isDisowned(presence, packet) {
  return Boolean(presence?.signs) && !packet.verified
}

/** @type {(presence: Presence, packet: Decoded, isVerified: boolean) => void} */
function noteSigner(presence, { usr2 }, isVerified) {
  if (presence.signs && !isVerified) return
  presence.signingKey = usr2
  presence.signs = Boolean(isVerified)
}

/** @type {(presence: Presence) => number} for how long the member may be silent */
function allowedTicks({ itsId, isDirect, arrivals }) {
  const sizes = [...arrivals.keys()].map(room => room.peers.size)
  const members = isDirect && itsId ? 0 : Math.min(REMEMBERED_MEMBERS, ...sizes)
  if (itsId) return Math.max(ABSENT_TICKS, members * ABSENT_TICKS_PER_MEMBER)
  return Math.max(UNASKED_TICKS, members * UNASKED_TICKS_PER_MEMBER)
}

/**
 * A server also writes connection pongs and joins in a member's name, which prove nothing.
 * @type {(packet: Decoded) => string | undefined} the ID of the peer that has just sent it
 */
function findAuthor({ type, message, hops, usr4 }) {
  if (type === STREAM) return usr4.toString('hex')
  if (type === PONG && !message.isConnection) return message.responderPeerId
  const isRealJoin = type === JOIN && (hops < ECHO_HOPS || message?.rendezvousPort)
  return type === PING || isRealJoin ? message?.requesterPeerId : undefined
}

// --- members/moves.js ---
// Keeps a conversation going when the device changes its network, or its NAT picks new ports.
//
// 1. A conversation falls silent, so we ping a server. Each pong shows our endpoint.
// 2. A pong shows a new endpoint, so we send a challenge of this part.
// 3. The echo shows the same new endpoint. We join again, and reach all partners through the relay.
// 4. At a new address, we also discover the NAT type again.
//
// Only step 3 changes anything, and its pong never leads back to step 2. So a forged pong costs at
// most a ping a tick, and a NAT with a new port for each datagram causes no move at all.

const QUIET_TICKS = 2 // a sender pings after this long without a sign that it can be reached
const STEADY_GAP_TICKS = 4 // a conversation is steady if its last two gaps were no longer
const OVERDUE_PINGS = [1, 4, 7] // a listener pings so many ticks after a steady message was due
const ACTIVE_TICKS = 60 // after a message in either direction
const NUDGES = 3 // one a tick, because a restarted server first needs the joins of both ends

class Moves {
  #core
  #entries
  #relays
  #partners
  #conversation = new Conversation()
  #endpoints
  #lastMessages = new WeakMap() // the last direct message of each partner
  #echoedMs = new Map() // by entry

  /**
   * @param {Core} core
   * @param {Entry[]} entries
   * @param {Relays} relays
   * @param {Partners} partners
   */
  constructor(core, entries, relays, partners) {
    this.#core = core
    this.#entries = entries
    this.#relays = relays
    this.#partners = partners
    this.#endpoints = new Endpoints(core, this.#conversation, endpoint => this.#moveTo(endpoint))
  }

  /** Runs once a tick, and pings a server when a conversation has fallen silent. */
  check() {
    this.#endpoints.mayChallenge = true
    this.#conversation.tick()
    if (!this.#conversation.needsPing || !isOnline()) return
    this.#conversation.notePing()
    findLive(this.#core, this.#entries)?.ping(this.#core)
  }

  /** @type {Wrapper} */
  noteSent = (split, type, message, fields) => {
    if (fields[HAS_PATH_CHECK])
      this.#conversation.noteActivity() // a stall causes the ping
    else if (!isHello(fields)) this.#conversation.noteSent()
    return split(type, message, fields)
  }

  /** An event of one of our rooms has arrived. */
  noteEvent() {
    this.#conversation.noteReceived()
  }

  /** @param {Decoded} message a direct one */
  readMessage(message) {
    if (isHello(message) || isProbeOrReceipt(message)) return
    const sender = this.#core.getPeer(message.usr4.toString('hex'))
    const namesRoom = message.index <= 0 // the further parts of a channel do not
    if (sender && namesRoom) this.#lastMessages.set(sender, message)
    this.#conversation.noteReceived()
  }

  /** @type {(entry: Entry, pong: Decoded) => void} */
  readPong(entry, pong) {
    this.#endpoints.readPong(entry, pong)
    if (!entry.isEchoedIn(pong)) return
    // A server connects a pair through its relay only if it has the joins of both.
    const hasRestarted = pong.message.uptime < steadyMs() - this.#echoedMs.get(entry)
    if (hasRestarted) entry.verdict.needsJoin = true
    this.#echoedMs.set(entry, steadyMs())
  }

  /** @param {Endpoint} endpoint our new one */
  #moveTo({ address, port }) {
    if (address !== this.#core.address) discoverAgain(this.#core)
    Object.assign(this.#core, { address, port })
    for (const entry of this.#entries) entry.verdict.needsJoin = true
    // A linked server that lists our old endpoint would not pass our joins on to its members.
    for (const server of this.#relays.listLinked()) {
      const message = { natType: this.#core.natType, isConnection: true }
      this.#core.ping(server, false, { message })
    }
    this.#relays.forgetSigns()
    this.#useRelay()
  }

  /**
   * No partner's NAT is open for our new endpoint. A partner turns to the relay when the server
   * relays a packet of ours, so each one that has been sending gets a nudge.
   */
  async #useRelay() {
    const core = this.#core
    const relay = findLive(core, this.#entries)
    if (!relay) return
    const cutOff = core.peers.filter(other => !other.indexed && !other.proxy?.indexed)
    for (const partner of cutOff) this.#partners.updatePath(partner, { isBroken: true })
    const messages = cutOff.map(partner => this.#lastMessages.get(partner)).filter(Boolean)
    const nudges = await Promise.all(messages.map(encodeNudge))
    for (let round = 0; round < NUDGES; round++) {
      await waitOneTick(core)
      if (core.closing) return
      for (const data of nudges) core.send(data, relay.port, relay.address)
    }
  }
}

/** Decides when a silence is worth a ping. That is at most once for each message. */
class Conversation {
  #hasSent = false // since the last message or ping
  #quietTicks = 0 // since then
  #silentTicks = Infinity // since the last received message
  #idleTicks = Infinity // since the last message in either direction
  #gapTicks = [Infinity, Infinity] // between the last three received messages

  get isActive() {
    return this.#idleTicks < ACTIVE_TICKS
  }

  get needsPing() {
    const paceTicks = Math.max(...this.#gapTicks)
    const isOverdue =
      paceTicks <= STEADY_GAP_TICKS && OVERDUE_PINGS.includes(this.#silentTicks - paceTicks)
    return (this.#hasSent || isOverdue) && this.#quietTicks >= QUIET_TICKS
  }

  tick() {
    this.#quietTicks += 1
    this.#silentTicks += 1
    this.#idleTicks += 1
  }

  noteSent() {
    this.#hasSent = true
    this.noteActivity()
  }

  noteActivity() {
    this.#idleTicks = 0
  }

  noteReceived() {
    const isOfBurst = this.#silentTicks === 0
    if (!isOfBurst) this.#gapTicks = [this.#gapTicks[1], this.#silentTicks]
    this.#silentTicks = this.#idleTicks = 0
    this.notePing()
  }

  notePing() {
    this.#hasSent = false
    this.#quietTicks = 0
  }
}

/** Our endpoint as each entry sees it. A symmetric NAT shows each entry another one. */
class Endpoints {
  mayChallenge = true
  #core
  #conversation
  #onMove
  #known = new Map() // by entry
  #suspected
  #challenge = makeChallenge()

  /**
   * @param {Core} core
   * @param {Conversation} conversation
   * @param {(endpoint: Endpoint) => void} onMove
   */
  constructor(core, conversation, onMove) {
    this.#core = core
    this.#conversation = conversation
    this.#onMove = onMove
  }

  /** @type {(entry: Entry, pong: Decoded) => void} */
  readPong(entry, pong) {
    const { address, port, reflectionId } = pong.message
    const seen = { address, port }
    if (!address || !this.#core.natType) return
    if (!this.#known.has(entry) && entry.isEchoedIn(pong)) this.#known.set(entry, seen)
    const known = this.#known.get(entry)
    if (!known || isSame(seen, known)) return

    if (reflectionId === this.#challenge) {
      if (!isSame(seen, this.#suspected)) return
      this.#known = new Map([[entry, seen]]) // the pings that follow our joins teach the others
      this.#onMove(seen)
      return
    }
    // Some NATs pick a new port for each heartbeat. An idle program leaves that to the server.
    const matters = address !== known.address || this.#conversation.isActive
    if (!matters || !this.mayChallenge) return
    this.mayChallenge = false
    this.#suspected = seen
    this.#core.ping(entry, false, { message: { reflectionId: this.#challenge } })
  }
}

/** @type {(one: Endpoint, other: Endpoint) => boolean} */
function isSame(one, other) {
  return one.address === other.address && one.port === other.port
}

/**
 * A nudge is a reply that no application sees: a fragment of a message that has no head.
 * @type {(message: Decoded) => Promise<Uint8Array>}
 */
function encodeNudge({ clusterId, subclusterId, usr3, usr4 }) {
  const fields = { clusterId, subclusterId, usr3: usr4, usr4: usr3, index: 1, message: usr3 }
  return Packet.encode(new Packet({ type: STREAM, ...fields }))
}

// --- members/rooms.js ---
// Lets the members of each room meet.

const PARTNER_TICKS = 5 // hole punching falls back to the relay after two seconds
const MEMBER_CLAIMS = [2, 3] // in `usr3` of an introduction; a server also introduces strangers

/**
 * Members of two linked servers may be introduced in only one of their rooms. Then only their own
 * joins name the others. A response to a rendezvous proves nothing, because strangers send it too.
 * @type {(core: Core, packet: Decoded, from: Endpoint) => boolean}
 */
function isOwnJoinOfPartner(core, { type, message }, from) {
  const partner = type === JOIN && core.getPeer(message?.requesterPeerId)
  return Boolean(partner && findAt([partner], from) && !message.rendezvousRequesterPeerId)
}

/**
 * The peer ignores the introduction of a listed partner, and 0.5.4 its joins too. So `#join` would
 * not fire in a further room, nor after a restart, when a pong without a room lists the partner.
 * @type {(peer: Bus, core: Core, packet: Decoded) => Promise<void>} for a packet that we believe
 */
async function meetInEveryRoom(peer, core, packet) {
  const isVersion054 = peer.peer === core // only 0.5.4 has `peer.peer`
  const { type, usr3 } = packet
  const namesMember =
    type === INTRO ? MEMBER_CLAIMS.includes(usr3[0]) : type === JOIN && isVersion054
  if (!namesMember) return
  const members = peer.subclusters.get(packet.subclusterId.toString('base64'))?.peers
  if (!members || !core.clusters[packet.clusterId.toString('base64')]) return
  const peerId = packet.message?.requesterPeerId
  for (let n = 0; n < PARTNER_TICKS && !core.getPeer(peerId); n++) await waitOneTick(core)
  const partner = core.getPeer(peerId)
  const isNew = partner?.write && members.get(peerId)?._peer !== partner
  if (isNew && !core.closing) core.onJoin(packet, partner, partner.port, partner.address)
}

/**
 * A room may name another cluster, but its events still carry that of the peer. A server sends them
 * only to those who have joined the room there.
 * @type {(core: Core) => Wrapper}
 */
function joinInOwnCluster(core) {
  const own = Buffer.from(core.clusterId ?? '')
  return (join, sharedKey, room) => {
    const isElsewhere = room?.clusterId && !own.equals(Buffer.from(room.clusterId))
    if (isElsewhere) join(sharedKey)
    return join(sharedKey, room)
  }
}

// --- members/routine.js ---
// Replaces the joins of each heartbeat, and the introductions that follow them, with rosters.
//
// Any other join, as at the start or after a change of network, leaves at once. So do the room's
// joins of the next UNSETTLED_HEARTBEATS. After that, a join waits for the rosters, and leaves only
// if they cannot do its job:
//
// * A server takes no polls, has not responded, or has forgotten our membership.
// * The room is too large for a roster, or a server is linked to one that we do not poll.
// * A member does not have this module, and needs the introductions as signs of life.
//
// We ask for an introduction to each listed member that we have not met, and now and then to each
// one that might get a direct path.

const UNSETTLED_HEARTBEATS = 4 // a server takes only every second join
const MEETING_MS = 4000 // by then we have met those that a join has introduced
const PUNCH_HEARTBEATS = [2, 4, 8, 16] // since a member has no direct path
const LATER_PUNCH_HEARTBEATS = 30 // and at each multiple of this, beginning with zero
const WALK_HEARTBEATS_MAX = 5 // the times of a visit must not fall behind by an absence
const RELISTING_MS = 2000 // after a heartbeat, so that it outlasts a late timer

class Routine {
  #parts
  #heartbeats = 0
  #heartbeatMs = -Infinity
  #isOnTime = false
  #refreshed = Promise.resolve()
  /** @type {Map<string, RoomRoutine>} by room */
  #rooms = new Map()
  /** @type {Set<RoomRoutine>} those whose new join awaits a roster */
  #awaiting = new Set()
  /** @type {Map<string, number>} by peer ID: the heartbeat since which it has no direct path */
  #relayedSince = new Map()

  /** @param {Omit<Parts, 'routine'>} parts */
  constructor(parts) {
    this.#parts = parts
  }

  /** @type {Wrapper} the peer joins its rooms next */
  beginHeartbeat = onInterval => {
    const { core, rosters } = this.#parts
    const { keepalive } = core.config
    // Otherwise the device has slept or been offline, or rc.8 has discovered its NAT anew.
    this.#isOnTime = Math.abs(steadyMs() - this.#heartbeatMs - keepalive) < keepalive / 2
    this.#heartbeats += 1
    this.#heartbeatMs = steadyMs()
    this.#refreshed = rosters.refresh().then(() => this.#notePaths())
    return onInterval()
  }

  #notePaths() {
    const relayed = this.#parts.members.listPresent().filter(peerId => !this.#isDirect(peerId))
    const findStart = peerId => this.#relayedSince.get(peerId) ?? this.#heartbeats
    this.#relayedSince = new Map(relayed.map(peerId => [peerId, findStart(peerId)]))
  }

  /** @type {Wrapper} */
  holdJoins = (mcast, packet, ...rest) => {
    if (packet.type !== JOIN || packet.hops > 0) return mcast(packet, ...rest)
    const room = this.#openRoom(packet)
    const isOfHeartbeat = this.#isOnTime && steadyMs() < this.#heartbeatMs + TICK_MS
    const isRoutine = isOfHeartbeat && room.joinedAt < this.#heartbeats
    Object.assign(room, { join: packet, joinedAt: this.#heartbeats })
    if (!isRoutine) {
      this.#unsettle(room)
      return mcast(packet, ...rest)
    }
    const isHeld = this.#heartbeats > room.unsettledUntil && this.#arePolled()
    if (isHeld) this.#walkInTurn(room)
    this.#refreshed.then(() => this.#followRosters(room, isHeld && (() => mcast(packet, ...rest))))
    return isHeld ? Promise.resolve() : mcast(packet, ...rest)
  }

  /** @type {(join: Decoded) => RoomRoutine} */
  #openRoom(join) {
    const key = keyOfRoom(join)
    const fresh = { join, joinedAt: this.#heartbeats, unsettledUntil: 0, walksDue: 0 }
    if (!this.#rooms.has(key)) this.#rooms.set(key, { ...fresh, position: this.#rooms.size })
    return this.#rooms.get(key)
  }

  /** @param {RoomRoutine} room a join introduces only some members of a large one */
  #unsettle(room) {
    const { core, rosters } = this.#parts
    const isPlanned = this.#awaiting.size > 0
    rosters.forget() // a server may have restarted, and then reaches fewer members
    room.unsettledUntil = this.#heartbeats + UNSETTLED_HEARTBEATS
    this.#awaiting.add(room)
    if (isPlanned) return
    core._setTimeout(async () => {
      const rooms = [...this.#awaiting]
      this.#awaiting.clear()
      if (!core.closing) await rosters.refresh()
      for (const each of rooms) this.#followRosters(each)
    }, MEETING_MS)
  }

  /** Whether each server that responds takes polls, including those of addIndexedPeer(). */
  #arePolled() {
    const { core, rosters } = this.#parts
    const polled = rosters.listPolled()
    const servers = core.peers.filter(each => each.indexed && !isLost(core, each))
    return polled.length > 0 && servers.every(each => polled.includes(each))
  }

  /** @type {(room: RoomRoutine, sendJoin?: false | (() => unknown)) => void} if its join is held */
  #followRosters(room, sendJoin) {
    const { core, members, rosters } = this.#parts
    if (core.closing) return
    const found = new Map(rosters.listPolled().map(each => [each, rosters.find(each, room.join)]))
    const met = this.#listMet(room)
    const asked = new Set()
    if (areComplete(found)) this.#noteListings([...found.values()], met)
    for (const [entry, roster] of found) {
      if (!roster) continue
      this.#noteMembers(entry, roster, met)
      const wanted = this.#listWanted(roster, met).filter(shortId => !asked.has(shortId))
      for (const shortId of wanted) {
        asked.add(shortId)
        members.noteLookup(met.get(shortId))
      }
      for (const shortIds of splitInto(wanted, IDS_PER_LOOKUP)) {
        this.#send(encodeLookup(room.join, shortIds), entry)
      }
      // The peer chooses the receivers of a join at random.
      if (sendJoin && !roster.isJoined) this.#send(Packet.encode({ ...room.join, hops: 1 }), entry)
    }
    if (!sendJoin) return
    if (this.#needsJoin(found, met)) sendJoin()
    else this.#walkAfterNews(room, found)
  }

  /** @type {(data: Promise<Uint8Array>, entry: Entry) => Promise<void>} */
  async #send(data, entry) {
    this.#parts.core.send(await data, entry.port, entry.address)
  }

  /**
   * Returns the peer IDs, by short ID. A shared short ID maps to undefined, so the joins go on.
   * @type {(room: RoomRoutine) => Map<string, string | undefined>}
   */
  #listMet({ join }) {
    const met = new Map()
    const room = Buffer.from(join.subclusterId).toString('base64')
    for (const peerId of this.#parts.members.listMet(room)) {
      met.set(shortenPeerId(peerId), met.has(shortenPeerId(peerId)) ? undefined : peerId)
    }
    return met
  }

  /** @type {(found: Map<Entry, Roster | undefined>, met: Map<string, string>) => boolean} */
  #needsJoin(found, met) {
    const lacksModule = shortId =>
      met.has(shortId) && !this.#parts.direct.sendsReceipts(met.get(shortId))
    const hasOtherSoftware = roster => [...roster.members.keys()].some(lacksModule)
    return !areComplete(found) || [...found.values()].some(hasOtherSoftware)
  }

  /** @type {(rosters: Roster[], met: Map<string, string>) => void} */
  #noteListings(rosters, met) {
    for (const [shortId, peerId] of met) {
      const isListed = rosters.some(each => each.members.has(shortId))
      this.#parts.members.noteListing(peerId, isListed)
    }
  }

  /** @type {(entry: Entry, roster: Roster, met: Map<string, string>) => void} */
  #noteMembers(entry, roster, met) {
    const { core, direct, members, relays } = this.#parts
    const relayed = []
    for (const [shortId, { silentS, isHard }] of roster.members) {
      const peerId = met.get(shortId)
      if (!peerId || !direct.sendsReceipts(peerId)) continue
      members.noteAlive(peerId, silentS)
      relays.addSign(peerId, entry)
      const partner = core.getPeer(peerId)
      const mayStayRelayed = isHard || isHardNat(core.natType) || partner?.address === core.address
      if (partner && mayStayRelayed && !this.#isDirect(peerId)) relayed.push(partner)
    }
    // rc.8 would remove these partners, and tell the program. 0.5.4 does so to punch again.
    const isRc8 = Boolean(core.dgram)
    const keepListed = () => relayed.forEach(partner => (partner.lastUpdate = Date.now()))
    if (isRc8 && relayed.length > 0) core._setTimeout(keepListed, RELISTING_MS)
  }

  /** @type {(roster: Roster, met: Map<string, string>) => string[]} */
  #listWanted({ members }, met) {
    const isHard = isHardNat(this.#parts.core.natType)
    const mayPunch = shortId => !(isHard && members.get(shortId).isHard)
    const isWanted = shortId =>
      !met.has(shortId) || (mayPunch(shortId) && this.#isPunchDue(met.get(shortId)))
    return [...members.keys()].filter(isWanted)
  }

  /** @param {string} peerId */
  #isPunchDue(peerId) {
    const heartbeats = this.#heartbeats - this.#relayedSince.get(peerId)
    return PUNCH_HEARTBEATS.includes(heartbeats) || heartbeats % LATER_PUNCH_HEARTBEATS === 0
  }

  /** @param {string} peerId */
  #isDirect(peerId) {
    const { core, entries, relays } = this.#parts
    const partner = core.getPeer(peerId)
    return partner && !partner.proxy && !findAt(entries, partner) && !relays.findLinked(partner)
  }

  /**
   * A join would have begun a walk (catchup.js). Idle rooms take turns.
   * @param {RoomRoutine} room
   */
  #walkInTurn(room) {
    const period = Math.min(this.#rooms.size, WALK_HEARTBEATS_MAX)
    const isDue = room.walksDue > 0 || (this.#heartbeats + room.position) % period === 0
    room.walksDue = Math.max(room.walksDue - 1, 0)
    if (isDue) this.#walk(room)
  }

  /**
   * A walk reads one archive, so each one gets its turn after it has got a packet that we have not.
   * @type {(room: RoomRoutine, found: Map<Entry, Roster>) => void}
   */
  #walkAfterNews(room, found) {
    const { heard } = this.#parts.catchUp
    const digests = [...found.values()]
      .map(each => heard.subtractFrom(room.join, each.digest))
      .join()
    if (digests === room.digests) return
    const archives = new Set([...found.keys()].map(entry => entry.address))
    Object.assign(room, { digests, walksDue: archives.size - 1 })
    if (room.walkedAt !== this.#heartbeats) this.#walk(room)
  }

  /** @param {RoomRoutine} room */
  #walk(room) {
    room.walkedAt = this.#heartbeats
    this.#parts.catchUp.begin(room.join)
  }
}

/** @type {(found: Map<Entry, Roster | undefined>) => boolean} whether they list the whole room */
function areComplete(found) {
  const servers = [...found.keys()].map(entry => shortenPeerId(entry.peerId))
  const isComplete = roster =>
    roster?.isWhole && [...roster.links].every(shortId => servers.includes(shortId))
  return found.size > 0 && [...found.values()].every(isComplete)
}

/** @param {number} natType */
function isHardNat(natType) {
  return NAT.connectionStrategy(natType, natType) === NAT.STRATEGY_PROXY
}

// --- access/admission.js ---
// Acts on the verdicts of the servers: joins again, renews the token, and tells the program.

const TOKEN_REMEDY = "Give connect() a valid `token`, or ask the server's operator."
const OTHER_REMEDY = "It keeps trying. Ask the server's operator."

/**
 * Returns a check that settles doubts, and joins the rooms where a server may have forgotten them.
 * It runs once a tick, so forged pongs cannot cause more.
 * @type {(core: Core, entries: Entry[]) => () => void}
 */
function rejoinWhenAdmitted(core, entries) {
  let known = {}
  let hasRejoined = false
  return () => {
    const rooms = listRooms(core)
    const added = Object.keys(rooms).filter(key => !(key in known))
    known = rooms
    // Only a later pong tells whether a server has refused a join.
    const hasJoined = hasRejoined || added.length > 0
    for (const entry of entries) {
      const { isInDoubt, doubtedMs } = entry.verdict
      const mayRespond = !isSilent(core, entry) || steadyMs() - doubtedMs < GRACE_MS
      if (mayRespond && (isInDoubt || hasJoined) && isOnline()) entry.ping(core)
    }

    const forgetful = entries.filter(entry => entry.verdict.needsJoin)
    for (const entry of forgetful) entry.verdict.needsJoin = false
    hasRejoined = forgetful.length > 0 && Boolean(core.natType)
    for (const entry of hasRejoined ? forgetful : []) {
      core.ping(entry, false, { message: { natType: core.natType, isConnection: true } })
    }
    // The first join of a room may be lost, and the next one would wait for the heartbeat.
    for (const key of hasRejoined ? Object.keys(rooms) : added) {
      core.join(rooms[key].sharedKey, rooms[key])
    }
  }
}

/** @type {(core: Core) => Record<string, {sharedKey: Uint8Array}>} by cluster and subcluster */
function listRooms({ clusters }) {
  const listIn = id => Object.entries(clusters[id]).map(([key, room]) => [`${id} ${key}`, room])
  return Object.fromEntries(Object.keys(clusters).flatMap(listIn))
}

/**
 * Returns a check that sends our challenge when no heartbeat gets a pong. A server that has used up
 * its quota ignores heartbeats, but still sends pings. A NAT discovery sends the challenge itself.
 * @type {(core: Core, entries: Entry[]) => () => void}
 */
function askAboutQuota(core, entries) {
  let askedMs = 0
  return () => {
    const sinceMs = Math.max(askedMs, ...entries.map(entry => entry.verdict.lastPongMs))
    const isOverdue = steadyMs() - sinceMs > core.config.keepalive + GRACE_MS
    if (!isOverdue || !core.natType || core.reflectionId || !isOnline()) return
    askedMs = steadyMs()
    for (const entry of entries) entry.ping(core)
  }
}

/**
 * Returns a check that renews the token, and fires `#error` if all servers that respond refuse us.
 * @type {(core: Core, entries: Entry[], credential: TokenSupply) => () => void}
 */
function reportRefusals(core, entries, credential) {
  let reported
  let refusedBefore = false
  return () => {
    const responds = entry => !isSilent(core, entry) || entry.verdict.refusal === 'quota'
    const verdicts = entries.filter(responds).map(entry => entry.verdict)
    const refusing = verdicts.filter(verdict => verdict.refusal)
    credential.renewIfDue(refusing.some(verdict => verdict.isDenied))

    // A ping between two heartbeats reaches only one entry, so the other verdicts may be stale.
    const isNews = refusing.length > 0 && !refusedBefore
    refusedBefore = refusing.length > 0
    if (isNews) verdicts.filter(verdict => verdict.isAdmitted).forEach(verdict => verdict.doubt())

    if (verdicts.some(verdict => verdict.isAdmitted)) {
      reported = undefined
      if (refusing.length > 0) warnOnce('only some servers admit this program.')
    }
    if (refusing.length === 0 || refusing.length < verdicts.length) return
    const [{ isDenied, refusal }] = refusing
    const code = isDenied && !credential.token ? 'token_missing' : refusal
    const report = `${code} ${credential.serial}`
    if (report === reported || (isDenied && credential.isAwaited)) return
    reported = report
    const remedy = isDenied ? TOKEN_REMEDY : OTHER_REMEDY
    const text = `the server does not admit this program (${code}). ${remedy}`
    reportError(core, text, { name: 'AccessError', code })
  }
}

// --- access/clones.js ---
// Tells the program if another running device has its peer ID.
//
// A server leaves a peer ID with the endpoint that has had it longer, for as long as that endpoint
// responds. The later device then enters no room. So if a roster does not list us, we ask why.
//
// A server sends the verdict `cloned` only for a pong that shows a trait and a cookie. It would
// then stop working around the faults of this peer, so an ordinary pong follows each question.
//
// One verdict may be about our own former endpoint, as after a reload or a change of network. But
// each question makes the server ping that endpoint, which loses the ID unless it responds. So only
// a device that is still running can cause VERDICTS of them.

const VERDICTS = 3
const QUESTION_TICKS = 3 // a silent endpoint loses the ID within a second
const UNANSWERED_QUESTIONS = 2 // in a row; the next roster may then begin another inquiry
const CLONED_CODE = 16
const QUESTION_TRAITS = 0x11 // we read verdicts, and stay metered (core/contact/traits.pxd)
const TAKEN =
  'another running device has this peer ID, so this one gets no members and no direct messages. ' +
  'Give each device a peer ID of its own.'

/**
 * @typedef {object} Inquiry
 * @property {Entry} entry
 * @property {number} ticks
 * @property {number} verdicts
 * @property {number} unanswered
 * @property {number} [cookie] of the open question, which its verdict echoes
 */

class Clones {
  #core
  #entries
  #rosters
  #prover
  /** @type {WeakSet<Roster>} those that have begun an inquiry */
  #doubted = new WeakSet()
  /** @type {Inquiry | undefined} */
  #inquiry
  /** @type {Entry | undefined} whose verdicts the program has got, until it lists us again */
  #reported

  /** @param {Pick<Parts, 'core' | 'entries' | 'rosters' | 'prover'>} parts */
  constructor({ core, entries, rosters, prover }) {
    this.#core = core
    this.#entries = entries
    this.#rosters = rosters
    this.#prover = prover
  }

  /** Runs once a tick. */
  async check() {
    if (this.#reported && this.#findRoster(this.#reported)?.isJoined) this.#reported = undefined
    if (!this.#reported) this.#inquiry ??= this.#beginInquiry()
    const inquiry = this.#inquiry
    if (!inquiry) return
    const step = inquiry.ticks % QUESTION_TICKS
    inquiry.ticks += 1
    if (step === 1) this.#repeatResponse(inquiry.entry) // in case the line has lost it
    if (step !== 0) return
    if (inquiry.unanswered === UNANSWERED_QUESTIONS) this.#inquiry = undefined
    else await this.#ask(inquiry)
  }

  /** @type {(entry: Entry, pong: Decoded) => void} */
  readPong(entry, { message, usr1, usr3 }) {
    const inquiry = this.#inquiry
    const isVerdict = message.rejected === true && usr1[0] === CLONED_CODE && usr3.length === 4
    if (!isVerdict || entry !== inquiry?.entry || usr3.readUInt32BE(0) !== inquiry.cookie) return
    inquiry.cookie = undefined
    inquiry.unanswered = 0
    inquiry.verdicts += 1
    if (inquiry.verdicts < VERDICTS) return
    this.#inquiry = undefined
    this.#reported = entry
    reportError(this.#core, TAKEN, { code: 'peer_id_taken' })
  }

  #beginInquiry() {
    for (const entry of this.#entries) {
      const roster = entry.verdict.isAdmitted && this.#findRoster(entry)
      if (!roster || roster.isJoined || this.#doubted.has(roster)) continue
      this.#doubted.add(roster)
      return { entry, ticks: 0, verdicts: 0, unanswered: 0 }
    }
    return undefined
  }

  /** @type {(entry: Entry) => Roster | undefined} of our first room */
  #findRoster(entry) {
    const [[cluster, rooms] = []] = Object.entries(this.#core.clusters)
    const [room] = Object.keys(rooms ?? {})
    if (!room) return undefined
    const [clusterId, subclusterId] = [cluster, room].map(id => Buffer.from(id, 'base64'))
    return this.#rosters.find(entry, { clusterId, subclusterId })
  }

  /** @param {Inquiry} inquiry */
  async #ask(inquiry) {
    const { entry } = inquiry
    inquiry.unanswered += 1
    inquiry.cookie = 1 + (Buffer.from(randomBytes(4)).readUInt32BE(0) >>> 2)
    const response = this.#prover.findResponse(entry)
    if (!response) return
    const pong = { ...Packet.decode(response), packetId: showTraits(), clock: inquiry.cookie }
    this.#core.send(await Packet.encode(pong), entry.port, entry.address)
    this.#core.send(response, entry.port, entry.address)
  }

  /** @param {Entry} entry */
  #repeatResponse(entry) {
    const response = this.#prover.findResponse(entry)
    if (response) this.#core.send(response, entry.port, entry.address)
  }
}

/** @returns {Uint8Array} a packet ID that ends with a label, the traits, no mark, and our time */
function showTraits() {
  const time = Buffer.from(Date.now().toString(16).padStart(12, '0'), 'hex')
  const parts = [randomBytes(20), 'srp1', [QUESTION_TRAITS, 0], time]
  return Buffer.concat(parts.map(part => Buffer.from(part)))
}

// --- access/credential.js ---
// Keeps the access token fresh.

const RETRY_MAX_MS = 30_000
const RENEW_AT = 0.8 // of the time that a token has left
// ISSUER:EXPIRY:SUBJECT in at most 52 characters, a guest's /EXPIRY, and .KEY
const TOKEN = /^(?=[^/.]{1,52}[/.])([\w-]+:(\d{1,10}):[\w-]+(?:\/(\d{1,10}))?)\.([\da-f]{64})$/i

/**
 * What the next call of a function does to the current token. With `keep`, the token serves until a
 * call succeeds. With `end`, a call that fails ends it too. With `same user`, the token has come
 * after the function, which stays only if its next token is for that user.
 * @typedef {'keep' | 'end' | 'same user'} Handover
 */

/** One text or function that the program has given us, and when to call that function. */
class TokenSource {
  dueMs = 0
  earliestMs = 0
  pauseMs = TICK_MS
  awaitedUntilMs = 0
  wasRefused = false

  /**
   * @param {Function | undefined} fetch
   * @param {Handover} handover
   */
  constructor(fetch, handover) {
    this.fetch = fetch
    this.handover = handover
    this.startAfresh()
  }

  /** The next call is due at once, and a refusal is no error until that call has ended. */
  startAfresh() {
    this.earliestMs = 0
    this.pauseMs = TICK_MS
    if (this.fetch) this.awaitedUntilMs = steadyMs() + RETRY_MAX_MS
  }
}

/** The token, and its current source. */
class TokenSupply {
  /** @type {ReturnType<typeof readToken> | null} */
  token = null
  onChange = () => {}
  onUser = () => {}
  serial = 0 // counts the sources
  /** @type {TokenSource} */
  #source

  /** @param {import('../index.js').Token} given */
  constructor(given) {
    this.use(given)
  }

  /** @returns {string | undefined} '' without a token, and undefined until a function has one */
  get user() {
    const { fetch, handover } = this.#source
    const isUnknown = fetch && (!this.token || handover === 'end')
    return isUnknown ? undefined : (this.token?.user ?? '')
  }

  get isAwaited() {
    return steadyMs() < this.#source.awaitedUntilMs
  }

  /**
   * @param {import('../index.js').Token} given
   * @param {Handover} [handover]
   */
  use(given, handover = 'keep') {
    const isFunction = typeof given === 'function'
    const token = given && !isFunction ? readToken(given) : null
    this.serial += 1
    this.#source = new TokenSource(isFunction ? given : undefined, handover)
    if (isFunction) this.onUser()
    else this.#change(token)
  }

  /**
   * Like `use()`, but a text for the current user neither ends the renewal nor shortens the access.
   * @param {import('../index.js').Token} given
   */
  offer(given) {
    const token = typeof given === 'string' && readToken(given)
    if (!token || (this.token && token.user !== this.token.user)) return this.use(given)
    this.#source.handover = 'same user'
    if (!this.token || token.expiresMs >= this.token.expiresMs) this.#change(token)
  }

  /** @param {boolean} isRefused */
  async renewIfDue(isRefused) {
    const source = this.#source
    const isDue = steadyMs() >= source.dueMs
    // A new refusal proves that the network works. Earlier calls may have failed in an outage.
    if (isDue && isRefused && !source.wasRefused && !this.isAwaited) source.startAfresh()
    source.wasRefused = isRefused
    if (!source.fetch || !(isDue || isRefused) || steadyMs() < source.earliestMs) return
    source.earliestMs = steadyMs() + RETRY_MAX_MS // in case the call hangs
    const token = await fetchToken(source.fetch)
    if (source !== this.#source) return // another user has logged in meanwhile
    source.awaitedUntilMs = 0

    if (token && source.handover === 'same user' && token.user !== this.token.user) {
      source.fetch = undefined
      return
    }
    if (token || source.handover === 'end') {
      source.handover = 'keep'
      if (token || this.token) this.#change(token)
    }
    if (token) {
      const leftMs = token.expiresMs - Date.now() // negative if our clock is ahead
      source.dueMs = steadyMs() + (leftMs > 0 ? RENEW_AT * leftMs : RETRY_MAX_MS)
      if (!isRefused) source.pauseMs = TICK_MS
    }
    source.earliestMs = steadyMs() + source.pauseMs
    source.pauseMs = Math.min(2 * source.pauseMs, RETRY_MAX_MS)
  }

  /** @param {TokenSupply['token']} token */
  #change(token) {
    this.token = token
    this.onUser()
    this.onChange()
  }
}

/** @type {(fetch: Function) => Promise<TokenSupply['token']>} */
async function fetchToken(fetch) {
  try {
    return readToken(await fetch())
  } catch (error) {
    warnOnce('the token function failed, and will be called again.', error)
    return null
  }
}

/** @type {(text: string) => {claims: string, user: string, key: Uint8Array, expiresMs: number}} */
function readToken(text) {
  const match = TOKEN.exec(String(text).trim())
  if (!match) throw new RangeError('this is no access token: pass all that `srpnode token` prints')
  const [, claims, expiry, guestExpiry = expiry, key] = match
  const expiresMs = 1000 * Math.min(Number(expiry), Number(guestExpiry))
  const [issuer, , subject] = claims.split(/[:/]/)
  return { claims, user: `${issuer}:${subject}`, key: Buffer.from(key, 'hex'), expiresMs }
}

// --- access/proof.js ---
// Proves the access token to the servers.

const HAS_MODULE = 1 // in `nextId`: we request our missed events, and repeat our unsent ones
const POSTPONES_PUNCHES = 2 // in `previousId`: we read the marks of direct/postponed.js

/**
 * Changes each response to a server's ping. All of them say that we keep to our rooms, because a
 * linked server also serves us without being an entry. Only those to a server have the proof.
 * We add no cookie, because the server would then stop working around the faults of this peer.
 */
class Prover {
  #core
  /** @type {Entry[]} */
  #entries
  #relays
  #credential
  #lastResponses = new Map() // by entry, without a proof

  /**
   * @param {Core} core
   * @param {Entry[]} entries
   * @param {Relays} relays
   * @param {TokenSupply} credential
   */
  constructor(core, entries, relays, credential) {
    this.#core = core
    this.#entries = entries
    this.#relays = relays
    this.#credential = credential
    // A server accepts a further response to its last ping, so a new token need not wait.
    credential.onChange = () => {
      if (core.closing) return
      for (const [entry, data] of this.#lastResponses) core.send(data, entry.port, entry.address)
      for (const entry of entries) entry.verdict.reset()
    }
  }

  /** @type {(entry: Entry) => Uint8Array | undefined} the last one to its ping, without a proof */
  findResponse(entry) {
    return this.#lastResponses.get(entry)
  }

  /**
   * Returns the changed datagram, or undefined if it is no such response.
   * @type {(data: Uint8Array, to: Endpoint) => Promise<Uint8Array> | undefined}
   */
  prove(data, to) {
    const pong = data[TYPE_AT] === PONG && Packet.decode(data)
    if (!pong?.message?.pingId) return undefined
    pong.nextId = Buffer.from([HAS_MODULE])
    pong.previousId = Buffer.from([POSTPONES_PUNCHES])
    pong.usr4 = Buffer.from([KEEPS_TO_ROOMS])
    pong.message.cacheSize = countCurrent(this.#core)
    const entry = findAt(this.#entries, to)
    if (entry) this.#lastResponses.set(entry, data)
    const { token } = this.#credential
    if (!token || !(entry ?? this.#relays.findLinked(to))) return Packet.encode(pong)
    // Only a shipped entry gets a proof without its endpoint. Any other host, such as one that a
    // false DNS answer or a join names, must not be able to pass the proof on to the real server.
    const isShipped = entry?.isAsShipped(pong.message.requesterPeerId)
    return addProof(pong, token, isShipped ? undefined : to)
  }
}

/**
 * The size of the cache for a pong. A server that has lost its own cache invites uploads while ours
 * seems larger, so the expired packets that we keep but never offer must not count.
 * @type {(core: Core) => number}
 */
function countCurrent({ cache }) {
  const isCurrent = ({ timestamp, ttl }) => Date.now() < timestamp + Math.min(ttl, Packet.ttl)
  return [...cache.data.values()].filter(isCurrent).length
}

/**
 * @param {Decoded} pong
 * @param {TokenSupply['token']} token
 * @param {Endpoint | undefined} destination where alone the proof is valid
 * @returns {Promise<Uint8Array>}
 */
async function addProof(pong, { claims, key }, destination) {
  const { pingId, requesterPeerId, responderPeerId } = pong.message
  const ids = Buffer.from(requesterPeerId + responderPeerId, 'hex')
  const context = [Buffer.from(`srp-access1${pingId}`), ids]
  if (destination) {
    const { address, port } = destination
    const mappedAddress = [...Array(10).fill(0), 0xff, 0xff, ...address.split('.')]
    pong.usr3 = Buffer.from([...mappedAddress, port >> 8, port & 0xff].map(Number))
    context.push(pong.usr3)
  }
  return Packet.encode({ ...pong, sig: Buffer.from(claims), usr1: await hmac(key, context) })
}

/**
 * HMAC-SHA-256 of RFC 2104, for a key of at most one block.
 * @type {(key: Uint8Array, parts: Uint8Array[]) => Promise<Uint8Array>}
 */
async function hmac(key, parts) {
  const pad = byte => Buffer.from(Array.from({ length: 64 }, (_, at) => (key[at] ?? 0) ^ byte))
  const hash = async (...all) => Buffer.from(await sha256(Buffer.concat(all), { bytes: true }))
  return hash(pad(0x5c), await hash(pad(0x36), ...parts))
}

// --- sending/calendar.js ---
// Tells when the 30 days of a waiting event are over, also if the device's clock was far behind.
//
// A device whose battery was empty may begin with a date long ago, until it is online again. We
// know that a date is wrong if it is 30 days before one that the clock has already shown. The
// events of such a time count their days from the correction. Any other jump ahead counts towards
// the 30 days, also while the program runs.
//
// `srpClock` in localStorage is the JSON of:
//   latestMs     the latest time that the clock has shown, to a day
//   wrongMs      the last wrong time, rounded up by a day
//   correctedMs  when we first saw the clock right again

const KEPT_DAYS = 30
const DAY_MS = 86_400_000
const KEPT_MS = KEPT_DAYS * DAY_MS
const CLOCK_KEY = 'srpClock'
const EARLIEST_MS = Date.UTC(2026, 0, 1) // this module is younger

class Calendar {
  /** @type {{latestMs: number, wrongMs?: number, correctedMs?: number}} */
  #times = { latestMs: EARLIEST_MS, ...parseItem(CLOCK_KEY) }

  /** Call this at least once a day, and whenever a time is stored. */
  readClock() {
    const nowMs = Date.now()
    const { latestMs, wrongMs, correctedMs } = this.#times
    const isWrong = nowMs < latestMs - KEPT_MS
    const wasWrong = wrongMs !== undefined && correctedMs === undefined
    if (isWrong) {
      if (!wasWrong || nowMs > wrongMs) this.#save({ latestMs, wrongMs: nowMs + DAY_MS })
    } else if (wasWrong) {
      this.#save({ latestMs: nowMs, wrongMs, correctedMs: nowMs })
    } else if (nowMs > latestMs + DAY_MS) {
      this.#save({ ...this.#times, latestMs: nowMs })
    }
  }

  /** @param {{latestMs: number, wrongMs?: number, correctedMs?: number}} times */
  #save(times) {
    this.#times = times
    writeItem(CLOCK_KEY, JSON.stringify(times))
  }

  /** @param {number} sinceMs as by `Date.now()` */
  isOver(sinceMs) {
    this.readClock()
    const { wrongMs, correctedMs = sinceMs } = this.#times
    return Date.now() - (sinceMs <= wrongMs ? correctedMs : sinceMs) > KEPT_MS
  }
}

// --- sending/confirmations.js ---
// Asks the servers about each packet of the outbox, until one confirms it.
//
// The first question follows the event or its upload at once, and the server responds when it has
// saved the event. In a stream of events that nobody awaits, and at a server that cannot wait, it
// leaves in the next tick. Further ones follow after growing pauses. The response (lists.js) says
// that the packet is
//
//   confirmed   It leaves the outbox.
//   withheld    The server cannot write it to its disk yet. We go on asking, each server in turn,
//               and so we do if no response comes.
//   lacking     uploads.js sends a copy. If the copies of a whole minute are in vain, the event is
//               stuck, as on a line that drops large datagrams. One of its packets then leaves each
//               minute, and the others follow once that has arrived.
//
// A refusal stops the pauses, so neither a refusal nor an outage makes an event stuck.
// A partner's packet gets no question if the server sends it to us first, and only that minute.
//
// A server's retention counts from an event's head, so the head may end while its upload pauses.
// Before the last confirmation of an old event counts, we therefore ask for its head, as a reader
// would. If each archive says that it lacks the head, the event is given up.

// The ticks after each question. A refusal shows within this minute. A server recognizes a copy
// for three minutes, even if it has evicted the packet.
const PAUSE_TICKS = [1, 1, 2, 4, 8, 16, 32, 2, 2]
const LONG_PAUSE_TICKS = 60
const LONG_BULKY_PAUSE_TICKS = 300
const EARLY_MS = 20 // after the last packet, so that a run of events shares a question
const EARLY_PAUSE_TICKS = 2 // the next tick may come before the response
const QUESTIONS_BEFORE_TURNS = 2 // a sound server has confirmed by then
const QUESTIONS_PER_TICK = 16 // half of the summaries that a server sends to one peer
const QUICK_COPIES = 3 // further ones wait for a question
// An event asks for a probe in two ticks, because a probe that is still running ignores the first.
const PROBE_WITHIN_MS = 2 * TICK_MS
const SENDERS_TURN_MS = 5000 // until then, a partner's own outbox normally does the work
const OLD_EVENT_MS = 3_600_000 // from then on, a full archive also evicts large events first
const STUCK =
  'a server does not confirm some events, so they wait. The line may drop large datagrams.'

class Confirmations {
  /** @type {(packet: Decoded) => Promise<boolean | undefined>} see catchup.js */
  askIsGone
  #core
  #entries
  #outbox
  #uploads
  #probe
  #servedTicks = 0
  #probeUntilMs = 0
  #askedMs = -Infinity
  #earlyTimer

  /**
   * @param {Core} core
   * @param {Entry[]} entries
   * @param {{outbox: Outbox, uploads: Uploads}} parts
   * @param {(entry: Entry) => unknown} probe
   */
  constructor(core, entries, { outbox, uploads }, probe) {
    this.#core = core
    this.#entries = entries
    this.#outbox = outbox
    this.#uploads = uploads
    this.#probe = probe
  }

  /** The peer has just sent one of our events, perhaps to a dead server. */
  noteSent() {
    this.#probeUntilMs = steadyMs() + PROBE_WITHIN_MS
    if (this.#earlyTimer) this.#core._clearTimeout(this.#earlyTimer)
    this.#earlyTimer = this.#core._setTimeout(() => this.#askEarly(), EARLY_MS)
  }

  async #askEarly() {
    const core = this.#core
    this.#earlyTimer = undefined
    const live = isOnline() && core.natType && !core.closing && findLive(core, this.#entries)
    const server = live && this.#listServers(live)[0]
    if (!server || !awaitsCommits(server)) return
    const events = this.#outbox.list().filter(each => !each.isCarried && !each.isHeld)
    const waiting = events.flatMap(each => [...each.packets.values()])
    const asked = waiting.filter(each => isUnasked(each) && this.#isDue(each)).slice(0, LISTED_IDS)
    const isQuiet = steadyMs() - this.#askedMs > TICK_MS
    if (!asked.some(each => isQuiet || each.event.isAwaited)) return
    const dueTick = this.#servedTicks + EARLY_PAUSE_TICKS
    for (const each of asked) Object.assign(each, { questions: 1, dueTick })
    this.#askedMs = steadyMs()
    core.send(await encodeList(asked, true), server.port, server.address)
  }

  /** Runs once a tick. */
  check() {
    const core = this.#core
    const live = isOnline() && findLive(core, this.#entries)
    if (!live) return
    if (steadyMs() < this.#probeUntilMs) this.#probe(live)
    if (!core.natType) return // the peer would drop the responses
    if (live.verdict.isAdmitted) this.#servedTicks += 1
    const events = this.#outbox.list()
    const due = events.flatMap(each => [...each.packets.values()].filter(this.#isDue))
    const servers = this.#listServers(live)
    const turns = servers.map((_, turn) => due.filter(each => findTurn(each, servers) === turn))
    const hasJustSent = Boolean(this.#earlyTimer)
    for (const [turn, server] of servers.entries())
      this.#ask(server, turns[turn], hasJustSent && awaitsCommits(server))
  }

  /**
   * A server that refuses one of our clusters is still live, but may never take the packet. The
   * identities at one address share a disk, so the others come first.
   * @type {(live: Entry) => Entry[]}
   */
  #listServers(live) {
    const usable = this.#entries.filter(
      each => !isSilent(this.#core, each) && !each.verdict.refusal
    )
    const [first = live, ...others] = usable
    const isSibling = each => each.address === first.address
    return [first, ...others.filter(each => !isSibling(each)), ...others.filter(isSibling)]
  }

  /** @param {WaitingPacket} packet */
  #isDue = ({ event, isInFlight, isOwed, mayBeKnown, dueTick }) => {
    if (isInFlight || (isOwed && !(mayBeKnown && event.isBulky))) return false
    if (event.isCarried && event.ageMs < SENDERS_TURN_MS) return false
    return dueTick <= this.#servedTicks
  }

  /** @type {(server: Entry, due: WaitingPacket[], awaitsCommit: boolean) => Promise<void>} */
  async #ask(server, due, awaitsCommit) {
    const size = takesLists(server) ? LISTED_IDS : 1
    const asked = due.slice(0, size * QUESTIONS_PER_TICK)
    for (const each of asked) this.#planNextQuestion(each)
    if (asked.length > 0) this.#askedMs = steadyMs()
    for (let at = 0; at < asked.length; at += size) {
      const listed = asked.slice(at, at + size)
      const question = size > 1 ? encodeList(listed, awaitsCommit) : encodeQuestion(listed[0])
      this.#core.send(await question, server.port, server.address)
    }
  }

  /** @param {WaitingPacket} packet */
  #planNextQuestion(packet) {
    const { event, misses, questions } = packet
    const pauseTicks = PAUSE_TICKS[misses + questions]
    if (!pauseTicks && event.isCarried) this.#outbox.stopCarrying(packet.id)
    packet.dueTick = this.#servedTicks + (pauseTicks ?? chooseLongPause(event))
    packet.questions += 1
  }

  /**
   * Returns false if the sync packet is no response to one of our questions.
   * @type {(sync: Decoded, from: Endpoint) => boolean}
   */
  readResponse(sync, from) {
    /** @type {Entry} */
    const server = findAt(this.#entries, from)
    const states = server && decodeStates(sync)
    if (!states) return false
    const followsUpload = this.#uploads.endBatch(server, states)
    // The peer takes only so many packets a minute from a sender, but we have asked for these.
    if (followsUpload) this.#core.rates.delete(`C:${endpointOf(from)}`)
    let needsUpload = followsUpload
    for (const [id, state] of states) {
      const packet = this.#outbox.find(id)
      if (!packet) continue
      packet.mayBeKnown = false
      if (state !== LACKING && isStuck(packet)) askAfresh(packet.event)
      if (state === CONFIRMED && completesOldEvent(packet)) this.#confirmUnlessGone(packet)
      else if (state === CONFIRMED) this.#outbox.confirm(packet)
      else if (state === WITHHELD) this.#noteArrival(packet, followsUpload)
      else if (state === LACKING) this.#noteLack(packet, followsUpload)
      needsUpload ||= state === LACKING
    }
    if (needsUpload) this.#uploads.sendTo(server)
    if (followsUpload && awaitsCommits(server)) this.#askAfterUpload(server, [...states.keys()])
    return true
  }

  /** @param {WaitingPacket} packet */
  async #confirmUnlessGone(packet) {
    this.#noteArrival(packet, false)
    const isGone = await this.askIsGone(Packet.decode(packet.data))
    if (isGone === undefined || !packet.isWaiting) return // the next question leads here again
    if (isGone) this.#outbox.giveUp(packet.event, 'paused')
    else this.#outbox.confirm(packet)
  }

  /** @type {(server: Entry, ids: string[]) => void} about the events that this batch completes */
  #askAfterUpload(server, ids) {
    const events = new Set(ids.flatMap(id => this.#outbox.find(id)?.event ?? []))
    const complete = [...events].filter(each => each.isAwaited && each.hasArrived)
    const unsaved = complete.flatMap(each => [...each.packets.values()])
    this.#ask(server, unsaved, true)
  }

  /** @type {(packet: WaitingPacket, followsUpload: boolean) => void} */
  #noteArrival(packet, followsUpload) {
    if (followsUpload || packet.misses > 0) Object.assign(packet, { questions: 0, dueTick: 0 })
    packet.misses = 0
    packet.hasArrived = true
    packet.event.owed.delete(packet)
  }

  /** @type {(packet: WaitingPacket, followsUpload: boolean) => void} */
  #noteLack(packet, followsUpload) {
    if (packet.isInFlight || packet.isOwed) return // the response is older than that
    packet.hasArrived = false
    if (followsUpload) {
      if (packet.copies < QUICK_COPIES) packet.owe()
      return
    }
    packet.questions = 0
    if (isStuck(packet)) return this.#retrySlowly(packet)
    packet.dueTick = Math.min(packet.dueTick, this.#servedTicks + PAUSE_TICKS[packet.misses])
    packet.misses += 1
    packet.owe()
  }

  /** @param {WaitingPacket} packet */
  #retrySlowly(packet) {
    const { event } = packet
    if (event.isCarried) return this.#outbox.stopCarrying(packet.id)
    warnOnce(STUCK)
    const [first] = event.packets.values()
    const pauseTicks = packet === first ? LONG_PAUSE_TICKS : chooseLongPause(event)
    packet.dueTick = this.#servedTicks + pauseTicks
    if (packet === first) packet.owe()
  }
}

/** @type {(event: WaitingEvent) => number} in ticks */
function chooseLongPause({ isBulky }) {
  return isBulky ? LONG_BULKY_PAUSE_TICKS : LONG_PAUSE_TICKS
}

/** @type {(packet: WaitingPacket) => boolean} whether it is the last one of several */
function completesOldEvent({ event, data }) {
  const isLast = event.packets.size === 1 && !event.isCarried
  return isLast && event.ageMs > OLD_EVENT_MS && Packet.decode(data).index >= 0
}

/** @type {(packet: WaitingPacket) => boolean} */
function isUnasked({ questions, misses, copies }) {
  return questions + misses + copies === 0
}

/** @type {(packet: WaitingPacket) => boolean} */
function isStuck({ misses }) {
  return misses >= PAUSE_TICKS.length - 1
}

/** @param {WaitingEvent} event */
function askAfresh({ packets }) {
  for (const each of packets.values()) Object.assign(each, { misses: 0, questions: 0, dueTick: 0 })
}

/** @type {(packet: WaitingPacket, servers: Entry[]) => number} which of them gets the question */
function findTurn({ questions, event }, servers) {
  if (event.isCarried) return 0
  return Math.max(questions + 1 - QUESTIONS_BEFORE_TURNS, 0) % servers.length
}

/** @type {(confirmations: Confirmations) => Wrapper} */
function takeConfirmations(confirmations) {
  return async (onSync, packet, port, address) => {
    if (!confirmations.readResponse(packet, { address, port })) await onSync(packet, port, address)
  }
}

// --- sending/deadlines.js ---
// Makes an event's ttl a deadline that counts from its emit.
//
// The peer cuts a ttl to six hours, which is also its value for none, and passes a packet on with
// the whole ttl, however long it has held it. We keep the program's ttl, and send the time that is
// left. A server takes any ttl between 5.5 and 6 hours for none, so we never send such a value.
// We send 5.5 hours in its place, and the event then ends up to 30 minutes early.

// In `usr3` of an event, because a server's copy does not show it (inbox/ttls.js).
const HAS_NO_TTL = 1
const HAS_TTL = 2
const GIVEN_TTL = Symbol('ttl') // in the options of an emit(), where the peer does not cut it
const TTL_AT = 19 // in a datagram
const SHORT_TTL_MAX_MS = 19_799_999
const TTL_MAX_MS = 2 ** 32 - 1
const UNCOUNTED_MS = 1000 // a server counts whole seconds

const roomsWithTtl = new WeakSet()

/** @type {Wrapper} */
function keepTtl(emit, name, value, options) {
  return emit(name, value, options?.ttl > 0 ? { ...options, [GIVEN_TTL]: options.ttl } : options)
}

/** @type {Wrapper} */
async function keepTtlInRoom(subcluster, options) {
  const room = await subcluster(options)
  if (!roomsWithTtl.has(room)) wrap(room, 'emit', keepTtl)
  roomsWithTtl.add(room)
  return room
}

/** @type {(fields: any) => number | undefined} the ttl for an emit(); 0 means none */
function readGivenTtl(fields) {
  return fields[GIVEN_TTL] ? encodeTtl(Number(fields[GIVEN_TTL])) : fields.ttl || undefined
}

/** @type {(ms: number) => number} */
function encodeTtl(ms) {
  if (ms >= Packet.ttl) return Math.min(Math.floor(ms) + Number(ms < Packet.ttl + 1), TTL_MAX_MS)
  return Math.min(Math.max(Math.floor(ms), 1), SHORT_TTL_MAX_MS)
}

/**
 * Returns a datagram with the time that is left, or none if that has run out.
 * @param {Uint8Array} data
 * @param {number} ttlMs
 * @param {number} heldMs for how long we have had the packet
 * @returns {Uint8Array | undefined}
 */
function countDownTtl(data, ttlMs, heldMs) {
  if (ttlMs > SHORT_TTL_MAX_MS && ttlMs <= Packet.ttl) return data
  const leftMs = heldMs >= UNCOUNTED_MS ? ttlMs - heldMs : ttlMs
  if (leftMs <= 0) return undefined
  if (leftMs === ttlMs) return data
  const copy = Buffer.from(data)
  copy.writeUInt32BE(encodeTtl(leftMs), TTL_AT)
  return copy
}

// --- sending/emits.js ---
// Wraps the methods through which the peer makes, receives and sends events, for the outbox.

const KEEP_EVENT = Symbol('keep') // in the fields of an event

/**
 * An event is stored when its `emit()` resolves, and `sent()` takes the result.
 * @type {(core: Core, outbox: Outbox, uploads: Uploads) => Wrapper}
 */
function admitEvents(core, outbox, uploads) {
  return async (publish, sharedKey, fields) => {
    const bytes = fields.message?.length ?? 0
    checkMessageSize(bytes)
    return outbox.admit(estimatePackets(bytes, fields.meta), async admission => {
      const ttl = readGivenTtl(fields)
      let event
      let made = []
      const keep = async packets => {
        made = packets
        for (const each of packets) each.usr3 = Buffer.from([ttl ? HAS_TTL : HAS_NO_TTL])
        event = await outbox.add(packets, admission, () => uploads.isCutOff)
      }
      const result = await publish(sharedKey, { ...fields, ttl, [KEEP_EVENT]: keep })
      if (event.isHeld)
        for (const each of made) delete core.unpublished[each.packetId.toString('hex')]
      if (event.isHeld) uploads.wake()
      if (core.closing) event.settle('closed')
      trackSending(result, () => {
        event.isAwaited = true
        return event.outcome
      })
      return result
    })
  }
}

/** @type {(bytes: number, meta: unknown) => number} a `meta` needs a head */
function estimatePackets(bytes, meta) {
  const fragments = Math.ceil((bytes + SEALING_BYTES) / PAYLOAD_BYTES)
  return fragments > 1 || meta ? fragments + 1 : 1
}

/**
 * The peer sends the packets of an event as soon as this returns.
 * @type {Wrapper}
 */
async function keepOwnEvents(split, type, message, fields) {
  const packets = await split(type, message, fields)
  await fields[KEEP_EVENT]?.(packets)
  return packets
}

/** @type {(outbox: Outbox) => Wrapper} */
function skipHeldEvents(outbox) {
  return async (mcast, packet, ...rest) => {
    const isHeld = packet.type === PUBLISH && outbox.find(shortenId(packet))?.event.isHeld
    if (!isHeld) await mcast(packet, ...rest)
  }
}

/**
 * Each copy of an event passes here. It must be of the current user, and before its deadline.
 * @type {(core: Core, outbox: Outbox) => Wrapper}
 */
function releaseEvents(core, outbox) {
  return (send, data, ...rest) => {
    const packet = data[TYPE_AT] === PUBLISH && Packet.decode(data)
    if (!packet) return send(data, ...rest)
    const event = outbox.find(shortenId(packet))?.event
    if (event && !outbox.mayLeave(event)) return
    const cached = core.cache.get(packet.packetId.toString('hex'))
    const heldMs = event?.ageMs ?? (cached ? measureAgeMs(cached, cached.timestamp) : 0)
    const released = countDownTtl(data, packet.ttl, heldMs)
    if (released) send(released, ...rest)
  }
}

/**
 * An event with one hop comes from its sender, unless a comparison of caches has brought it.
 * @type {(outbox: Outbox, core: Core, gossip: Gossip, eviction: Eviction) => Wrapper}
 */
function carryFreshEvents(outbox, core, gossip, eviction) {
  return (onPublish, packet, port, address, data) => {
    const isFromServer = findAt(core.peers, { address, port })?.indexed
    const isFresh = packet.hops === 0 || (packet.hops === 1 && !gossip.isOld(packet))
    const isNew = !eviction.has(packet)
    const isOfOurRoom = core.encryption.has(packet.subclusterId.toString('base64'))
    if (isFromServer) outbox.stopCarrying(shortenId(packet))
    else if (isFresh && isNew && isOfOurRoom) outbox.carry(data)
    return onPublish(packet, port, address, data)
  }
}

// --- sending/lists.js ---
// The questions of an outbox to a server, and their responses.
//
// srpnode takes a list of packet IDs (core/cache/outbox_lists.pxd). A plain Socket peer that acts
// as a server takes only a summary that covers one ID.

const LISTED_IDS = 128
const LACKING = 1
const WITHHELD = 2 // the server has the packet, but not on its disk
const CONFIRMED = 3
const OUTBOX_LIST_LABEL = 9 // in `usr1`
const OUTBOX_STATES_LABEL = 10
const LIST_ITEM = /(.{12})(..)/g // in hex: a short ID and its state
const NO_HASH = '00'.repeat(20) // it differs from the server's, so the server responds

/** @type {(server: Entry) => boolean} */
function takesLists(server) {
  return Boolean(server.verdict.features & TAKES_LISTS)
}

/** @type {(server: Entry) => boolean} whether it can hold its response until the commit */
function awaitsCommits(server) {
  return Boolean(server.verdict.features & AWAITS_COMMITS)
}

/** @type {(packets: WaitingPacket[], awaitsCommit?: boolean) => Promise<Uint8Array>} */
function encodeList(packets, awaitsCommit = false) {
  const spare = awaitsCommit ? '01' : '00'
  const message = Buffer.from(packets.map(({ id }) => id + spare).join(''), 'hex')
  return Packet.encode(new Packet({ type: SYNC, usr1: [OUTBOX_LIST_LABEL], message }))
}

/**
 * The summary has one bucket, for the last digit. A server responds with its summary of the bucket.
 * @type {(packet: WaitingPacket) => Promise<Uint8Array>}
 */
function encodeQuestion({ id }) {
  const buckets = [...'0123456789abcdef'].map(digit => (id.endsWith(digit) ? NO_HASH : null))
  const message = Cache.encodeSummary({ prefix: id.slice(0, -1), hash: NO_HASH, buckets })
  return Packet.encode(new Packet({ type: SYNC, message }))
}

/** @type {(sync: Decoded) => Map<string, number> | undefined} by short ID, if it is a response */
function decodeStates({ message, usr1 }) {
  if (usr1.length === 1 && usr1[0] === OUTBOX_STATES_LABEL) {
    const items = [...message.toString('hex').matchAll(LIST_ITEM)]
    return new Map(items.map(([, id, state]) => [id, parseInt(state, 16)]))
  }
  if (usr1.some(Boolean) || message?.[0] !== SHORT_ID_DIGITS) return undefined
  const { prefix, buckets } = Cache.decodeSummary(message)
  return new Map([[prefix, buckets.some(Boolean) ? CONFIRMED : LACKING]])
}

// --- sending/losses.js ---
// Tells the program of each event that has ended without a confirmation.
//
// A report waits until the event's user is logged in, and the program listens to `#error`. Until
// then it is also in localStorage, as `srpLost CLUSTER REASON USER` with its time, so a later start
// can give it. Events that end for one reason at one time share a report.
//
// An expiry is not reported if `sent()` waits for the event, and tells of it. Events with a ttl
// under a minute, such as positions, get one report between two confirmations. One that left at
// once gets none if its ttl is under 5 s, or if the program closed right after it (waiting.js).

const LOSS_KEY = 'srpLost '
/** The code and the text for each reason. */
const LOSS_REASONS = {
  expired: ['expired', 'the ttl of a stored event has passed, and the event may not have arrived.'],
  aged: ['unconfirmed', `an event has waited for ${KEPT_DAYS} days, and is given up.`],
  paused: ['unconfirmed', 'a paused upload is given up, because the server has dropped its start.'],
  damaged: ['unconfirmed', 'a stored event is damaged or unreadable, and is given up.'],
  unstored: ['unconfirmed', 'an event is lost, because the program closed before it was stored.']
}

class Losses {
  #core
  #credential
  #cluster
  #calendar
  /** @type {Set<string>} the keys of the reports for `#error` */
  #untold = new Set()
  /** @type {Set<string>} the same for `sent(peer)` */
  #unasked = new Set()

  /**
   * @param {Core} core
   * @param {{credential: TokenSupply, cluster: string, calendar: Calendar}} parts
   */
  constructor(core, { credential, cluster, calendar }) {
    this.#core = core
    this.#credential = credential
    this.#cluster = cluster
    this.#calendar = calendar
  }

  /** @type {(reason: LossReason, event: {cluster?: string, user?: string}) => void} */
  note(reason, { cluster = this.#cluster, user = '' }) {
    const key = nameLoss(cluster, reason, user)
    warnOnce(LOSS_REASONS[reason][1])
    writeItem(key, String(Date.now()))
    this.#add(key)
  }

  /** @param {string} key */
  #add(key) {
    this.#untold.add(key)
    this.#unasked.add(key)
  }

  /** Takes the reports that an earlier start or another window could not give. */
  load() {
    for (const key of listKeys(LOSS_KEY)) {
      if (this.#calendar.isOver(Number(readItem(key)) || 0)) removeItem(key)
      else this.#add(key)
    }
  }

  /** @returns {{key: string, code: string, text: string}[]} those that the current user may get */
  #listPossible() {
    const users = [...new Set(['', this.#credential.user ?? ''])]
    return Object.entries(LOSS_REASONS).flatMap(([reason, [code, text]]) =>
      users.map(user => ({ key: nameLoss(this.#cluster, reason, user), code, text }))
    )
  }

  /** @returns {boolean} whether an event has been lost since the last call; a ttl is no loss */
  takeForSent() {
    const isDue = ({ key, code }) => code === 'unconfirmed' && this.#unasked.has(key)
    const due = this.#listPossible().filter(isDue)
    for (const { key } of due) {
      this.#unasked.delete(key)
      removeItem(key)
    }
    return due.length > 0
  }

  /** Runs once a tick. */
  check() {
    if (this.#untold.size === 0) return
    for (const report of this.#listPossible()) if (this.#untold.has(report.key)) this.#tell(report)
  }

  /**
   * It is asynchronous, so that a listener that throws does not disturb the caller.
   * @param {{key: string, code: string, text: string}} report
   */
  async #tell({ key, code, text }) {
    let hasListener = true
    warnOnce(text)
    try {
      hasListener = this.#core.onError(Object.assign(new Error(text), { code }))
    } finally {
      if (hasListener) this.#untold.delete(key)
      if (hasListener) removeItem(key)
    }
  }
}

/** @type {(cluster: string, reason: string, user: string) => string} */
function nameLoss(cluster, reason, user) {
  return `${LOSS_KEY}${cluster} ${reason} ${user}`
}

// --- sending/outbox.js ---
// Keeps each of the program's events until a server has confirmed it, even if the program closes.
//
// The peer sends an event once, to three random others, which can all be dead or out of reach. So
// each event waits here. confirmations.js asks the servers about it, and uploads.js brings them
// what they lack. These rules hold:
//
// * An event stays until a server has confirmed it, its ttl has passed, or its 30 days are over
//   (calendar.js). Any end without a confirmation is reported (losses.js).
// * An event that waits here is also on the device's storage (storage.js), and in the saved state
//   as `config.srpOutbox`. If IndexedDB has it, the state has only its ID, in `config.srpStored`.
//   Any window may send it, and the first confirmation removes it.
// * An event leaves only under the token of the user who has emitted it. One that was emitted
//   without a token belongs to the next user. If a token function has not responded by the next
//   login, logout or start, as in an outage, its events belong to the last user of the device.
// * An event is held back from the peer if it is bulky, if no server is in reach, or if it would
//   overtake an earlier one. A bulky event delays no other.
// * A full outbox refuses new events. Bulky ones have a limit of their own.
// * We also carry what a partner has just emitted, because it may quit before a server responds.
//   Such packets have a limit of their own, stay out of the storage, and nobody waits for them.

const WAITING_PACKETS = 10_000 // at most 14 MB
const WAITING_BULKY_PACKETS = 32_000 // four events of the largest size
const CARRIED_PACKETS = 2000
const ADOPTION_TICKS = 30 // between two looks for the events of a window that has closed
const REREAD_TICKS = 5 // if IndexedDB has failed
const SAME_TIME_MS = 0.001 // keeps the stored events of one millisecond in order
const UNSTORED =
  'neither localStorage nor IndexedDB takes an event. Keep the program open until it is sent.'

class Outbox {
  /** @type {Map<string, WaitingEvent>} by its ID, oldest first */
  #own = new Map()
  /** @type {Map<string, WaitingPacket>} those of `#own` by short ID, also the confirmed ones */
  #packets = new Map()
  /** @type {Map<string, WaitingPacket>} */
  #carried = new Map()
  /** @type {Set<WaitingEvent>} those of `#own` that have left only through the peer so far */
  #unheld = new Set()
  /** @type {Set<Admission>} the emits whose packets the peer is still making */
  #admitted = new Set()
  /** @type {Set<Promise<unknown>>} these may add events */
  #additions = new Set()
  #core
  #credential
  #eviction
  #calendar = new Calendar()
  #losses
  #storage
  #adoptions = 0 // that are under way
  #hasToldUnstored = false // since the storage last had all events
  #hasToldBrief = false // the expiry of a short ttl, since the last confirmation
  #lastAddedMs = 0
  #emits = 0
  #highestSerial = 0 // in `#own`
  #ticks = 0

  /**
   * @param {Core} core
   * @param {TokenSupply} credential
   * @param {Eviction} eviction
   */
  constructor(core, credential, eviction) {
    this.#core = core
    this.#credential = credential
    this.#eviction = eviction
    const cluster = Buffer.from(core.clusterId ?? '').toString('hex')
    const calendar = this.#calendar
    this.#losses = new Losses(core, { credential, cluster, calendar })
    this.#storage = new OutboxStorage(core, { cluster, calendar, losses: this.#losses })
    if (credential.user === undefined) this.#adopt()
    else this.#noteUser()
    credential.onUser = () => this.#noteUser()
    this.#uncacheStored()
    this.#restoreState()
    addToSavedState(core, 'srpStored', () => this.#storage.listIdsInDatabase())
    addToSavedState(core, 'srpOutbox', () => this.#describeAll())
  }

  /** @returns {WaitingEvent[]} those that may leave now, in the order in which they should */
  list() {
    const own = this.#listOwn()
    const carried = [...this.#carried.values()].map(each => each.event)
    return [...own.filter(each => !each.isBulky), ...carried, ...own.filter(each => each.isBulky)]
  }

  #listOwn() {
    return [...this.#own.values()].filter(each => this.mayLeave(each))
  }

  /** @type {(id: string) => WaitingPacket | undefined} */
  find(id) {
    const own = this.#packets.get(id)
    return own?.isWaiting ? own : this.#carried.get(id)
  }

  /** @type {(id: string) => WaitingEvent | undefined} an own one of the current user */
  findEvent(id) {
    const event = this.#own.get(id)
    return event && this.mayLeave(event) ? event : undefined
  }

  /** @param {WaitingEvent} event */
  mayLeave({ user }) {
    return !user || user === this.#credential.token?.user
  }

  // --- new events ---

  /**
   * Runs an emit, which calls `add()` with the admission. Throws if the outbox is full.
   * @type {<T>(packets: number, emit: (admission: Admission) => Promise<T>) => Promise<T>}
   */
  async admit(packets, emit) {
    const isBulky = packets > BULKY_FRAGMENTS + 1
    if (!this.#hasRoom(packets, isBulky)) throw makeSendError('outbox_full')
    const { user } = this.#credential
    this.#emits += 1
    const admission = { packets, isBulky, addedMs: this.#drawTime(), user, serial: this.#emits }
    this.#admitted.add(admission)
    return this.#track(emit(admission)).finally(() => this.#admitted.delete(admission))
  }

  /** @type {(packets: number, isBulky: boolean) => boolean} */
  #hasRoom(packets, isBulky) {
    let free = (isBulky ? WAITING_BULKY_PACKETS : WAITING_PACKETS) - packets
    for (const each of this.#admitted) if (each.isBulky === isBulky) free -= each.packets
    if (this.#packets.size <= free) return true // a loop of emits must not take quadratic time
    for (const each of this.#listOwn()) if (each.isBulky === isBulky) free -= each.parts.length
    return free >= 0
  }

  #drawTime() {
    const isSame = Date.now() === Math.floor(this.#lastAddedMs)
    this.#lastAddedMs = isSame ? this.#lastAddedMs + SAME_TIME_MS : Date.now()
    return this.#lastAddedMs
  }

  /** @type {<T>(addition: Promise<T>) => Promise<T>} */
  #track(addition) {
    this.#additions.add(addition)
    return addition.finally(() => this.#additions.delete(addition))
  }

  /**
   * Resolves when the event is stored.
   * @param {Decoded[]} packets
   * @param {Admission} admission
   * @param {() => boolean} isCutOff
   * @returns {Promise<WaitingEvent>}
   */
  async add(packets, admission, isCutOff) {
    const event = new WaitingEvent(findEventId(packets[0]), admission.addedMs)
    for (const packet of packets) event.add(packet, await Packet.encode({ ...packet, hops: 1 }))
    event.serial = admission.serial
    event.user = admission.user || this.#credential.user
    if (event.isBulky || isCutOff() || this.#hasDelayed()) this.#hold(event)
    else this.#unheld.add(event)
    this.#admitted.delete(admission)
    this.#insert(event)
    await this.#storage.put(event)
    return event
  }

  /** @param {WaitingEvent} event the peer may have made the packets of later, smaller ones first */
  #insert(event) {
    const isOvertaken = event.serial < this.#highestSerial
    const later = isOvertaken ? this.#listLater(event) : []
    this.#highestSerial = Math.max(this.#highestSerial, event.serial)
    for (const each of [event, ...later]) setNewest(this.#own, each.id, each, Infinity)
    for (const each of event.packets.values()) this.#packets.set(each.id, each)
  }

  /** @param {WaitingEvent} event */
  #listLater({ serial }) {
    return [...this.#own.values()].filter(each => each.serial > serial)
  }

  /** Whether a small event that left now could overtake another. */
  #hasDelayed() {
    for (const each of this.#own.values()) {
      if (!each.isBulky && this.mayLeave(each) && each.isDelayed) return true
    }
    return false
  }

  #listUnheld() {
    return [...this.#unheld].filter(each => this.mayLeave(each))
  }

  /** @param {WaitingEvent} event */
  #hold(event) {
    event.isHeld = true
    event.oweUnheard()
    if (!event.isBulky) this.#oweUnheard()
  }

  /** All of them, or an upload would change their order. */
  #oweUnheard() {
    for (const each of this.#listUnheld()) {
      each.oweUnheard()
      this.#unheld.delete(each)
    }
  }

  /** @type {(data: Uint8Array, addedMs?: number) => void} */
  carry(data, addedMs = Date.now()) {
    const packet = Packet.decode(data)
    const event = new WaitingEvent(shortenId(packet), addedMs)
    if (this.find(event.id)) return
    event.isCarried = true
    setNewest(this.#carried, event.id, event.add(packet, data), CARRIED_PACKETS)
  }

  // --- their ends ---

  /** @param {string} id of a partner's packet */
  stopCarrying(id) {
    const packet = this.#carried.get(id)
    packet?.event.remove(packet)
    this.#carried.delete(id)
  }

  /** @param {WaitingPacket} packet */
  confirm(packet) {
    const { event } = packet
    if (event.isCarried) return this.stopCarrying(packet.id)
    event.remove(packet)
    this.#hasToldBrief = false
    if (event.packets.size === 0) this.#end(event, 'confirmed')
  }

  /** @param {WaitingEvent} event */
  #checkAge(event) {
    if (isTooLate(event)) this.#expire(event)
    else if (this.#calendar.isOver(event.addedMs)) this.giveUp(event, 'aged')
  }

  /** @param {WaitingEvent} event the positions of one outage share a report */
  #expire(event) {
    const isBrief = event.ttlMs < REPORTED_TTL_MS
    this.#withdraw(event)
    this.#end(event, 'expired')
    if (!event.reportsExpiry || (isBrief && this.#hasToldBrief)) return
    this.#hasToldBrief ||= isBrief
    this.#losses.note('expired', event)
  }

  /** @type {(event: WaitingEvent, reason: LossReason) => void} */
  giveUp(event, reason) {
    this.#withdraw(event)
    this.#end(event, 'unconfirmed')
    this.#losses.note(reason, event)
  }

  /** @param {WaitingEvent} event one that the peer must not send from its cache either */
  #withdraw(event) {
    for (const each of event.packets.values()) {
      this.#uncache(Packet.decode(each.data))
      event.remove(each)
    }
  }

  /** @param {Decoded} packet */
  #uncache(packet) {
    const id = packet.packetId.toString('hex')
    this.#eviction.remember(packet) // a member may send it back
    this.#core.cache.data.delete(id)
    delete this.#core.unpublished[id]
  }

  /** @type {(event: WaitingEvent, outcome: Outcome) => void} */
  #end(event, outcome) {
    for (const { id } of event.parts) this.#packets.delete(id)
    this.#own.delete(event.id)
    this.#unheld.delete(event)
    this.#storage.remove(event)
    event.settle(outcome)
  }

  /** @type {Wrapper} */
  endWaits = close => {
    for (const each of this.#own.values()) each.settle('closed')
    return close()
  }

  /** Runs once a tick. */
  check() {
    // A server that has got such a packet from its sender may have forgotten it by now.
    for (const { id, event } of this.#carried.values()) {
      if (event.ageMs > Math.min(event.ttlMs, Packet.ttl)) this.stopCarrying(id)
    }
    for (const each of this.#own.values()) this.#checkAge(each)
    if (this.#listUnheld().some(each => each.seemsLost)) this.#oweUnheard()
    this.#checkUnstored()
    this.#losses.check()
    this.#ticks += 1
    const mustReread = this.#storage.hasUnread && this.#adoptions === 0
    if (this.#ticks % (mustReread ? REREAD_TICKS : ADOPTION_TICKS) === 0) this.#adopt()
  }

  /** On a sound line, a small event needs no storage. */
  #checkUnstored() {
    const isAtRisk = each => each.isUnstored && (each.isHeld || each.ageMs > OVERDUE_MS)
    const hasRisk = [...this.#own.values()].some(isAtRisk)
    if (hasRisk && !this.#hasToldUnstored) reportError(this.#core, UNSTORED, { code: 'unstored' })
    this.#hasToldUnstored = hasRisk
  }

  // --- what the program can ask ---

  /** @returns {Promise<Outcome>} `unconfirmed` also if an event was lost before this call */
  async awaitConfirmations() {
    const events = await this.#awaitEvents()
    const awaited = events.filter(each => !this.#isOfOtherUser(each))
    if (this.#core.closing && (awaited.length > 0 || this.#storage.hasUnread)) return 'closed'
    const outcomes = await Promise.all(awaited.map(each => each.outcome))
    if (this.#losses.takeForSent()) outcomes.push('unconfirmed')
    const failure = outcomes.find(outcome => outcome !== 'confirmed')
    return failure === 'expired' ? 'unconfirmed' : (failure ?? 'confirmed')
  }

  /** @returns {Promise<WaitingEvent[]>} once we know the stored ones, and who is logged in */
  async #awaitEvents() {
    const credential = this.#credential
    const stored = credential.user === undefined ? await this.#storage.listEvents() : []
    const events = new Set()
    const isOfAnyUser = each => Boolean(each.user)
    const needsUser = () => credential.isAwaited || [...stored, ...events].some(isOfAnyUser)
    const isReading = () => this.#adoptions > 0 || this.#storage.hasUnread
    do {
      await waitOneTick(this.#core) // also for an emit() that the program has not awaited
      await Promise.allSettled(this.#additions)
      for (const each of this.#own.values()) events.add(each)
    } while (!this.#core.closing && (isReading() || (credential.user === undefined && needsUser())))
    return [...events]
  }

  /** @param {{user?: string}} event */
  #isOfOtherUser({ user }) {
    return Boolean(user) && (this.#credential.user ?? user) !== user
  }

  /** @returns {Promise<Unsent>} the events of all windows of the device */
  async countUnsent() {
    await Promise.allSettled(this.#additions)
    const events = [...(await this.#storage.listEvents()), ...this.#own.values()]
    const unsent = { own: 0, others: new Map() }
    for (const event of new Map(events.map(each => [each.id, each])).values()) {
      if (isTooLate(event)) continue
      const subject = event.user?.split(':')[1]
      if (!event.user || event.user === this.#credential.user) unsent.own += 1
      else unsent.others.set(subject, (unsent.others.get(subject) ?? 0) + 1)
    }
    return unsent
  }

  // --- users, other windows and earlier starts ---

  /** Runs before a login or a logout. */
  endSession() {
    for (const each of this.#own.values()) each.user ??= this.#storage.lastUser
  }

  #noteUser() {
    const { user } = this.#credential
    this.#storage.noteUser(user)
    for (const each of this.#own.values()) {
      if (each.user || !user) continue
      each.user = user
      this.#storage.put(each)
    }
    this.#adopt()
  }

  /** Takes the stored events of an earlier start, or of another window. */
  #adopt() {
    const isOurs = ({ user }) => !user || user === this.#credential.user
    const isNew = each => isOurs(each) && !this.#own.has(each.id)
    const packets = this.#storage.listPackets(id => !this.#packets.has(id))
    this.#restore(packets.filter(isOurs))
    this.#losses.load()
    this.#adoptions += 1
    const adoption = this.#storage.adopt(isNew, loaded => this.#restore(loaded))
    this.#track(adoption.finally(() => (this.#adoptions -= 1)))
  }

  /** Only IndexedDB knows the user of these events, so the cache of a state must not offer them. */
  #uncacheStored() {
    const { cache, config } = this.#core
    const ids = new Set(config.srpStored)
    for (const each of cache.data.values()) if (ids.has(findEventId(each))) this.#uncache(each)
  }

  /**
   * A program often saves its state just before the confirmation. Hours later, a server might take
   * such a packet for new. A device that has a storage knows better from that.
   */
  #restoreState() {
    const { config, cache, unpublished } = this.#core
    const listUnsent = () => Object.keys(unpublished).flatMap(id => cache.get(id) ?? [])
    const unsentIds = new Set(listUnsent().map(shortenId))
    const restored = []
    for (const saved of config.srpOutbox ?? []) {
      const data = Buffer.from(saved.datagram, 'base64')
      const isUnsent = unsentIds.has(shortenId(Packet.decode(data)))
      const isDue = saved.isOverdue || isUnsent || Date.now() < saved.addedMs + Packet.ttl
      if (saved.isCarried) this.carry(data, saved.addedMs)
      else if (isDue || !this.#storage.exists) restored.push({ ...saved, data })
    }
    this.#restore(restored)
    this.#track(this.#restoreUnsent(listUnsent()))
  }

  /** @param {Decoded[]} packets from a state that a program without the module has saved */
  async #restoreUnsent(packets) {
    const restored = []
    for (const packet of packets) {
      // mcast() reports a packet that cannot be encoded.
      const data = await Packet.encode({ ...packet, hops: 1 }).catch(() => null)
      const addedMs = packet.ttl === Packet.ttl ? Date.now() : packet.timestamp
      if (data) restored.push({ data, addedMs })
      else this.#losses.note('damaged', {})
    }
    for (const event of this.#restore(restored)) this.#storage.put(event)
  }

  /** @type {(stored: StoredPacket[]) => Set<WaitingEvent>} */
  #restore(stored) {
    const events = new Set()
    for (const { data, addedMs, user, isOverdue = true } of stored) {
      const packet = Packet.decode(data)
      if (this.#packets.has(shortenId(packet))) continue
      const id = findEventId(packet)
      const event =
        this.#own.get(id) ?? new WaitingEvent(id, addedMs, user || this.#credential.user)
      const waiting = event.add(packet, data)
      waiting.mayBeKnown = true
      waiting.owe()
      event.isHeld = true
      event.wasOverdue = isOverdue
      this.#packets.set(waiting.id, waiting)
      this.#own.set(id, event)
      events.add(event)
    }
    for (const each of events) this.#checkAge(each)
    const byAge = ([, one], [, other]) => one.addedMs - other.addedMs
    if (events.size > 0) this.#own = new Map([...this.#own].sort(byAge))
    return events
  }

  /** @returns {SavedPacket[]} */
  #describeAll() {
    const own = [...this.#packets.values()].filter(
      each => each.isWaiting && !this.#storage.isInDatabase(each.event)
    )
    return [...own, ...this.#carried.values()].map(each => this.#storage.describe(each))
  }
}

// --- sending/outgoing.js ---
// Wraps the methods through which the peer sends.

/** @type {(core: Core, prover: Prover) => Wrapper} */
function proveAndRoute(core, prover) {
  return (send, data, port, address, given) => {
    const socket = chooseSocket(core, { address, port }, given)
    const proven = prover.prove(data, { address, port })
    if (proven) proven.then(proof => send(proof, port, address, socket))
    else send(data, port, address, socket)
  }
}

/**
 * A timer takes one datagram at a time from the peer's queue. After a close, the runtime would send
 * the rest from a new port, which no NAT or server knows.
 * @type {(core: Core) => Wrapper} for `close`
 */
function emptySendQueue(core) {
  return close => {
    while (core.sendQueue.length > 0) {
      try {
        core._dequeue()
      } catch (error) {
        // The runtime throws for an invalid port. That datagram has left the queue by then.
        warnOnce('a datagram could not be sent before the peer closed.', error)
      }
    }
    return close()
  }
}

/** @type {(core: Core) => Wrapper} for `send`, which would bind a closed socket again */
function dropAfterClose(core) {
  return (send, ...datagram) => {
    if (!core.closing) send(...datagram)
  }
}

/**
 * Behind a symmetric NAT, a partner knows only the socket that has punched the hole, and a server
 * only the main one. NAT discovery needs its probe socket, or it misjudges the NAT.
 * @type {(core: Core, to: Endpoint, given: unknown) => unknown}
 */
function chooseSocket(core, to, given) {
  if (given === core.probeSocket) return given
  /** @type {Partner} */
  const receiver = findAt(core.peers, to)
  return receiver ? (receiver.socket ?? core.socket) : given
}

/** @type {(gossip: Gossip, confirmations: Confirmations, catchUp: CatchUp) => Wrapper} */
function noteOwnPackets(gossip, confirmations, catchUp) {
  return (mcast, packet, ...rest) => {
    const isOwn = packet.hops === 0
    if (isOwn && packet.type === PUBLISH) confirmations.noteSent()
    if (isOwn && packet.type === JOIN) gossip.mark(packet)
    if (isOwn && packet.type === JOIN) catchUp.begin(packet)
    return mcast(packet, ...rest)
  }
}

// --- sending/sharing.js ---
// Gives the members the events that the outbox holds back, while no server responds.
//
// A silent server may mean that our own line is down. An event that we sent now could then be the
// first to get through, and overtake the earlier ones. So we ping some members too. If one responds
// and no server does, the members get all waiting events in order, and each new one at once, until
// a server responds again. A bulky event goes at a fixed pace of 40 KB a second.

const ASKED_MEMBERS = 3
const SERVERS_TURN_MS = 700 // after a member's response
// Nothing tells us what the members get, so bulky events leave at a pace that most lines can bear.
const SHARED_FRAGMENTS = 4
const SHARING_PAUSE_MS = 100

class Sharing {
  #core
  #entries
  #outbox
  #challenge = makeChallenge()
  #askedMs = -Infinity
  #serverHeardMs = -Infinity
  #hasOnlyMembers = false
  #isPausing = false

  /**
   * @param {Core} core
   * @param {Entry[]} entries
   * @param {Outbox} outbox
   */
  constructor(core, entries, outbox) {
    this.#core = core
    this.#entries = entries
    this.#outbox = outbox
  }

  /** A server that admits us has responded. */
  noteServer() {
    this.#serverHeardMs = steadyMs()
    this.#hasOnlyMembers = false
  }

  /**
   * Packets are owed, and no upload is running.
   * @returns {boolean} whether we have asked members, so that the servers must be asked too
   */
  wake() {
    if (this.#hasOnlyMembers) this.#share()
    if (this.#hasOnlyMembers || steadyMs() < this.#askedMs + TICK_MS / 2) return false
    const [packet] = this.#listEvents().find(each => each.isHeld)?.unshared ?? []
    const members = packet ? this.#chooseMembers(packet).slice(0, ASKED_MEMBERS) : []
    for (const each of members) {
      this.#core.ping(each, false, { message: { reflectionId: this.#challenge } })
      this.#askedMs = steadyMs()
    }
    return members.length > 0
  }

  /** @param {Decoded} pong one that no server has sent */
  readPong(pong) {
    if (pong.message.reflectionId !== this.#challenge) return
    const askedMs = this.#askedMs
    this.#core._setTimeout(() => {
      this.#hasOnlyMembers = this.#serverHeardMs < askedMs
      this.#share()
    }, SERVERS_TURN_MS)
  }

  #listEvents() {
    return this.#outbox.list().filter(each => !each.isCarried && each.unshared.size > 0)
  }

  /** @type {(packet: WaitingPacket) => Partner[]} rc.8 lists a relayed member at its relay */
  #chooseMembers({ data }) {
    const direct = this.#core.peers.filter(each => !each.indexed && !findAt(this.#entries, each))
    const packet = Object.assign(Packet.decode(data), { hops: 0 })
    return this.#core.getPeers(packet, direct, [])
  }

  #share() {
    if (!this.#hasOnlyMembers || this.#core.closing) return
    const events = this.#listEvents()
    for (const each of events) if (!each.isBulky) this.#shareSome(each, Infinity)
    const bulky = events.find(each => each.isBulky)
    if (!bulky || this.#isPausing || !this.#shareSome(bulky, SHARED_FRAGMENTS)) return
    this.#isPausing = true
    this.#core._setTimeout(() => {
      this.#isPausing = false
      this.#share()
    }, SHARING_PAUSE_MS)
  }

  /** @type {(event: WaitingEvent, count: number) => boolean} false if no member is there */
  #shareSome({ unshared }, count) {
    let shared = 0
    for (const packet of unshared) {
      const members = this.#chooseMembers(packet)
      if (members.length === 0) return false
      for (const { port, address } of members) this.#core.send(packet.data, port, address)
      unshared.delete(packet)
      if (++shared === count) break
    }
    return true
  }
}

// --- sending/storage.js ---
// The outbox's copy on the device, which all windows and users of an application share.
//
// An event is stored whole or not at all, and never in place of another. A small one goes to
// localStorage and a bulky one to IndexedDB, and each takes what the other cannot. Whatever we
// delete here without a confirmation goes to losses.js. If localStorage has been full since the
// first start, there is no space for a claim, so no later start can report an event that was only
// in memory. While IndexedDB cannot list its events, they and `sent(peer)` keep waiting.
//
// In localStorage:
//   srpOutbox CLUSTER ID   a packet, as JSON with these fields:
//                            datagram   the encoded packet, in base64
//                            addedMs    when it began to wait, as by `Date.now()`
//                            user       as in TokenSupply
//                            isCarried  whether a partner has emitted it
//                            isOverdue  whether it is known to have missed its confirmation
//   srpClaim CLUSTER ID    {user, window, seenMs, isPending} for an event that is not in
//                          localStorage. While its window renews the claim, no other one uploads
//                          the event. A claim that is left without its event shows a loss.
//                          `isPending` says that IndexedDB has not confirmed the event.
//   srpSpare               padding, which gives way to a claim if localStorage is full
//   srpUser CLUSTER        the user of the last token, until a logout
//
// In IndexedDB, the key of an event is the JSON of {cluster, id, addedMs, ttlMs, user}. Its value
// has all datagrams as `bytes`, and their `sizes`.

const PACKET_KEY = 'srpOutbox '
const CLAIM_KEY = 'srpClaim '
const OBSOLETE_KEY = 'srpBegun ' // of 0.21.0
const SPARE_KEY = 'srpSpare'
const CLAIM_CHARACTERS = 512 // with its key
const STORED_CHARACTERS = 2_500_000 // half of the usual quota; the rest is the program's
const SPARE_CHARACTERS = 250_000 // of these, which only events of one packet take
const CLAIM_MS = 100_000 // the timers of a hidden window may fire only once a minute
const CLAIMS_MAX = 64 // the newest events are the last to be confirmed, so their claims suffice
const READS_MAX = 3 // of a record that IndexedDB lists, but cannot read
const WRITE_WAIT_MS = 500
const WRITE_WAIT_PER_PACKET_MS = 0.5 // as for 2 MB a second
const UNREAD = 'IndexedDB does not respond, so stored events wait until it does.'

const USER_KEY = 'srpUser '

/** @type {(core: Core) => string | undefined} the user of the device's last token */
function readLastUser({ clusterId }) {
  return readItem(USER_KEY + Buffer.from(clusterId ?? '').toString('hex'))
}

class OutboxStorage {
  exists = useStorage(Boolean) // Node.js has none
  /** Whether IndexedDB may have a wanted event that the last `adopt()` could not load. */
  hasUnread = false
  #core
  #cluster
  #calendar
  #losses
  #database
  #characters = 0
  /** @type {Map<string, string>} the key in IndexedDB, by event ID */
  #keys = new Map()
  /** @type {Set<string>} the IDs of the events that IndexedDB is known to have */
  #committed = new Set()
  /** @type {Map<string, Pick<Claim, 'user' | 'isPending'>>} our claims, by event ID */
  #claims = new Map()
  /** @type {Map<string, number>} by the key in IndexedDB */
  #failedReads = new Map()

  /**
   * @param {Core} core
   * @param {{cluster: string, calendar: Calendar, losses: Losses}} parts
   */
  constructor(core, { cluster, calendar, losses }) {
    this.#core = core
    this.#cluster = cluster
    this.#calendar = calendar
    this.#losses = losses
    this.#database = new Database(core, 'srpOutbox', 'events')
    /** @type {string | undefined} */
    this.lastUser = readLastUser(core)
  }

  get #userKey() {
    return USER_KEY + this.#cluster
  }

  /** @type {(kind: string, id?: string) => string} */
  #nameItem(kind, id = '') {
    return `${kind}${this.#cluster} ${id}`
  }

  /** @param {string | undefined} user */
  noteUser(user) {
    this.lastUser = user
    removeItem(this.#userKey)
    if (user) writeItem(this.#userKey, user)
  }

  /** @type {(packet: WaitingPacket) => SavedPacket} */
  describe({ data, event }) {
    const { addedMs, user = this.lastUser } = event
    const datagram = Buffer.from(data).toString('base64')
    const isOverdue = (event.isHeld && event.owed.size > 0) || event.ageMs > OVERDUE_MS
    return { datagram, addedMs, user, isCarried: event.isCarried || undefined, isOverdue }
  }

  /** @param {WaitingEvent} event */
  isInDatabase({ id }) {
    return this.#committed.has(id)
  }

  listIdsInDatabase() {
    return [...this.#committed]
  }

  // --- writing ---

  /**
   * An earlier copy must not stay in the other storage, where any user would adopt it.
   * @param {WaitingEvent} event a new one, or one with a new user
   */
  async put(event) {
    const hasEnded = event.packets.size === 0
    if (!this.exists || hasEnded) return
    this.#calendar.readClock()
    event.isUnstored = false
    if (!event.isBulky && this.#writePackets(event)) this.#removeElsewhere(event.id)
    else await this.#putElsewhere(event)
  }

  /**
   * The program's next emit may wait for this one. So if IndexedDB is slow, localStorage stands in.
   * @param {WaitingEvent} event it may end while IndexedDB is writing
   */
  async #putElsewhere(event) {
    const { id, user = this.lastUser, parts } = event
    this.#claim(id, { user, isPending: true })
    const writing = this.#writeRecord(event).then(isWritten => this.#endWrite(event, isWritten))
    const waitMs = WRITE_WAIT_MS + WRITE_WAIT_PER_PACKET_MS * parts.length
    if (!(await waitAtMost(this.#core, writing, waitMs))) this.#standIn(event)
  }

  /** @type {(event: WaitingEvent, isWritten: boolean) => void} */
  #endWrite(event, isWritten) {
    const { id, user = this.lastUser } = event
    if (!this.#keys.has(id)) return
    event.isUnstored = !isWritten && !this.#writePackets(event)
    if (isWritten) this.#removePackets(event)
    if (isWritten) this.#claim(id, { user })
    else if (!event.isUnstored) this.#unclaim(id)
  }

  /** @param {WaitingEvent} event if it does not fit, its claim shows a loss at the next start */
  #standIn(event) {
    if (this.#keys.has(event.id) && this.#writePackets(event)) this.#unclaim(event.id)
  }

  /** @type {(event: WaitingEvent) => boolean} whether localStorage has taken all packets */
  #writePackets(event) {
    const { parts } = event
    const limit = STORED_CHARACTERS - (parts.length > 1 ? SPARE_CHARACTERS : 0)
    for (const each of parts) {
      this.#removePacket(each.id)
      const text = JSON.stringify(this.describe(each))
      const fits = this.#characters + text.length <= limit
      if (!fits || !writeItem(this.#nameItem(PACKET_KEY, each.id), text)) {
        this.#removePackets(event)
        return false
      }
      this.#characters += text.length
    }
    return true
  }

  /** @type {(event: WaitingEvent) => Promise<boolean>} whether IndexedDB has taken the event */
  async #writeRecord({ id, addedMs, ttlMs, user = this.lastUser, parts }) {
    const key = JSON.stringify({ cluster: this.#cluster, id, addedMs, ttlMs, user })
    const value = joinDatagrams(parts.map(each => each.data))
    this.#removeRecord(id)
    this.#keys.set(id, key)
    const isWritten = Boolean(await this.#database.write(key, value))
    if (isWritten && this.#keys.get(id) === key) this.#committed.add(id)
    return isWritten
  }

  /** @type {(id: string, fields: Pick<Claim, 'user' | 'isPending'>) => void} */
  #claim(id, fields) {
    this.#claims.set(id, fields)
    const key = this.#nameItem(CLAIM_KEY, id)
    const text = JSON.stringify({ ...fields, window: globalThis.__args?.index, seenMs: Date.now() })
    if (!writeItem(key, text)) {
      removeItem(SPARE_KEY)
      writeItem(key, text)
    }
    const [oldestId] = this.#claims.keys()
    if (this.#claims.size > CLAIMS_MAX) this.#unclaim(oldestId)
  }

  // --- removing ---

  /** @param {WaitingEvent} event */
  remove(event) {
    this.#removePackets(event)
    this.#removeElsewhere(event.id)
  }

  /** @param {string} id */
  #removePacket(id) {
    const key = this.#nameItem(PACKET_KEY, id)
    const text = readItem(key)
    if (text === undefined) return
    this.#characters -= text.length
    removeItem(key)
  }

  /** @param {WaitingEvent} event */
  #removePackets({ parts }) {
    for (const { id } of parts) this.#removePacket(id)
  }

  /** @param {string} id of an event whose claim and record in IndexedDB must go */
  #removeElsewhere(id) {
    this.#unclaim(id)
    this.#removeRecord(id)
  }

  /** @param {string} id a full localStorage may have had space for its claim alone */
  #unclaim(id) {
    removeItem(this.#nameItem(CLAIM_KEY, id))
    const newest = this.#claims.delete(id) && [...this.#claims].at(-1)
    if (newest) this.#claim(...newest)
  }

  /** @param {string} id */
  #removeRecord(id) {
    if (this.#keys.has(id)) this.#database.remove(this.#keys.get(id))
    this.#keys.delete(id)
    this.#committed.delete(id)
  }

  // --- reading, which also deletes what is aged or damaged ---

  /** @type {(isWanted: (id: string) => boolean) => (StoredPacket & StoredEvent)[]} */
  listPackets(isWanted) {
    const prefix = this.#nameItem(PACKET_KEY)
    const wanted = []
    this.#characters = 0
    for (const key of listKeys(PACKET_KEY)) {
      const text = readItem(key)
      if (text === undefined) continue // another window has just had its confirmation
      const stored = parsePacket(key, text)
      if (!this.#admit(stored)) {
        removeItem(key)
        continue
      }
      this.#characters += text.length
      if (key.startsWith(prefix) && isWanted(key.slice(prefix.length))) wanted.push(stored)
    }
    return wanted.sort((one, other) => one.index - other.index)
  }

  /** @type {(stored: StoredEvent | undefined) => boolean} whether it stays; notes a loss if not */
  #admit(stored) {
    const isSound = Number.isFinite(stored?.addedMs)
    if (isSound && !this.#calendar.isOver(stored.addedMs)) return true
    if (!isSound) this.#losses.note('damaged', {})
    else if (!isTooLate(stored)) this.#losses.note('aged', stored)
    else if (reportsStoredExpiry(stored.ttlMs, stored.isOverdue))
      this.#losses.note('expired', stored)
    return false
  }

  /** @returns {Promise<Map<string, StoredEvent> | undefined>} those in IndexedDB, by key */
  async #listRecords() {
    const keys = await this.#database.listKeys()
    if (!keys) return undefined
    const records = new Map()
    for (const key of keys) {
      const stored = parseJson(key)
      if (!this.#admit(stored)) this.#discard(key, stored)
      else if (stored.cluster === this.#cluster) records.set(key, stored)
    }
    return records
  }

  /** @type {(key: string, event: StoredEvent | undefined) => void} once its loss is noted */
  #discard(key, event) {
    this.#database.remove(key)
    if (event) removeItem(`${CLAIM_KEY}${event.cluster} ${event.id}`)
  }

  /** @returns {Promise<StoredEvent[]>} of all users; an event may be listed several times */
  async listEvents() {
    const records = (await this.#listRecords())?.values()
    const claimed = this.#listClaims().filter(each => each.cluster === this.#cluster)
    return [...(records ?? claimed), ...this.listPackets(() => true)]
  }

  /**
   * Renews our claims, and loads each wanted event from IndexedDB that no open window claims.
   * @param {(event: {id: string, user?: string}) => boolean} isWanted
   * @param {(packets: StoredPacket[]) => void} take
   */
  async adopt(isWanted, take) {
    if (!this.exists) return
    this.#tidy()
    const records = await this.#listRecords()
    const isFree = ({ id }) => !isOfOpenWindow(parseItem(this.#nameItem(CLAIM_KEY, id)))
    const failedReads = new Map()
    for (const [key, event] of records ?? []) {
      if (!isWanted(event) || !isFree(event)) continue
      const value = await this.#database.read(key)
      if (value === null || !isWanted(event)) continue // it has had its confirmation meanwhile
      const reads = (this.#failedReads.get(key) ?? 0) + 1
      if (value === undefined && reads < READS_MAX) failedReads.set(key, reads)
      else this.#load(key, event, value, take)
    }
    this.#failedReads = failedReads
    const hasUnlisted = this.#judgeClaims(isWanted, records)
    this.hasUnread = hasUnlisted || failedReads.size > 0
    if (hasUnlisted) warnOnce(UNREAD)
  }

  #tidy() {
    this.#calendar.readClock()
    for (const [id, fields] of this.#claims) this.#claim(id, fields)
    if (!readItem(SPARE_KEY)) writeItem(SPARE_KEY, ' '.repeat(CLAIM_CHARACTERS))
    for (const key of listKeys(OBSOLETE_KEY)) removeItem(key)
  }

  /** @type {(key: string, event: StoredEvent, value: unknown, take: Function) => void} */
  #load(key, event, value, take) {
    const packets = splitRecord(event, value)
    if (!packets) {
      this.#discard(key, event)
      this.#losses.note('damaged', event)
      return
    }
    this.#keys.set(event.id, key)
    this.#committed.add(event.id)
    this.#claim(event.id, { user: event.user })
    take(packets)
  }

  /** @returns {(Claim & StoredEvent & {key: string})[]} of all clusters; a claim has no ttl */
  #listClaims() {
    return listKeys(CLAIM_KEY).map(key => {
      const [, cluster, id] = key.split(' ')
      const claim = { seenMs: 0, ...parseItem(key) }
      return { ...claim, key, cluster, id, addedMs: claim.seenMs, ttlMs: Packet.ttl }
    })
  }

  /**
   * Notes a loss for each claim that is left without its event.
   * @param {(event: {id: string, user?: string}) => boolean} isWanted
   * @param {Map<string, StoredEvent> | undefined} records
   * @returns {boolean} whether a claim must wait until IndexedDB lists its records
   */
  #judgeClaims(isWanted, records) {
    const storedIds = new Set([...(records?.values() ?? [])].map(each => each.id))
    let hasUnlisted = false
    for (const claim of this.#listClaims()) {
      const isLeft = claim.cluster === this.#cluster && isWanted(claim) && !isOfOpenWindow(claim)
      const isLost = isLeft && (records ? !storedIds.has(claim.id) : claim.isPending)
      if (isLost || this.#calendar.isOver(claim.seenMs)) {
        removeItem(claim.key)
        this.#losses.note(isLost ? 'unstored' : 'aged', claim)
      } else if (isLeft && !records) hasUnlisted = true
    }
    return hasUnlisted
  }
}

/** @type {(claim: Claim | undefined) => boolean} whether a window other than ours renews it */
function isOfOpenWindow(claim) {
  if (!claim || claim.window === globalThis.__args?.index) return false
  return Math.abs(Date.now() - claim.seenMs) < CLAIM_MS
}

/**
 * Returns undefined if the item is damaged.
 * @type {(key: string, text: string) => StoredPacket & StoredEvent & {index: number}}
 */
function parsePacket(key, text) {
  try {
    const { datagram, addedMs, user, isOverdue } = JSON.parse(text)
    const data = Buffer.from(datagram, 'base64')
    const packet = Packet.decode(data)
    if (!key.endsWith(` ${shortenId(packet)}`)) return undefined
    const { index, ttl: ttlMs } = packet
    const [, cluster] = key.split(' ')
    return { id: findEventId(packet), cluster, index, ttlMs, data, addedMs, user, isOverdue }
  } catch {
    return undefined
  }
}

/** @type {(event: StoredEvent, value: any) => StoredPacket[] | undefined} none if it is damaged */
function splitRecord({ id, addedMs, user }, value) {
  const datagrams = splitDatagrams(value)
  const isOfEvent = packet => packet && findEventId(packet) === id
  const isWhole = datagrams?.every(data => isOfEvent(Packet.decode(data)))
  return isWhole ? datagrams.map(data => ({ data, addedMs, user })) : undefined
}

// --- sending/uploads.js ---
// Sends a server the packets that the outbox owes it, in order, and as fast as the line allows.
//
//   idle      While packets are owed, we ping a server once a tick. That also lets a server that
//             has forgotten us validate us. Its echo begins the upload, and so does its response
//             that it lacks a packet.
//   sending   Packets leave in batches. A list of their IDs follows each, and the response tells
//             which have come. A full queue often drops the last list, so a late response gets one
//             more. The upload ends when nothing is owed, or a response is overdue.
//
// Each batch is a turn in the budget. A congestion window limits the packets without a response.
// A server that takes no lists gets a ping after each batch, and a small, fixed window.

const BATCH_PACKETS_MIN = 4
const SLOW_BATCH_PACKETS_MIN = 2 // a short queue would drop the list behind each larger batch
const BATCH_PACKETS_MAX = 32
const BATCHES_PER_WINDOW = 2
const UPLOAD_WINDOW_MAX = 128
const UPLOAD_WINDOW_FIXED = 8
const BATCH_TIMEOUT_MIN_MS = 1000
const BATCH_TIMEOUT_MAX_MS = 16_000
const ROUND_TRIPS_PER_TIMEOUT = 3
const ROUND_TRIPS_PER_PROBE = 2
const TAIL_PROBE_MIN_MS = 100

class Uploads {
  #core
  #entries
  #outbox
  #sharing
  #budget
  /** @type {Entry | undefined} none while we are idle */
  #server
  /** @type {CongestionWindow} */
  #window
  /** @type {Batch[]} those without a response, oldest first */
  #batches = []
  #transmission = Promise.resolve() // of the newest batch
  #timer
  #timeoutMs = BATCH_TIMEOUT_MIN_MS
  #roundTripMs = Infinity
  #challenge = makeChallenge()
  #pingedMs = -Infinity
  #pings = 0 // since the last echo

  /**
   * @param {Core} core
   * @param {Entry[]} entries
   * @param {{outbox: Outbox, sharing: Sharing, budget: Budget}} parts
   */
  constructor(core, entries, { outbox, sharing, budget }) {
    this.#core = core
    this.#entries = entries
    this.#outbox = outbox
    this.#sharing = sharing
    this.#budget = budget
  }

  /** Whether an event that left now would probably reach no server. */
  get isCutOff() {
    return !isOnline() || !findLive(this.#core, this.#entries)
  }

  /** Runs once a tick. The heartbeats find a server that has been silent. */
  check() {
    this.#endIfDone() // an event may expire while it waits for its turn
    if (!isOnline() || !this.#hasOwed) return
    const hasAskedMembers = this.#server ? false : this.#sharing.wake()
    if (hasAskedMembers || !this.isCutOff) this.#resume()
  }

  /** The outbox has held an event back. Until the peer is ready, its own pings find a server. */
  wake() {
    if (!isOnline() || (this.isCutOff && !this.#core.natType)) return
    if (!this.#server) this.#sharing.wake()
    this.#resume()
  }

  get #hasOwed() {
    return this.#outbox.list().some(each => each.owed.size > 0)
  }

  #resume() {
    if (this.#server) return this.#fillWindow()
    if (steadyMs() < this.#pingedMs + TICK_MS / 2) return
    const live = findLive(this.#core, this.#entries)
    const usable = this.#entries.filter(each => each.address && !each.verdict.refusesAll)
    for (const each of live && this.#pings === 0 ? [live] : usable)
      this.#ping(each, this.#challenge)
    this.#pingedMs = steadyMs()
    this.#pings += 1
  }

  /** @type {(server: Entry, reflectionId: string) => Promise<unknown>} */
  #ping(server, reflectionId) {
    return this.#core.ping(server, false, { message: { reflectionId } })
  }

  /** @type {(pong: Decoded, entry: Entry | undefined) => void} */
  readPong(pong, entry) {
    if (!entry) return this.#sharing.readPong(pong)
    if (!entry.verdict.isAdmitted && entry.verdict.refusal !== 'cluster') return
    this.#sharing.noteServer()
    const echo = pong.message.reflectionId
    const batch = entry === this.#server && this.#batches.find(each => each.echo === echo)
    if (batch) this.#end(batch, false)
    if (batch || echo === this.#challenge) this.sendTo(entry)
    else if (!this.#server && this.#hasOwed) this.#ping(entry, this.#challenge)
  }

  /** @param {Entry} server one that has just responded. A running upload keeps its own. */
  sendTo(server) {
    this.#sharing.noteServer()
    this.#pings = 0
    this.#pingedMs = -Infinity
    if (!this.#server) this.#window = new CongestionWindow(this.#budget, UPLOAD_WINDOW_MAX)
    this.#server ??= server
    this.#fillWindow()
  }

  #fillWindow() {
    const isSmall = this.#countOwed() * FULL_PACKET_BYTES <= SMALL_BACKLOG_BYTES
    if (isSmall && this.#batches.length === 0 && this.countTurnBytes() > 0) this.takeTurn()
    this.#budget.wake(this)
    this.#endIfDone()
  }

  #endIfDone() {
    if (this.#batches.length === 0 && !this.#hasOwed) this.#server = undefined
  }

  #countOwed() {
    return this.#outbox.list().reduce((sum, each) => sum + each.owed.size, 0)
  }

  get #hasLists() {
    return takesLists(this.#server) && Boolean(this.#core.natType)
  }

  // --- as a flow of the budget ---

  countFlyingBytes() {
    return this.#batches.reduce((sum, each) => sum + each.packets.length * FULL_PACKET_BYTES, 0)
  }

  countTurnBytes() {
    if (!this.#server) return 0
    const bytes = this.#batchPackets * FULL_PACKET_BYTES
    const hasRoom = this.countFlyingBytes() + bytes <= this.#windowBytes
    return hasRoom && this.#hasOwed ? bytes : 0
  }

  takeTurn() {
    this.#sendBatch(this.#takeOwed(this.#batchPackets), this.#hasLists)
  }

  // --- batches ---

  get #windowBytes() {
    return this.#hasLists ? this.#window.bytes : UPLOAD_WINDOW_FIXED * FULL_PACKET_BYTES
  }

  get #batchPackets() {
    const fittingBytes = Math.min(this.#windowBytes / BATCHES_PER_WINDOW, this.#budget.turnBytes)
    const fitting = Math.min(Math.floor(fittingBytes / FULL_PACKET_BYTES), BATCH_PACKETS_MAX)
    const isSlow = this.#budget.capacity.isLimited || this.#window.isTroubled
    return Math.max(fitting, isSlow ? SLOW_BATCH_PACKETS_MIN : BATCH_PACKETS_MIN)
  }

  /** @type {(count: number) => WaitingPacket[]} */
  #takeOwed(count) {
    const packets = []
    for (const { owed } of this.#outbox.list()) {
      for (const each of owed) {
        owed.delete(each)
        if (packets.push(each) === count) return packets
      }
    }
    return packets
  }

  /** @type {(packets: WaitingPacket[], hasLists: boolean) => void} */
  #sendBatch(packets, hasLists) {
    const echo = hasLists ? listIds(packets.map(each => each.id)) : makeChallenge()
    const bytes = packets.reduce((sum, each) => sum + each.data.length, 0)
    const departure = this.#budget.charge(bytes)
    const batch = { server: this.#server, packets, echo, hasLists, departure }
    this.#batches.push(batch)
    if (this.#batches.length === 1) this.#restartTimer()
    for (const each of packets) each.isInFlight = true
    // A list takes time to encode. Behind the next batch, it would measure a longer round trip.
    const transmit = () => this.#transmit(batch)
    this.#transmission = this.#transmission.then(transmit, transmit)
  }

  /** @param {Batch} batch */
  #transmit(batch) {
    const { port, address } = batch.server
    for (const each of batch.packets) this.#core.send(each.data, port, address)
    return this.#askAbout(batch)
  }

  /** @param {Batch} batch */
  async #askAbout({ server, packets, echo, hasLists }) {
    if (hasLists) this.#core.send(await encodeList(packets), server.port, server.address)
    else await this.#ping(server, echo)
  }

  /**
   * Returns false if the states respond to no batch.
   * @type {(server: Entry, states: Map<string, number>) => boolean}
   */
  endBatch(server, states) {
    const ids = [...states.keys()]
    const batches = server === this.#server ? this.#batches : []
    const original = batches.find(each => each.echo === listIds(ids))
    // An earlier upload may have repeated the list of the same packets.
    const repeated = batches.filter(each => each.repeatedMs !== undefined)
    const batch = original ?? repeated.find(each => each.echo === listIds([...ids].reverse()))
    if (batch) this.#end(batch, [...states.values()].includes(LACKING), !original)
    return Boolean(batch)
  }

  /** @type {(batch: Batch, hasLoss: boolean, isRepeat?: boolean) => void} */
  #end(batch, hasLoss, isRepeat = false) {
    const flyingBytes = this.countFlyingBytes()
    const skipped = this.#batches.splice(0, this.#batches.indexOf(batch))
    this.#batches.shift()
    for (const each of [...skipped, batch].flatMap(({ packets }) => packets)) {
      each.isInFlight = false
      each.copies += 1
    }
    for (const each of skipped) this.#askAbout(each) // often only its list is lost
    const departure = isRepeat ? { ...batch.departure, sentMs: batch.repeatedMs } : batch.departure
    this.#budget.noteResponse(departure, !isRepeat)
    if (hasLoss || skipped.length > 0) this.#window.noteLoss(batch.departure)
    this.#window.noteArrival(departure, flyingBytes)
    this.#roundTripMs = steadyMs() - departure.sentMs
    this.#setTimeout(ROUND_TRIPS_PER_TIMEOUT * this.#roundTripMs)
    this.#restartTimer()
  }

  /** @param {Batch[]} batches whose fate we will not learn */
  #takeBack(batches) {
    for (const each of batches.flatMap(batch => batch.packets)) {
      each.isInFlight = false
      each.owe()
    }
  }

  /** @param {number} ms */
  #setTimeout(ms) {
    this.#timeoutMs = Math.min(Math.max(ms, BATCH_TIMEOUT_MIN_MS), BATCH_TIMEOUT_MAX_MS)
  }

  #restartTimer() {
    if (this.#timer) this.#core._clearTimeout(this.#timer)
    const lateMs = Math.max(ROUND_TRIPS_PER_PROBE * this.#roundTripMs, TAIL_PROBE_MIN_MS)
    const probeMs = Math.min(lateMs, this.#timeoutMs / 2)
    const isAwaiting = this.#batches.length > 0
    this.#timer = isAwaiting && this.#core._setTimeout(() => this.#probeTail(probeMs), probeMs)
  }

  /** @param {number} waitedMs */
  #probeTail(waitedMs) {
    this.#timer = this.#core._setTimeout(() => this.#abort(), this.#timeoutMs - waitedMs)
    const batch = this.#batches.at(-1)
    batch.repeatedMs = steadyMs()
    // The reverse order tells the two responses apart.
    const packets = [...batch.packets].reverse()
    if (!this.#core.closing) this.#askAbout({ ...batch, packets })
  }

  #abort() {
    this.#takeBack(this.#batches.splice(0))
    this.#setTimeout(2 * this.#timeoutMs)
    this.#server = undefined
    if (!this.#core.closing) this.wake()
  }
}

/** @type {(ids: string[]) => string} */
function listIds(ids) {
  return ids.join(' ')
}

// --- sending/waiting.js ---
// An event in the outbox, and its packets.

const OVERDUE_MS = 5000 // a confirmation normally takes less
const SEEMS_LOST_MS = 3000
const FRESH_MS = 500
const REPORTED_TTL_MS = 60_000

class WaitingEvent {
  /** @type {WaitingPacket[]} all its packets */
  parts = []
  /** @type {Map<string, WaitingPacket>} those without a confirmation, by short ID */
  packets = new Map()
  /** @type {Set<WaitingPacket>} those of which a server needs a copy (uploads.js) */
  owed = new Set()
  /** @type {Set<WaitingPacket>} those that may not have gone to the members (sharing.js) */
  unshared = new Set()
  ttlMs = Packet.ttl
  /** Its number among the emits of this start. */
  serial = 0
  isBulky = false
  /** Whether a partner has emitted it. */
  isCarried = false
  /** Whether it leaves only through uploads.js and sharing.js, and not through the peer. */
  isHeld = false
  /** Whether it is only in memory, although the device has a storage. */
  isUnstored = false
  /** Whether `sent()` waits for it, and so tells of its end. */
  isAwaited = false
  /** @type {boolean | undefined} as in SavedPacket, for an event of another start or window */
  wasOverdue
  /** @type {(outcome: Outcome) => void} */
  settle
  /** @type {Promise<Outcome>} */
  outcome = new Promise(resolve => (this.settle = resolve))

  /**
   * @param {string} id as from `findEventId()`
   * @param {number} addedMs when it began to wait, as by `Date.now()`
   * @param {string} [user] as in TokenSupply
   */
  constructor(id, addedMs, user) {
    this.id = id
    this.addedMs = addedMs
    this.user = user
    startAge(this)
  }

  get ageMs() {
    return measureAgeMs(this, this.addedMs)
  }

  /** Whether an event that left now could reach the members before this one. */
  get isDelayed() {
    if (this.owed.size > 0) return true
    const isOnItsWay = this.ageMs > FRESH_MS && this.#has(each => each.isInFlight)
    return isOnItsWay || this.seemsLost
  }

  /** Whether a server has all its packets, at least in its memory. */
  get hasArrived() {
    return !this.#has(each => !each.hasArrived)
  }

  get seemsLost() {
    return this.ageMs > SEEMS_LOST_MS && this.#has(each => each.isUnheardOf)
  }

  /** Whether its expiry is worth an `#error`. A server may drop a position before we have asked. */
  get reportsExpiry() {
    if (this.wasOverdue !== undefined) return reportsStoredExpiry(this.ttlMs, this.wasOverdue)
    return !this.isAwaited && (this.isHeld || this.ttlMs >= OVERDUE_MS)
  }

  /** @param {(packet: WaitingPacket) => boolean} test */
  #has(test) {
    for (const each of this.packets.values()) if (test(each)) return true
    return false
  }

  /** @type {(packet: Decoded, data: Uint8Array) => WaitingPacket} */
  add(packet, data) {
    const waiting = new WaitingPacket(shortenId(packet), data, this)
    this.parts.push(waiting)
    this.packets.set(waiting.id, waiting)
    this.unshared.add(waiting)
    this.ttlMs = packet.ttl
    this.isBulky ||= packet.index > BULKY_FRAGMENTS
    return waiting
  }

  /** @param {WaitingPacket} packet */
  remove(packet) {
    this.packets.delete(packet.id)
    this.owed.delete(packet)
    this.unshared.delete(packet)
  }

  /** Asks for a copy of each packet that no server is known to have. */
  oweUnheard() {
    for (const each of this.packets.values()) if (each.isUnheardOf) this.owed.add(each)
  }
}

class WaitingPacket {
  /** Whether it is in an upload that the server has not responded to yet. */
  isInFlight = false
  /** Whether a server has said that it has the packet in its memory. */
  hasArrived = false
  /** Whether an earlier start or another window may have uploaded it. */
  mayBeKnown = false
  /** How often it has been uploaded. */
  copies = 0
  // confirmations.js keeps these three.
  questions = 0
  misses = 0
  dueTick = 0

  /**
   * @param {string} id a short one
   * @param {Uint8Array} data its datagram
   * @param {WaitingEvent} event
   */
  constructor(id, data, event) {
    this.id = id
    this.data = data
    this.event = event
  }

  get isUnheardOf() {
    return !this.hasArrived && !this.isInFlight && this.copies === 0
  }

  get isOwed() {
    return this.event.owed.has(this)
  }

  get isWaiting() {
    return this.event.packets.has(this.id)
  }

  /** Asks for a copy, unless the packet has left the outbox. */
  owe() {
    if (this.isWaiting) this.event.owed.add(this)
  }
}

/**
 * A program that keeps emitting always closes before its last position has been confirmed.
 * @type {(ttlMs: number, isOverdue?: boolean) => boolean}
 */
function reportsStoredExpiry(ttlMs, isOverdue = true) {
  return isOverdue || ttlMs >= REPORTED_TTL_MS
}

/**
 * Even a short ttl leaves the time for a confirmation.
 * @type {(event: {addedMs: number, ttlMs: number}) => boolean}
 */
function isTooLate(event) {
  const { addedMs, ttlMs } = event
  return ttlMs !== Packet.ttl && measureAgeMs(event, addedMs) > Math.max(ttlMs, OVERDUE_MS)
}

// --- memory/bookmarks.js ---
// Keeps the visits of a program without a saved state in localStorage.
//
// A bookmark's key is `srpVisits LABEL`; see readers.js. It serves all clusters. Its value has:
//
//   rooms        the times of visits.js
//   lastS        the newest of them
//   order        higher than that of all earlier bookmarks
//   isInherited  whether they continue those of a start with another drawn key
//
// If a drawn key or ID comes back, inherited times were those of another user. The reader then
// begins with a first visit.

const BOOKMARK_KEY = 'srpVisits '
// Up to 0.21.0, a key had a peer ID or a window, the signer unless it was drawn, and the user.
const OLD_BOOKMARK_KEY = /^srpVisits (?:window (\d+)|(\S+))(?: ([\da-f]{64}))?(?: (\S+))?$/

class Bookmark {
  isInherited = false
  #reader
  #key
  #order = 0

  /** @param {Reader} reader */
  constructor(reader) {
    this.#reader = reader
    this.#key = BOOKMARK_KEY + JSON.stringify({ ...reader, cluster: undefined })
  }

  /**
   * Returns the rooms. Those of a predecessor are stored again only after its marks are ours.
   * @type {(predecessor?: Reader) => Record<string, Times> | undefined}
   */
  load(predecessor) {
    const reader = predecessor ?? this.#reader
    const all = listKeys(BOOKMARK_KEY).map(key => readBookmark(key, reader))
    this.#order = Math.max(0, ...all.map(each => each.order)) + 1
    const own = dropStaleBookmarks(all, reader).filter(each => isSameReader(each.label, reader))
    own.sort((one, other) => other.order - one.order || other.lastS - one.lastS)
    const hasReturned = ({ label }) =>
      label.isSignerDrawn && (!reader.isSignerDrawn || label.isIdDrawn !== reader.isIdDrawn)
    const isOfOther = each => !hasReturned(each) && each.label.signer !== reader.signer
    const found = own.find(each => each.rooms && !(each.isInherited && hasReturned(each)))
    // The other user's key may yet come back.
    for (const each of own) if (each.isInherited || !isOfOther(each)) removeItem(each.key)
    if (!found) return undefined
    this.isInherited =
      reader.isSignerDrawn && (found.isInherited || found.label.signer !== reader.signer)
    if (!predecessor) this.store(found)
    return found.rooms
  }

  /**
   * If the storage is full, the next start lists more events again.
   * @param {Pick<StoredBookmark, 'lastS' | 'rooms'>} visits
   */
  store({ lastS, rooms }) {
    const { isInherited } = this
    writeItem(this.#key, JSON.stringify({ rooms, lastS, order: this.#order, isInherited }))
  }
}

/** @type {(key: string, reader: Reader) => StoredBookmark} a damaged one makes a first visit */
function readBookmark(key, reader) {
  const value = parseItem(key) ?? {}
  const label = parseJson(key.slice(BOOKMARK_KEY.length)) ?? readOldLabel(key, value, reader)
  const { rooms, lastS, order, isInherited } = value
  return { key, label, rooms, lastS: Number(lastS) || 0, order: Number(order) || 0, isInherited }
}

/** @type {(key: string, value: any, reader: Reader) => Reader} 0.19.0 names no signer */
function readOldLabel(key, { owner, signer }, reader) {
  const [, index, peerId, lastingSigner, user = ''] = OLD_BOOKMARK_KEY.exec(key) ?? []
  return {
    user,
    window: index && Number(index),
    peerId: peerId ?? String(owner).split(' ')[1],
    isIdDrawn: Boolean(index),
    signer: lastingSigner ?? signer ?? reader.signer,
    isSignerDrawn: !lastingSigner
  }
}

/**
 * Deletes those of an earlier era, and of other readers that are too old or too many.
 * @type {(all: StoredBookmark[], reader: Reader) => StoredBookmark[]} the others
 */
function dropStaleBookmarks(all, reader) {
  all.sort((one, other) => other.lastS - one.lastS)
  const isStale = ({ label, lastS }, rank) => {
    const isOld = rank >= READERS_MAX - 1 || lastS < all[0].lastS - KEPT_S
    return isOfEarlierEra(label, reader) || (isOld && !isSameReader(label, reader))
  }
  for (const { key } of all.filter(isStale)) removeItem(key)
  return all.filter((each, rank) => !isStale(each, rank))
}

// --- memory/journal.js ---
// A bounded table that is stored as a log, so that each change costs constant time.
//
// The log is a row of segments. A start writes only to segments of its own, so it never changes
// what another user may yet claim (shelf.js). These rules hold:
//
// * The newest entry of an ID counts. The mark 0 deletes the ID.
// * A segment with `isFresh` voids all segments before it.
// * Beyond a limit, the oldest segment goes.

const SEGMENT_ENTRIES = 256
const SEGMENTS_MAX = 4096 // each start with a change begins one

class Journal {
  /** @type {Set<Segment>} those that the storage lacks in their present form */
  unsaved = new Set()
  /** @type {Segment[]} those that the storage must delete */
  dropped = []
  /** @type {Segment[]} oldest first */
  #segments = []
  /** @type {Map<string, Segment>} where each ID has its newest entry */
  #index = new Map()
  #entries = 0
  #limit
  #onForget

  /**
   * @param {number} limit of entries
   * @param {(entries: [string, Mark][], atMs: number) => void} [onForget] gets those that the limit
   *   has pushed out, and a time by which they had been written
   */
  constructor(limit, onForget) {
    this.#limit = limit
    this.#onForget = onForget
  }

  /** @type {(id: string) => Mark | undefined} */
  get(id) {
    return this.#index.get(id)?.marks.get(id) || undefined
  }

  /** @param {string} id */
  isFromEarlierStart(id) {
    return this.#index.has(id) && !this.#index.get(id).isOurs
  }

  /** @type {(id: string, mark: Mark) => void} */
  set(id, mark) {
    const holder = this.#index.get(id)
    const segment = holder?.isOurs ? holder : this.#findOpenSegment()
    if (segment !== holder) this.#entries += 1
    segment.marks.set(id, mark)
    segment.atMs = Date.now()
    this.#index.set(id, segment)
    this.unsaved.add(segment)
    this.#trim()
  }

  /** @param {Segment} segment unless it has gone meanwhile */
  markUnsaved(segment) {
    if (!segment.isGone) this.unsaved.add(segment)
  }

  #findOpenSegment() {
    const last = this.#segments.at(-1)
    if (last?.isOurs && last.marks.size < SEGMENT_ENTRIES) return last
    this.#segments.push({ marks: new Map(), atMs: Date.now(), isOurs: true })
    return this.#segments.at(-1)
  }

  #trim() {
    while (this.#entries > this.#limit || this.#segments.length > SEGMENTS_MAX) {
      const oldest = this.#segments.shift()
      const forgotten = this.#listCurrent(oldest)
      for (const id of oldest.marks.keys()) {
        if (this.#index.get(id) === oldest) this.#index.delete(id)
      }
      this.#entries -= oldest.marks.size
      oldest.isGone = true
      this.unsaved.delete(oldest)
      if (oldest.key) this.dropped.push(oldest)
      if (forgotten.length > 0) this.#onForget?.(forgotten, oldest.atMs)
    }
  }

  /** @type {(segment: Segment) => [string, Mark][]} */
  #listCurrent(segment) {
    return [...segment.marks].filter(([id, mark]) => mark && this.#index.get(id) === segment)
  }

  /** @returns {StoredSegment[]} the entries that count, oldest first */
  list() {
    const all = this.#segments.map(each => ({ atMs: each.atMs, entries: this.#listCurrent(each) }))
    return all.filter(each => each.entries.length > 0)
  }

  /** @returns {Segment[]} those of this start */
  listOurs() {
    return this.#segments.filter(each => each.isOurs)
  }

  /** @param {Segment[]} segments they replace those of the earlier starts */
  setEarlier(segments) {
    this.#segments = [...segments, ...this.listOurs()]
    this.#entries = this.#segments.reduce((sum, each) => sum + each.marks.size, 0)
    this.#reindex()
    this.#trim()
  }

  /** Voids the entries of the earlier starts, also if they are loaded later. */
  voidEarlier() {
    const first = this.listOurs()[0] ?? this.#findOpenSegment()
    first.isFresh = true
    this.unsaved.add(first)
    this.#reindex()
  }

  #reindex() {
    this.#index.clear()
    for (const segment of this.#segments) {
      if (segment.isFresh) this.#index.clear()
      for (const id of segment.marks.keys()) this.#index.set(id, segment)
    }
  }
}

/** @type {(stored: StoredSegment) => Segment} a damaged one is empty, so its events come again */
function readSegment(stored) {
  const entries = Array.isArray(stored?.entries) ? stored.entries.filter(Array.isArray) : []
  const marks = new Map(/** @type {[string, Mark][]} */ (entries))
  return { marks, atMs: Number(stored?.atMs) || 0, isFresh: stored?.isFresh }
}

// --- memory/ledger.js ---
// Knows which events the handlers have had, and which ones we still owe them.
//
// An event's key is the start of the hash of its sealed payload, which nobody without the room's
// key can change. So a copy under another packet ID or name has the same key. For a small event,
// the key is also the short ID of its true packet. Each event is in one of three states:
//
//   unknown     A walk fetches it.
//   owed        It has been here, but its handlers have not succeeded. Its mark has its name, and
//               tells how to find it again. Nobody fetches it until it has a handler. An event is
//               owed from its head on, and that head's short ID stands in for an unknown key.
//   delivered   Its mark is the rank of the best copy that a handler has got.
//
// A start calls the handlers of an event only once, so it hides the debt from that call on. A saved
// state has such an event as delivered, unless the call has failed.
//
// Four journals keep the marks, so that delivered commands never push out the marks of events:
//
//   events      The ordinary events, all owed ones, and the key for the ID of each head.
//   commands    The delivered events with a ttl of up to ten minutes.
//   brief       The same for a ttl under a second.
//   packets     The key for each further packet ID that we have reason to believe.

// The ranks of a copy. It never suppresses one with a higher rank.
const UNVERIFIED = 1
const CLEARLY_SIGNED = 2 // Socket's own signature does not cover the name
const VERIFIED = 3

const COMMAND_TTL_MS = 600_000

const EVENT_MARKS = 131_072
const COMMAND_MARKS = 32_768
const BRIEF_MARKS = 4096
const PACKET_MARKS = 65_536
const SUMMED_TOPICS = 1024
const RENEWED_COMMANDS = 128 // half a segment, so that the journal gets some space
const GUESS_SLACK_MS = 2000 // a server counts whole seconds

class Ledger {
  /** @type {Record<string, Journal>} */
  journals
  /** @type {Map<string, Set<string>>} the keys of the owed events, by topic */
  #owed = new Map()
  /** @type {Map<string, Call>} by key; the marks of their events still say `owed` */
  #calls = new Map()

  /** @param {(atMs: number) => void} onForget we no longer know all packets from before then */
  constructor(onForget) {
    const forgetEvents = (entries, atMs) => {
      onForget(atMs)
      this.#sumUp(entries)
    }
    const forgetCommands = (entries, atMs) => {
      onForget(atMs)
      this.#renewCommands(entries)
    }
    this.journals = {
      events: new Journal(EVENT_MARKS, forgetEvents),
      commands: new Journal(COMMAND_MARKS, forgetCommands),
      brief: new Journal(BRIEF_MARKS),
      packets: new Journal(PACKET_MARKS, (_, atMs) => onForget(atMs))
    }
  }

  // --- events ---

  /** @type {(key: string) => number} that of the best delivered copy, or 0 */
  findRank(key) {
    const { events, commands, brief } = this.journals
    const called = this.#calls.get(key)?.rank
    const marks = [called, events.get(key), commands.get(key)?.rank, brief.get(key)]
    return Math.max(0, ...marks.filter(Number.isInteger))
  }

  /** @type {(key: string) => Owed | undefined} */
  findOwed(key) {
    const mark = this.journals.events.get(key)
    return mark?.topic && mark.rank > this.findRank(key) ? mark : undefined
  }

  /** @type {(topic: string) => string[]} their keys */
  listOwed(topic) {
    return [...(this.#owed.get(topic) ?? [])].filter(key => this.findOwed(key))
  }

  /** Whether any mark says `owed`. */
  get hasDebts() {
    return this.#owed.size > 0
  }

  /** @type {(key: string, mark: Mark) => void} 0 makes the event unknown */
  mark(key, mark) {
    const earlier = this.journals.events.get(key)
    if (earlier?.topic !== mark?.topic) this.#unlist(key, earlier) // or else it keeps its turn
    this.#list(key, mark)
    this.journals.events.set(key, mark)
  }

  /** @type {(key: string, rank: number) => Call} the handlers of an owed event are about to run */
  beginCall(key, rank) {
    this.#calls.set(key, { key, rank, debt: this.findOwed(key) })
    return this.#calls.get(key)
  }

  /** @param {Call} call the mark is written again, because another user may take over this start */
  failCall(call) {
    const { key, debt } = call
    call.hasFailed = true
    if (!this.#isOvertaken(call)) this.mark(key, debt)
  }

  /** @param {Call} call it has succeeded, and the program has had the time to store the event */
  settle(call) {
    const { key, rank } = call
    if (!this.#isOvertaken(call)) this.mark(key, rank)
    if (this.#calls.get(key) === call) this.#calls.delete(key)
  }

  /** @param {Call} call whether the mark is now that of a better copy */
  #isOvertaken({ key, rank }) {
    const mark = this.journals.events.get(key)
    return (mark?.rank ?? mark) > rank
  }

  /** @type {(key: string, mark: Command) => void} */
  markCommand(key, mark) {
    if (this.findOwed(key)) this.mark(key, 0)
    this.journals.commands.set(key, mark)
  }

  /** @type {(key: string, rank: number) => void} for a copy that has not run after all */
  unmarkCommand(key, rank) {
    const { commands } = this.journals
    if (commands.get(key)?.rank === rank) commands.set(key, 0)
  }

  /**
   * A stream of cursors must not push out the mark of a command that a server still has.
   * @param {[string, Command][]} forgotten
   */
  #renewCommands(forgotten) {
    const nowMs = Date.now()
    const isValid = ({ endMs }) => endMs > nowMs && endMs <= nowMs + COMMAND_TTL_MS
    const valid = forgotten.filter(([, mark]) => isValid(mark))
    if (valid.length > RENEWED_COMMANDS) return
    for (const [key, mark] of valid) this.journals.commands.set(key, mark)
  }

  /** @type {(key: string, mark: Mark) => void} */
  #list(key, mark) {
    if (!mark?.topic) return
    if (!this.#owed.has(mark.topic)) this.#owed.set(mark.topic, new Set())
    this.#owed.get(mark.topic).add(key)
  }

  /** @type {(key: string, mark: Mark) => void} */
  #unlist(key, mark) {
    const keys = this.#owed.get(mark?.topic)
    keys?.delete(key)
    if (keys?.size === 0) this.#owed.delete(mark.topic)
  }

  /**
   * One mark stands for all forgotten owed events of a topic, so that a later handler gets the
   * notice. Its key is the topic.
   * @param {[string, Mark][]} forgotten
   */
  #sumUp(forgotten) {
    const debts = forgotten.filter(([, mark]) => mark.topic)
    for (const [key, mark] of debts) this.#unlist(key, mark)
    for (const [key, { topic, sinceS, isQuiet }] of debts) {
      const call = this.#calls.get(key)
      this.#calls.delete(key)
      if (call && !call.hasFailed) continue // its end writes a mark again
      if (this.#owed.size >= SUMMED_TOPICS && !this.#owed.has(topic)) {
        warnOnce('events of too many names wait for a handler, so the oldest ones are forgotten.')
        continue
      }
      const sum = this.findOwed(topic) ?? { sinceS, isQuiet }
      const both = { sinceS: Math.min(sum.sinceS, sinceS), isQuiet: sum.isQuiet && isQuiet }
      this.mark(topic, { topic, rank: UNVERIFIED, ...both })
    }
  }

  // --- packets ---

  /** @type {(id: string) => string | undefined} the key that we have noted for a short ID */
  findKey(id) {
    const ofHead = this.journals.events.get(id)
    return typeof ofHead === 'string' ? ofHead : this.journals.packets.get(id)
  }

  /** @type {(key: string, id: string) => void} a debt under the head's short ID moves to the key */
  noteHead(key, id) {
    const mark = this.journals.events.get(id)
    if (mark && !mark.head) return
    if (mark && !this.findOwed(key) && this.findRank(key) === 0) this.mark(key, mark)
    this.mark(id, key)
  }

  /** @type {(key: string, ids: string[]) => void} the short IDs of its other packets */
  notePackets(key, ids) {
    for (const id of ids) if (!this.findKey(id)) this.journals.packets.set(id, key)
  }

  /** @type {(id: string) => boolean} whether a packet with this short ID can be no news */
  isCertain(id) {
    return this.#findBestRank(this.findKey(id) ?? id) === VERIFIED
  }

  /** @type {(id: string) => boolean} the same, unless a server has two packets with this ID */
  knows(id) {
    const key = this.findKey(id)
    if (key) return this.#findBestRank(key) > 0
    return this.#findBestRank(id) === VERIFIED || this.findOwed(id)?.firstId === id
  }

  /** @param {string} key */
  #findBestRank(key) {
    return this.findOwed(key)?.rank ?? this.findRank(key)
  }

  // --- earlier starts ---

  /** Call this after a journal has got other segments. */
  reindex() {
    this.#owed.clear()
    for (const { entries } of this.journals.events.list()) {
      for (const [key, mark] of entries) this.#list(key, mark)
    }
  }

  /** @type {(name: string) => StoredSegment[]} for a saved state, which needs no time to store */
  export(name) {
    /** @type {(entry: [string, Mark]) => [string, Mark]} */
    const update = ([key, mark]) => {
      const isHad = mark.topic && !this.findOwed(key) && !this.#calls.get(key)?.hasFailed
      return [key, isHad ? this.findRank(key) : mark]
    }
    return this.journals[name].list().map(each => ({ ...each, entries: each.entries.map(update) }))
  }

  /** Makes the events of the earlier starts unknown, except for their commands. */
  reopenAll() {
    this.journals.events.voidEarlier()
    this.reindex()
    for (const { entries } of this.journals.commands.list()) {
      for (const [key] of entries) this.#reopenCommand(key)
    }
  }

  /** @param {string} id a short one, whose event becomes unknown if an earlier start has had it */
  reopen(id) {
    const { events } = this.journals
    const key = this.findKey(id) ?? id
    if (events.isFromEarlierStart(key) && Number.isInteger(events.get(key))) this.mark(key, 0)
    this.#reopenCommand(key)
  }

  /**
   * An event that outlasts its guessed ttl has none. 0.21.0 took a long ttl for a command too, and
   * gave a guess no end.
   * @param {string} key it becomes unknown if its event has been no command after all
   */
  #reopenCommand(key) {
    const { commands } = this.journals
    const mark = commands.isFromEarlierStart(key) && commands.get(key)
    if (!mark) return
    const leftMs = mark.endMs - Date.now()
    const isOldAndLong = !('isGuessed' in mark) && (!mark.endMs || leftMs > COMMAND_TTL_MS)
    if (isOldAndLong || (mark.isGuessed && leftMs < -GUESS_SLACK_MS)) commands.set(key, 0)
  }
}

// --- memory/memory.js ---
// Remembers between starts what each user of each window has read.
//
// The promise: an event that a handler has had does not come again, and one that no handler has had
// is not passed over. The ledger has the events, and the visits tell where each walk begins.
// These rules hold:
//
// * The visits are stored only after the marks of all events that they have passed.
// * An event's mark says `delivered` only after the program has had the time to store the event.
//   Without a promise, that is STORING_MS, and more behind a burst.
//   A command's mark is committed before its handler runs instead.
// * With a saved state, the state has the visits and all marks but those of commands.
// * If the storage fails or stalls, nothing waits for long, and events come again.
// * What this start has delivered counts for each of its users, because they share the handlers.
//   Until a token function has responded, we take the user for the device's last one.

const COMMIT_DELAY_MS = 100 // one transaction for a burst
const STORAGE_WAIT_MS = 2000 // for a live event
const LOAD_WAIT_MS = 5000 // for a walk, which would bring hours of events again
// A handler that returns no promise may still be storing its event, after all earlier ones.
const STORING_MS = 1000
const STORING_PER_EVENT_MS = 8
const BACKLOG_MAX_MS = 60_000

class Memory {
  ledger = new Ledger(atMs => this.visits.closePast(atMs))
  visits
  /** It changes whenever the walks must begin anew. */
  epoch = 0
  /** @type {number} for how long ago the program wants delivered events again */
  replayMs
  onLoad = () => {}
  #core
  #credential
  #outbox
  #signingKey
  #shelf
  /** @type {Reader | undefined} */
  #writer
  #isUserGuessed = false
  #isRetained = false
  /** @type {{done: Promise<void>, beganMs: number} | undefined} */
  #load
  /** @type {Promise<unknown>} */
  #lastCommit = Promise.resolve()
  /** @type {Promise<void> | undefined} one that has not begun */
  #nextCommit
  #isCommitPlanned = false
  #isStalled = false
  /** @type {{store(): void} | undefined} they wait for a commit, or for the end of all debts */
  #unstoredVisits
  /** @type {Set<{call: Call, dueMs: number}>} the events that the program may be storing */
  #storing = new Set()
  #backlogEndMs = 0

  /**
   * @param {Core} core
   * @param {{credential: TokenSupply, outbox: Outbox}} parts
   * @param {Given} given
   */
  constructor(core, { credential, outbox }, { signing, hasState, replayMs }) {
    this.#core = core
    this.#credential = credential
    this.#outbox = outbox
    this.#signingKey = signing.key
    this.#shelf = new Shelf(core)
    this.replayMs = replayMs
    this.visits = new Visits(core, hasState)
    if (hasState) this.#restoreState()
    const exportOne = name => [name, this.ledger.export(name)]
    addToSavedState(core, 'srpDelivered', () => Object.fromEntries(STATE_JOURNALS.map(exportOne)))
    this.followUser()
  }

  // --- loading ---

  #restoreState() {
    const { config, cache } = this.#core
    const saved = config.srpDelivered ?? { events: convertOldState(config, cache) }
    for (const name of STATE_JOURNALS) {
      const segments = Array.isArray(saved[name]) ? saved[name].map(readSegment) : []
      const oldestMs = Math.min(segments.at(-1)?.atMs, Date.now()) - 1000 * KEPT_S
      this.ledger.journals[name].setEarlier(segments.filter(each => each.atMs >= oldestMs))
    }
    this.ledger.reindex()
    delete config.srpEvicted
  }

  /** @returns {[string, Journal][]} those that the device's storage keeps */
  #listJournals() {
    const all = Object.entries(this.ledger.journals)
    return all.filter(([name]) => !this.visits.hasState || !STATE_JOURNALS.includes(name))
  }

  /** Turns to the memory of the current user. */
  followUser() {
    const core = this.#core
    const known = this.#credential.user
    const user = known ?? this.#writer?.user ?? readLastUser(core) ?? ''
    const wasGuessed = this.#isUserGuessed
    this.#isUserGuessed = known === undefined && (wasGuessed || !this.#writer)
    if (user === this.#writer?.user) return
    if (this.#writer && !wasGuessed) this.#shelf.save(this.#writer, this.#listJournals())
    for (const [, journal] of this.#listJournals()) {
      journal.setEarlier([])
      for (const segment of journal.listOurs()) {
        if (wasGuessed) this.#shelf.discard(segment)
        segment.key = undefined
        journal.markUnsaved(segment)
      }
    }
    this.ledger.reindex()
    const writer = { ...(this.#writer ?? describeReader(core, this.#signingKey)), user }
    this.#writer = writer
    this.#isRetained = false
    this.#loadVisits()
    // A commit amid the load could give the segments other keys.
    const done = this.#lastCommit.then(() => this.#loadJournals(writer))
    this.#lastCommit = done
    this.#load = { done, beganMs: steadyMs() }
  }

  /** @param {Reader} [predecessor] */
  #loadVisits(predecessor) {
    this.visits.load(this.#writer, predecessor)
    this.#unstoredVisits = undefined
    this.epoch += 1
    if (this.replayMs === Infinity || this.#isRetained) this.#reopenAll()
  }

  /** @param {Reader} writer */
  async #loadJournals(writer) {
    const ownMarks = writer.user && this.#loadUnsent(writer)
    const { found = [], predecessor } = (await this.#shelf.load(writer)) ?? {}
    const adopted = (await ownMarks) || []
    if (writer !== this.#writer) return
    if (predecessor) this.#loadVisits(predecessor)
    for (const [name, journal] of this.#listJournals()) {
      const ourKeys = new Set(journal.listOurs().map(each => each.key))
      const own = found.filter(
        each => each.label.journal === name && !ourKeys.has(each.segment.key)
      )
      const claimed = own.filter(each => this.#shelf.claim(each, writer))
      journal.setEarlier(own.map(each => each.segment))
      for (const { segment } of claimed) journal.markUnsaved(segment)
      for (const [of, id, mark] of adopted)
        if (of === name && !journal.get(id)) journal.set(id, mark)
    }
    if (found.some(({ label }) => label.signer !== writer.signer)) this.visits.noteInherited()
    this.ledger.reindex()
    if (this.replayMs === Infinity || this.#isRetained) this.ledger.reopenAll()
    this.#load = undefined
    this.planCommit()
    this.onLoad()
  }

  /**
   * The outbox gives the unsent events of a start without a token to the next user. Their marks
   * follow them.
   * @type {(writer: Reader) => Promise<[string, string, Mark][]>} the journal, the ID and the mark
   */
  async #loadUnsent(writer) {
    const ids = new Set(this.#outbox.list().flatMap(event => [...event.packets.keys()]))
    const { found = [] } = (await this.#shelf.load({ ...writer, user: '' })) ?? {}
    const entries = found.flatMap(({ label, segment }) =>
      [...segment.marks].map(([id, mark]) => [label.journal, id, mark])
    )
    const isUnsent = id => ids.has(id) || this.#outbox.find(id)
    const keys = new Set(entries.filter(([, id]) => isUnsent(id)).flatMap(each => each.slice(1)))
    const isOurs = ([, id, mark]) => keys.has(id) || (typeof mark === 'string' && keys.has(mark))
    return /** @type {[string, string, Mark][]} */ (entries.filter(isOurs))
  }

  /** Whether a walk would not know what to fetch. */
  get isPending() {
    const awaitsUser = this.#isUserGuessed && this.#credential.isAwaited && !this.visits.hasState
    return awaitsUser || steadyMs() < this.#load?.beganMs + LOAD_WAIT_MS
  }

  /** A short ttl does not shorten this wait, because a stranger can put one on any old event. */
  async awaitLoad() {
    this.followUser()
    const leftMs = this.#load?.beganMs + STORAGE_WAIT_MS - steadyMs()
    if (leftMs > 0) await waitAtMost(this.#core, this.#load.done, leftMs)
  }

  // --- events that come again on purpose ---

  /** With a `cache_retention`, each start without a saved state gets all retained events. */
  noteRetention() {
    if (this.#isRetained) return
    this.#isRetained = true
    this.epoch += 1
    this.#reopenAll()
  }

  get isRetained() {
    return this.#isRetained
  }

  #reopenAll() {
    this.visits.rewindAll()
    this.ledger.reopenAll()
  }

  // --- storing ---

  /** @type {(call: Call, mayBeStoring: boolean) => void} all its handlers have ended */
  endCall(call, mayBeStoring) {
    if (call.hasFailed) return this.planCommit()
    if (!mayBeStoring || this.visits.hasState) return this.#settle(call)
    const nowMs = steadyMs()
    const endMs = Math.max(this.#backlogEndMs, nowMs - STORING_PER_EVENT_MS) + STORING_PER_EVENT_MS
    this.#backlogEndMs = Math.min(endMs, nowMs + BACKLOG_MAX_MS)
    this.#storing.add({ call, dueMs: this.#backlogEndMs + STORING_MS })
    if (this.#storing.size === 1) this.#settleDue()
  }

  #settleDue() {
    for (const each of this.#storing) {
      const leftMs = each.dueMs - steadyMs()
      if (leftMs > 0) return void this.#core._setTimeout(() => this.#settleDue(), leftMs)
      this.#storing.delete(each)
      this.#settle(each.call)
    }
  }

  /** @param {Call} call */
  #settle(call) {
    this.ledger.settle(call)
    this.planCommit()
  }

  planCommit() {
    if (this.#isCommitPlanned) return
    this.#isCommitPlanned = true
    this.#core._setTimeout(() => {
      this.#isCommitPlanned = false
      this.#commit()
    }, COMMIT_DELAY_MS)
  }

  /** @param {number} patienceMs resolves when all marks are stored, or after this time */
  async awaitCommit(patienceMs) {
    const commit = this.#commit()
    if (this.#isStalled) return
    const waitMs = Math.min(patienceMs, STORAGE_WAIT_MS)
    const hasEnded = await waitAtMost(this.#core, commit, waitMs)
    this.#isStalled = !hasEnded && waitMs === STORAGE_WAIT_MS
  }

  #commit() {
    this.#nextCommit ??= this.#lastCommit.then(() => {
      this.#nextCommit = undefined
      return this.#save()
    })
    this.#lastCommit = this.#nextCommit
    return this.#nextCommit
  }

  async #save() {
    const changes = !this.#isUserGuessed && !this.#load && this.visits.takeChanges()
    const visits = changes || this.#unstoredVisits
    const { hasDebts } = this.ledger
    const isSaved = await this.#shelf.save(this.#writer, this.#listJournals())
    if (isSaved) this.#isStalled = false
    const mayStore = isSaved || !hasDebts
    this.#unstoredVisits = mayStore || this.#load ? undefined : visits
    if (mayStore) visits?.store()
  }
}

/**
 * Up to 0.20.0, a state had the packets of its events, or their IDs. It lists the fragments of
 * unfinished events too, and only their count tells them from the others.
 * @type {(config: Core['config'], cache: Core['cache']) => StoredSegment[]}
 */
function convertOldState({ srpEvicted = [] }, { data }) {
  const read = [...data.values()].filter(each => !each.srpUnread)
  const counts = new Map()
  for (const each of read.filter(each => each.index >= 0))
    counts.set(nameHead(each), (counts.get(nameHead(each)) ?? 0) + 1)
  const dropped = new Set(srpEvicted)
  const isWhole = each =>
    !(each.index >= 0) ||
    counts.get(nameHead(each)) > data.get(nameHead(each))?.message.indexes ||
    dropped.has(nameHead(each).slice(0, SHORT_ID_DIGITS))
  const ids = [...dropped, ...read.filter(isWhole).map(shortenId)]
  return [{ atMs: Date.now(), entries: ids.map(id => [id, VERIFIED]) }]
}

// --- memory/readers.js ---
// Decides which stored marks and visits belong to a start, because all windows and users share the
// device's storage, and each must get the whole week.
//
// Whatever a start stores has a label that describes that start. A later start is the same reader
// if it has the same token's user, and
//
// * with a lasting signing key: the same key and the same window, whatever its peer ID is;
// * with a key that it has just drawn: the same peer ID, or it has drawn that too, in the same
//   window. The earlier start must have drawn the same things. Socket's sample is such a program.
//
// If a drawn key or ID comes back, the program stores it. Its start then puts its own label on what
// it has found, which so no longer serves the next user who draws one.
//
// A label also has the era, which ends when the program clears localStorage. That program has
// usually emptied its own store too, so only the commands of an earlier era count. A start keeps
// its era, because each of its users takes over what it has delivered.

const KEPT_S = 90 * 86_400 // far longer than a server reaches, so that we notice an absence
const READERS_MAX = 32
const DRAWN_IDS_MAX = 1024
const ERA_KEY = 'srpVisitsEra'
const ERA_BYTES = 4

/** @type {Map<string, boolean>} peer IDs and public signing keys */
const drawnIds = new Map()

wrap(Encryption, 'createId', async (createId, seed) => {
  const id = await createId(seed)
  if (!seed) setNewest(drawnIds, id, true, DRAWN_IDS_MAX)
  return id
})

// A further `await` would let subcluster() resolve before the peer has the room's keys.
wrap(Encryption, 'createKeyPair', (createKeyPair, seed) => {
  const made = createKeyPair(seed)
  const note = ({ publicKey }) => setNewest(drawnIds, nameSigner(publicKey), true, DRAWN_IDS_MAX)
  if (!seed) made.then(note, () => {}) // the caller gets the error
  return made
})

/** @type {(publicKey: Uint8Array) => string} */
function nameSigner(publicKey) {
  return Buffer.from(publicKey).toString('hex')
}

/** @type {(core: Core, signingKey: Uint8Array) => Omit<Reader, 'user'>} once for each start */
function describeReader({ clusterId, peerId }, signingKey) {
  const cluster = Buffer.from(clusterId ?? '').toString('hex')
  const index = globalThis.__args?.index
  const window = index >= 0 ? index : undefined
  const signer = nameSigner(signingKey)
  const isSignerDrawn = drawnIds.has(signer)
  const isIdDrawn = isSignerDrawn && drawnIds.has(peerId) && window !== undefined
  return { cluster, window, peerId, isIdDrawn, signer, isSignerDrawn, era: openEra() }
}

/** @returns {string | undefined} nothing if localStorage fails */
function openEra() {
  if (!readItem(ERA_KEY)) writeItem(ERA_KEY, randomBytes(ERA_BYTES).toString('hex'))
  return readItem(ERA_KEY)
}

/** @type {(label: Reader, reader: Reader) => boolean} */
function isSameReader(label, reader) {
  if (label.user !== reader.user) return false
  const hasId = label.peerId === reader.peerId
  const hasWindow = label.window === undefined ? hasId : label.window === reader.window
  if (!reader.isSignerDrawn) return label.signer === reader.signer && hasWindow
  return label.isSignerDrawn && (reader.isIdDrawn ? label.isIdDrawn && hasWindow : hasId)
}

/** @type {(label: Reader, reader: Reader) => boolean} */
function isOfEarlierEra(label, { era }) {
  return Boolean(label.era && era) && label.era !== era
}

/**
 * A new reader with a lasting key may continue another one. The key's first token continues the
 * starts without a token. 0.21.0 noted no window beside a lasting peer ID, so the first window
 * continues such an ID, if it is the only one.
 * @type {(labels: Reader[], reader: Reader) => Reader | undefined}
 */
function findPredecessor(labels, reader) {
  if (reader.isSignerDrawn || labels.some(each => isSameReader(each, reader))) return undefined
  const isHere = each => each.window === undefined || each.window === reader.window
  const ofKey = labels.filter(each => each.signer === reader.signer && isHere(each))
  const user = ofKey.some(each => each.user) ? reader.user : ''
  const ids = new Set(ofKey.filter(each => each.user === user).map(each => each.peerId))
  const peerId = reader.window === 0 && ids.size === 1 ? [...ids][0] : reader.peerId
  const former = { ...reader, user, peerId }
  return ofKey.some(each => isSameReader(each, former)) ? former : undefined
}

/** @type {<T extends Reader>(label: T, reader: Reader) => T} the label of what we have found */
function claimLabel(label, { user, window, isIdDrawn, isSignerDrawn, era }) {
  return { ...label, user, window, isIdDrawn, isSignerDrawn, era: era ?? label.era }
}

/** @type {(label: Reader) => string} the same for all starts of one reader */
function nameReader({ cluster, user, window, peerId, isIdDrawn, signer, isSignerDrawn }) {
  const place = isSignerDrawn && !isIdDrawn ? peerId : (window ?? peerId)
  return [cluster, user, place, isSignerDrawn || signer].join()
}

// --- memory/shelf.js ---
// Keeps the segments of the journals in IndexedDB, which all windows and users share.
//
// A segment's key is the label of its reader (readers.js), with its journal and its order.

/** A saved state has these in place of the device. The others have the commands. */
const STATE_JOURNALS = ['events', 'packets']

class Shelf {
  #database
  #order = 0 // of the newest segment; it follows the clock, in case the keys cannot be read
  /** @type {string[]} */
  #obsolete = []
  /** @type {Set<string>} the keys of this start's segments */
  #made = new Set()

  /** @param {Core} core */
  constructor(core) {
    this.#database = new Database(core, 'srpDelivered', 'segments')
  }

  /**
   * Returns the earlier segments of a reader, oldest first, or nothing if the storage fails.
   * @type {(reader: Reader) => Promise<{found: Shelved[], predecessor?: Reader} | undefined>}
   */
  async load(reader) {
    const keys = await this.#database.listKeys()
    if (!keys) return undefined
    const all = keys.map(key => ({ key, label: readLabel(key) }))
    all.sort((one, other) => one.label.order - other.label.order)
    this.#order = Math.max(this.#order, all.at(-1)?.label.order ?? 0)
    const stale = findStale(all.map(each => each.label))
    const isVoid = ({ label }) =>
      stale.has(label) || (STATE_JOURNALS.includes(label.journal) && isOfEarlierEra(label, reader))
    this.#obsolete.push(...all.filter(isVoid).map(each => each.key))

    const valid = all.filter(each => !isVoid(each) && each.label.cluster === reader.cluster)
    const earlier = valid.filter(each => !this.#made.has(each.key)).map(each => each.label)
    const predecessor = findPredecessor(earlier, reader)
    const own = valid.filter(each => isSameReader(each.label, predecessor ?? reader))
    const values = own.length > 0 ? await this.#database.readAll(own.map(each => each.key)) : []
    const found = values?.map((value, at) => {
      const { key, label } = own[at]
      return { label, segment: { ...readSegment(value), key } }
    })
    return found && { found, predecessor }
  }

  /** @type {(shelved: Shelved, reader: Reader) => boolean} whether its key changes */
  claim({ label, segment }, reader) {
    const key = JSON.stringify(claimLabel(label, reader))
    if (key === JSON.stringify(label)) return false
    this.discard(segment)
    segment.key = key
    return true
  }

  /** @param {Segment} segment the next `save()` deletes its stored copy */
  discard({ key }) {
    if (key) this.#obsolete.push(key)
  }

  /**
   * Stores all changes in one transaction. Returns whether that has worked.
   * @type {(writer: Reader, journals: [string, Journal][]) => Promise<boolean>}
   */
  async save(writer, journals) {
    const changes = journals.flatMap(([name, journal]) => {
      for (const each of journal.dropped.splice(0)) this.discard(each)
      return [...journal.unsaved].map(segment => ({ name, journal, segment }))
    })
    const removals = this.#obsolete.splice(0)
    if (changes.length + removals.length === 0) return true
    const writes = changes.map(({ name, journal, segment }) => {
      journal.unsaved.delete(segment)
      segment.key ??= this.#makeKey(writer, name)
      const { key, atMs, isFresh, marks } = segment
      return { key, value: { atMs, isFresh, entries: [...marks] } }
    })
    if (await this.#database.change(writes, removals)) return true
    this.#obsolete.push(...removals)
    for (const { journal, segment } of changes) journal.markUnsaved(segment)
    return false
  }

  /** @type {(writer: Reader, journal: string) => string} */
  #makeKey(writer, journal) {
    this.#order = Math.max(this.#order + 1, Date.now())
    const key = JSON.stringify({ ...writer, journal, order: this.#order })
    this.#made.add(key)
    return key
  }
}

/** @type {(key: string) => Label} a damaged one is the oldest */
function readLabel(key) {
  try {
    const label = JSON.parse(key)
    label.isIdDrawn ??= label.window !== undefined // 0.21.0 named the window only then
    return { ...label, order: Number(label.order) || 0 }
  } catch {
    return /** @type {Label} */ ({ order: 0 })
  }
}

/** @type {(labels: Label[]) => Set<Label>} those that are too old, or of too many readers */
function findStale(labels) {
  const readers = [...new Set(labels.map(nameReader).reverse())]
  const kept = new Set(readers.slice(0, READERS_MAX))
  const oldestMs = Math.min(labels.at(-1)?.order, Date.now()) - 1000 * KEPT_S
  return new Set(labels.filter(each => each.order < oldestMs || !kept.has(nameReader(each))))
}

// --- memory/visits.js ---
// Remembers how far the program has read each room, so that its next start continues there.
//
// All times are seconds of the servers' wall clock. Each room has these:
//
//   completeS  We have had all packets that arrived before it.
//   sinceS     The next start lists the packets from there on. The server puts it some hours before
//              the first unread one, for what other servers had sooner. 0 lists all.
//   floorS     The ledger may have forgotten earlier packets, so no walk lists them again.
//   againS     During a replay, we have read the room again up to this time.
//   cursors    By a server's address, where the next start continues if that server still can.
//
// A server's clock may have been ahead, or another server's may be behind. The next request would
// then skip packets. So `skewS` says how far that clock was ahead of the device's, and the times go
// back by as much as this has fallen. If the device's clock was set instead, we only read more.
// That can cause a needless notice, if the archive began or lost events within that step.
//
// The saved state has them as `config.srpVisits`, by room. Without one, see bookmarks.js.

const ROOMS_MAX = 256
const CURSORS_MAX = 8 // of a room
const CURSOR = /^[0-9a-f]{16}$/
const TIME_MAX = 2 ** 32 - 1
const SKEW_SLACK_S = 60 // a smaller change may be a delay, and `sinceS` covers it

class Visits {
  hasState
  #cluster
  /** @type {Bookmark | undefined} */
  #bookmark
  /** @type {Record<string, Times>} */
  #rooms = {}
  #hasChanged = false

  /**
   * @param {Core} core
   * @param {boolean} hasState
   */
  constructor(core, hasState) {
    this.hasState = hasState
    this.#cluster = shortenRoom({ subclusterId: Buffer.from(core.clusterId ?? '') })
    if (hasState) this.#rooms = selectRecent(core.config.srpVisits)
    addToSavedState(core, 'srpVisits', () => selectRecent(this.#rooms))
  }

  /**
   * The reader's times apply from now on, unless a saved state has brought them.
   * @type {(reader: Reader, predecessor?: Reader) => void}
   */
  load(reader, predecessor) {
    if (this.hasState) return
    this.#bookmark = new Bookmark(reader)
    this.#rooms = selectRecent(this.#bookmark.load(predecessor))
    this.#hasChanged = Boolean(predecessor)
  }

  /** We have skipped events that a start with another drawn key has had. */
  noteInherited() {
    if (this.#bookmark) this.#bookmark.isInherited = true
  }

  /** @type {(room: {subclusterId: Uint8Array}) => Times} it follows the later changes */
  open(room) {
    const key = `${this.#cluster} ${shortenRoom(room)}`
    return (this.#rooms[key] ??= { sinceS: 0, completeS: 0, floorS: 0 })
  }

  /**
   * Only the last page may turn the times back, which follows a clock that was set back.
   * @type {(times: Times, listing: Listing, skewS: number) => void} for a finished page
   */
  advance(times, { hasMore, completeS, sinceS }, skewS) {
    this.#hasChanged = true
    if (hasMore && completeS < readTimeS(times, 'completeS', skewS)) {
      if (completeS > times.againS) Object.assign(times, { againS: completeS, sinceS })
      return
    }
    delete times.againS
    const floorS = Math.min(readTimeS(times, 'floorS', skewS), completeS)
    Object.assign(times, { completeS, sinceS, floorS, skewS })
  }

  /** The next walk of each room lists all its packets. */
  rewindAll() {
    for (const times of Object.values(this.#rooms)) rewindTimes(times, 0)
    this.#hasChanged = true
  }

  /** @param {number} atMs we would take a packet that we have got before then for new */
  closePast(atMs) {
    for (const times of Object.values(this.#rooms)) {
      const untilS = Math.ceil(atMs / 1000) + (times.skewS ?? 0)
      times.floorS = Math.max(times.floorS, Math.min(times.againS ?? times.completeS, untilS))
    }
    this.#hasChanged = true
  }

  /** @returns {{store(): void} | undefined} it stores the times as they are now */
  takeChanges() {
    const bookmark = this.#bookmark
    const rooms = this.#hasChanged && bookmark ? selectRecent(this.#rooms) : {}
    const [newest] = Object.values(rooms)
    this.#hasChanged = false
    return newest && { store: () => bookmark.store({ lastS: newest.completeS, rooms }) }
  }
}

/** @type {(times: Times, sinceS: number) => void} for a replay */
function rewindTimes(times, sinceS) {
  delete times.cursors
  for (const name of ['sinceS', 'floorS', 'againS']) {
    times[name] = Math.min(times[name] ?? times.completeS, sinceS)
  }
}

/**
 * Returns one of the times for a server whose clock now has this skew.
 * @type {(times: Partial<Times>, name: 'sinceS' | 'completeS' | 'floorS', skewS: number) => number}
 */
function readTimeS(times, name, skewS) {
  const setBackS = Math.round((times.skewS ?? skewS) - skewS)
  const isMoved = times[name] !== 0 && setBackS > SKEW_SLACK_S
  return isMoved ? Math.max(times[name] - setBackS, 1) : times[name]
}

/** @type {(times: Times, address: string) => string | undefined} */
function readCursor({ cursors }, address) {
  return CURSOR.test(cursors?.[address]) ? cursors[address] : undefined
}

/** @type {(times: Times, address: string, cursor: string) => void} */
function writeCursor(times, address, cursor) {
  const others = Object.entries(times.cursors ?? {}).filter(([each]) => each !== address)
  times.cursors = Object.fromEntries([...others, [address, cursor]].slice(-CURSORS_MAX))
}

/**
 * Returns a copy of the rooms that are worth keeping, newest first.
 * @type {(rooms: Record<string, Times> | undefined) => Record<string, Times>}
 */
function selectRecent(rooms) {
  const isTime = value => Number.isInteger(value) && value >= 0 && value <= TIME_MAX
  const isSound = times => [times?.sinceS, times?.completeS, times?.floorS].every(isTime)
  const read = Object.entries(rooms ?? {}).filter(([, times]) => isSound(times) && times.completeS)
  read.sort(([, one], [, other]) => other.completeS - one.completeS)
  const recent = read.filter(([, times]) => times.completeS > read[0][1].completeS - KEPT_S)
  return structuredClone(Object.fromEntries(recent.slice(0, ROOMS_MAX)))
}

// --- inbox/emitters.js ---
// Makes a room, a member and the peer behave as event emitters.
//
// A packet has only the hash of its event's name. Socket computes that hash in on() alone, so its
// other methods miss the handlers, and a handler is added a task after the call. We keep each
// handler under its name instead, so that all methods work at once, and learn the hashes
// afterwards. Those of one task's handlers become known together, so none of them misses a
// message that another one gets.

// Socket hashes no name that begins with `#`. An event may also be called `newListener`.
const KEY_PREFIX = '#event '
const ADDERS = ['on', 'addListener', 'prependListener']
const ONCE_ADDERS = ['once', 'prependOnceListener']
const OTHER_METHODS = [
  ...ONCE_ADDERS,
  'off',
  'removeListener',
  'removeAllListeners',
  'listeners',
  'rawListeners',
  'listenerCount'
]

/** @type {WeakMap<Bus, Map<string, string>>} the keys of an emitter's handlers, by hash */
const keysByHash = new WeakMap()
/** @type {WeakMap<Bus, ((hash: string) => void)[]>} by room */
const handlerWatchers = new WeakMap()
/** @type {WeakMap<Bus, WeakMap<Function, Set<string>>>} the keys that a handler takes on demand */
const onDemandKeys = new WeakMap()
/** @type {{emitter: Bus, room: Bus, key: string, hash?: string}[]} */
const unhashed = []
/** @type {Promise<void> | undefined} */
let hashing

/**
 * Tells of each further handler of a room or of its members, with the hash of its name.
 * @type {(room: Bus, onHandler: (hash: string) => void) => void}
 */
function watchHandlers(room, onHandler) {
  if (!handlerWatchers.has(room)) {
    handlerWatchers.set(room, [])
    noteOnDemand(room)
    repairEmitter(room, room)
    wrap(room, '_emit', (fire, event, ...values) => {
      if (event === '#join') repairEmitter(values[0], room)
      return fire(event, ...values)
    })
  }
  handlerWatchers.get(room).push(onHandler)
}

/**
 * Call this after the module has added its listeners. The program cannot remove these, nor Socket's.
 * @param {Bus} peer
 */
function repairPeersEmitter(peer) {
  const programs = new WeakSet()
  const noteListener = (add, key, listener) => {
    if (typeof listener === 'function') programs.add(listener)
    return add(key, listener)
  }
  const { prototype } = peer.constructor
  peer._on = prototype.addListener // Socket's way to its own listeners, which must pass us by
  for (const method of ADDERS) wrap(peer, method, noteListener)
  wrap(peer, 'removeAllListeners', (_removeAll, ...keys) => {
    for (const key of keys.length > 0 ? keys : prototype.eventNames.call(peer)) {
      for (const each of peer.rawListeners(key)) if (programs.has(each)) peer.off(key, each)
    }
    return peer
  })
  repairEmitter(peer)
}

/** @param {Bus} room its methods then take `{ onDemand: true }` after the handler */
function noteOnDemand(room) {
  const keys = new WeakMap()
  onDemandKeys.set(room, keys)
  const readOptions = (add, key, handler, options) => {
    const result = add(key, handler)
    if (!keys.has(handler)) keys.set(handler, new Set())
    if (options?.onDemand) keys.get(handler).add(key)
    else keys.get(handler).delete(key)
    return result
  }
  for (const method of [...ADDERS, ...ONCE_ADDERS]) wrap(room, method, readOptions)
}

/** @type {(emitter: Bus, room?: Bus) => void} */
function repairEmitter(emitter, room) {
  if (keysByHash.has(emitter)) return
  keysByHash.set(emitter, new Map())
  const noteKey = (add, key, ...rest) => {
    if (room && isEventKey(key)) {
      unhashed.push({ emitter, room, key })
      hashing ??= learnHashes()
    }
    return add(key, ...rest)
  }
  for (const method of ADDERS) wrap(emitter, method, useKey, noteKey)
  for (const method of OTHER_METHODS) wrap(emitter, method, useKey)
  wrap(emitter, 'eventNames', list => list().map(readName))
}

/** @type {Wrapper} one method may call another, so a key stays as it is */
function useKey(method, ...values) {
  const [name, ...rest] = values
  const isEvent = typeof name === 'string' && !name.startsWith('#')
  return isEvent ? method(KEY_PREFIX + name, ...rest) : method(...values)
}

/** @param {unknown} key */
function isEventKey(key) {
  return typeof key === 'string' && key.startsWith(KEY_PREFIX)
}

/** @param {string} key */
function readName(key) {
  return isEventKey(key) ? key.slice(KEY_PREFIX.length) : key
}

async function learnHashes() {
  for (const each of unhashed) each.hash = await sha256(readName(each.key)) // the list may grow
  hashing = undefined
  const learnt = unhashed.splice(0)
  for (const { emitter, key, hash } of learnt) keysByHash.get(emitter).set(hash, key)
  for (const emitter of new Set(learnt.map(each => each.emitter))) forgetUnusedKeys(emitter)
  for (const { room, hash } of learnt) {
    for (const onHandler of handlerWatchers.get(room)) onHandler(hash)
  }
}

/** @param {Bus} emitter */
function forgetUnusedKeys(emitter) {
  const keys = keysByHash.get(emitter)
  for (const [hash, key] of keys) if (emitter.listenerCount(key) === 0) keys.delete(hash)
}

/** @returns {Promise<void> | undefined} resolves when listHandlers() has all handlers so far */
function awaitHandlers() {
  return hashing
}

/** @type {(emitter: Bus | undefined, hash: string) => Function[]} */
function listHandlers(emitter, hash) {
  const key = keysByHash.get(emitter)?.get(hash)
  return key ? emitter.rawListeners(key) : []
}

/** @type {(room: Bus, hash: string) => boolean} whether an announcement would not do */
function wantsBytes(room, hash) {
  const key = keysByHash.get(room).get(hash)
  const isOnDemand = handler => onDemandKeys.get(room).get(handler)?.has(key)
  const isOfMember = member => listHandlers(member, hash).length > 0
  return (
    (key && !room.listeners(key).every(isOnDemand)) || [...room.peers.values()].some(isOfMember)
  )
}

/** @type {(emitter: Bus) => string[]} of the names that have, or have had, a handler */
function listHashes(emitter) {
  return [...(keysByHash.get(emitter)?.keys() ?? [])]
}

// --- inbox/handlers.js ---
// Opens messages and calls their handlers. Socket's own listener tells nobody the result.

/** @type {(peer: Bus, event: string, listener: (...values: any[]) => void) => void} */
function replaceSocketsListener(peer, event, listener) {
  peer.removeAllListeners(event)
  peer._on(event, listener)
}

/**
 * Returns nothing for a message that no member has sealed. A signature that signatures.js has left
 * in the packet is Socket's own.
 * @type {(peer: Bus, core: Core, packet: Decoded, peerId?: string) => Opened | undefined}
 */
function openMessage(peer, core, packet, peerId) {
  const roomId = packet.subclusterId.toString('base64')
  const room = peer.subclusters.get(roomId)
  const value = room && attempt(() => Buffer.from(core.encryption.open(packet.message, roomId)))
  if (!value) return undefined
  const { sig, usr1, usr2 } = packet
  if (sig.length > 1 && attempt(() => Encryption.verify(value, sig, usr2))) packet.verified = true
  packet.size = value.length
  const member = room.peers.get(packet.streamFrom || peerId)
  return { room, member, name: usr1.toString('hex'), value, packet }
}

/** @type {<T>(action: () => T) => T | undefined} libsodium throws for a stranger's bytes */
function attempt(action) {
  try {
    return action()
  } catch {
    return undefined
  }
}

/** @param {Opened} message an announcement has no value, so it must suit all handlers */
function hasHandler({ room, member, name, value }) {
  const isHeard = listHandlers(room, name).length > 0 || listHandlers(member, name).length > 0
  return isHeard && Boolean(value || !wantsBytes(room, name))
}

/**
 * An error of a handler becomes an unhandled rejection, as it does without the module.
 * `onFailure` is called at once for a handler that throws, and later for one that rejects.
 * @param {Opened} message
 * @param {() => void} [onFailure]
 * @returns {Promise<{mayBeStoring: boolean}>} resolves when all handlers have ended
 */
async function callHandlers({ room, member, name, value, packet }, onFailure) {
  let mayBeStoring = false
  const call = async (emitter, handler) => {
    try {
      const result = handler.call(emitter, value, packet)
      if (typeof result?.then === 'function') await result
      else mayBeStoring = true
    } catch (error) {
      onFailure?.()
      Promise.reject(error)
    }
  }
  const callAll = emitter => listHandlers(emitter, name).map(handler => call(emitter, handler))
  await Promise.all([room, member].flatMap(callAll))
  return { mayBeStoring }
}

// --- inbox/inbox.js ---
// Hands each event to its handlers once, however late the program adds them.
//
// An event is delivered when all its handlers have returned, and their promises have resolved.
// From its arrival until then, the ledger has it as owed. These rules hold:
//
// * If a handler fails, the event stays owed, and the next start brings it again.
// * An event without a handler waits here, if there is space. Otherwise, and in a later start, only
//   its mark is left, and a walk fetches it by its ID as soon as it has a handler (errands.js).
// * Events of one name come oldest first, so refetched ones precede those that wait.
// * A bulky event comes as its announcement first. If a handler wants the bytes, a download brings
//   the whole event in its stead (downloads.js), and all handlers get that.
// * No event waits for the promise of an earlier one.
// * A copy waits no longer than its ttl, and only a server can tell whether the event lasts longer
//   than that copy. After six hours, a copy does not show its event's ttl, so it waits a second.
// * A command's mark is committed before its handlers run. Only its own room waits for that, and
//   the commands that arrive meanwhile share the next commit.
// * An event with a ttl under a second waits for no handler and for no commit.
// * A copy is dropped if we have had one of the same rank or a higher one.

const WAITING_BYTES = 32_000_000
const EVENT_OVERHEAD_BYTES = 2000
const REFETCH_WAIT_MS = 5000 // without a refetched event
const OVERSLEPT_MS = 1000
const OLD_COPY_WAIT_MS = 1000

class Inbox {
  /** Of the intake. Each room has a further one behind it. */
  queue = new Queue()
  /** @type {(room: Bus) => void} the room has owed events that a walk should fetch */
  onDue = () => {}
  /** @type {() => unknown} */
  onDownloadDue = () => {}
  #core
  #memory
  /** @type {Map<string, Tray>} by room */
  #trays = new Map()
  /** @type {Map<string, InboxEvent>} by key, oldest first */
  #waiting = new Map()
  #waitingBytes = 0

  /**
   * @param {Core} core
   * @param {Memory} memory
   */
  constructor(core, memory) {
    this.#core = core
    this.#memory = memory
    memory.onLoad = () => {
      for (const tray of this.#trays.values()) this.#noteHandlers(tray, listHashes(tray.room))
    }
  }

  /** @type {Wrapper} for `subcluster` */
  watchRoom = async (subcluster, options) => {
    const room = await subcluster(options)
    this.#findTray(room)
    return room
  }

  /** @type {(room: Bus) => Tray} */
  #findTray(room) {
    const id = shortenRoom(room)
    if (!this.#trays.has(id)) {
      const names = { dueNames: new Set(), waitingNames: new Set() }
      this.#trays.set(id, { id, room, ...names, queue: new Queue(), holdsUntilMs: 0 })
      watchHandlers(room, name => this.#noteHandlers(this.#trays.get(id), [name]))
    }
    return this.#trays.get(id)
  }

  /** @param {{subclusterId: Uint8Array}} room resolves when its packets so far have been handled */
  async drain(room) {
    await this.queue.drain()
    await this.#trays.get(shortenRoom(room))?.queue.drain()
  }

  // --- new events ---

  /** @type {(key: string, rank: number) => boolean} whether a handler has got such a copy */
  #hasHad(key, rank) {
    return this.#memory.ledger.findRank(key) >= rank
  }

  /** @param {InboxEvent} event whether the handlers have got, or will get, as good a copy */
  #isOutranked({ key, rank }) {
    return this.#hasHad(key, rank) || this.#memory.ledger.findOwed(key)?.rank > rank
  }

  /** @type {(key: string) => boolean} whether no copy of this event is worth opening */
  isRedundant(key) {
    return this.#hasHad(key, VERIFIED) || this.#waiting.get(key)?.rank === VERIFIED
  }

  /** @param {InboxEvent} event only a task of the queue may call this */
  async offer(event) {
    if (event.ttl?.isBrief) return this.#deliverBrief(event)
    const tray = this.#findTray(event.room)
    this.#reserve(event)
    tray.queue.add(() => this.#take(event, tray))
  }

  /** @param {InboxEvent} event */
  async #deliverBrief(event) {
    await awaitHandlers()
    if (this.#isOutranked(event) || !hasHandler(event) || isOverdue(event)) return
    this.#memory.ledger.journals.brief.set(event.key, event.rank)
    callHandlers(event)
  }

  /** @param {InboxEvent} event if it is a command that can run, the commit of its mark begins */
  #reserve(event) {
    const { key, rank, ttl } = event
    if (!ttl?.isCommand || this.#isOutranked(event)) return
    if (!hasHandler(event) || isOverdue(event)) return
    const leftMs = ttl.endMs - steadyMs()
    this.#memory.ledger.markCommand(key, {
      rank,
      endMs: Date.now() + leftMs,
      isGuessed: ttl.isGuessed
    })
    event.commit = this.#memory.awaitCommit(leftMs / 2)
  }

  /** @type {(event: InboxEvent, tray: Tray) => Promise<void>} */
  async #take(event, tray) {
    await this.#review(tray)
    if (event.commit) return this.#deliverInTurn(event, tray)
    if (this.#isOutranked(event)) return
    const { key, rank, ttl, name } = event
    const owed = this.#memory.ledger.findOwed(key)
    const isHeard = hasHandler(event)
    const isSame = owed?.rank === rank && owed.topic === nameTopic(tray, name)
    if (owed?.rank === rank && !isSame && !isHeard) return
    if (!isSame || event.isOnServer) this.#owe(event, tray)
    const isHere = event.value ? this.#hasBytes(key) : this.#waiting.has(key)
    if (isSame && isHere) return

    if (isSame && tray.isRefetching) tray.holdsUntilMs = steadyMs() + REFETCH_WAIT_MS
    const isHolding = tray.holdsUntilMs > 0 || awaitHandlers()
    const mustQueue = isHolding && tray.waitingNames.has(name) && !isSame && !ttl?.isCommand
    if (!isHeard || mustQueue || isOverdue(event)) return this.#postpone(event, tray)
    this.#reserve(event)
    await this.#deliverInTurn(event, tray)
  }

  /** @type {(event: InboxEvent, tray: Tray) => Promise<void>} */
  async #deliverInTurn(event, tray) {
    if (event.commit) await event.commit
    this.#deliver(event, tray)
  }

  /** @type {(event: OwedEvent, tray: Tray) => void} */
  #owe({ key, rank, ttl, room, name, trace, isQuiet }, tray) {
    const { ledger, visits } = this.#memory
    const owed = ledger.findOwed(key)
    const mark = {
      topic: nameTopic(tray, name),
      rank,
      sinceS: (owed ?? visits.open(room)).sinceS,
      isQuiet: Boolean(isQuiet || (ttl && (ttl.isCommand || !ttl.isGuessed))),
      isCommand: ttl?.isCommand || undefined,
      isUnfinished: trace.wasWhole ? undefined : owed?.isUnfinished,
      ...trace
    }
    if (JSON.stringify(mark) === JSON.stringify(owed)) return // or it would lose its turn
    ledger.mark(key, mark)
    this.#memory.planCommit()
    if (trace.head && !trace.wasWhole) this.onDownloadDue()
  }

  /** @param {OwedEvent} event of which we know only the head */
  oweRest(event) {
    this.#owe(event, this.#findTray(event.room))
  }

  /** @type {(event: InboxEvent, tray: Tray) => void} */
  #deliver(event, tray) {
    const { key, rank } = event
    const memory = this.#memory
    this.#stopWaiting(key)
    if (event.commit) return this.#runCommand(event, tray)
    if (!memory.ledger.findOwed(key)) this.#owe(event, tray)
    const call = memory.ledger.beginCall(key, rank)
    callHandlers(event, () => memory.ledger.failCall(call)).then(({ mayBeStoring }) =>
      memory.endCall(call, mayBeStoring)
    )
  }

  /**
   * During the commit, the program may remove the handler, or the device may sleep.
   * @type {(event: InboxEvent, tray: Tray) => void}
   */
  #runCommand(event, tray) {
    event.commit = undefined
    const hasOverslept = steadyMs() > event.ttl.endMs + OVERSLEPT_MS
    if (hasHandler(event) && !hasOverslept) return void callHandlers(event)
    this.#memory.ledger.unmarkCommand(event.key, event.rank)
    this.#owe(event, tray)
    this.#postpone(event, tray)
  }

  // --- events that wait ---

  /** @type {(event: InboxEvent, tray: Tray) => void} */
  #postpone(event, tray) {
    this.#stopWaiting(event.key)
    if (isOverdue(event)) return this.#drop(event)
    if (event.ttl?.mayEndSooner) event.staleMs = steadyMs() + OLD_COPY_WAIT_MS
    this.#waiting.set(event.key, event)
    this.#waitingBytes += measureEvent(event)
    tray.waitingNames.add(event.name)
    if (this.#waitingBytes <= WAITING_BYTES) return
    for (const oldest of this.#waiting.values()) {
      if (this.#waitingBytes <= (WAITING_BYTES * 7) / 8) break
      this.#drop(oldest)
    }
  }

  /** @param {string} key */
  #hasBytes(key) {
    return Boolean(this.#waiting.get(key)?.value)
  }

  /** @param {string} key */
  #stopWaiting(key) {
    if (this.#waiting.has(key)) this.#waitingBytes -= measureEvent(this.#waiting.get(key))
    this.#waiting.delete(key)
  }

  /** @param {InboxEvent} event its mark stays */
  #drop(event) {
    this.#stopWaiting(event.key)
    if (hasHandler(event)) this.#noteHandlers(this.#findTray(event.room), [event.name])
  }

  /**
   * The program may be about to add further handlers, so the events come after a timer.
   * @type {(tray: Tray, names: string[]) => void}
   */
  #noteHandlers(tray, names) {
    for (const name of names) tray.dueNames.add(name)
    tray.holdsUntilMs = steadyMs() + REFETCH_WAIT_MS
    if (tray.isReviewDue) return
    tray.isReviewDue = true
    this.#core._setTimeout(() => tray.queue.add(() => this.#review(tray)), 0)
  }

  /** @param {Tray} tray its further handlers get what has waited for them */
  async #review(tray) {
    await awaitHandlers()
    if (!tray.isReviewDue) return
    tray.isReviewDue = false
    const lacksEvents = this.#listLacking(tray).length > 0
    if (lacksEvents) this.onDue(tray.room)
    this.onDownloadDue()
    await this.#release(tray, (lacksEvents || tray.isRefetching) && isOnline())
  }

  /** @type {(tray: Tray, awaitsOlder: boolean) => Promise<void>} */
  async #release(tray, awaitsOlder) {
    if (!awaitsOlder) tray.holdsUntilMs = 0
    const ours = [...this.#waiting.values()].filter(each => each.room === tray.room)
    for (const event of ours) this.#reserve(event)
    await Promise.all(ours.map(each => each.commit))
    // Without an `await`, no handler can return in between, and get a later event first.
    for (const event of ours) {
      const isHeld = awaitsOlder || event.ttl?.isCommand
      if (event.commit) this.#deliver(event, tray)
      else if (this.#hasHad(event.key, event.rank)) this.#stopWaiting(event.key)
      else if (isOverdue(event)) this.#drop(event)
      else if (hasHandler(event) && !isHeld) this.#deliver(event, tray)
    }
    const left = [...this.#waiting.values()].filter(each => each.room === tray.room)
    tray.waitingNames = new Set(left.map(each => each.name))
  }

  /** Runs once a tick. */
  check() {
    for (const event of this.#waiting.values()) {
      const tray = !event.value && hasHandler(event) && this.#findTray(event.room)
      if (isOverdue(event)) this.#drop(event)
      // The program has removed the handler that wanted the bytes.
      else if (tray && !tray.holdsUntilMs) this.#noteHandlers(tray, [event.name])
    }
    for (const tray of this.#trays.values()) {
      if (!tray.holdsUntilMs || steadyMs() < tray.holdsUntilMs) continue
      tray.queue.add(() => this.#release(tray, false))
    }
  }

  // --- events of which only the mark is left ---

  /** @type {(key: string) => boolean} whether an event is owed, and is not here as needed */
  lacks(key) {
    const event = this.#waiting.get(key)
    const isHere = event && (event.value || !wantsBytes(event.room, event.name))
    return !isHere && Boolean(this.#memory.ledger.findOwed(key))
  }

  /** @type {(tray: Tray) => string[]} the keys of those that need no download */
  #listLacking(tray) {
    const heard = [...tray.dueNames].filter(name => listHandlers(tray.room, name).length > 0)
    return heard.flatMap(name => {
      const downloads = new Set(this.#listDownloadsOf(tray, name))
      const owed = this.#memory.ledger.listOwed(nameTopic(tray, name))
      return owed.filter(key => this.lacks(key) && !downloads.has(key))
    })
  }

  /** @returns {{room: Bus, key: string, head: string}[]} those whose bytes the handlers need */
  listDownloads() {
    const { ledger } = this.#memory
    return [...(ledger.hasDebts ? this.#trays.values() : [])].flatMap(tray => {
      const { room } = tray
      const names = new Set([room, ...room.peers.values()].flatMap(listHashes))
      const keys = [...names].flatMap(name => this.#listDownloadsOf(tray, name))
      return keys.map(key => ({ room, key, head: ledger.findOwed(key).head }))
    })
  }

  /**
   * Only the whole event shows whether a member's handler gets it, so that is worth one download.
   * @type {(tray: Tray, name: string) => string[]} their keys
   */
  #listDownloadsOf(tray, name) {
    const { ledger } = this.#memory
    const isHeard = listHandlers(tray.room, name).length > 0
    const needsBytes = wantsBytes(tray.room, name)
    if (!isHeard && !needsBytes) return []
    return ledger.listOwed(nameTopic(tray, name)).filter(key => {
      const { head, isAnnounced, wasWhole } = ledger.findOwed(key)
      const isWanted = isHeard ? needsBytes || !isAnnounced : !wasWhole
      return head && isWanted && !this.#hasBytes(key)
    })
  }

  /** @type {(key: string) => boolean} whether the program misses this owed event */
  giveUp(key) {
    const mark = this.#memory.ledger.findOwed(key)
    if (!mark) return false
    this.#stopWaiting(key)
    this.#memory.ledger.mark(key, 0)
    this.#memory.planCommit()
    return !mark.isQuiet && !mark.isUnfinished
  }

  /** @type {(room: RoomIds) => string[]} the keys of the events that a walk must now fetch */
  beginRefetch(room) {
    const tray = this.#trays.get(shortenRoom(room))
    const keys = tray ? this.#listLacking(tray) : []
    tray?.dueNames.clear()
    if (keys.length > 0) tray.isRefetching = true
    return keys
  }

  /** @param {RoomIds} room another walk must begin its refetch again */
  abortRefetch(room) {
    const tray = this.#findTray(room)
    tray.isRefetching = false
    this.#noteHandlers(tray, listHashes(tray.room))
  }

  /** @param {RoomIds} room */
  endRefetch(room) {
    const tray = this.#trays.get(shortenRoom(room))
    tray.isRefetching = false
    tray.isReviewDue = true
    tray.queue.add(() => this.#review(tray))
  }
}

/** @type {(tray: {id: string}, name: string) => string} for the hash of an event's name */
function nameTopic({ id }, name) {
  return `${id} ${name.slice(0, SHORT_ID_DIGITS)}`
}

/** @param {InboxEvent} event */
function isOverdue({ ttl, staleMs }) {
  return steadyMs() > ttl?.endMs || steadyMs() > staleMs
}

/** @param {InboxEvent} event it has its payload sealed and open */
function measureEvent({ value }) {
  return 2 * (value?.length ?? 0) + EVENT_OVERHEAD_BYTES
}

// --- inbox/intake.js ---
// Turns the packets of the open rooms into events for the inbox, one at a time and in their order.
//
// The peer takes a packet's ID on trust, so its cache cannot tell which events are new: a stranger
// could hide one behind a packet with the same ID. Each packet therefore comes here, whatever the
// cache has, and the peer's own call of `onPacket` ends here too.

const QUEUED_PACKETS = 16_384 // a walk fetches the further ones

class Intake {
  /** @type {(arrived: Arrived, data?: Uint8Array) => boolean} whether a walk takes the packet */
  offerToWalk = () => false
  /** @type {(first: Decoded, message?: Opened) => void} without a message, it has not opened */
  onWhole = () => {}
  /** @type {(first: Decoded) => void} */
  onOwnEvent = () => {}
  #peer
  #core
  #memory
  #inbox
  #outbox
  #largeEvents
  #clusterId
  #admitted = new WeakSet()
  /** @type {Decoded | undefined} what the peer's wrappers have made of the admitted packet */
  #decoded

  /**
   * @param {Bus} peer
   * @param {Pick<Parts, 'core' | 'memory' | 'inbox' | 'outbox' | 'largeEvents'>} parts
   */
  constructor(peer, { core, memory, inbox, outbox, largeEvents }) {
    this.#peer = peer
    this.#core = core
    this.#memory = memory
    this.#inbox = inbox
    this.#outbox = outbox
    this.#largeEvents = largeEvents
    this.#clusterId = Buffer.from(core.clusterId ?? '')
  }

  /** @param {RoomIds} room whether handlers can get its events */
  isOpen({ clusterId, subclusterId }) {
    const isOurs = this.#clusterId.equals(Buffer.from(clusterId))
    return isOurs && this.#peer.subclusters.has(Buffer.from(subclusterId).toString('base64'))
  }

  /** @type {Wrapper} for `_onPublish`; the peer still caches a small event, and passes it on */
  takePackets = async (onPublish, packet, port, address, data) => {
    if (!this.isOpen(packet)) return onPublish(packet, port, address, data)
    const arrived = describeArrival(packet, { address, port })
    const hasRoom = this.#inbox.queue.length < QUEUED_PACKETS
    if (!this.offerToWalk(arrived, data) && hasRoom) this.add(arrived)
    if (packet.index < 0) await onPublish(packet, port, address, data)
    else liftRateLimit(this.#core, arrived.from)
  }

  /** @type {Wrapper} for `_message2packets` */
  takeOwnEvents = async (split, ...message) => {
    const made = await split(...message)
    if (made[0]?.type !== PUBLISH || !this.isOpen(made[0])) return made
    const packets = made.map(each => Packet.from({ ...each }))
    // compose() changes the head's `meta`.
    if (packets.length > 1) packets[0].message = JSON.parse(JSON.stringify(packets[0].message))
    const arrived = { ...describeArrival(packets[0], this.#core), isOwn: true }
    this.#inbox.queue.add(() => this.#read(arrived, packets))
    this.onOwnEvent(packets[0])
    return made
  }

  /** @type {Wrapper} for `onPacket` */
  admitOnlyOurs = (decode, packet, ...rest) => this.#admitted.has(packet) && decode(packet, ...rest)

  /** @type {Wrapper} for `onStream`; a stranger can send an event's payload as a direct message */
  skipCopiesOfEvents = async (deliver, packet, ...rest) => {
    if (!packet.verified && packet.message instanceof Uint8Array) {
      const { ledger } = this.#memory
      await this.#memory.awaitLoad()
      const key = toKey(await sha256(packet.message))
      if (ledger.findRank(key) > 0 || ledger.findOwed(key)) return undefined
    }
    return deliver(packet, ...rest)
  }

  /** @param {Decoded} packet the listener of `#packet` */
  noteDecoded = packet => {
    this.#decoded = packet
  }

  /** @param {Arrived} arrived */
  add(arrived) {
    this.#inbox.queue.add(() => this.#read(arrived))
  }

  /** @param {string} head the ID of an event's first packet; our own event needs no download */
  addFromOutbox(head) {
    this.#inbox.queue.add(() => this.#readFromOutbox(toKey(head)))
  }

  /** @type {(id: string) => Promise<boolean>} whether the outbox has this event */
  async #readFromOutbox(id) {
    const event = this.#outbox.findEvent(id)
    const packets = event?.parts.map(each => Packet.decode(each.data)) ?? []
    packets.sort((one, other) => one.index - other.index)
    if (!event || (packets[0].index >= 0 && packets.length !== packets[0].message.indexes + 1))
      return false // a saved state has only the unconfirmed packets
    const arrived = { ...describeArrival(packets[0], this.#core), isOwn: true, isPulled: true }
    await this.#readEvent(packets, { ...arrived, atMs: arrived.atMs - event.ageMs })
    return true
  }

  /** @type {(arrived: Arrived, own?: Decoded[]) => Promise<void>} */
  async #read(arrived, own) {
    const { packet, isFetched, isPulled } = arrived
    await this.#memory.awaitLoad()
    if (own || packet.index < 0) return this.#readEvent(own ?? [packet], arrived)
    if (!isFetched && !isPulled && this.#memory.ledger.knows(shortenId(packet))) return
    const packets = await this.#largeEvents.add(arrived)
    if (packets) await this.#readEvent(packets, arrived)
    else if (packet.index <= 1) await this.#readStart(arrived)
  }

  // --- the start of an event ---

  /**
   * From its head on, an event has a mark. So no walk need come back for it. Only a server's copy
   * announces an event, because only a server can serve the download. A member sends it whole.
   * @param {Arrived} arrived
   */
  async #readStart(arrived) {
    const [head, first] = this.#largeEvents.findStart(arrived.packet)
    if (!head || (isBulkyHead(head) && (await this.#readFromOutbox(shortenId(head))))) return
    const room = this.#peer.subclusters.get(head.subclusterId.toString('base64'))
    const event = { room, name: head.usr1.toString('hex'), ttl: readTtl(head, arrived) }
    /** @type {Partner} */
    const sender = findAt(this.#core.peers, arrived.from)
    const packet = sender?.indexed && readAnnouncement(this.#core, [head, first])
    const isAnnounced = packet && !this.#isOwedElsewhere(head)
    if (isAnnounced) await this.#announce({ ...event, packet }, [head, first])
    else if (head.srpTrust) this.#oweRest(event, head)
  }

  /**
   * A member can announce the hash of another's payload, and then send nothing. That must not take
   * over the mark of the true event.
   * @param {Decoded} head of an announcement
   */
  #isOwedElsewhere(head) {
    const owed = this.#memory.ledger.findOwed(toKey(head.usr4.toString('hex')))
    return Boolean(owed) && owed.firstId !== shortenId(head)
  }

  /** @type {(event: object, start: Decoded[]) => Promise<void>} */
  async #announce(event, [head, first]) {
    const { ledger } = this.#memory
    const key = toKey(head.usr4.toString('hex'))
    this.#largeEvents.trust(head)
    ledger.noteHead(key, shortenId(head))
    if (first.srpTrust) ledger.notePackets(key, [shortenId(first)])
    const trace = { ...traceHead(head), isAnnounced: true }
    const copy = { value: null, key, rank: VERIFIED, trace, isOnServer: true }
    await this.#inbox.offer(/** @type {InboxEvent} */ ({ ...event, ...copy }))
  }

  /** @type {(event: Pick<OwedEvent, 'room' | 'name' | 'ttl'>, head: Decoded) => void} */
  #oweRest(event, head) {
    const { ledger } = this.#memory
    const key = ledger.findKey(shortenId(head)) ?? shortenId(head)
    const owed = ledger.findOwed(key)
    // 0.21.0 has noted no head for a bulky event.
    const isTraced = owed && (owed.head || key === shortenId(head) || !isBulkyHead(head))
    if (isTraced || ledger.findRank(key) > 0) return
    const { rank = UNVERIFIED, isQuiet } = owed ?? {}
    this.#inbox.oweRest({ ...event, key, rank, isQuiet, trace: traceHead(head) })
  }

  // --- whole events ---

  /** @type {(packets: Decoded[], arrived: Arrived) => Promise<void>} */
  async #readEvent(packets, arrived) {
    const [head] = packets
    const { isOwn, isFetched, isPulled } = arrived
    const isSplit = packets.length > 1
    if (!isSplit && !isPulled && this.#inbox.isRedundant(shortenId(head))) return
    const opened = await this.#open(packets, arrived)
    if (isSplit && !opened) this.#largeEvents.noteSpoilt(packets)
    this.onWhole(head, opened?.message)
    if (!opened) return

    const { message, key, rank, isAnnounced } = opened
    await this.#notePackets(packets, arrived, opened)
    const firstId = shortenId(head) !== key && (isSplit || isFetched) ? shortenId(head) : undefined
    const trace = isBulkyHead(head)
      ? { ...traceHead(head), isAnnounced, wasWhole: true }
      : { firstId }
    const copy = { key, rank, trace, isOnServer: isFetched, isQuiet: isOwn }
    await this.#inbox.offer({ ...message, ...copy, ttl: readTtl(head, arrived) })
  }

  /**
   * Returns nothing unless a member has sealed the payload, and has announced no other.
   * @type {(packets: Decoded[], arrived: Arrived) => Promise<OpenedEvent | undefined>}
   */
  async #open(packets, arrived) {
    const [head] = packets
    const whole = packets.length > 1 ? await composeMessage(this.#core, packets) : head.copy()
    const decoded = whole?.message instanceof Uint8Array && (await this.#decode(whole, arrived))
    const isVerified = Boolean(decoded?.verified)
    const message = decoded && openMessage(this.#peer, this.#core, decoded)
    if (!message) return undefined
    const hash = await sha256(whole.message)
    decoded.id = makeEventId(head, hash)
    const announced = isBulkyHead(head) ? readAnnouncement(this.#core, packets) : undefined
    if (announced && announced.id !== decoded.id) return undefined
    const rank = isVerified ? VERIFIED : decoded.verified ? CLEARLY_SIGNED : UNVERIFIED
    return { message, key: toKey(hash), rank, isAnnounced: Boolean(announced) }
  }

  /**
   * Notes the IDs that a walk may skip from now on.
   * @type {(packets: Decoded[], arrived: Arrived, event: OpenedEvent) => Promise<void>}
   */
  async #notePackets(packets, { isOwn, isFetched }, { key, rank }) {
    const { ledger } = this.#memory
    const [firstId, ...ids] = packets.map(shortenId)
    if (packets.length === 1) {
      const isTrue = isOwn || (isFetched && firstId === key)
      if (isTrue && rank !== VERIFIED) ledger.notePackets(key, [firstId])
    } else if (isOwn || (await hasTrueIds(packets, rank === VERIFIED))) {
      ledger.noteHead(key, firstId)
      ledger.notePackets(key, ids)
    }
  }

  /** @type {(packet: Decoded, arrived: Arrived) => Promise<Decoded | undefined>} */
  async #decode(packet, { from, isOwn }) {
    this.#decoded = undefined
    this.#admitted.add(packet)
    try {
      await this.#core.onPacket(packet, from.port, from.address, isOwn)
    } catch (error) {
      Promise.reject(error) // of the program's own listener of `#packet`
    }
    return this.#decoded
  }
}

/** @type {(digits: string) => string} for the hash of a sealed payload, or the ID of a packet */
function toKey(digits) {
  return digits.slice(0, SHORT_ID_DIGITS)
}

/** @type {(head: Decoded) => Trace} */
function traceHead(head) {
  return { firstId: shortenId(head), head: nameHead(head) }
}

/** @type {(packet: Decoded, from: Endpoint) => Arrived} the peer changes hops and timestamp */
function describeArrival(packet, { address, port }) {
  return { packet, from: { address, port }, ttl: packet.ttl, hops: packet.hops, atMs: steadyMs() }
}

// --- inbox/letters.js ---
// Lets a direct message wait a minute for its handler, in memory.
//
// It holds up no message with another name, and never waits beyond its ttl. A message that has gone
// out only once, past the channel, does not wait at all.

const LETTER_WAIT_MS = 60_000
const LETTERS_BYTES = 32_000_000
const LETTER_OVERHEAD_BYTES = 1000

class Letters {
  #peer
  #core
  /** @type {Set<Opened & {endMs: number, bytes: number}>} oldest first */
  #waiting = new Set()
  #bytes = 0
  #watched = new WeakSet()
  #isReleaseDue = false

  /**
   * @param {Bus} peer
   * @param {Core} core
   */
  constructor(peer, core) {
    this.#peer = peer
    this.#core = core
  }

  /** @type {(packet: Decoded, partner: Partner) => Promise<void>} the listener of `#stream` */
  take = async (packet, partner) => {
    const message = openMessage(this.#peer, this.#core, packet, partner?.peerId)
    if (!message) return
    await awaitHandlers()
    if (this.#isReleaseDue) this.#release()
    if (hasHandler(message)) callHandlers(message)
    else if (packet[TTL_END]) this.#keep(message)
  }

  /** @param {Opened} message */
  #keep(message) {
    const endMs = Math.min(message.packet[TTL_END], steadyMs() + LETTER_WAIT_MS)
    const bytes = 2 * message.value.length + LETTER_OVERHEAD_BYTES // sealed and open
    this.#waiting.add({ ...message, endMs, bytes })
    this.#bytes += bytes
    for (const oldest of this.#waiting) {
      if (this.#bytes <= LETTERS_BYTES) break
      warnOnce('too many direct messages wait for a handler, so the oldest ones are lost.')
      this.#remove(oldest)
    }
    if (!this.#watched.has(message.room)) watchHandlers(message.room, () => this.#planRelease())
    this.#watched.add(message.room)
  }

  /** The program may be about to add further handlers. */
  #planRelease() {
    if (!this.#isReleaseDue) this.#core._setTimeout(() => this.#release(), 0)
    this.#isReleaseDue = true
  }

  #release() {
    this.#isReleaseDue = false
    this.check()
    for (const each of this.#waiting) {
      if (!hasHandler(each)) continue // a handler may have removed itself
      this.#remove(each)
      callHandlers(each)
    }
  }

  /** @param {Opened & {endMs: number, bytes: number}} letter */
  #remove(letter) {
    this.#waiting.delete(letter)
    this.#bytes -= letter.bytes
  }

  /** Runs once a tick. */
  check() {
    for (const each of this.#waiting) if (steadyMs() > each.endMs) this.#remove(each)
  }
}

// --- inbox/notices.js ---
// Fires `events_missed` for a room. A notice waits until the program listens to `#error`.

class Notices {
  #peer
  #core
  /** @type {Map<Bus, string>} the text for each room */
  #untold = new Map()

  /**
   * @param {Bus} peer
   * @param {Core} core
   */
  constructor(peer, core) {
    this.#peer = peer
    this.#core = core
  }

  /** @type {(where: {subclusterId: Uint8Array}, text: string) => void} */
  report({ subclusterId }, text) {
    this.#untold.set(this.#peer.subclusters.get(Buffer.from(subclusterId).toString('base64')), text)
    warnOnce(text)
    this.check()
  }

  /** Runs once a tick. */
  check() {
    if (this.#peer.listenerCount('#error') === 0) return
    const untold = [...this.#untold]
    this.#untold.clear()
    for (const [room, text] of untold)
      reportError(this.#core, text, { code: 'events_missed', room })
  }
}

// --- inbox/queue.js ---
// Runs asynchronous tasks one after the other.

class Queue {
  length = 0
  /** @type {Promise<unknown>} */
  #last = Promise.resolve()

  /** @param {() => unknown} task */
  add(task) {
    this.length += 1
    this.#last = this.#last.then(async () => {
      try {
        await task()
      } catch (error) {
        warnOnce('an event could not be delivered.', error)
      }
      this.length -= 1
    })
  }

  /** @returns {Promise<unknown>} resolves when the tasks so far have ended */
  drain() {
    return this.#last
  }
}

// --- inbox/ttls.js ---
// Tells until when a copy of an event is valid, and whether the event is a command.
//
// A server's copy has the time that is left: of the ttl, or else of the first six hours. After
// those it has a minute. So only the sender knows, and it says so in `usr3` (sending/deadlines.js).
// Nothing signs that mark, so it decides only how an event is delivered, and never whether it is
// new. A copy without the mark may be that of an event without a ttl, which outlasts it.
//
// So a sender without this module can cause two errors. Its event without a ttl counts as a command
// if it is fetched in the last ten minutes of its six hours. And a late handler may get the notice
// for an event whose longer ttl has ended.
// If a lost packet holds up a walk, an event with a ttl of over six hours can come a minute late.

const PAGE_HOPS = 16 // of a copy from a server's page
const RETAINED_TTL_MS = 60_000
const BRIEF_TTL_MS = 1000

/** @type {(packet: Decoded) => boolean} whether a server has had it for over six hours */
function isRetained({ ttl, hops }) {
  return ttl === RETAINED_TTL_MS && hops >= PAGE_HOPS
}

/**
 * `head` is the event's first packet, and `arrived` has the one that has made it whole.
 * @type {(head: Decoded, arrived: Arrived) => Ttl | undefined}
 */
function readTtl({ usr3 }, { ttl, hops, atMs }) {
  const mark = usr3.length === 1 && usr3[0]
  const isCopy = hops >= PAGE_HOPS
  const looksDefault = ttl === 0 || (!isCopy && ttl > SHORT_TTL_MAX_MS && ttl <= Packet.ttl)
  if (mark === HAS_NO_TTL || (mark !== HAS_TTL && looksDefault)) return undefined
  const isGuessed = mark !== HAS_TTL && isCopy && ttl <= Packet.ttl
  const isOld = isRetained({ ttl, hops })
  return {
    endMs: atMs + ttl,
    isGuessed,
    isCommand: ttl <= COMMAND_TTL_MS && !isOld,
    isBrief: ttl < BRIEF_TTL_MS && !isCopy,
    mayEndSooner: isOld && !isGuessed
  }
}

// --- catchup/catchup.js ---
// Fetches the events that the program lacks.
//
// An event that a server holds reaches the program, however long that was away. Only the device
// knows what it lacks, so it reads each room's list of packets from the servers (walk.js), and
// downloads the payloads that the program wants (downloads.js). Each join of a room begins a walk.
// The peer joins at each heartbeat, and we do after a mishap.
//
// Only a listing proves that we lack nothing. So a walk also follows
//
// * an own event, after which the user often closes the program;
// * a run of live packets, which a small cache may soon evict;
// * live fragments that make no event that we can trust;
// * a loss during a download, because a full queue drops live events too.

const LIVE_PACKETS = 16 // each identity of a server sends its own copy
const LISTED_AFTER_MS = 1500 // a server counts whole seconds
const FRAGMENT_WALKS = 3 // a server lists a packet only after its next commit
const CONGESTION_WALK_MS = 2000

class CatchUp {
  heard = new HeardPackets()
  sources
  requests
  downloads
  #core
  #parts
  /** @type {Map<string, Walk>} by room */
  #walks = new Map()
  #epoch = 0 // of the memory, for which the walks were made
  /** @type {Set<Waiter>} */
  #waiters = new Set()
  /** @type {Map<Walk, number>} the packets that have come unasked since it last began */
  #livePackets = new Map()
  /** @type {Map<string, {walk: Walk, ticks: number}>} the events of live fragments, by short ID */
  #liveEvents = new Map()
  /** @type {Map<string, unknown>} the timer of the walk after an own event, by room */
  #planned = new Map()
  #isCongested = false
  #congestionWalkMs = 0

  /** @param {WalkParts} parts */
  constructor(parts) {
    const { core, inbox, intake } = parts
    this.#core = core
    this.#parts = parts
    this.sources = new Sources(core)
    this.requests = new Requests(core)
    this.downloads = new Downloads(parts, this)
    inbox.onDue = room => this.walk(room)
    intake.offerToWalk = (arrived, data) => this.#offer(arrived, data)
    intake.onOwnEvent = packet => this.#followOwnEvent(packet)
  }

  // --- walks ---

  /** @type {(room: {subclusterId: Uint8Array}) => Walk | undefined} */
  #findWalk(room) {
    return this.#walks.get(shortenRoom(room))
  }

  /** @param {RoomIds} join our own; a room's events carry the peer's cluster, whichever it names */
  begin({ clusterId, subclusterId }) {
    const room = { clusterId, subclusterId }
    this.#followMemory()
    if (!this.#parts.intake.isOpen(room)) return
    if (!this.#findWalk(room)) this.#walks.set(shortenRoom(room), new Walk(this.#parts, this, room))
    this.requests.hurry()
    this.walk(room)
  }

  /** @param {{subclusterId: Uint8Array}} room one that has been joined */
  walk(room) {
    const walk = this.#findWalk(room)
    this.#livePackets.delete(walk)
    walk?.begin()
  }

  /** @type {(room: RoomIds, keys: string[]) => void} its next walk brings these owed events */
  refetch(room, keys) {
    this.#findWalk(room)?.refetch(keys)
  }

  /** @type {(room: RoomIds, text: string) => void} that an owed event has failed to come */
  tell(room, text) {
    const walk = this.#findWalk(room)
    if (walk) walk.tellOfOwed(text)
    else this.#parts.notices.report(room, text)
  }

  get isReading() {
    return [...this.#walks.values()].some(each => each.isReading)
  }

  /** Each user has times of their own, so a new one begins all walks anew. */
  #followMemory() {
    const { memory } = this.#parts
    memory.followUser()
    if (memory.epoch === this.#epoch) return
    this.#epoch = memory.epoch
    const walks = [...this.#walks.values()]
    this.#walks.clear()
    this.#livePackets.clear()
    for (const walk of walks) walk.end()
    for (const walk of walks) this.begin(walk.room)
  }

  // --- what arrives ---

  /** @type {(arrived: Arrived, data: Uint8Array) => boolean} whether we have requested it */
  #offer(arrived, data) {
    const { packet, from, hops, ttl } = arrived
    const walk = this.#findWalk(packet)
    /** @type {Partner} */
    const sender = findAt(this.#core.peers, from)
    const isOfPage = hops >= PAGE_HOPS && sender?.indexed
    const isTaken = isOfPage && (walk?.take(arrived, data) || this.downloads.take(arrived, data))
    if (isTaken) this.requests.notePacket(data)
    if (walk && !isOfPage) this.heard.add(packet)
    if (isOfPage || !walk || ttl < TICK_MS) return Boolean(isTaken)
    this.#livePackets.set(walk, (this.#livePackets.get(walk) ?? 0) + 1)
    if (packet.index >= 0) this.#liveEvents.set(findEventId(packet), { walk, ticks: 0 })
    return false
  }

  /** @type {Wrapper} for the program's `firewall`; a packet that it refuses is no loss */
  noteRefusals = (admit, packet, port, address, data) => {
    const isAdmitted = admit(packet, port, address, data)
    if (isAdmitted || packet.type !== PUBLISH) return isAdmitted
    this.#offer({ ...describeArrival(packet, { address, port }), isRefused: true }, data)
    return isAdmitted
  }

  /** @type {Wrapper} for `_onSync` */
  takeListings = async (onSync, packet, port, address) => {
    if (!isListing(packet)) return onSync(packet, port, address)
    const listing = decodeListing(packet)
    this.#followMemory()
    if (listing) this.requests.readListing(listing, { address, port })
  }

  // --- further reasons for a walk ---

  /** @param {Decoded} packet the first one of the event */
  async #followOwnEvent(packet) {
    const event = this.#parts.outbox.find(shortenId(packet))?.event
    if (event?.ttlMs < TICK_MS || (await event?.outcome) !== 'confirmed') return
    const id = shortenRoom(packet)
    const waitMs = event.ageMs < LISTED_AFTER_MS ? LISTED_AFTER_MS - event.ageMs : LISTED_AFTER_MS
    if (this.#planned.has(id)) this.#core._clearTimeout(this.#planned.get(id))
    const walkNow = () => {
      this.#planned.delete(id)
      this.walk(packet)
    }
    this.#planned.set(id, this.#core._setTimeout(walkNow, waitMs))
  }

  noteCongestion() {
    this.#isCongested = true
  }

  /** Runs once a tick. */
  check() {
    this.#followMemory()
    this.#checkLiveEvents()
    const areAllDue = this.#isCongested && steadyMs() >= this.#congestionWalkMs + CONGESTION_WALK_MS
    if (areAllDue) this.#congestionWalkMs = steadyMs()
    this.#isCongested &&= !areAllDue
    for (const walk of this.#walks.values()) {
      const isAwaited = this.#listWaiters(walk.room).length > 0
      const hasNews = this.#livePackets.get(walk) >= LIVE_PACKETS
      if (areAllDue || walk.isDue || isAwaited || hasNews) this.walk(walk.room)
    }
    this.downloads.check()
    if (!this.sources.arePageless) return
    this.#release([...this.#waiters], 'unsupported')
    this.downloads.rejectAll('unsupported')
  }

  /** Anybody can send a head, so an unannounced event is owed only once it is listed. */
  #checkLiveEvents() {
    for (const [id, event] of this.#liveEvents) {
      event.ticks += 1
      const isOver = event.ticks > FRAGMENT_WALKS || this.#parts.memory.ledger.knows(id)
      if (isOver) this.#liveEvents.delete(id)
      else event.walk.isDue = true
    }
  }

  // --- for the outbox ---

  /**
   * Returns whether each archive lacks the head of an event, or nothing if a silent one decides.
   * @type {(packet: Decoded) => Promise<boolean | undefined>}
   */
  askIsGone = async packet => {
    const room = { clusterId: packet.clusterId, subclusterId: packet.subclusterId }
    const ask = source => this.requests.list(source, { room, head: nameHead(packet) })
    const listings = await Promise.all(this.sources.listArchives().map(ask))
    const mayHaveHead = listing => listing && listing.state !== LACKS_HEAD
    if (listings.length === 0 || listings.some(mayHaveHead)) return false
    return listings.includes(undefined) ? undefined : true
  }

  // --- caughtUp() ---

  /**
   * Waits for the end of a walk whose last page we request from now on, and for its downloads.
   * @type {(subclusterId: Uint8Array) => Promise<CatchUpOutcome>}
   */
  async awaitEnd(subclusterId) {
    if (this.#core.closing) return 'closed'
    const outcome = await new Promise(settle => {
      this.#waiters.add({ subclusterId, calledMs: steadyMs(), settle })
      this.walk({ subclusterId })
    })
    if (outcome === 'complete') await this.#parts.inbox.drain({ subclusterId })
    return outcome
  }

  /** @type {(room: RoomIds) => Waiter[]} those that still need a walk */
  #listWaiters({ subclusterId }) {
    const unlisted = [...this.#waiters].filter(each => !each.isListed)
    return unlisted.filter(each => !Buffer.compare(each.subclusterId, subclusterId))
  }

  /** @type {(room: RoomIds, askedMs: number) => void} a walk has requested its last page then */
  noteEnd(room, askedMs) {
    for (const each of this.#listWaiters(room)) each.isListed = each.calledMs <= askedMs
  }

  /** The downloads call this, because they follow each walk. */
  releaseWaiters() {
    const served = [...this.#waiters].filter(each => each.isListed && !this.downloads.isBusy(each))
    this.#release(served, 'complete')
  }

  /** @type {(waiters: Waiter[], outcome: CatchUpOutcome) => void} */
  #release(waiters, outcome) {
    for (const waiter of waiters) {
      this.#waiters.delete(waiter)
      waiter.settle(outcome)
    }
  }

  /** @type {Wrapper} */
  endWaits = close => {
    this.#release([...this.#waiters], 'closed')
    this.downloads.close()
    const result = close()
    this.requests.endAll()
    return result
  }
}

// --- catchup/comparisons.js ---
// Compares caches with a member only in an outage, or if the program asks for it.
//
// rc.8 compares its whole cache with each new partner. That spreads the events of all rooms, and
// brings them in the order of their IDs, while a server's pages have the order of their arrival.

/**
 * The peer offers a packet for six hours after it has got it, also one that is a week old, and a
 * command whose ttl has passed.
 * @type {(core: Core) => Wrapper}
 */
function withholdRetained(core) {
  const isOffered = packet => !isRetained(packet) && Date.now() < packet.timestamp + packet.ttl
  const restrict = isCurrent => packet => isCurrent(packet) && isOffered(packet)
  if (core.dgram) return (makePredicate, ms) => restrict(makePredicate(ms))
  return (isCurrent, packet) => restrict(isCurrent)(packet)
}

/** @type {(core: Core, gossip: Gossip) => Wrapper} for `sync` */
function offerInOutage(core, gossip) {
  return async (sync, to, sinceMs) => {
    const other = typeof to === 'string' ? core.getPeer(to) : to
    const isRequested = sinceMs === undefined // by the program, or by us
    if (!isRequested && isLimitedFor(other, gossip)) return undefined
    gossip.noteComparison(other)
    return sync(to, sinceMs)
  }
}

/** @type {(core: Core, gossip: Gossip) => Wrapper} for `_onSync` */
function compareInOutage(core, gossip) {
  return async (onSync, packet, port, address) => {
    gossip.noteComparison({ address, port })
    const other = findAt(core.peers, { address, port })
    if (!isLimitedFor(other, gossip)) await onSync(packet, port, address)
  }
}

/** @type {(other: Partner | undefined, gossip: Gossip) => boolean} */
function isLimitedFor(other, gossip) {
  return Boolean(other) && !other.indexed && gossip.isLimited
}

// --- catchup/downloads.js ---
// Fetches the payloads of bulky events, which no page lists, and the rest of unfinished events.
//
// An event is due while a call of download() waits for it, or while it is owed to a handler that
// wants its bytes. So only its mark and its fragments (partials.js) must outlast a start.
// One event has the line at a time: that of the newest call, or else the oldest owed one, once no
// walk is reading. Each step pulls the fragments that it lacks, and has one of these results:
//
//   progress    The next step follows at once.
//   a miss      The event rests, for longer each time, and asks the next archive. If no archive
//               has its next fragment, or nothing gets through, it is stuck: other events and
//               caughtUp() then pass it. An unfinished upload is tried again when a member
//               arrives, who may be its sender.
//   whole       The intake hands it to the calls and the handlers. One that does not serve them is
//               fetched once more, and then counts as damaged.
//   gone        Each archive lacks its head. An archive evicts only whole events, so a head without
//               its fragments means an unfinished upload, and the end of that is no loss.
//               While a server is silent, the calls learn only that the event is unavailable.
//
// A server of 0.21.0, or one whose disk fails, lists all fragments in its pages. A walk gets them.

const MISS_PAUSES_MS = [0, 100, 200, 400, 800, 1600, 3000, 6000, 12_000, 30_000]
const PATIENT_MISSES = 4 // the next commit normally comes within these
const SILENT_SERVER_MISSES = 7 // after a start, one server responds before the other
const HOPELESS_MISSES = 8
const TRIAL_FRAGMENTS = 2 // after a miss
const FUTILE_FRAGMENTS = 16 // a step ends if none of so many arrives
const WHOLE_TRIES = 2
const DOWNLOAD_ERRORS = {
  gone: 'No server has this event any more. Ask its sender to send it again.',
  unavailable: 'A server does not respond, and the others lack this event. Try again later.',
  damaged: 'A large event is damaged or forged, so it is lost.',
  unsupported: 'No server sends large events on demand. Update srpnode on your servers.',
  closed: 'The peer has closed before the download has ended.'
}

class Downloads {
  #parts
  #catchUp
  #partials
  /** @type {Map<string, Download>} by the name of the event, the newest call last */
  #jobs = new Map()
  /** @type {Download[]} those that handlers wait for, oldest first */
  #owed = []
  /** @type {Download | undefined} */
  #running
  /** @type {Download | undefined} the one that should run */
  #chosen
  /** @type {Source | undefined} the last one that has brought something */
  #source

  /**
   * @param {WalkParts} parts
   * @param {CatchUp} catchUp
   */
  constructor(parts, catchUp) {
    this.#parts = parts
    this.#catchUp = catchUp
    this.#partials = new Partials(parts.core)
    parts.inbox.onDownloadDue = () => catchUp.isReading || this.wake()
    parts.intake.onWhole = (first, message) => this.#noteWhole(first, message)
  }

  // --- the calls of download() ---

  /** @type {(room: Bus, id: string, options: DownloadOptions) => Promise<Uint8Array>} */
  async download(room, id, { signal, onProgress }) {
    signal?.throwIfAborted()
    if (this.#parts.core.closing) throw makeDownloadError('closed')
    const job = this.#findJob(room, readHeadId(id))
    const call = /** @type {DownloadCall} */ ({ id, onProgress })
    const result = new Promise((resolve, reject) => Object.assign(call, { resolve, reject }))
    const abort = () => {
      job.calls.delete(call)
      call.reject(signal.reason)
      this.wake()
    }
    signal?.addEventListener('abort', abort)
    job.calls.add(call)
    Object.assign(job, { dueMs: 0, wholes: 0 })
    this.#jobs.delete(job.name)
    this.#jobs.set(job.name, job)
    this.wake()
    return result.finally(() => signal?.removeEventListener('abort', abort))
  }

  /** @type {(first: Decoded, message?: Opened) => void} without a message, it has not opened */
  #noteWhole(first, message) {
    const job = this.#jobs.get(nameMessage(first))
    if (!job) return
    job.wholes += 1
    job.lacking = undefined
    for (const call of job.calls) {
      if (call.id !== message?.packet.id) continue
      job.calls.delete(call)
      reportProgress(call, 1)
      call.resolve(message.value)
    }
  }

  /** @type {(job: Download, code: keyof typeof DOWNLOAD_ERRORS) => void} */
  #rejectCalls(job, code) {
    for (const call of job.calls) call.reject(makeDownloadError(code))
    job.calls.clear()
  }

  /** @param {'closed' | 'unsupported'} code */
  rejectAll(code) {
    for (const job of this.#jobs.values()) this.#rejectCalls(job, code)
  }

  // --- whose turn it is ---

  /** @type {(room: Bus, head: string) => Download} */
  #findJob({ subclusterId }, head) {
    const name = nameEvent({ subclusterId }, head)
    if (!this.#jobs.has(name)) {
      const room = { clusterId: Buffer.from(this.#parts.core.clusterId), subclusterId }
      const empty = { calls: new Set(), requested: new Set(), verdicts: new Map() }
      this.#jobs.set(name, { name, room, head, ...empty, wholes: 0, misses: 0, dueMs: 0 })
    }
    return this.#jobs.get(name)
  }

  /** Brings the jobs up to date with the marks, the handlers and the calls. */
  #review() {
    const toJob = ({ room, key, head }) => Object.assign(this.#findJob(room, head), { key })
    this.#owed = this.#parts.inbox.listDownloads().map(toJob)
    const owed = new Set(this.#owed)
    for (const job of this.#jobs.values()) {
      if (owed.has(job) || job.calls.size > 0 || job === this.#running) continue
      this.#jobs.delete(job.name)
      this.#partials.remove(job.name)
    }
  }

  /** @returns {Download | undefined} */
  #choose() {
    const mayAsk = isOnline() && this.#parts.core.natType && this.#catchUp.sources.list().length > 0
    const isDue = job => job?.dueMs <= steadyMs() && (mayAsk || !job.hasLookedLocally)
    const called = [...this.#jobs.values()].findLast(job => job.calls.size > 0 && isDue(job))
    if (called || this.#owed.includes(this.#running)) return called ?? this.#running
    const oldest = this.#owed.find(job => !job.isStuck || isDue(job))
    return isDue(oldest) && !this.#catchUp.isReading ? oldest : undefined
  }

  /** Something may have become due, or may no longer be. */
  wake() {
    if (this.#parts.core.closing) return
    this.#review()
    this.#chosen = this.#choose()
    this.#catchUp.releaseWaiters()
    if (this.#chosen && !this.#running) this.#run(this.#chosen)
  }

  /** @param {Download} job */
  async #run(job) {
    this.#running = job
    try {
      await (job.hasLookedLocally ? this.#step(job) : this.#takeLocalFragments(job))
    } finally {
      this.#running = undefined
    }
    this.wake()
  }

  /** @param {{subclusterId: Uint8Array}} room a member has arrived there */
  noteArrival(room) {
    const id = shortenRoom(room)
    for (const job of this.#jobs.values()) {
      const isPaused = job.name.startsWith(id) && [...job.verdicts.values()].includes('unfinished')
      if (isPaused && job.misses > PATIENT_MISSES)
        Object.assign(job, { misses: PATIENT_MISSES, dueMs: 0 })
    }
  }

  /** Runs once a tick. */
  check() {
    this.wake()
    this.#partials.save()
  }

  close() {
    this.rejectAll('closed')
    this.#partials.save()
  }

  /** @type {(room: {subclusterId: Uint8Array}) => Download[]} */
  #listOwed(room) {
    const id = shortenRoom(room)
    return this.#owed.filter(job => job.name.startsWith(id))
  }

  /** @param {{subclusterId: Uint8Array}} room whether its handlers await bytes that can come now */
  isBusy(room) {
    return this.#listOwed(room).some(job => !job.isStuck)
  }

  /** @param {RoomIds} room whether its handlers await bytes whose loss would cause a notice */
  mayMiss(room) {
    const { ledger } = this.#parts.memory
    this.#review()
    return this.#listOwed(room).some(job => !ledger.findOwed(job.key).isUnfinished)
  }

  // --- one step ---

  /** @param {Download} job */
  async #step(job) {
    const { inbox, largeEvents } = this.#parts
    const { sources } = this.#catchUp
    const lacking = job.wholes < WHOLE_TRIES && largeEvents.listLacking(job.name)
    if (!lacking) return this.#giveUp(job, 'damaged')
    const source = [job.source, this.#source].find(each => sources.list().includes(each))
    job.source = source ?? sources.findNext()
    job.lacking ??= lacking

    const responses = await this.#pull(
      job,
      job.misses ? lacking.slice(0, TRIAL_FRAGMENTS) : lacking
    )
    await inbox.drain(job.room)
    const [before, after] = [job.lacking, largeEvents.listLacking(job.name)]
    const listing = responses.find(each => each.listing)?.listing
    job.lacking = after
    if (!before || after?.join() !== before.join()) this.#noteProgress(job)
    else if (listing) this.#noteMiss(job, listing)
    if (job.source?.timeouts > 0) job.source = sources.findNext(job.source)
  }

  /** @param {Download} job */
  async #takeLocalFragments(job) {
    const { core, inbox, intake } = this.#parts
    job.hasLookedLocally = true
    intake.addFromOutbox(job.head)
    await this.#partials.load(job.name, (data, ageMs) => {
      const packet = Packet.decode(data)
      if (!packet || nameMessage(packet) !== job.name) return
      const arrived = describeArrival(packet, core)
      intake.add({ ...arrived, atMs: arrived.atMs - ageMs, isPulled: true })
    })
    await inbox.drain(job.room)
  }

  /** @type {(job: Download, indexes: number[]) => Promise<BurstResponse[]>} */
  #pull(job, indexes) {
    const { room, head, requested } = job
    let futile = 0
    requested.clear()
    const order = {
      indexes,
      isWanted: () => job === this.#chosen && futile < FUTILE_FRAGMENTS,
      hasCome: index => !requested.has(index),
      onRequest: burst => burst.forEach(index => requested.add(index)),
      onResponse: ({ arrived, lost }) => {
        futile = arrived > 0 ? 0 : futile + lost
        if (lost > 0) this.#catchUp.noteCongestion()
        const share = arrived > 0 && this.#parts.largeEvents.measureShare(job.name)
        for (const call of share ? job.calls : []) reportProgress(call, share)
      }
    }
    return this.#catchUp.requests.pull(job.source, { room, head }, order)
  }

  /** @type {(arrived: Arrived, data: Uint8Array) => boolean} whether we have requested it */
  take(arrived, data) {
    const { packet, isRefused } = arrived
    const job = this.#jobs.get(nameMessage(packet))
    if (!job?.requested.delete(Math.max(packet.index, 0))) return false
    job.isRefused = isRefused
    if (isRefused) return true
    if (packet.index > 1) this.#partials.add(job.name, data)
    this.#parts.intake.add({ ...arrived, isFetched: true, isPulled: true })
    return true
  }

  /** @param {Download} job */
  #noteProgress(job) {
    Object.assign(job, { misses: 0, isStuck: false })
    job.verdicts.clear()
    this.#source = job.source
    this.#markUnfinished(job, undefined)
  }

  /** @type {(job: Download, listing: Listing) => void} */
  #noteMiss(job, listing) {
    const { sources } = this.#catchUp
    const verdict = this.#judge(job, listing)
    job.verdicts.set(job.source.address, verdict)
    job.source = sources.findNext(job.source)
    job.misses += 1
    const verdicts = sources.listArchives().map(each => job.verdicts.get(each.address))
    const areAll = (...kinds) => verdicts.length > 0 && verdicts.every(it => kinds.includes(it))
    if (areAll('gone')) return this.#noteAbsence(job)
    if (areAll('gone', 'old')) this.#rejectCalls(job, 'unsupported')

    const isMissing = job.misses > 1 && areAll('gone', 'old', 'unknown', 'unfinished')
    job.isStuck = isMissing || job.misses >= HOPELESS_MISSES
    const isUnfinished = isMissing && verdicts.includes('unfinished')
    if (isUnfinished) this.#markUnfinished(job, true)
    const neverArrives = job.misses === HOPELESS_MISSES && verdicts.includes('sent')
    if (neverArrives && this.#owed.includes(job)) this.#catchUp.tell(job.room, NEVER_ARRIVES)
    if (verdict === 'old') this.#refetchStarts(job.room)
    const isInPages = verdict === 'old' || (verdict === 'unknown' && job.misses > PATIENT_MISSES)
    if (isInPages) this.#catchUp.walk(job.room)
    this.#rest(job)
  }

  /** @type {(job: Download, listing: Listing) => DownloadVerdict} of a step without progress */
  #judge(job, { state, hasFirst, sent, completeS }) {
    if (state === LACKS_HEAD) return this.#parts.largeEvents.isFresh(job.name) ? 'unknown' : 'gone'
    if (state !== HAS_HEAD) return completeS > 0 ? 'old' : 'unknown'
    if (!hasFirst || job.isRefused) return 'unfinished'
    return sent > 0 ? 'sent' : 'withheld'
  }

  /** @type {(job: Download, isUnfinished?: true) => void} */
  #markUnfinished({ key }, isUnfinished) {
    const { memory } = this.#parts
    const mark = memory.ledger.findOwed(key)
    if (!mark || mark.isUnfinished === isUnfinished) return
    memory.ledger.mark(key, { ...mark, isUnfinished })
    memory.planCommit()
  }

  /** @param {RoomIds} room its walk has passed the events of which we have no packet any more */
  #refetchStarts(room) {
    const isPassed = job => this.#parts.largeEvents.listLacking(job.name)?.[0] === 0
    const passed = this.#listOwed(room).filter(isPassed)
    const keys = passed.map(job => job.key).filter(key => this.#parts.inbox.lacks(key))
    this.#catchUp.refetch(room, keys)
  }

  /** @param {Download} job however many events are stuck, they cost about one request a tick */
  #rest(job) {
    const ownMs = MISS_PAUSES_MS[Math.min(job.misses, MISS_PAUSES_MS.length) - 1]
    const stuck = job.misses > PATIENT_MISSES ? this.#owed.filter(each => each.isStuck).length : 0
    const pauseMs = job.calls.size > 0 ? ownMs : Math.max(ownMs, (stuck - 1) * TICK_MS)
    job.dueMs = steadyMs() + pauseMs
    if (pauseMs < TICK_MS) this.#parts.core._setTimeout(() => this.wake(), pauseMs + 1)
  }

  /** @param {Download} job no archive that responds has it */
  #noteAbsence(job) {
    if (!this.#catchUp.sources.isAnySilent) return this.#giveUp(job, 'gone')
    const awaitsServer = job.calls.size > 0 && job.misses < SILENT_SERVER_MISSES
    if (awaitsServer) this.#rest(job)
    else this.#giveUp(job, 'unavailable')
  }

  /** @type {(job: Download, code: 'gone' | 'unavailable' | 'damaged') => void} */
  #giveUp(job, code) {
    const text = code === 'damaged' ? DOWNLOAD_ERRORS.damaged : OUT_OF_REACH
    this.#rejectCalls(job, code)
    const isLoss = this.#owed.includes(job) && this.#parts.inbox.giveUp(job.key)
    if (isLoss) this.#catchUp.tell(job.room, text)
  }
}

/** @type {(code: keyof typeof DOWNLOAD_ERRORS) => Error} */
function makeDownloadError(code) {
  return Object.assign(new Error(DOWNLOAD_ERRORS[code]), { code })
}

/** @type {(call: DownloadCall, share: number) => Promise<void>} its error must not disturb us */
async function reportProgress({ onProgress }, share) {
  onProgress?.(share)
}

// --- catchup/errands.js ---
// The passes over a room's past, which a walk makes before it reads on. They move no bookmark.
//
// A refetch brings owed events that have got a handler. It names them by their IDs, so its pages
// have nothing else. A replay fetches nothing: it makes the listed events unknown, so that the walk
// then brings them in their order among the missed ones.

class Errand {
  /** Whether a server could not tell that it has listed everything. */
  isInDoubt = false
  /** @type {Map<string, {cursor: string, hasMore: boolean}>} by the address of the archive */
  positions = new Map()

  /** @param {Source} source */
  hasRead({ address }) {
    return this.positions.get(address)?.hasMore === false
  }

  /** @type {(source: Source, listing: Listing) => void} */
  finishPage({ address }, { cursor, hasMore, completeS }) {
    this.positions.set(address, { cursor, hasMore })
    this.isInDoubt ||= completeS === 0
  }

  beginAgain() {
    this.positions.clear()
    this.isInDoubt = false
  }
}

/**
 * For more events than a request can name, the server lists all packets from the time of the oldest
 * mark, and we choose ours. A server of 0.21.0 always does so.
 */
class Refetch extends Errand {
  #parts
  #progress
  /** @type {Map<string, string>} by key, the short ID of a packet of each event */
  #ids = new Map()
  /** @type {Set<string>} those that no server has listed */
  #unlisted
  #sinceS = Infinity

  /**
   * @param {string[]} keys of owed events
   * @param {WalkParts} parts
   * @param {Progress} progress
   */
  constructor(keys, parts, progress) {
    super()
    this.#parts = parts
    this.#progress = progress
    for (const key of keys) {
      const { firstId = key, sinceS } = parts.memory.ledger.findOwed(key)
      this.#ids.set(key, firstId)
      this.#sinceS = Math.min(this.#sinceS, sinceS)
    }
    this.#unlisted = new Set(this.#ids.values())
  }

  get isDone() {
    return this.#listLacking().length === 0
  }

  #listLacking() {
    return [...this.#ids.keys()].filter(key => this.#parts.inbox.lacks(key))
  }

  /** @type {(source: Source) => Omit<PageRequest, 'room'>} */
  resumeAt(source) {
    const ids = [...this.#ids.values()].filter(id => id.length === SHORT_ID_DIGITS) // or a topic
    return {
      cursor: this.positions.get(source.address)?.cursor,
      sinceS: Math.max(this.#sinceS, this.#progress.findFloorS(source)),
      ids: ids.length <= CHOSEN_IDS ? ids : undefined
    }
  }

  /** @type {(id: string, isNew: boolean) => boolean} the ledger may have forgotten a fragment */
  wants(id, isNew) {
    const { memory, inbox, largeEvents } = this.#parts
    const key = memory.ledger.findKey(id) ?? id
    return isNew || (this.#ids.has(key) && inbox.lacks(key) && !largeEvents.has(id))
  }

  /** @type {(source: Source, listing: Listing) => void} */
  finishPage(source, listing) {
    for (const id of listing.ids) this.#unlisted.delete(id)
    super.finishPage(source, listing)
  }

  /** @returns {boolean} whether the program misses an event that no server has any more */
  end() {
    const gone = this.#listLacking().filter(key => this.#unlisted.has(this.#ids.get(key)))
    return gone.map(key => this.#parts.inbox.giveUp(key)).includes(true)
  }
}

/**
 * A server that reaches back less far than the replay may simply be new. So we then ask it as for
 * a first visit, whether the room has lost any event.
 */
class Replay extends Errand {
  isDone = false
  #fromMs
  #ledger
  #progress
  #mayHaveLoss = false
  #hasLoss = false

  /**
   * @param {Memory} memory
   * @param {Progress} progress
   */
  constructor({ ledger, replayMs }, progress) {
    super()
    this.#fromMs = Date.now() - replayMs
    this.#ledger = ledger
    this.#progress = progress
  }

  /** @type {(source: Source) => Omit<PageRequest, 'room'>} */
  resumeAt({ address, skewS }) {
    const sinceS = Math.max(Math.floor(this.#fromMs / 1000) + skewS, 0)
    return { cursor: this.positions.get(address)?.cursor, sinceS, isFirstVisit: this.#mayHaveLoss }
  }

  wants() {
    return false
  }

  /** @type {(source: Source, listing: Listing) => void} */
  finishPage(source, listing) {
    const { sinceS } = this.resumeAt(source)
    this.#progress.rewind(sinceS)
    for (const id of listing.ids) this.#ledger.reopen(id)
    const mustAsk = !this.#mayHaveLoss && listing.reachS > sinceS
    this.#mayHaveLoss ||= mustAsk
    this.#hasLoss ||= listing.reachS === INCOMPLETE_S
    super.finishPage(source, { ...listing, hasMore: listing.hasMore || mustAsk })
  }

  /** @returns {boolean} whether the replay lacks an event */
  end() {
    return this.#hasLoss
  }
}

// --- catchup/eviction.js ---
// Keeps a full cache quiet.
//
// A full peer evicts its newest packet and sends it to the members, who take it for new and do the
// same, for ever. We drop the oldest packets instead, and send nothing.
//
// A server or a member may send a dropped packet again, so we remember its ID, and do not pass it
// on a second time. The cache serves only gossip: the inbox decides what the handlers get.

const EVICTED_SHARE = 1 / 8
const REMEMBERED_IDS = 32_768

class Eviction {
  #cache
  /** @type {Set<string>} short ones, oldest first */
  #ids = new Set()

  /** @param {Core} core */
  constructor(core) {
    this.#cache = core.cache
  }

  /** @param {Decoded} packet */
  hasDropped(packet) {
    return this.#ids.has(shortenId(packet))
  }

  /** @type {(packet: Decoded) => boolean} whether the cache has it, or has had it */
  has(packet) {
    return this.#cache.data.has(packet.packetId.toString('hex')) || this.hasDropped(packet)
  }

  /** Leaves room for one more packet. */
  makeRoom() {
    const { data, maxSize } = this.#cache
    const excess = data.size - maxSize
    if (excess < 0) return
    for (const [id, packet] of [...data].slice(0, excess + Math.ceil(EVICTED_SHARE * maxSize))) {
      data.delete(id)
      this.remember(packet)
    }
  }

  /** @param {Decoded} packet one that keeps the time of its arrival, unlike with `insert()` */
  keep(packet) {
    this.makeRoom()
    this.#cache.data.set(packet.packetId.toString('hex'), packet)
    startAge(packet)
  }

  /** @param {Decoded} packet one that leaves the cache, or never enters it */
  remember(packet) {
    this.#ids.add(shortenId(packet))
    if (this.#ids.size <= REMEMBERED_IDS) return
    this.#ids = new Set([...this.#ids].slice(EVICTED_SHARE * REMEMBERED_IDS))
  }
}

/** @type {(eviction: Eviction) => Wrapper} */
function evictFirst(eviction) {
  return (insert, id, packet) => {
    eviction.makeRoom()
    const isNew = insert(id, packet)
    if (isNew) startAge(packet)
    return isNew
  }
}

/** @type {(eviction: Eviction) => Wrapper} */
function skipEvicted(eviction) {
  return async (onPublish, packet, ...rest) => {
    if (!eviction.hasDropped(packet)) await onPublish(packet, ...rest)
  }
}

/**
 * After a NAT discovery, rc.8 deletes the packets whose ttl has passed, or that it has had for six
 * to twelve hours. It sends each one a last time, with the whole ttl.
 * @type {Wrapper}
 */
async function skipExpired(mcast, packet, ...rest) {
  const endMs = packet.timestamp + Math.min(packet.ttl, Packet.ttl)
  const hasExpired = packet.type === PUBLISH && endMs <= Date.now()
  return hasExpired ? undefined : mcast(packet, ...rest)
}

/** @type {(eviction: Eviction) => Wrapper} */
function rememberExpired(eviction) {
  return (onDelete, packet) => {
    eviction.remember(packet)
    onDelete?.(packet) // from the program's options
  }
}

// --- catchup/heard.js ---
// Tells whether the packets that have come unasked explain the change of a room's digest.
//
// A server's digest grows by a value of each packet that reaches it (core/cache/changes.pxd). We
// add up the same values. While the difference stays the same, a walk would find nothing new.

const RECENT_IDS = 1024 // a copy that comes later only causes a walk
const SUMMED_DIGITS = 6

class HeardPackets {
  /** @type {Map<string, true>} */
  #ids = new Map()
  /** @type {Map<string, number>} by room */
  #sums = new Map()

  /** @param {Decoded} packet of an open room */
  add(packet) {
    const [id, room] = [shortenId(packet), shortenRoom(packet)]
    if (this.#ids.has(id)) return
    setNewest(this.#ids, id, true, RECENT_IDS)
    const value = 256 * parseInt(id.slice(0, SUMMED_DIGITS), 16) + 1
    this.#sums.set(room, ((this.#sums.get(room) ?? 0) + value) >>> 0)
  }

  /** @type {(room: RoomIds, digest: string) => number} the part of it that we have not heard */
  subtractFrom(room, digest) {
    return (parseInt(digest, 16) - (this.#sums.get(shortenRoom(room)) ?? 0)) >>> 0
  }
}

// --- catchup/page.js ---
// The packets of the page that a walk is reading. They reach the inbox in the order of the page.
//
// A packet behind a gap is held until the gap is filled or given up. If the page changes meanwhile,
// the packet is dropped, and a later page brings it again. After COPIES_MAX requests we give a gap
// up: the program gets the notice, and the next start tries again.
//
// A server takes two packets with one ID for different if their content differs. So if a page lists
// an ID twice, we need both, until one has proved to be the true one.
//
// A stranger's packet that a server relays can look like one of a page. So we take only an ID that
// we have requested, and leave a further packet with that ID to the inbox, like a live one.

const COPIES_MAX = 8 // of a packet that never arrives, because of a firewall or its size
const FIELDS_AT = 23 // in a datagram, after the hops and the ttl

class Page {
  /** @type {any} the errand whose page it is, if any */
  errand
  /** @type {Map<string, PageSlot>} by short ID */
  #lacked = new Map()
  /** @type {string[]} */
  #ids = []
  /** @type {Map<string, number>} how often the page lists each ID */
  #counts = new Map()
  /** @type {Set<string>} the IDs that we still request */
  #gaps = new Set()
  #release

  /** @param {(arrived: Arrived) => void} release */
  constructor(release) {
    this.#release = release
  }

  get isUntouched() {
    return this.#lacked.size === 0
  }

  /** @returns {string[]} the IDs of the packets that have come */
  listFetched() {
    return [...this.#lacked].filter(([, each]) => each.contents.length > 0).map(([id]) => id)
  }

  /** @param {string} id of a packet that we have lacked */
  hasCome(id) {
    return this.#lacked.get(id).contents.length > 0
  }

  /** @param {string[]} ids of packets that we lack */
  noteRequested(ids) {
    for (const id of ids) this.#lacked.get(id).isRequested = true
  }

  /** @param {string[]} ids of the packets that the server says it has sent */
  noteSent(ids) {
    for (const id of new Set(ids)) this.#lacked.get(id).copies += 1
  }

  /**
   * Returns the packets that we lack, apart by whether they are worth another request.
   * @param {string[]} ids
   * @param {(id: string, isDoubled: boolean) => boolean} isWanted
   * @returns {{lacking: Listed[], hopeless: Listed[]}}
   */
  read(ids, isWanted) {
    const counts = new Map()
    for (const id of ids) counts.set(id, (counts.get(id) ?? 0) + 1)
    for (const id of this.#lacked.keys()) if (!counts.has(id)) this.#lacked.delete(id)
    this.#ids = ids
    this.#counts = counts
    const isComplete = id => this.#lacked.get(id)?.contents.length >= counts.get(id)
    const isMissing = ({ id }) => !isComplete(id) && isWanted(id, counts.get(id) > 1)
    const missing = ids.map((id, index) => ({ id, index })).filter(isMissing)
    for (const { id } of missing) {
      if (!this.#lacked.has(id)) this.#lacked.set(id, { copies: 0, contents: [], held: [] })
    }
    const lacking = missing.filter(({ id }) => this.#lacked.get(id).copies < COPIES_MAX)
    this.#gaps = new Set(lacking.map(each => each.id))
    this.#releaseInOrder()
    return { lacking, hopeless: missing.filter(({ id }) => !this.#gaps.has(id)) }
  }

  /** @type {(arrived: Arrived, data: Uint8Array) => boolean} whether the page has lacked it */
  take(arrived, data) {
    const id = shortenId(arrived.packet)
    const slot = this.#lacked.get(id)
    if (!slot?.isRequested) return false
    const content = { index: arrived.packet.index, fields: data.subarray(FIELDS_AT) }
    if (slot.contents.some(each => isSameContent(each, content))) return true
    if (slot.contents.length >= this.#counts.get(id)) return false
    slot.contents.push(content)
    slot.held.push({ ...arrived, isFetched: true })
    if (this.#counts.get(id) === 1) this.#gaps.delete(id)
    this.#releaseInOrder()
    return true
  }

  #releaseInOrder() {
    for (const id of this.#ids) {
      for (const arrived of this.#lacked.get(id)?.held.splice(0) ?? []) this.#release(arrived)
      if (this.#gaps.has(id)) return
    }
  }
}

/** @type {(one: PacketContent, other: PacketContent) => boolean} */
function isSameContent(one, other) {
  return one.index === other.index && Buffer.compare(one.fields, other.fields) === 0
}

// --- catchup/pages.js ---
// Encodes the requests for pages, and decodes their listings. docs/internals/protocol.md has the
// formats.

const FIRST_CURSOR = '00'.repeat(8)
const MEMORY_CURSOR = '00'.repeat(7) + '01' // from an archive that cannot save
const EARLIEST_S = 1 // as `sinceS`; a server may echo it, and 0 would mean a retention
const TOKEN_BYTES = 8
const PAGE_PACKETS = 64 // also the span of the fragments of one request
const CHOSEN_IDS = 64 // in one request
const INCOMPLETE_S = 2 ** 32 - 1 // as `reachS`: a first visit lacks packets
const SERVES_PAGES = 0x80 // among the traits in a pong
const REQUEST_LABEL = 8 // in `usr1`
const LISTING_LABEL = 2
const HAS_STATE = 1 // the flags of a request
const FIRST_VISIT = 2
const OMITS_IDS = 8
const OMITS_PAYLOADS = 16
const WANTS_FRAGMENTS = 32
const CHOOSES_EVENTS = 64
const EVENT_ID_DIGITS = 16
const HAS_HEAD = 2 // the states in the response to a request for fragments
const LACKS_HEAD = 3
const CLOCK_AT = 26 // in the packet ID of a pong: six bytes of milliseconds
const LISTING =
  /^(?<token>.{16})(?<cursor>.{16})(?<more>..)(?<sent>..)(?<listed>(.{16})*)(?<times>.{24})$/

/** @type {(pong: Decoded) => boolean} */
function servesPages(pong) {
  return Boolean(readTrailer(pong).traits & SERVES_PAGES)
}

/** @type {(pong: Decoded) => number} the time of its server's wall clock */
function readClockMs({ packetId }) {
  return parseInt(packetId.toString('hex', CLOCK_AT), 16)
}

/** @type {(packet: Decoded) => boolean} of a sync packet */
function isListing({ usr1 }) {
  return usr1.length === 1 && usr1[0] === LISTING_LABEL
}

/**
 * A server of 0.21.0 takes a request for fragments or for chosen events for that of a plain page.
 * @param {PageRequest} request
 * @param {{token: string, cookie: number, wanted: number[], first?: number}} copy `wanted` are
 *   positions in the page, or indexes of fragments. Only a burst has a `first` one.
 * @returns {Promise<Uint8Array>}
 */
function encodeRequest(request, { token, cookie, wanted, first }) {
  const { room, cursor = FIRST_CURSOR, sinceS = 0, hasState, isFirstVisit, head, ids } = request
  const flags =
    (hasState ? HAS_STATE : 0) |
    (isFirstVisit ? FIRST_VISIT : 0) |
    (first === undefined ? 0 : OMITS_IDS) |
    (head ? WANTS_FRAGMENTS : OMITS_PAYLOADS) |
    (ids ? CHOOSES_EVENTS : 0)
  const from = first ?? 0
  const fields = [
    token,
    cursor,
    encodeBits(head ? [] : wanted, 0),
    toHex(cookie, 4),
    toHex(Math.max(sinceS, EARLIEST_S), 4),
    toHex(flags, 1),
    ...(head ? [head.slice(0, EVENT_ID_DIGITS), toHex(from, 4), encodeBits(wanted, from)] : []),
    ...(ids ?? [])
  ]
  const message = Buffer.from(fields.join(''), 'hex')
  return Packet.encode(new Packet({ type: SYNC, ...room, usr1: [REQUEST_LABEL], message }))
}

/** @type {(indexes: number[], first: number) => string} the lowest bit stands for `first` */
function encodeBits(indexes, first) {
  const bits = indexes.reduce((sum, index) => sum | (1n << BigInt(index - first)), 0n)
  return toHex(bits, PAGE_PACKETS / 8)
}

/** @type {(value: number | bigint, bytes: number) => string} */
function toHex(value, bytes) {
  return value.toString(16).padStart(2 * bytes, '0')
}

/** @type {(packet: Decoded) => Listing | undefined} */
function decodeListing({ message }) {
  const fields = LISTING.exec(message?.toString('hex'))?.groups
  if (!fields) return undefined
  const { token, cursor, more, sent, listed, times } = fields
  const ids = (listed.match(/.{16}/g) ?? []).map(id => id.slice(0, SHORT_ID_DIGITS))
  const [completeS, sinceS, reachS] = times.match(/.{8}/g).map(each => parseInt(each, 16))
  const ofPage = { cursor, hasMore: more !== '00', ids, completeS, sinceS, reachS }
  const ofFragments = { state: parseInt(more, 16), hasFirst: BigInt(`0x${cursor}`) % 2n === 1n }
  return { token, sent: parseInt(sent, 16), ...ofPage, ...ofFragments }
}

// --- catchup/partials.js ---
// Keeps the fragments of unfinished downloads in IndexedDB, so that the next start continues them.
//
// All windows and users share them, because they are as sealed as on the wire. A record has the
// datagrams that one download has got in one tick, and its key is the JSON of a PartialLabel. It
// goes when its download ends, after FRAGMENTS_KEPT_MS, or as the oldest one beyond KEPT_FRAGMENTS.
// If the storage fails, a download only begins anew.

const KEPT_FRAGMENTS = 24_000 // three events of the largest size, in 32 MB
const FRAGMENTS_KEPT_MS = 8 * 86_400_000 // longer than a server keeps the event
const READ_WAIT_MS = 1000

class Partials {
  #core
  #database
  /** @type {Map<string, PartialLabel>} by key, oldest first */
  #labels = new Map()
  /** @type {Map<string, Uint8Array[]>} by the name of the event */
  #unsaved = new Map()
  #listing
  #serial = 0

  /** @param {Core} core */
  constructor(core) {
    this.#core = core
    this.#database = new Database(core, 'srpDownloads', 'fragments')
    this.#listing = waitAtMost(core, this.#list(), READ_WAIT_MS)
  }

  async #list() {
    const keys = (await this.#database.listKeys()) ?? []
    const labels = keys.map(key => /** @type {const} */ ([key, { atMs: 0, ...parseJson(key) }]))
    labels.sort(([, one], [, other]) => one.atMs - other.atMs)
    this.#labels = new Map([...labels, ...this.#labels])
  }

  /** @param {string} name */
  #listKeys(name) {
    return [...this.#labels].filter(([, label]) => label.name === name).map(([key]) => key)
  }

  /**
   * It waits only briefly for a slow storage, so `take` may also be called later.
   * @type {(name: string, take: (data: Uint8Array, ageMs: number) => void) => Promise<void>}
   */
  async load(name, take) {
    await this.#listing
    const keys = this.#listKeys(name)
    if (keys.length === 0) return
    const agesMs = keys.map(key => Math.max(Date.now() - this.#labels.get(key).atMs, 0))
    const reading = this.#database.readAll(keys).then(values => {
      for (const [at, value] of (values ?? []).entries()) {
        for (const data of splitDatagrams(value) ?? []) take(data, agesMs[at])
      }
    })
    await waitAtMost(this.#core, reading, READ_WAIT_MS)
  }

  /** @type {(name: string, data: Uint8Array) => void} */
  add(name, data) {
    if (!this.#unsaved.has(name)) this.#unsaved.set(name, [])
    this.#unsaved.get(name).push(data)
  }

  /** @param {string} name */
  remove(name) {
    this.#unsaved.delete(name)
    this.#change([], this.#listKeys(name))
  }

  /** Runs once a tick. */
  save() {
    const writes = [...this.#unsaved].map(([name, datagrams]) => {
      const label = { name, atMs: Date.now(), count: datagrams.length, serial: ++this.#serial }
      const key = JSON.stringify(label)
      this.#labels.set(key, label)
      return { key, value: joinDatagrams(datagrams) }
    })
    this.#unsaved.clear()
    this.#change(writes, this.#listExcess())
  }

  /** @returns {string[]} their keys */
  #listExcess() {
    const excess = []
    let fragments = 0
    for (const [key, { atMs, count }] of [...this.#labels].reverse()) {
      const isKept =
        fragments + count <= KEPT_FRAGMENTS && Math.abs(Date.now() - atMs) < FRAGMENTS_KEPT_MS
      if (isKept) fragments += count
      else excess.push(key)
    }
    return excess
  }

  /** @type {(writes: {key: string, value: unknown}[], removals: string[]) => void} */
  #change(writes, removals) {
    for (const key of removals) this.#labels.delete(key)
    if (writes.length + removals.length > 0) this.#database.change(writes, removals)
  }
}

// --- catchup/progress.js ---
// Knows how far we have read one room, and so where each walk resumes.
//
// We have a bookmark at each archive: a cursor, before which we have had every packet, and a time.
// An archive ignores the cursor after a restart, a restore, a step of its clock or a late packet.
// It then lists from that time, which lies some hours earlier. The next start begins with the
// stored cursors and the room's time (visits.js), so it lists only what is new.
//
// A finished page moves the bookmark and the visit on, with two exceptions:
//
// * A server that responds from its memory, or awaits the archive of another one, may yet get older
//   packets. Such a pass is provisional: it has a cursor of its own, and the next walk repeats it.
// * Once a packet has failed to arrive, the next start begins no later than it would have then.
//
// Each listing also tells how far back the server reaches. If the room has lost a packet that had
// arrived after our last page, we may lack it, and the program gets the notice. The server itself
// judges a first visit, and a replay of all events. So the notice is needless if the lost packet
// had reached us live after our last page, as when the server's disk took no commit.
//
// A listing may say that the next start shall list everything. If it also says so to a reader with
// a saved state, that is no `cache_retention`, but a linked server that has never been read. So we
// ask again as such a reader before we believe it.

const ROUNDING_S = 2 // a server counts ages and its wall clock in seconds that begin apart

class Progress {
  #memory
  #times
  /** @type {Partial<Times>} where a new bookmark begins */
  #start
  /** @type {Map<string, Bookmark>} by the address of the archive */
  #bookmarks = new Map()
  /** @type {{source: Source, cursor: string} | undefined} each identity has a memory of its own */
  #provisional
  #skippedS = Infinity // the room's `sinceS` when a packet failed to arrive
  #asksAsNewcomer // until the first page is finished
  #asksAsSaver = false // in the next request
  #isLinkUnread = false

  /**
   * @param {Memory} memory
   * @param {RoomIds} room
   */
  constructor(memory, room) {
    this.#memory = memory
    this.#times = memory.visits.open(room)
    // 0.21.0 has held the floor down for an unfinished event.
    this.#times.floorS = Math.min(this.#times.floorS, this.#times.heldS ?? Infinity)
    delete this.#times.heldS
    this.#start = { sinceS: this.#times.sinceS, skewS: this.#times.skewS }
    this.#asksAsNewcomer = this.#times.completeS === 0 || memory.replayMs === Infinity
  }

  /** @param {number} sinceS the next pass begins there, or where this start has begun */
  rewind(sinceS) {
    this.#start.sinceS = Math.min(this.#start.sinceS, sinceS)
    this.#times.sinceS = Math.min(this.#times.sinceS, this.#start.sinceS)
    rewindTimes(this.#times, sinceS)
    this.#bookmarks.clear()
    this.#provisional = undefined
  }

  /** @type {(source: Source) => number} before this time, we would take old packets for new */
  findFloorS({ skewS }) {
    return readTimeS(this.#times, 'floorS', skewS) - ROUNDING_S
  }

  /** @type {(source: Source) => Omit<PageRequest, 'room'>} */
  resumeAt(source) {
    const { address, skewS } = source
    if (!this.#bookmarks.has(address)) {
      const cursor = readCursor(this.#times, address)
      this.#bookmarks.set(address, { sinceS: 0, ...this.#start, cursor })
    }
    if (this.#provisional?.source !== source) this.#provisional = undefined
    const bookmark = this.#bookmarks.get(address)
    return {
      cursor: (this.#provisional ?? bookmark).cursor,
      sinceS: Math.max(readTimeS(bookmark, 'sinceS', skewS), this.findFloorS(source)),
      hasState: this.#memory.visits.hasState || this.#asksAsSaver,
      isFirstVisit: this.#asksAsNewcomer
    }
  }

  /**
   * Returns what a listing means. With `question`, the walk must request the page again.
   * @type {(source: Source, listing: Listing) => 'gap' | 'retention' | 'question' | undefined}
   */
  judge({ skewS }, { completeS, sinceS, reachS }) {
    const isAnswer = this.#asksAsSaver
    this.#asksAsSaver = false
    if (completeS === 0) return isAnswer ? 'question' : undefined
    if (isAnswer) {
      this.#isLinkUnread = sinceS === 0
      return this.#isLinkUnread ? 'question' : 'retention'
    }

    this.#isLinkUnread &&= sinceS === 0
    const isNews = !this.#isLinkUnread && !this.#memory.isRetained && !this.#memory.visits.hasState
    this.#asksAsSaver = sinceS === 0 && isNews
    if (this.#asksAsSaver) return 'question'
    const readS = readTimeS(this.#times, 'completeS', skewS)
    return reachS === INCOMPLETE_S || (readS > 0 && readS < reachS) ? 'gap' : undefined
  }

  /** @param {Source} source */
  noteSkipped({ skewS }) {
    this.#skippedS = Math.min(this.#skippedS, readTimeS(this.#times, 'sinceS', skewS))
  }

  /**
   * Returns whether the page was the last one, and the source can have no older packet for us.
   * @type {(source: Source, listing: Listing) => boolean}
   */
  finishPage(source, listing) {
    const { cursor, hasMore, completeS, sinceS, reachS } = listing
    if (this.#provisional || completeS === 0) {
      this.#provisional = hasMore ? { source, cursor } : undefined
      return false
    }
    this.#asksAsNewcomer = false
    // With this cursor as a bookmark, we would never get back to the archive.
    if (cursor === MEMORY_CURSOR) this.#provisional = { source, cursor }
    else this.#moveBookmark(source, listing)
    // The program has been told of the losses so far.
    const toldS = hasMore || reachS === INCOMPLETE_S ? completeS : Math.max(completeS, reachS)
    const next = { ...listing, completeS: toldS, sinceS: Math.min(sinceS, this.#skippedS) }
    this.#memory.visits.advance(this.#times, next, source.skewS)
    this.#memory.planCommit()
    return !hasMore
  }

  /** @type {(source: Source, listing: Listing) => void} */
  #moveBookmark({ address, skewS }, { cursor, hasMore, sinceS }) {
    // The server's address may have changed meanwhile.
    const bookmark = this.#bookmarks.get(address) ?? {}
    Object.assign(bookmark, hasMore ? { cursor } : { cursor, sinceS, skewS })
    if (this.#skippedS === Infinity) writeCursor(this.#times, address, cursor)
  }
}

// --- catchup/requests.js ---
// Sends the requests of all walks and downloads, and awaits their listings.
//
// A server responds to a request with a burst of the wanted packets, and then a listing. A pull
// fetches many packets in overlapping bursts, so that the line never idles. These rules hold:
//
// * All pulls share one window (window.js), in which those of the walks go first.
// * A request without a response is repeated once, for its listing alone, because its packets may
//   still be on a slow line. A late response to either counts.
// * A pull ends early when its server is silent, or sends fewer packets than we have asked for.
//   It repeats no packet: the caller knows what it still lacks, and whom to ask next.
// * A source's timeout grows, with jitter, until that source responds again.

const FIRST_TIMEOUT_MS = 1200 // until we have measured a round trip
const LEAST_TIMEOUT_MS = 400
const LONGEST_TIMEOUT_MS = 8000
const TIMEOUT_GROWTH = 1.5
const TIMEOUT_JITTER = 0.5 // a repeat waits up to so much longer
const UDP_HEADER_BYTES = 28 // with that of IP
const LEAST_BURST_SHARE = 0.7
const LEAST_PAUSE_MS = 5 // timers are no finer
const LEAST_ROUND_TRIP_KEPT_MS = 30_000

class Requests {
  #core
  #window = new RequestWindow()
  /** @type {Set<Flight>} the requests that await a listing, oldest first */
  #flights = new Set()
  /** @type {Set<Pull>} the longest wait first */
  #pulls = new Set()
  #listedBytes = FULL_PACKET_BYTES / 2 // the likely size of a packet in a page
  #isPausing = false // between two bursts

  /** @param {Core} core */
  constructor(core) {
    this.#core = core
  }

  /** @type {(source: Source, request: PageRequest) => Promise<Listing | undefined>} */
  list(source, request) {
    return new Promise(onEnd => this.#launch({ source, request, burst: [], onEnd }))
  }

  /** @type {(from: Source, request: PageRequest, order: PullOrder) => Promise<BurstResponse[]>} */
  pull(source, request, order) {
    const left = [...order.indexes]
    const bytes = this.#guessBytes(request, left.length)
    const fillsWindow = bytes + this.#countFlyingBytes() >= this.#window.bytes
    return new Promise(resolve => {
      this.#pulls.add({ ...order, source, request, left, fillsWindow, responses: [], resolve })
      this.#fillWindow()
    })
  }

  // --- pulls ---

  /** @type {(request: PageRequest, packets: number) => number} */
  #guessBytes({ head }, packets) {
    return packets * (head ? FULL_PACKET_BYTES : this.#listedBytes)
  }

  #countFlyingBytes() {
    const timely = [...this.#flights].filter(each => !each.isRepeated)
    return timely.reduce((sum, each) => sum + each.bytes, 0)
  }

  #fillWindow() {
    for (const pull of this.#pulls) {
      if (!pull.isWanted() || this.#core.closing) pull.left = []
      if (pull.left.length > 0 || this.#listFlights(pull).length > 0) continue
      this.#pulls.delete(pull)
      pull.resolve(pull.responses)
    }
    while (!this.#isPausing) {
      const waiting = [...this.#pulls].filter(each => each.left.length > 0)
      const pull = waiting.find(each => !each.request.head) ?? waiting[0]
      const count = pull && this.#countBurst(pull)
      if (!count) return
      this.#requestBurst(pull, pull.left.splice(0, count))
    }
  }

  /** @param {Pull} pull */
  #listFlights(pull) {
    return [...this.#flights].filter(each => each.pull === pull)
  }

  /**
   * Each request costs the server a listing, so the short rest of a page goes as one.
   * @type {(pull: Pull) => number} 0 if the window has too little room
   */
  #countBurst({ request, left }) {
    const packetBytes = this.#guessBytes(request, 1)
    const usual = Math.round(this.#window.burstBytes / packetBytes)
    const wanted = left.slice(0, left.length <= 2 * usual && !request.head ? undefined : usual)
    const count = wanted.filter(index => index < left[0] + PAGE_PACKETS).length
    const fitting = Math.floor((this.#window.bytes - this.#countFlyingBytes()) / packetBytes)
    return fitting >= Math.min(count, LEAST_BURST_SHARE * usual) ? Math.min(count, fitting) : 0
  }

  /** @type {(pull: Pull, burst: number[]) => void} */
  #requestBurst(pull, burst) {
    const { source, request } = pull
    this.#pulls.delete(pull)
    this.#pulls.add(pull)
    pull.onRequest(burst)
    this.#launch({ source, request, burst, pull })
    this.#pause(this.#window.choosePauseMs(source, this.#guessBytes(request, burst.length)))
  }

  /** @param {number} ms */
  #pause(ms) {
    if (ms < LEAST_PAUSE_MS) return
    this.#isPausing = true
    this.#core._setTimeout(() => {
      this.#isPausing = false
      this.#fillWindow()
    }, ms)
  }

  /** @type {(flight: Flight, listing?: Listing, sent?: number) => void} */
  #endBurst(flight, listing, sent) {
    const { pull, burst } = flight
    const arrived = burst.filter(pull.hasCome).length
    const response = { burst, listing, sent, arrived, lost: (sent ?? burst.length) - arrived }
    if (sent < burst.length) pull.left = []
    this.#window.noteBurst(flight, response)
    pull.responses.push(response)
    pull.onResponse(response)
  }

  // --- single requests ---

  /** @param {Pick<Flight, 'source' | 'request' | 'burst' | 'pull' | 'onEnd'>} fields */
  #launch(fields) {
    const departure = {
      sentMs: steadyMs(),
      bytes: this.#guessBytes(fields.request, fields.burst.length),
      arrivedBefore: this.#window.arrivedBytes,
      isAlone: this.#countFlyingBytes() === 0
    }
    const flight = { ...fields, ...departure, tokens: new Map() }
    this.#flights.add(flight)
    this.#send(flight, flight.burst)
  }

  /** @type {(flight: Flight, wanted: number[]) => Promise<void>} */
  async #send(flight, wanted) {
    const { source, request, burst } = flight
    const { server, cookie, timeouts } = source
    const token = randomBytes(TOKEN_BYTES).toString('hex')
    flight.tokens.set(token, { sentMs: steadyMs(), wanted })
    const onTimeout = () => this.#timeOut(flight, timeouts + 1)
    flight.timer = this.#core._setTimeout(onTimeout, chooseTimeoutMs(source))
    const data = await encodeRequest(request, { token, cookie, wanted, first: burst[0] })
    this.#core.send(data, server.port, server.address)
  }

  /** @type {(flight: Flight, timeouts: number) => void} those of one round count once */
  #timeOut(flight, timeouts) {
    flight.source.timeouts = Math.max(flight.source.timeouts, timeouts)
    if (flight.isRepeated) return this.#giveUp([flight])
    flight.isRepeated = true
    this.#send(flight, [])
  }

  /** @param {Flight[]} flights */
  #giveUp(flights) {
    for (const each of flights) {
      if (each.pull) each.pull.left = []
      this.#end(each)
    }
    this.#fillWindow()
  }

  /** @type {(flight: Flight, listing?: Listing, sent?: number) => void} */
  #end(flight, listing, sent) {
    this.#core._clearTimeout(flight.timer)
    this.#flights.delete(flight)
    if (flight.pull) this.#endBurst(flight, listing, sent)
    else flight.onEnd(listing)
  }

  /** @type {(listing: Listing, from: Endpoint) => void} */
  readListing(listing, from) {
    const flight = [...this.#flights].find(each => each.tokens.has(listing.token))
    if (!flight || !findAt([flight.source.server], from)) return
    liftRateLimit(this.#core, from) // we have asked for these packets
    const { sentMs, wanted } = flight.tokens.get(listing.token)
    noteRoundTrip(flight.source, steadyMs() - sentMs)
    if (flight.isAlone && flight.burst.length === 0) noteLeast(flight.source, steadyMs() - sentMs)
    const ofPull = flight.pull ? this.#listFlights(flight.pull) : []
    for (const overtaken of ofPull.slice(0, ofPull.indexOf(flight))) this.#end(overtaken)
    this.#end(flight, listing, wanted.length > 0 ? listing.sent : undefined)
    this.#fillWindow()
  }

  /**
   * A requested packet has come. The first of a lone burst shows the round trip of an empty line.
   * @param {Uint8Array} data
   */
  notePacket(data) {
    const bytes = Math.min(data.length + UDP_HEADER_BYTES, FULL_PACKET_BYTES)
    const flight = [...this.#flights].find(each => each.burst.length > 0)
    this.#window.arrivedBytes += bytes
    if (flight && !flight.request.head) this.#listedBytes = (3 * this.#listedBytes + bytes) / 4
    if (!flight?.isAlone) return
    flight.isAlone = false
    noteLeast(flight.source, steadyMs() - flight.sentMs)
  }

  /** The line may be back, so the requests to silent servers should begin anew. */
  hurry() {
    const stalled = [...this.#flights].filter(each => each.source.timeouts > 0)
    for (const { source } of stalled) source.timeouts = 0
    this.#giveUp(stalled)
  }

  endAll() {
    this.#giveUp([...this.#flights])
  }
}

/** @type {(source: Source) => number} */
function chooseTimeoutMs({ roundTripMs, timeouts }) {
  const firstMs = Math.max(2 * (roundTripMs ?? FIRST_TIMEOUT_MS / 2), LEAST_TIMEOUT_MS)
  if (timeouts === 0) return firstMs
  const grownMs = Math.min(firstMs * TIMEOUT_GROWTH ** timeouts, LONGEST_TIMEOUT_MS)
  return grownMs * (1 + TIMEOUT_JITTER * Math.random())
}

/**
 * The samples include the time that the packets need on the line. One across a sleep is cut short.
 * @type {(source: Source, sampleMs: number) => void}
 */
function noteRoundTrip(source, sampleMs) {
  const cutMs = Math.min(sampleMs, LONGEST_TIMEOUT_MS)
  source.timeouts = 0
  source.roundTripMs = (3 * (source.roundTripMs ?? cutMs) + cutMs) / 4
}

/** @type {(source: Source, sampleMs: number) => void} of a request that had the line to itself */
function noteLeast(source, sampleMs) {
  const { least } = source
  if (sampleMs > least?.roundTripMs && steadyMs() < least.atMs + LEAST_ROUND_TRIP_KEPT_MS) return
  source.least = { roundTripMs: Math.min(sampleMs, LONGEST_TIMEOUT_MS), atMs: steadyMs() }
}

// --- catchup/sources.js ---
// Knows the servers that serve pages.
//
// A source is one identity of such a server. The identities at one address share an archive, so a
// reader needs only one of them. A pong does not name its archive, so two nodes at one address must
// be linked: a reader may never ask the second one.

class Sources {
  #core
  /** @type {WeakMap<Partner, Source>} for the entries, and the servers of addIndexedPeer() */
  #sources = new WeakMap()
  /** @type {WeakSet<Partner>} the servers that have responded without offering pages */
  #pageless = new WeakSet()

  /** @param {Core} core */
  constructor(core) {
    this.#core = core
  }

  /** @type {(pong: Decoded, from: Endpoint) => void} */
  readPong(pong, from) {
    /** @type {Partner} */
    const server = findAt(this.#core.peers, from)
    // A relay sends connection pongs in the names of our partners.
    if (!server?.indexed || pong.message.isConnection) return
    if (!servesPages(pong)) {
      this.#sources.delete(server)
      this.#pageless.add(server)
      return
    }
    this.#pageless.delete(server)
    if (!this.#sources.has(server)) this.#sources.set(server, makeSource(server))
    const news = { cookie: pong.clock, aheadMs: readClockMs(pong) - steadyMs(), timeouts: 0 }
    Object.assign(this.#sources.get(server), news)
  }

  /** Whether all servers are too old, or are not srpnode. */
  get arePageless() {
    const servers = this.#core.peers.filter(each => each.indexed)
    return servers.length > 0 && servers.every(each => this.#pageless.has(each))
  }

  /** Whether a server may have an archive that we cannot ask now. */
  get isAnySilent() {
    const asked = new Set(this.list().map(each => each.address))
    const servers = this.#core.peers.filter(each => each.indexed && !this.#pageless.has(each))
    return servers.some(each => !asked.has(each.address))
  }

  /** @returns {Source[]} those that respond, and admit us */
  list() {
    const known = this.#core.peers.filter(each => this.#sources.has(each))
    return known.filter(each => !isLost(this.#core, each)).map(each => this.#sources.get(each))
  }

  /** @returns {Source[]} for each archive, the identity that has responded best */
  listArchives() {
    const best = new Map()
    for (const each of this.list()) {
      if (!(best.get(each.address)?.timeouts <= each.timeouts)) best.set(each.address, each)
    }
    return [...best.values()]
  }

  /**
   * The archives take turns, but one that has been silent for longer than another waits.
   * @type {(source?: Source) => Source | undefined}
   */
  findNext(source) {
    const archives = this.listArchives()
    const next = archives.findIndex(each => each.address === source?.address) + 1
    const inTurn = [...archives.slice(next), ...archives.slice(0, next)]
    return inTurn.sort((one, other) => one.timeouts - other.timeouts)[0]
  }
}

/**
 * If the device's clock is set back, all skews change at once. With a stale one, a server would
 * look as if its own clock had been set back.
 * @type {(server: Partner) => Source}
 */
function makeSource(server) {
  return {
    server,
    timeouts: 0,
    get address() {
      return server.address
    },
    get skewS() {
      return Math.round((this.aheadMs + steadyMs() - Date.now()) / 1000)
    }
  }
}

// --- catchup/walk.js ---
// Reads one room from the servers, page by page. A page is the next 64 packets after a cursor.
//
// 1. We request the page, and the server lists the IDs of its packets. Of a bulky event, it lists
//    only the announcement, so a walk never waits for a payload (downloads.js).
// 2. We pull the packets that we lack (requests.js). If some do not come, we begin again at 1.
// 3. The inbox takes them in their order (page.js). Then the cursor moves on, and we continue while
//    more follows.
//
// So we have had each packet before a cursor. The first walk reads each server's archive, and later
// walks take one in turn. progress.js has our bookmarks there. Between two pages, the walk runs the
// errands that are due (errands.js). It never gives up: without a server, it stays due.
//
// A walk gives at most one notice, and gives it before it ends.

const SERVER_LIMIT_PAUSE_MS = 400
const NOTED_IDS = 4096
const NAMED_COMMANDS = 1024
const OUT_OF_REACH = 'the server does not reach back far enough, so events may be missing.'
const NEVER_ARRIVES = 'some events of a server never arrive. The next start tries again.'

class Walk {
  /** Whether the room needs a further listing. */
  isDue = false
  isUnderWay = false
  #parts
  #catchUp
  #progress
  /** @type {Source | undefined} */
  #source
  /** @type {Set<string>} the addresses of the archives that we have read to their end */
  #read = new Set()
  #page = this.#makePage()
  /** @type {(Refetch | Replay)[]} the first one is running */
  #errands = []
  /** @type {(Refetch | Replay)[]} those that a server could not settle wait for the next walk */
  #deferred = []
  /** @type {Map<string, true>} the IDs of fetched packets that have brought no event */
  #useless = new Map()
  /** @type {Map<string, true>} the IDs of packets that never arrive */
  #skipped = new Map()
  #hasTold = false // in this walk
  #hasToldOwed = false // since the room last had no download to make
  #isEnded = false

  /**
   * @param {WalkParts} parts
   * @param {CatchUp} catchUp
   * @param {RoomIds} room
   */
  constructor(parts, catchUp, room) {
    const { memory } = parts
    this.#parts = parts
    this.#catchUp = catchUp
    this.room = room
    this.#progress = new Progress(memory, room)
    const isPartial = memory.replayMs > 0 && memory.replayMs < Infinity
    if (isPartial) this.#errands.push(new Replay(memory, this.#progress))
  }

  /** Whether it is under way, and its server responds. */
  get isReading() {
    return this.isUnderWay && !this.#source?.timeouts
  }

  async begin() {
    this.isDue = true
    if (this.isUnderWay) return
    this.isUnderWay = true
    this.#source = this.#catchUp.sources.findNext(this.#source)
    this.#errands.push(...this.#deferred.splice(0))
    try {
      await this.#parts.memory.awaitLoad()
      await this.#readRoom()
    } finally {
      this.isUnderWay = false
    }
    this.#catchUp.downloads.wake()
  }

  /** Another walk takes over. */
  end() {
    this.#isEnded = true
    if (this.#errands.length + this.#deferred.length > 0) this.#parts.inbox.abortRefetch(this.room)
  }

  /** @type {(arrived: Arrived, data: Uint8Array) => boolean} whether we have requested it */
  take(arrived, data) {
    return this.#page.take(arrived, data)
  }

  /**
   * Cursors without a handler leave thousands of marks, and nearly all their events have expired.
   * So one listing costs less than naming them. It comes last, because it brings new events too.
   * @param {string[]} keys of owed events
   */
  refetch(keys) {
    const isCommand = key => this.#parts.memory.ledger.findOwed(key).isCommand
    const commands = keys.filter(isCommand)
    const others = keys.filter(key => !isCommand(key))
    const groups =
      commands.length > NAMED_COMMANDS
        ? [...splitInto(others, CHOSEN_IDS), commands]
        : splitInto(keys, CHOSEN_IDS)
    this.#errands.push(...groups.map(some => new Refetch(some, this.#parts, this.#progress)))
  }

  /**
   * The next listing may show the same loss, and so may the downloads of further events.
   * @param {string} text about an owed event that has failed to come
   */
  tellOfOwed(text) {
    if (this.#hasToldOwed) return
    this.#tell(text)
    this.begin()
  }

  /** @param {string} text */
  #tell(text) {
    if (!this.#hasTold) this.#parts.notices.report(this.room, text)
    this.#hasTold = this.#hasToldOwed = true
  }

  // --- one page ---

  async #readRoom() {
    while (this.#mayRequest()) {
      const errand = this.#findErrand()
      const read = await this.#readPage(errand)
      if (!read) continue
      await this.#parts.inbox.drain(this.room)
      if (this.#isEnded) return
      this.#closePage(read.hopeless, errand)
      if (errand) this.#finishErrandPage(errand, read.listing)
      else if (!this.#finishOwnPage(read)) return
    }
    this.isDue = true
  }

  /** It turns to another source if ours is lost. */
  #mayRequest() {
    const { core, memory } = this.#parts
    const { sources } = this.#catchUp
    if (!sources.list().includes(this.#source)) this.#source = sources.findNext(this.#source)
    const isReady = core.natType && !core.closing // otherwise the peer would drop the responses
    return isReady && isOnline() && Boolean(this.#source) && !memory.isPending && !this.#isEnded
  }

  /** @returns {Refetch | Replay | undefined} a page that we have begun is finished first */
  #findErrand() {
    if (!this.#page.isUntouched) return this.#page.errand
    if (this.#errands.length === 0) this.refetch(this.#parts.inbox.beginRefetch(this.room))
    return (this.#page.errand = this.#errands[0])
  }

  #makePage() {
    return new Page(arrived => arrived.isRefused || this.#parts.intake.add(arrived))
  }

  /** @type {(errand?: Refetch | Replay) => Promise<ReadPage | undefined>} once it is complete */
  async #readPage(errand) {
    const source = this.#source
    const request = { room: this.room, ...(errand ?? this.#progress).resumeAt(source) }
    const askedMs = steadyMs()
    if (!errand) this.isDue = false
    const listing = await this.#catchUp.requests.list(source, request)
    if (!listing) this.#source = this.#catchUp.sources.findNext(source)
    if (!listing || this.#isEnded || errand !== this.#findErrand()) return undefined
    if (!errand && !this.#believe(listing)) return undefined

    const isWanted = (id, isDoubled) => {
      const isNew = this.#isNew(id, isDoubled)
      return errand ? errand.wants(id, isNew) : isNew
    }
    const unread = this.#page.read(listing.ids, isWanted).lacking.map(each => each.index)
    if (unread.length > 0) await this.#pull(request, listing.ids, unread)
    const { lacking, hopeless } = this.#page.read(listing.ids, isWanted)
    return lacking.length === 0 ? { listing, askedMs, hopeless } : undefined
  }

  /** @type {(listing: Listing) => boolean} whether we can go on with this listing */
  #believe(listing) {
    const verdict = this.#progress.judge(this.#source, listing)
    if (verdict === 'gap') this.#tell(OUT_OF_REACH)
    if (verdict === 'retention') this.#parts.memory.noteRetention()
    return verdict !== 'retention' && verdict !== 'question'
  }

  /** @type {(id: string, isDoubled?: boolean) => boolean} */
  #isNew(id, isDoubled) {
    const { memory, largeEvents } = this.#parts
    if (isDoubled) return !memory.ledger.isCertain(id)
    return !memory.ledger.knows(id) && !largeEvents.has(id) && !this.#useless.has(id)
  }

  /** @type {(request: PageRequest, ids: string[], indexes: number[]) => Promise<void>} */
  async #pull(request, ids, indexes) {
    const page = this.#page
    const toIds = some => some.map(index => ids[index])
    const responses = await this.#catchUp.requests.pull(this.#source, request, {
      indexes,
      isWanted: () => !this.#isEnded,
      hasCome: index => page.hasCome(ids[index]),
      onRequest: burst => page.noteRequested(toIds(burst)),
      onResponse: ({ burst, sent = 0 }) => page.noteSent(toIds(burst.slice(0, sent)))
    })
    const isServerAtLimit = responses.some(({ burst, sent }) => sent < burst.length)
    if (!isServerAtLimit) return
    await new Promise(resolve => this.#parts.core._setTimeout(resolve, SERVER_LIMIT_PAUSE_MS))
  }

  // --- after a page ---

  /** @type {(hopeless: Listed[], errand?: Refetch | Replay) => void} */
  #closePage(hopeless, errand) {
    const useless = this.#page.listFetched().filter(id => this.#isNew(id))
    for (const id of useless) setNewest(this.#useless, id, true, NOTED_IDS)
    this.#page = this.#makePage()
    if (hopeless.length > 0 && !errand) this.#progress.noteSkipped(this.#source)
    if (hopeless.some(({ id }) => !this.#skipped.has(id))) this.#tell(NEVER_ARRIVES)
    for (const { id } of hopeless) setNewest(this.#skipped, id, true, NOTED_IDS)
  }

  /** @type {(errand: Refetch | Replay, listing: Listing) => void} */
  #finishErrandPage(errand, listing) {
    errand.finishPage(this.#source, listing)
    if (errand instanceof Replay) this.#read.clear()
    const archives = [this.#source, ...this.#catchUp.sources.listArchives()]
    const unread = errand.isDone ? [] : archives.filter(each => !errand.hasRead(each))
    const next = unread.find(each => each === this.#source || each.timeouts === 0)
    if (next) return void (this.#source = next)

    this.#errands.shift()
    if (unread.length > 0 || (errand.isInDoubt && !errand.isDone)) {
      errand.beginAgain()
      this.#deferred.push(errand)
    } else if (errand.end()) this.#tell(OUT_OF_REACH)
    if (this.#errands.length + this.#deferred.length === 0) this.#parts.inbox.endRefetch(this.room)
  }

  /** @type {(read: ReadPage) => boolean} whether the walk goes on */
  #finishOwnPage({ listing, askedMs }) {
    const { sources, downloads } = this.#catchUp
    const isFinal = this.#progress.finishPage(this.#source, listing)
    if (listing.hasMore || this.#findErrand()) return true
    this.#read.add(this.#source.address)
    const unread = sources
      .listArchives()
      .find(each => !each.timeouts && !this.#read.has(each.address))
    this.#source = unread ?? this.#source
    if (unread || !isFinal) return Boolean(unread)
    this.#hasTold = false
    this.#hasToldOwed &&= downloads.mayMiss(this.room)
    if (this.#deferred.length === 0) this.#catchUp.noteEnd(this.room, askedMs)
    return false
  }
}

// --- catchup/window.js ---
// Decides how many requested bytes may be on their way to the device.
//
// The window fills the line but keeps its queue short, so that live events pass. A radio also loses
// packets at random, so the window follows the rate at which packets arrive, as in BBR: it holds
// what arrives in a round trip and a margin. A line with jitter needs a wider margin. So the
// window also grows slowly while that raises the rate, and nothing is lost.

const FIRST_WINDOW_BYTES = 16 * FULL_PACKET_BYTES
const WINDOW_BYTES_MIN = 4 * FULL_PACKET_BYTES
const WINDOW_BYTES_MAX = 128 * FULL_PACKET_BYTES
const BURSTS_PER_WINDOW = 4
const PACE = 1.25 // windows in a round trip
const RATE_SAMPLES = 16 // of about four round trips
const NARROW_MARGIN = { roundTrips: 0.25, ms: 55 } // the larger of these
const WIDE_MARGIN = { roundTrips: 0.5, ms: 200 }
const RATE_GAIN = 1.03
const AFTER_LOSS_MS = 5000

class RequestWindow {
  bytes = FIRST_WINDOW_BYTES
  /** Of all requested packets so far. */
  arrivedBytes = 0
  /** @type {number[]} in bytes per millisecond */
  #rates = []
  #lossMs = -Infinity
  #growingBursts = 0 // left since the last gain of the rate

  /** How much one request asks for. */
  get burstBytes() {
    return this.bytes / BURSTS_PER_WINDOW
  }

  /** @type {(source: Source, bytes: number) => number} a short queue takes no whole window */
  choosePauseMs({ least }, bytes) {
    return ((least?.roundTripMs ?? 0) * bytes) / this.bytes / PACE
  }

  /** @type {(flight: Flight, response: BurstResponse) => void} */
  noteBurst({ sentMs, arrivedBefore, pull, source, bytes }, { arrived, lost }) {
    if (lost > 0) this.#lossMs = steadyMs()
    if (arrived === 0 || (!pull.fillsWindow && lost === 0)) return // it says nothing about the rate
    const rate = (this.arrivedBytes - arrivedBefore) / Math.max(steadyMs() - sentMs, 1)
    const isEarly = this.#rates.length < BURSTS_PER_WINDOW // the first samples are too low
    const isGain = !isEarly && rate > RATE_GAIN * Math.max(...this.#rates)
    this.#growingBursts = isGain ? BURSTS_PER_WINDOW : Math.max(this.#growingBursts - 1, 0)
    this.#rates = [...this.#rates, rate].slice(-RATE_SAMPLES)

    const narrow = this.#measureSpan(source, NARROW_MARGIN)
    const wide = isEarly ? Infinity : this.#measureSpan(source, WIDE_MARGIN)
    const limit = steadyMs() < this.#lossMs + AFTER_LOSS_MS ? narrow : wide
    const stepBytes = this.#growingBursts > 0 ? FULL_PACKET_BYTES / BURSTS_PER_WINDOW : 0
    const grown = Math.max(Math.min(this.bytes + bytes, narrow), this.bytes + stepBytes)
    this.bytes = Math.min(grown, limit, WINDOW_BYTES_MAX)
  }

  /**
   * Returns the bytes of a round trip and its margin, and a packet, so that small windows grow.
   * @type {(source: Source, margin: {roundTrips: number, ms: number}) => number}
   */
  #measureSpan({ least }, { roundTrips, ms }) {
    const roundTripMs = least?.roundTripMs ?? 0
    const spanMs = roundTripMs + Math.max(roundTrips * roundTripMs, ms)
    return Math.max(Math.max(...this.#rates) * spanMs + FULL_PACKET_BYTES, WINDOW_BYTES_MIN)
  }
}

// --- leftovers.js ---
// Deletes what the peer would keep for ever.

const LEFTOVER_MS = 120_000 // the peer counts its rates for each minute

/**
 * The peer has a rate for each sender. For each former partner, 0.5.4 has a connection, and rc.8
 * the time of a comparison.
 * @param {Core} core
 */
function dropLeftovers({ connections, peers, rates, syncs }) {
  const isOld = ms => Date.now() - ms > LEFTOVER_MS
  for (const [sender, rate] of rates) {
    if (isOld(rate.mtime)) rates.delete(sender)
  }
  for (const partner of connections?.keys() ?? []) {
    if (isOld(partner.lastUpdate) && !peers.includes(partner)) connections.delete(partner)
  }
  for (const [endpoint, comparedMs] of Object.entries(syncs ?? {})) {
    if (isOld(comparedMs)) delete syncs[endpoint]
  }
}

// --- start.js ---
// Creates the peer, also from stored options or a saved state.

let lastStart = Promise.resolve()

/**
 * Returns the peer, and the `Peer` object behind it as `core` if this call has created one.
 * @param {any} options
 * @param {Entry[]} entries
 * @param {(core: Core) => void} onCore is called before the peer binds its ports
 * @returns {Promise<{peer: Bus, core?: Core}>}
 */
function startPeer(options, entries, onCore) {
  // 0.5.4 means to have one peer in a page, but creates two if the calls overlap. rc.8 may have
  // several, so its next start waits only until this one has read its options.
  const earlier = lastStart
  let release
  lastStart = new Promise(resolve => (release = resolve))
  const onCreated = (/** @type {Core} */ core) => {
    if (core.dgram) release()
    onCore(core)
  }
  return earlier.then(() => createPeer(options, entries, onCreated)).finally(release)
}

/** @type {typeof startPeer} */
async function createPeer(options, entries, onCore) {
  // If `config` exists, the peer ignores `peers` beside it, and contacts Socket's public servers.
  const config = options.config ?? options
  config.peers = entries.filter(entry => entry.address)
  restoreBuffer(options, 'clusterId')
  restoreBuffer(config, 'clusterId')

  // The core takes its options as properties. rc.8 must run it outside its worker thread.
  let core
  options.worker = false
  config._listen = function () {
    core = this
    delete core._listen
    removeOurKeys(core.config)
    restoreCache(core)
    onCore(core)
    return listen(core)
  }
  const peer = await network(options).finally(() => removeOurKeys(config))
  return { peer, core }
}

/**
 * The state could not be saved with these keys.
 * @param {any} config
 */
function removeOurKeys(config) {
  delete config.peers
  delete config._listen
}

/**
 * IndexedDB returns a buffer as a plain Uint8Array, and JSON as an object.
 * @type {(holder: any, key: string) => void}
 */
function restoreBuffer(holder, key) {
  const value = holder[key]
  if (value instanceof Uint8Array || value?.type === 'Buffer') holder[key] = Buffer.from(value)
}

/** @param {Core} core */
function restoreCache(core) {
  for (const [id, packet] of core.cache.data) {
    for (const key of Object.keys(packet)) restoreBuffer(packet, key)
    if (id in core.unpublished) packet.hops = 0 // so the outbox takes it for a new event
  }
}

/**
 * After a reload, the runtime keeps the ports of the old page bound.
 * @type {(core: Core) => Promise<void>}
 */
function listen(core) {
  return new Promise((resolve, reject) => {
    for (const socket of [core.socket, core.probeSocket]) {
      const bind = socket.bind.bind(socket)
      socket.bind = port =>
        bind(port, error => {
          if (error && !port) return reject(error)
          if (!error) return
          warnOnce('a port that the options name is in use, so the peer takes a free one.')
          socket.bind(0)
        })
    }
    core._listen().then(resolve, reject)
  })
}

// --- wiring.js ---
// Creates the parts of the module, and connects them to Socket's peer.
//
// It relies on the internals of Socket 0.5.4 and 0.6.0-rc.8. Four functions below meet the peer:
// wrapMethods() and wrapMessages() replace its methods, readPacket() sees each packet first, and
// startChecks() starts the periodic checks, except that of pool.js. We change these parts of it:
//
// what we change         in              the fault behind it
// ---------------------  --------------  ----------------------------------------------------------
// At the start:
// peers                  start.js        The peer contacts Socket's public servers.
// _listen, worker, a     start.js        rc.8 hides its core. The start hangs if a port is taken.
//   socket's bind                        Two overlapping starts of 0.5.4 create two peers.
// clusterId, cache.data  start.js        Stored buffers lose their type, and `#join` never fires.
// config                 saved.js        A saved state lacks outbox, visits and delivered events.
// Encryption.createId,   readers.js      Nothing tells whether a peer ID or a signing key outlasts
//   createKeyPair                        the program.
// sodium's conversion    keys.js         The peer converts a room's key again for each message.
//   of a public key
// getMetrics             wiring.js       rc.8 has this method only with its worker.
// the limit of listeners wiring.js,      Ours, or one for each room, cause a warning about a leak.
//                        members.js
//
// In wrapMethods() and wrapMessages():
// send                   punches.js      All messages wait behind 1024 datagrams for each punch.
//                        emits.js        One user's event would leave under the next one's token,
//                                        and a late one with its whole ttl.
//                        outgoing.js     The peer cannot prove a token, and often chooses a socket
//                                        that the receiver does not know, or that is closed.
// mcast                  eviction.js     rc.8 sends each expired packet to everybody again.
//                        outgoing.js     Events go to random peers and servers, which may be dead.
//                        emits.js        A photo floods the line. A new event overtakes old ones.
// publish                emits.js        Nothing limits an event, or tells what has become of it.
//                        order.js        A direct message overtakes an earlier event.
// emit, a room's emit    deadlines.js    The peer cuts a ttl to six hours.
// each emit, a room's    payloads.js     A Blob, a Map or a promise arrives as `{}`.
//   stream
// getPeers, ping         gossip.js       The peer meets the users of all rooms, and carries their
//                                        joins and events.
// getPeers, mcast        copies.js       Each member gets each event several times.
// mcast, onInterval      routine.js      Each heartbeat introduces all members again, in each room.
// ping                   beats.js        A heartbeat between two members takes four large datagrams.
// join                   rooms.js        Events of a room in another cluster come only by gossip.
//                        members.js      A server introduces a member long after it has vanished.
// stream                 partners.js     rc.8 cannot send to a member that it has removed.
// _message2packets       emits.js        An event that no server has got ends with the program.
//                        moves.js        Only the next heartbeat shows a new endpoint.
//                        fragments.js    Large messages of one size and millisecond share an ID.
//                        signatures.js   A signature covers only a part of the payload, and
//                                        confirms guesses of that part.
//                        meta.js         A `meta` is clear and unsigned. A small message loses it.
//                        announcements.js  Only a whole event can be verified.
//                        hellos.js       Nothing tells that a member has met us, or has restarted.
//                        direct.js       Nothing repeats a lost direct message.
// _onPublish, onPacket,  intake.js       A forged packet with an event's ID hides that event.
//   _message2packets,                    0.5.4 hands each part of its large event to its handlers.
//   onStream                             A copy of an event can come as a direct message.
// the listeners of       inbox.js,       A message without a handler is lost, and a copy of an old
//   #packet and #stream  letters.js      event runs again. Nothing tells when a handler has ended.
// on, off, once and      emitters.js     Only on() hashes an event's name, so the others miss the
//   their kin, _emit                     handlers. on() is too late for a member's first message.
// onPacket, onStream,    signatures.js,  These undo the changes above. member.on() also misses the
//   _onStream            members.js      member's events, and the messages that precede `#join`.
// query, onQuery         fragments.js    A question is lost unless it is all ASCII, as is a `meta`.
// _onQuery               queries.js      rc.8 hands a question to the program twice.
// subcluster, a room's   members.js      `#join` repeats, and nobody ever leaves. 0.5.4 encrypts an
//   emit, _emit, peers                   event once more for each member.
// a member's emit,       direct.js       Direct messages get lost, overtake each other, and flood
//   _onStream, close                     a slow line.
// _onStream              reassembly.js   A large message takes quadratic time, or never arrives.
// cache.insert,          eviction.js     A full cache sends its newest packet round for ever.
//   _onPublish
// _onPublish             emits.js        A partner's event from an outage never reaches a server.
// close                  outbox.js,      sent() and caughtUp() would wait for ever.
//                        catchup.js
//                        outgoing.js     The datagrams that wait in the peer's queue get lost.
// onDelete               eviction.js     rc.8 takes an expired packet for new if it comes again.
// cachePredicate         comparisons.js  The peer offers each packet for six hours, however old.
// sync, _onSync          comparisons.js  rc.8 gives each new partner the events of all rooms, in
//                                        the order of their IDs.
// _onSync               confirmations.js The peer never learns whether a server has its event.
// _onSync, mcast, rates, catchup.js      The peer never asks for the events that it has missed.
//   firewall
// _onIntro               retries.js      An idle pair repeats a failing punch every minute.
//                        postponed.js    A short visit pays for port guessing with each member.
// _onIntro,              ways.js         A pair that has taken the relay never punches again.
//   _onConnection
// _onConnection          pool.js         A partner that returns to a punch socket gets another one.
//                        servers.js      A server's ping from a new address keeps its old one.
// onInterval             partners.js     If two partners expire at once, a live one is removed.
// requestReflection      discovery.js    A NAT discovery hangs amid other traffic, and it asks
//                                        relayed members.
//
// While it runs:
// an entry's address,    entry.js        Any packet with the entry's ID changes them, and its
//   port, natType,                       sender would get our proofs.
//   proxy and socket
// an entry's peerId      entry.js        The peer does not use a server that has new keys.
// an entry's lastUpdate  servers.js      The peer sends to a dead server for two minutes.
// each lastUpdate        servers.js      After the clock is set back, nobody seems to be silent.
// peers                  names.js        The peer cannot look up a server's name.
// reflectionId, probed,  discovery.js    A NAT discovery hangs if a server dies, a pong is lost or
//   reflectionStage,                     the NAT has several addresses. It does not run again on
//   address, onReady                     a new network.
// address, port          moves.js        The peer's joins keep its old endpoint.
// socketPool and its     pool.js         The runtime does not read from these sockets. The peer
//   sockets                              never closes them, and ignores their errors.
// gate                   retries.js      The peer does not remember a failed punch.
// unpublished            outbox.js       The peer would send an event whose ttl has passed.
// peers, a member's      partners.js     A member keeps its path or relay, even a dead one, and the
//   write and proxy                      peer drops the messages of a member that it has removed.
// a member's lastUpdate  partners.js     rc.8 keeps a dead direct path while joins arrive.
// rates, connections,    leftovers.js    These tables only grow.
//   syncs

const FURTHER_LISTENERS = 16 // of one event

const catchUps = new WeakMap() // by room

/**
 * @param {Bus} peer
 * @param {Core} core
 * @param {Entry[]} entries
 * @param {TokenSupply} credential
 * @param {Given} given
 * @returns {Parts}
 */
function attachParts(peer, core, entries, credential, given) {
  const { signing } = given
  core.getMetrics ??= async () => core.metrics
  const probe = makeProbe(core, entries)
  const eviction = new Eviction(core)
  const outbox = new Outbox(core, credential, eviction)
  trackSending(peer, () => awaitBlobs().then(() => outbox.awaitConfirmations()))
  const budget = new Budget(core)
  const sharing = new Sharing(core, entries, outbox)
  const uploads = new Uploads(core, entries, { outbox, sharing, budget })
  const confirmations = new Confirmations(core, entries, { outbox, uploads }, probe)
  const memory = new Memory(core, { credential, outbox }, given)
  const notices = new Notices(peer, core)
  const inbox = new Inbox(core, memory)
  const largeEvents = new LargeEvents(core, eviction)
  const intake = new Intake(peer, { core, memory, inbox, outbox, largeEvents })
  const catchUp = new CatchUp({ core, outbox, memory, notices, inbox, largeEvents, intake })
  const relays = new Relays(core, entries)
  const prover = new Prover(core, entries, relays, credential)
  const gossip = new Gossip(core, entries)
  const partners = new Partners(core, entries, relays, probe)
  const moves = new Moves(core, entries, relays, partners)
  const eventsAhead = new EventsAhead({ core, outbox })
  const direct = new DirectMessages({ core, entries, budget, relays, partners, eventsAhead })
  /** @type {Parts} */
  const parts = {
    core,
    entries,
    credential,
    budget,
    eventsAhead,
    outbox,
    uploads,
    confirmations,
    eviction,
    largeEvents,
    largeMessages: new LargeMessages(core, notices),
    memory,
    notices,
    inbox,
    intake,
    letters: new Letters(peer, core),
    catchUp,
    relays,
    prover,
    gossip,
    partners,
    direct,
    members: new Members(peer, { core, entries, relays, partners, direct, signing }),
    rosters: new Rosters(core, entries),
    moves
  }
  parts.beats = new Beats(parts)
  parts.copies = new Copies(parts)
  parts.routine = new Routine(parts)
  parts.clones = new Clones(parts)
  confirmations.askIsGone = catchUp.askIsGone
  parts.members.onArrival = room => catchUp.downloads.noteArrival(room)

  wrapMethods(parts)
  wrapMessages(peer, parts, signing)
  peer.setMaxListeners(peer.getMaxListeners() + FURTHER_LISTENERS)
  peer.on('#data', (packet, port, address) => readPacket(peer, parts, packet, { address, port }))
  peer.on('#join', (_packet, partner) => partners.add(partner))
  repairPeersEmitter(peer)
  startChecks(parts)
  return parts
}

/**
 * A call passes through the wrappers from left to right, and then reaches the peer's own method.
 * @param {Parts} parts
 */
function wrapMethods(parts) {
  const { core, entries, outbox, confirmations, eviction, catchUp, prover, gossip, partners } =
    parts
  const { beats, copies, rosters, routine } = parts
  const readers = [catchUp.takeListings, takeConfirmations(confirmations)]
  wrap(
    core,
    'send',
    queuePunchesApart(core),
    releaseEvents(core, outbox),
    proveAndRoute(core, prover),
    dropAfterClose(core)
  )
  wrap(
    core,
    'mcast',
    skipExpired,
    routine.holdJoins,
    noteOwnPackets(gossip, confirmations, catchUp),
    skipHeldEvents(outbox),
    copies.holdOwnCopies
  )
  wrap(core, 'publish', parts.eventsAhead.noteEvents, admitEvents(core, outbox, parts.uploads))
  wrap(core, 'getPeers', copies.skipServed, limitReceivers(core, entries, gossip))
  wrap(core, 'ping', beats.skipHeartbeats, rosters.skipSparePings, skipStrangers(core, gossip))
  wrap(core, 'stream', partners.streamToRemoved)
  wrap(core.cache, 'insert', evictFirst(eviction))
  const carry = carryFreshEvents(outbox, core, gossip, eviction)
  wrap(core, '_onPublish', carry, parts.intake.takePackets, skipEvicted(eviction))
  wrapCallback(core, 'firewall', catchUp.noteRefusals)
  wrap(core, 'onDelete', rememberExpired(eviction))
  wrap(core, 'cachePredicate', withholdRetained(core))
  wrap(core, 'sync', offerInOutage(core, gossip))
  wrap(
    core,
    '_onSync',
    beats.takeBeats,
    rosters.takeRosters,
    ...readers,
    compareInOutage(core, gossip)
  )
  wrap(core, '_onIntro', parts.direct.punchAgain, pauseFailingPunches(core, entries))
  const acceptors = [listenOnPool(core), creditEntriesByAddress(core, entries)]
  wrap(core, '_onConnection', parts.direct.notePunched, ...acceptors)
  wrap(core, 'onInterval', routine.beginHeartbeat, sortExpiredLast(core))
  wrap(core, 'requestReflection', correctDiscovery(core, entries))
  wrap(core, 'close', parts.direct.endAll, outbox.endWaits, catchUp.endWaits, emptySendQueue(core))
}

/**
 * The same for the methods between a room's calls and its packets.
 * @type {(peer: Bus, parts: Parts, signing: Signing) => void}
 */
function wrapMessages(peer, parts, signing) {
  const { core, catchUp, direct, inbox, intake, largeMessages, members, moves } = parts
  const encoders = [
    encryptMeta(core, signing),
    makeHeadsUnique,
    disguiseHello,
    signMessages(core, signing),
    announceBulkyEvents(core, signing)
  ]
  const decoders = [verifyMessages(core, signing), decryptMeta(core)]
  wrap(peer, 'emit', convertPayload, noteTurn, keepTtl)
  wrap(peer, 'subcluster', keepTtlInRoom, noteRooms(catchUp), inbox.watchRoom, members.repairRoom)
  wrap(core, 'join', members.noteJoin, joinInOwnCluster(core))
  const observers = [noteEventsPackets, keepOwnEvents, direct.takePackets, moves.noteSent]
  wrap(core, '_message2packets', intake.takeOwnEvents, ...observers, ...encoders)
  wrap(core, 'onPacket', intake.admitOnlyOurs, ...decoders, members.deliverEvent)
  wrap(core, '_onStream', direct.takeStamped, members.takeHellos, largeMessages.takeFragments)
  wrap(core, 'onStream', ...decoders, intake.skipCopiesOfEvents, members.deliverMessage)
  replaceSocketsListener(peer, '#packet', intake.noteDecoded)
  replaceSocketsListener(peer, '#stream', parts.letters.take)
  wrap(core, 'query', (query, question) => query(escapeJson(question)))
  wrap(core, '_onQuery', skipCopiesOfQueries())
  wrap(core, 'onQuery', (onQuery, question) => onQuery(unescapeJson(question)))
}

/** @type {(catchUp: CatchUp) => Wrapper} */
function noteRooms(catchUp) {
  return async (subcluster, options) => {
    const room = await subcluster(options)
    catchUps.set(room, catchUp)
    return room
  }
}

/**
 * Runs for each received packet, before the peer handles it.
 * @type {(peer: Bus, parts: Parts, packet: Decoded, from: Endpoint) => void}
 */
function readPacket(peer, parts, packet, from) {
  const { core, entries, relays, gossip, partners, moves } = parts
  const { type } = packet
  gossip.read(packet, from)
  relays.read(packet, from)
  // One pong may move an entry, then admit us there, and then release the outbox, in this order.
  if (type === PONG && !findAt(entries, from)) moveEntry(core, entries, packet, from)
  const entry = findAt(entries, from)
  if (type === PONG) {
    // A relay sends connection pongs in the names of our partners.
    if (entry && !packet.message.isConnection) {
      entry.readPong(packet)
      moves.readPong(entry, packet)
      parts.rosters.readPong(entry, packet)
      parts.clones.readPong(entry, packet)
    }
    if (!packet.message.isConnection) parts.uploads.readPong(packet, entry)
    parts.catchUp.sources.readPong(packet, from)
    acceptReflection(core, packet)
  } else if (type === STREAM && packet.usr3.toString('hex') === core.peerId) {
    partners.readMessage(packet, from)
    moves.readMessage(packet)
  } else if (type === PUBLISH && peer.subclusters.has(packet.subclusterId.toString('base64'))) {
    moves.noteEvent()
    if (entry) parts.copies.read(packet, entry)
    if (entry) parts.eventsAhead.noteReturned(packet)
  } else if (type === JOIN) {
    partners.expireDeadPath(packet)
  }
  partners.noteHeard(from)
  parts.members.read(packet, entry)
  if (entry || isOwnJoinOfPartner(core, packet, from)) meetInEveryRoom(peer, core, packet)
}

/** @param {Parts} parts */
function startChecks(parts) {
  const { core, entries, credential, outbox, confirmations, members, moves } = parts
  followNames(core, entries)
  runEachTick(core, [
    () => correctFutureTimes(core),
    () => dropLeftovers(core),
    noticeOutages(core, entries),
    () => outbox.check(),
    () => confirmations.check(),
    () => parts.uploads.check(),
    () => members.check(),
    () => parts.direct.check(),
    () => moves.check(),
    () => parts.clones.check(),
    () => parts.beats.check(),
    () => parts.copies.check(),
    () => parts.largeEvents.check(),
    () => parts.largeMessages.check(),
    () => parts.inbox.check(),
    () => parts.letters.check(),
    () => parts.notices.check(),
    () => parts.catchUp.check(),
    rejoinWhenAdmitted(core, entries),
    askAboutQuota(core, entries),
    reportRefusals(core, entries, credential),
    reportFailedStart(core, entries)
  ])
  superviseDiscovery(core, entries)
}
