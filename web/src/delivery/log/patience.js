/** How long a connection to the log may be silent while a response is due, in ticks of 2.5 s. */

const TICKS = 6
const TICKS_MAX = 96
const GROWTH = 4
const CALM_TICKS = 240 // without a long silence, after which the link counts as fast again
const SLOWEST_BYTES_PER_TICK = 5000 // 16 kbit/s

/**
 * The time that a request may take to reach the service. Buffers on the way hide its progress.
 * @param {number} bytes
 */
export const uploadTicks = bytes => Math.floor(bytes / SLOWEST_BYTES_PER_TICK)

/**
 * A page sees only whole messages, so it cannot tell a slow response from none. It therefore waits
 * longer after each timeout. This outlasts the connection.
 */
export class Patience {
  ticks = TICKS
  calmTicks = 0

  extend() {
    this.ticks = Math.min(GROWTH * this.ticks, TICKS_MAX)
    this.calmTicks = 0
  }

  /** @param {number} silentTicks */
  tick(silentTicks) {
    this.calmTicks = silentTicks > TICKS / 2 ? 0 : this.calmTicks + 1
    if (this.calmTicks >= CALM_TICKS) this.ticks = TICKS
  }
}
