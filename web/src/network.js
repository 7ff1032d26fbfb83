/** A peer for programs: the draft's API. */

import { isEqual, toHex } from './base/bytes.js'
import { Clock } from './base/clock.js'
import { Core } from './core/core.js'
import { Courier } from './delivery/courier.js'
import { ClosedError, NoPeersError, NotReadyError } from './base/errors.js'
import { Emitter } from './base/events.js'
import { Failures } from './delivery/failures.js'
import { Bucket } from './base/limits.js'
import { sendLeave } from './core/membership.js'
import { Outbox } from './delivery/outbox.js'
import { Packer } from './wire/packing.js'
import { parseOptions } from './options.js'
import { bootstrap, milliseconds } from './base/parse.js'
import { Encryption, checkLength, sodiumReady } from './wire/seal.js'
import { HELLO, isSessionFrame, writeRefusal } from './wire/session.js'
import { State, openState } from './delivery/state.js'
import { Subcluster, TIMEOUT_MS } from './subcluster.js'
import { Waiters } from './base/waiters.js'

const REPAIR_MS = 1000 // between two looks for missing packets
const QUESTIONS = 64 // at each look, for messages with the head of a member …
const QUESTIONS_OTHERS = 4 // … and for all others, which anybody can invent
const PUBLISH_PER_MINUTE = 900 // nodes take 1024 packets from an endpoint
const SEND_PER_SECOND = 2000 // packets of events: receive buffers hold few
const BURST = 32
const REFUSALS_PER_SECOND = 100
const CLOSE_MS = 30_000
const PATIENCE_MS = 5000 // without any confirmation, when closing or leaving
const GOODBYE_MS = 100 // for the last datagrams to leave

/** @type {Set<Promise<void>>} */
const closing = new Set() // networks that still hold their port and their state

/**
 * An entry of `srpnode info --json`.
 * @typedef {object} Entry
 * @property {string} address  an IP address or a host name
 * @property {number} [port]
 * @property {string} [peerId]  pins the node's identity
 * @property {string} [address6]
 * @property {{port: number, fingerprint: string, tcpPort?: number, address6?: string}} [web]
 */

/**
 * @typedef {object} Options
 * @property {Uint8Array} clusterId  32 bytes: the application; Encryption.createClusterId()
 * @property {(Entry | string)[] | Entry | string} peers  bootstrap nodes, as `srpnode info --json`
 *   prints them; in Node.js also HOST or HOST:PORT
 * @property {(name: string) => Promise<string[]>} [lookup]  pages: the IPv4 addresses of a host
 *   name in `peers`, for browsers that dial no names
 * @property {boolean} [tcpFallback]  use a gateway over TCP while UDP is blocked. true by default
 * @property {boolean} [metered]  carry no packets of other applications
 * @property {boolean} [localAddresses]  Node.js: whether members learn our LAN and IPv6
 *   addresses, to connect directly. true by default
 * @property {import('./wire/seal.js').KeyPair} [signingKeys]  sign this peer's events
 * @property {string} [peerId]  64 hex digits; a new one by default
 * @property {string} [state]  keeps identity, outbox and delivered IDs across restarts: a folder in
 *   Node.js, the name of an IndexedDB database in a page
 * @property {boolean} [direct]  whether pages connect without a server: it shows members of our
 *   subclusters our IP address. true by default
 * @property {string[]} [stun]  more servers that tell a page its public endpoint: stun:HOST:PORT
 * @property {number | string} [keepAliveMs]  30 000
 * @property {number | string} [cacheBytes]  memory for relayed packets: '16MB'
 * @property {number | string} [maxPeers]  peers that it knows at once: 256
 * @property {number | string} [publishPerMinute]  packets; 900, as many as nodes take
 */

export const DEFAULTS = {
  direct: true,
  keepAliveMs: 30_000,
  cacheBytes: 16_000_000,
  maxPeers: 256,
  publishPerMinute: PUBLISH_PER_MINUTE
}

/** @typedef {{peerId: string, address: string, port: number, natType: number}} Info */

/**
 * One peer of one cluster.
 * @extends {Emitter<import('./subcluster.js').MemberEvents & {'#ready': Info, '#offline': Error}>}
 */
export class Network extends Emitter {
  /**
   * @param {Options & import('./options.js').Quantities} options
   * @param {(options: Options, clock: Clock) => import('./core/core.js').Link} openLink
   */
  constructor(options, openLink, state = new State(), clock = new Clock()) {
    super()
    this.options = options
    this.state = state
    this.capabilities = 0 // bits that our sessions announce
    this.clusterId = options.clusterId
    this.peerId = options.peerId
    this.signingKeys = options.signingKeys
    /** Our signing key, which others see as Message.author and Peer.publicKey. */
    this.publicKey = options.signingKeys?.publicKey
    /** @type {Map<string, Subcluster>} */
    this.subclusters = new Map()
    /** @type {Set<Subcluster>} */
    this.rooms = new Set() // also those that were left and still deliver their last messages
    /** @type {Set<string>} */
    this.asked = new Set() // packetIds, in this second
    this.isReady = false
    /** @type {Error | null} */
    this.problem = null
    /** @type {import('./browser/direct.js').Direct | null} */
    this.direct = null // channels from page to page
    /** @type {import('./browser/streams.js').Streams | null} */
    this.streams = null
    this.clock = clock
    this.queries = new Bucket((0.6 * options.publishPerMinute) / 60, 0.4 * options.publishPerMinute)
    this.burst = new Bucket(SEND_PER_SECOND, BURST)
    this.refusals = new Bucket(REFUSALS_PER_SECOND, REFUSALS_PER_SECOND)
    this.waiters = new Waiters(this.clock)
    this.failures = new Failures()
    this.ticket = 0 // of the last accepted event
    this.progressMs = 0 // the last confirmation
    this.outbox = new Outbox(this, options.publishPerMinute)
    this.link = openLink(options, this.clock)
    const core = {
      ...options,
      indexed: bootstrap(options.peers),
      link: this.link,
      clock: this.clock
    }
    this.core = new Core(core, {
      ready: () => this.becomeReady(),
      joined: (peerId, place, id) => this.subclusters.get(id)?.courier.roster.reach(peerId, place),
      claimed: (peerId, claim, id) =>
        this.subclusters.get(id)?.courier.roster.noteClaim(peerId, claim),
      left: peerId => this.rooms.forEach(room => room.courier.roster.lose(peerId)),
      connected: () => this.outbox.work(),
      confirmed: packetId => this.outbox.confirm(packetId),
      moved: (peerId, kind, before) => this.changePath(peerId, kind, before),
      received: packet =>
        isSessionFrame(packet) ? this.route(packet) : this.unpack(packet, false),
      answered: packet => this.unpack(packet, this.asked.has(toHex(packet.packetId)))
    })
    this.link.failed = error => {
      this.problem = error
      this.handOut('#offline', error)
    }
    this.clock.every(REPAIR_MS, () => this.repair())
    this.outbox.setTimer()
  }

  // --- what a program asks for ---

  /**
   * Waits until the network answers. Throws what keeps it away, or NotReadyError.
   * @param {number | string} [timeoutMs]
   * @returns {Promise<Info>}
   */
  async ready(timeoutMs = 30_000) {
    timeoutMs = milliseconds(timeoutMs, 'timeoutMs')
    if (!this.isReady) {
      await this.once('#ready', timeoutMs).catch(error => {
        if (error instanceof ClosedError) throw error
        throw (
          this.problem ??
          new NotReadyError(
            `not ready after ${timeoutMs} ms: no given peer answers; try \`srpnode ping HOST:PORT\``
          )
        )
      })
    }
    return this.info
  }

  /** Whether a bootstrap node answers. #offline and #ready report changes. */
  get online() {
    return this.isReady && !this.problem
  }

  /** What the network sees of us. */
  get info() {
    const { address, port, natType } = this.link
    return { peerId: this.peerId, address, port, natType }
  }

  /**
   * Joins the subcluster of a key.
   * @param {object} options
   * @param {Uint8Array} options.sharedKey  32 bytes
   * @param {import('./wire/seal.js').KeyPair} [options.signingKeys]  those of the network by default
   * @param {boolean} [options.replay]  also deliver the events that `state` lists as delivered
   */
  async subcluster({ sharedKey, signingKeys = this.signingKeys, replay = false }) {
    const keys = await Encryption.createKeyPair(checkLength(sharedKey, 32, 'sharedKey'))
    const id = toHex(keys.publicKey)
    const known = this.subclusters.get(id)
    if (known) return known
    for (const room of this.rooms) if (room.id === id) this.dismiss(room)
    const packer = new Packer(this.clusterId, keys, signingKeys, this.clock)
    const subcluster = new Subcluster(this, packer)
    subcluster.courier = new Courier(subcluster, replay ? new State() : this.state)
    if (this.isClosed) subcluster.end()
    this.subclusters.set(id, subcluster)
    this.rooms.add(subcluster)
    this.core.subscribe(keys.publicKey)
    return subcluster
  }

  /** 'tcp' while the peer uses the TCP fallback of a gateway. */
  get transport() {
    return this.link.transport ?? 'udp'
  }

  /** Everything that the core counts. */
  get counters() {
    return { ...this.core.counters }
  }

  /**
   * Waits until all events so far are confirmed. Throws DeliveryError, StalledError.
   * @param {number | string} [timeoutMs]
   */
  async flush(timeoutMs = TIMEOUT_MS) {
    await this.failures.check(this.settle(milliseconds(timeoutMs, 'timeoutMs')))
  }

  /**
   * Refuses further events at once. Then it flushes, reports what is left, and says goodbye.
   * @param {number | string} [timeoutMs]  it gives up earlier after 5 s without any confirmation
   * @returns {Promise<void>}
   */
  close(timeoutMs = CLOSE_MS) {
    if (this.isClosed) return this.closed
    const waitMs = milliseconds(timeoutMs, 'timeoutMs')
    this.end()
    for (const room of this.rooms) room.end()
    /** @type {Promise<void>} */
    this.closed = this.shutDown(waitMs).finally(() => closing.delete(this.closed))
    closing.add(this.closed)
    return this.closed
  }

  // --- flushing and leaving ---

  /** @param {number} timeoutMs */
  settle(timeoutMs) {
    const { ticket } = this
    return this.waiters.until(() => !this.isPending(ticket), timeoutMs)
  }

  /** @param {number} ticket */
  isPending(ticket) {
    return (
      this.outbox.isPending(ticket) || [...this.rooms].some(room => room.courier.isPending(ticket))
    )
  }

  noteProgress() {
    this.progressMs = this.clock.now()
    this.waiters.notify()
  }

  /**
   * Waits for a condition as long as confirmations keep coming.
   * @param {() => boolean} isDone
   * @param {number} timeoutMs
   */
  async linger(isDone, timeoutMs) {
    const endMs = this.clock.now() + timeoutMs
    let waitMs = Math.min(timeoutMs, PATIENCE_MS)
    while (waitMs >= 1 && !this.waiters.isClosed && !(await this.waiters.until(isDone, waitMs))) {
      waitMs = Math.min(endMs, this.progressMs + PATIENCE_MS) - this.clock.now()
    }
  }

  /** @param {number} timeoutMs */
  async shutDown(timeoutMs) {
    const isDrained = () =>
      [...this.rooms].map(room => room.courier.roster.dismissDrained()).every(Boolean) &&
      !this.outbox.isPending(Infinity)
    if (!isDrained()) await this.linger(isDrained, timeoutMs)
    const failed = this.failures.count
    const wasConnected = this.sayGoodbye('the network was closed')
    this.outbox.close()
    const [lost, kept] = [this.failures.count - failed, this.outbox.entries.size]
    if (lost) console.warn(`srpnode: closed with ${lost} unconfirmed event(s), which may be lost`)
    if (kept) console.warn(`srpnode: ${kept} unconfirmed event(s) will be sent at the next start`)
    this.state.close()
    this.link.receive = () => {}
    if (wasConnected) await this.waiters.sleep(GOODBYE_MS)
    this.waiters.close()
    this.direct?.close()
    this.clock.stop()
    this.link.close()
    this.handOut('#closed', undefined)
  }

  /**
   * Ends all sessions and memberships synchronously. Returns whether anybody was told.
   * @param {string} reason
   */
  sayGoodbye(reason) {
    for (const room of this.rooms) room.courier.roster.sayGoodbye(reason)
    if (this.isClosed) for (const id of this.subclusters.keys()) this.core.unsubscribe(id)
    return sendLeave(this.core)
  }

  /** @param {Subcluster} subcluster */
  async leave(subcluster) {
    const { courier, id } = subcluster
    if (this.subclusters.get(id) !== subcluster) return
    this.subclusters.delete(id)
    subcluster.end()
    const isDrained = () => courier.roster.dismissDrained()
    if (!isDrained()) await this.linger(isDrained, CLOSE_MS)
    this.dismiss(subcluster)
  }

  /** @param {Subcluster} room */
  dismiss(room) {
    if (!this.rooms.has(room)) return
    room.courier.roster.sayGoodbye('the subcluster was left')
    this.rooms.delete(room)
    this.core.unsubscribe(room.id)
    sendLeave(this.core, room.packer.subclusterId)
  }

  // --- for subclusters and peers ---

  /**
   * Paces best-effort streams. A hidden page has slow timers, so only its send buffer paces it.
   * @param {import('./core/core.js').Endpoint} to
   */
  async takeTurn(to) {
    const { burst, clock, link, waiters } = this
    await link.drained?.(to)
    while (!globalThis.document?.hidden && !waiters.isClosed && !burst.take(clock.now())) {
      await waiters.sleep(Math.ceil(burst.wait(clock.now())))
    }
  }

  /** @param {import('./subcluster.js').Peer} peer */
  pathTo({ peerId }) {
    return this.core.paths.routes.get(peerId)?.kind ?? 'relay'
  }

  /** @param {import('./subcluster.js').Peer} peer */
  isDirect(peer) {
    return peer.path !== 'relay'
  }

  // --- what the core tells ---

  /**
   * @param {string} peerId
   * @param {import('./core/route.js').PathKind} kind
   * @param {import('./core/route.js').PathKind} before
   */
  changePath(peerId, kind, before) {
    this.direct?.follow(peerId)
    if (kind === before) return
    for (const { peers } of this.subclusters.values()) {
      peers.get(peerId)?.handOut('#path', kind)
      if ([kind, before].includes('relay')) peers.get(peerId)?.handOut('#direct', kind !== 'relay')
    }
  }

  becomeReady() {
    this.isReady = true
    this.problem = null
    this.handOut('#ready', this.info)
  }

  /** @param {import('./core/core.js').Received} packet  a session frame */
  route(packet) {
    const { clusterId, message, sender, subclusterId, usr4 } = packet
    if (usr4.length !== 32) return this.core.count('drop_malformed')
    const prefix = toHex(subclusterId)
    const room =
      isEqual(clusterId, this.clusterId) && [...this.rooms].find(({ id }) => id.startsWith(prefix))
    if (room) room.courier.roster.receive(packet)
    else if (message[0] === HELLO && this.refusals.take(this.clock.now())) {
      this.core.send(sender, writeRefusal(packet))
    }
  }

  /**
   * @param {import('./core/core.js').Received} packet
   * @param {boolean} isAsked
   */
  unpack(packet, isAsked) {
    this.subclusters.get(this.core.ownSubcluster(packet))?.courier.unpack(packet, isAsked)
  }

  /** Asks for packets of split messages that got lost on the way. */
  repair() {
    this.asked.clear()
    const now = this.clock.now()
    const find = isTagged =>
      [...this.subclusters.values()].flatMap(({ packer }) => packer.composer.missing(now, isTagged))
    const others = find(false).sort(() => Math.random() - 0.5)
    for (const id of [...find(true).slice(0, QUESTIONS), ...others.slice(0, QUESTIONS_OTHERS)]) {
      if (!this.queries.take(now)) return
      this.asked.add(id)
      this.core.relay.ask(id)
    }
  }
}

/** @param {Options['peers']} peers */
function checkPeers(peers) {
  try {
    if (bootstrap(peers).length) return
  } catch (cause) {
    throw new NoPeersError(cause.message, { cause })
  }
  throw new NoPeersError('peers: is empty; pass the output of `srpnode info --json`')
}

/**
 * Starts a peer. It is ready when its ready() or #ready says so.
 * @param {Options} options
 * @param {(options: Options, clock: Clock) => import('./core/core.js').Link} openLink
 * @param {(name: string) => Promise<import('./delivery/state.js').Storage>} [openStorage]
 */
export async function startNetwork(options, openLink, openStorage) {
  await sodiumReady
  checkLength(options.clusterId, 32, 'clusterId')
  checkPeers(options.peers)
  const parsed = parseOptions(options)
  if (options.state || 'port' in options) await Promise.all(closing)
  const state = await openState(options.state, openStorage)
  try {
    const identity = await state.identify(parsed)
    const network = new Network({ ...DEFAULTS, ...parsed, ...identity }, openLink, state)
    state.forgetExpired(network.clock.time())
    return network
  } catch (error) {
    state.close()
    throw error
  }
}
