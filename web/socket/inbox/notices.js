// Fires `events_missed` for a room. A notice waits until the program listens to `#error`.

import { Buffer } from 'socket:buffer'
import { reportError, warnOnce } from '../base/base.js'

export class Notices {
  #peer
  #core
  /** @type {Map<Bus, string>} the text for each room */
  #untold = new Map()

  /**
   * @param {Bus} peer
   * @param {Core} core
   */
  constructor(peer, core) {
    this.#peer = peer
    this.#core = core
  }

  /** @type {(where: {subclusterId: Uint8Array}, text: string) => void} */
  report({ subclusterId }, text) {
    this.#untold.set(this.#peer.subclusters.get(Buffer.from(subclusterId).toString('base64')), text)
    warnOnce(text)
    this.check()
  }

  /** Runs once a tick. */
  check() {
    if (this.#peer.listenerCount('#error') === 0) return
    const untold = [...this.#untold]
    this.#untold.clear()
    for (const [room, text] of untold)
      reportError(this.#core, text, { code: 'events_missed', room })
  }
}
