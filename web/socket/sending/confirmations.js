// Asks the servers about each packet of the outbox, until one confirms it.
//
// The first question follows the event or its upload at once, and the server responds when it has
// saved the event. In a stream of events that nobody awaits, and at a server that cannot wait, it
// leaves in the next tick. Further ones follow after growing pauses. The response (lists.js) says
// that the packet is
//
//   confirmed   It leaves the outbox.
//   withheld    The server cannot write it to its disk yet. We go on asking, each server in turn,
//               and so we do if no response comes.
//   lacking     uploads.js sends a copy. If the copies of a whole minute are in vain, the event is
//               stuck, as on a line that drops large datagrams. One of its packets then leaves each
//               minute, and the others follow once that has arrived.
//
// A refusal stops the pauses, so neither a refusal nor an outage makes an event stuck.
// A partner's packet gets no question if the server sends it to us first, and only that minute.
//
// A server's retention counts from an event's head, so the head may end while its upload pauses.
// Before the last confirmation of an old event counts, we therefore ask for its head, as a reader
// would. If each archive says that it lacks the head, the event is given up.

import { Packet } from 'socket:network'
import { TICK_MS, endpointOf, findAt, isOnline, steadyMs, warnOnce } from '../base/base.js'
import {
  CONFIRMED,
  LACKING,
  LISTED_IDS,
  WITHHELD,
  awaitsCommits,
  decodeStates,
  encodeList,
  encodeQuestion,
  takesLists
} from './lists.js'
import { findLive, isSilent } from '../servers/servers.js'

// The ticks after each question. A refusal shows within this minute. A server recognizes a copy
// for three minutes, even if it has evicted the packet.
const PAUSE_TICKS = [1, 1, 2, 4, 8, 16, 32, 2, 2]
const LONG_PAUSE_TICKS = 60
const LONG_BULKY_PAUSE_TICKS = 300
const EARLY_MS = 20 // after the last packet, so that a run of events shares a question
const EARLY_PAUSE_TICKS = 2 // the next tick may come before the response
const QUESTIONS_BEFORE_TURNS = 2 // a sound server has confirmed by then
const QUESTIONS_PER_TICK = 16 // half of the summaries that a server sends to one peer
const QUICK_COPIES = 3 // further ones wait for a question
// An event asks for a probe in two ticks, because a probe that is still running ignores the first.
const PROBE_WITHIN_MS = 2 * TICK_MS
const SENDERS_TURN_MS = 5000 // until then, a partner's own outbox normally does the work
const OLD_EVENT_MS = 3_600_000 // from then on, a full archive also evicts large events first
const STUCK =
  'a server does not confirm some events, so they wait. The line may drop large datagrams.'

export class Confirmations {
  /** @type {(packet: Decoded) => Promise<boolean | undefined>} see catchup.js */
  askIsGone
  #core
  #entries
  #outbox
  #uploads
  #probe
  #servedTicks = 0
  #probeUntilMs = 0
  #askedMs = -Infinity
  #earlyTimer

  /**
   * @param {Core} core
   * @param {Entry[]} entries
   * @param {{outbox: Outbox, uploads: Uploads}} parts
   * @param {(entry: Entry) => unknown} probe
   */
  constructor(core, entries, { outbox, uploads }, probe) {
    this.#core = core
    this.#entries = entries
    this.#outbox = outbox
    this.#uploads = uploads
    this.#probe = probe
  }

  /** The peer has just sent one of our events, perhaps to a dead server. */
  noteSent() {
    this.#probeUntilMs = steadyMs() + PROBE_WITHIN_MS
    if (this.#earlyTimer) this.#core._clearTimeout(this.#earlyTimer)
    this.#earlyTimer = this.#core._setTimeout(() => this.#askEarly(), EARLY_MS)
  }

  async #askEarly() {
    const core = this.#core
    this.#earlyTimer = undefined
    const live = isOnline() && core.natType && !core.closing && findLive(core, this.#entries)
    const server = live && this.#listServers(live)[0]
    if (!server || !awaitsCommits(server)) return
    const events = this.#outbox.list().filter(each => !each.isCarried && !each.isHeld)
    const waiting = events.flatMap(each => [...each.packets.values()])
    const asked = waiting.filter(each => isUnasked(each) && this.#isDue(each)).slice(0, LISTED_IDS)
    const isQuiet = steadyMs() - this.#askedMs > TICK_MS
    if (!asked.some(each => isQuiet || each.event.isAwaited)) return
    const dueTick = this.#servedTicks + EARLY_PAUSE_TICKS
    for (const each of asked) Object.assign(each, { questions: 1, dueTick })
    this.#askedMs = steadyMs()
    core.send(await encodeList(asked, true), server.port, server.address)
  }

  /** Runs once a tick. */
  check() {
    const core = this.#core
    const live = isOnline() && findLive(core, this.#entries)
    if (!live) return
    if (steadyMs() < this.#probeUntilMs) this.#probe(live)
    if (!core.natType) return // the peer would drop the responses
    if (live.verdict.isAdmitted) this.#servedTicks += 1
    const events = this.#outbox.list()
    const due = events.flatMap(each => [...each.packets.values()].filter(this.#isDue))
    const servers = this.#listServers(live)
    const turns = servers.map((_, turn) => due.filter(each => findTurn(each, servers) === turn))
    const hasJustSent = Boolean(this.#earlyTimer)
    for (const [turn, server] of servers.entries())
      this.#ask(server, turns[turn], hasJustSent && awaitsCommits(server))
  }

  /**
   * A server that refuses one of our clusters is still live, but may never take the packet. The
   * identities at one address share a disk, so the others come first.
   * @type {(live: Entry) => Entry[]}
   */
  #listServers(live) {
    const usable = this.#entries.filter(
      each => !isSilent(this.#core, each) && !each.verdict.refusal
    )
    const [first = live, ...others] = usable
    const isSibling = each => each.address === first.address
    return [first, ...others.filter(each => !isSibling(each)), ...others.filter(isSibling)]
  }

  /** @param {WaitingPacket} packet */
  #isDue = ({ event, isInFlight, isOwed, mayBeKnown, dueTick }) => {
    if (isInFlight || (isOwed && !(mayBeKnown && event.isBulky))) return false
    if (event.isCarried && event.ageMs < SENDERS_TURN_MS) return false
    return dueTick <= this.#servedTicks
  }

  /** @type {(server: Entry, due: WaitingPacket[], awaitsCommit: boolean) => Promise<void>} */
  async #ask(server, due, awaitsCommit) {
    const size = takesLists(server) ? LISTED_IDS : 1
    const asked = due.slice(0, size * QUESTIONS_PER_TICK)
    for (const each of asked) this.#planNextQuestion(each)
    if (asked.length > 0) this.#askedMs = steadyMs()
    for (let at = 0; at < asked.length; at += size) {
      const listed = asked.slice(at, at + size)
      const question = size > 1 ? encodeList(listed, awaitsCommit) : encodeQuestion(listed[0])
      this.#core.send(await question, server.port, server.address)
    }
  }

  /** @param {WaitingPacket} packet */
  #planNextQuestion(packet) {
    const { event, misses, questions } = packet
    const pauseTicks = PAUSE_TICKS[misses + questions]
    if (!pauseTicks && event.isCarried) this.#outbox.stopCarrying(packet.id)
    packet.dueTick = this.#servedTicks + (pauseTicks ?? chooseLongPause(event))
    packet.questions += 1
  }

  /**
   * Returns false if the sync packet is no response to one of our questions.
   * @type {(sync: Decoded, from: Endpoint) => boolean}
   */
  readResponse(sync, from) {
    /** @type {Entry} */
    const server = findAt(this.#entries, from)
    const states = server && decodeStates(sync)
    if (!states) return false
    const followsUpload = this.#uploads.endBatch(server, states)
    // The peer takes only so many packets a minute from a sender, but we have asked for these.
    if (followsUpload) this.#core.rates.delete(`C:${endpointOf(from)}`)
    let needsUpload = followsUpload
    for (const [id, state] of states) {
      const packet = this.#outbox.find(id)
      if (!packet) continue
      packet.mayBeKnown = false
      if (state !== LACKING && isStuck(packet)) askAfresh(packet.event)
      if (state === CONFIRMED && completesOldEvent(packet)) this.#confirmUnlessGone(packet)
      else if (state === CONFIRMED) this.#outbox.confirm(packet)
      else if (state === WITHHELD) this.#noteArrival(packet, followsUpload)
      else if (state === LACKING) this.#noteLack(packet, followsUpload)
      needsUpload ||= state === LACKING
    }
    if (needsUpload) this.#uploads.sendTo(server)
    if (followsUpload && awaitsCommits(server)) this.#askAfterUpload(server, [...states.keys()])
    return true
  }

  /** @param {WaitingPacket} packet */
  async #confirmUnlessGone(packet) {
    this.#noteArrival(packet, false)
    const isGone = await this.askIsGone(Packet.decode(packet.data))
    if (isGone === undefined || !packet.isWaiting) return // the next question leads here again
    if (isGone) this.#outbox.giveUp(packet.event, 'paused')
    else this.#outbox.confirm(packet)
  }

  /** @type {(server: Entry, ids: string[]) => void} about the events that this batch completes */
  #askAfterUpload(server, ids) {
    const events = new Set(ids.flatMap(id => this.#outbox.find(id)?.event ?? []))
    const complete = [...events].filter(each => each.isAwaited && each.hasArrived)
    const unsaved = complete.flatMap(each => [...each.packets.values()])
    this.#ask(server, unsaved, true)
  }

  /** @type {(packet: WaitingPacket, followsUpload: boolean) => void} */
  #noteArrival(packet, followsUpload) {
    if (followsUpload || packet.misses > 0) Object.assign(packet, { questions: 0, dueTick: 0 })
    packet.misses = 0
    packet.hasArrived = true
    packet.event.owed.delete(packet)
  }

  /** @type {(packet: WaitingPacket, followsUpload: boolean) => void} */
  #noteLack(packet, followsUpload) {
    if (packet.isInFlight || packet.isOwed) return // the response is older than that
    packet.hasArrived = false
    if (followsUpload) {
      if (packet.copies < QUICK_COPIES) packet.owe()
      return
    }
    packet.questions = 0
    if (isStuck(packet)) return this.#retrySlowly(packet)
    packet.dueTick = Math.min(packet.dueTick, this.#servedTicks + PAUSE_TICKS[packet.misses])
    packet.misses += 1
    packet.owe()
  }

  /** @param {WaitingPacket} packet */
  #retrySlowly(packet) {
    const { event } = packet
    if (event.isCarried) return this.#outbox.stopCarrying(packet.id)
    warnOnce(STUCK)
    const [first] = event.packets.values()
    const pauseTicks = packet === first ? LONG_PAUSE_TICKS : chooseLongPause(event)
    packet.dueTick = this.#servedTicks + pauseTicks
    if (packet === first) packet.owe()
  }
}

/** @type {(event: WaitingEvent) => number} in ticks */
function chooseLongPause({ isBulky }) {
  return isBulky ? LONG_BULKY_PAUSE_TICKS : LONG_PAUSE_TICKS
}

/** @type {(packet: WaitingPacket) => boolean} whether it is the last one of several */
function completesOldEvent({ event, data }) {
  const isLast = event.packets.size === 1 && !event.isCarried
  return isLast && event.ageMs > OLD_EVENT_MS && Packet.decode(data).index >= 0
}

/** @type {(packet: WaitingPacket) => boolean} */
function isUnasked({ questions, misses, copies }) {
  return questions + misses + copies === 0
}

/** @type {(packet: WaitingPacket) => boolean} */
function isStuck({ misses }) {
  return misses >= PAUSE_TICKS.length - 1
}

/** @param {WaitingEvent} event */
function askAfresh({ packets }) {
  for (const each of packets.values()) Object.assign(each, { misses: 0, questions: 0, dueTick: 0 })
}

/** @type {(packet: WaitingPacket, servers: Entry[]) => number} which of them gets the question */
function findTurn({ questions, event }, servers) {
  if (event.isCarried) return 0
  return Math.max(questions + 1 - QUESTIONS_BEFORE_TURNS, 0) % servers.length
}

/** @type {(confirmations: Confirmations) => Wrapper} */
export function takeConfirmations(confirmations) {
  return async (onSync, packet, port, address) => {
    if (!confirmations.readResponse(packet, { address, port })) await onSync(packet, port, address)
  }
}
