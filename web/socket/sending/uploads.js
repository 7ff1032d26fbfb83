// Sends a server the packets that the outbox owes it, in order, and as fast as the line allows.
//
//   idle      While packets are owed, we ping a server once a tick. That also lets a server that
//             has forgotten us validate us. Its echo begins the upload, and so does its response
//             that it lacks a packet.
//   sending   Packets leave at the pace of the budget, in batches. A list of their IDs follows each
//             batch, and the response tells which have come. A list whose response is late or has
//             been overtaken is repeated. The upload ends when nothing is owed, or the server is
//             silent.
//
// A server whose disk lags delays its responses, which slows the upload as a queue would.
// A server that takes no lists gets a ping after each batch, and a small, fixed window.

import { FULL_PACKET_BYTES, TICK_MS, isOnline, steadyMs } from '../base/base.js'
import { makeChallenge } from '../servers/entry.js'
import { LACKING, encodeList, takesLists } from './lists.js'
import { findLive } from '../servers/servers.js'

const BATCH_PACKETS_MIN = 4
const BATCH_PACKETS_MAX = 64 // a server delays no longer list
const BATCH_MS = 400 // the budget needs samples, however slow the line
const BATCHES_PER_WINDOW = 2
const FIRST_REPEAT_MS = 500
const LEAST_REPEAT_MS = 100
const LEAST_SILENCE_MS = 1000
const LONGEST_SILENCE_MS = 16_000
const REPEATS_PER_SILENCE = 2
const QUESTION_BYTES = 200 // without its IDs

export class Uploads {
  #core
  #entries
  #outbox
  #sharing
  /** @type {Entry | undefined} none while we are idle */
  #server
  #budget
  /** @type {Flow} a new one for each upload */
  #flow
  /** @type {WaitingEvent[]} those that were owed when we last looked, in their order */
  #events = []
  /** @type {Batch | undefined} the one that has no list yet */
  #open
  /** @type {Batch[]} those without a response, in the order of their latest lists */
  #batches = []
  #timer
  #silenceMs = LEAST_SILENCE_MS // it doubles with each upload that ends so
  #challenge = makeChallenge()
  #pingedMs = -Infinity
  #pings = 0 // since the last echo

  /**
   * @param {Core} core
   * @param {Entry[]} entries
   * @param {{outbox: Outbox, sharing: Sharing, budget: Budget}} parts
   */
  constructor(core, entries, { outbox, sharing, budget }) {
    this.#core = core
    this.#entries = entries
    this.#outbox = outbox
    this.#sharing = sharing
    this.#budget = budget
  }

  /** Whether an event that left now would probably reach no server. */
  get isCutOff() {
    return !isOnline() || !findLive(this.#core, this.#entries)
  }

  /** Runs once a tick. The heartbeats find a server that has been silent. */
  check() {
    this.#endIfDone() // a response to another question may have ended the rest
    if (!isOnline() || !this.#hasOwed) return
    const hasAskedMembers = this.#server ? false : this.#sharing.wake()
    if (hasAskedMembers || !this.isCutOff) this.#resume()
  }

  /** The outbox has held an event back. Until the peer is ready, its own pings find a server. */
  wake() {
    if (!isOnline() || (this.isCutOff && !this.#core.natType)) return
    if (!this.#server) this.#sharing.wake()
    this.#resume()
  }

  get #hasOwed() {
    return this.#outbox.list().some(each => each.owed.size > 0)
  }

  #resume() {
    if (this.#server) return this.#sendOwed()
    if (steadyMs() < this.#pingedMs + TICK_MS / 2) return
    const live = findLive(this.#core, this.#entries)
    const usable = this.#entries.filter(each => each.address && !each.verdict.refusesAll)
    for (const each of live && this.#pings === 0 ? [live] : usable)
      this.#ping(each, this.#challenge)
    this.#pingedMs = steadyMs()
    this.#pings += 1
  }

  /** @type {(server: Entry, reflectionId: string) => Promise<unknown>} */
  #ping(server, reflectionId) {
    return this.#core.ping(server, false, { message: { reflectionId } })
  }

  /** @type {(pong: Decoded, entry: Entry | undefined) => void} */
  readPong(pong, entry) {
    if (!entry) return this.#sharing.readPong(pong)
    if (!entry.verdict.isAdmitted && entry.verdict.refusal !== 'cluster') return
    this.#sharing.noteServer()
    const echo = pong.message.reflectionId
    const hasEnded = this.#end(entry, echo, 0)
    if (hasEnded || echo === this.#challenge) this.sendTo(entry)
    else if (!this.#server && this.#hasOwed) this.#ping(entry, this.#challenge)
  }

  /** @param {Entry} server one that has just responded. A running upload keeps its own. */
  sendTo(server) {
    this.#sharing.noteServer()
    this.#pings = 0
    this.#pingedMs = -Infinity
    if (!this.#server) this.#begin(server)
    this.#sendOwed()
  }

  /** @param {Entry} server */
  #begin(server) {
    this.#server = server
    this.#flow = this.#budget.openFlow({
      isReady: () => !this.#core.closing && (Boolean(this.#open) || this.#canOpenBatch()),
      countBacklog: () => this.#countBacklog(),
      sendNext: () => (this.#isListDue() ? this.#closeBatch() : this.#sendPacket())
    })
  }

  #sendOwed() {
    this.#events = this.#outbox.list().filter(each => each.owed.size > 0)
    this.#flow.wake()
    this.#endIfDone()
  }

  #endIfDone() {
    if (this.#listFlying().length === 0 && !this.#findOwed()) this.#server = undefined
  }

  /** @returns {WaitingPacket | undefined} */
  #findOwed() {
    while (this.#events[0]?.owed.size === 0) this.#events.shift()
    const [packet] = this.#events[0]?.owed ?? []
    return packet
  }

  #listFlying() {
    return this.#open ? [...this.#batches, this.#open] : this.#batches
  }

  #countFlyingBytes() {
    return this.#listFlying().reduce((sum, each) => sum + each.bytes, 0)
  }

  #countBacklog() {
    const next = this.#findOwed()
    const isBulky = (next ?? this.#open?.packets[0])?.event.isBulky
    return isBulky ? Infinity : this.#countFlyingBytes() + (next?.data.length ?? 0)
  }

  get #hasLists() {
    return takesLists(this.#server) && Boolean(this.#core.natType)
  }

  get #batchPackets() {
    if (!this.#hasLists) return BATCH_PACKETS_MIN
    const packets = Math.floor(this.#flow.windowBytes / FULL_PACKET_BYTES / BATCHES_PER_WINDOW)
    return Math.min(Math.max(packets, BATCH_PACKETS_MIN), BATCH_PACKETS_MAX)
  }

  /** The window must have room for a whole batch, or the batches would become ever smaller. */
  #canOpenBatch() {
    if (!this.#server || !this.#findOwed()) return false
    if (!this.#hasLists) return this.#batches.length < BATCHES_PER_WINDOW
    if (this.#batches.length === 0) return true
    return this.#flow.admit(this.#countFlyingBytes() + (this.#batchPackets - 1) * FULL_PACKET_BYTES)
  }

  #isListDue() {
    if (!this.#open) return false
    const { packets, first } = this.#open
    const isOld = steadyMs() - first.sentMs >= BATCH_MS
    return isOld || packets.length >= this.#batchPackets || !this.#findOwed()
  }

  /** @returns {number} its bytes */
  #sendPacket() {
    const packet = this.#findOwed()
    packet.event.owed.delete(packet)
    packet.isInFlight = true
    this.#open ??= { packets: [], bytes: 0, first: this.#flow.depart(), questions: new Map() }
    this.#open.packets.push(packet)
    this.#open.bytes += packet.data.length
    this.#core.send(packet.data, this.#server.port, this.#server.address)
    return packet.data.length
  }

  /** @returns {number} about the bytes of its list */
  #closeBatch() {
    this.#askAbout(this.#open)
    this.#open = undefined
    if (this.#batches.length === 1) this.#restartTimer()
    return QUESTION_BYTES
  }

  /** @param {Batch} batch each of its lists begins with another ID, which tells their responses apart */
  async #askAbout(batch) {
    const { packets, questions } = batch
    const server = this.#server
    const hasLists = this.#hasLists
    const turn = questions.size % packets.length
    const listed = [...packets.slice(turn), ...packets.slice(0, turn)]
    const echo = hasLists ? listIds(listed.map(each => each.id)) : makeChallenge()
    questions.set(echo, questions.has(echo) ? undefined : this.#flow.depart())
    this.#batches = [...this.#batches.filter(each => each !== batch), batch]
    if (hasLists) this.#core.send(await encodeList(listed), server.port, server.address)
    else await this.#ping(server, echo)
  }

  /**
   * Returns false if the states respond to no batch.
   * @type {(server: Entry, states: Map<string, number>) => boolean}
   */
  endBatch(server, states) {
    const lacking = [...states.values()].filter(state => state === LACKING)
    return this.#end(server, listIds([...states.keys()]), lacking.length / states.size)
  }

  /** @type {(server: Entry, echo: string, lostShare: number) => boolean} */
  #end(server, echo, lostShare) {
    const batch = server === this.#server && this.#batches.find(each => each.questions.has(echo))
    if (!batch) return false
    const departure = batch.questions.get(echo)
    if (lostShare > 0) this.#flow.noteLoss(batch.first, lostShare * batch.bytes)
    this.#flow.noteArrival(batch.first, (1 - lostShare) * batch.bytes, this.#countFlyingBytes())
    if (departure) this.#flow.noteResponse(departure)
    for (const each of batch.packets) {
      each.isInFlight = false
      each.copies += 1
    }
    const earlier = this.#batches.slice(0, this.#batches.indexOf(batch))
    const isLatestList = echo === [...batch.questions.keys()].at(-1)
    this.#batches = this.#batches.filter(each => each !== batch)
    if (isLatestList) for (const each of earlier) this.#askAbout(each)
    this.#silenceMs = LEAST_SILENCE_MS
    this.#restartTimer()
    return true
  }

  #restartTimer() {
    if (this.#timer) this.#core._clearTimeout(this.#timer)
    const repeatMs = Math.max(this.#flow.expectedMs ?? FIRST_REPEAT_MS, LEAST_REPEAT_MS)
    const silenceMs = Math.max(REPEATS_PER_SILENCE * repeatMs, this.#silenceMs)
    const repeat = () => {
      this.#timer = this.#core._setTimeout(() => this.#abort(), silenceMs)
      if (!this.#core.closing) this.#askAbout(this.#batches.at(-1))
    }
    this.#timer = this.#batches.length > 0 && this.#core._setTimeout(repeat, repeatMs)
  }

  /** We will not learn the fate of the packets in flight. */
  #abort() {
    for (const each of this.#listFlying().flatMap(batch => batch.packets)) {
      each.isInFlight = false
      each.owe()
    }
    this.#batches = []
    this.#open = undefined
    this.#silenceMs = Math.min(2 * this.#silenceMs, LONGEST_SILENCE_MS)
    this.#server = undefined
    if (!this.#core.closing) this.wake()
  }
}

/** @type {(ids: string[]) => string} */
function listIds(ids) {
  return ids.join(' ')
}
