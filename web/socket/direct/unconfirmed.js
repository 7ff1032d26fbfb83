// Tells the next start which members had not confirmed all direct messages.
//
// A reload ends the page without a close, and direct messages are not stored. So localStorage lists
// these members, for each cluster and window, until they confirm or the program is told.

import { Buffer } from 'socket:buffer'
import { readItem, removeItem, writeItem } from '../base/items.js'

export class UnconfirmedMembers {
  #key
  /** @type {Set<string>} */
  #peerIds = new Set()

  /** @param {Core} core */
  constructor({ clusterId }) {
    const cluster = Buffer.from(clusterId ?? '').toString('base64')
    this.#key = `srpUnconfirmed ${cluster} ${globalThis.__args?.index ?? 0}`
  }

  /** @returns {string[]} the peer IDs that the last start has left behind */
  takeFormer() {
    const peerIds = readItem(this.#key)?.split(' ') ?? []
    if (peerIds.length > 0) removeItem(this.#key)
    return peerIds
  }

  /** @type {(peerId: string, isUnconfirmed: boolean) => void} */
  note(peerId, isUnconfirmed) {
    if (this.#peerIds.has(peerId) === isUnconfirmed) return
    if (isUnconfirmed) this.#peerIds.add(peerId)
    else this.#peerIds.delete(peerId)
    if (this.#peerIds.size > 0) writeItem(this.#key, [...this.#peerIds].join(' '))
    else removeItem(this.#key)
  }
}
