/**
 * Our attachment to the network: ready while a bootstrap node answers, offline otherwise.
 *
 * Every sign of a network change leads to recover(): an event of the system, a resume from sleep,
 * a node that sees us at a new endpoint, or the first answer after an outage.
 */

import { warnOnce } from '../base/warn.js'
import { Bootstrap } from './bootstrap.js'
import { PINGED_MS } from './contacts.js'
import { ServiceError, UnreachableError } from '../base/errors.js'
import { describedIn } from '../wire/pathwire.js'
import { keyOf } from './peers.js'

const TICK_MS = 1000
const ASLEEP_MS = 5000 // a tick that is this late means that the machine was suspended
const STALLED_TIMEOUTS = 2
const FALLBACK_TIMEOUTS = 4
const OFFLINE_TIMEOUTS = 8
// A node moves our peer ID to a new endpoint once the old one has been silent for 600 ms.
const GREETINGS_MS = [0, 350, 700, 1050, 1400, 1750]
const SECOND_NODE_MS = 500 // NAT type discovery waits that long for a second node
const IDLE_MTU_MS = 600_000
const STATIC = 31

/** @typedef {import('./peers.js').Known} Known */

export class Nodes {
  /**
   * @param {import('./core.js').Core} core
   * @param {import('../base/parse.js').Bootstrap[]} entries
   */
  constructor(core, entries) {
    this.core = core
    this.bootstrap = new Bootstrap(core, entries)
    this.isReady = false
    this.wasReady = false
    this.problem = '' // the text of the last #offline
    this.changes = 0
    this.isStandingBy = false // see standby.js
    this.startedMs = -Infinity // when it stopped standing by
    this.needsDiscovery = true
    this.isDiscovering = false
    this.hadOneReflector = false // which cannot reveal a symmetric NAT
    this.tickedMs = core.clock.time()
    this.wasBehind = false // at that tick, so the next may be late without a suspend
    core.clock.every(TICK_MS, () => this.tick())
  }

  get all() {
    return [...this.core.peers].filter(peer => peer.isIndexed)
  }

  /** @returns {Known[]} */
  get answering() {
    return this.all.filter(node => !node.missed && this.core.isValidated(node))
  }

  /** The endpoints of silent nodes. While none answers, that includes those not known yet. */
  get silent() {
    const { answering } = this
    if (answering.length) return this.all.filter(node => !answering.includes(node))
    return this.bootstrap.searches.flatMap(search => search.endpoints)
  }

  /** Whether we wait for something that only onPong() starts. */
  get needsPongs() {
    return !this.isReady || (this.needsDiscovery && Boolean(this.core.link.discover))
  }

  standBy() {
    this.isStandingBy = true
  }

  start() {
    this.isStandingBy = false
    this.startedMs = this.core.clock.now()
  }

  tick() {
    const { clock, link, mtu } = this.core
    // The monotonic clock stops during suspend on some systems; the wall clock does not.
    const wasAsleep = clock.time() - this.tickedMs > ASLEEP_MS && !this.wasBehind
    this.wasBehind = this.core.timeouts.isBehind
    this.tickedMs = clock.time()
    if (wasAsleep) this.recover()
    this.core.rebinding.expire()
    this.bootstrap.retry()
    if (!this.bootstrap.searches.length) return // until a URL lists entries
    if (clock.now() - this.startedMs < TICK_MS) return // no node can have answered yet
    if (!this.all.length) link.stalled?.() // entries with names have no node that could time out
    const alive = this.all.filter(
      node => node.timeouts < FALLBACK_TIMEOUTS && this.core.isValidated(node)
    )
    link.review?.(
      alive.some(node => mtu.limitOf(node) === Infinity),
      alive
    )
    link.watch?.(this.silent, this.answering.length > 0)
    if (link.discover && !this.wasReady && !this.answering.length) this.reportOffline()
  }

  /** Pings the nodes that have not answered in the last second, because traffic depends on them. */
  check() {
    for (const node of this.answering) this.core.liveness.checkInUse(node)
  }

  /** Our public endpoint is known, or is a new one. */
  onOpened() {
    this.isReady = false
    for (const peer of this.core.peers) if (!peer.isIndexed) this.core.contacts.greet(peer)
    this.reattach()
  }

  /** Treats every address, mapping and path as stale. */
  recover() {
    if (this.wasReady) this.core.count('network_changes')
    this.needsDiscovery = true
    this.reattach()
    if (this.wasReady || this.isStandingBy) this.core.program.changed?.()
  }

  reattach() {
    const { clock, contacts, joins, link, liveness, mtu, paths } = this.core
    const change = ++this.changes
    this.bootstrap.restart()
    if (!link.natType) return
    mtu.reset()
    for (const node of this.all) liveness.check(node)
    for (const ms of this.wasReady ? GREETINGS_MS : [0]) {
      clock.after(ms, () => change === this.changes && this.all.forEach(n => contacts.greet(n)))
    }
    joins.joinAll()
    paths.recover()
  }

  /**
   * @param {Known} node
   * @param {import('./core.js').Received} pong
   * @param {boolean} isStranger  the node is new, has restarted or may have forgotten us
   */
  onPong(node, pong, isStranger) {
    const { access, clock, contacts, joins, link, program } = this.core
    access.readMark(node, pong)
    const seen = describedIn(pong)
    const hasMoved = seen && node.seesUsAt && node.seesUsAt !== keyOf(seen)
    const isOnlyNode = this.wasReady && isStranger && this.answering.length === 1
    const wasOffline = this.problem !== ''
    if (seen) node.seesUsAt = keyOf(seen)
    this.problem = ''
    if (hasMoved && !wasOffline) this.core.rebinding.note()
    if (hasMoved || wasOffline || isOnlyNode) this.recover()
    else if (isStranger && link.natType) {
      contacts.greet(node)
      // Until it has validated us, a restarted node keeps only one of our joins.
      clock.after(PINGED_MS, () => joins.joinAt(node))
    }
    this.needsDiscovery ||= this.hadOneReflector && this.answering.length > 1
    if (this.needsDiscovery && link.discover) {
      clock.after(this.answering.length > 1 ? 0 : SECOND_NODE_MS, () => this.discover())
    }
    if (!link.natType || pong.json.isProbe) return // the node has not validated us yet
    if (!access.isAdmittedBy(node)) return
    node.natType = STATIC
    this.noteServing(node)
    if (this.isReady) return
    this.isReady = this.wasReady = true
    program.ready()
  }

  /** @param {Known} node  has just answered, and admits us */
  noteServing(node) {
    this.core.mtu.measure(node, IDLE_MTU_MS)
    this.core.program.connected?.()
  }

  async discover() {
    const { link, liveness } = this.core
    const nodes = this.answering.filter(node => !node.timeouts)
    if (!this.needsDiscovery || this.isDiscovering || !nodes.length) return
    this.needsDiscovery = false
    this.isDiscovering = true
    this.hadOneReflector = nodes.length === 1
    const isFound = await link
      .discover(nodes)
      .catch(error => warnOnce(`NAT type discovery failed and will be repeated: ${error}`))
    if (!isFound) this.needsDiscovery = true
    this.isDiscovering = false
    // The next pong starts another discovery.
    if (this.needsDiscovery) for (const node of nodes) liveness.check(node)
  }

  /**
   * A ping to a node has timed out.
   * @param {Known} node
   * @returns {boolean} whether to repeat it; otherwise bootstrap.js takes over, with backoff
   */
  onTimeout(node) {
    if (!node.missed) this.check()
    const fewest = Math.min(...this.all.map(each => each.timeouts))
    if (fewest >= STALLED_TIMEOUTS) this.core.link.stalled?.()
    if (fewest >= OFFLINE_TIMEOUTS && this.wasReady) this.reportOffline()
    return node.timeouts < OFFLINE_TIMEOUTS || !this.answering.length
  }

  reportOffline() {
    if (this.bootstrap.isFetching) return
    const error = this.core.access.refusal ?? this.explainSilence()
    this.isReady = false
    if (error.message === this.problem) return
    this.problem = error.message
    this.core.link.failed(error)
  }

  explainSilence() {
    const { problems, services } = this.bootstrap
    const errors = services.flatMap(service => service.error ?? service.tunnelError ?? [])
    const reasons = [...errors.map(error => error.message), ...problems].join('; ')
    if (errors.length) return new ServiceError(reasons, errors[0].code, { cause: errors[0].cause })
    return new UnreachableError(
      reasons
        ? `no bootstrap node answers: ${reasons}. Check the network connection and \`peers\``
        : 'no bootstrap node answers: check the network connection, and whether a firewall drops UDP'
    )
  }
}
