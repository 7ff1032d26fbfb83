// Connects a Socket application to your own servers, and keeps it going when one of them is lost.
// Copy this file unchanged. It relies on the internals of Socket 0.5.4 and 0.6.0-rc.8.
//
// From srpnode 0.14.0
// SPDX-License-Identifier: Apache-2.0

import { Encryption, Packet, network } from 'socket:network'

const TICK_MS = 1000
const DISCOVERY_TICKS = 4 // a NAT discovery normally takes one second
const DISCOVERY_ENTRIES = 2
const OFFLINE_TICKS = 30 // after that long without a response, fewer pings spare the battery
const OFFLINE_PING_TICKS = 4
const GRACE_MS = 10_000 // how long the reply to a heartbeat may be overdue
const WAITING_PACKETS = 10_000 // about 12 MB
const BATCH_PACKETS = 8
const BATCH_ID = '000000000001' // the reflection ID of the ping before a batch
const PAUSED = 'paused'
const PONG = 2
const PUBLISH = 5
const REFLECTION_ID_DIGITS = 12
const CORE_METHODS = ['mcast', 'ping', 'requestReflection', 'send', '_clearTimeout', '_setTimeout']

const warnings = new Set()
let calls = 0

/**
 * Use this in place of `network(options)`.
 *
 * @param {object} options those of `network()`, or a saved state
 * @param {object[]} nodes the output of `srpnode info --json`
 * @returns {Promise<object>} the peer that `network()` returns
 */
export async function connect(options, nodes) {
  if (!Array.isArray(nodes) || nodes.length < DISCOVERY_ENTRIES) {
    throw new TypeError('connect() needs two entries or more: pass all of `srpnode info --json`')
  }
  // An entry without `clusters` causes a TypeError. Without `lastUpdate: 0`, the peer keeps
  // probing the first entry, even if only others respond.
  const entries = nodes.map(node => ({ ...node, clusters: {}, lastUpdate: 0 }))
  calls += 1
  const isFirstCall = calls === 1
  const { peer, core } = await start(options, entries)
  if (!core && !isFirstCall) return peer // 0.5.4 creates only one peer, and returns it again
  if (!CORE_METHODS.every(name => core?.[name])) {
    warnOnce('failover is off. Use Socket 0.5.4 or 0.6.0-rc.8, and do not call network() yourself.')
    return peer
  }

  core.getMetrics ??= async () => core.metrics // rc.8 has this method only with its worker
  followNewKeys(peer, core, entries)
  repeatEvents(peer, core, entries)
  leaveSilentRelays(peer, core, entries)
  supervise(core, entries)
  return peer
}

/**
 * Call this right after `subcluster()`. It keeps `room.peers` empty, because 0.5.4 encrypts an
 * event once more for each member there, and keeps that member's first path for ever.
 * That disables `member.on()`, and rc.8's `room.stream()`.
 *
 * @param {object} room
 * @returns {Map<string, object>} everybody who has fired `#join`, by peer ID. That is no roster: it
 *   keeps those who have left, and can include peers of other rooms and applications.
 */
export function watchMembers(room) {
  const members = new Map()
  room.on('#join', member => {
    members.set(member.peerId, member)
    room.peers.clear()
  })
  return members
}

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

/**
 * A server that is installed again has new peer IDs. The peer would ignore its pongs, and not use
 * it as a relay. Anybody can forge a pong, so the new ID must come with our random challenge.
 */
function followNewKeys(peer, core, entries) {
  const challenges = new Map()
  onServerPong(peer, entries, async (entry, message) => {
    if (entry.peerId === message.responderPeerId) return
    if (!challenges.has(entry)) {
      const random = await Encryption.createId()
      challenges.set(entry, random.slice(0, REFLECTION_ID_DIGITS))
    }
    const reflectionId = challenges.get(entry)
    if (message.reflectionId === reflectionId) {
      entry.peerId = message.responderPeerId
      challenges.delete(entry)
    } else {
      core.ping(entry, false, { message: { reflectionId } })
    }
  })
}

/**
 * The peer sends its event to three random others, which can all be dead or out of reach. So after
 * the next pong of a server, that server gets each packet once more, and drops those that it has.
 */
function repeatEvents(peer, core, entries) {
  const waiting = [] // promises of datagrams
  const mcast = core.mcast.bind(core)
  core.mcast = (packet, ...rest) => {
    const isOwnEvent = packet.type === PUBLISH && packet.hops === 0
    // mcast() reports a packet that cannot be encoded. It must not fail its whole batch.
    if (isOwnEvent) waiting.push(Packet.encode({ ...packet, hops: 1 }).catch(() => null))
    if (waiting.length > WAITING_PACKETS) {
      waiting.shift()
      warnOnce('too many events wait for a server, so the oldest may be lost.')
    }
    return mcast(packet, ...rest)
  }

  onServerPong(peer, entries, async (entry, { reflectionId }) => {
    // A round trip precedes each batch. It paces them, and lets a restarted server validate us.
    const batch = reflectionId === BATCH_ID ? waiting.splice(0, BATCH_PACKETS) : []
    const datagrams = await Promise.all(batch)
    for (const data of datagrams.filter(Boolean)) core.send(data, entry.port, entry.address)
    if (waiting.length > 0) core.ping(entry, false, { message: { reflectionId: BATCH_ID } })
  })
}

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
    const live = entries.find(entry => !isSilent(core, entry))
    if (relay && isSilent(core, relay) && live) {
      this.proxy = live
      delete this.socket // the servers know only the main socket
    }
    return Object.getPrototypeOf(this).write.apply(this, message)
  }
}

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
  peer.on('#data', ({ type, message }, port, address) => {
    const entry = findEntry(entries, { address, port })
    // A relay sends connection pongs in the names of our partners.
    if (entry && type === PONG && !message.isConnection) listener(entry, message)
  })
}

function findEntry(entries, { address, port }) {
  return entries.find(entry => entry.address === address && entry.port === port)
}

function isSilent(core, other) {
  return Date.now() - other.lastUpdate > core.config.keepalive + GRACE_MS
}

function waitOneTick(core) {
  return new Promise(resolve => core._setTimeout(resolve, TICK_MS))
}

function warnOnce(text, ...details) {
  if (!warnings.has(text)) console.warn(`socket-relay.js: ${text}`, ...details)
  warnings.add(text)
}
