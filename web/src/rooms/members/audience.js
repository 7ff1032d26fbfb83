/** The application's listeners for the list of members, and for broadcasts. */

import { warnOnce } from '../../base/warn.js'
import * as data from '../data.js'
import { Listener } from '../listener.js'

const FIRST_LIST_MS = 800 // a crashed member prolongs the discovery, but must not hide the others
const UNREAD_MAX = 65_536
const UNREAD_BYTES_MAX = 64_000_000

/** @import { Broadcast, Member } from './values.js' */
/** @import { Frame } from './wire.js' */

/** One callback of onBroadcast(). A session never waits for it, or calls would wait too. */
class Subscriber {
  #unreadBytes = 0

  /**
   * @param {string[]} names
   * @param {(broadcast: Broadcast) => unknown} callback
   */
  constructor(names, callback) {
    this.names = new Set(names)
    /** @type {Listener<[Member, Frame]>} */
    this.listener = new Listener(([member, { name, body }]) => {
      this.#unreadBytes -= body.length
      return callback({ name, data: data.decode(body), author: member.id, member })
    }, 'onBroadcast()')
  }

  /**
   * @param {Member} member
   * @param {Frame} frame
   */
  admit(member, frame) {
    if (this.listener.size >= UNREAD_MAX || this.#unreadBytes >= UNREAD_BYTES_MAX) return false
    this.#unreadBytes += frame.body.length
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
    const subscriber = new Subscriber(names, callback)
    this.#subscribers.add(subscriber)
    return () => {
      this.#subscribers.delete(subscriber)
      subscriber.listener.close()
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
      if (subscriber.admit(link.member, frame)) continue
      this.#room.count('drop_broadcast_unread')
      warnOnce(
        `the callback for '${frame.name}' is too far behind, and misses broadcasts: ` +
          'make it faster, or use send() and consume()'
      )
    }
  }
}
