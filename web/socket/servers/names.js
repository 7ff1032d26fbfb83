// Follows the servers that have a name to their current addresses.

import { lookup } from 'socket:dns/promises'
import { TICK_MS, isOnline, runEachTick, steadyMs } from '../base/base.js'
import { findLive, isLost, isSilent } from './servers.js'

const SHIPPED_WAIT_MS = 3000 // a shipped address has this long to respond before a lookup
const SEARCH_MAX_MS = 15_000
const SPARE_SEARCH_MAX_MS = 60_000 // while any entry serves us
const BLOCKED_ANSWER = '0.0.0.0' // of a filtering resolver

/**
 * An answer of the resolver is only a candidate. An entry moves when its server responds there.
 * @type {(core: Core, entries: Entry[], pong: Decoded, from: Endpoint) => void}
 */
export function moveEntry(core, entries, pong, { address, port }) {
  const isCandidate = each => each.port === port && each.candidates.includes(address)
  const entry = entries.find(each => isCandidate(each) && each.isEchoedIn(pong))
  if (!entry) return
  // A false host still knows our challenge, so it could otherwise reclaim the entry at any time.
  if (address !== entry.shippedAddress && !needsLookup(core, entry)) return
  // The peer credits a datagram to the first item with its source, which must not be a member.
  if (!entry.address) core.peers.unshift(entry)
  entry.moveTo(address)
}

/**
 * Each name has a loop of its own, because a lookup can take many seconds.
 * @type {(core: Core, entries: Entry[]) => void}
 */
export function followNames(core, entries) {
  for (const name of new Set(entries.map(entry => entry.host).filter(Boolean))) {
    runEachTick(core, [searchName(core, entries, name)])
  }
}

/**
 * Returns a check that looks for the server with growing pauses, while its entries are lost or
 * have left their shipped address.
 * @type {(core: Core, entries: Entry[], name: string) => () => Promise<void>}
 */
function searchName(core, entries, name) {
  const named = entries.filter(entry => entry.host === name)
  const firstPauseMs = named.every(entry => entry.shippedAddress) ? SHIPPED_WAIT_MS : 0
  const isAway = entry => entry.shippedAddress && entry.address !== entry.shippedAddress
  let pauseMs = firstPauseMs
  let sinceMs = steadyMs()

  return async () => {
    const sought = named.filter(entry => needsLookup(core, entry) || isAway(entry))
    if (sought.length === 0 || !isOnline()) {
      pauseMs = firstPauseMs
      sinceMs = steadyMs()
      return
    }
    pauseMs = Math.min(pauseMs, findLive(core, entries) ? SPARE_SEARCH_MAX_MS : SEARCH_MAX_MS)
    if (steadyMs() < sinceMs + pauseMs) return
    if (sought.some(entry => needsLookup(core, entry))) await resolveName(name, named)
    for (const entry of sought) {
      for (const address of entry.candidates) entry.ping(core, address)
    }
    pauseMs = Math.max(2 * pauseMs, TICK_MS)
    sinceMs = steadyMs()
  }
}

/**
 * A refusal at an address from the resolver may be the result of a false answer.
 * @type {(core: Core, entry: Entry) => boolean}
 */
function needsLookup(core, entry) {
  return entry.address === entry.shippedAddress ? isSilent(core, entry) : isLost(core, entry)
}

/**
 * The runtime reports all failures alike. The last answer stays a candidate after one.
 * @type {(name: string, named: Entry[]) => Promise<void>}
 */
async function resolveName(name, named) {
  const answer = await lookup(name, { family: 4 }).catch(() => null)
  if (!answer || answer.address === BLOCKED_ANSWER) return
  for (const entry of named) entry.resolvedAddress = answer.address
}
