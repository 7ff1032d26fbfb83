/** Fetches the URLs in `peers`, again while no node answers, and passes on what they list. */

import { bootstrap, urls } from './base/parse.js'
import { warnOnce } from './base/warn.js'
import { keyOf } from './core/peers.js'
import { Service } from './core/service.js'

const KEY = 'listings'
const CHECK_MS = 500
const RETRY_MS = 2000
const RETRY_MAX_MS = 15_000
const STALE_BACKOFF = 3
const NO_HISTORY_MS = 600_000 // the operator may turn history on
const AWAITED_HISTORY_MS = 10_000

/** @typedef {import('./core/service.js').Web} Web */
/** @typedef {import('./network.js').Network} Network */

class Directory {
  /** @type {import('./core/core.js').Endpoint[]} */
  tunnelNodes = [] // behind a load balancer, the listing may name another server
  tunnelledMs = 0
  /** @type {Map<string, string>} */
  histories = new Map() // the first identity that each URL has named
  isClosed = false

  /**
   * @param {Pick<Network, 'core' | 'standby' | 'state'> & {log: Network['log'] | null}} parts
   * @param {unknown} peers
   * @param {Web} web
   */
  constructor({ core, log, standby, state }, peers, web) {
    this.core = core
    this.log = log
    this.standby = standby
    this.state = state
    this.web = web
    this.given = bootstrap(peers)
    this.services = urls(peers).map(url => new Service(url, web, core.clock))
    for (const service of this.services) service.accept(state.entries.get(KEY)?.[service.url] ?? {})
    core.nodes.bootstrap.services = this.services
    core.link.tunnelled = nodes => {
      this.tunnelledMs = core.clock.now()
      for (const service of this.services) service.tunnelError = null
      this.tunnelNodes = nodes
      this.shareEntries()
    }
    standby.withPeer(() => this.shareEntries())
    if (log?.isExpected || this.services.some(service => service.listing?.log)) this.shareLogs()
    for (const service of this.services) this.follow(service)
  }

  get isServed() {
    return this.standby.isActive || this.core.nodes.answering.length > 0
  }

  /** @param {Service} service */
  async follow(service) {
    const { clock, nodes } = this.core
    /** @param {number} ms */
    const sleep = ms => new Promise(resolve => clock.after(ms, () => resolve(null)))
    for (let waitMs = RETRY_MS; ; waitMs = Math.min(2 * waitMs, RETRY_MAX_MS)) {
      await this.fetch(service)
      const { changes } = nodes
      const fetchedMs = clock.now()
      const dueMs = fetchedMs + waitMs * (0.5 + Math.random() / 2)
      do await sleep(CHECK_MS)
      while (clock.now() < dueMs && changes === nodes.changes)
      while (!service.error && this.isServed && !this.mayBeStale(fetchedMs)) {
        const recheckMs = this.log?.isAwaited() ? AWAITED_HISTORY_MS : NO_HISTORY_MS
        if (!service.listing?.log && clock.now() - fetchedMs > recheckMs) break
        waitMs = RETRY_MS / 2
        await sleep(CHECK_MS)
      }
    }
  }

  /**
   * A WebSocket also works with an outdated fingerprint, which would keep a page off WebRTC.
   * The checks become rarer as the WebSocket gets older.
   * @param {number} fetchedMs
   */
  mayBeStale(fetchedMs) {
    const { clock, link } = this.core
    const waitMs = RETRY_MS + STALE_BACKOFF * (fetchedMs - this.tunnelledMs)
    return link.transport === 'websocket' && clock.now() - fetchedMs > waitMs
  }

  /** @param {Service} service */
  async fetch(service) {
    const { core, services, standby } = this
    const before = JSON.stringify(service.listing)
    await service.fetch()
    if (this.isClosed) return
    if (service.error) {
      core.count('lookups_failed')
      if (services.every(each => each.error)) {
        core.credential.isAway = true
        standby.noteFailure()
      }
      if (!standby.isActive && !core.nodes.bootstrap.searches.length) core.nodes.reportOffline()
    } else if (JSON.stringify(service.listing) !== before) {
      this.state.note(KEY, Object.fromEntries(services.map(each => [each.url, each.listing])))
      if (!standby.isActive) this.shareEntries()
    }
    if (this.log && !service.error) this.compareHistory(service)
    this.shareLogs()
  }

  /**
   * Only the first listing of a URL counts, because a restore changes the identity.
   * @param {Service} service
   */
  compareHistory({ listing, url }) {
    const identity = listing.log?.identity
    if (typeof identity !== 'string' || this.histories.has(url)) return
    const [other] = [...this.histories].find(([, each]) => each !== identity) ?? []
    this.histories.set(url, identity)
    if (!other) return
    warnOnce(
      `${other} and ${url} do not share a history, so clients miss each other's events: pass ` +
        'only one of these URLs, or keep the history in NATS'
    )
  }

  shareEntries() {
    const { link, nodes } = this.core
    const all = [...this.given, ...this.services.flatMap(service => service.entries)]
    // A server lists its partners without `web`. Of two duplicates, the later one counts.
    const listed = bootstrap([...all, ...all.filter(entry => entry.web)])
    const unlisted = this.tunnelNodes.filter(node => !listed.map(keyOf).includes(keyOf(node)))
    const entries = [...listed, ...unlisted]
    link.use(
      entries,
      this.services.filter(service => service.listing)
    )
    if (nodes.bootstrap.use(entries)) nodes.reattach()
  }

  shareLogs() {
    const { log, services } = this
    if (!log) return
    const offering = services.filter(each => each.listing?.log)
    // A client that has had history asks the services themselves whether it is off or will return.
    const asked = offering.length || !(log.isExpected || this.sharedLogs) ? offering : services
    const logs = asked.map(each => `${each.socketUrl}/srp/log`)
    const isKnown =
      services.some(each => each.listing) && services.every(each => each.listing || each.error)
    if ((!logs.length && !isKnown) || this.sharedLogs === logs.join()) return
    this.sharedLogs = logs.join()
    log.use(logs, this.web.dial)
  }

  close() {
    this.isClosed = true
    for (const service of this.services) service.close()
  }
}

/**
 * Follows the URLs in the option `peers`, if it has any.
 * @param {Network} network
 * @param {() => Web | Promise<Web>} loadWeb
 * @internal
 */
export async function followUrls(network, loadWeb) {
  const { core, options, standby, state } = network
  const log = options.history === false ? null : network.log
  if (!urls(options.peers).length) return
  log?.use(null, null)
  const directory = new Directory({ core, log, standby, state }, options.peers, await loadWeb())
  network.on('#closed', () => directory.close())
}
