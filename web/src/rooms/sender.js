/**
 * Puts the events of one room into the outbox, and tells each caller what became of its event.
 *
 *   BLOCKED --the room's queue has space--> STORING --the state has it--> QUEUED --commit--> done
 *
 * queue() returns at QUEUED, and send() at the commit.
 *
 * Invariants:
 *   - Events enter the outbox in the order of the calls.
 *   - NotAcceptedError means that neither the outbox nor the server has the event.
 *   - After StillQueuedError or queue(), the event leaves the outbox only by its commit, by
 *     discard(), or by a close() that throws DeliveryError.
 */

import { ClosedError, StalledError, StateError } from '../base/errors.js'
import { LogicalClock } from '../delivery/reading/logical.js'
import { RoomState } from '../delivery/state/state.js'
import { MESSAGE_BYTES_MAX, hashName } from '../wire/packing.js'
import { encode } from './data.js'
import { NoHistoryError, NotAcceptedError, StillQueuedError } from './errors.js'
import { Hold } from './hold.js'
import { toEvent, toQueuedEvent } from './records.js'
import { until } from './waiting.js'

const BLOCKED_MAX = 65_536

/** @typedef {import('../delivery/publishing/publisher.js').Entry} Entry */
/** @typedef {import('./arguments.js').Wait} Wait */

/**
 * A send() or queue() that has not returned.
 * @typedef {object} Call
 * @property {string} name
 * @property {Uint8Array} payload
 * @property {number} ticket
 * @property {boolean} awaitsCommit
 * @property {(outcome: any) => void} resolve
 * @property {(error: unknown) => void} reject
 * @property {() => void} [cancel]  its timeout
 * @property {Entry} [entry]  from STORING on
 * @property {import('./schema.js').RoomEvent<string, any, any>} [event]
 * @property {Promise<void>} [storing]
 */

const networkClosed = () =>
  new ClosedError('the network was closed before the events were stored: use room.close() instead')

/** @param {Error & {code?: string}} refusal */
function toNotAccepted(refusal) {
  if (refusal instanceof NoHistoryError) return refusal
  const code = refusal.name === 'AccessError' ? 'denied' : refusal.code
  const error = new NotAcceptedError(`the event was not accepted: ${refusal.message}`, code)
  if (refusal.cause) error.cause = refusal.cause
  return error
}

/** @internal */
export class Sender {
  /** @type {Set<(entry: Entry) => void>} */
  watchers = new Set() // told of each entry that enters or leaves the outbox
  /** @type {string | undefined} */
  lastCursor // of our newest commit
  /** @type {Set<Call>} */
  #blocked = new Set()
  /** @type {Set<Call>} */
  #accepted = new Set()
  #isReviewDue = false
  #isClosed = false
  /** @type {Error | undefined} */
  #loss

  /**
   * @param {import('./status.js').Server} server
   * @param {import('../wire/packing.js').Packer} packer
   * @param {import('./status.js').RoomStatus} status
   */
  constructor(server, packer, status) {
    this.server = server
    this.network = server.network
    this.publisher = server.network.publisher
    this.packer = packer
    this.status = status
    this.hold = new Hold(this.network, packer.roomId)
    this.logical = new LogicalClock(new RoomState(), this.network.clock)
    this.publisher.promised.watchers.set(packer.roomId, entry => this.#noteChange(entry))
  }

  get #queue() {
    return this.publisher.promised.queues.get(this.packer.roomId)
  }

  /** @returns {Set<Entry>} */
  get entries() {
    return this.#queue?.entries ?? new Set()
  }

  /** That of the oldest event, which may be waiting for its turn among other rooms. */
  get #place() {
    const [oldest] = this.entries
    return this.publisher.appender.places.get(oldest)
  }

  /** Why the server refuses this room's events, unless a call waits for its next response. */
  findRefusal() {
    const isStale = this.network.log.retries.isStale(this.#place) && this.#hasSpace()
    return this.server.findObstacle() ?? (isStale ? null : this.#queue?.refusal)
  }

  /** @type {(name: string, data: unknown, wait: Wait) => Promise<any>} */
  send(name, data, wait) {
    const encoded = this.#encode(name, data)
    this.network.log.retries.hasten(this.#place)
    const refusal = this.findRefusal()
    if (refusal) throw toNotAccepted(refusal)
    return this.#submit(encoded, true, wait)
  }

  /** @type {Sender['send']} */
  async queue(name, data, wait) {
    if (!this.publisher.spool.isUsed) {
      throw new StateError(
        'queue() keeps events in a state: pass the option `state`, or use send()'
      )
    }
    if (!this.network.log.isUsed) throw this.server.findObstacle()
    const storing = this.#submit(this.#encode(name, data), false, wait)
    // In Node.js, storing gives the sockets no turn.
    return storing.finally(() => this.network.clock.yieldIfDue())
  }

  /**
   * @param {string} name
   * @param {unknown} data
   */
  #encode(name, data) {
    this.status.usesEvents = true
    hashName(name) // throws for an invalid one
    const payload = encode(data)
    if (payload.length <= MESSAGE_BYTES_MAX) return { name, payload }
    const text = `an event has at most ${MESSAGE_BYTES_MAX} bytes: send larger data with upload()`
    throw new NotAcceptedError(text, 'too_large')
  }

  /**
   * @param {Pick<Call, 'name' | 'payload'>} encoded
   * @param {boolean} awaitsCommit
   * @param {Wait} wait
   */
  #submit({ name, payload }, awaitsCommit, wait) {
    wait.signal?.throwIfAborted()
    const ticket = this.network.progress.issueTicket()
    if (this.#blocked.size >= BLOCKED_MAX) throw this.#noteFull()
    return new Promise((resolve, reject) => {
      /** @type {Call} */
      const call = { name, payload, ticket, awaitsCommit, resolve, reject }
      call.cancel = this.hold.onExpiry(wait, () => this.#stopWaiting(call))
      this.#blocked.add(call)
      this.#unblock()
    })
  }

  /** A full queue makes callers wait only while it can drain. */
  #unblock() {
    for (const call of this.#blocked) {
      const { code, ok } = this.status.current
      if (this.#hasSpace()) this.#accept(call)
      else if (ok || code === 'connecting') return
      else this.#stopWaiting(call)
    }
  }

  /** Only an outage starts a backlog, so that a fast sender cannot get far ahead of the server. */
  #hasSpace() {
    if (!this.#queue?.isFull) return true
    const packetsMax = this.network.state.storage?.backlogPackets ?? 0
    const isNeeded = this.#queue.isBacklog || !this.status.current.ok
    return isNeeded && this.publisher.promised.packets < packetsMax
  }

  /** @param {Call} call */
  #accept(call) {
    const { packer, publisher } = this
    const { name, payload, ticket } = call
    const { packets, message } = packer.packOwn(name, payload, { clock: this.logical.tick() })
    const fields = { event: name, packer, packets, ticket, expiresMs: null, isPromised: true }
    this.#blocked.delete(call)
    this.#accepted.add(call)
    call.event = toEvent(name, message, null)
    call.entry = publisher.reserve(fields)
    if (call.awaitsCommit) {
      call.entry.committed = cursor => this.#succeed(call, cursor)
      call.entry.rejected = error => this.#noteRejection(call, error)
    }
    call.storing = publisher.acceptPromised(call.entry).then(
      () => void (call.awaitsCommit || this.#finishQueueing(call)),
      error => this.#fail(call, new NotAcceptedError(error.message, 'state'))
    )
  }

  /** @param {Call} call  of queue() */
  #finishQueueing(call) {
    if (call.entry.isWritten) return this.#succeed(call, null)
    if (this.publisher.isClosed) return this.#fail(call, networkClosed())
    const problem = 'the browser has withdrawn the state, so the event is queued only in memory'
    const text = `${problem}: do not send it again, but await flush()`
    this.#fail(call, new StillQueuedError(text, call.event))
  }

  /**
   * Returns whether the caller was still waiting.
   * @param {Call} call
   */
  #finish(call) {
    call.cancel()
    if (call.entry) call.entry.rejected = undefined // from now on, a refusal holds the event
    return this.#accepted.delete(call) || this.#blocked.delete(call)
  }

  /**
   * @param {Call} call
   * @param {string | null} cursor
   */
  #succeed(call, cursor) {
    if (this.#finish(call)) call.resolve({ ...call.event, cursor })
  }

  /**
   * @param {Call} call
   * @param {unknown} error
   */
  #fail(call, error) {
    if (this.#finish(call)) call.reject(error)
  }

  /**
   * @param {Call} call
   * @param {Error} error
   */
  #noteRejection(call, error) {
    if (!(error instanceof ClosedError)) this.#refuse(call, error)
    else if (this.publisher.spool.isDurable) this.#stopWaiting(call)
    else this.#fail(call, networkClosed())
  }

  /**
   * The caller may send the event again, so the state must drop it first.
   * @param {Call} call
   * @param {Error} refusal
   */
  async #refuse(call, refusal) {
    this.#finish(call)
    this.publisher.remove(call.entry)
    await this.network.state.save()
    call.reject(toNotAccepted(refusal))
  }

  /** @param {Call} call */
  async #stopWaiting(call) {
    if (this.#blocked.has(call)) return this.#fail(call, this.#noteFull())
    await call.storing
    const obstacle = !this.network.log.isSettled && this.server.findLastObstacle()
    const refusal = obstacle || this.#queue?.refusal
    const isUnsent = call.awaitsCommit && this.#accepted.has(call) && !call.entry.appends
    if (refusal && isUnsent) return this.#refuse(call, refusal)
    const problem = `the server has not confirmed '${call.name}' yet (${this.explainDelay()})`
    const text = `${problem}. It stays queued: do not send it again, but await flush()`
    this.#fail(call, new StillQueuedError(text, call.event))
  }

  #noteFull() {
    this.network.core.count('outbox_full')
    this.network.progress.notifySoon()
    const text = `the room's outbox is full (${this.explainDelay()}): await flush(), and send again`
    return new NotAcceptedError(text, 'outbox_full')
  }

  explainDelay() {
    const { message, ok } = this.status.current
    return ok ? 'the server has not responded' : message
  }

  /** @param {Entry} [entry] */
  #noteChange(entry) {
    this.lastCursor = entry?.cursor ?? this.lastCursor
    if (entry) for (const watcher of this.watchers) watcher(entry)
    if (this.#isReviewDue) return
    this.#isReviewDue = true
    queueMicrotask(() => this.review()) // the publisher is in the middle of a change
  }

  /** Acts on a change of the server or the queue. */
  review() {
    this.#isReviewDue = false
    this.status.update()
    this.#unblock()
    this.network.progress.notifySoon()
    const refusal = this.#accepted.size > 0 && this.findRefusal()
    if (!refusal) return
    for (const call of this.#accepted) {
      const { entry } = call
      if (!call.awaitsCommit || entry.queuedMs === undefined || this.#isInFlight(entry)) continue
      if (entry.appends) this.#stopWaiting(call)
      else this.#refuse(call, refusal)
    }
  }

  /** @param {Entry} entry */
  #isInFlight(entry) {
    const { inFlight, uploading } = this.publisher.appender
    return inFlight.has(entry) || uploading === entry
  }

  /**
   * Whether an event up to this ticket is unconfirmed.
   * @param {number} ticket
   */
  isPending(ticket) {
    const [entry] = this.entries
    const [call] = this.#blocked
    return entry?.ticket <= ticket || call?.ticket <= ticket
  }

  /** Whether a caller's event is not in the state yet. */
  get isStoring() {
    return [...this.#accepted].some(({ entry }) => entry.queuedMs === undefined)
  }

  /** @param {Wait} wait */
  async flush(wait) {
    this.hold.end()
    this.network.log.retries.hasten(this.#place)
    const { progress } = this.network
    const { ticket } = progress
    await until(progress, () => this.#isClosed || !this.isPending(ticket), wait)
    if (this.#loss) throw this.#loss
    if (this.publisher.isClosed) throw networkClosed()
    if (!this.isPending(ticket)) return
    if (this.#isClosed) throw new ClosedError('the room was closed while its events were queued')
    const problem = `${this.entries.size} event(s) are still queued (${this.explainDelay()})`
    throw new StalledError(`${problem}: flush again, but do not send them again`)
  }

  /** @param {Wait} wait */
  async discard(wait) {
    const { log } = this.network
    log.noteCall()
    const isRefused = () =>
      this.server.findLastObstacle() ?? this.#queue?.refusal ?? this.#queue?.limit
    // The server may yet store an event that is on its way.
    const isSettled = () =>
      log.isSettled && !this.isStoring && ![...this.entries].some(at => this.#isInFlight(at))
    while (isRefused() && !isSettled()) {
      if (await until(this.network.progress, () => !isRefused() || isSettled(), wait)) continue
      throw new StalledError('the server has not responded to the last attempt: discard again')
    }
    const refusal = isRefused()
    if (!refusal) return []
    for (const call of this.#accepted) if (call.awaitsCommit) this.#refuse(call, refusal)
    const entries = [...this.entries]
    for (const entry of entries) this.publisher.remove(entry)
    await this.network.state.save()
    return entries.map(toQueuedEvent)
  }

  /**
   * Ends the waiting calls.
   * @param {Error} [loss]  if the client gives the queued events up
   */
  async close(loss) {
    this.#isClosed = true
    if (this.entries.size) this.#loss = loss
    this.publisher.promised.watchers.delete(this.packer.roomId)
    this.network.progress.notifySoon()
    if (loss) for (const call of this.#accepted) this.#fail(call, loss)
    await Promise.all([...this.#blocked, ...this.#accepted].map(call => this.#stopWaiting(call)))
  }
}
