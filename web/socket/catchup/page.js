// The packets of the page that a walk is reading. They reach the inbox in the order of the page.
//
// A packet behind a gap is held until the gap is filled or given up. If the page changes meanwhile,
// the packet is dropped, and a later page brings it again.
//
// A server takes two packets with one ID for different if their content differs. So if a page lists
// an ID twice, we need both, until one has proved to be the true one.

import { Buffer } from 'socket:buffer'
import { shortenId } from '../base/saved.js'

const COPIES_MAX = 8 // of a packet that never arrives, because of a firewall or its size
const FIELDS_AT = 23 // in a datagram, after the hops and the ttl

export class Page {
  /** @type {Map<string, {copies: number, contents: Set<string>, held: Arrived[]}>} by short ID */
  #lacked = new Map()
  /** @type {string[]} */
  #ids = []
  /** @type {Set<string>} */
  #doubled = new Set()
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
    return [...this.#lacked].filter(([, each]) => each.contents.size > 0).map(([id]) => id)
  }

  /** @param {string} id */
  countCopies(id) {
    return this.#lacked.get(id)?.copies ?? 0
  }

  /** @param {Listed[]} sent the packets that the server says it has sent */
  noteSent(sent) {
    for (const id of new Set(sent.map(each => each.id))) {
      if (this.#lacked.has(id)) this.#lacked.get(id).copies += 1
    }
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
    this.#doubled = new Set(ids.filter(id => counts.get(id) > 1))
    const hasCome = id => this.#lacked.get(id)?.contents.size >= counts.get(id)
    const isMissing = ({ id }) => !hasCome(id) && isWanted(id, this.#doubled.has(id))
    const missing = ids.map((id, index) => ({ id, index })).filter(isMissing)
    for (const { id } of missing) {
      if (!this.#lacked.has(id)) this.#lacked.set(id, { copies: 0, contents: new Set(), held: [] })
    }
    const lacking = missing.filter(({ id }) => this.countCopies(id) < COPIES_MAX)
    this.#gaps = new Set(lacking.map(each => each.id))
    this.#releaseInOrder()
    return { lacking, hopeless: missing.filter(({ id }) => !this.#gaps.has(id)) }
  }

  /** @type {(arrived: Arrived, data: Uint8Array) => boolean} whether the page has lacked it */
  take(arrived, data) {
    const id = shortenId(arrived.packet)
    const slot = this.#lacked.get(id)
    if (!slot) return false
    const content = this.#doubled.has(id) ? describeContent(arrived.packet, data) : ''
    if (!slot.contents.has(content)) slot.held.push({ ...arrived, isFetched: true })
    slot.contents.add(content)
    if (!this.#doubled.has(id)) this.#gaps.delete(id)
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

/** @type {(packet: Decoded, data: Uint8Array) => string} */
function describeContent({ index }, data) {
  return `${index} ${Buffer.from(data).toString('base64', FIELDS_AT)}`
}
