/**
 * Leaves UDP flows that have died while the network still works: the peer moves to new sockets, or
 * pauses if its port is fixed. srpnode/peer/transport/flows.py explains the rule.
 */

import { warnOnce } from '../base/warn.js'
import { SIZES } from '../core/mtu.js'
import { keyOf } from '../core/peers.js'
import { Sockets } from './sockets.js'

const RETRY_MS = 1000 // before the first test of a silent node; it doubles …
const OFFLINE_RETRY_MAX_MS = 8000 // … up to this while no node answers at any socket …
const RETRY_MAX_MS = 300_000 // … and otherwise up to this
const MAIN_TESTS = 2 // because a lost ping is no reason to move
const PAUSES_MS = [35_000, 130_000, 310_000] // outlast timeouts of 30 s, two and five minutes
const PAUSED_WARNING =
  'the fixed UDP `port` no longer reaches the nodes, although other ports do: it pauses until the ' +
  'router forgets it. Without a fixed port, the peer recovers at once'

/** @typedef {import('../core/core.js').Endpoint} Endpoint */
/** @typedef {import('./reflection.js').Role} Role */

export class Flows {
  /** @type {Sockets['receive']} */
  receive = () => {}
  moved = () => {}
  /** @type {Sockets | null} */
  #fresh = null // during a test
  #isClosed = false
  #silent = ''
  #waitMs = RETRY_MS
  #dueMs = 0
  /** @type {Set<string>} */
  #paused = new Set()
  #pausedUntilMs = -Infinity
  #pauses = 0 // in a row

  /**
   * @param {ConstructorParameters<typeof Sockets>[0]} system
   * @param {import('../base/clock.js').Clock} clock
   * @param {string[]} addresses  to bind
   * @param {number} port  0: any
   */
  constructor(system, clock, addresses, port) {
    this.system = system
    this.clock = clock
    this.addresses = addresses
    this.port = port
    this.sockets = this.#adopt(new Sockets(system, clock))
  }

  open() {
    return this.sockets.open(this.addresses, this.port)
  }

  /**
   * @param {Endpoint} to
   * @param {Uint8Array} datagram
   * @param {Role} role
   */
  send(to, datagram, role) {
    if (!this.#isPaused(to)) this.sockets.send(to, datagram, role)
  }

  /**
   * Tests silent nodes with backoff. It is called each second.
   * @param {Endpoint[]} silent
   * @param {boolean} isOnline  another node answers
   */
  async watch(silent, isOnline) {
    const names = silent.map(keyOf).join()
    if (names !== this.#silent) this.#restartBackoff()
    this.#silent = names
    if (!silent.length || this.#fresh || this.clock.now() < this.#dueMs) return
    const isReached = await this.revive(silent, SIZES.at(-1))
    const mostMs = isReached || isOnline ? RETRY_MAX_MS : OFFLINE_RETRY_MAX_MS
    this.#waitMs = Math.min(2 * this.#waitMs, mostMs)
    this.#dueMs = this.clock.now() + this.#waitMs
  }

  /** The network has changed, and the state on the old path no longer matters. */
  hurry() {
    this.#pausedUntilMs = -Infinity
    this.#restartBackoff()
  }

  /**
   * Whether the main socket exchanges datagrams of this size with a node.
   * @param {Endpoint} node
   * @param {number} size
   */
  async reaches(node, size) {
    return !this.#isPaused(node) && this.sockets.reaches(node, size)
  }

  /**
   * Moves or pauses if a flow to these nodes is dead. Returns whether one works now.
   * @param {Endpoint[]} nodes
   * @param {number} size
   */
  async revive(nodes, size) {
    const wanted = nodes.filter(node => !this.#isPaused(node))
    if (!wanted.length || this.#fresh || !this.sockets.isOpen) return false
    const fresh = new Sockets(this.system, this.clock)
    this.#fresh = fresh
    await fresh.open(this.addresses, 0).catch(() => fresh.close())
    const unreachable = await findSilent(fresh, wanted, size)
    const reachable = wanted.filter(node => !unreachable.includes(node))
    let dead = reachable
    for (let i = 0; i < MAIN_TESTS; i++) dead = await findSilent(this.sockets, dead, size)
    this.#fresh = null
    if (dead.length && !this.port && !this.#isClosed) {
      this.#move(fresh)
      return true
    }
    fresh.close()
    if (dead.length) this.#pause(dead)
    return reachable.length > dead.length
  }

  close() {
    this.#isClosed = true
    this.sockets.close()
    this.#fresh?.close()
  }

  /** @param {Sockets} sockets */
  #adopt(sockets) {
    sockets.receive = (from, datagram, role) => this.receive(from, datagram, role)
    return sockets
  }

  /** @param {Sockets} fresh */
  #move(fresh) {
    this.sockets.close()
    this.sockets = this.#adopt(fresh)
    this.moved()
  }

  /**
   * Each pause in a row is longer, because the last one was too short.
   * @param {Endpoint[]} dead
   */
  #pause(dead) {
    const now = this.clock.now()
    if (now >= this.#pausedUntilMs) {
      if (now - this.#pausedUntilMs > 2 * RETRY_MAX_MS) this.#pauses = 0
      this.#paused.clear()
      this.#pausedUntilMs = now + PAUSES_MS[Math.min(this.#pauses, PAUSES_MS.length - 1)]
      this.#pauses++
    }
    for (const node of dead) this.#paused.add(keyOf(node))
    warnOnce(PAUSED_WARNING)
  }

  /** @param {Endpoint} node */
  #isPaused(node) {
    return (
      this.#paused.size > 0 &&
      this.clock.now() < this.#pausedUntilMs &&
      this.#paused.has(keyOf(node))
    )
  }

  #restartBackoff() {
    this.#waitMs = RETRY_MS
    this.#dueMs = this.clock.now() + RETRY_MS
  }
}

/**
 * @param {Sockets} sockets
 * @param {Endpoint[]} nodes
 * @param {number} size
 */
async function findSilent(sockets, nodes, size) {
  const results = await Promise.all(nodes.map(node => sockets.reaches(node, size)))
  return nodes.filter((_, i) => !results[i])
}
