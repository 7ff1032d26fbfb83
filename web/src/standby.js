/**
 * Runs a client of join() on its WebSocket alone, until it needs a peer. standby.py is its twin.
 *
 *   FIRST CONTACT --history accepts us--> STANDING BY --end(), later than READY_MS--.
 *     |                                     |                                       |
 *     | history is absent, refuses          | end(), within READY_MS                |
 *     | or does not respond                 v                                       v
 *     '------------------------------> PEER STARTING                           STANDING IN
 *                                           |                                       |
 *                                           '----------------> ENDED <--------------'
 *                                   a node responds, the server fails, or START_MS is over
 *
 * Before end(), the link is not open and knows no node (directory.js). So this file does for the
 * connection to history what the nodes otherwise do: it notices a change of network, and has a
 * refused token renewed. The peer then runs until the client closes.
 *
 * The two states after end() follow from timestamps. While the PEER is STARTING, an empty list of
 * members proves nothing. STANDING IN is a case of that state, in which the program may take the
 * peer to be ready: the network then counts as online, with the address that history sees.
 *
 * Invariant: after the first contact, no outage or refusal starts the peer. Otherwise one restart
 * of the server would leave every client with a peer.
 */

import { RENEWABLE } from './core/access.js'
import { OVERDUE_MS } from './delivery/log/connection.js'
import { PROTOCOL } from './wire/logwire.js'

const START_MS = 15_000 // for a peer to reach a node, before an empty list of members counts
const SILENT_MS = 5000 // the same, while history does not respond either
const READY_MS = 200 // after the first contact, when a peer that had started at once could be ready
const WITNESS_MS = 10_000 // for a second connection to open, and between two of them

/**
 * Returns the function that tells whether the connection has been silent since this ping.
 * @param {import('./delivery/log/connection.js').Connection} connection
 */
function ping(connection) {
  const { progress } = connection
  connection.notify({ op: 'ping' })
  return () => !connection.error && connection.progress === progress
}

/** The peer of network() never stands by, so it never calls begin(). @internal */
export class Standby {
  isActive = false
  /** @type {(() => void)[]} */
  #starters = []
  #contactMs = Infinity
  #endedMs = -Infinity
  #isSilentSinceEnd = () => false
  #nextCheckMs = -Infinity
  /** @type {import('./delivery/log/connection.js').Socket | null} */
  #witness = null
  #core
  #log

  /**
   * @param {import('./core/core.js').Core} core
   * @param {import('./delivery/log/client.js').LogClient} log
   */
  constructor(core, log) {
    this.#core = core
    this.#log = log
  }

  /** Whether a peer that has started late is about to reach its first node. */
  get isPeerStarting() {
    const { access, clock, nodes } = this.#core
    const isUnreachable = this.#log.problem || nodes.bootstrap.services.every(each => each.error)
    const isOver = nodes.wasReady || access.refusal || isUnreachable
    const isSilent = !this.#log.connection || this.#isSilentSinceEnd()
    return !isOver && clock.now() < this.#endedMs + (isSilent ? SILENT_MS : START_MS)
  }

  /** Whether history stands in while a peer starts that the program may take to be ready. */
  get isStandingIn() {
    const hasEndedLate = this.#endedMs > this.#contactMs + READY_MS
    return hasEndedLate && this.isPeerStarting && this.#log.connection !== null
  }

  /** @param {number} patienceMs  for the first contact */
  begin(patienceMs) {
    const { clock, nodes } = this.#core
    this.isActive = true
    nodes.standBy()
    this.#log.watchers.add(() => this.isActive && this.#followLog())
    this.#log.overdue = () => this.isActive && this.#checkSilence()
    clock.after(patienceMs, () => this.noteFailure())
  }

  /**
   * Calls back when the peer starts, or now if it runs.
   * @param {() => void} start
   */
  withPeer(start) {
    if (this.isActive) this.#starters.push(start)
    else start()
  }

  /** Starts the peer, unless it runs. */
  end() {
    if (!this.isActive) return
    this.close()
    this.#endedMs = this.#core.clock.now()
    if (this.#log.connection) this.#isSilentSinceEnd = ping(this.#log.connection)
    this.#core.nodes.start()
    for (const start of this.#starters.splice(0)) start()
  }

  /** An attempt to reach history has failed at every server. */
  noteFailure() {
    if (this.#contactMs === Infinity) this.end()
  }

  close() {
    this.isActive = false
    this.#witness?.close()
  }

  #followLog() {
    const { connection, isAbsent, link, problem } = this.#log
    if (connection) this.#contactMs = Math.min(this.#contactMs, this.#core.clock.now())
    if (connection) this.#core.link.correctClock?.(connection.offsetMs)
    if (isAbsent) this.end()
    else if (problem && link.turn >= link.urls.length) this.noteFailure()
    if (this.isActive && RENEWABLE.includes(problem?.reason)) this.#core.credential.reject()
  }

  /**
   * Notices a change of network that the system does not report, as of a NAT: a new connection then
   * works while the old one is silent. A slow link or server delays both, and a slow disk no ping.
   */
  #checkSilence() {
    const { connection } = this.#log
    const { clock } = this.#core
    if (!connection || connection.hasHiddenTransfer || clock.now() < this.#nextCheckMs) return
    const isSilent = ping(connection)
    this.#nextCheckMs = clock.now() + WITNESS_MS
    clock.after(OVERDUE_MS, () => {
      if (!this.isActive || !isSilent()) return
      this.#dialWitness(connection.url, () => isSilent() && this.#log.recheck())
    })
  }

  /**
   * @param {string} url
   * @param {() => void} greeted
   */
  #dialWitness(url, greeted) {
    this.#witness?.close()
    const witness = this.#log.dial(url, PROTOCOL)
    this.#witness = witness
    witness.addEventListener('message', () => {
      witness.close()
      greeted()
    })
    this.#core.clock.after(WITNESS_MS, () => witness.close())
  }
}
