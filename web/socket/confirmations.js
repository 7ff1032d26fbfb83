// Brings each packet of the outbox to a server, and gets its confirmation.
//
// 1. In the next tick, we ask a server about the packet, with a summary that covers only its ID.
// 2. The server responds with its own summary. If that lacks the packet, we send it. It is silent
//    while it writes the packet to its disk, so we ask up to three times.
// 3. Without a response, the next server that sends a pong gets a copy.
// 4. After the first copy we ask again, with growing pauses, and give up after a minute.
//
// A refusal stops the pauses, and a question counts only if we have heard from the server since the
// last one. So neither a refusal nor an outage makes us give up.
// A partner's packet gets no copy in step 3, and no question if the server sends it to us first.

import { Cache, Packet } from 'socket:network'
import { SYNC, TICK_MS, findAt, isOnline, steadyMs } from './base.js'
import { makeChallenge } from './entry.js'
import { SHORT_ID_DIGITS } from './saved.js'
import { findLive, isSilent } from './servers.js'

const BATCH_PACKETS = 8
// The ticks after each question. A refusal shows within this minute. A server recognizes a copy
// for three minutes, even if it has evicted the packet.
const PAUSE_TICKS = [1, 2, 4, 8, 16, 32, 2, 2]
const QUESTIONS_BEFORE_COPY = 3
const QUESTIONS_PER_TICK = 16 // half of the summaries that a server sends to one peer
const NO_HASH = '00'.repeat(20) // it differs from the server's, so the server responds
// An event asks for a probe in two ticks, because a probe that is still running ignores the first.
const PROBE_WITHIN_MS = 2 * TICK_MS
const SENDERS_TURN_MS = 5000 // until then, a partner's own outbox normally does the work

export class Confirmations {
  #core
  #entries
  #outbox
  #probe
  #servedTicks = 0
  #probeUntilMs = 0
  #challenge = makeChallenge()

  /**
   * @param {Core} core
   * @param {Entry[]} entries
   * @param {Outbox} outbox
   * @param {(entry: Entry) => unknown} probe
   */
  constructor(core, entries, outbox, probe) {
    this.#core = core
    this.#entries = entries
    this.#outbox = outbox
    this.#probe = probe
  }

  /** The peer has just sent one of our events, perhaps to a dead server. */
  noteSent() {
    this.#probeUntilMs = steadyMs() + PROBE_WITHIN_MS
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
    if (!entry) return
    if (steadyMs() < this.#probeUntilMs) this.#probe(entry)
    if (!core.natType) return // the peer would drop the responses
    if (entry.verdict.isAdmitted) this.#servedTicks += 1
    const due = this.#outbox.list().filter(each => this.#isDue(each))
    // A server that refuses one of our clusters is still live, but may never take the packet.
    const asked = this.#entries.find(each => !isSilent(core, each) && !each.verdict.refusal)
    for (const each of due.slice(0, QUESTIONS_PER_TICK)) this.#ask(asked ?? entry, each)
  }

  /** @param {Waiting} waiting */
  #isDue({ isCarried, isCopied, addedMs, questions, dueTick }) {
    if (isCarried && Date.now() - addedMs < SENDERS_TURN_MS) return false
    return dueTick <= this.#servedTicks && (isCopied || questions < QUESTIONS_BEFORE_COPY)
  }

  /** @type {(entry: Entry, waiting: Waiting) => Promise<void>} */
  async #ask(entry, waiting) {
    if (waiting.questions === PAUSE_TICKS.length) {
      const warning = 'a server does not confirm some events, so they may be lost.'
      return this.#outbox.giveUp(waiting, warning)
    }
    waiting.dueTick = this.#servedTicks + PAUSE_TICKS[waiting.questions]
    if (entry.lastUpdate !== waiting.heardMs) waiting.questions += 1
    waiting.heardMs = entry.lastUpdate
    this.#core.send(await encodeQuestion(waiting.id), entry.port, entry.address)
  }

  /**
   * Returns false if the summary is no response to one of our questions.
   * @type {(packet: Decoded, from: Endpoint) => boolean}
   */
  readSummary({ message }, from) {
    const isFromServer = findAt(this.#entries, from) && message?.[0] === SHORT_ID_DIGITS
    if (!isFromServer) return false
    const { prefix, buckets } = Cache.decodeSummary(message)
    const waiting = this.#outbox.find(prefix)
    if (waiting && buckets.some(Boolean)) this.#outbox.confirm(waiting)
    else if (waiting) this.#sendCopy(waiting, from)
    return true
  }

  /** @type {(waiting: Waiting, to: Endpoint) => void} */
  #sendCopy(waiting, { port, address }) {
    this.#core.send(waiting.data, port, address)
    if (!waiting.isCopied) Object.assign(waiting, { isCopied: true, questions: 0, dueTick: 0 })
  }

  /**
   * A round trip of its own precedes each batch of copies. It paces the batches, and lets a server
   * that has forgotten us validate us.
   * @type {(entry: Entry, pong: Decoded) => void}
   */
  readPong(entry, pong) {
    if (!entry.verdict.isAdmitted && entry.verdict.refusal !== 'cluster') return
    const reflectionId = this.#challenge
    const size = pong.message.reflectionId === reflectionId ? BATCH_PACKETS : 0
    const uncopied = this.#outbox.list().filter(each => !each.isCopied)
    for (const each of uncopied.slice(0, size)) this.#sendCopy(each, entry)
    if (uncopied.length > size) this.#core.ping(entry, false, { message: { reflectionId } })
  }
}

/** @type {(confirmations: Confirmations) => Wrapper} */
export function takeConfirmations(confirmations) {
  return async (onSync, packet, port, address) => {
    if (!confirmations.readSummary(packet, { address, port })) await onSync(packet, port, address)
  }
}

/**
 * The summary has one bucket, for the last digit. A server responds with its summary of the bucket.
 * @type {(id: string) => Promise<Uint8Array>}
 */
function encodeQuestion(id) {
  const buckets = [...'0123456789abcdef'].map(digit => (id.endsWith(digit) ? NO_HASH : null))
  const message = Cache.encodeSummary({ prefix: id.slice(0, -1), hash: NO_HASH, buckets })
  return Packet.encode(new Packet({ type: SYNC, message }))
}
