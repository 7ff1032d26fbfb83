/** The positions of consume() in the state: one for each room and name, with one user at a time. */

import { StateError } from '../base/errors.js'
import { RoomState } from '../delivery/state/state.js'
import { isCursor } from '../wire/logwire.js'
import { onAbort } from './waiting.js'

/** @internal */
export class Positions {
  /** @type {Set<string>} */
  #taken = new Set() // hashes of names
  /** @type {Map<string, string>} */
  #failed = new Map() // without a state: where consume() has thrown, until it next returns

  /**
   * @param {import('../network.js').Network} network
   * @param {string} roomId
   */
  constructor({ clock, state }, roomId) {
    this.clock = clock
    this.state = state
    this.roomId = roomId
    this.isDurable = Boolean(state.storage)
  }

  /** @param {string} hash */
  #keyOf(hash) {
    return `room/${this.roomId}/consumed/${hash}`
  }

  /** The state forgets a room that is not used for long. */
  touch() {
    new RoomState(this.state, this.roomId).touch(this.clock.time())
  }

  /**
   * Reserves names until `release` is aborted. Waits while another tab has one. Throws StateError.
   * @param {import('./arguments.js').Names} names
   * @param {AbortSignal} release
   */
  async take(names, release) {
    if (!this.isDurable) return
    const { state } = this
    const hashes = [...names.keys()].sort() // so that two tabs cannot wait for each other
    const busy = hashes.find(hash => this.#taken.has(hash))
    if (busy) {
      throw new StateError(
        `consume('${names.get(busy)}') is already running with the state '${state.name}': ` +
          'stop it first, or give each worker its own state'
      )
    }
    for (const hash of hashes) this.#taken.add(hash)
    onAbort(release, () => hashes.forEach(hash => this.#taken.delete(hash)))
    for (const hash of state.tabs ? hashes : [])
      await this.#takeFromTabs(this.#keyOf(hash), release)
    state.note(`room/${this.roomId}/used`, state.advanceAge(this.clock.time()))
  }

  /**
   * @param {string} key
   * @param {AbortSignal} release
   */
  async #takeFromTabs(key, release) {
    const { state } = this
    const unlock = await state.attempt(() => state.tabs.lockKey(key))
    onAbort(release, () => state.save().then(unlock))
    release.throwIfAborted()
    await state.reload(key)
  }

  /**
   * @param {string} hash
   * @returns {string | undefined} a cursor, or 'start'
   */
  get(hash) {
    if (!this.isDurable) return this.#failed.get(hash)
    const key = this.#keyOf(hash)
    const saved = this.state.entries.get(key)
    if (saved === undefined || saved === 'start' || isCursor(saved)) return saved
    throw this.state.damaged(key)
  }

  /**
   * A power failure can undo this, and so repeat events.
   * @param {Map<string, string>} cursors  by the hash of a name
   */
  save(cursors) {
    for (const [hash, cursor] of cursors) {
      if (this.get(hash) !== cursor) this.state.note(this.#keyOf(hash), cursor)
    }
    return this.state.save()
  }

  /**
   * Without a state, a retry with `after: 'now'` would otherwise skip the event that has failed.
   * @param {string} hash
   * @param {string} [cursor]  none if consume() has returned
   */
  noteFailure(hash, cursor) {
    if (cursor && !this.isDurable) this.#failed.set(hash, cursor)
    else this.#failed.delete(hash)
  }

  /**
   * For a first position, whose loss would move 'now' and so skip events. Throws StateError.
   * @param {string} hash
   * @param {string} cursor
   */
  commit(hash, cursor) {
    return this.state.commit(this.#keyOf(hash), cursor)
  }
}
