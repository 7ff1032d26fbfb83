/**
 * Turns bootstrap entries into nodes. Each entry is resolved on its own, and every address is
 * pinged. An entry whose node is silent is resolved again, with backoff.
 */

import { isIpv6, parseAddress } from '../wire/address.js'
import { isAddress } from '../wire/message.js'
import { keyOf } from './peers.js'
import { EMPTY } from '../wire/summary.js'

const RETRY_MS = 1000
const RETRY_MAX_MS = 15_000
const IPV6_DELAY_MS = 300 // the head start of IPv4, which reaches more peers directly
const ADDRESSES_MAX = 16 // of one name

/** @typedef {import('./core.js').Endpoint} Endpoint */
/** @typedef {import('../base/parse.js').Bootstrap} Entry */

/**
 * @typedef {object} Search
 * @property {Entry} entry
 * @property {Endpoint[]} endpoints  from the last successful lookup
 * @property {boolean} isResolving
 * @property {number} dueMs
 * @property {number} waitMs
 * @property {string} problem  why the entry is unusable, other than silence
 */

/** @param {Entry} entry */
const nameOf = ({ address, address6, port, peerId }) => [address, address6, port, peerId].join()

export class Bootstrap {
  /**
   * @param {import('./core.js').Core} core
   * @param {Entry[]} entries
   */
  constructor(core, entries) {
    this.core = core
    /** @type {Search[]} */
    this.searches = entries.map(entry => this.startSearch(entry))
    /** @type {import('./service.js').Service[]} */
    this.services = [] // set by directory.js
  }

  /** @param {Entry} entry */
  startSearch(entry) {
    const { address, port, peerId } = entry
    if (peerId && isAddress(address) && !this.core.peers.byId.has(peerId)) this.add(entry, peerId)
    const endpoints = parseAddress(address) ? [{ address, port }] : []
    return { entry, endpoints, isResolving: false, dueMs: 0, waitMs: RETRY_MS, problem: '' }
  }

  /**
   * Replaces the entries, and forgets the nodes of the old ones. Returns whether any differ.
   * @param {Entry[]} entries
   */
  use(entries) {
    const { contacts, peers } = this.core
    const before = new Map(this.searches.map(search => [nameOf(search.entry), search]))
    const added = entries.filter(entry => !before.has(nameOf(entry)))
    this.searches = entries.flatMap(entry => before.get(nameOf(entry)) ?? [])
    if (!added.length && this.searches.length === before.size) return false
    for (const peer of [...peers]) {
      const isAffected =
        peer.isIndexed || added.some(({ peerId }) => peers.byId.get(peerId) === peer)
      if (isAffected && !this.searchesFor(peer).length) contacts.forget(peer)
    }
    this.searches.push(...added.map(entry => this.startSearch(entry)))
    return true
  }

  /** Whether there are no entries yet, but a URL may still list some. */
  get isFetching() {
    const { searches, services } = this
    return !searches.length && !(services.length && services.every(service => service.error))
  }

  /** Whether there are no entries, and every URL is wrong. */
  get isMisconfigured() {
    return (
      !this.isFetching && !this.searches.length && this.services.every(at => at.isMisconfigured)
    )
  }

  get problems() {
    return [...new Set(this.searches.map(search => search.problem).filter(Boolean))]
  }

  /** Resolves every entry now, because the network has changed. */
  restart() {
    for (const search of this.searches) {
      search.waitMs = RETRY_MS
      this.resolve(search)
    }
  }

  /** Looks for the nodes that are silent. */
  retry() {
    for (const search of this.searches) {
      const ipv4 = search.endpoints.filter(({ address }) => !isIpv6(address))
      const answering = search.endpoints.filter(endpoint => this.isAnswering(endpoint))
      const wanted = search.entry.peerId ? 1 : Math.max(1, ipv4.length)
      if (answering.length >= wanted) search.waitMs = RETRY_MS
      else if (this.core.clock.now() >= search.dueMs) this.resolve(search)
    }
  }

  /** @param {Endpoint} endpoint */
  isAnswering(endpoint) {
    return this.core.nodes.answering.includes(this.core.peers.at(endpoint))
  }

  /** @param {Search} search */
  async resolve(search) {
    const { clock, link } = this.core
    const { entry } = search
    search.dueMs = clock.now() + search.waitMs
    search.waitMs = Math.min(2 * search.waitMs, RETRY_MAX_MS)
    if (link.resolve && !search.isResolving) {
      search.isResolving = true
      try {
        const addresses = (await link.resolve(entry)).slice(0, ADDRESSES_MAX)
        search.endpoints = addresses.map(address => ({ address, port: entry.port }))
        if (search.problem.startsWith('cannot resolve')) search.problem = ''
      } catch (error) {
        search.problem = `cannot resolve ${entry.address} (${error.code ?? error.message})`
        this.core.count('lookups_failed')
      }
      search.isResolving = false
    }
    for (const endpoint of search.endpoints) {
      clock.after(isIpv6(endpoint.address) ? IPV6_DELAY_MS : 0, () => this.ping(endpoint))
    }
  }

  /**
   * Asks who is at an endpoint. With isProbe, the node does not bind our peer ID to this path. The
   * summary makes the ping large enough for the node's amplification limit.
   * @param {Endpoint} endpoint
   */
  ping(endpoint) {
    const ping = this.core.contacts.question(endpoint)
    const json = { ...ping.json, natType: undefined, cacheSummaryHash: EMPTY, isProbe: true }
    this.core.send(endpoint, { ...ping, json })
  }

  /**
   * Makes a validated endpoint a node if an entry leads there.
   * @param {Endpoint} source
   * @param {string} id  the peer ID in its pong
   * @returns {boolean} false: the pong must be ignored
   */
  adopt(source, id) {
    const { contacts, peers } = this.core
    const holder = peers.byId.get(id)
    if (holder?.isIndexed && holder === peers.at(source)) return true
    const searches = this.searchesFor(source)
    if (!searches.length) return true
    const pinned = searches.filter(({ entry }) => entry.peerId)
    if (pinned.length && !pinned.some(({ entry }) => entry.peerId === id)) {
      pinned[0].problem = `${keyOf(source)} has another peer ID than its entry`
      this.core.count('drop_wrong_node')
      return false
    }
    const isBetter = holder && isIpv6(holder.address) && !isIpv6(source.address)
    if (holder && this.isAnswering(holder) && !isBetter) return false
    for (const search of searches) search.problem = ''
    for (const peer of [...peers]) {
      const isObsolete = peer.isIndexed && peer.missed && !this.searchesFor(peer).length
      if (isObsolete || peer === holder || peer === peers.at(source)) contacts.forget(peer)
    }
    return this.add(source, id)
  }

  /** @param {Endpoint} endpoint */
  searchesFor(endpoint) {
    return this.searches.filter(({ endpoints }) => endpoints.map(keyOf).includes(keyOf(endpoint)))
  }

  /**
   * @param {Endpoint} endpoint
   * @param {string} id
   */
  add(endpoint, id) {
    const node = this.core.contacts.admit(endpoint)
    if (!node) return false
    node.isIndexed = true
    this.core.peers.name(node, id)
    return true
  }
}
