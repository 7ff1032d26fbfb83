// Knows the servers that serve pages.
//
// A source is one identity of such a server. The identities at one address share an archive, so a
// reader needs only one of them. A pong does not name its archive, so two nodes at one address must
// be linked: a reader may never ask the second one.

import { findAt, steadyMs } from '../base/base.js'
import { isLost } from '../servers/servers.js'
import { readClockMs, servesPages } from './pages.js'

export class Sources {
  #core
  /** @type {WeakMap<Partner, Source>} for the entries, and the servers of addIndexedPeer() */
  #sources = new WeakMap()
  /** @type {WeakSet<Partner>} the servers that have responded without offering pages */
  #pageless = new WeakSet()

  /** @param {Core} core */
  constructor(core) {
    this.#core = core
  }

  /** @type {(pong: Decoded, from: Endpoint) => void} */
  readPong(pong, from) {
    /** @type {Partner} */
    const server = findAt(this.#core.peers, from)
    // A relay sends connection pongs in the names of our partners.
    if (!server?.indexed || pong.message.isConnection) return
    if (!servesPages(pong)) {
      this.#sources.delete(server)
      this.#pageless.add(server)
      return
    }
    this.#pageless.delete(server)
    if (!this.#sources.has(server)) this.#sources.set(server, makeSource(server))
    const news = { cookie: pong.clock, aheadMs: readClockMs(pong) - steadyMs(), timeouts: 0 }
    Object.assign(this.#sources.get(server), news)
  }

  /** Whether all servers are too old, or are not srpnode. */
  get arePageless() {
    const servers = this.#core.peers.filter(each => each.indexed)
    return servers.length > 0 && servers.every(each => this.#pageless.has(each))
  }

  /** Whether a server may have an archive that we cannot ask now. */
  get isAnySilent() {
    const asked = new Set(this.list().map(each => each.address))
    const servers = this.#core.peers.filter(each => each.indexed && !this.#pageless.has(each))
    return servers.some(each => !asked.has(each.address))
  }

  /** @returns {Source[]} those that respond, and admit us */
  list() {
    const known = this.#core.peers.filter(each => this.#sources.has(each))
    return known.filter(each => !isLost(this.#core, each)).map(each => this.#sources.get(each))
  }

  /** @returns {Source[]} for each archive, the identity that has responded best */
  listArchives() {
    const best = new Map()
    for (const each of this.list()) {
      if (!(best.get(each.address)?.timeouts <= each.timeouts)) best.set(each.address, each)
    }
    return [...best.values()]
  }

  /**
   * The archives take turns, but one that has been silent for longer than another waits.
   * @type {(source?: Source) => Source | undefined}
   */
  findNext(source) {
    const archives = this.listArchives()
    const next = archives.findIndex(each => each.address === source?.address) + 1
    const inTurn = [...archives.slice(next), ...archives.slice(0, next)]
    return inTurn.sort((one, other) => one.timeouts - other.timeouts)[0]
  }
}

/**
 * If the device's clock is set back, all skews change at once. With a stale one, a server would
 * look as if its own clock had been set back.
 * @type {(server: Partner) => Source}
 */
function makeSource(server) {
  return {
    server,
    timeouts: 0,
    get address() {
      return server.address
    },
    get skewS() {
      return Math.round((this.aheadMs + steadyMs() - Date.now()) / 1000)
    }
  }
}
