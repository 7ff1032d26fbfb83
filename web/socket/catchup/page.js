// The packets of the page that a walk is reading. They reach the inbox in the order of the page.
//
// A packet behind a gap is held until the gap is filled or given up. If the page changes meanwhile,
// the packet is dropped, and a later page brings it again. After COPIES_MAX requests we give a gap
// up: the program gets the notice, and the next start tries again.
//
// A server takes two packets with one ID for different if their content differs. So if a page lists
// an ID twice, we need both, until one has proved to be the true one.
//
// A stranger's packet that a server relays can look like one of a page. So we take only an ID that
// we have requested, and leave a further packet with that ID to the inbox, like a live one.

import { Buffer } from 'socket:buffer'
import { shortenId } from '../base/saved.js'

const COPIES_MAX = 8 // of a packet that never arrives, because of a firewall or its size
const FIELDS_AT = 23 // in a datagram, after the hops and the ttl

export class Page {
  /** @type {any} the errand whose page it is, if any */
  errand
  /** @type {Map<string, PageSlot>} by short ID */
  #lacked = new Map()
  /** @type {string[]} */
  #ids = []
  /** @type {Map<string, number>} how often the page lists each ID */
  #counts = new Map()
  /** @type {Set<string>} the IDs that we still request */
  #gaps = new Set()
  #release

  /** @param {(arrived: Arrived) => void} release */
  constructor(release) {
    this.#release = release
  }

  get isUntouched() {
    return this.#lacked.size === 0
  }

  /** @returns {string[]} the IDs of the packets that have come */
  listFetched() {
    return [...this.#lacked].filter(([, each]) => each.contents.length > 0).map(([id]) => id)
  }

  /** @param {string} id of a packet that we have lacked */
  hasCome(id) {
    return this.#lacked.get(id).contents.length > 0
  }

  /** @param {string[]} ids of packets that we lack */
  noteRequested(ids) {
    for (const id of ids) this.#lacked.get(id).isRequested = true
  }

  /** @param {string[]} ids of the packets that the server says it has sent */
  noteSent(ids) {
    for (const id of new Set(ids)) this.#lacked.get(id).copies += 1
  }

  /**
   * Returns the packets that we lack, apart by whether they are worth another request.
   * @param {string[]} ids
   * @param {(id: string, isDoubled: boolean) => boolean} isWanted
   * @returns {{lacking: Listed[], hopeless: Listed[]}}
   */
  read(ids, isWanted) {
    const counts = new Map()
    for (const id of ids) counts.set(id, (counts.get(id) ?? 0) + 1)
    for (const id of this.#lacked.keys()) if (!counts.has(id)) this.#lacked.delete(id)
    this.#ids = ids
    this.#counts = counts
    const isComplete = id => this.#lacked.get(id)?.contents.length >= counts.get(id)
    const isMissing = ({ id }) => !isComplete(id) && isWanted(id, counts.get(id) > 1)
    const missing = ids.map((id, index) => ({ id, index })).filter(isMissing)
    for (const { id } of missing) {
      if (!this.#lacked.has(id)) this.#lacked.set(id, { copies: 0, contents: [], held: [] })
    }
    const lacking = missing.filter(({ id }) => this.#lacked.get(id).copies < COPIES_MAX)
    this.#gaps = new Set(lacking.map(each => each.id))
    this.#releaseInOrder()
    return { lacking, hopeless: missing.filter(({ id }) => !this.#gaps.has(id)) }
  }

  /** @type {(arrived: Arrived, data: Uint8Array) => boolean} whether the page has lacked it */
  take(arrived, data) {
    const id = shortenId(arrived.packet)
    const slot = this.#lacked.get(id)
    if (!slot?.isRequested) return false
    const content = { index: arrived.packet.index, fields: data.subarray(FIELDS_AT) }
    if (slot.contents.some(each => isSameContent(each, content))) return true
    if (slot.contents.length >= this.#counts.get(id)) return false
    slot.contents.push(content)
    slot.held.push({ ...arrived, isFetched: true })
    if (this.#counts.get(id) === 1) this.#gaps.delete(id)
    this.#releaseInOrder()
    return true
  }

  #releaseInOrder() {
    for (const id of this.#ids) {
      for (const arrived of this.#lacked.get(id)?.held.splice(0) ?? []) this.#release(arrived)
      if (this.#gaps.has(id)) return
    }
  }
}

/** @type {(one: PacketContent, other: PacketContent) => boolean} */
function isSameContent(one, other) {
  return one.index === other.index && Buffer.compare(one.fields, other.fields) === 0
}
