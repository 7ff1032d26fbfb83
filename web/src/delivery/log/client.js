/**
 * Keeps a connection to one of the log services, and knows whether the application has history.
 * Once it has had history, only the operator's explicit "off" ends that. Anything else is an outage.
 *
 * A service that stays silent loses its connection (connection.js), and the next one is tried. Only
 * then has a stalled log failed: `problem` is set, and synced rooms report #unsynced. Attempts
 * never end. After a sign that the network has changed, a much shorter silence is enough.
 */

import { HistoryError } from '../../base/errors.js'
import { Waiters } from '../../base/waiters.js'
import { Connection, isTransient, unavailable } from './connection.js'
import { Patience } from './patience.js'
import { Retries } from './retries.js'

const RETRY_MS = 250
const RETRY_MAX_MS = 5000
const REFUSED_MAX_MS = 30_000 // reached after half an hour; each attempt costs a TLS handshake
const RECHECK_MS = 600_000 // the operator may turn history on
const OFF_RECHECK_MS = 2000
const OFF_RECHECK_PART = 0.1 // of the time for which history has been off
const LOYALTY_MS = 10_000 // to a service whose engine is failing
const HISTORY_KEY = 'hasHistory'
const NO_HISTORY_KEY = 'noHistory'
const GOSSIP_KEY = 'gossip'
export const TERMS_MS = 2000 // after the start, for which events wait to learn how to be signed

const NO_LOG = 'this room needs history, and the server has none: turn it on for this application'
const NO_OWNERS = 'this server does not know rooms with an owner: upgrade it to 0.4.0 or later'

export class LogClient {
  /** @type {boolean | null} */
  hasHistory = false
  wantsGossip = true
  allowsSnapshots = false
  knowsOwners = false
  canFollow = false
  canProbe = false
  retentionMs = Infinity
  /** @type {Connection | null} */
  connection = null // once the service has accepted it
  /** @type {Connection | null} */
  attempt = null
  /** @type {HistoryError | null} */
  problem = null // why there is no connection
  mayBeSlow = false // `problem` may only be a slow response; the next attempt will tell
  /** @type {Set<() => void>} */
  watchers = new Set() // called when any of the above changes
  /** @type {Map<string, import('./follower.js').Follower>} */
  followers = new Map() // by room ID
  /** @type {string[]} */
  urls = []
  /** @type {Set<string>} */
  lacking = new Set() // URLs that have responded with no_history since the last connection
  /** @type {number | undefined} */
  offSinceMs // when one of them said that the operator has turned history off
  isAbsent = false // the server has said in this run that the application has no history
  isMissing = false // the services deny the history that the application had
  isUsed = false // whether we have a URL, and may use history
  isAwaited = () => false // whether events or readers wait for the operator to turn history on
  overdue = () => {} // a response is late
  patience = new Patience()
  turn = 0
  retryMs = RETRY_MS
  connectedMs = Infinity
  busyUntilMs = -Infinity // the application has recently waited for the service
  isRechecking = false // an old refusal, so calls wait for the attempt that is running

  /**
   * @param {Pick<import('../../core/core.js').Core,
   *   'clock' | 'clusterId' | 'count' | 'credential' | 'liveness' | 'nodes'>} core
   * @param {import('../state/state.js').State} state
   */
  constructor(core, state) {
    this.core = core
    this.clock = core.clock
    this.state = state
    this.waiters = new Waiters(core.clock)
    this.retries = new Retries(this.waiters, () => this.connection)
    const hasCursor = state.list('room/').some(([key]) => key.endsWith('/cursor')) // from 0.3.0
    /** Whether only a commit confirms an event, whatever a service says. */
    this.isExpected =
      !state.entries.has(NO_HISTORY_KEY) && (state.entries.has(HISTORY_KEY) || hasCursor)
    /** @type {boolean | undefined} `wantsGossip` at the last contact, also in an earlier run */
    this.wantedGossip = state.entries.get(GOSSIP_KEY)
    this.termsDueMs = core.clock.now() + TERMS_MS
    core.liveness.hasTransfer = () => Boolean(this.connection?.hasTransfer)
    core.credential.watchers.add(() => this.showToken())
  }

  /** If the new token is refused, the connection lasts as long as the old one. */
  showToken() {
    this.attempt?.sayHello().catch(() => {})
    this.hurry()
  }

  /**
   * @param {string[] | null} urls  of the services' WebSockets; null until they are known
   * @param {import('./connection.js').Dial} dial
   */
  use(urls, dial) {
    this.isUsed = true
    if (urls?.length === 0 && !this.isExpected) this.isAbsent = true
    else if (!this.urls.length) this.isAbsent = false
    if (urls?.length === 0 && !this.isExpected) this.hasHistory = false
    else if (!this.urls.length && !this.hasHistory) this.hasHistory = null
    this.urls = urls ?? []
    this.dial = dial
    if (!this.urls.length) this.attempt?.end(unavailable('no service offers it any more'))
    this.announce()
    this.connect()
  }

  /**
   * The network may have changed, so a connection may be dead or possible again. A transfer that
   * fills a slow link causes the same signs, and starting it again would only add to the load.
   */
  recheck() {
    if (!this.connection?.hasHiddenTransfer) this.connection?.probe()
    this.hurry()
  }

  /** The network has certainly changed, so even a transfer or a dial must respond soon. */
  noteRoaming() {
    this.retryMs = RETRY_MS
    this.attempt?.probe()
    this.hurry()
  }

  /** Ends the pause between two attempts. */
  hurry() {
    if (this.hasHistory !== false) this.connect()
  }

  /** A call needs the service. Only an idle client may dial slowly while it is refused. */
  noteCall() {
    if (this.mayDialSlowly) {
      this.hurry()
      this.isRechecking = Boolean(this.attempt)
    }
    this.busyUntilMs = this.clock.now() + REFUSED_MAX_MS
  }

  get mayDialSlowly() {
    return Boolean(this.refusal || this.isMissing) && this.clock.now() > this.busyUntilMs
  }

  async connect() {
    if (this.attempt || !this.urls.length || this.waiters.isClosed) return
    if (this.core.credential.isAwaited) return
    const url = this.urls[this.turn++ % this.urls.length]
    const attempt = new Connection(
      url,
      this.core.clusterId,
      this.clock,
      error => this.lose(error),
      this.patience
    )
    attempt.overdue = () => {
      this.core.nodes.check()
      this.overdue()
    }
    attempt.isCongested = () => this.core.liveness.isCongested
    this.attempt = attempt
    const terms = await attempt.start(this.dial, this.core.credential)
    if (!terms || attempt.error) return
    this.connection = attempt
    this.connectedMs = this.clock.now()
    this.isRechecking = false
    this.lacking.clear()
    this.problem = null
    this.hasHistory = true
    this.wantsGossip = terms.gossip !== false
    if (this.wantedGossip !== this.wantsGossip) this.state.note(GOSSIP_KEY, this.wantsGossip)
    this.wantedGossip = this.wantsGossip
    this.knowsOwners = terms.owners === true
    this.canFollow = terms.follow === true
    this.canProbe = terms.probe === true
    this.allowsSnapshots = terms.snapshots === true
    this.retentionMs = 1000 * terms.retention_s || Infinity
    this.offSinceMs = undefined
    this.isAbsent = false
    this.isMissing = false
    if (!this.isExpected) this.state.note(NO_HISTORY_KEY, null)
    if (!this.state.entries.has(HISTORY_KEY)) this.state.note(HISTORY_KEY, true)
    this.isExpected = true
    this.announce()
    this.retries.hurry()
  }

  /** @param {HistoryError} error */
  lose(error) {
    const { clock, state, turn } = this
    const isLacking = error.code === 'no_history'
    if (isLacking) this.lacking.add(this.attempt.url)
    if (error.isOff) this.offSinceMs ??= clock.now()
    const isLackingAll = isLacking && this.urls.every(url => this.lacking.has(url))
    const isAbsent = isLackingAll && (!this.isExpected || this.offSinceMs !== undefined)
    if (this.connection && clock.now() - this.connectedMs > RETRY_MAX_MS) this.retryMs = RETRY_MS
    this.mayBeSlow = Boolean(this.connection?.mayBeSlow)
    this.connection = null
    this.attempt = null
    this.isRechecking = false
    // An expired token must not fail the waiting events while its successor is on the way.
    const mayRenew = error.reason === 'token_expired' && this.core.credential.reject()
    this.problem = mayRenew ? unavailable(error.message) : error
    if (this.waiters.isClosed) return
    if (isAbsent) this.giveUp()
    else this.core.count('history_disconnects')
    this.isMissing = isLackingAll && !isAbsent
    // A service that is down counts as having history only if we know that it has.
    const isUnlikely = !this.hasHistory && this.lacking.size && turn >= this.urls.length
    if (this.isMissing) this.hasHistory = true
    const isOff = isAbsent || isUnlikely || state.entries.has(NO_HISTORY_KEY)
    if (isOff && !this.isExpected) this.hasHistory = false
    const longestMs = this.mayDialSlowly ? REFUSED_MAX_MS : RETRY_MAX_MS
    const pauseMs = Math.min(this.retryMs, longestMs)
    const waitMs = (isAbsent ? this.recheckMs : pauseMs) * (0.5 + Math.random() / 2)
    this.retryMs = Math.max(Math.min(2 * pauseMs, RETRY_MAX_MS), pauseMs + RETRY_MS)
    clock.after(waitMs, () => this.turn === turn && this.connect())
    this.announce()
  }

  giveUp() {
    this.isAbsent = true
    this.isExpected = false
    if (this.state.entries.has(NO_HISTORY_KEY)) return
    this.state.note(HISTORY_KEY, null)
    this.state.note(NO_HISTORY_KEY, true)
  }

  get recheckMs() {
    if (this.offSinceMs === undefined) return RECHECK_MS
    const partMs = OFF_RECHECK_PART * (this.clock.now() - this.offSinceMs)
    return Math.min(Math.max(OFF_RECHECK_MS, partMs), RECHECK_MS)
  }

  announce() {
    for (const watcher of this.watchers) watcher()
    this.waiters.notify()
  }

  /** The reason why the service turns us away, unless waiting is likely to help. */
  get refusal() {
    return this.problem && !isTransient(this.problem) ? this.problem : null
  }

  /** Whether no service has ever accepted this client, so that none has an event of it. */
  get isFirstContact() {
    return this.wantedGossip === undefined && !this.isExpected
  }

  /** Whether the first response of a service is about to say if it wants gossip. */
  get awaitsTerms() {
    const isUnknown = this.wantedGossip === undefined && this.hasHistory === null
    return isUnknown && !this.problem && this.clock.now() < this.termsDueMs
  }

  /**
   * Why the server is known not to serve a room that only the log carries.
   * @param {import('../../wire/packing.js').Packer} packer
   */
  findObstacle({ isLogOnly, rules }) {
    if (isLogOnly && this.isAbsent) return new HistoryError(NO_LOG, 'no_history')
    const isUnknown = rules.role && this.connection && !this.knowsOwners
    return isUnknown ? new HistoryError(NO_OWNERS, 'unsupported') : null
  }

  /** @type {Connection['request']} */
  async request(packer, header, body, subscription) {
    const { connection } = this
    if (!connection) throw unavailable('there is no connection; check the network')
    const obstacle = this.findObstacle(packer)
    if (obstacle) throw obstacle
    try {
      return await connection.request(packer, header, body, subscription)
    } catch (error) {
      const isDue = this.clock.now() - this.connectedMs > LOYALTY_MS
      if (error.code === 'unavailable' && isDue) connection.end(error)
      throw error
    }
  }

  close() {
    this.watchers.clear()
    this.waiters.close()
    this.attempt?.end(unavailable('this peer is closed'))
  }
}
