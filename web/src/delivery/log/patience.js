/** How long a connection to the log may be silent while a response is due. A tick is 2.5 s. */

const TICKS = 6
const TICKS_MAX = 96
const GROWTH = 4
const CALM_TICKS = 240 // without a long silence, after which the link counts as fast again
const SLOWEST_BYTES_PER_TICK = 5000 // 16 kbit/s
const PROBE_MS = [1500, 1500, 6000, 24_000, 96_000, Infinity] // by failed probes in a row
const PROBED_DIALS_MAX = 8 // in a row; the next ones get their full time

/**
 * The time that a request may take to reach the service. Buffers on the way hide its progress.
 * @param {number} bytes
 */
export const uploadTicks = bytes => Math.floor(bytes / SLOWEST_BYTES_PER_TICK)

/**
 * A page sees only whole messages, so it cannot tell a slow response from none. The next connection
 * tells, because it repeats the requests and waits longer. If it catches up without a long silence,
 * its predecessor was dead, and the timeouts are short again.
 */
export class Patience {
  ticks = TICKS
  slowTicks = 0 // for which the link still counts as slow
  failedProbes = 0
  failedDials = 0 // that a probe has ended

  /** The silence that ends a connection after a change of network. */
  get probeMs() {
    return PROBE_MS[this.failedProbes]
  }

  get dialProbeMs() {
    return this.failedDials < PROBED_DIALS_MAX ? PROBE_MS[0] : Infinity
  }

  extend() {
    this.ticks = Math.min(GROWTH * this.ticks, TICKS_MAX)
  }

  /** @param {number} silentTicks  before the response */
  noteResponse(silentTicks) {
    if (silentTicks > TICKS / 2) this.slowTicks = CALM_TICKS
  }

  /** @param {boolean} hasCaughtUp  no large request or response is on its way */
  tick(hasCaughtUp) {
    if (this.slowTicks) this.slowTicks--
    if (!hasCaughtUp) return
    this.failedProbes = 0
    this.failedDials = 0
    if (!this.slowTicks) this.ticks = TICKS
  }
}
