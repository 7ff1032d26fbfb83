// Finds the entries that respond.

import { findAt, isOnline, waitOneTick } from '../base/base.js'

export const DISCOVERY_ENTRIES = 2
export const GRACE_MS = 10_000 // how long the reply to a heartbeat may be overdue
const PROBE_TICKS = 3
const NO_CLUSTER = 'AA==' // what a server's connection ping names

/** @type {(core: Core, other: Partner) => boolean} */
export function isSilent(core, other) {
  return Date.now() - other.lastUpdate > core.config.keepalive + GRACE_MS
}

/** @type {(core: Core, other: Partner) => boolean} */
export function isLost(core, other) {
  return isSilent(core, other) || Boolean(other.verdict?.refusesAll)
}

/**
 * rc.8 also fires `#join`, which replaces `write`, without noting the member's cluster.
 * @type {(other: Partner) => boolean}
 */
export function isMemberOfRoom(other) {
  return Object.hasOwn(other, 'write') || Object.keys(other.clusters).some(id => id !== NO_CLUSTER)
}

/**
 * After the clock is set back, a time in the future would hide a silence.
 * @param {Core} core
 */
export function correctFutureTimes(core) {
  for (const each of [core, ...core.peers]) each.lastUpdate = Math.min(each.lastUpdate, Date.now())
}

/**
 * All members prefer the same entry, so that it knows both ends of a relayed pair.
 * @type {(core: Core, entries: Entry[]) => Entry | undefined}
 */
export function findLive(core, entries) {
  return entries.find(entry => !isLost(core, entry))
}

/**
 * Returns a function that finds out within PROBE_TICKS whether an entry has died. If no other
 * server responds either, the fault is probably ours, and nothing changes.
 * @type {(core: Core, entries: Entry[]) => (entry: Entry) => Promise<void>}
 */
export function makeProbe(core, entries) {
  const probed = new Set()
  return async entry => {
    const isElsewhere = other => other.address !== entry.address && !isLost(core, other)
    if (probed.has(entry) || !isOnline() || !entries.some(isElsewhere)) return
    probed.add(entry)
    const askedMs = Date.now()
    const isDead = other => other.lastUpdate < askedMs
    for (let tick = 0; tick < PROBE_TICKS && isDead(entry); tick++) {
      for (const other of tick === 0 ? [entry] : entries) other.ping(core)
      await waitOneTick(core)
    }
    if (isDead(entry)) skipEntries(entries, isDead)
    probed.delete(entry)
  }
}

/**
 * The peer sends joins and events to a dead entry for two minutes, and probes it for ever.
 * @type {(entries: Entry[], isDead: (entry: Entry) => boolean) => void}
 */
export function skipEntries(entries, isDead) {
  if (!canSpare(entries, isDead)) return
  for (const entry of entries.filter(isDead)) entry.skipUntilHeard()
}

/** @type {(entries: Entry[], isDead: (entry: Entry) => boolean) => boolean} */
export function canSpare(entries, isDead) {
  return entries.filter(entry => !isDead(entry)).length >= DISCOVERY_ENTRIES
}

/**
 * The peer credits a connection to whoever has its peer ID. So an entry would seem alive while its
 * server pings us from a new address, and we would never look that address up.
 * @type {(core: Core, entries: Entry[]) => Wrapper}
 */
export function creditEntriesByAddress(core, entries) {
  return async (accept, ...values) => {
    const [, peerId, port, address] = values
    const named = core.getPeer(peerId)
    const isElsewhere = entries.includes(named) && !findAt([named], { address, port })
    if (!isElsewhere) await accept(...values)
  }
}
