// Sends the packets that a comparison of caches has asked for, at the rate that the budget has.
//
// A server that has lost its archive invites our whole cache, and the peer would send it at once.
// Nothing confirms these packets. If some are lost, the next comparison asks for them again.

import { Packet } from 'socket:network'
import { PUBLISH, TYPE_AT, endpointOf } from '../base/base.js'
import { shortenId } from '../base/saved.js'

const OFFERED_PACKETS = 16_000 // at most 22 MB

export class Offers {
  #outbox
  #flow
  /** @type {Set<{endpoint: string}>} those that the peer is responding to */
  #comparisons = new Set()
  /** @type {Map<string, () => number>} sends a packet and returns its bytes, by receiver and ID */
  #waiting = new Map()

  /** @param {{core: Core, outbox: Outbox, budget: Budget}} parts */
  constructor({ core, outbox, budget }) {
    this.#outbox = outbox
    this.#flow = budget.openFlow({
      isReady: () => this.#waiting.size > 0 && !core.closing,
      countBacklog: () => Infinity,
      sendNext: () => {
        const [[key, send]] = this.#waiting
        this.#waiting.delete(key)
        return send()
      }
    })
  }

  /** @type {Wrapper} for `_onSync` */
  noteComparisons = async (onSync, packet, port, address) => {
    const comparison = { endpoint: endpointOf({ address, port }) }
    this.#comparisons.add(comparison)
    try {
      await onSync(packet, port, address)
    } finally {
      this.#comparisons.delete(comparison)
    }
  }

  /** @type {Wrapper} for `send` */
  takePackets = (send, data, port, address, socket) => {
    const sendNow = () => {
      send(data, port, address, socket)
      return data.length
    }
    const endpoint = endpointOf({ address, port })
    const isComparing = [...this.#comparisons].some(each => each.endpoint === endpoint)
    const packet = isComparing && data[TYPE_AT] === PUBLISH && Packet.decode(data)
    const id = packet && shortenId(packet)
    const waiting = id && this.#outbox.find(id)
    const isOwnSending = waiting && (waiting.isInFlight || !waiting.event.isBulky)
    if (!id || isOwnSending) return void sendNow()
    if (this.#waiting.size < OFFERED_PACKETS) this.#waiting.set(`${endpoint} ${id}`, sendNow)
    this.#flow.wake()
  }
}
