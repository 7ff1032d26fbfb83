/**
 * Timeouts that do not mistake our own backlog for a loss.
 *
 * In a large room, a peer that is short of CPU time has seconds of unread datagrams. The responses
 * that it waits for are among them, so each retransmission would only lengthen its own queue and
 * that of the other end. Before such a timeout counts, we therefore send a mark: a ping to a node,
 * whose pong queues behind everything that has arrived so far.
 *
 *   RUNNING --it expires while we may be behind--> HELD --a later mark returns--> it counts
 *
 * If the mark was slow, the timeout is held as long again, because the other end may be as busy.
 * A timeout whose response is read meanwhile just ends. Nothing is held in a small room, while we
 * keep up with our datagrams, or after the nodes have been silent for UNANSWERED_MS.
 */

import { BoundedMap } from '../base/limits.js'

const CROWD = 8 // routes; fewer peers cannot keep us busy with their probes and handshakes
const BATCH = 32 // datagrams that Node.js reads from a backlog before it runs the next timer
const IDLE_REVIEWS = 3 // that are punctual, with no BATCH between two of them, show an empty queue
const REVIEW_MS = 250
const MARK_MAX_MS = 4000 // between two marks
export const BEHIND_MS = 1000 // a longer round trip means that one end is behind
const UNANSWERED_MS = 30_000
const MARKS_MAX = 64
const MARK_DIGITS = 12

/** @typedef {{expiredMs: number, isAwaited: () => unknown, expire: () => void}} Held */

export class Timeouts {
  /** @type {Held[]} */
  #held = [] // the oldest first; a review drops those that are no longer awaited
  /** @type {Map<string, number>} */
  #marks = new BoundedMap(MARKS_MAX) // when each was sent, by reflectionId
  #sentMarks = 0
  #markedMs = -Infinity
  #unansweredSinceMs = Infinity
  /** @type {import('./peers.js').Known | undefined} */
  #lastSender
  #datagrams = 0 // since the last review
  #idleReviews = 0
  #isReviewDue = false
  #core

  /** @param {import('./core.js').Core} core */
  constructor(core) {
    this.#core = core
  }

  /** How long the oldest timeout has been held. */
  get heldMs() {
    return this.#held.length ? this.#core.clock.now() - this.#held[0].expiredMs : 0
  }

  /** Whether new probes should wait. */
  get isBehind() {
    return this.heldMs > BEHIND_MS
  }

  get isInCrowd() {
    return this.#core.paths.routes.size >= CROWD
  }

  get #mayBeBehind() {
    const { clock } = this.#core
    const hasNodes = clock.now() - this.#unansweredSinceMs < UNANSWERED_MS
    return this.isInCrowd && this.#idleReviews < IDLE_REVIEWS && hasNodes
  }

  /**
   * Calls `expire` if a response is still awaited after this time.
   * @param {number} ms
   * @param {() => unknown} isAwaited
   * @param {() => void} expire
   */
  after(ms, isAwaited, expire) {
    this.#core.clock.after(ms, () => isAwaited() && this.expire(isAwaited, expire))
  }

  /**
   * The same for a time that is up.
   * @param {() => unknown} isAwaited
   * @param {() => void} expire
   */
  expire(isAwaited, expire) {
    if (!this.#mayBeBehind) return expire()
    this.#core.count('timeouts_held')
    this.#held.push({ expiredMs: this.#core.clock.now(), isAwaited, expire })
    if (!this.#isReviewDue) this.#review()
  }

  /** @param {import('./peers.js').Known} [sender] */
  noteDatagram(sender) {
    if (++this.#datagrams >= BATCH) this.#idleReviews = 0
    this.#lastSender = sender
    if (sender?.isIndexed) this.#unansweredSinceMs = Infinity
  }

  /** @param {string} [reflectionId] */
  notePong(reflectionId) {
    if (!this.#marks.has(reflectionId)) return
    const { clock } = this.#core
    const markedMs = this.#marks.get(reflectionId)
    const delayMs = clock.now() - markedMs
    if (delayMs > BEHIND_MS) clock.after(delayMs, () => this.#release(markedMs))
    else this.#release(markedMs)
  }

  #review() {
    const { clock } = this.#core
    this.#datagrams = 0
    this.#held = this.#held.filter(each => each.isAwaited())
    if (!this.#mayBeBehind) this.#release(Infinity)
    this.#isReviewDue = this.#held.length > 0
    if (!this.#isReviewDue) return
    if (clock.now() - this.#markedMs >= Math.min(this.heldMs / 2, MARK_MAX_MS)) this.#mark()
    const lateMs = clock.now() + 2 * REVIEW_MS
    clock.after(REVIEW_MS, () => {
      this.#idleReviews = clock.now() < lateMs ? this.#idleReviews + 1 : 0
      this.#review()
    })
  }

  /** The nodes take turns, because one may have failed. While all are silent, a peer serves. */
  #mark() {
    const { clock, contacts, nodes, paths } = this.#core
    const candidates = nodes.answering
    const node = candidates[this.#sentMarks++ % candidates.length]
    if (!node) return this.#release(Infinity)
    const areNodesSilent = clock.now() - this.#unansweredSinceMs >= REVIEW_MS
    const to = areNodesSilent && paths.isUp(this.#lastSender) ? this.#lastSender : node
    const reflectionId = this.#sentMarks.toString(16).padStart(MARK_DIGITS, '0')
    const ping = contacts.question(to)
    this.#markedMs = clock.now()
    this.#marks.set(reflectionId, this.#markedMs)
    this.#unansweredSinceMs = Math.min(this.#unansweredSinceMs, this.#markedMs)
    this.#core.send(to, { ...ping, json: { ...ping.json, reflectionId } })
  }

  /** @param {number} readMs  we have read all that had arrived by then */
  #release(readMs) {
    const due = this.#held.filter(each => each.expiredMs <= readMs)
    this.#held = this.#held.slice(due.length)
    for (const { isAwaited, expire } of due) if (isAwaited()) expire()
  }
}
