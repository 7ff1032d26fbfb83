// Decides how many packets the walks may request at once.
//
// A server sends them in one burst, and then the listing. A slow line with a short queue drops the
// end of that burst, and each live event that arrives meanwhile. So when a listing is lost, the
// window shrinks to what has got through. It grows slowly while the listings arrive.

const WINDOW_MAX = 32 // packets on their way, for all rooms together
const WINDOW_MIN = 2
const WINDOW_GROWTH = 1.02

export class RequestWindow {
  #packets = WINDOW_MAX

  /** @type {(walks: number) => number} how many packets each of these walks may request */
  share(walks) {
    return Math.ceil(Math.floor(this.#packets) / walks)
  }

  /** A burst has arrived with its listing. */
  grow() {
    this.#packets = Math.min(WINDOW_GROWTH * this.#packets, WINDOW_MAX)
  }

  /** @type {(passed: number, walks: number) => void} a burst has ended after so many packets */
  shrink(passed, walks) {
    if (passed === 0) return // the request itself was lost
    this.#packets = Math.max(Math.min(passed * walks, this.#packets) - 1, WINDOW_MIN)
  }
}
