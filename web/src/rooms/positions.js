/**
 * The positions of consume() in the state: one for each room and name, with one user at a time.
 *
 * The commit times have a key of their own. A stored cursor may have moved without them,
 * so each entry starts with the cursor for which it holds.
 */

import { StateError } from '../base/errors.js'
import { RoomState } from '../delivery/state/state.js'
import { isCursor } from '../wire/logwire.js'
import { Progress } from './progress.js'
import { onAbort } from './waiting.js'

/** @internal */
export class Positions {
  /** @type {Set<string>} */
  #taken = new Set() // hashes of names
  /** @type {Map<string, any[]>} */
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

  /** @param {string} hash */
  #timesKeyOf(hash) {
    return `room/${this.roomId}/committed/${hash}`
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
    for (const hash of state.tabs ? hashes : []) await this.#takeFromTabs(hash, release)
    state.note(`room/${this.roomId}/used`, state.advanceAge(this.clock.time()))
  }

  /**
   * @param {string} hash
   * @param {AbortSignal} release
   */
  async #takeFromTabs(hash, release) {
    const { state } = this
    const key = this.#keyOf(hash)
    const unlock = await state.attempt(() => state.tabs.lockKey(key))
    onAbort(release, () => state.save().then(unlock))
    release.throwIfAborted()
    await state.reload(key)
    await state.reload(this.#timesKeyOf(hash))
  }

  /**
   * @param {string} hash
   * @returns {string | undefined} a cursor, or 'start'
   */
  get(hash) {
    if (!this.isDurable) return this.#failed.get(hash)?.[0]
    const key = this.#keyOf(hash)
    const saved = this.state.entries.get(key)
    if (saved === undefined || saved === 'start' || isCursor(saved)) return saved
    throw this.state.damaged(key)
  }

  /**
   * @param {string} hash
   * @param {string} cursor
   */
  getProgress(hash, cursor) {
    const saved = this.#failed.get(hash) ?? this.state.entries.get(this.#timesKeyOf(hash))
    return Progress.load(saved?.[0] === cursor ? saved.slice(1) : [])
  }

  /**
   * A power failure can undo this, and so repeat events.
   * @param {string} cursor
   * @param {[hash: string, progress: Progress][]} names  that have reached it
   */
  save(cursor, names) {
    for (const [hash, progress] of names) {
      if (this.get(hash) === cursor) continue
      this.state.note(this.#keyOf(hash), cursor)
      this.state.note(this.#timesKeyOf(hash), [cursor, ...progress.dump()])
    }
    return this.state.save()
  }

  /**
   * Without a state, a retry with `after: 'now'` would otherwise skip the event that has failed.
   * @param {string} hash
   * @param {string | undefined} cursor  none if consume() has returned
   * @param {Progress} progress
   */
  noteFailure(hash, cursor, progress) {
    if (cursor && !this.isDurable) this.#failed.set(hash, [cursor, ...progress.dump()])
    else this.#failed.delete(hash)
  }

  /**
   * For a first position, whose loss would move 'now' and so skip events. Throws StateError.
   * @param {string} hash
   * @param {string} cursor
   * @param {Progress} progress
   */
  commit(hash, cursor, progress) {
    this.state.note(this.#timesKeyOf(hash), [cursor, ...progress.dump()])
    return this.state.commit(this.#keyOf(hash), cursor)
  }
}
