// Sends a server the packets that the outbox owes it, in order, and as fast as the line allows.
//
//   idle      While packets are owed, we ping a server once a tick. That also lets a server that
//             has forgotten us validate us. Its echo begins the upload, and so does its response
//             that it lacks a packet.
//   sending   Packets leave in batches. A list of their IDs follows each, and the response tells
//             which have come. A full queue often drops the last list, so a late response gets one
//             more. The upload ends when nothing is owed, or a response is overdue.
//
// Each batch is a turn in the budget. A congestion window limits the packets without a response.
// A server that takes no lists gets a ping after each batch, and a small, fixed window.

import { FULL_PACKET_BYTES, TICK_MS, isOnline, steadyMs } from '../base/base.js'
import { SMALL_BACKLOG_BYTES } from '../budget/budget.js'
import { CongestionWindow } from '../budget/window.js'
import { makeChallenge } from '../servers/entry.js'
import { LACKING, encodeList, takesLists } from './lists.js'
import { findLive } from '../servers/servers.js'

const BATCH_PACKETS_MIN = 4
const SLOW_BATCH_PACKETS_MIN = 2 // a short queue would drop the list behind each larger batch
const BATCH_PACKETS_MAX = 32
const BATCHES_PER_WINDOW = 2
const UPLOAD_WINDOW_MAX = 128
const UPLOAD_WINDOW_FIXED = 8
const BATCH_TIMEOUT_MIN_MS = 1000
const BATCH_TIMEOUT_MAX_MS = 16_000
const ROUND_TRIPS_PER_TIMEOUT = 3
const ROUND_TRIPS_PER_PROBE = 2
const TAIL_PROBE_MIN_MS = 100

export class Uploads {
  #core
  #entries
  #outbox
  #sharing
  #budget
  /** @type {Entry | undefined} none while we are idle */
  #server
  /** @type {CongestionWindow} */
  #window
  /** @type {Batch[]} those without a response, oldest first */
  #batches = []
  #transmission = Promise.resolve() // of the newest batch
  #timer
  #timeoutMs = BATCH_TIMEOUT_MIN_MS
  #roundTripMs = Infinity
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
    this.#endIfDone() // an event may expire while it waits for its turn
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
    if (this.#server) return this.#fillWindow()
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
    const batch = entry === this.#server && this.#batches.find(each => each.echo === echo)
    if (batch) this.#end(batch, false)
    if (batch || echo === this.#challenge) this.sendTo(entry)
    else if (!this.#server && this.#hasOwed) this.#ping(entry, this.#challenge)
  }

  /** @param {Entry} server one that has just responded. A running upload keeps its own. */
  sendTo(server) {
    this.#sharing.noteServer()
    this.#pings = 0
    this.#pingedMs = -Infinity
    if (!this.#server) this.#window = new CongestionWindow(this.#budget, UPLOAD_WINDOW_MAX)
    this.#server ??= server
    this.#fillWindow()
  }

  #fillWindow() {
    const isSmall = this.#countOwed() * FULL_PACKET_BYTES <= SMALL_BACKLOG_BYTES
    if (isSmall && this.#batches.length === 0 && this.countTurnBytes() > 0) this.takeTurn()
    this.#budget.wake(this)
    this.#endIfDone()
  }

  #endIfDone() {
    if (this.#batches.length === 0 && !this.#hasOwed) this.#server = undefined
  }

  #countOwed() {
    return this.#outbox.list().reduce((sum, each) => sum + each.owed.size, 0)
  }

  get #hasLists() {
    return takesLists(this.#server) && Boolean(this.#core.natType)
  }

  // --- as a flow of the budget ---

  countFlyingBytes() {
    return this.#batches.reduce((sum, each) => sum + each.packets.length * FULL_PACKET_BYTES, 0)
  }

  countTurnBytes() {
    if (!this.#server) return 0
    const bytes = this.#batchPackets * FULL_PACKET_BYTES
    const hasRoom = this.countFlyingBytes() + bytes <= this.#windowBytes
    return hasRoom && this.#hasOwed ? bytes : 0
  }

  takeTurn() {
    this.#sendBatch(this.#takeOwed(this.#batchPackets), this.#hasLists)
  }

  // --- batches ---

  get #windowBytes() {
    return this.#hasLists ? this.#window.bytes : UPLOAD_WINDOW_FIXED * FULL_PACKET_BYTES
  }

  get #batchPackets() {
    const fittingBytes = Math.min(this.#windowBytes / BATCHES_PER_WINDOW, this.#budget.turnBytes)
    const fitting = Math.min(Math.floor(fittingBytes / FULL_PACKET_BYTES), BATCH_PACKETS_MAX)
    const isSlow = this.#budget.capacity.isLimited || this.#window.isTroubled
    return Math.max(fitting, isSlow ? SLOW_BATCH_PACKETS_MIN : BATCH_PACKETS_MIN)
  }

  /** @type {(count: number) => WaitingPacket[]} */
  #takeOwed(count) {
    const packets = []
    for (const { owed } of this.#outbox.list()) {
      for (const each of owed) {
        owed.delete(each)
        if (packets.push(each) === count) return packets
      }
    }
    return packets
  }

  /** @type {(packets: WaitingPacket[], hasLists: boolean) => void} */
  #sendBatch(packets, hasLists) {
    const echo = hasLists ? listIds(packets.map(each => each.id)) : makeChallenge()
    const bytes = packets.reduce((sum, each) => sum + each.data.length, 0)
    const departure = this.#budget.charge(bytes)
    const batch = { server: this.#server, packets, echo, hasLists, departure }
    this.#batches.push(batch)
    if (this.#batches.length === 1) this.#restartTimer()
    for (const each of packets) each.isInFlight = true
    // A list takes time to encode. Behind the next batch, it would measure a longer round trip.
    const transmit = () => this.#transmit(batch)
    this.#transmission = this.#transmission.then(transmit, transmit)
  }

  /** @param {Batch} batch */
  #transmit(batch) {
    const { port, address } = batch.server
    for (const each of batch.packets) this.#core.send(each.data, port, address)
    return this.#askAbout(batch)
  }

  /** @param {Batch} batch */
  async #askAbout({ server, packets, echo, hasLists }) {
    if (hasLists) this.#core.send(await encodeList(packets), server.port, server.address)
    else await this.#ping(server, echo)
  }

  /**
   * Returns false if the states respond to no batch.
   * @type {(server: Entry, states: Map<string, number>) => boolean}
   */
  endBatch(server, states) {
    const ids = [...states.keys()]
    const batches = server === this.#server ? this.#batches : []
    const original = batches.find(each => each.echo === listIds(ids))
    // An earlier upload may have repeated the list of the same packets.
    const repeated = batches.filter(each => each.repeatedMs !== undefined)
    const batch = original ?? repeated.find(each => each.echo === listIds([...ids].reverse()))
    if (batch) this.#end(batch, [...states.values()].includes(LACKING), !original)
    return Boolean(batch)
  }

  /** @type {(batch: Batch, hasLoss: boolean, isRepeat?: boolean) => void} */
  #end(batch, hasLoss, isRepeat = false) {
    const flyingBytes = this.countFlyingBytes()
    const skipped = this.#batches.splice(0, this.#batches.indexOf(batch))
    this.#batches.shift()
    for (const each of [...skipped, batch].flatMap(({ packets }) => packets)) {
      each.isInFlight = false
      each.copies += 1
    }
    for (const each of skipped) this.#askAbout(each) // often only its list is lost
    const departure = isRepeat ? { ...batch.departure, sentMs: batch.repeatedMs } : batch.departure
    this.#budget.noteResponse(departure, !isRepeat)
    if (hasLoss || skipped.length > 0) this.#window.noteLoss(batch.departure)
    this.#window.noteArrival(departure, flyingBytes)
    this.#roundTripMs = steadyMs() - departure.sentMs
    this.#setTimeout(ROUND_TRIPS_PER_TIMEOUT * this.#roundTripMs)
    this.#restartTimer()
  }

  /** @param {Batch[]} batches whose fate we will not learn */
  #takeBack(batches) {
    for (const each of batches.flatMap(batch => batch.packets)) {
      each.isInFlight = false
      each.owe()
    }
  }

  /** @param {number} ms */
  #setTimeout(ms) {
    this.#timeoutMs = Math.min(Math.max(ms, BATCH_TIMEOUT_MIN_MS), BATCH_TIMEOUT_MAX_MS)
  }

  #restartTimer() {
    if (this.#timer) this.#core._clearTimeout(this.#timer)
    const lateMs = Math.max(ROUND_TRIPS_PER_PROBE * this.#roundTripMs, TAIL_PROBE_MIN_MS)
    const probeMs = Math.min(lateMs, this.#timeoutMs / 2)
    const isAwaiting = this.#batches.length > 0
    this.#timer = isAwaiting && this.#core._setTimeout(() => this.#probeTail(probeMs), probeMs)
  }

  /** @param {number} waitedMs */
  #probeTail(waitedMs) {
    this.#timer = this.#core._setTimeout(() => this.#abort(), this.#timeoutMs - waitedMs)
    const batch = this.#batches.at(-1)
    batch.repeatedMs = steadyMs()
    // The reverse order tells the two responses apart.
    const packets = [...batch.packets].reverse()
    if (!this.#core.closing) this.#askAbout({ ...batch, packets })
  }

  #abort() {
    this.#takeBack(this.#batches.splice(0))
    this.#setTimeout(2 * this.#timeoutMs)
    this.#server = undefined
    if (!this.#core.closing) this.wake()
  }
}

/** @type {(ids: string[]) => string} */
function listIds(ids) {
  return ids.join(' ')
}
