// Finds the entries that respond.

import { PONG } from './base.js'

export const DISCOVERY_ENTRIES = 2
const GRACE_MS = 10_000 // how long the reply to a heartbeat may be overdue

/**
 * The peer sends joins and events to a dead entry for two minutes, and probes it for ever. It skips
 * one whose `lastUpdate` is 0, until that entry responds.
 */
export function skipEntries(entries, isDead) {
  if (!canSpare(entries, isDead)) return
  for (const entry of entries.filter(isDead)) entry.lastUpdate = 0
}

export function canSpare(entries, isDead) {
  return entries.filter(entry => !isDead(entry)).length >= DISCOVERY_ENTRIES
}

export function onServerPong(peer, entries, listener) {
  peer.on('#data', (packet, port, address) => {
    const entry = findEntry(entries, { address, port })
    // A relay sends connection pongs in the names of our partners.
    if (entry && packet.type === PONG && !packet.message.isConnection) listener(entry, packet)
  })
}

export function findEntry(entries, { address, port }) {
  return entries.find(entry => entry.address === address && entry.port === port)
}

export function isSilent(core, other) {
  return Date.now() - other.lastUpdate > core.config.keepalive + GRACE_MS
}

export function isLost(core, other) {
  return isSilent(core, other) || Boolean(other.refusal)
}
