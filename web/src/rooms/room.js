/** An application's handle of a room. It checks arguments, and ends its listeners when it closes. */

import {
  WAIT_OPTIONS,
  checkAfter,
  checkCount,
  checkCursor,
  checkFunction,
  checkOptions,
  describeNames,
  readNames,
  readWait
} from './arguments.js'
import { Consumer } from './consumer.js'
import { closedRoom } from './errors.js'
import { follow } from './follower.js'
import { Listener } from './listener.js'
import { CLOSED } from './status.js'
import { DELETED, toPayload } from './values/layout.js'
import { onAbort } from './waiting.js'
import { Watch } from './watch.js'

const CONSUME_OPTIONS = ['after', 'until', 'onGap', 'onCursor', ...WAIT_OPTIONS]
const TRANSFER_OPTIONS = ['onProgress', ...WAIT_OPTIONS]
const TRANSFER_TIMEOUT_MS = 60_000

/** @import { Caller, TransferOptions } from './attachments/attachments.js' */
/** @import { Source, Target } from './attachments/files.js' */
/** @import { Attachment } from './attachments/layout.js' */
/** @import { ConsumeOptions, DataArguments, EventName, EventOf, EventsOf } from './schema.js' */
/** @import { GapHandler, Schema, Status, WaitOptions, WatchedList } from './schema.js' */
/** @import { BroadcastOf, BroadcastsOf, CallArguments, CallsOf } from './members/schema.js' */
/** @import { HandlerOf, PresenceOf, ResultOf } from './members/schema.js' */
/** @import { BroadcastOptions, Member } from './members/values.js' */
/** @import { Reader } from './reader.js' */
/** @import { ValueName, ValueOf, ValuesOf } from './values/schema.js' */

/**
 * Omitted data is null. An explicit undefined is more likely a mistake, so encoding refuses it.
 * @param {any[]} rest  the arguments after the name
 */
const readData = rest => (rest.length ? rest[0] : null)

/**
 * @param {WaitOptions | undefined} options
 * @param {string} call
 */
function readWaitOptions(options = {}, call) {
  checkOptions(options, WAIT_OPTIONS, call)
  return readWait(options)
}

/**
 * Everybody who knows one secret of an application. Made by join() or Client.join().
 * @template {Schema} [S={}]
 */
export class Room {
  /** @type {Set<() => void>} */
  #removers = new Set()
  #isClosed = false
  /** @type {Promise<void> | undefined} */
  #closing
  #client
  #shared
  #attachments
  #leave

  /**
   * @param {import('./client.js').Client} client
   * @param {import('./shared.js').SharedRoom} shared
   * @param {import('./attachments/attachments.js').Attachments} attachments
   * @param {(wait: import('./arguments.js').Wait, handle: object) => Promise<void>} leave
   * @internal
   */
  constructor(client, shared, attachments, leave) {
    this.#client = client
    this.#shared = shared
    this.#attachments = attachments
    this.#leave = leave
    /** @type {string} such as '1a2b-3c4d': equal for all who have the same application and secret */
    this.fingerprint = shared.fingerprint
    shared.handles.add(this)
  }

  /** @returns {import('./client.js').Client} */
  get client() {
    return this.#client
  }

  /**
   * Whether the room works now, and if not, why.
   * @returns {Status}
   */
  get status() {
    if (this.#isClosed) return CLOSED
    this.#shared.status.update()
    return this.#shared.status.current
  }

  /**
   * With a tag, Vue does not wrap this object in a Proxy, which would lack its private fields.
   * @internal
   */
  get [Symbol.toStringTag]() {
    return 'Room'
  }

  toString() {
    return `Room ${this.fingerprint} of '${this.#shared.server.application}' (${this.status.code})`
  }

  /**
   * Calls back with the current status, and then with each change.
   * @param {(status: Status) => unknown} callback
   * @returns {() => void} removes the listener
   */
  onStatus(callback) {
    this.#checkOpen()
    const { listeners } = this.#shared.status
    const listener = new Listener(callback, 'onStatus()')
    listener.put(this.status)
    listeners.add(listener)
    return this.#adopt(() => {
      listeners.delete(listener)
      if (this.#isClosed) listener.put(CLOSED)
      else listener.close()
    })
  }

  /**
   * Returns the event once the server has stored it. Throws NotAcceptedError, or at the timeout or
   * the signal StillQueuedError, after which the event must not be sent again.
   * @template {EventName<S>} Name
   * @param {Name} name
   * @param {DataArguments<EventsOf<S>[Name], WaitOptions>} rest
   * @returns {Promise<EventOf<S, Name>>}
   */
  async send(name, ...rest) {
    this.#useServer()
    return this.#shared.sender.send(name, readData(rest), readWaitOptions(rest[1], 'send'))
  }

  /**
   * Returns the event once it is in `state`, where it waits until the server stores it. Throws
   * StateError, or NotAcceptedError if the outbox is full.
   * @template {EventName<S>} Name
   * @param {Name} name
   * @param {DataArguments<EventsOf<S>[Name], WaitOptions>} rest
   * @returns {Promise<EventOf<S, Name, null>>}
   */
  async queue(name, ...rest) {
    this.#checkOpen()
    return this.#shared.sender.queue(name, readData(rest), readWaitOptions(rest[1], 'queue'))
  }

  /**
   * The number of our events that the server has not confirmed yet.
   * @returns {number}
   */
  get queued() {
    return this.#shared.sender.entries.size
  }

  /**
   * Waits until the server has stored all events so far. Throws StalledError at the timeout.
   * @param {WaitOptions} [options]
   * @returns {Promise<void>}
   */
  async flush(options) {
    this.#useServer()
    await this.#shared.sender.flush(readWaitOptions(options, 'flush'))
  }

  /**
   * Drops the queued events if the server is refusing them, and returns them.
   * @param {WaitOptions} [options]
   * @returns {Promise<EventOf<S, EventName<S>, null>[]>}
   */
  async discard(options) {
    this.#checkOpen()
    return /** @type {any} */ (this.#shared.sender.discard(readWaitOptions(options, 'discard')))
  }

  /**
   * Calls back for each event from now on, ours included, also across outages.
   * @template {EventName<S>} Name
   * @param {Name | readonly Name[]} names
   * @param {(event: EventOf<S, Name>) => unknown} callback
   * @param {Pick<ConsumeOptions, 'after' | 'onGap'>} [options]
   * @returns {() => void} removes the listener
   */
  on(names, callback, options = {}) {
    checkOptions(options, ['after', 'onGap'], 'on')
    checkAfter(options.after)
    const reader = this.#createReader(readNames(names))
    checkFunction(callback, `the callback of on(${describeNames(reader.names)})`)
    for (const name of reader.names.values()) this.#shared.eventNames.set(name, true)
    this.#runUntilStopped(reader, () => follow(reader, callback, options))
    return this.#adopt(() => reader.stop())
  }

  /**
   * The newest events, oldest first. `complete` is false if the search met a gap.
   * Throws NoHistoryError, AccessError, StalledError.
   * @template {EventName<S>} Name
   * @param {Name | readonly Name[]} names
   * @param {number} [count]
   * @param {WaitOptions & {before?: string | null}} [options]  `before`: a cursor, to page back
   * @returns {Promise<EventOf<S, Name>[] & {complete: boolean}>}
   */
  async latest(names, count = 1, options = {}) {
    checkCount(count, 'count')
    checkOptions(options, ['before', ...WAIT_OPTIONS], 'latest')
    const before = options.before ?? undefined
    if (before !== undefined) checkCursor(before, 'before')
    return this.#readOnce(readNames(names), readWait(options), async reader => {
      const { events, gap } = await reader.lookBack(count, before)
      if (gap) console.warn('srpnode: latest() skips events that the server has lost')
      return events
    })
  }

  /**
   * About how many events of all names the server has after a cursor or 'start'. Throws as latest().
   * @param {string} cursor
   * @param {WaitOptions} [options]
   * @returns {Promise<number>}
   */
  async countAfter(cursor, options) {
    checkCursor(cursor, 'cursor', 'start')
    const wait = readWaitOptions(options, 'countAfter')
    return this.#readOnce(new Map(), wait, reader => reader.countAfter(cursor))
  }

  /**
   * Calls back with a new list at each change: all events, or the newest `latest` and those that
   * follow. Our unsent events come last, with `pending: true`. Returns the function that removes
   * the listener. Its older() adds earlier events to the list, and returns them. With `localFirst`,
   * the first list is the one that it showed last time.
   * @template {EventName<S>} Name
   * @param {Name | readonly Name[]} names
   * @param {(events: WatchedList<S, Name>) => unknown} callback
   * @param {{latest?: number, onGap?: GapHandler}} [options]
   * @returns {(() => void) & {older: (count?: number, options?: WaitOptions) =>
   *   Promise<EventOf<S, Name>[] & {complete: boolean}>}}
   */
  watch(names, callback, options = {}) {
    checkFunction(callback, 'the callback of watch()')
    checkOptions(options, ['latest', 'onGap'], 'watch')
    if (options.latest !== undefined) checkCount(options.latest, 'latest', 1)
    const watch = new Watch(
      this.#createReader(readNames(names)),
      this.#shared.sender,
      callback,
      options.onGap
    )
    const copy = this.#shared.copies?.openList(watch.reader.names, options.latest)
    this.#runUntilStopped(watch.reader, () => watch.run(options.latest, copy))
    const older = async (count = 50, how = {}) => {
      checkCount(count, 'count')
      const wait = readWaitOptions(how, 'older')
      return this.#readOnce(watch.reader.names, wait, reader => watch.older(reader, count))
    }
    const remove = this.#adopt(() => watch.close())
    return Object.assign(remove, { older })
  }

  /**
   * Handles one event at a time. The position passes an event only when the handler has returned,
   * and the room is still open. If the handler throws, so does consume(), and the next consume()
   * starts with that event. Also throws GapError, NoHistoryError and StateError.
   * @template {EventName<S>} Name
   * @param {Name | readonly Name[]} names
   * @param {(event: EventOf<S, Name>) => unknown} handler
   * @param {ConsumeOptions} [options]
   * @returns {Promise<string>} the position, as a value for `after`
   */
  async consume(names, handler, options = {}) {
    const { positions } = this.#shared
    checkFunction(handler, 'the handler of consume()')
    checkOptions(options, CONSUME_OPTIONS, 'consume')
    checkAfter(options.after)
    if ((options.until ?? 'end') !== 'end') throw new RangeError("until must be 'end', or left out")
    if (!options.after && !positions.isDurable) {
      throw new TypeError(
        'consume() needs to know where to start: join with the option `state`, ' +
          "or pass `after` with a cursor, 'start' or 'now'"
      )
    }
    const settings = { ...options, ...readWait(options) }
    const consumer = new Consumer(
      this.#createReader(readNames(names)),
      positions,
      handler,
      settings
    )
    const remove = this.#adopt(() => consumer.close())
    return consumer.run().finally(remove)
  }

  /**
   * The current version of a value, or null if it has none. Throws UnreadableValueError,
   * NotAcceptedError, StalledError.
   * @template {ValueName<S>} Name
   * @param {Name} name
   * @param {WaitOptions} [options]
   * @returns {Promise<ValueOf<S, Name> | null>}
   */
  async getValue(name, options) {
    if (Array.isArray(options)) {
      throw new TypeError('getValue() takes no default: use `version?.data ?? []` on its result')
    }
    const wait = readWaitOptions(options, 'getValue')
    return this.#transfer(wait, caller => this.#shared.values.get(name, caller))
  }

  /**
   * Stores up to 40 kB of JSON data or bytes, and erases the version before. After
   * UnknownOutcomeError, the change may be stored; after any other error, it is not.
   * @template {ValueName<S>} Name
   * @param {Name} name
   * @param {ValuesOf<S>[Name]} data
   * @param {WaitOptions} [options]
   * @returns {Promise<ValueOf<S, Name>>}
   */
  async setValue(name, data, options) {
    const wait = readWaitOptions(options, 'setValue')
    const payload = toPayload(data)
    return this.#useValues().overwrite(name, payload, wait, this)
  }

  /**
   * Changes a value atomically, and returns the resulting version. Throws the errors of getValue()
   * and setValue(). An expired value causes NotAcceptedError with the code 'expired'.
   * @template {ValueName<S>} Name
   * @param {Name} name
   * @param {(data: ValuesOf<S>[Name] | null) => ValuesOf<S>[Name]} update  gets a copy, and may
   *   run several times. If it throws or returns equal data, nothing is stored
   * @param {WaitOptions & {allowExpired?: boolean}} [options]  `allowExpired`: the function also
   *   gets null for a value that has expired
   * @returns {Promise<ValueOf<S, Name>>}
   */
  async updateValue(name, update, options = {}) {
    checkOptions(options, ['allowExpired', ...WAIT_OPTIONS], 'updateValue')
    return this.#useValues().update(name, update, readWait(options), this, options.allowExpired)
  }

  /**
   * Erases a value. Throws the errors of setValue().
   * @param {ValueName<S>} name
   * @param {WaitOptions} [options]
   * @returns {Promise<void>}
   */
  async deleteValue(name, options) {
    const wait = readWaitOptions(options, 'deleteValue')
    await this.#useValues().overwrite(name, DELETED, wait, this)
  }

  /**
   * Calls back with the current version or null, and then with each change. A slow callback skips
   * to the newest version. An unreadable version is only logged.
   * @template {ValueName<S>} Name
   * @param {Name} name
   * @param {(value: ValueOf<S, Name> | null) => unknown} callback
   * @returns {() => void} removes the listener
   */
  onValue(name, callback) {
    this.#checkOpen()
    const { network, server, status, values } = this.#shared
    if (!network.log.isUsed) throw server.findObstacle()
    status.usesEvents = true
    return this.#adopt(values.watch(name, callback))
  }

  /**
   * Replaces the value that other members see as our `presence`, of at most 4096 bytes. Rapid
   * changes are merged, and the last one arrives.
   * @param {PresenceOf<S> | null} data
   */
  setPresence(data) {
    this.#useMembers().setPresence(data)
  }

  /**
   * Calls back with the other present members: after a short discovery, and then at each change.
   * @param {(members: Member<PresenceOf<S>>[]) => unknown} callback
   * @returns {() => void} removes the listener
   */
  onMembers(callback) {
    return this.#adopt(this.#useMembers().onMembers(callback))
  }

  /**
   * Waits for the discovery, and returns the other present members. Throws StalledError with the
   * reason if the client cannot know them in time.
   * @param {WaitOptions} [options]
   * @returns {Promise<Member<PresenceOf<S>>[]>}
   */
  async members(options) {
    return this.#useMembers().waitForList(this, options)
  }

  /**
   * Sends data to the other present members, and stores nothing. Returns their number once it is
   * queued. Throws StalledError if it could not be sent, or TooLargeError.
   * @template {keyof BroadcastsOf<S> & string} Name
   * @param {Name} name
   * @param {DataArguments<BroadcastsOf<S>[Name], BroadcastOptions>} rest
   * @returns {Promise<number>}
   */
  async broadcast(name, ...rest) {
    return this.#useMembers().broadcast(this, name, readData(rest), rest[1])
  }

  /**
   * Calls back for each broadcast of another member.
   * @template {keyof BroadcastsOf<S> & string} Name
   * @param {Name | readonly Name[]} names
   * @param {(broadcast: BroadcastOf<S, Name>) => unknown} callback
   * @returns {() => void} removes the listener
   */
  onBroadcast(names, callback) {
    return this.#adopt(this.#useMembers().onBroadcast(names, callback))
  }

  /**
   * Responds to the calls of this name with what the handler returns. Handlers run side by side.
   * The text of a CallError reaches the caller; any other error is only logged here.
   * @template {keyof CallsOf<S> & string} Name
   * @param {Name} name
   * @param {HandlerOf<S, Name>} handler
   * @returns {() => void} removes the handler
   */
  handle(name, handler) {
    return this.#adopt(this.#useMembers().handle(name, handler))
  }

  /**
   * Runs a member's handler at most once, and returns its result. It waits for an absent member
   * until the timeout. Throws CallError, TooLargeError.
   * @template {keyof CallsOf<S> & string} Name
   * @param {Member | string} member  an entry of onMembers(), or an ID
   * @param {Name} name
   * @param {CallArguments<S, Name>} rest
   * @returns {Promise<ResultOf<CallsOf<S>[Name]>>}
   */
  async call(member, name, ...rest) {
    return this.#useMembers().call(this, member, name, readData(rest), rest[1])
  }

  /**
   * Stores a file on the server, and returns a small reference to put into an event. Throws
   * NotAcceptedError or StalledError. A failed or cancelled call erases its parts.
   * @param {Source} file
   * @param {TransferOptions & {name?: string, type?: string}} [options]
   * @returns {Promise<Attachment>}
   */
  async upload(file, options = {}) {
    checkOptions(options, ['name', 'type', ...TRANSFER_OPTIONS], 'upload')
    return this.#transfer(options, caller => this.#attachments.upload(file, caller))
  }

  /**
   * Fetches and verifies the file of a reference. With `to`, it writes the file to that stream and
   * ends it. Throws AttachmentError or StalledError.
   * @template {Target | undefined} [To=undefined]
   * @param {Attachment} reference
   * @param {TransferOptions & {to?: To}} [options]
   * @returns {Promise<To extends undefined ? File : void>}
   */
  async download(reference, options = {}) {
    checkOptions(options, ['to', ...TRANSFER_OPTIONS], 'download')
    return this.#transfer(options, caller => this.#attachments.download(reference, caller))
  }

  /**
   * Erases a file that a client with our ID has uploaded. Throws AttachmentError.
   * @param {Attachment} reference
   * @param {WaitOptions} [options]
   * @returns {Promise<void>}
   */
  async removeUpload(reference, options) {
    const wait = readWaitOptions(options, 'removeUpload')
    await this.#transfer(wait, caller => this.#attachments.remove(reference, caller))
  }

  /**
   * The caller's signal ends the work, and so does closing.
   * @param {TransferOptions} options
   * @param {(caller: Caller) => Promise<any>} work
   */
  async #transfer(options, work) {
    this.#useServer()
    const { signal } = options
    const { timeoutMs } = readWait({ signal, timeoutMs: options.timeoutMs ?? TRANSFER_TIMEOUT_MS })
    const ending = new AbortController()
    const remove = this.#adopt(() => ending.abort(closedRoom()))
    const cancel = onAbort(signal, () => ending.abort(signal.reason))
    this.#shared.status.usesEvents = true
    try {
      return await work({ ...options, timeoutMs, signal: ending.signal })
    } finally {
      cancel()
      remove()
    }
  }

  /**
   * Removes this handle's listeners, and flushes. While connected, it finishes the changes of
   * values that have begun. It never waits for a handler. A room from join() also closes its
   * client, which throws DeliveryError if it has to give events up.
   * @param {WaitOptions} [options]
   * @returns {Promise<void>}
   */
  async close(options) {
    const wait = readWaitOptions(options, 'close')
    if (this.#closing) return this.#closing.catch(() => {}) // the first caller gets the error
    this.end()
    this.#closing = this.#leave(wait, this)
    return this.#closing
  }

  /** @internal */
  end() {
    this.#isClosed = true
    this.#shared.release(this)
    for (const remove of this.#removers) remove()
  }

  #useServer() {
    this.#checkOpen()
    this.#shared.network.log.noteCall()
  }

  #useValues() {
    this.#useServer()
    this.#shared.status.usesEvents = true
    return this.#shared.values
  }

  #useMembers() {
    this.#checkOpen()
    return this.#shared.useMembers()
  }

  #checkOpen() {
    if (this.#isClosed) throw closedRoom()
  }

  /**
   * Returns a function that runs the cleanup once. Closing calls it too.
   * @param {() => void} cleanUp
   */
  #adopt(cleanUp) {
    const remove = () => {
      if (this.#removers.delete(remove)) cleanUp()
    }
    this.#removers.add(remove)
    return remove
  }

  /** @param {import('./arguments.js').Names} names */
  #createReader(names) {
    this.#useServer()
    const { network, server } = this.#shared
    if (!network.log.isUsed || network.log.isAbsent) throw server.findObstacle()
    return this.#shared.createReader(names)
  }

  /**
   * @param {Reader} reader
   * @param {() => Promise<void>} read
   */
  async #runUntilStopped(reader, read) {
    try {
      await read()
    } catch (error) {
      if (!reader.signal.aborted) throw error
    }
  }

  /**
   * @param {import('./arguments.js').Names} names
   * @param {import('./arguments.js').Wait} wait
   * @param {(reader: Reader) => Promise<any>} read
   */
  async #readOnce(names, { timeoutMs, signal }, read) {
    const reader = this.#createReader(names)
    const remove = this.#adopt(() => reader.stop(closedRoom()))
    const cancel = onAbort(signal, () => reader.stop(signal.reason))
    reader.timeoutMs = timeoutMs
    reader.stopAtObstacle()
    try {
      return await read(reader)
    } finally {
      cancel()
      remove()
    }
  }
}
