// Brings the program's events to a server, and fetches those that it has missed in an outage.

import { Packet } from 'socket:network'
import { TICK_MS, isOnline, steadyMs, warnOnce } from './base.js'
import { makeChallenge } from './entry.js'
import { findLive, isSilent } from './servers.js'

const WAITING_PACKETS = 10_000 // about 12 MB
const BATCH_PACKETS = 8
// An event asks for a probe in two ticks, because a probe that is still running ignores the first.
const PROBE_WITHIN_MS = 2 * TICK_MS
const FETCH_TICKS = 2 // after a server has responded; it needs that time for our proof and joins
const FETCH_PAUSE_MS = 60_000 // for outages that `navigator.onLine` does not report

/**
 * The peer sends its event to three random others, which can all be dead or out of reach. So after
 * the next pong of a server, that server gets each packet once more, and drops those that it has.
 */
export class Outbox {
  #core
  #entries
  #probe
  #waiting = [] // promises of datagrams
  #addedMs = 0
  #challenge = makeChallenge()

  /**
   * @param {Core} core
   * @param {Entry[]} entries
   * @param {(entry: Entry) => unknown} probe
   */
  constructor(core, entries, probe) {
    this.#core = core
    this.#entries = entries
    this.#probe = probe
  }

  /** @param {Decoded} packet */
  add(packet) {
    // mcast() reports a packet that cannot be encoded. It must not fail its whole batch.
    this.#waiting.push(Packet.encode({ ...packet, hops: 1 }).catch(() => null))
    this.#addedMs = steadyMs()
    if (this.#waiting.length > WAITING_PACKETS) {
      this.#waiting.shift()
      warnOnce('too many events wait for a server, so the oldest may be lost.')
    }
  }

  /** Runs once a tick. */
  check() {
    const core = this.#core
    if (!isOnline()) return
    // publish() skips mcast() while the device is offline. mcast() adds a hop to the cached packet.
    for (const id of Object.keys(core.unpublished)) {
      const packet = core.cache.get(id)
      if (packet?.hops === 0) core.mcast(packet)
    }
    const entry = findLive(core, this.#entries)
    const hasNewEvents = this.#waiting.length > 0 && steadyMs() - this.#addedMs < PROBE_WITHIN_MS
    if (entry && hasNewEvents) this.#probe(entry)
  }

  /**
   * A round trip of its own precedes each batch. It paces the batches, and lets a server that has
   * forgotten us validate us.
   * @type {(entry: Entry, pong: Decoded) => Promise<void>}
   */
  async readPong(entry, pong) {
    if (!entry.verdict.isAdmitted && entry.verdict.refusal !== 'cluster') return
    const reflectionId = this.#challenge
    const size = pong.message.reflectionId === reflectionId ? BATCH_PACKETS : 0
    const datagrams = await Promise.all(this.#waiting.splice(0, size))
    for (const data of datagrams.filter(Boolean)) this.#core.send(data, entry.port, entry.address)
    if (this.#waiting.length > 0) this.#core.ping(entry, false, { message: { reflectionId } })
  }
}

/**
 * Returns a check that compares our cache with a server's once the outage is over. A server may
 * offer its cache by itself, but only after minutes, and never if ours is very large.
 * @type {(core: Core, entries: Entry[]) => () => void}
 */
export function fetchAfterOutages(core, entries) {
  let wasOnline = isOnline()
  let isDue = false
  let earliestMs = 0
  let servedTicks = 0
  return () => {
    const hasReturned = isOnline() && !wasOnline
    wasOnline = isOnline()
    if (hasReturned) {
      earliestMs = 0
      for (const entry of entries) entry.verdict.doubt()
      // The peer does this after a long silence, but not once our pings have been answered.
      core.requestReflection()
    }
    if (!core.natType) return // a server offers its cache to a new peer at once
    if (hasReturned || entries.every(entry => isSilent(core, entry))) isDue = true

    const entry = entries.find(each => !isSilent(core, each) && each.verdict.isAdmitted)
    servedTicks = isDue && entry && isOnline() ? servedTicks + 1 : 0
    if (servedTicks < FETCH_TICKS || steadyMs() < earliestMs) return
    isDue = false
    earliestMs = steadyMs() + FETCH_PAUSE_MS
    core.sync(entry)
  }
}
