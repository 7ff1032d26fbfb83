// Leaves it to a server to send each event to the members that it lists.
//
// The peer sends each new event to a few random members, and each of them does the same. We drop
// such a copy only if all of this holds:
//
// * The server's roster lists the member, which has this module and reports no lossy line.
// * The server says that it has sent the event to all its members (core/cache/coverage.pxd).
//
// A sender cannot know the second in advance. So it holds its copies back, and sends them if the
// event returns without that mark, or does not return in the usual time: the server may have died,
// and the program may quit at any moment. After HOLD_MS, it also sends them if no server has got
// the event, or if the roster is no longer valid, as after a restart of the server.
//
// A member needs up to a heartbeat to notice that it has lost its own way to the server. When it
// then reports a lossy line, it gets the copies that we have dropped in the last SKIPPED_MS.

import { Packet } from 'socket:network'
import { PUBLISH, TICK_MS, steadyMs } from '../base/base.js'
import { findEventId, shortenId } from '../base/saved.js'
import { shortenPeerId } from '../servers/polls.js'
import { findLive, isLost } from '../servers/servers.js'

const SERVED_HOPS = 15 // the mark
const RELAYED_HOPS = 2 // what such a copy would have had
const HOLD_MS = 1800 // the outbox asks for the event within a tick
const FIRST_RETURN_MS = 200 // until an event has returned
const RETURN_SLACK_MS = 100
const LATEST_RETURN_MS = HOLD_MS - RETURN_SLACK_MS
const SKIPPED_MS = 40_000
const SKIPPED_COPIES = 1000 // a member fetches any others from the server
const WHOLE_EVENT = -1 // as an index

export class Copies {
  #parts
  /** @type {WeakMap<Decoded, Entry>} the server that sends each event to its members */
  #servers = new WeakMap()
  /** @type {Map<string, () => unknown>} sends the held copies, by the short ID of our event */
  #held = new Map()
  /** @type {Map<string, number>} when each of those events has left, until a packet returns */
  #unreturned = new Map()
  #returnMs = FIRST_RETURN_MS
  /** @type {Map<string, number>} how often the servers have sent each event of the last second */
  #counts = new Map()
  /** @type {{partner: Partner, packetId: string, untilMs: number}[]} oldest first */
  #skipped = []

  /** @param {Pick<Parts, 'core' | 'entries' | 'rosters' | 'direct' | 'beats' | 'outbox'>} parts */
  constructor(parts) {
    this.#parts = parts
  }

  /** @type {(event: Decoded, entry: Entry) => void} before the peer handles it */
  read(event, entry) {
    const isServed = event.hops === SERVED_HOPS
    if (isServed) event.hops = RELAYED_HOPS
    if (isServed) this.#servers.set(event, entry)
    else this.#release(shortenId(event))
    this.#countCopy(event, isServed)
    this.#noteReturn(findEventId(event)) // a server returns only the first few fragments
  }

  /** @param {string} id a slow return counts at once, and a quick one little by little */
  #noteReturn(id) {
    if (!this.#unreturned.has(id)) return
    const sampleMs = steadyMs() - this.#unreturned.get(id)
    this.#returnMs = Math.max(sampleMs, (3 * this.#returnMs + sampleMs) / 4)
    this.#unreturned.delete(id)
  }

  /**
   * Each identity of a server sends us the event, so a single copy shows a loss.
   * @type {(event: Decoded, isServed: boolean) => void}
   */
  #countCopy(event, isServed) {
    const { core, rosters } = this.#parts
    const id = event.packetId.toString('hex')
    if (this.#counts.has(id)) return void this.#counts.set(id, this.#counts.get(id) + 1)
    if (!isServed || event.index !== WHOLE_EVENT || core.cache.data.has(id)) return
    this.#counts.set(id, 1)
    core._setTimeout(() => {
      rosters.line.note(this.#counts.get(id) > 1)
      this.#counts.delete(id)
    }, TICK_MS)
  }

  /** @type {Wrapper} */
  holdOwnCopies = (mcast, packet, ...rest) => {
    const { core, entries, outbox, rosters } = this.#parts
    const id = packet.type === PUBLISH && packet.hops === 0 && shortenId(packet)
    const server = id && outbox.find(id) && !rosters.line.isLossy && findLive(core, entries)
    if (!server || !rosters.find(server, packet)?.isWhole) return mcast(packet, ...rest)
    this.#servers.set(packet, server)
    this.#held.set(id, () => {
      this.#servers.delete(packet)
      return mcast(Object.assign(packet, { hops: 0 }), ...rest)
    })
    const eventId = findEventId(packet)
    if (eventId === id) this.#unreturned.set(id, steadyMs())
    const overdueMs = Math.min(2 * this.#returnMs + RETURN_SLACK_MS, LATEST_RETURN_MS)
    core._setTimeout(() => this.#unreturned.has(eventId) && this.#release(id), overdueMs)
    core._setTimeout(() => this.#endHold(id, server, packet), HOLD_MS)
    return mcast(packet, ...rest)
  }

  /** @type {(id: string, server: Entry, event: Decoded) => void} */
  #endHold(id, server, event) {
    const { outbox, rosters } = this.#parts
    const waiting = outbox.find(id)
    if (waiting && !waiting.hasArrived) rosters.forget() // so that further events do not wait
    if (!rosters.find(server, event)?.isWhole) this.#release(id)
    this.#held.delete(id)
    this.#unreturned.delete(id)
  }

  /** @param {string} id */
  #release(id) {
    if (!this.#parts.core.closing) this.#held.get(id)?.()
    this.#held.delete(id)
  }

  /**
   * It thins out the peer's own choice, so that all others get as many copies as without it.
   * @type {Wrapper}
   */
  skipServed = (getPeers, packet, ...rest) => {
    const { core, entries, rosters } = this.#parts
    const chosen = getPeers(packet, ...rest)
    const server = this.#servers.get(packet)
    const roster = server && rosters.find(server, packet)
    if (!roster) return chosen
    const unserved = chosen.filter(each => !this.#isServed(each, roster))
    for (const each of chosen) if (!unserved.includes(each)) this.#noteSkipped(each, packet)
    if (packet.hops > 0) return unserved
    // A line may lose one copy, and the server may have died.
    const identities = entries.filter(
      each => each.address === server.address && !isLost(core, each)
    )
    return [...new Set([...identities, ...chosen.filter(each => each.indexed), ...unserved])]
  }

  /** @type {(partner: Partner, event: Decoded) => void} */
  #noteSkipped(partner, event) {
    if (partner.indexed) return
    const packetId = event.packetId.toString('hex')
    this.#skipped.push({ partner, packetId, untilMs: steadyMs() + SKIPPED_MS })
    if (this.#skipped.length > SKIPPED_COPIES) this.#skipped.shift()
  }

  /** Runs once a tick. */
  async check() {
    const { core, beats } = this.#parts
    const recent = this.#skipped.filter(each => steadyMs() < each.untilMs)
    const wanted = recent.filter(each => beats.wantsCopies(each.partner))
    this.#skipped = recent.filter(each => !beats.wantsCopies(each.partner))
    for (const { partner, packetId } of wanted) {
      const event = core.cache.get(packetId)
      const data = event && (await Packet.encode({ ...event, hops: RELAYED_HOPS }))
      if (data && !core.closing) core.send(data, partner.port, partner.address)
    }
  }

  /** @type {(other: Partner, roster: Roster) => boolean} */
  #isServed(other, { links, members }) {
    const { beats, direct } = this.#parts
    const shortId = shortenPeerId(other.peerId)
    if (other.indexed) return links.has(shortId)
    return members.has(shortId) && direct.sendsReceipts(other.peerId) && !beats.wantsCopies(other)
  }
}
