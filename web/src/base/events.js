/** Events for programs: callbacks by name, and the messages that they get. */

import { sha256 } from '@noble/hashes/sha2.js'
import { toBytes, toHex, toText } from './bytes.js'
import { Callback } from './callback.js'
import { startTimer } from './clock.js'
import { ClosedError, SilentError } from './errors.js'
import { EventIterator } from './iterator.js'
import { Jobs } from './jobs.js'
import { Once } from './once.js'
import { milliseconds } from './parse.js'
import { DOUBTFUL, INTERRUPTED } from './receipt.js'
import { carriesMessages } from './vacancies.js'
import { warnOnce } from './warn.js'

const IDLE_NAMES_MAX = 1024 // without a listener; history() and #message still show them
const OWN_EVENTS = [
  ...['#ready', '#offline', '#error', '#undelivered', '#join', '#leave', '#path', '#message'],
  ...['#stream', '#history', '#synced', '#unsynced', '#gap', '#closed', '#direct', '#application'],
  '#warning'
]
const INTERNAL_EVENTS = ['#cached', '#kept', '#session']

/** The payload of an event, with its origin. `String(message)` is its text. */
export class Message extends Uint8Array {
  event = '' // its name, if this program listens to it
  eventId = '' // SHA-256 of the name, hex: only this hash travels
  /** @type {Uint8Array} */
  packetId = new Uint8Array() // of the first packet
  /** @type {Uint8Array} */
  publicKey = new Uint8Array() // the sender's Ed25519 key
  verified = false // a member sent payload, name, key and time, in the last 30 hours
  signed = false // the holder of `publicKey` has signed it. Socket peers offer no more
  sentMs = 0 // since 1970, by the sender's clock; 0 if unverified
  keptMs = 0 // peers cache it for at most this time after it came
  peerId = '' // the sender's, hex, if the event was streamed
  hops = 0 // relays, as the packet tells
  /** @type {Uint8Array | null} the key that signed payload, name, time and room */
  author = null
  clock = 0 // logical time of a published event
  /** @type {Uint8Array | null} packetId of the event that this one replies to */
  parent = null
  cursor = '' // its place in the room's log, if it came from there
  /** @type {Uint8Array} 32 bytes that identify the event, also if a member replays it */
  id = new Uint8Array()
  /** @internal @type {import('../wire/packing.js').Trace | null} */
  trace = null

  static get [Symbol.species]() {
    return Uint8Array
  }

  /** The payload as JSON. Throws SyntaxError. */
  json() {
    return JSON.parse(toText(this))
  }

  toString() {
    return toText(this)
  }
}

/**
 * What the callback of an event receives: the application's own events carry a Message.
 * @template Events
 * @template {string} Name
 * @typedef {Name extends keyof Events ? Events[Name]
 *   : Name extends `#${string}` ? any : string extends Name ? any : Message} ValueOf
 */

/** @param {string} event */
export const eventIdOf = event => toHex(sha256(toBytes(event)))

/**
 * Callbacks by event name. Names that begin with # are the peer's own.
 * @template [Events={}]
 */
export class Emitter {
  /** @internal @type {Map<string, Map<object, Callback | Once>>} */
  callbacks = new Map()
  /** @internal @type {Map<EventIterator<any>, string>} */
  iterators = new Map() // with the names of their events
  /** @internal @type {Map<string, string>} */
  names = new Map() // by the hash that travels
  /** @internal @type {Set<string>} */
  idleNames = new Set()
  /** @internal */
  jobs = new Jobs() // rooms and peers use those of their network
  /** @internal @type {import('./vacancies.js').Vacancies | null} */
  vacancies = null // only rooms have them
  /** @internal @type {((event: string, listener: object) => void) | null} */
  listenerAdded = null
  /** @internal @type {(() => void)[]} */
  sleepers = []
  /** @internal @type {Set<(error: Error) => void>} */
  waiting = new Set()
  isClosed = false

  /**
   * Calls back for each event of that name.
   * @template {(keyof Events & string) | (string & {})} Name
   * @param {Name} event
   * @param {(value: ValueOf<Events, Name>) => unknown} callback
   */
  on(event, callback) {
    if (this.callbacks.get(event)?.has(callback)) return this
    const listener = new Callback(event, callback, this.jobs, () => this.notifyWaiting())
    this.attach(event, callback, listener)
    return this
  }

  /**
   * Removes a callback. The events that already wait for it are still delivered.
   * @template {(keyof Events & string) | (string & {})} Name
   * @param {Name} event
   * @param {(value: ValueOf<Events, Name>) => unknown} callback
   */
  off(event, callback) {
    if (this.detach(event, callback)) this.vacancies?.dismiss(event)
    return this
  }

  /**
   * The next event of that name. Throws SilentError, ClosedError.
   * @template {(keyof Events & string) | (string & {})} Name
   * @param {Name} event
   * @param {number | string} [timeoutMs]
   * @returns {Promise<ValueOf<Events, Name>>}
   */
  once(event, timeoutMs = 60_000) {
    return new Promise((resolve, reject) => {
      timeoutMs = milliseconds(timeoutMs, 'timeoutMs')
      const end = () => {
        cancel()
        this.waiting.delete(closed)
        if (this.detach(event, listener)) this.vacancies?.leaveOnce(event, listener.backlog)
      }
      const listener = new Once(value => {
        end()
        queueMicrotask(() => resolve(value)) // the callbacks for this event start first
      })
      /** @param {Error} error */
      const closed = error => {
        end()
        reject(error)
      }
      const silence = `no '${event}' within ${timeoutMs} ms: does any peer send it?`
      const cancel = startTimer(timeoutMs, () => closed(new SilentError(silence)))
      this.waiting.add(closed)
      if (this.isClosed) closed(new ClosedError('this peer is closed'))
      else this.attach(event, listener, listener)
    })
  }

  /**
   * Iterates over the events of that name, from now until this object is closed. Throws
   * StalledError at the point where a slow reader has missed events.
   * @template {(keyof Events & string) | (string & {})} Name
   * @param {Name} event
   * @returns {AsyncIterableIterator<ValueOf<Events, Name>>}
   */
  events(event) {
    this.learnName(event)
    const iterator = new EventIterator(event, this.jobs, {
      advanced: () => this.notifyWaiting(),
      detach: () => this.iterators.delete(iterator) && this.retireName(event),
      left: inHand => {
        if (this.vacancies) return this.vacancies.leaveLoop(iterator, inHand)
        for (const job of inHand) this.jobs.end(job, DOUBTFUL)
        iterator.backlog.settleAll(INTERRUPTED)
      }
    })
    this.iterators.set(iterator, event)
    this.vacancies?.admit(event, iterator)
    this.listenerAdded?.(event, iterator)
    if (this.isClosed) iterator.end()
    return iterator
  }

  /**
   * @internal
   * @param {string} event
   * @param {object} key
   * @param {Callback | Once} listener
   */
  attach(event, key, listener) {
    this.learnName(event)
    if (!this.callbacks.has(event)) this.callbacks.set(event, new Map())
    this.callbacks.get(event).set(key, listener)
    this.vacancies?.admit(event, listener)
    this.listenerAdded?.(event, listener)
  }

  /**
   * Returns whether it was there.
   * @internal
   * @param {string} event
   * @param {object} key
   */
  detach(event, key) {
    const listeners = this.callbacks.get(event)
    if (!listeners?.delete(key)) return false
    if (!listeners.size) this.callbacks.delete(event)
    this.retireName(event)
    return true
  }

  /**
   * The names of the listeners for messages, #message included.
   * @internal
   */
  get listenedNames() {
    return [...this.callbacks.keys(), ...this.iterators.values()].filter(carriesMessages)
  }

  /**
   * @internal
   * @param {string} eventId
   */
  listensTo(eventId) {
    return this.hasListener('#message') || this.hasListener(this.names.get(eventId))
  }

  /**
   * @internal
   * @param {string} event
   */
  learnName(event) {
    this.idleNames.delete(event)
    this.notifyWaiting()
    if (!event.startsWith('#')) this.names.set(eventIdOf(event), event)
    else if (!OWN_EVENTS.includes(event) && !INTERNAL_EVENTS.includes(event)) {
      warnOnce(`there is no event '${event}': use ${OWN_EVENTS.join(', ')}`)
    }
  }

  /**
   * @internal
   * @param {string} event
   */
  retireName(event) {
    if (this.hasListener(event) || this.idleNames.add(event).size <= IDLE_NAMES_MAX) return
    const [oldest] = this.idleNames
    this.idleNames.delete(oldest)
    this.names.delete(eventIdOf(oldest))
  }

  /**
   * @internal
   * @param {string} event
   */
  hasListener(event) {
    return this.callbacks.get(event)?.size > 0 || [...this.iterators.values()].includes(event)
  }

  /**
   * @internal
   * @param {string} event
   * @param {any} value
   * @param {import('./receipt.js').Receipt} [receipt]  learns when the listeners have finished
   */
  handOut(event, value, receipt) {
    if (receipt) this.vacancies?.put(event, value, receipt)
    for (const [iterator, name] of this.iterators) {
      if (name === event) iterator.put(value, receipt?.share())
    }
    for (const each of this.callbacks.get(event)?.values() ?? []) each.put(value, receipt?.share())
  }

  /**
   * @internal
   * @param {Message} message
   * @param {import('./receipt.js').Receipt} [receipt]
   */
  handOutMessage(message, receipt) {
    const name = this.names.get(message.eventId)
    if (name === undefined) return
    message.event = name
    this.handOut(name, message, receipt)
  }

  /**
   * Whether a listener has a long backlog, or reading waits for one to return.
   * @internal
   */
  get isBehind() {
    if (this.vacancies?.isWaiting) return true
    return this.#listLongBacklogs().length > 0
  }

  /**
   * The events that the listeners with a long backlog have taken, together.
   * @internal
   */
  countTaken() {
    return this.#listLongBacklogs().reduce((sum, backlog) => sum + backlog.taken, 0)
  }

  #listLongBacklogs() {
    const found = []
    for (const { backlog } of this.iterators.keys()) if (backlog.isBehind) found.push(backlog)
    for (const listeners of this.callbacks.values()) {
      for (const { backlog } of listeners.values()) if (backlog.isBehind) found.push(backlog)
    }
    return found
  }

  /**
   * Resolves when a listener has made progress, or at the end.
   * @internal
   * @returns {Promise<void>}
   */
  waitForListeners() {
    return new Promise(resolve => this.sleepers.push(resolve))
  }

  /** @internal */
  notifyWaiting() {
    if (this.sleepers.length) for (const resolve of this.sleepers.splice(0)) resolve()
  }

  /** @internal */
  end() {
    this.isClosed = true
    this.vacancies?.close()
    this.notifyWaiting()
    for (const iterator of this.iterators.keys()) iterator.end()
    for (const closed of [...this.waiting]) {
      closed(new ClosedError('the peer was closed while it waited'))
    }
  }
}
