/** Whether an endpoint still answers: heartbeats, and pings that are repeated after a timeout. */

import { NO_COOKIE } from './contacts.js'

export const IN_USE_PROBE_MS = 1000
export const TIMEOUT_MIN_MS = 250
const TIMEOUT_MAX_MS = 3000
const CONGESTED_TIMEOUT_MS = 10_000
const LATE_MS = 1000 // a node's pong that shows a full link
const PROMPT_MS = 500 // and one that shows a free link
const CONGESTED_MS = 30_000 // after a late pong
const TICK_MS = 1000
const DOWN_TIMEOUTS = 3
const GONE_TIMEOUTS = 12
const GREET_KEEP_ALIVES = 4 // memberships at other peers expire unless a ping names them
// When a heartbeat is due, in keep-alives.
const UNSHARED = 0.8
const LEADING = 0.9
const FOLLOWING = 1.05
const PROOF_AGE_MAX = 2.6

/** @typedef {import('./peers.js').Known} Known */

/** @param {Known} peer */
export const timeoutOf = peer => Math.min(Math.max(TIMEOUT_MIN_MS, 2 * peer.rttMs), TIMEOUT_MAX_MS)

export class Liveness {
  hasTransfer = () => false // to or from the log
  #latePongMs = -Infinity

  /** @param {import('./core.js').Core} core */
  constructor(core) {
    this.core = core
    core.clock.every(TICK_MS, () => this.sendHeartbeats())
  }

  /**
   * Whether the nodes answer late during a transfer of the log. The link then works but is
   * full, and more pings would only take it from the transfer.
   */
  get isCongested() {
    return this.core.clock.now() - this.#latePongMs < CONGESTED_MS && this.hasTransfer()
  }

  /** The time between short keep-alives to a node. */
  get nodeIntervalMs() {
    return Math.max(this.core.rebinding.intervalMs, TICK_MS)
  }

  /**
   * Pings an endpoint until it answers or is given up.
   * @param {Known} peer
   * @param {boolean} [isAsked]  the caller has sent the first ping, or a short keep-alive
   */
  check(peer, isAsked = false) {
    const { clock, contacts, nodes, paths, peers, timeouts } = this.core
    if (peer.check) return
    const check = (peer.check = { sinceMs: clock.now() })
    let askedMs = check.sinceMs
    const isAwaited = () => peer.check === check && peers.at(peer) === peer
    const wait = (/** @type {number} */ ms) =>
      timeouts.after(Math.max(ms, paths.backoffMs(peer.id, peer.timeouts)), isAwaited, onTimeout)
    const onTimeout = () => {
      const mayBeQueued = peer.isIndexed && clock.now() - askedMs < CONGESTED_TIMEOUT_MS
      if (mayBeQueued && this.isCongested) return wait(TICK_MS)
      askedMs = clock.now()
      if (++peer.timeouts >= DOWN_TIMEOUTS) peer.missed++
      paths.update(peer.id)
      if (peer.isIndexed ? nodes.onTimeout(peer) : peer.timeouts < GONE_TIMEOUTS) {
        contacts.ask(peer)
        wait(Math.max(timeoutOf(peer), peer.missed ? IN_USE_PROBE_MS : 0))
      } else if (peer.isIndexed) peer.check = null
      else contacts.forget(peer)
    }
    if (!isAsked) contacts.ask(peer)
    wait(timeoutOf(peer))
  }

  /**
   * Checks an endpoint that traffic depends on, unless it has just answered.
   * @param {Known} peer
   */
  checkInUse(peer) {
    if (this.core.clock.now() - peer.provenMs >= IN_USE_PROBE_MS) this.check(peer)
  }

  /** @param {Known} peer */
  onPong(peer) {
    if (peer.check) {
      const now = this.core.clock.now()
      const delayMs = now - peer.check.sinceMs
      if (peer.isIndexed && delayMs >= LATE_MS && this.hasTransfer()) this.#latePongMs = now
      if (peer.isIndexed && delayMs < PROMPT_MS) this.#latePongMs = -Infinity
      this.core.paths.noteDelay(peer.id, delayMs)
      // A late answer may follow a loss or an outage, so it raises the estimate only gradually.
      const sampleMs = Math.min(delayMs, 2 * timeoutOf(peer))
      peer.rttMs += (sampleMs - peer.rttMs) / 4
    }
    Object.assign(peer, { check: null, timeouts: 0, missed: 0 })
  }

  /**
   * One heartbeat serves both ends: the end with the lower peer ID sends it. The other end pings
   * only when the heartbeat is late, or to renew its own validation, or to name its rooms.
   * @param {Known} peer
   */
  isHeartbeatDue(peer) {
    const { clock, id, keepAlives, keepAliveMs, rebinding } = this.core
    const proofAge = (clock.now() - peer.provenMs) / keepAliveMs
    const isIntervalOver = clock.now() - peer.keptMs > this.nodeIntervalMs - TICK_MS / 2
    if (rebinding.isFrequent) return isIntervalOver
    if (keepAlives.areTakenBy(peer)) {
      // A node needs our digests, however often it answers pings.
      if (peer.isIndexed) return isIntervalOver
      if (peer.subclusters.size && this.isGreetingDue(peer)) return true
      // If the follower's pings delayed us, each end's proof would stay too old for keep-alives.
      if (id < peer.id) return proofAge >= LEADING
    }
    if (peer.isIndexed || peer.clockOffsetMs === undefined) return proofAge >= UNSHARED
    const silence = Math.min(proofAge, (clock.now() - peer.pingedMs) / keepAliveMs)
    return proofAge >= PROOF_AGE_MAX || silence >= (id < peer.id ? LEADING : FOLLOWING)
  }

  /** @param {Known} peer */
  isGreetingDue(peer) {
    return this.core.clock.now() - peer.greetedMs >= GREET_KEEP_ALIVES * this.core.keepAliveMs
  }

  sendHeartbeats() {
    const { clock, contacts, keepAlives, peers } = this.core
    for (const peer of peers) {
      if (peer.check || peer.missed || !this.isHeartbeatDue(peer)) continue
      if (peer.isIndexed && peer.cookie === NO_COOKIE) contacts.greet(peer) // for reference nodes
      const isRenewal = this.isGreetingDue(peer)
      if (isRenewal) {
        peer.greetedMs = clock.now()
        for (const subcluster of peer.subclusters) contacts.greet(peer, subcluster)
      }
      const isGreeted = isRenewal && peer.subclusters.size > 0
      const isShort = !isGreeted && keepAlives.maySend(peer)
      if (isShort) keepAlives.send(peer)
      peer.keptMs = clock.now()
      this.check(peer, isGreeted || isShort)
    }
  }
}
