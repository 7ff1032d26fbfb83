/** Keeps a connection to one of the log services, and knows whether the application has history. */

import { Waiters } from '../../base/waiters.js'
import { EXPLANATIONS } from '../../wire/token.js'
import { Connection, isTransient, unavailable } from './connection.js'

const RETRY_MS = 250
const RETRY_MAX_MS = 5000
const RECHECK_MS = 600_000 // the operator may turn history on
const LOYALTY_MS = 10_000 // to a service whose engine is failing
const NO_HISTORY_KEY = 'noHistory'

/** @typedef {import('../../base/errors.js').HistoryError} HistoryError */

export class LogClient {
  /** @type {boolean | null} */
  hasHistory = false
  wantsGossip = true
  retentionMs = Infinity
  /** @type {Connection | null} */
  connection = null // once the service has accepted it
  /** @type {Connection | null} */
  attempt = null
  /** @type {HistoryError | null} */
  problem = null // why there is no connection
  /** @type {Set<() => void>} */
  watchers = new Set() // called when any of the above changes
  /** @type {string[]} */
  urls = []
  /** @type {Set<string>} */
  lacking = new Set() // URLs that have responded with no_history since the last connection
  turn = 0
  retryMs = RETRY_MS
  connectedMs = Infinity

  /**
   * @param {Pick<import('../../core/core.js').Core,
   *   'clock' | 'clusterId' | 'count' | 'credential'>} core
   * @param {import('../state.js').State} state
   */
  constructor(core, state) {
    this.core = core
    this.clock = core.clock
    this.state = state
    this.waiters = new Waiters(core.clock)
    core.credential.watchers.add(() => this.showToken())
  }

  /** If the new token is refused, the connection lasts as long as the old one. */
  showToken() {
    this.attempt?.sayHello().catch(() => {})
    if (this.hasHistory !== false) this.connect()
  }

  /**
   * @param {string[] | null} urls  of the services' WebSockets; null until they are known
   * @param {import('./connection.js').Dial} dial
   */
  use(urls, dial) {
    if (urls?.length === 0) this.hasHistory = false
    else if (!this.urls.length) this.hasHistory = null
    this.urls = urls ?? []
    this.dial = dial
    if (!this.urls.length) this.attempt?.end(unavailable('no service offers it any more'))
    this.announce()
    this.connect()
  }

  /** The network has changed, so a connection may be dead or possible again. */
  recheck() {
    this.connection?.notify({ op: 'ping' })
    if (this.hasHistory !== false) this.connect()
  }

  async connect() {
    if (this.attempt || !this.urls.length || this.waiters.isClosed) return
    if (this.core.credential.isAwaited) return
    const url = this.urls[this.turn++ % this.urls.length]
    const attempt = new Connection(url, this.core.clusterId, this.clock, error => this.lose(error))
    this.attempt = attempt
    const terms = await attempt.start(this.dial, this.core.credential)
    if (!terms || attempt.error) return
    this.connection = attempt
    this.connectedMs = this.clock.now()
    this.lacking.clear()
    this.problem = null
    this.hasHistory = true
    this.wantsGossip = terms.gossip !== false
    this.retentionMs = 1000 * terms.retention_s || Infinity
    this.state.note(NO_HISTORY_KEY, null)
    this.announce()
  }

  /** @param {HistoryError} error */
  lose(error) {
    const { clock, state, turn } = this
    const isLacking = error.code === 'no_history'
    if (isLacking) this.lacking.add(this.attempt.url)
    const isAbsent = isLacking && this.urls.every(url => this.lacking.has(url))
    if (this.connection && clock.now() - this.connectedMs > RETRY_MAX_MS) this.retryMs = RETRY_MS
    this.connection = this.attempt = null
    // An expired token must not fail the waiting events while its successor is on the way.
    const mayRenew = error.message === EXPLANATIONS.token_expired && this.core.credential.reject()
    this.problem = mayRenew ? unavailable(error.message) : error
    if (this.waiters.isClosed) return
    if (isAbsent) state.note(NO_HISTORY_KEY, true)
    else this.core.count('history_disconnects')
    // A service that is down counts as having history only if we know that it has.
    const isUnlikely = !this.hasHistory && this.lacking.size && turn >= this.urls.length
    if (isAbsent || isUnlikely || state.entries.has(NO_HISTORY_KEY)) this.hasHistory = false
    const waitMs = (isAbsent ? RECHECK_MS : this.retryMs) * (0.5 + Math.random())
    this.retryMs = Math.min(2 * this.retryMs, RETRY_MAX_MS)
    clock.after(waitMs, () => this.turn === turn && this.connect())
    this.announce()
  }

  announce() {
    for (const watcher of this.watchers) watcher()
    this.waiters.notify()
  }

  /** The reason why the service turns us away, unless waiting is likely to help. */
  get refusal() {
    return this.problem && !isTransient(this.problem) ? this.problem : null
  }

  /** @type {Connection['request']} */
  async request(packer, header, body) {
    const { connection } = this
    if (!connection) throw unavailable('there is no connection; check the network')
    try {
      return await connection.request(packer, header, body)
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
