/** A subcluster as a program sees it, and the other peers in it. */

import { toHex } from './base/bytes.js'
import { ClosedError, HistoryError, NetworkError } from './base/errors.js'
import { Emitter, eventIdOf } from './base/events.js'
import { refuseUnknown } from './base/known.js'
import { Receipt, SUCCEEDED } from './base/receipt.js'
import { Vacancies } from './base/vacancies.js'
import { Failures } from './delivery/failures.js'
import { find } from './delivery/sessions/finder.js'
import { History } from './delivery/reading/history.js'
import { count as parseCount, milliseconds } from './base/parse.js'
import { warnOnce } from './base/warn.js'
import { Streams } from './streams.js'
import { Share, Users } from './share.js'
import { START, isCursor } from './wire/logwire.js'

export const TIMEOUT_MS = 60_000
const OPEN_MS = 30_000
const ROOM_OPTIONS = [
  ...['key', 'sharedKey', 'signingKeys', 'replay', 'latest', 'ordered', 'after'],
  ...['presence', 'writer', 'socketPeers', 'clearSignatures', 'sessionsOnly', 'public']
]
const SIGNALLING = ['signal', 'mesh', 'stream'].map(name => eventIdOf(`srpnode.js ${name}`))

/** @typedef {import('./wire/packing.js').Value} Value */
/** @typedef {import('./base/events.js').Message} Message */
/** @typedef {import('./delivery/failures.js').Undelivered} Undelivered */
/** @typedef {import('./core/route.js').PathKind} PathKind */
/** @typedef {{packetId: Uint8Array, clock: number}} Parent  usually a Message */
/**
 * @typedef {Record<'#join' | '#leave' | '#path', Peer> & {'#undelivered': Undelivered}}
 *   MemberEvents
 */

/**
 * @typedef {object} SendOptions
 * @property {boolean} [reliable]  false: never wait and never report, as for a cursor position
 * @property {number | string} [timeoutMs]  how long to wait for room in the queue: 60 s
 */

/**
 * @typedef {object} PublishOptions
 * @property {number | string} [ttlMs]  a deadline of at most six hours; without it, a node keeps
 *   the event for a week by default
 * @property {Parent | null} [parent]  the event that this one replies to
 */

/** @param {SendOptions} [how] */
function readSendOptions(how) {
  refuseUnknown(how, ['reliable', 'timeoutMs'])
  return {
    reliable: how?.reliable ?? true,
    timeoutMs: milliseconds(how?.timeoutMs ?? TIMEOUT_MS, 'timeoutMs')
  }
}

/**
 * @param {number | null | undefined} value
 * @param {string} name
 */
function readCount(value, name) {
  if (value === undefined || value === null) return undefined
  const count = parseCount(value, name)
  if (Number.isInteger(count) && count >= 0) return count
  throw new RangeError(`${name}: must be a number of events, not ${value}`)
}

/** @param {Record<string, any>} options  of Network.subcluster() */
export function readRoomOptions(options) {
  refuseUnknown(options, ROOM_OPTIONS)
  const after = options.after ?? undefined
  const ordered = Boolean(options.ordered)
  if (after !== undefined && !ordered) throw new TypeError('after: needs `ordered: true`')
  if (after !== undefined && after !== '' && !isCursor(after)) {
    throw new RangeError(`after: pass the cursor of a message, or '' for the start, not ${after}`)
  }
  return { after, ordered, replay: options.replay, latest: readCount(options.latest, 'latest') }
}

/**
 * The restrictions among the options of Network.subcluster(), without the owner's key.
 * @param {Record<string, any>} options
 * @returns {import('./wire/ownership.js').Rules | null}
 */
export function readRules({ presence, writer, socketPeers, clearSignatures, sessionsOnly }) {
  const hasWriter = writer !== undefined && writer !== null
  presence = Boolean(presence ?? !hasWriter)
  const isOrdinary = presence && !hasWriter
  if (socketPeers && !isOrdinary) {
    throw new TypeError('socketPeers: needs a room with presence, and without `writer`')
  }
  if (clearSignatures && !socketPeers) throw new TypeError('clearSignatures: needs `socketPeers`')
  if (socketPeers) return { socketPeers, clearSignatures, sessionsOnly }
  return isOrdinary ? null : { presence, ...(hasWriter && { role: 'writer' }) }
}

/**
 * @param {Subcluster} room  which is joined already
 * @param {Pick<Subcluster, 'ordered' | 'packer'>} wanted
 * @internal
 */
export function checkSameOptions(room, wanted) {
  /** @param {typeof wanted} each */
  const describe = ({ ordered, packer: { isSessionsOnly, rules } }) => ({
    ordered,
    presence: rules.presence ?? true,
    socketPeers: Boolean(rules.socketPeers),
    clearSignatures: Boolean(rules.clearSignatures),
    sessionsOnly: isSessionsOnly
  })
  const has = describe(room)
  const wants = describe(wanted)
  const name = Object.keys(has).find(each => has[each] !== wants[each])
  if (!name) return
  throw new TypeError(`${name}: the room is joined with \`${name}: ${has[name]}\`; leave it first`)
}

/** @param {Parent} parent */
function readParent({ packetId, clock }) {
  const isId = packetId instanceof Uint8Array && packetId.length === 32
  if (isId && Number.isInteger(clock)) return { packetId, clock }
  throw new TypeError('parent: pass a message from a listener or from history()')
}

/**
 * Where a peer is, and how it is reached.
 * @typedef {object} Place
 * @property {string} address
 * @property {number} port
 * @property {number} natType  31 static, 15 and 7 easy, 5 hard
 * @property {boolean} isProxied  it is reached through another peer
 */

/** @typedef {{'#direct': boolean, '#path': PathKind, '#undelivered': Undelivered}} PeerEvents */

/**
 * Another peer of a subcluster. `on` hears what it streams to us, and #direct: whether a page can
 * be reached without a server now.
 * @extends {Emitter<PeerEvents>}
 */
export class Peer extends Emitter {
  capabilities = 0
  /** @internal */
  failures = new Failures()

  /**
   * @param {Subcluster} subcluster
   * @param {string} peerId  64 hex digits
   * @param {Place} place
   * @internal
   */
  constructor(subcluster, peerId, place) {
    super()
    this.jobs = subcluster.jobs
    this.subcluster = subcluster
    this.peerId = peerId
    this.place = place
    /** Whether messages are acknowledged. To Socket peers they are best effort. */
    this.reliable = false
    /** @type {Uint8Array | null} its signing key; of a best-effort peer, after its first message */
    this.publicKey = null
  }

  /**
   * The path in use; #path reports changes. A gateway counts as a relay.
   * @returns {PathKind}
   */
  get path() {
    return this.subcluster.network.pathTo(this)
  }

  /** Whether no server stands between us. */
  get direct() {
    return this.subcluster.network.isDirect(this)
  }

  /**
   * Sends an event to this peer alone, and returns once it is queued. A later failure is reported
   * by #undelivered and by flush().
   * @param {string} event
   * @param {Value} value
   * @param {SendOptions} [how]
   */
  async emit(event, value, how = {}) {
    await this.subcluster.courier.send(this, event, value, readSendOptions(how))
  }

  /**
   * Opens a byte stream to a server of this peer. Throws StreamsUnsupportedError,
   * StreamRefusedError, UnreachableError.
   * @param {string} name
   * @param {{timeoutMs?: number | string}} [how]  30 s
   * @returns {Promise<import('./streams.js').Connection>}
   */
  async openConnection(name, { timeoutMs = OPEN_MS } = {}) {
    return this.subcluster.streams.open(this, name, milliseconds(timeoutMs, 'timeoutMs'))
  }

  /**
   * Waits until the peer has all messages so far. Throws DeliveryError, StalledError.
   * @param {number | string} [timeoutMs]
   */
  async flush(timeoutMs = TIMEOUT_MS) {
    const { courier } = this.subcluster
    await this.failures.check(courier.settle(milliseconds(timeoutMs, 'timeoutMs'), this))
  }
}

/**
 * @typedef {Record<'#synced' | '#gap', Subcluster> & Record<'#error' | '#warning', Error> &
 *   {'#history': boolean}} LogEvents
 */

/** @typedef {MemberEvents & LogEvents & {'#message': Message}} RoomEvents */

/**
 * A partition of the cluster: all who hold its shared key. Made by Network.subcluster().
 * @extends {Emitter<RoomEvents>}
 */
export class Subcluster extends Emitter {
  /** @internal @type {(event: string, listener: any) => void} */
  listenerAdded = (event, listener) => this.hints?.noteListener(event, listener)
  /** @internal @type {import('./wire/packing.js').Packer} */
  packer
  /** @internal @type {import('./delivery/sessions/courier.js').Courier} */
  courier = null // set by the network
  /** @internal @type {import('./delivery/publishing/census.js').Census} */
  census = null // set by the network; not in a frame
  /** @internal */
  failures = new Failures()
  /** @internal @type {import('./delivery/reading/hints.js').Hints} */
  hints = null // set by the network; not in a frame
  /** @internal */
  kept = new History()
  /** @internal */
  users = new Users()
  #hasWarnedOfMemory = false
  /** @type {boolean | null} whether the room has a log; null until that is known */
  hasHistory = false
  /** Whether we have caught up with the log and are following it. */
  synced = false
  /** @internal */
  streams

  /**
   * @param {import('./network.js').Network} network
   * @param {import('./wire/packing.js').Packer} packer
   * @internal
   */
  constructor(network, packer, ordered = false) {
    super()
    /** Whether only history delivers its events, one at a time. */
    this.ordered = ordered
    /** @type {Uint8Array | null} the public key of its only writer, or of an inbox's reader */
    this.owner = packer.rules?.owner ?? null
    /** Whether we have the owner's private key. */
    this.isOwner = Boolean(packer.isOwner)
    this.jobs = network.jobs
    this.vacancies = new Vacancies(this)
    this.network = network
    this.packer = packer
    this.streams = new Streams({
      pipeTo: peer => this.courier.pipeTo(peer),
      native: network.streams,
      count: name => network.core?.count(name)
    })
    this.id = toHex(packer.subclusterId)
    /** @type {Map<string, Peer>} */
    this.peers = new Map() // by peerId
  }

  /**
   * Publishes an event to all members, present or not. Returns the ids of its packets.
   * @param {string} event
   * @param {Value} value
   * @param {PublishOptions} [how]
   * @returns {Promise<Uint8Array[]>}
   */
  async emit(event, value, how = {}) {
    refuseUnknown(how, ['ttlMs', 'parent'])
    const ttlMs = milliseconds(how?.ttlMs, 'ttlMs')
    this.network.loopWatch?.noteEmit()
    return this.courier.writer.publish(event, value, {
      ttlMs,
      parent: how?.parent && readParent(how.parent)
    })
  }

  /** Whether the operator allows snapshot(). It is false until the log has responded. */
  get allowsSnapshots() {
    return Boolean(this.hasHistory && this.network.log?.allowsSnapshots)
  }

  /**
   * Adds an event to the log, and in the same commit drops the events up to the cursor `replaces`.
   * Returns its cursor. A `partial` one drops nothing, but also fits into a full room. Throws
   * HistoryError: `gone` if the log has already dropped more, `denied`, `quota` or `no_history`.
   * @param {string} event
   * @param {Value} value
   * @param {{replaces: string, partial?: boolean}} how
   * @returns {Promise<string>}
   */
  async snapshot(event, value, how) {
    refuseUnknown(how, ['replaces', 'partial'])
    const replaces = how?.replaces === '' ? START : how?.replaces
    if (!isCursor(replaces)) {
      throw new RangeError(`replaces: pass the cursor of a message from the log, not ${replaces}`)
    }
    const snapshot = { replaces, partial: Boolean(how.partial) }
    return this.courier.writer.publishSnapshot(event, value, snapshot)
  }

  /**
   * Deletes events from the log of a room that we own: all of a writer's, or the letters before the
   * first one that the listeners of an inbox have not finished. Returns the cursor of that letter,
   * if there is one. Throws HistoryError, StalledError.
   * @param {{through?: string, timeoutMs?: number | string}} [how]  `through`: only up to a cursor
   * @returns {Promise<string | undefined>}
   */
  async erase(how = {}) {
    refuseUnknown(how, ['through', 'timeoutMs'])
    const through = how?.through ?? undefined
    if (through !== undefined && !isCursor(through)) {
      throw new RangeError(`through: pass the cursor of a message from the log, not '${through}'`)
    }
    return this.courier.reader.erase(
      through,
      milliseconds(how?.timeoutMs ?? TIMEOUT_MS, 'timeoutMs')
    )
  }

  /** @param {string} method */
  #checkPresence(method) {
    if (this.packer.rules?.presence !== false) return
    throw new NetworkError(`${method}() needs a room with presence: use emit(), or another room`)
  }

  /**
   * Sends an event to all present members, like Peer.emit(). Returns for how many it was queued.
   * @param {string} event
   * @param {Value} value
   * @param {SendOptions} [how]
   * @returns {Promise<number>}
   */
  async stream(event, value, how = {}) {
    this.#checkPresence('stream')
    return this.courier.broadcast(event, value, readSendOptions(how))
  }

  /**
   * Waits until all events so far are confirmed. Throws DeliveryError, StalledError.
   * @param {number | string} [timeoutMs]
   */
  async flush(timeoutMs = TIMEOUT_MS) {
    const settling = this.courier.settle(milliseconds(timeoutMs, 'timeoutMs'))
    const waiting = this.network.unlessRefused?.(settling) ?? settling // not in a frame
    await this.failures.check(waiting, () => this.network.publisher?.explainStall())
  }

  /**
   * The published events in memory, ours included, in causal order.
   * @param {string} [event]  only those with this name
   */
  history(event) {
    if (this.hints) this.hints.hasCalledHistory = true
    if (this.kept.hasShrunk && !this.#hasWarnedOfMemory) {
      this.#hasWarnedOfMemory = true
      const text = 'history() lacks older events: all rooms share half of memoryBytes, so raise it'
      this.warnOfEvents(text, 'memory_bytes', [])
    }
    const messages = this.kept.list(event && eventIdOf(event))
    for (const message of messages) message.event ||= event ?? this.names.get(message.eventId) ?? ''
    return messages
  }

  /**
   * The next older events of the log, oldest first; none at its start. Throws HistoryError,
   * StalledError.
   * @param {number} [count]
   * @param {number | string} [timeoutMs]
   * @returns {Promise<Message[]>}
   */
  async older(count = 50, timeoutMs = TIMEOUT_MS) {
    const waitMs = milliseconds(timeoutMs, 'timeoutMs')
    const messages = await this.courier.reader.older(readCount(count, 'count'), waitMs)
    for (const message of messages) message.event = this.names.get(message.eventId) ?? ''
    return messages
  }

  /**
   * The member with a peer ID or public key, also in a room that is too large to list everyone.
   * It then stays in `peers`. Throws UnreachableError, ClosedError.
   * @param {string | Uint8Array} member  a peer ID, or a public key of 32 bytes
   * @param {number | string} [timeoutMs]  30 s
   * @returns {Promise<Peer>}
   */
  async find(member, timeoutMs = OPEN_MS) {
    this.#checkPresence('find')
    const waitMs = milliseconds(timeoutMs, 'timeoutMs')
    return find(this, member, waitMs, (...what) => this.courier.lookUp(...what))
  }

  /**
   * Calls the handler for each byte stream that a member opens to this name.
   * @param {string} name
   * @param {import('./streams.js').Handler} handler
   * @returns {{close: () => void}}
   */
  startServer(name, handler) {
    this.#checkPresence('startServer')
    return this.streams.serve(name, handler)
  }

  /**
   * Turns one call of subcluster() or inbox() into a share, which can leave without ending the room
   * for other callers. Throws ClosedError if the room was left.
   */
  share() {
    if (this.isClosed) {
      throw new ClosedError('this room was left: call subcluster() again for each share')
    }
    return new Share(this)
  }

  /** Stops being a member, for all callers that have joined this room. */
  leave() {
    if (!this.isClosed) this.users.warnIfShared()
    this.network.leave(this)
  }

  /**
   * Notes where a peer is.
   * @param {string} peerId
   * @param {Place} place
   * @param {Pick<Peer, 'reliable' | 'publicKey' | 'capabilities'>} [session]
   * @internal
   */
  meet(peerId, place, session) {
    const known = this.peers.get(peerId)
    const peer = Object.assign(known ?? new Peer(this, peerId, place), { place }, session)
    this.peers.set(peerId, peer)
    this.census?.noteListed(peer)
    if (!known) this.announce('#join', peer)
    else if (session) this.handOut('#session', peer)
    return peer
  }

  /**
   * @param {string} event
   * @param {Peer} peer
   * @internal
   */
  announce(event, peer) {
    if (this.isClosed) return
    this.handOut(event, peer)
    this.network.handOut(event, peer)
  }

  /**
   * @param {string} peerId
   * @param {PathKind} kind
   * @param {PathKind} before
   * @internal
   */
  announcePath(peerId, kind, before) {
    const peer = this.peers.get(peerId)
    if (!peer) return
    peer.handOut('#path', kind)
    if ([kind, before].includes('relay')) peer.handOut('#direct', kind !== 'relay')
    this.announce('#path', peer)
  }

  /**
   * Forgets a peer that has left.
   * @param {string} peerId
   * @internal
   */
  lose(peerId) {
    this.census?.noteGone(peerId)
    const peer = this.peers.get(peerId)
    if (!peer) return
    this.peers.delete(peerId)
    this.streams.lose(peer)
    this.announce('#leave', peer)
    peer.end()
  }

  /**
   * Hands a message to all who listen.
   * @param {import('./base/events.js').Message} message
   * @param {Receipt} [receipt]  learns when they have finished, also if nobody listens
   * @internal
   */
  deliver(message, receipt = new Receipt()) {
    const peer = this.peers.get(message.peerId)
    const isSignalling = message.peerId && SIGNALLING.includes(message.eventId)
    const awaited = isSignalling ? undefined : receipt
    if (peer && message.signed) peer.publicKey ??= message.publicKey
    if (!message.peerId) this.kept.add(message)
    this.handOutMessage(message, awaited)
    peer?.handOutMessage(message, awaited)
    if (!isSignalling) this.handOut('#message', message, receipt)
    if (receipt.terms.hasLog) this.hints?.noteEvent(message.eventId, receipt.hasListener)
    receipt.settle(SUCCEEDED)
  }

  /**
   * Adds an event to the history only: it is ours, or was delivered before a restart.
   * @param {Message} message
   * @internal
   */
  keep(message) {
    if (!message.peerId && this.kept.add(message)) this.handOut('#kept', message)
  }

  /**
   * @param {boolean | null} hasHistory
   * @internal
   */
  noteHistory(hasHistory) {
    if (hasHistory !== this.hasHistory && hasHistory !== null) this.handOut('#history', hasHistory)
    this.hasHistory = hasHistory
    this.hints?.checkHistorySoon()
  }

  /**
   * @param {boolean} isSynced
   * @internal
   */
  noteSynced(isSynced) {
    if (isSynced !== this.synced) this.handOut(isSynced ? '#synced' : '#unsynced', this)
    if (isSynced && !this.synced) this.vacancies.noteSynced()
    this.synced = isSynced
  }

  /**
   * While history is unreachable, the events that gossip brings are live ones.
   * @internal
   */
  get isCatchingUp() {
    return this.hasHistory !== false && !this.synced && !this.network.log?.problem
  }

  /**
   * Like noteWarning(), but each one names other events, so none is left out.
   * @param {string} text
   * @param {string} code
   * @param {string[]} cursors
   * @internal
   */
  warnOfEvents(text, code, cursors, isLogged = true) {
    const error = new HistoryError(text, code)
    error.cursors = cursors.filter(Boolean)
    const isHeard = this.hasListener('#warning') && !this.isClosed && !this.jobs.isClosing
    if (isHeard) this.handOut('#warning', error)
    else if (isLogged) console.warn(`srpnode: ${text}`)
  }

  /**
   * @param {Error} error
   * @internal
   */
  noteError(error) {
    this.handOut('#error', error)
    if (!this.hasListener('#error')) warnOnce(`cannot read history, retrying: ${error.message}`)
  }

  /**
   * @param {Error} error  which explains itself
   * @internal
   */
  noteProblem(error) {
    this.handOut('#error', error)
    if (!this.hasListener('#error')) warnOnce(error.message)
  }

  /**
   * Reports a problem that leaves the room working.
   * @param {Error} error
   * @internal
   */
  noteWarning(error) {
    this.handOut('#warning', error)
    if (this.isClosed || !this.hasListener('#warning')) warnOnce(error.message)
  }

  /** @internal */
  end() {
    if (!this.isClosed) this.handOut('#closed', undefined)
    super.end()
    this.courier.reader.close()
    this.streams.close()
    for (const peer of this.peers.values()) peer.end()
  }

  /**
   * For a host page whose frame is closing: receives nothing more, but can emit until leave().
   * @internal
   */
  stopReceiving() {
    this.end()
    this.courier.reader.isLeft = false
  }
}
