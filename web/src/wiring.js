/**
 * Builds the parts of one peer, and connects them. wiring.py is its twin.
 *
 * network.js is the public interface in front of these parts, and closing.js stops them. No part
 * refers to the Wiring: each gets its collaborators, and a callback for a change that concerns
 * several parts.
 */

import { Budget } from './base/budget.js'
import { StateError } from './base/errors.js'
import { bootstrap } from './base/parse.js'
import { warnOnce } from './base/warn.js'
import { Closing } from './closing.js'
import { Core } from './core/core.js'
import { report } from './delivery/failures.js'
import { LogClient } from './delivery/log/client.js'
import { WITHOUT_LOG } from './delivery/publishing/census.js'
import { Progress } from './delivery/publishing/progress.js'
import { Publisher } from './delivery/publishing/publisher.js'
import { Siblings } from './delivery/publishing/siblings.js'
import { Repair } from './delivery/reading/repair.js'
import { Rooms } from './delivery/rooms.js'
import { Spool } from './delivery/state/spool.js'
import { Standby } from './standby.js'
import { Packer } from './wire/packing.js'
import { isSessionFrame } from './wire/session.js'

const DAY_MS = 86_400_000

/** @typedef {import('./network.js').Options & import('./options.js').Quantities} Options */
/** @typedef {import('./base/clock.js').Clock} Clock */
/** @typedef {import('./delivery/failures.js').Scope} Scope */
/** @typedef {import('./delivery/state/state.js').State} State */
/** @typedef {import('./subcluster.js').Subcluster} Subcluster */

/** @param {Options & {port?: number}} options */
const asksForPeer = ({ history, peers, port }) =>
  history === false || bootstrap(peers).length > 0 || Boolean(port)

/** @internal */
export class Wiring {
  /** @type {Map<string, Subcluster>} */ subclusters = new Map()
  /** @type {Publisher} */ publisher
  /** @type {LogClient} */ log
  /** @type {Repair} */ repair
  /** @type {Rooms} */ rooms
  /** @type {Siblings | null} */ siblings = null
  /** @type {import('./browser/direct.js').Direct | null} */ direct = null
  /** @type {import('./browser/streams.js').NativeStreams | null} */ streams = null
  /** @type {Error | null} */ problem = null // why the peer is offline
  isReady = false
  capabilities = 0 // bits that our sessions announce
  /** @type {Set<(error: Error) => void>} */ #interruptions = new Set()

  /**
   * @param {Options} options
   * @param {(options: Options, clock: Clock) => import('./core/core.js').Link} openLink
   * @param {{state: State, clock: Clock, scope: Scope, closeNow: () => void, contactMs?: number}}
   *   services  scope: the network's listeners; closeNow: the public close(), which an application
   *   may have wrapped; contactMs: the client may stand by if history accepts it in this time
   */
  constructor(options, openLink, { state, clock, scope, closeNow, contactMs }) {
    this.options = options
    this.state = state
    this.clock = clock
    this.scope = scope
    this.progress = new Progress(clock)
    scope.jobs.clock = clock
    scope.jobs.countPassed = () => this.core.count('events_passed')
    scope.jobs.changed = () => scope.isClosed && this.progress.notifySoon()
    const spool = new Spool(
      state,
      (keys, rules, ownerKeys) =>
        new Packer(options.clusterId, keys, ownerKeys ?? options.signingKeys, clock, rules)
    )
    const unsent = spool.load() // a damaged state must not leave a socket open
    this.link = openLink(options, clock)
    this.core = this.#startCore()
    this.link.failed = error => {
      this.problem = error
      this.rooms?.setOnline(false)
      this.scope.handOut('#offline', error)
    }
    this.#startDelivery(spool)
    this.link.roamed = () => this.log.noteRoaming()
    this.standby = new Standby(this.core, this.log)
    if (contactMs && !asksForPeer(options)) this.standby.begin(contactMs)
    this.standby.withPeer(() => this.link.start?.())
    this.closing = this.#prepareClosing()
    this.#restore(unsent)
    if (state.tabs) this.siblings = this.#shareOutbox(spool)
    if (state.storage) state.storage.removed = () => this.#loseState(closeNow)
    if (state.storage) state.storage.lost = () => this.#warnOfLostStorage()
    clock.every(DAY_MS, () => this.#forgetUnused())
  }

  /**
   * The events of the lower layer may need gossip.
   * @param {Parameters<Publisher['restore']>[0]} events
   */
  #restore(events) {
    if (events.some(event => !event.isPromised)) this.standby.end()
    this.publisher.restore(events)
  }

  /** @param {() => void} closeNow */
  #loseState(closeNow) {
    const text = `the state '${this.state.name}' was removed, so this network is closed`
    this.state.storage = null
    this.#reportRefusal(new StateError(`${text}: start a new one`), false)
    queueMicrotask(closeNow) // once('#error') gets the error first
  }

  #warnOfLostStorage() {
    const text = `the browser has closed the state '${this.state.name}', so nothing is stored in it`
    const remedy = 'keep this tab open until everything is sent, and then reload it'
    const warning = new StateError(`${text}: ${remedy}`, { cause: this.state.storage?.loss })
    warning.code = 'no_storage'
    for (const room of this.subclusters.values()) room.noteWarning(warning)
    if (!this.subclusters.size) warnOnce(warning.message)
  }

  #forgetUnused() {
    const timeMs = this.clock.time()
    for (const { courier } of this.subclusters.values()) courier.reader.store.touch(timeMs)
    this.state.forgetUnused(timeMs)
  }

  /** @param {Spool} spool */
  #shareOutbox(spool) {
    return new Siblings(this.state.tabs, this.clock, {
      read: (key, stored) => spool.read(key, stored),
      deliver: ({ packer, packets }) =>
        this.subclusters.get(packer.roomId)?.courier.reader.takeFromTab(packets),
      adopt: events => this.#restore(events),
      removed: (key, cursor) => this.publisher.noteRemoval(key, cursor)
    })
  }

  #startCore() {
    const { clock, link, options, subclusters } = this
    const findResumption = (/** @type {string} */ id) =>
      subclusters.get(id)?.courier.reader.resumption
    const settings = { ...options, indexed: bootstrap(options.peers), link, clock }
    return new Core(settings, {
      ready: () => this.#becomeReady(),
      changed: () => this.log.recheck(),
      refused: (error, isShutOut) => this.#reportRefusal(error, isShutOut),
      joined: (peerId, place, id) => subclusters.get(id)?.courier.roster.reach(peerId, place),
      claimed: (peerId, claim, id) => subclusters.get(id)?.courier.roster.noteClaim(peerId, claim),
      left: peerId => this.rooms.lose(peerId),
      synced: id => {
        findResumption(id)?.noteSynced()
        subclusters.get(id)?.census.noteResponse()
        subclusters.get(id)?.handOut('#cached', undefined)
      },
      skipped: id => subclusters.get(id)?.courier.reader.reportSkipped(),
      fetching: id => findResumption(id)?.noteRequest(),
      paged: (id, tags, hasMore) => findResumption(id)?.finishPage(tags, hasMore),
      read: (id, reading) => findResumption(id)?.noteReading(reading),
      isBehind: id => Boolean(subclusters.get(id)?.isBehind),
      countTaken: id => subclusters.get(id)?.countTaken(),
      listed: states => this.publisher.noteStates(states),
      connected: () => this.publisher.work(),
      confirmed: packetId => this.publisher.confirm(packetId),
      moved: (peerId, kind, before) => this.#changePath(peerId, kind, before),
      received: packet =>
        isSessionFrame(packet) ? this.rooms.route(packet) : this.rooms.unpack(packet, false),
      answered: packet => this.rooms.unpack(packet, this.repair.hasAskedFor(packet))
    })
  }

  /** @param {Spool} spool */
  #startDelivery(spool) {
    const { core, options, progress, subclusters } = this
    const listComposers = () => [...subclusters.values()].map(({ packer }) => packer.composer)
    /** @type {Publisher['failed']} */
    const failed = (undelivered, { packer, room }) =>
      report(undelivered, room, subclusters.get(packer.roomId), this.scope)
    const log = new LogClient(core, this.state)
    this.log = log
    this.repair = new Repair(core, listComposers, options.publishPerMinute)
    this.publisher = new Publisher({ core, log, progress, spool, failed }, options.publishPerMinute)
    const half = () => new Budget(options.memoryBytes / 2, () => core.count('memory_evictions'))
    this.rooms = new Rooms({
      memory: { events: half(), ids: half() },
      core,
      log,
      progress,
      publisher: this.publisher,
      capabilities: () => this.capabilities | (log.isUsed ? 0 : WITHOUT_LOG),
      findCall: peerId => this.direct?.calls.get(peerId),
      report: (undelivered, ...scopes) => report(undelivered, ...scopes, this.scope)
    })
  }

  #prepareClosing() {
    return new Closing({
      clock: this.clock,
      core: this.core,
      link: this.link,
      log: this.log,
      progress: this.progress,
      publisher: this.publisher,
      rooms: this.rooms,
      scope: this.scope,
      standby: this.standby,
      state: this.state,
      subclusters: this.subclusters,
      forgetUnused: () => this.#forgetUnused(),
      closeDirect: () => this.direct?.close()
    })
  }

  /** What the network sees of us. */
  get info() {
    const { port, natType } = this.link
    const estimate = this.standby.isStandingIn ? this.log.connection.ownAddress : ''
    const address = this.link.address || estimate
    return { peerId: this.options.peerId, address, port, natType }
  }

  /** @param {Subcluster} subcluster */
  leave(subcluster) {
    const { courier, id } = subcluster
    if (this.subclusters.get(id) !== subcluster) return
    this.subclusters.delete(id)
    subcluster.end()
    this.rooms.leave(courier)
  }

  /**
   * Ends a wait with AccessError when all nodes refuse us.
   * @template T
   * @param {Promise<T>} waiting
   * @returns {Promise<T>}
   */
  unlessRefused(waiting) {
    return new Promise((resolve, reject) => {
      this.#interruptions.add(reject)
      waiting.then(resolve, reject).finally(() => this.#interruptions.delete(reject))
      if (this.core.access.refusal) reject(this.core.access.refusal)
    })
  }

  // --- what the core tells ---

  /**
   * @param {string} peerId
   * @param {import('./core/route.js').PathKind} kind
   * @param {import('./core/route.js').PathKind} before
   */
  #changePath(peerId, kind, before) {
    this.direct?.follow(peerId)
    if (kind === before) return
    for (const room of this.subclusters.values()) {
      room.courier.roster.changePath(peerId)
      room.announcePath(peerId, kind, before)
    }
  }

  /**
   * @param {Error} error
   * @param {boolean} isShutOut
   */
  #reportRefusal(error, isShutOut) {
    const scopes = [this.scope, ...this.subclusters.values()]
    if (isShutOut) this.link.failed(error)
    for (const scope of scopes) scope.handOut('#error', error)
    for (const interrupt of this.#interruptions) interrupt(error)
    const isHeard = this.#interruptions.size || scopes.some(scope => scope.hasListener('#error'))
    if (!isHeard) warnOnce(error.message)
  }

  #becomeReady() {
    const wasReady = this.isReady
    this.isReady = true
    this.problem = null
    this.rooms.setOnline(true)
    if (wasReady) this.log.recheck()
    else this.log.hurry()
    this.scope.handOut('#ready', this.info)
  }
}
