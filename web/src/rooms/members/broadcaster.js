/** Sends our broadcasts, in order, once the members are known and their queues have space. */

import { ClosedError, StalledError } from '../../base/errors.js'
import { BACKLOG_BYTES } from './links.js'

const WAITING_MAX = 16_384
const WAITING_BYTES_MAX = 64_000_000

/** @typedef {{to?: import('./links.js').Target[], isReliable: boolean}} Route */

/** @internal */
export class Broadcaster {
  /** @type {Map<(error: unknown) => void, object>} */
  #owners = new Map() // by the function that fails a waiting broadcast
  #waitingBytes = 0
  #hasDiscovered = false
  #room
  #links
  #waiting
  #reach

  /**
   * @param {import('../../session_room.js').SessionRoom} room
   * @param {import('./links.js').Links} links
   * @param {import('./waiting.js').Waiting} waiting
   * @param {import('./reach.js').Reach} reach
   */
  constructor(room, links, waiting, reach) {
    this.#room = room
    this.#links = links
    this.#waiting = waiting
    this.#reach = reach
  }

  /**
   * @param {Uint8Array} payload
   * @param {Route} route
   * @param {import('./waiting.js').Terms} terms
   * @returns {number | Promise<number>} the number of recipients
   */
  broadcast(payload, route, terms) {
    if (this.#owners.size >= WAITING_MAX || this.#waitingBytes >= WAITING_BYTES_MAX) {
      throw this.#stall('too many others are waiting: await each broadcast()')
    }
    const step = () => this.#tryToSend(payload, route)
    const reached = this.#owners.size ? null : step()
    const explain = () => this.#expire()
    return reached ?? this.#repeat({ queue: this, step, explain, bytes: payload.length }, terms)
  }

  /**
   * The members that a broadcast would reach.
   * @param {import('./waiting.js').Terms} terms
   */
  waitForList(terms) {
    const explain = () => new StalledError(this.#explainUnknown())
    return this.#repeat({ queue: 'list', step: () => this.#tryToList(), explain, bytes: 0 }, terms)
  }

  /** @param {object} owner */
  release(owner) {
    for (const [fail, itsOwner] of this.#owners) {
      if (itsOwner !== owner) continue
      fail(new ClosedError('the room was closed during the wait for its members'))
    }
  }

  /**
   * Repeats a step until it has a result. `explain` makes the error of the timeout.
   * @template T
   * @param {{queue: unknown, step: () => T | null, explain: () => Error, bytes: number}} work
   * @param {import('./waiting.js').Terms} terms
   * @returns {Promise<T>}
   */
  #repeat({ queue, step, explain, bytes }, terms) {
    return new Promise((resolve, reject) => {
      const end = () => {
        this.#owners.delete(fail)
        this.#waitingBytes -= bytes
        this.#waiting.remove(queue, attempt)
        stopWatching()
      }
      const fail = (/** @type {unknown} */ error) => {
        end()
        reject(error)
      }
      const attempt = () => {
        const result = step()
        if (result === null) return false
        end()
        resolve(result)
        return true
      }
      const stopWatching = this.#waiting.onExpiry(terms, () =>
        fail(terms.signal?.aborted ? terms.signal.reason : explain())
      )
      this.#owners.set(fail, terms.owner)
      this.#waitingBytes += bytes
      this.#waiting.add(queue, attempt)
    })
  }

  #tryToList() {
    const members = this.#links.listed().map(link => link.member)
    const isDeaf = !members.length && this.#reach.obstacle
    if (isDeaf || this.#links.isDiscovering) return null
    this.#links.warnIfCrowded()
    return members
  }

  #explainUnknown() {
    return `the members are not known yet: ${this.#reach.obstacle?.message ?? 'raise timeoutMs'}`
  }

  /**
   * Returns the number of recipients, or null if it has to wait.
   * @param {Uint8Array} payload
   * @param {Route} route
   */
  #tryToSend(payload, { to, isReliable }) {
    this.#hasDiscovered = this.#knowsMembers()
    if (!this.#hasDiscovered) return null
    if (!to) this.#links.warnIfCrowded()
    const chosen = to?.flatMap(target => this.#links.find(target))
    const links = chosen ? [...new Set(chosen)] : this.#links.listed()
    if (!isReliable) {
      const ready = links.filter(link => !link.isBehind)
      for (const { peer } of ready) this.#room.send(peer, payload, false)
      return ready.length
    }
    if (links.some(link => this.#isSlow(link))) return null
    return links.filter(link => this.#links.send(link, payload)).length
  }

  /** An empty list proves nothing while we are offline, or have just come back. */
  #knowsMembers() {
    if (this.#links.byPeer.size) return this.#hasDiscovered || !this.#links.isDiscovering
    return this.#reach.isOnline && !this.#links.isDiscovering
  }

  /**
   * A member that may have crashed holds up nobody.
   * @param {import('./links.js').Link} link
   */
  #isSlow({ isBehind, peer }) {
    const isFull = isBehind || this.#room.queuedBytes(peer) >= BACKLOG_BYTES
    return isFull && !this.#room.isSilent(peer)
  }

  #expire() {
    return this.#knowsMembers()
      ? this.#stall('a member is too slow: send less, or pass `reliable: false`')
      : this.#stall(this.#explainUnknown())
  }

  /** @param {string} reason */
  #stall(reason) {
    this.#room.count('broadcasts_stalled')
    return new StalledError(`the broadcast was not sent, because ${reason}`)
  }
}
