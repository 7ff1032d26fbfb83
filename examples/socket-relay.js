// @ts-nocheck
// Copy this file unchanged. `make generated` joins it from the files in srpnode's web/socket.
/*! From srpnode 0.16.0. SPDX-License-Identifier: Apache-2.0 */
// Connects a Socket application to your own servers, and keeps it going when one of them is lost.
// It relies on the internals of Socket 0.5.4 and 0.6.0-rc.8.

import { Buffer } from 'socket:buffer'
import { randomBytes } from 'socket:crypto'
import { Packet, network, sha256 } from 'socket:network'

const CORE_METHODS = ['mcast', 'ping', 'requestReflection', 'send', '_clearTimeout', '_setTimeout']
let calls = 0

/**
 * @typedef {object} Emitter
 * @property {(event: string, listener: (...values: any[]) => unknown) => unknown} on
 * @property {(event: string, value: any, options?: object) => Promise<any>} emit
 */
/** @typedef {Emitter & {peerId: string, [key: string]: any}} Member */
/** @typedef {Emitter & {peers: Map<string, Member>, [key: string]: any}} Room */
/** @typedef {Emitter & {subcluster(options: object): Promise<Room>, [key: string]: any}} Peer */
/** @typedef {string | (() => string | Promise<string>)} Token */

/**
 * Use this in place of `network(options)`.
 *
 * @param {object} options those of `network()`, or a saved state
 * @param {object[]} nodes the output of `srpnode info --json`
 * @param {{token?: Token}} [access] for a private server
 * @returns {Promise<Peer>} the peer that `network()` returns. A refusal fires its `#error`.
 */
export async function connect(options, nodes, access) {
  if (!Array.isArray(nodes) || nodes.length < DISCOVERY_ENTRIES) {
    throw new TypeError('connect() needs two entries or more: pass all of `srpnode info --json`')
  }
  const credential = new Credential(access?.token)
  const entries = nodes.map(node => new Entry(node))
  calls += 1
  const isFirstCall = calls === 1
  const { peer, core } = await start(options, entries)
  if (!core && !isFirstCall) return peer // 0.5.4 creates only one peer, and returns it again
  if (!CORE_METHODS.every(name => core?.[name])) {
    warnOnce('failover is off. Use Socket 0.5.4 or 0.6.0-rc.8, and do not call network() yourself.')
    return peer
  }

  core.getMetrics ??= async () => core.metrics // rc.8 has this method only with its worker
  onServerPong(peer, entries, (entry, pong) => entry.readPong(core, pong))
  wrapSend(core, entries, credential)
  watchAdmission(core, entries, credential)
  if (peer.peer === core) meetInEveryRoom(peer, core, entries) // only 0.5.4 has `peer.peer`
  const onJoin = join => peer.peer === core && copyJoin(peer, core, entries, join)
  wrapMcast(core, onJoin, repeatEvents(peer, core, entries))
  leaveSilentRelays(peer, core, entries)
  supervise(core, entries)
  return peer
}

/**
 * Call this right after `subcluster()`. It keeps `room.peers` empty, because 0.5.4 encrypts an
 * event once more for each member there, and keeps that member's first path for ever.
 * That disables `member.on()`, and rc.8's `room.stream()`.
 * It also lets members of 0.5.4 meet here if they have first met in another room.
 *
 * @param {Room} room
 * @returns {Map<string, Member>} everybody who has fired `#join`, by peer ID. That is no roster: it
 *   keeps those who have left, and can include peers of other rooms and applications.
 */
export function watchMembers(room) {
  const members = new Map()
  watchedRooms.set(room, members)
  room.on('#join', member => {
    members.set(member.peerId, member)
    room.peers.clear()
  })
  return members
}

// --- admission.js ---
// Follows whether the servers admit the program.

/** Renews the token, and tells the program if all servers that respond refuse it. */
async function watchAdmission(core, entries, credential) {
  let reported
  for (; !core.closing; await waitOneTick(core)) {
    const live = entries.filter(entry => !isSilent(core, entry))
    const refusals = live.map(entry => entry.refusal).filter(Boolean)
    const isShutOut = refusals.length > 0 && refusals.length === live.length
    const isAdmitted = live.some(entry => entry.isAdmitted)
    const code = credential.token ? refusals[0] : 'token_missing'
    if (isAdmitted) reported = undefined
    if (isAdmitted && refusals.length > 0) warnOnce('only some servers admit this program.')
    if (isShutOut && code !== reported && Date.now() >= credential.awaitedUntilMs) {
      reported = code
      reportRefusal(core, code)
    }
    for (const entry of live) entry.pingIfInDoubt(core)
    credential.renewIfDue(refusals.length > 0, () => {
      for (const entry of entries) entry.offerNewToken(core)
    })
  }
}

/** It is asynchronous, so that a listener that throws does not end the caller's loop. */
async function reportRefusal(core, code) {
  const remedy = "Give connect() a valid `token`, or ask the server's operator."
  const error = new Error(`the server does not admit this program (${code}). ${remedy}`)
  warnOnce(error.message)
  core.onError(Object.assign(error, { name: 'AccessError', code }))
}

/** A server forgets the rooms of a peer that it has not admitted. */
function joinAgain(core, entry) {
  if (!core.natType) return
  core.ping(entry, false, { message: { natType: core.natType, isConnection: true } })
  for (const room of Object.values(core.clusters).flatMap(Object.values)) {
    core.join(room.sharedKey, room)
  }
}

// --- base.js ---
// What all parts share.

const TICK_MS = 1000
const PONG = 2
const JOIN = 4
const PUBLISH = 5

const warnings = new Set()

function waitOneTick(core) {
  return new Promise(resolve => core._setTimeout(resolve, TICK_MS))
}

function warnOnce(text, ...details) {
  if (!warnings.has(text)) console.warn(`socket-relay.js: ${text}`, ...details)
  warnings.add(text)
}

// --- credential.js ---
// Keeps the access token fresh.

const RETRY_MAX_MS = 30_000
const RENEW_AT = 0.8 // of the time that a token has left
// ISSUER:EXPIRY:SUBJECT in at most 52 characters, a guest's /EXPIRY, and .KEY
const TOKEN = /^(?=[^/.]{1,52}[/.])([\w-]+:(\d{1,10}):[\w-]+(?:\/(\d{1,10}))?)\.([\da-f]{64})$/i

/** The token, and when to call the function that supplies it. */
class Credential {
  token = null
  awaitedUntilMs = 0 // a refusal is no error during the first call
  #source
  #dueMs = 0
  #earliestMs = 0
  #pauseMs = TICK_MS

  constructor(source) {
    if (typeof source === 'function') {
      this.#source = source
      this.awaitedUntilMs = Date.now() + RETRY_MAX_MS
    } else if (source) {
      this.token = readToken(source)
    }
  }

  async renewIfDue(isRefused, onToken) {
    const isDue = isRefused || Date.now() >= this.#dueMs
    if (!this.#source || !isDue || Date.now() < this.#earliestMs) return
    this.#earliestMs = Date.now() + RETRY_MAX_MS // in case the call hangs
    try {
      this.token = readToken(await this.#source.call(undefined))
      const leftMs = this.token.expiresMs - Date.now() // negative if our clock is ahead
      this.#dueMs = Date.now() + (leftMs > 0 ? RENEW_AT * leftMs : RETRY_MAX_MS)
      if (!isRefused) this.#pauseMs = TICK_MS
      onToken()
    } catch (error) {
      warnOnce('the token function failed, and will be called again.', error)
    }
    this.awaitedUntilMs = 0
    this.#earliestMs = Date.now() + this.#pauseMs
    this.#pauseMs = Math.min(2 * this.#pauseMs, RETRY_MAX_MS)
  }
}

function readToken(text) {
  const match = TOKEN.exec(String(text).trim())
  if (!match) throw new RangeError('this is no access token: pass all that `srpnode token` prints')
  const [, claims, expiry, guestExpiry = expiry, key] = match
  return {
    claims,
    key: Buffer.from(key, 'hex'),
    expiresMs: 1000 * Math.min(Number(expiry), Number(guestExpiry))
  }
}

// --- discovery.js ---
// Repeats a NAT discovery that hangs.

const DISCOVERY_TICKS = 4 // a NAT discovery normally takes one second
const OFFLINE_TICKS = 30 // after that long without a response, fewer pings spare the battery
const OFFLINE_PING_TICKS = 4
const PAUSED = 'paused'

async function supervise(core, entries) {
  let ticks = 0
  while (!core.closing) {
    try {
      skipEntries(entries, entry => isSilent(core, entry))
      const isDiscovering = !core.natType || core.reflectionId || core.reflectionStage
      ticks = isDiscovering ? ticks + 1 : 0
      if (ticks > DISCOVERY_TICKS) {
        ticks = 0
        await repeatDiscovery(core, entries)
        continue
      }
    } catch (error) {
      warnOnce('a check of the servers failed, and will be repeated.', error)
    }
    await waitOneTick(core)
  }
}

/** A NAT discovery hangs if the entry that it probes has died, and in 0.5.4 if a pong is lost. */
async function repeatDiscovery(core, entries) {
  // Any ID stops the peer's own attempts, which multiply while no entry responds.
  core.reflectionId = PAUSED
  core.reflectionStage = 0
  core._clearTimeout(core.reflectionFirstReponderTimeout) // Socket spells it this way

  // 0.5.4 pings its entries only once, so it would miss a network that comes up late.
  const askedMs = Date.now()
  const isDead = entry => entry.lastUpdate < askedMs
  let ticks = 0
  do {
    if (ticks < OFFLINE_TICKS || ticks % OFFLINE_PING_TICKS === 0) {
      for (const entry of entries) core.ping(entry, false, { message: {} })
    }
    await waitOneTick(core)
    ticks += 1
    const hasSucceeded = core.reflectionId !== PAUSED
    if (hasSucceeded || core.closing) return
  } while (!canSpare(entries, isDead))
  skipEntries(entries, isDead)

  // The discovery needs one entry that it has never probed.
  for (const other of core.peers) other.probed = 0
  core.reflectionId = null
  core.lastUpdate = 0
  core.requestReflection()
}

// --- entry.js ---
// What we know of one identity of a server.

const REFUSALS = 5 // in a row, because the first pongs after a start say "not admitted" too
const REFLECTION_ID_BYTES = 6
const CODES = {
  3: 'token_invalid',
  4: 'token_expired',
  5: 'token_revoked',
  6: 'subject_full',
  7: 'node_full'
}

/**
 * One identity of a server. Anybody can forge a pong, so a pong without our random challenge can
 * only put the entry in doubt. We then send the challenge once a tick, until a pong with it admits
 * us, or REFUSALS such pongs refuse us. Private fields stay out of the saved state.
 */
class Entry {
  #shippedId
  #challenge = randomBytes(REFLECTION_ID_BYTES).toString('hex')
  #isInDoubt = false
  #refusals = 0
  #code

  constructor(node) {
    // An entry without `clusters` causes a TypeError. Without `lastUpdate: 0`, the peer keeps
    // probing the first entry, even if only others respond.
    Object.assign(this, node, { clusters: {}, lastUpdate: 0 })
    this.#shippedId = node.peerId
    // The peer moves an entry to any sender that claims its ID. That sender would get our proofs.
    for (const [key, value] of Object.entries({ address: node.address, port: node.port })) {
      Object.defineProperty(this, key, { get: () => value, set() {} })
    }
  }

  /** The code of a lasting refusal. Servers up to 0.14.0 seldom tell it. */
  get refusal() {
    return this.#refusals >= REFUSALS ? (this.#code ?? 'denied') : undefined
  }

  get isAdmitted() {
    return this.#refusals === 0 && !this.#isInDoubt
  }

  isShippedId(peerId) {
    return peerId === this.#shippedId
  }

  isEchoedIn(pong) {
    return pong.message.reflectionId === this.#challenge
  }

  /** A server that has not admitted us responds to a ping by asking for the token. */
  ping(core) {
    core.ping(this, false, { message: { reflectionId: this.#challenge } })
  }

  pingIfInDoubt(core) {
    if (this.#isInDoubt) this.ping(core)
  }

  offerNewToken(core) {
    if (this.#refusals > 0) this.#doubt(core)
    this.#refusals = 0
  }

  readPong(core, pong) {
    const { responderPeerId, rejected } = pong.message
    const isRefused = showsRefusal(pong)
    if (rejected !== undefined) this.#code = CODES[pong.usr1[0]]

    if (this.isEchoedIn(pong)) {
      // A server that is installed again has new IDs. The peer would not use it as a relay.
      this.peerId = responderPeerId
      if (!isRefused && !this.isAdmitted) joinAgain(core, this)
      this.#refusals = isRefused ? this.#refusals + 1 : 0
      this.#isInDoubt = isRefused && !this.refusal
    } else if (responderPeerId !== this.peerId || isRefused !== Boolean(this.refusal)) {
      this.#doubt(core)
    }
  }

  #doubt(core) {
    if (!this.#isInDoubt) this.ping(core)
    this.#isInDoubt = true
  }
}

/** A server's packet ID has "srp1", and later the bits "checks tokens" and "admits you". */
function showsRefusal({ packetId }) {
  return packetId.toString('latin1', 20, 24) === 'srp1' && (packetId[25] & 0b11) === 0b01
}

// --- events.js ---
// Brings the program's events to a server.

const WAITING_PACKETS = 10_000 // about 12 MB
const BATCH_PACKETS = 8

/**
 * The peer sends its event to three random others, which can all be dead or out of reach. So after
 * the next pong of a server, that server gets each packet once more, and drops those that it has.
 */
function repeatEvents(peer, core, entries) {
  const waiting = [] // promises of datagrams

  onServerPong(peer, entries, async (entry, pong) => {
    if (!entry.isAdmitted) return
    // A round trip precedes each batch. It paces them, and lets a restarted server validate us.
    const batch = entry.isEchoedIn(pong) ? waiting.splice(0, BATCH_PACKETS) : []
    const datagrams = await Promise.all(batch)
    for (const data of datagrams.filter(Boolean)) core.send(data, entry.port, entry.address)
    if (waiting.length > 0) entry.ping(core)
  })

  return packet => {
    // mcast() reports a packet that cannot be encoded. It must not fail its whole batch.
    waiting.push(Packet.encode({ ...packet, hops: 1 }).catch(() => null))
    if (waiting.length > WAITING_PACKETS) {
      waiting.shift()
      warnOnce('too many events wait for a server, so the oldest may be lost.')
    }
  }
}

// --- outgoing.js ---
// Wraps the two methods through which the peer sends.

const TYPE_AT = 4

/**
 * Adds the proof to each response to an entry's ping. It adds no cookie, because the server would
 * then stop working around the faults of this peer.
 */
function wrapSend(core, entries, credential) {
  const send = core.send.bind(core)
  core.send = (data, port, address, ...rest) => {
    const entry = data[TYPE_AT] === PONG && findEntry(entries, { address, port })
    const pong = entry && credential.token && Packet.decode(data)
    if (!pong?.message?.pingId) return send(data, port, address, ...rest)
    addProof(pong, entry, credential.token).then(proof => send(proof, port, address, ...rest))
  }
}

/** Reports each join and each packet of an event that this peer sends for the first time. */
function wrapMcast(core, onJoin, onEvent) {
  const mcast = core.mcast.bind(core)
  core.mcast = (packet, ...rest) => {
    if (packet.hops === 0 && packet.type === PUBLISH) onEvent(packet)
    if (packet.hops === 0 && packet.type === JOIN) onJoin(packet)
    return mcast(packet, ...rest)
  }
}

// --- partners.js ---
// Keeps a working path to each member.

/**
 * A partner keeps its relay for ever, as its `proxy` or as its own endpoint. The check precedes
 * each message, because 0.5.4 also sends to partners that are no longer in `core.peers`.
 */
function leaveSilentRelays(peer, core, entries) {
  peer.on('#join', (_packet, partner) => {
    if (partner?.write) Object.defineProperty(partner, 'write', { value: write })
  })

  function write(...message) {
    const relay = findEntry(entries, this.proxy ?? this) ?? this.proxy
    const live = entries.find(entry => !isLost(core, entry))
    if (relay && isLost(core, relay) && live) {
      this.proxy = live
      delete this.socket // the servers know only the main socket
    }
    return Object.getPrototypeOf(this).write.apply(this, message)
  }
}

// --- proof.js ---
// Proves the access token to a server.

async function addProof(pong, entry, { claims, key }) {
  const { pingId, requesterPeerId, responderPeerId } = pong.message
  const ids = Buffer.from(requesterPeerId + responderPeerId, 'hex')
  const context = [Buffer.from(`srp-access1${pingId}`), ids]
  // The next owner of the address must not be able to pass the proof on to another server.
  if (!entry.isShippedId(requesterPeerId)) {
    const mappedAddress = [...Array(10).fill(0), 0xff, 0xff, ...entry.address.split('.')]
    pong.usr3 = Buffer.from([...mappedAddress, entry.port >> 8, entry.port & 0xff].map(Number))
    context.push(pong.usr3)
  }
  return Packet.encode({ ...pong, sig: Buffer.from(claims), usr1: await hmac(key, context) })
}

/** HMAC-SHA-256 of RFC 2104, for a key of at most one block. */
async function hmac(key, parts) {
  const pad = byte => Buffer.from(Array.from({ length: 64 }, (_, at) => (key[at] ?? 0) ^ byte))
  const hash = async (...all) => Buffer.from(await sha256(Buffer.concat(all), { bytes: true }))
  return hash(pad(0x5c), await hash(pad(0x36), ...parts))
}

// --- rooms.js ---
// Lets the members of each room meet.

const PARTNER_TICKS = 5 // hole punching falls back to the relay after two seconds
const watchedRooms = new WeakMap() // with their members

/** 0.5.4 fires `#join` only for a new connection, although a server's joins name further rooms. */
function meetInEveryRoom(peer, core, entries) {
  const roomOf = join => peer.subclusters.get(join.subclusterId.toString('base64'))
  const membersOf = join => watchedRooms.get(roomOf(join))

  peer.on('#data', async (packet, port, address) => {
    if (packet.type !== JOIN || !findEntry(entries, { address, port })) return
    if (!membersOf(packet) || !core.clusters[packet.clusterId.toString('base64')]) return
    const peerId = packet.message?.requesterPeerId
    for (let n = 0; n < PARTNER_TICKS && !core.getPeer(peerId); n++) await waitOneTick(core)
    const partner = core.getPeer(peerId)
    const isNew = partner?.write && membersOf(packet).get(peerId)?._peer !== partner
    if (isNew && !core.closing) core.onJoin(packet, partner, partner.port, partner.address)
  })
}

/**
 * A join goes to random peers, so the members of a room may seldom reach the same server.
 * A single room needs no copy, and would lose more messages behind NATs with short mappings.
 */
async function copyJoin(peer, core, entries, join) {
  if (peer.subclusters.size < 2) return
  const data = await Packet.encode({ ...join, hops: 1 })
  const entry = entries.find(each => !isLost(core, each))
  const room = peer.subclusters.get(join.subclusterId.toString('base64'))
  if (entry && watchedRooms.has(room)) core.send(data, entry.port, entry.address)
}

// --- servers.js ---
// Finds the entries that respond.

const DISCOVERY_ENTRIES = 2
const GRACE_MS = 10_000 // how long the reply to a heartbeat may be overdue

/**
 * The peer sends joins and events to a dead entry for two minutes, and probes it for ever. It skips
 * one whose `lastUpdate` is 0, until that entry responds.
 */
function skipEntries(entries, isDead) {
  if (!canSpare(entries, isDead)) return
  for (const entry of entries.filter(isDead)) entry.lastUpdate = 0
}

function canSpare(entries, isDead) {
  return entries.filter(entry => !isDead(entry)).length >= DISCOVERY_ENTRIES
}

function onServerPong(peer, entries, listener) {
  peer.on('#data', (packet, port, address) => {
    const entry = findEntry(entries, { address, port })
    // A relay sends connection pongs in the names of our partners.
    if (entry && packet.type === PONG && !packet.message.isConnection) listener(entry, packet)
  })
}

function findEntry(entries, { address, port }) {
  return entries.find(entry => entry.address === address && entry.port === port)
}

function isSilent(core, other) {
  return Date.now() - other.lastUpdate > core.config.keepalive + GRACE_MS
}

function isLost(core, other) {
  return isSilent(core, other) || Boolean(other.refusal)
}

// --- start.js ---
// Creates the peer.

/** Returns the peer, and the `Peer` object behind it as `core`. */
async function start(options, entries) {
  // If `config` exists, the peer ignores `peers` beside it, and contacts Socket's public servers.
  const config = options.config ?? options
  config.peers = [...entries]

  // rc.8 reveals its core only to a callback, and only outside its worker thread.
  let core
  const { onListening } = config
  options.worker = false
  config.onListening = function () {
    core = this
    // The state could not be saved with these two keys.
    for (const saved of [config, core.config]) {
      delete saved.peers
      saved.onListening = onListening
    }
    onListening?.call(core)
  }
  const peer = await network(options)
  return { peer, core }
}
