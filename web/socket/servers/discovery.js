// Repeats a NAT discovery that hangs, and reports a start that cannot succeed.

import { findAt, isOnline, reportError, runEachTick, waitOneTick } from '../base/base.js'
import { canSpare, isSilent, skipEntries } from './servers.js'

const DISCOVERY_TICKS = 4 // a NAT discovery normally takes one second
const OFFLINE_TICKS = 30 // after that long without a response, fewer pings spare the battery
const OFFLINE_PING_TICKS = 4
const UNREACHABLE_TICKS = 15
const PAUSED = 'paused'
const UNREACHABLE_CAUSES =
  'Check that the server runs, that its firewall admits both UDP ports, that this network has ' +
  'IPv4 and allows UDP, and that the server has not blocked this address. It keeps trying.'
const LATER_WINDOW_CAUSE =
  'On Linux, the Socket runtime gives UDP only to its first window, so call connect() there. ' +
  'On other systems, the cause is the server or the network.'

/** @type {(core: Core, entries: Entry[]) => void} */
export function superviseDiscovery(core, entries) {
  let discoveryTicks = 0
  const check = async () => {
    skipEntries(entries, entry => isSilent(core, entry))
    discoveryTicks = isDiscovering(core) ? discoveryTicks + 1 : 0
    if (discoveryTicks <= DISCOVERY_TICKS) return
    await repeatDiscovery(core, entries)
    discoveryTicks = 1 // the new attempt has begun
  }
  runEachTick(core, [check])
}

/** @type {(core: Core, entries: Entry[]) => Wrapper} */
export function correctDiscovery(core, entries) {
  // A relayed partner is out of reach, or has a server's endpoint. Two reflections from that
  // endpoint would hide a symmetric NAT.
  const canReflect = other => other.indexed || !(other.proxy || findAt(entries, other))
  return requestReflection => {
    // A peer that knows its NAT type drops the second step if it has just heard from anybody.
    if (core.reflectionStage && !core.reflectionId) core.lastUpdate = 0
    const { peers } = core
    core.peers = peers.filter(canReflect)
    const request = requestReflection() // it chooses before it first waits
    core.peers = peers
    return request
  }
}

/**
 * A router with two lines shows each entry another address. The peer would wait for a match.
 * @type {(core: Core, pong: Decoded) => void}
 */
export function acceptReflection(core, { message }) {
  const isAwaited = message.isReflection && message.reflectionId === core.reflectionId
  if (isAwaited) core.address = message.address
}

/**
 * A NAT discovery hangs if the entry that it probes has died, and in 0.5.4 if a pong is lost.
 * @type {(core: Core, entries: Entry[]) => Promise<void>}
 */
async function repeatDiscovery(core, entries) {
  // Any ID stops the peer's own attempts, which multiply while no entry responds.
  core.reflectionId = PAUSED
  core.reflectionStage = 0
  core._clearTimeout(core.reflectionFirstReponderTimeout) // Socket spells it this way

  // 0.5.4 pings its entries only once, so it would miss a network that comes up late.
  let askedMs = Date.now()
  const isDead = entry => entry.lastUpdate < askedMs
  let ticks = 0
  do {
    askedMs = Math.min(askedMs, Date.now()) // the clock may be set back meanwhile
    if (ticks < OFFLINE_TICKS || ticks % OFFLINE_PING_TICKS === 0) {
      for (const entry of entries) entry.ping(core)
    }
    await waitOneTick(core)
    ticks += 1
    const hasSucceeded = core.reflectionId !== PAUSED
    if (hasSucceeded || core.closing) return
  } while (!canSpare(entries, isDead))
  skipEntries(entries, isDead)
  startDiscovery(core)
}

/**
 * Discovers the NAT of a new network. The program has been ready all along, so `#ready` does not
 * fire. A discovery that the peer has begun itself, as after a sleep, goes on unchanged.
 * @param {Core} core
 */
export function discoverAgain(core) {
  if (isDiscovering(core)) return
  const { onReady } = core
  core.onReady = () => (core.onReady = onReady)
  startDiscovery(core)
}

/** @type {(core: Core) => boolean} */
function isDiscovering(core) {
  return Boolean(!core.natType || core.reflectionId || core.reflectionStage)
}

/** @param {Core} core */
function startDiscovery(core) {
  // The discovery needs one entry that it has never probed.
  for (const other of core.peers) other.probed = 0
  core.reflectionId = null
  core.lastUpdate = 0
  core.requestReflection()
}

/**
 * Returns a check that fires `#error` once if the peer never becomes ready.
 * @type {(core: Core, entries: Entry[]) => () => void}
 */
export function reportFailedStart(core, entries) {
  let isDone = false
  let onlineTicks = 0
  return () => {
    isDone ||= Boolean(core.isReady)
    const isExplained = entries.some(entry => entry.verdict.refusal === 'quota')
    onlineTicks = isOnline() && !isExplained ? onlineTicks + 1 : 0
    if (isDone || onlineTicks <= UNREACHABLE_TICKS) return
    isDone = true
    const faults = new Set(entries.filter(entry => isSilent(core, entry)).map(describeSilence))
    const found = [...faults].join(', ') || 'NAT discovery does not finish'
    const isLaterWindow = globalThis.__args?.index > 0
    const causes = isLaterWindow
      ? `${LATER_WINDOW_CAUSE} ${UNREACHABLE_CAUSES}`
      : UNREACHABLE_CAUSES
    const text = `the program cannot start (unreachable): ${found}. ${causes}`
    reportError(core, text, { code: 'unreachable' })
  }
}

/** @type {(entry: Entry) => string} */
function describeSilence({ address, host, port, resolvedAddress }) {
  const tried = address ?? resolvedAddress
  if (!tried) return `${host} does not resolve`
  return host ? `${host} (${tried}:${port}) is silent` : `${tried}:${port} is silent`
}
