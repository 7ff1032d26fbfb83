/**
 * Asks a node whether packets of ours are on its disk. core/cache/outbox_lists.pxd has the format.
 *
 * The first item of each list is a secret that the response repeats, because members know the
 * packet IDs.
 */

import { fromHex, randomBytes, toHex } from '../base/bytes.js'
import { SYNC } from '../wire/packet.js'

export const STATES = 10 // labels, in usr1 of a sync packet
const LIST = 9
export const LACKING = 1
export const CONFIRMED = 3
export const LISTED_MAX = 127
const PREFIX_BYTES = 6

/** @typedef {{prefix: string, state: number}} Item */

/** @param {string} packetId */
export const prefixOf = packetId => packetId.slice(0, 2 * PREFIX_BYTES)

export class Lists {
  #secret = toHex(randomBytes(PREFIX_BYTES))
  #turn = 0

  /** @param {import('./core.js').Core} core */
  constructor(core) {
    this.core = core
  }

  /**
   * @param {import('./peers.js').Known} node
   * @param {string[]} packetIds
   */
  send(node, packetIds) {
    const items = [this.#secret, ...packetIds].map(id => `${prefixOf(id)}00`)
    this.core.send(node, {
      type: SYNC,
      usr1: Uint8Array.of(LIST),
      message: fromHex(items.join(''))
    })
  }

  /**
   * The nodes take turns, so that a good disk makes up for a bad one.
   * @param {string[]} packetIds  that a node has withheld
   */
  askAgain(packetIds) {
    const nodes = [...this.core.peers].filter(peer => peer.takesLists && !peer.missed)
    if (nodes.length) this.send(nodes[this.#turn++ % nodes.length], packetIds)
  }

  /** @param {import('./core.js').Received} packet */
  onStates({ message, sender }) {
    const [first, ...items] = (toHex(message).match(/.{14}/g) ?? []).map(item => ({
      prefix: prefixOf(item),
      state: parseInt(item.slice(-2), 16)
    }))
    if (!sender.takesLists || first?.prefix !== this.#secret) return this.core.count('drop_forged')
    this.core.program.listed?.(items)
  }
}
