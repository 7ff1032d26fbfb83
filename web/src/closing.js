/**
 * Closes a peer: lets its listeners and its unconfirmed events end, and then stops its parts.
 *
 *   OPEN --close()--> LISTENING --> FLUSHING --> CLOSED --> RELEASED
 *
 *   LISTENING  Rooms stop reading. Listeners work through their waiting events, and can still emit
 *              and reach their members (base/replies.js). Without such work, close() skips it.
 *   FLUSHING   Rooms refuse further events. The outbox and the sessions drain, and members get a
 *              goodbye.
 *   CLOSED     close() has resolved. The state stays open while a listener may still end, or while
 *              an exception may still end the process (base/jobs.js).
 *   RELEASED   Another network can open the state.
 *
 * With a state, unfinished events of the log come again at the next start, and unconfirmed events
 * are sent then. Without one, each unconfirmed event causes #undelivered; if nobody listens,
 * Network.close() rejects.
 *
 * Invariants:
 *   - The outbox sends in every state before CLOSED. Each finished event is saved as soon as the
 *     storage is free, without waiting for close().
 *   - close() does not wait for a listener that calls it, and no further event then starts that
 *     would come again after a restart. base/context.js finds that caller; a listener that it
 *     cannot tell from the caller is awaited only briefly.
 *   - One timeout covers flushing and listeners. A listener that outlasts it is not cancelled.
 *     Flushing ends earlier after 5 s without progress.
 */

import { Replies } from './base/replies.js'
import { sendLeave } from './core/membership.js'

const COPIES_MS = 3000 // to gossip committed events when closing
const SAVE_MS = 5000 // for the state to store its last notes
const GOODBYE_MS = 100 // for the last datagrams to leave

/**
 * @typedef {object} Parts
 * @property {import('./base/clock.js').Clock} clock
 * @property {import('./core/core.js').Core} core
 * @property {import('./delivery/failures.js').Scope} scope  the network's listeners
 * @property {import('./core/core.js').Link} link
 * @property {import('./delivery/log/client.js').LogClient} log
 * @property {import('./delivery/publishing/publisher.js').Publisher} publisher
 * @property {import('./delivery/publishing/progress.js').Progress} progress
 * @property {import('./delivery/rooms.js').Rooms} rooms
 * @property {import('./standby.js').Standby} standby
 * @property {import('./delivery/state/state.js').State} state
 * @property {Map<string, import('./subcluster.js').Subcluster>} subclusters
 * @property {() => void} forgetUnused  notes which rooms are in use, and deletes the state of old ones
 * @property {() => void} closeDirect  ends the connections to other pages
 */

/** @type {Set<Closing>} */
const unreleased = new Set() // networks that still hold their port and their state

/** An application that asks for these again has outlived the failures of its earlier listeners. */
export async function waitForClosing() {
  const releases = [...unreleased].map(async ({ closed, jobs, released }) => {
    await closed.catch(() => {})
    jobs.outliveAll()
    jobs.hurry()
    await released
  })
  await Promise.all(releases)
}

/** @internal */
export class Closing {
  /** @type {Promise<void>} */ closed
  /** @type {Promise<void>} */ released // the state is closed, too

  /** @param {Parts} parts */
  constructor(parts) {
    this.parts = parts
    this.jobs = parts.scope.jobs
  }

  /**
   * A second call gets the promise of the first.
   * @param {number} timeoutMs
   */
  close(timeoutMs) {
    const { clock, scope, progress, subclusters } = this.parts
    this.jobs.noteClose()
    if (scope.isClosed) return this.closed
    scope.end()
    this.parts.standby.close()
    this.parts.publisher.appender.endHolds()
    progress.isClosing = true
    const rooms = [...subclusters.values()]
    for (const room of rooms) room.courier.reader.queue.windDown()
    progress.replies = new Replies(this.jobs, rooms, timeoutMs)
    for (const room of rooms) room.end()
    const endMs = clock.now() + timeoutMs
    this.closed = this.#shutDown(timeoutMs)
    const released = this.closed.then(() => this.#releaseState(endMs))
    this.released = released.catch(() => {}).finally(() => unreleased.delete(this))
    unreleased.add(this)
    return this.closed
  }

  /**
   * Ends all sessions and memberships synchronously. Returns whether anybody was told.
   * @param {string} reason
   */
  sayGoodbye(reason) {
    const { core, scope, rooms, subclusters } = this.parts
    rooms.sayGoodbye(reason)
    if (scope.isClosed) for (const id of subclusters.keys()) core.unsubscribe(id)
    return sendLeave(core)
  }

  /** @param {number} timeoutMs */
  async #shutDown(timeoutMs) {
    const { clock, scope, link, log, publisher, progress, rooms } = this.parts
    const isDrained = () => rooms.dismissDrained() && publisher.isDrained
    const endMs = clock.now() + timeoutMs
    const listening = this.jobs.drain(progress.until.bind(progress), timeoutMs)
    if (progress.replies.isOpen) await listening
    progress.replies.close()
    const isUploading = () => log.connection?.isUploading
    if (!isDrained()) await progress.linger(isDrained, endMs - clock.now(), isUploading)
    const { copies } = publisher
    const leftMs = Math.min(endMs - clock.now(), COPIES_MS)
    if (copies.size) await progress.linger(() => !copies.size, leftMs)
    const failed = scope.failures.count
    const wasConnected = this.sayGoodbye('the network was closed')
    publisher.close()
    log.close()
    const lost = scope.failures.count - failed
    const kept = publisher.entries.size
    if (lost) console.warn(`srpnode: closed with ${lost} unconfirmed event(s), which may be lost`)
    if (kept) console.warn(`srpnode: ${kept} unconfirmed event(s) will be sent at the next start`)
    link.receive = () => {}
    const goodbye = wasConnected && progress.sleep(GOODBYE_MS)
    await listening
    this.parts.forgetUnused()
    await this.#saveState()
    await goodbye
    progress.close()
    this.parts.closeDirect()
    clock.stop()
    link.close()
    scope.handOut('#closed', undefined)
  }

  async #saveState() {
    const { progress, state } = this.parts
    const saving = this.jobs.hasLateJobs ? state.save() : state.close()
    const isSaved = await Promise.race([saving.then(() => true), progress.sleep(SAVE_MS)])
    if (isSaved) return
    const problem = `close() stops waiting for the state after ${SAVE_MS / 1000} s`
    console.warn(`srpnode: ${problem}: keep the page open, or events may repeat after a restart`)
  }

  /** @param {number} endMs  of the timeout of close() */
  async #releaseState(endMs) {
    await this.jobs.waitForLateJobs(endMs - this.parts.clock.now())
    this.parts.state.close()
  }
}
