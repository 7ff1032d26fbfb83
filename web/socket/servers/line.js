// Judges whether our line loses so many datagrams that a server's two copies of an event may fail.
//
// Each loss adds to a score, and each datagram that arrives takes one point off. So the score rises
// if more than one in LOSS_POINTS is lost. A new line counts as lossy until it has shown otherwise.

const LOSS_POINTS = 16
const FIRST_POINTS = 24
const POINTS_MAX = 64

export class Line {
  #points = FIRST_POINTS

  /** A single loss does not make a good line lossy. */
  get isLossy() {
    return this.#points > LOSS_POINTS
  }

  /** @param {boolean} hasArrived of a datagram that we have expected from a server */
  note(hasArrived) {
    const points = this.#points + (hasArrived ? -1 : LOSS_POINTS)
    this.#points = Math.min(Math.max(points, 0), POINTS_MAX)
  }
}
