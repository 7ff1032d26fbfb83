// Brings the program's events to a server, and to its own handlers.

import { Packet } from 'socket:network'
import { TICK_MS, isOnline, warnOnce } from './base.js'
import { makeChallenge } from './entry.js'
import { findLive } from './servers.js'

const WAITING_PACKETS = 10_000 // about 12 MB
const BATCH_PACKETS = 8
const PROBE_WITHIN_MS = 2 * TICK_MS // of an event, because a probe that is running blocks another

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
    this.#addedMs = Date.now()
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
    const hasNewEvents = this.#waiting.length > 0 && Date.now() - this.#addedMs < PROBE_WITHIN_MS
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
 * 0.5.4 hands each part of its own large event to the handlers, in order and without a pause.
 * @param {Core} core
 */
export function composeOwnEvents(core) {
  const { onPacket } = core
  let parts
  core.onPacket = async (packet, ...rest) => {
    if (packet.index < 0) return onPacket(packet, ...rest)
    // compose() changes the head's `meta`, which mcast() is still encoding.
    const message = packet.index === 0 ? JSON.parse(JSON.stringify(packet.message)) : packet.message
    if (packet.index === 0) parts = new Map()
    parts.set(packet.packetId.toString('hex'), { ...packet, message })
    const [head] = parts.values()
    if (packet.index < head.message.indexes) return
    onPacket(await core.cache.compose(packet, parts), ...rest)
  }
}
