/**
 * One run of consume(). Its rule: the position passes an event only when the handler has returned,
 * and the room is still open.
 *
 * Invariants:
 *   - Each name has its own position, and reading starts at the oldest. A name is `ahead` until the
 *     reader reaches its position; so long, its events are skipped and its position stays.
 *   - The position is saved before the next handler starts, so a crash repeats at most one event.
 *   - Stopping the reader ends the run after the current handler. close() also keeps that handler's
 *     event from being passed, and frees the names at once.
 */

import { positionOf } from '../wire/logwire.js'
import { GapError, NoHistoryError } from './errors.js'
import { abortable, onAbort, pollSignals } from './waiting.js'

const SLOW_MS = 5 // after a slower handler, a pending SIGTERM comes before the next event
const STOPPED = Symbol('stopped')

/** @param {string} cursor */
const rankOf = cursor => (cursor === 'start' ? -1 : positionOf(cursor))

/** @internal */
export class Consumer {
  /** @type {Map<string, string>} */
  #ahead = new Map() // cursors by name
  /** @type {string | undefined} */
  #cursor // of the reader, or 'start'
  /** @type {string | undefined} */
  #reported // the last cursor that the application has seen
  #mustResume = false // after any failure, also without a state
  #isCalling = false // it stays set if a callback fails
  #closing = new AbortController()

  /**
   * @param {import('./reader.js').Reader} reader
   * @param {import('./positions.js').Positions} positions
   * @param {(event: any) => unknown} handler
   * @param {import('./schema.js').ConsumeOptions & import('./arguments.js').Wait} options
   */
  constructor(reader, positions, handler, options) {
    this.reader = reader
    this.positions = positions
    this.handler = handler
    this.options = options
  }

  /** Returns the position, as a value for `after`. */
  async run() {
    const { reader, positions } = this
    const { after, signal, timeoutMs, until } = this.options
    const cancel = onAbort(signal, () => reader.stop(STOPPED))
    if (until) reader.timeoutMs = timeoutMs
    // A worker outlasts a refused token, or a server that has lost its configuration for a while.
    reader.stopAtObstacle(
      obstacle => Boolean(until) || (obstacle instanceof NoHistoryError && !reader.log.isMissing)
    )
    try {
      await abortable(positions.take(reader.names, this.#closing.signal), reader.signal)
      await this.#findPositions()
      await this.#read()
    } catch (error) {
      if (error !== STOPPED) {
        // Otherwise 'start' keeps its meaning, since the next caller may need every event.
        this.#noteEnd(this.#mustResume || this.#isCalling)
        throw error
      }
    } finally {
      cancel()
      this.close()
    }
    this.#noteEnd(false)
    return this.#cursor ?? after ?? 'start'
  }

  /** @param {boolean} isKept */
  #noteEnd(isKept) {
    if (!this.#cursor) return
    for (const [hash, name] of this.reader.names) {
      const cursor = this.#ahead.get(name) ?? this.#cursor
      this.positions.noteFailure(hash, isKept ? cursor : undefined)
    }
  }

  close() {
    this.reader.stop(STOPPED)
    this.#closing.abort(STOPPED)
  }

  async #findPositions() {
    const { positions, reader } = this
    let after = this.options.after ?? 'start'
    const isWord = after === 'start' || after === 'now'
    for (const [hash, name] of reader.names) {
      const saved = isWord ? positions.get(hash) : undefined
      if (saved || after === 'now') this.#mustResume = true
      if (!saved && after === 'now') after = await reader.findStart()
      this.#closing.signal.throwIfAborted()
      if (!saved) await positions.commit(hash, after)
      this.#ahead.set(name, saved ?? after)
    }
    const [oldest] = [...this.#ahead.values()].sort((a, b) => rankOf(a) - rankOf(b))
    this.#cursor = oldest
    this.#reported = this.options.after === 'now' ? undefined : oldest
    for (const [name, cursor] of this.#ahead) if (cursor === oldest) this.#ahead.delete(name)
    const lost = await this.#dropLostPositions()
    if (!lost) return
    await this.#handleGap(
      new GapError(`the server no longer has the position of '${lost}': pass onGap to go on`)
    )
  }

  /**
   * After a restore, other events have the place of a cursor, and those must not be skipped.
   * Returns a name whose position is lost.
   */
  async #dropLostPositions() {
    let lost
    for (const [name, cursor] of this.#ahead) {
      if (await this.reader.canResume(cursor)) continue
      this.#ahead.delete(name)
      lost = name
    }
    return lost
  }

  async #read() {
    const { clock } = this.reader.log
    for await (const step of this.reader.follow(this.#cursor)) {
      const { cursor, event, gap, isFirst, endsPage, isAtEnd } = step
      this.reader.signal.throwIfAborted()
      const startMs = clock.now()
      const isDue = event && rankOf(cursor) > rankOf(this.#ahead.get(event.name) ?? 'start')
      if (gap) await this.#handleGap(gap)
      if (gap) await this.#dropLostPositions()
      if (isDue) await this.#handle(event)
      if (endsPage) await this.#report(cursor)
      this.#closing.signal.throwIfAborted()
      if (cursor) this.#advance(cursor)
      if (isDue || isFirst || endsPage) await this.#save()
      if (clock.now() - startMs > SLOW_MS) await pollSignals()
      if (isAtEnd && this.options.until) return
    }
  }

  /** @param {import('./schema.js').RoomEvent} event */
  #handle(event) {
    this.#reported = event.cursor
    return this.#call(this.handler, event)
  }

  /**
   * @param {((value: any) => unknown) | undefined} callback
   * @param {unknown} value
   */
  async #call(callback, value) {
    this.#isCalling = true
    await callback?.(value)
    this.#isCalling = false
  }

  /** @param {GapError} gap */
  #handleGap(gap) {
    if (!this.options.onGap) throw gap
    return this.#call(this.options.onGap, gap)
  }

  /** @param {string | undefined} cursor */
  async #report(cursor) {
    if (!cursor || cursor === this.#reported) return
    this.#reported = cursor
    await this.#call(this.options.onCursor, cursor)
  }

  /** @param {string} cursor */
  #advance(cursor) {
    this.#cursor = cursor
    for (const [name, saved] of this.#ahead) {
      if (rankOf(saved) <= rankOf(cursor)) this.#ahead.delete(name)
    }
  }

  async #save() {
    if (!this.positions.isDurable) return
    const reached = [...this.reader.names].filter(([, name]) => !this.#ahead.has(name))
    await this.positions.save(new Map(reached.map(([hash]) => [hash, this.#cursor])))
  }
}
