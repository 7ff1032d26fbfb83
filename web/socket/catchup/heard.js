// Tells whether the packets that have come unasked explain the change of a room's digest.
//
// A server's digest grows by a value of each packet that reaches it (core/cache/changes.pxd). We
// add up the same values. While the difference stays the same, a walk would find nothing new.

import { setNewest } from '../base/base.js'
import { shortenId, shortenRoom } from '../base/saved.js'

const RECENT_IDS = 1024 // a copy that comes later only causes a walk
const SUMMED_DIGITS = 6

export class HeardPackets {
  /** @type {Map<string, true>} */
  #ids = new Map()
  /** @type {Map<string, number>} by room */
  #sums = new Map()

  /** @param {Decoded} packet of an open room */
  add(packet) {
    const [id, room] = [shortenId(packet), shortenRoom(packet)]
    if (this.#ids.has(id)) return
    setNewest(this.#ids, id, true, RECENT_IDS)
    const value = 256 * parseInt(id.slice(0, SUMMED_DIGITS), 16) + 1
    this.#sums.set(room, ((this.#sums.get(room) ?? 0) + value) >>> 0)
  }

  /** @type {(room: RoomIds, digest: string) => number} the part of it that we have not heard */
  subtractFrom(room, digest) {
    return (parseInt(digest, 16) - (this.#sums.get(shortenRoom(room)) ?? 0)) >>> 0
  }
}
