/** Hole punching: pings to the direct candidates of a route, within the probe budget. */

import { isIpv6, mayContact, networkOf, scopeOf } from '../wire/address.js'
import { BoundedMap, Bucket } from '../base/limits.js'
import { keyOf } from './peers.js'
import { isSymmetric } from './route.js'

export const PUNCH_MS = 2048
const PINGS_MS = [0, 200, 500, 1000, 1500, 1900]
const ATTEMPTS_PER_MINUTE = 1024
const ATTEMPTS_PER_NETWORK = 64
const UNTRUSTED_PART = 1 / 4 // of both limits
const NETWORKS_MAX = 1024

/** @typedef {import('./core.js').Endpoint} Endpoint */
/** @typedef {import('./route.js').Route} Route */

export class Punch {
  /** @param {import('./core.js').Core} core */
  constructor(core) {
    this.core = core
    this.allowance = new Bucket(ATTEMPTS_PER_MINUTE / 60, ATTEMPTS_PER_MINUTE / 4)
    /** @type {Map<string, Bucket>} */
    this.networks = new BoundedMap(NETWORKS_MAX)
  }

  /**
   * Takes the budget for sending to an endpoint that a message names, if it is within our scope.
   * @param {Endpoint} endpoint
   * @param {boolean} [isTrusted]  a bootstrap node, a member or the endpoint itself names it
   */
  allowEndpoint(endpoint, isTrusted = false) {
    if (mayContact(endpoint, this.core.link) && this.takeBudget(endpoint, isTrusted)) return true
    this.core.count('drop_told')
    return false
  }

  /**
   * @param {Endpoint} endpoint
   * @param {boolean} [isTrusted]
   */
  takeBudget({ address }, isTrusted = false) {
    const network = networkOf(address)
    const bucket =
      this.networks.get(network) ?? new Bucket(ATTEMPTS_PER_NETWORK / 60, ATTEMPTS_PER_NETWORK)
    this.networks.set(network, bucket)
    const now = this.core.clock.now()
    return [bucket, this.allowance].every(limit => limit.take(now, isTrusted ? 1 : UNTRUSTED_PART))
  }

  /** @param {import('./route.js').Mapping} mapping */
  isHopeless(mapping) {
    return isSymmetric(mapping) && isSymmetric(this.core.link)
  }

  /**
   * Pings an endpoint until it, or an equally good one, is connected.
   * @param {Route} route
   * @param {Endpoint} endpoint  within the budget
   */
  start(route, endpoint) {
    const { clock, timeouts } = this.core
    const isAwaited = () => this.isImprovement(route, endpoint)
    const ping = (/** @type {number} */ round) => {
      this.ping(route, endpoint)
      if (round + 1 === PINGS_MS.length) return
      timeouts.after(PINGS_MS[round + 1] - PINGS_MS[round], isAwaited, () => ping(round + 1))
    }
    clock.after(0, () => isAwaited() && ping(0))
  }

  /**
   * Whether a ping is a peer's question about our hole punch, whose pong will validate the peer.
   * @param {import('./core.js').Received} ping
   */
  isCounterQuestion({ json, source }) {
    const route = this.core.paths.routes.get(json.requesterPeerId)
    if (!json.isReflection || route?.pingedAt !== keyOf(source)) return false
    return this.core.clock.now() - route.punchedMs < PINGS_MS.at(-1)
  }

  /**
   * Pings each candidate that would improve a route once. The peer does the same, which keeps both
   * NATs open.
   * @param {Route} route
   */
  retry(route) {
    const { introducedAt, lastDirect, candidates } = route
    const named = [...candidates]
    if (
      introducedAt &&
      !this.isHopeless(introducedAt) &&
      mayContact(introducedAt, this.core.link)
    ) {
      named.push(introducedAt)
    }
    route.retriedMs = this.core.clock.now()
    if (lastDirect && !route.direct) this.ping(route, lastDirect)
    for (const endpoint of named) {
      if (lastDirect && keyOf(endpoint) === keyOf(lastDirect)) continue
      if (this.isImprovement(route, endpoint) && this.takeBudget(endpoint))
        this.ping(route, endpoint)
    }
  }

  /**
   * @param {Route} route
   * @param {Endpoint} endpoint
   */
  isImprovement(route, endpoint) {
    const { direct } = route
    return !direct || direct.timeouts > 0 || (route.isLocal(endpoint) && !route.isLocal(direct))
  }

  /**
   * @param {Route} route
   * @param {Endpoint} endpoint
   */
  ping(route, endpoint) {
    const [subcluster] = route.subclusters
    route.pingedAt = keyOf(endpoint)
    this.core.contacts.greet(this.core.peers.at(endpoint) ?? endpoint, subcluster)
  }

  // --- local and IPv6 candidates ---

  /**
   * Whether a bootstrap node sees the peer behind our own router.
   * @param {Route} route
   */
  isNeighbour({ introducer, introducedAt }) {
    const { link } = this.core
    return (
      Boolean(link.candidates && introducer?.isIndexed) && introducedAt.address === link.address
    )
  }

  /**
   * Our other endpoints that a peer may learn: none unless it is a member.
   * @param {Route} route
   */
  offer(route) {
    if (!route.subclusters.size) return []
    const own = this.core.link.candidates?.() ?? []
    return own.filter(({ address }) => isIpv6(address) || this.isNeighbour(route))
  }

  /**
   * Keeps at most one local and one IPv6 candidate of a peer, and tries the new ones.
   * @param {Route} route
   * @param {Endpoint[]} offered
   */
  accept(route, offered) {
    const own = this.offer(route)
    const isUsable = (/** @type {Endpoint} */ endpoint) =>
      own.some(
        ours => isIpv6(ours.address) === isIpv6(endpoint.address) && mayContact(endpoint, ours)
      )
    const usable = offered.filter(isUsable)
    const accepted = [
      usable.find(({ address }) => this.core.link.isOnLink(address)),
      usable.find(({ address }) => isIpv6(address) && scopeOf(address) === 'public')
    ].filter(Boolean)
    const fresh = accepted.filter(endpoint => !route.hasCandidate(endpoint))
    route.candidates = accepted
    for (const endpoint of fresh) if (this.takeBudget(endpoint)) this.start(route, endpoint)
  }
}
