/** Random access to the log of one room. Requests are repeated across reconnections. */

import { ClosedError, StalledError } from '../../base/errors.js'
import { free } from '../../base/free.js'
import { eventIdOf } from '../../base/events.js'
import { PARTS_IN_FLIGHT, PART_BYTES, readRecord } from '../../wire/logwire.js'
import { Follower, joinFilters, malformed, toPage } from './follower.js'

/** @typedef {import('../../wire/logwire.js').Header} Header */
/** @typedef {import('../../wire/logwire.js').Listed} Listed */

/**
 * The pages after a cursor, until a request fails. The next travels while one is decrypted.
 *
 * It asks for each page up to the end of the log, so that a silent service is noticed. From there
 * it gets them from the room's Follower, for as long as it keeps up.
 */
export class Tail {
  /**
   * @param {Archive} archive
   * @param {string | undefined} after
   */
  constructor(archive, after) {
    this.archive = archive
    this.follower = archive.joinFollower()
    this.after = after
    /** @type {Promise<import('../../wire/logwire.js').Page> | null} */
    this.reading = this.read()
  }

  async take() {
    const { archive, follower } = this
    archive.checkOpen()
    // The service of another connection may have a restored log, which lacks our cursor.
    const mustRead = this.reading || this.connection !== follower.connection
    const pushed = mustRead ? null : await follower.take(this.after, archive.names)
    archive.checkOpen()
    const page = pushed ?? (await (this.reading ?? this.read()))
    archive.checkOpen()
    this.after = page.cursor
    if (pushed) return page
    this.reading = page.more ? this.read() : null
    if (!page.more) follower.attach(page.cursor)
    return page
  }

  read() {
    const { log, names, packer } = this.archive
    this.connection = log.connection
    const request = log.request(packer, { op: 'read', after: this.after, names })
    const reading = request.then(response => {
      const page = toPage(response)
      free(response.body) // the page has copies
      return page
    })
    reading.catch(() => {}) // take() awaits it later
    return reading
  }
}

export class Archive {
  isClosed = false
  /** @type {import('./retries.js').OnOutcome} */
  onOutcome = () => {} // gets the error of each read that is repeated, and null for a success

  /**
   * @param {import('./client.js').LogClient} log
   * @param {import('../../wire/packing.js').Packer} packer
   * @param {import('./follower.js').Filter} [names]  for a Tail, whose pages may also have others
   */
  constructor(log, packer, names) {
    this.names = joinFilters([names])
    this.log = log
    this.packer = packer
  }

  checkOpen() {
    if (this.isClosed) throw new ClosedError('this peer is closed, or this subcluster was left')
  }

  /**
   * Waits for a condition that LogClient announces. Throws ClosedError, StalledError.
   * @param {() => unknown} isMet
   */
  async until(isMet, endMs = Infinity) {
    const { clock, waiters } = this.log
    const leftMs = endMs - clock.now()
    const isDone = leftMs > 0 && (await waiters.until(() => this.isClosed || !!isMet(), leftMs))
    this.checkOpen()
    if (!isDone) throw new StalledError('history did not respond in time: check the connection')
  }

  /**
   * The same for a call that a refusal fails. It has an old refusal checked again.
   * @param {() => unknown} isMet
   * @param {number} endMs
   */
  untilOrRefused(isMet, endMs) {
    const { log } = this
    log.noteCall()
    return this.until(() => log.isSettled && (isMet() || log.refusal), endMs)
  }

  /** @param {Header} header */
  async request(header, endMs = Infinity) {
    const { log, onOutcome } = this
    await this.until(() => log.connection, endMs)
    const attempt = () => this.within(log.request(this.packer, header), endMs)
    return log.retries.run(attempt, isMet => this.until(isMet, endMs), { onOutcome })
  }

  /**
   * @template T
   * @param {Promise<T>} promise
   * @param {number} endMs
   */
  async within(promise, endMs) {
    if (endMs === Infinity) return promise
    let isSettled = false
    Promise.allSettled([promise]).then(() => {
      isSettled = true
      this.log.waiters.notify()
    })
    await this.until(() => isSettled, endMs)
    return promise
  }

  /** @param {Header} header  of `read`, `back` or `find` */
  async page(header, endMs = Infinity) {
    return toPage(await this.request(header, endMs))
  }

  /**
   * The bytes of a record, or null if it was removed meanwhile.
   * @param {Listed} record
   */
  async download({ cursor, size, bytes }, endMs = Infinity) {
    if (bytes) return bytes
    const whole = new Uint8Array(size)
    let parts = 0
    const fetchParts = async () => {
      for (let offset; (offset = PART_BYTES * parts++) < size;) {
        const { body } = await this.request({ op: 'fetch', cursor, offset }, endMs)
        if (body.length !== Math.min(PART_BYTES, size - offset)) throw malformed()
        whole.set(body, offset)
      }
    }
    try {
      await Promise.all(Array.from({ length: PARTS_IN_FLIGHT }, fetchParts))
      return whole
    } catch (error) {
      if (error.code === 'gone') return null
      throw error
    }
  }

  /**
   * The event in a record, whether or not it was delivered; null if it does not decrypt.
   * @param {Listed} record
   * @param {import('../../wire/packet.js').Packet[]} packets
   * @param {Uint8Array} [digest]
   */
  open({ cursor, committedMs }, packets, digest) {
    const { clock, core, retentionMs } = this.log
    const message = this.packer.openRecord(packets, digest)
    if (!message) core.count('drop_history_record')
    const keptMs = Math.max(0, committedMs + retentionMs - clock.time())
    return message && Object.assign(message, { cursor, keptMs })
  }

  /** @param {Listed} record */
  async load(record, endMs = Infinity) {
    const bytes = await this.download(record, endMs)
    return bytes && this.open(record, readRecord(bytes))
  }

  /**
   * The newest event of this name that was published with `mark`.
   * @param {string} event
   */
  async find(event) {
    const { records } = await this.page({ op: 'find', event: eventIdOf(event) })
    return records.length ? this.load(records[0]) : null
  }

  joinFollower() {
    const { log, packer } = this
    const follower = log.followers.get(packer.roomId) ?? new Follower(log, packer)
    log.followers.set(packer.roomId, follower)
    follower.add(this)
    return follower
  }

  /** Ends the waits, but leaves the room open for other users of the connection. */
  cancel() {
    this.isClosed = true
    this.log.waiters.notify()
  }

  /** Also closes the room at the service, unless another reader follows it. */
  close() {
    const { connection, followers } = this.log
    const { roomId } = this.packer
    this.cancel()
    followers.get(roomId)?.remove(this)
    if (followers.get(roomId)?.readers.size) return
    followers.delete(roomId)
    connection?.closeRoom(roomId)
  }
}
