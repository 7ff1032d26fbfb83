/** Appends the events of the outbox to the log, until each is committed or refused. */

import { PARTS_IN_FLIGHT, PART_BYTES, writeRecord } from '../../wire/logwire.js'
import { encode } from '../../wire/packet.js'
import { isTransient } from './connection.js'

const RECORDS_IN_FLIGHT = 128
const BYTES_IN_FLIGHT = PARTS_IN_FLIGHT * PART_BYTES
const PAUSE_MS = 500

/** @typedef {import('../outbox.js').Entry} Entry */

/**
 * @typedef {object} Outcomes
 * @property {(entry: Entry, cursor: string) => void} committed
 * @property {(entry: Entry, error: Error) => void} refused
 * @property {() => void} advanced  the service has taken one part of a large record
 */

/** @param {Entry} entry */
const sizeOf = ({ packets }) => packets.reduce((sum, { datagram }) => sum + 2 + datagram.length, 0)

export class Appender {
  /** @type {Set<Entry>} */
  small = new Set()
  /** @type {Set<Entry>} */
  large = new Set()
  /** @type {Set<Entry>} */
  inFlight = new Set() // small ones
  bytesInFlight = 0
  isUploading = false
  /** @type {Set<string>} */
  paused = new Set() // IDs of rooms whose last append failed

  /**
   * @param {import('./client.js').LogClient} log
   * @param {Outcomes} outcomes
   */
  constructor(log, outcomes) {
    this.log = log
    this.outcomes = outcomes
  }

  /** @param {Entry} entry */
  add(entry) {
    const lane = sizeOf(entry) > PART_BYTES ? this.large : this.small
    lane.add(entry)
  }

  /** @param {Entry} entry */
  remove(entry) {
    this.small.delete(entry)
    this.large.delete(entry)
  }

  work() {
    if (!this.log.connection) return
    const { inFlight, paused } = this
    for (const entry of this.small) {
      if (inFlight.size >= RECORDS_IN_FLIGHT || this.bytesInFlight >= BYTES_IN_FLIGHT) break
      if (!inFlight.has(entry) && !paused.has(entry.packer.roomId)) this.appendSmall(entry)
    }
    const next = !this.isUploading && [...this.large].find(each => !paused.has(each.packer.roomId))
    if (next) this.appendLarge(next)
  }

  /** @param {Entry} entry */
  async appendSmall(entry) {
    const size = sizeOf(entry)
    this.inFlight.add(entry)
    this.bytesInFlight += size
    await this.append(entry)
    this.inFlight.delete(entry)
    this.bytesInFlight -= size
    this.work()
  }

  /** @param {Entry} entry */
  async appendLarge(entry) {
    this.isUploading = true
    await this.append(entry)
    this.isUploading = false
    this.work()
  }

  /** @param {Entry} entry */
  async append(entry) {
    const { packer, packets } = entry
    entry.release()
    try {
      packer.renewTag(packets[0])
      const datagrams = packets.map((packet, i) => (i ? packet.datagram : encode(packet)))
      const { header } = await this.send(entry, writeRecord(datagrams))
      this.outcomes.committed(entry, header.cursor)
    } catch (error) {
      if (isTransient(error)) this.pause(packer.roomId)
      else this.outcomes.refused(entry, error)
    }
  }

  /**
   * @param {Entry} entry
   * @param {Uint8Array} record
   */
  async send({ packer, mark }, record) {
    const { log } = this
    const size = record.length
    if (size <= PART_BYTES) return log.request(packer, { op: 'append', mark }, record)
    const parts = []
    for (let offset = 0; offset < size; offset += PART_BYTES) {
      const body = record.subarray(offset, offset + PART_BYTES)
      const part = log.request(packer, { op: 'append', mark, size, offset }, body)
      part.then(this.outcomes.advanced, () => {}) // only the first failure names the cause
      if (parts.push(part) === PARTS_IN_FLIGHT && offset + PART_BYTES < size) await parts.shift()
    }
    for (const part of parts) await part
    return parts.at(-1)
  }

  /** @param {string} roomId */
  pause(roomId) {
    if (this.paused.has(roomId)) return
    this.paused.add(roomId)
    this.log.clock.after(PAUSE_MS, () => {
      this.paused.delete(roomId)
      this.work()
    })
  }
}
