// Sends a server the packets that the outbox owes it, in order, and as fast as the line allows.
//
//   idle      While packets are owed, we ping a server once a tick. That also lets a server that
//             has forgotten us validate us. Its echo begins the upload, and so does its response
//             that it lacks a packet.
//   sending   Packets leave in batches. A list of their IDs follows each, and the response tells
//             which have come. A full queue often drops the last list, so a late response gets one
//             more. The upload ends when nothing is owed, or a response is overdue.
//
// A window limits the packets without a response. It grows with each response, and shrinks at a
// loss or when the line's queue grows, so that the program's other messages do not wait.
// A server that takes no lists gets a ping after each batch, and a small, fixed window.

import { TICK_MS, isOnline, steadyMs } from '../base/base.js'
import { makeChallenge } from '../servers/entry.js'
import { LACKING, encodeList, takesLists } from './lists.js'
import { findLive } from '../servers/servers.js'

const BATCH_PACKETS_MIN = 4 // also the smallest window
const BATCHES_PER_WINDOW = 4
const UPLOAD_WINDOW_MAX = 128
const UPLOAD_WINDOW_FIXED = 8
const UPLOAD_WINDOW_CUT = 0.7
const QUEUE_DELAY_MS = 200 // a round trip this much above the shortest counts as a loss
const BATCH_TIMEOUT_MIN_MS = 1000
const BATCH_TIMEOUT_MAX_MS = 16_000
const ROUND_TRIPS_PER_TIMEOUT = 3
const ROUND_TRIPS_PER_PROBE = 2
const TAIL_PROBE_MIN_MS = 100

/** The congestion window of one upload, in packets. */
class UploadWindow {
  size = BATCH_PACKETS_MIN
  #shortestMs = Infinity
  #cutMs = -Infinity

  /** @type {(batch: Batch, hasLoss: boolean) => void} */
  noteResponse({ packets, sentMs }, hasLoss) {
    const roundTripMs = steadyMs() - sentMs
    this.#shortestMs = Math.min(this.#shortestMs, roundTripMs)
    const isCongested = hasLoss || roundTripMs > this.#shortestMs + QUEUE_DELAY_MS
    if (sentMs < this.#cutMs) return // the last cut has had no effect on this batch
    if (isCongested) {
      this.size = Math.max(this.size * UPLOAD_WINDOW_CUT, BATCH_PACKETS_MIN)
      this.#cutMs = steadyMs()
    } else {
      const isSlowStart = this.#cutMs === -Infinity
      const growth = isSlowStart ? packets.length : packets.length / this.size
      this.size = Math.min(this.size + growth, UPLOAD_WINDOW_MAX)
    }
  }
}

export class Uploads {
  #core
  #entries
  #outbox
  #sharing
  /** @type {Entry | undefined} none while we are idle */
  #server
  #window = new UploadWindow()
  /** @type {Batch[]} those without a response, oldest first */
  #batches = []
  #timer
  #timeoutMs = BATCH_TIMEOUT_MIN_MS
  #roundTripMs = Infinity
  #challenge = makeChallenge()
  #pingedMs = -Infinity
  #pings = 0 // since the last echo

  /**
   * @param {Core} core
   * @param {Entry[]} entries
   * @param {{outbox: Outbox, sharing: Sharing}} parts
   */
  constructor(core, entries, { outbox, sharing }) {
    this.#core = core
    this.#entries = entries
    this.#outbox = outbox
    this.#sharing = sharing
  }

  /** Whether an event that left now would probably reach no server. */
  get isCutOff() {
    return !isOnline() || !findLive(this.#core, this.#entries)
  }

  /** Runs once a tick. The heartbeats find a server that has been silent. */
  check() {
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
    if (!this.#server) this.#window = new UploadWindow()
    this.#server ??= server
    this.#fillWindow()
  }

  #fillWindow() {
    const hasLists = takesLists(this.#server) && Boolean(this.#core.natType)
    const window = hasLists ? this.#window.size : UPLOAD_WINDOW_FIXED
    const size = Math.max(Math.floor(window / BATCHES_PER_WINDOW), BATCH_PACKETS_MIN)
    let free = window - this.#batches.reduce((sum, each) => sum + each.packets.length, 0)
    for (; free >= size; free -= size) {
      const packets = this.#takeOwed(size)
      if (packets.length === 0) break
      this.#sendBatch(packets, hasLists)
    }
    if (this.#batches.length === 0) this.#server = undefined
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

  /** @type {(packets: WaitingPacket[], hasLists: boolean) => Promise<void>} */
  #sendBatch(packets, hasLists) {
    const server = this.#server
    const echo = hasLists ? listIds(packets.map(each => each.id)) : makeChallenge()
    const batch = { packets, echo, hasLists, sentMs: steadyMs() }
    this.#batches.push(batch)
    if (this.#batches.length === 1) this.#restartTimer()
    for (const each of packets) {
      each.isInFlight = true
      this.#core.send(each.data, server.port, server.address)
    }
    return this.#askAbout(batch)
  }

  /** @param {Batch} batch */
  async #askAbout({ packets, echo, hasLists }) {
    const server = this.#server
    if (hasLists) this.#core.send(await encodeList(packets), server.port, server.address)
    else await this.#ping(server, echo)
  }

  /**
   * Returns false if the states respond to no batch.
   * @type {(server: Entry, states: Map<string, number>) => boolean}
   */
  endBatch(server, states) {
    const echo = listIds([...states.keys()])
    const batch = server === this.#server && this.#batches.find(each => each.echo === echo)
    if (batch) this.#end(batch, [...states.values()].includes(LACKING))
    return Boolean(batch)
  }

  /** @type {(batch: Batch, hasLoss: boolean) => void} */
  #end(batch, hasLoss) {
    const skipped = this.#batches.splice(0, this.#batches.indexOf(batch))
    this.#batches.shift()
    this.#takeBack(skipped)
    for (const each of batch.packets) {
      each.isInFlight = false
      each.copies += 1
    }
    this.#window.noteResponse(batch, hasLoss || skipped.length > 0)
    this.#roundTripMs = steadyMs() - batch.sentMs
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
    if (!this.#core.closing) this.#askAbout(this.#batches.at(-1))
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
