// Finds the rate of the device's line, from the delay and the loss that all flows report.
//
// A queue on our own line delays every flow, and one at a slow receiver only the flow to it. So the
// line's queue is the shortest that any flow has seen. The rate changes once a round, which lasts
// until a packet that has left at the new rate has its response:
//
// congested  The queue is longer than the target, or has overflowed. The rate falls to what has
//            got through, and bulk pauses until most of the queue has drained.
// clear      The rate grows, by a step that widens with each such round.
//
// Invariants:
// * A round in which no flow had to wait proves nothing about the line, and changes nothing.
// * A light loss counts only with a queue, because a radio also loses packets on an empty line.
// * The losses of a lossy flow do not count while another flow fares well.
// * A delay that outlasts several pauses is no queue of ours, and becomes part of the round trip.

import { FULL_PACKET_BYTES, steadyMs } from '../base/base.js'

const FIRST_BYTES_PER_MS = 100
const LEAST_BYTES_PER_MS = 4
const TARGET_QUEUE_MS = 80
const JITTER_MS = 25 // a receipt may wait for 20 ms
const OVERFLOW_SHARE = 0.6 // of a queue that has overflowed; it becomes the target
const TARGET_RECOVERY = 1.01 // each round
const SHORTEST_ROUND_MS = 30
const ROUND_BYTES = 2 * FULL_PACKET_BYTES // fewer do not measure a rate
const HEAVY_LOSS_SHARE = 0.2
const HEAVY_LOSS_BYTES = 4 * FULL_PACKET_BYTES
const FIRST_STEP = 1
const LEAST_STEP = 0.03
const STEP_GROWTH = 1.5
const RATE_MARGIN = 0.97
const DEEPEST_CUT = 0.25
const LEAST_FIRST_CUT_BYTES_PER_MS = 12 // the first round may be too short to tell
const LONGEST_PAUSE_MS = 2000
const STUBBORN_ROUNDS = 3
const DRAINED_SHARE = 0.75 // a queue that has fallen to this share is draining
const IDLE_MS = 1000
const FORGOTTEN_MS = 60_000 // the device may be on another line by then

export class LineRate {
  /** Until then, bulk waits for the queue to drain. */
  drainedMs = -Infinity
  #bytesPerMs = FIRST_BYTES_PER_MS
  #step = FIRST_STEP
  #safeQueueMs = Infinity
  #cutMs = -Infinity
  #heardMs = -Infinity
  #turnMs = -Infinity
  #busySinceMs = Infinity
  #resumedMs = -Infinity // earlier losses may be those of an outage
  /** @type {DelaySample | undefined} the sample that has ended the last round */
  #last
  #round = beginRound()
  /** @type {number[]} the queue in the latest rounds, as long as it stays above the target */
  #longQueuesMs = []

  get bytesPerMs() {
    return this.#isForgotten ? FIRST_BYTES_PER_MS : this.#bytesPerMs
  }

  /** Whether a queue has shown how much the line takes. */
  get isKnown() {
    return !this.#isForgotten && this.#cutMs > -Infinity
  }

  /** As of the last round. */
  get queueMs() {
    return steadyMs() - this.#heardMs < IDLE_MS ? this.#last.queueMs : 0
  }

  /** On a slow line, a few packets already take long. */
  get #targetMs() {
    const targetMs = Math.min(TARGET_QUEUE_MS + this.#packetMs, this.#safeQueueMs)
    return Math.max(targetMs, this.#noiseMs)
  }

  /** A delay that needs no queue. */
  get #noiseMs() {
    return JITTER_MS + this.#packetMs
  }

  get #packetMs() {
    return FULL_PACKET_BYTES / this.bytesPerMs
  }

  get #isForgotten() {
    return steadyMs() - this.#heardMs > FORGOTTEN_MS
  }

  get #isIdle() {
    return steadyMs() - Math.max(this.#turnMs, this.drainedMs) > IDLE_MS
  }

  /** A flow sends a packet. */
  noteTurn() {
    if (this.#isIdle) this.#busySinceMs = steadyMs()
    this.#turnMs = steadyMs()
  }

  /** A flow has had to wait. */
  noteDemand() {
    this.#round.hasDemand = true
  }

  /** @type {(flow: Flow, departure: Departure, bytes: number) => void} */
  noteLoss(flow, { sentMs }, bytes) {
    const isItsOwn = flow.isLossy && [...this.#round.samples.keys()].some(each => !each.isLossy)
    const isNews = sentMs >= Math.max(this.#cutMs, this.#resumedMs)
    if (isNews && !isItsOwn) this.#round.lostBytes += bytes
  }

  /** @type {(flow: Flow, sample: DelaySample, isGuess: boolean) => void} */
  noteSample(flow, sample, isGuess) {
    if (this.#isForgotten) this.#forget()
    const isAfterGap = !this.#last || this.#last.sentMs < this.#busySinceMs
    const wasIdle = isAfterGap || (this.#isIdle && sample.sentMs > this.#turnMs + IDLE_MS)
    this.#heardMs = steadyMs()
    if (wasIdle) {
      this.#resumedMs = sample.sentMs
      this.#last = sample
      this.#round = beginRound(sample.sentMs)
    } else if (!isGuess) {
      this.#round.samples.set(flow, sample)
      if (this.#endsRound(sample)) this.#endRound()
    }
  }

  #forget() {
    this.#bytesPerMs = FIRST_BYTES_PER_MS
    this.#step = FIRST_STEP
    this.#safeQueueMs = Infinity
    this.#cutMs = -Infinity
  }

  /** @param {DelaySample} sample a new queue needs no proof that the last growth has taken effect */
  #endsRound({ sentMs, sentBytes, queueMs }) {
    const { fromMs } = this.#round
    if (sentBytes - this.#last.sentBytes < ROUND_BYTES) return false
    if (sentMs >= fromMs + (this.isKnown ? SHORTEST_ROUND_MS : 0)) return true
    const hasOthersHadTime = steadyMs() >= fromMs + TARGET_QUEUE_MS
    return queueMs > this.#targetMs && sentMs > this.#cutMs && hasOthersHadTime
  }

  #endRound() {
    const { samples, hasDemand, lostBytes } = this.#round
    const [shortest] = [...samples.values()].sort((a, b) => a.queueMs - b.queueMs)
    const { queueMs } = shortest
    const sentBytes = shortest.sentBytes - this.#last.sentBytes
    const passedMs = shortest.sentMs + queueMs - (this.#last.sentMs + this.#last.queueMs)
    const isLong = queueMs > this.#targetMs
    const isHeavyLoss = lostBytes > Math.max(HEAVY_LOSS_SHARE * sentBytes, HEAVY_LOSS_BYTES)
    const peakMs = Math.max(queueMs, this.#last.queueMs) // a loss shows a round late
    const hasOverflowed = isHeavyLoss || (lostBytes > 0 && peakMs > this.#noiseMs)
    if (hasOverflowed) this.#safeQueueMs = OVERFLOW_SHARE * Math.max(peakMs, this.#noiseMs)
    else this.#safeQueueMs *= TARGET_RECOVERY
    if (lostBytes > 0 && this.isKnown) this.#step = LEAST_STEP
    this.#longQueuesMs = isLong ? [...this.#longQueuesMs, queueMs].slice(-STUBBORN_ROUNDS) : []
    this.#last = shortest
    if (this.#isQueueStubborn) {
      for (const [flow, sample] of samples) flow.addToBase(sample.queueMs)
      this.#last = { ...shortest, queueMs: 0 }
      this.#longQueuesMs = []
      this.#step = FIRST_STEP // the cuts were needless
    } else if (hasDemand && sentBytes >= ROUND_BYTES && passedMs > 0) {
      const arrivedBytes = Math.max(sentBytes - lostBytes, sentBytes / 2)
      if (isLong || hasOverflowed) this.#cut(arrivedBytes / passedMs, queueMs)
      else this.#grow(sentBytes / passedMs, queueMs)
    }
    this.#round = beginRound(Math.max(steadyMs(), this.drainedMs))
  }

  get #isQueueStubborn() {
    const queuesMs = this.#longQueuesMs
    return queuesMs.length === STUBBORN_ROUNDS && queuesMs.at(-1) > DRAINED_SHARE * queuesMs.at(-2)
  }

  /** @type {(passedBytesPerMs: number, queueMs: number) => void} */
  #cut(passedBytesPerMs, queueMs) {
    const keptMs = Math.min(queueMs, this.#targetMs) / 2 // so that the line does not run dry
    const least = this.isKnown ? DEEPEST_CUT * this.#bytesPerMs : LEAST_FIRST_CUT_BYTES_PER_MS
    const fitting = RATE_MARGIN * Math.min(passedBytesPerMs, this.#bytesPerMs)
    this.#bytesPerMs = Math.max(fitting, least, LEAST_BYTES_PER_MS)
    this.#step = LEAST_STEP
    this.#cutMs = steadyMs()
    this.drainedMs = steadyMs() + Math.min(queueMs - keptMs, LONGEST_PAUSE_MS)
  }

  /** @type {(passedBytesPerMs: number, queueMs: number) => void} */
  #grow(passedBytesPerMs, queueMs) {
    const headroom = 1 - Math.max(queueMs - JITTER_MS, 0) / (this.#targetMs - JITTER_MS)
    const factor = 1 + this.#step * headroom
    // What has passed is a round behind. A rate far above it would be untested.
    const grown = factor * Math.min(this.#bytesPerMs, factor * passedBytesPerMs)
    this.#bytesPerMs = Math.max(grown, this.#bytesPerMs)
    if (queueMs < JITTER_MS) this.#step = Math.min(STEP_GROWTH * this.#step, FIRST_STEP)
  }
}

/** @param {number} [fromMs] */
function beginRound(fromMs = 0) {
  /** @type {Map<Flow, DelaySample>} the latest of each flow */
  const samples = new Map()
  return { fromMs, samples, lostBytes: 0, hasDemand: false }
}
