/**
 * The application's listeners for the list of members, and for broadcasts.
 *
 * A session never waits for a callback, or calls would wait too. Instead, while a callback is
 * behind, we ask its senders to pause. The queue has space left for the broadcasts in flight.
 */

import { warnOnce } from '../../base/warn.js'
import * as data from '../data.js'
import { Listener } from '../listener.js'
import { BEHIND, MISSING, READY } from './wire.js'

const FIRST_LIST_MS = 800 // a crashed member prolongs the discovery, but must not hide the others
const OVERHEAD_BYTES = 256 // of each waiting broadcast
// The queue of one callback:
const RESUME_BYTES = 8_000_000
const PAUSE_BYTES = 16_000_000
const UNREAD_BYTES_MAX = 64_000_000

/** @import { Broadcast, Member } from './values.js' */
/** @import { Frame } from './wire.js' */

/** One callback of onBroadcast(). */
class Subscriber {
  unreadBytes = 0

  /**
   * @param {string[]} names
   * @param {(broadcast: Broadcast) => unknown} callback
   * @param {() => void} onRead  runs when the queue becomes shorter
   */
  constructor(names, callback, onRead) {
    this.names = new Set(names)
    /** @type {Listener<[Member, Frame]>} */
    this.listener = new Listener(([member, { name, body }]) => {
      this.unreadBytes -= OVERHEAD_BYTES + body.length
      onRead()
      return callback({ name, data: data.decode(body), author: member.id, member })
    }, 'onBroadcast()')
  }

  /**
   * @param {Member} member
   * @param {Frame} frame
   */
  admit(member, frame) {
    if (this.unreadBytes >= UNREAD_BYTES_MAX) return false
    this.unreadBytes += OVERHEAD_BYTES + frame.body.length
    this.listener.put([member, frame])
    return true
  }
}

/** @internal */
export class Audience {
  /** @type {Set<Listener<void>>} */
  #watchers = new Set()
  /** @type {Set<Subscriber>} */
  #subscribers = new Set()
  #hasPaused = false
  #hasList = false
  #room
  #links
  #eventNames

  /**
   * @param {import('../../session_room.js').SessionRoom} room
   * @param {import('./links.js').Links} links
   * @param {import('./waiting.js').Waiting} waiting
   * @param {import('../../base/clock.js').Clock} clock
   * @param {Map<string, true>} eventNames
   */
  constructor(room, links, waiting, clock, eventNames) {
    this.#eventNames = eventNames
    this.#room = room
    this.#links = links
    const firstListMs = clock.now() + FIRST_LIST_MS
    waiting.add(this, () => {
      const isDue = clock.now() >= firstListMs && links.listed().length > 0
      this.#hasList = isDue || !links.isDiscovering
      this.announceMembers()
      return this.#hasList
    })
  }

  /** @param {(members: Member[]) => unknown} callback */
  onMembers(callback) {
    /** @type {Listener<void>} */
    const watcher = new Listener(() => {
      this.#links.warnIfCrowded()
      return callback(this.#links.listed().map(link => link.member))
    }, 'onMembers()')
    this.#watchers.add(watcher)
    if (this.#hasList) watcher.put()
    return () => {
      this.#watchers.delete(watcher)
      watcher.close()
    }
  }

  /**
   * @param {string[]} names
   * @param {(broadcast: Broadcast) => unknown} callback
   */
  onBroadcast(names, callback) {
    const subscriber = new Subscriber(names, callback, () => this.#resumeIfReady())
    this.#subscribers.add(subscriber)
    return () => {
      this.#subscribers.delete(subscriber)
      subscriber.listener.close()
      this.#resumeIfReady()
    }
  }

  announceMembers() {
    if (this.#hasList) for (const watcher of this.#watchers) watcher.replace()
  }

  /**
   * @param {import('./links.js').Link} link
   * @param {Frame} frame
   */
  takeBroadcast(link, frame) {
    const subscribers = [...this.#subscribers].filter(each => each.names.has(frame.name))
    if (!subscribers.length && this.#eventNames.has(frame.name)) {
      warnOnce(
        `'${frame.name}' came as a broadcast, which on() does not get: ` +
          'listen with onBroadcast(), or send() it'
      )
    }
    for (const subscriber of subscribers) {
      const isAdmitted = subscriber.admit(link.member, frame)
      if (subscriber.unreadBytes >= PAUSE_BYTES) {
        this.#hasPaused = true
        this.#links.tellPace(link, isAdmitted ? BEHIND : MISSING)
      }
      if (isAdmitted) continue
      this.#room.count('drop_broadcast_unread')
      warnOnce(
        `the callback for '${frame.name}' is too far behind, and misses broadcasts: ` +
          'make it faster, or use send() and consume()'
      )
    }
  }

  #resumeIfReady() {
    if (!this.#hasPaused) return
    if ([...this.#subscribers].some(each => each.unreadBytes >= RESUME_BYTES)) return
    this.#hasPaused = false
    for (const link of this.#links.byPeer.values()) this.#links.tellPace(link, READY)
  }
}
