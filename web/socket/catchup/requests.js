// Sends the requests of all walks and downloads, and awaits their listings.
//
// A server responds to a request with a burst of the wanted packets, and then a listing. A pull
// fetches many packets in overlapping bursts, so that the line never idles. These rules hold:
//
// * All pulls share one window (window.js), in which those of the walks go first.
// * A request without a response is repeated once, for its listing alone, because its packets may
//   still be on a slow line. A late response to either counts.
// * A pull ends early when its server is silent, or sends fewer packets than we have asked for.
//   It repeats no packet: the caller knows what it still lacks, and whom to ask next.
// * A source's timeout grows, with jitter, until that source responds again.

import { randomBytes } from 'socket:crypto'
import { FULL_PACKET_BYTES, findAt, steadyMs } from '../base/base.js'
import { liftRateLimit } from '../messages/reassembly.js'
import { PAGE_PACKETS, TOKEN_BYTES, encodeRequest } from './pages.js'
import { RequestWindow } from './window.js'

const FIRST_TIMEOUT_MS = 1200 // until we have measured a round trip
const LEAST_TIMEOUT_MS = 400
const LONGEST_TIMEOUT_MS = 8000
const TIMEOUT_GROWTH = 1.5
const TIMEOUT_JITTER = 0.5 // a repeat waits up to so much longer
const UDP_HEADER_BYTES = 28 // with that of IP
const LEAST_BURST_SHARE = 0.7
const LEAST_PAUSE_MS = 5 // timers are no finer
const LEAST_ROUND_TRIP_KEPT_MS = 30_000

export class Requests {
  #core
  #window = new RequestWindow()
  /** @type {Set<Flight>} the requests that await a listing, oldest first */
  #flights = new Set()
  /** @type {Set<Pull>} the longest wait first */
  #pulls = new Set()
  #listedBytes = FULL_PACKET_BYTES / 2 // the likely size of a packet in a page
  #isPausing = false // between two bursts

  /** @param {Core} core */
  constructor(core) {
    this.#core = core
  }

  /** @type {(source: Source, request: PageRequest) => Promise<Listing | undefined>} */
  list(source, request) {
    return new Promise(onEnd => this.#launch({ source, request, burst: [], onEnd }))
  }

  /** @type {(from: Source, request: PageRequest, order: PullOrder) => Promise<BurstResponse[]>} */
  pull(source, request, order) {
    const left = [...order.indexes]
    const bytes = this.#guessBytes(request, left.length)
    const fillsWindow = bytes + this.#countFlyingBytes() >= this.#window.bytes
    return new Promise(resolve => {
      this.#pulls.add({ ...order, source, request, left, fillsWindow, responses: [], resolve })
      this.#fillWindow()
    })
  }

  // --- pulls ---

  /** @type {(request: PageRequest, packets: number) => number} */
  #guessBytes({ head }, packets) {
    return packets * (head ? FULL_PACKET_BYTES : this.#listedBytes)
  }

  #countFlyingBytes() {
    const timely = [...this.#flights].filter(each => !each.isRepeated)
    return timely.reduce((sum, each) => sum + each.bytes, 0)
  }

  #fillWindow() {
    for (const pull of this.#pulls) {
      if (!pull.isWanted() || this.#core.closing) pull.left = []
      if (pull.left.length > 0 || this.#listFlights(pull).length > 0) continue
      this.#pulls.delete(pull)
      pull.resolve(pull.responses)
    }
    while (!this.#isPausing) {
      const waiting = [...this.#pulls].filter(each => each.left.length > 0)
      const pull = waiting.find(each => !each.request.head) ?? waiting[0]
      const count = pull && this.#countBurst(pull)
      if (!count) return
      this.#requestBurst(pull, pull.left.splice(0, count))
    }
  }

  /** @param {Pull} pull */
  #listFlights(pull) {
    return [...this.#flights].filter(each => each.pull === pull)
  }

  /**
   * Each request costs the server a listing, so the short rest of a page goes as one.
   * @type {(pull: Pull) => number} 0 if the window has too little room
   */
  #countBurst({ request, left }) {
    const packetBytes = this.#guessBytes(request, 1)
    const usual = Math.round(this.#window.burstBytes / packetBytes)
    const wanted = left.slice(0, left.length <= 2 * usual && !request.head ? undefined : usual)
    const count = wanted.filter(index => index < left[0] + PAGE_PACKETS).length
    const fitting = Math.floor((this.#window.bytes - this.#countFlyingBytes()) / packetBytes)
    return fitting >= Math.min(count, LEAST_BURST_SHARE * usual) ? Math.min(count, fitting) : 0
  }

  /** @type {(pull: Pull, burst: number[]) => void} */
  #requestBurst(pull, burst) {
    const { source, request } = pull
    this.#pulls.delete(pull)
    this.#pulls.add(pull)
    pull.onRequest(burst)
    this.#launch({ source, request, burst, pull })
    this.#pause(this.#window.choosePauseMs(source, this.#guessBytes(request, burst.length)))
  }

  /** @param {number} ms */
  #pause(ms) {
    if (ms < LEAST_PAUSE_MS) return
    this.#isPausing = true
    this.#core._setTimeout(() => {
      this.#isPausing = false
      this.#fillWindow()
    }, ms)
  }

  /** @type {(flight: Flight, listing?: Listing, sent?: number) => void} */
  #endBurst(flight, listing, sent) {
    const { pull, burst } = flight
    const arrived = burst.filter(pull.hasCome).length
    const response = { burst, listing, sent, arrived, lost: (sent ?? burst.length) - arrived }
    if (sent < burst.length) pull.left = []
    this.#window.noteBurst(flight, response)
    pull.responses.push(response)
    pull.onResponse(response)
  }

  // --- single requests ---

  /** @param {Pick<Flight, 'source' | 'request' | 'burst' | 'pull' | 'onEnd'>} fields */
  #launch(fields) {
    const departure = {
      sentMs: steadyMs(),
      bytes: this.#guessBytes(fields.request, fields.burst.length),
      arrivedBefore: this.#window.arrivedBytes,
      isAlone: this.#countFlyingBytes() === 0
    }
    const flight = { ...fields, ...departure, tokens: new Map() }
    this.#flights.add(flight)
    this.#send(flight, flight.burst)
  }

  /** @type {(flight: Flight, wanted: number[]) => Promise<void>} */
  async #send(flight, wanted) {
    const { source, request, burst } = flight
    const { server, cookie, timeouts } = source
    const token = randomBytes(TOKEN_BYTES).toString('hex')
    flight.tokens.set(token, { sentMs: steadyMs(), wanted })
    const onTimeout = () => this.#timeOut(flight, timeouts + 1)
    flight.timer = this.#core._setTimeout(onTimeout, chooseTimeoutMs(source))
    const data = await encodeRequest(request, { token, cookie, wanted, first: burst[0] })
    this.#core.send(data, server.port, server.address)
  }

  /** @type {(flight: Flight, timeouts: number) => void} those of one round count once */
  #timeOut(flight, timeouts) {
    flight.source.timeouts = Math.max(flight.source.timeouts, timeouts)
    if (flight.isRepeated) return this.#giveUp([flight])
    flight.isRepeated = true
    this.#send(flight, [])
  }

  /** @param {Flight[]} flights */
  #giveUp(flights) {
    for (const each of flights) {
      if (each.pull) each.pull.left = []
      this.#end(each)
    }
    this.#fillWindow()
  }

  /** @type {(flight: Flight, listing?: Listing, sent?: number) => void} */
  #end(flight, listing, sent) {
    this.#core._clearTimeout(flight.timer)
    this.#flights.delete(flight)
    if (flight.pull) this.#endBurst(flight, listing, sent)
    else flight.onEnd(listing)
  }

  /** @type {(listing: Listing, from: Endpoint) => void} */
  readListing(listing, from) {
    const flight = [...this.#flights].find(each => each.tokens.has(listing.token))
    if (!flight || !findAt([flight.source.server], from)) return
    liftRateLimit(this.#core, from) // we have asked for these packets
    const { sentMs, wanted } = flight.tokens.get(listing.token)
    noteRoundTrip(flight.source, steadyMs() - sentMs)
    if (flight.isAlone && flight.burst.length === 0) noteLeast(flight.source, steadyMs() - sentMs)
    const ofPull = flight.pull ? this.#listFlights(flight.pull) : []
    for (const overtaken of ofPull.slice(0, ofPull.indexOf(flight))) this.#end(overtaken)
    this.#end(flight, listing, wanted.length > 0 ? listing.sent : undefined)
    this.#fillWindow()
  }

  /**
   * A requested packet has come. The first of a lone burst shows the round trip of an empty line.
   * @param {Uint8Array} data
   */
  notePacket(data) {
    const bytes = Math.min(data.length + UDP_HEADER_BYTES, FULL_PACKET_BYTES)
    const flight = [...this.#flights].find(each => each.burst.length > 0)
    this.#window.arrivedBytes += bytes
    if (flight && !flight.request.head) this.#listedBytes = (3 * this.#listedBytes + bytes) / 4
    if (!flight?.isAlone) return
    flight.isAlone = false
    noteLeast(flight.source, steadyMs() - flight.sentMs)
  }

  /** The line may be back, so the requests to silent servers should begin anew. */
  hurry() {
    const stalled = [...this.#flights].filter(each => each.source.timeouts > 0)
    for (const { source } of stalled) source.timeouts = 0
    this.#giveUp(stalled)
  }

  endAll() {
    this.#giveUp([...this.#flights])
  }
}

/** @type {(source: Source) => number} */
function chooseTimeoutMs({ roundTripMs, timeouts }) {
  const firstMs = Math.max(2 * (roundTripMs ?? FIRST_TIMEOUT_MS / 2), LEAST_TIMEOUT_MS)
  if (timeouts === 0) return firstMs
  const grownMs = Math.min(firstMs * TIMEOUT_GROWTH ** timeouts, LONGEST_TIMEOUT_MS)
  return grownMs * (1 + TIMEOUT_JITTER * Math.random())
}

/**
 * The samples include the time that the packets need on the line. One across a sleep is cut short.
 * @type {(source: Source, sampleMs: number) => void}
 */
function noteRoundTrip(source, sampleMs) {
  const cutMs = Math.min(sampleMs, LONGEST_TIMEOUT_MS)
  source.timeouts = 0
  source.roundTripMs = (3 * (source.roundTripMs ?? cutMs) + cutMs) / 4
}

/** @type {(source: Source, sampleMs: number) => void} of a request that had the line to itself */
function noteLeast(source, sampleMs) {
  const { least } = source
  if (sampleMs > least?.roundTripMs && steadyMs() < least.atMs + LEAST_ROUND_TRIP_KEPT_MS) return
  source.least = { roundTripMs: Math.min(sampleMs, LONGEST_TIMEOUT_MS), atMs: steadyMs() }
}
