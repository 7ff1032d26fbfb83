// Tells until when a copy of an event is valid, and whether the event is a command.
//
// A server's copy has the time that is left: of the ttl, or else of the first six hours. After
// those it has a minute. So only the sender knows, and it says so in `usr3` (sending/deadlines.js).
// Nothing signs that mark, so it decides only how an event is delivered, and never whether it is
// new. A copy without the mark may be that of an event without a ttl, which outlasts it.
//
// So a sender without this module can cause two errors. Its event without a ttl counts as a command
// if it is fetched in the last ten minutes of its six hours. And a late handler may get the notice
// for an event whose longer ttl has ended.
// If a lost packet holds up a walk, an event with a ttl of over six hours can come a minute late.

import { Packet } from 'socket:network'
import { COMMAND_TTL_MS } from '../memory/ledger.js'
import { HAS_NO_TTL, HAS_TTL, SHORT_TTL_MAX_MS } from '../sending/deadlines.js'

export const PAGE_HOPS = 16 // of a copy from a server's page
const RETAINED_TTL_MS = 60_000
const BRIEF_TTL_MS = 1000

/** @type {(packet: Decoded) => boolean} whether a server has had it for over six hours */
export function isRetained({ ttl, hops }) {
  return ttl === RETAINED_TTL_MS && hops >= PAGE_HOPS
}

/**
 * `head` is the event's first packet, and `arrived` has the one that has made it whole.
 * @type {(head: Decoded, arrived: Arrived) => Ttl | undefined}
 */
export function readTtl({ usr3 }, { ttl, hops, atMs }) {
  const mark = usr3.length === 1 && usr3[0]
  const isCopy = hops >= PAGE_HOPS
  const looksDefault = ttl === 0 || (!isCopy && ttl > SHORT_TTL_MAX_MS && ttl <= Packet.ttl)
  if (mark === HAS_NO_TTL || (mark !== HAS_TTL && looksDefault)) return undefined
  const isGuessed = mark !== HAS_TTL && isCopy && ttl <= Packet.ttl
  const isOld = isRetained({ ttl, hops })
  return {
    endMs: atMs + ttl,
    isGuessed,
    isCommand: ttl <= COMMAND_TTL_MS && !isOld,
    isBrief: ttl < BRIEF_TTL_MS && !isCopy,
    mayEndSooner: isOld && !isGuessed
  }
}
