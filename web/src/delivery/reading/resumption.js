/** Connects a room's Visit to the core, the listeners and the state, while it has no log. */

import { toHex } from '../../base/bytes.js'
import { tagOf } from '../../core/cache.js'
import { Lineup } from './lineup.js'
import { Visit } from './visit.js'

const MISSED =
  "the server does not reach back to this room's last visit, so events may be missing. " +
  'To keep them longer, raise `cache.retention` and `cache.disk_bytes` there, or turn on history'
const TICK_MS = 1000
const START_TICKS = 3 // for which packets wait until a walk begins
const REQUEST_TICKS = 6 // the same until the walk's next request

/** @typedef {import('../../wire/packet.js').Packet} Packet */

/** @param {unknown} times */
const areSound = times =>
  Array.isArray(times) && times.length === 2 && times.every(time => time === time >>> 0)

/** For a room that has a state and gets gossip. */
export class Resumption {
  isActive = false // the core reads from the last visit on, and gossip does not wait for a log
  #reader
  /** @type {Lineup<[Packet, boolean]>} */
  #lineup
  #isTicking = false

  /**
   * @param {Pick<import('./room_reader.js').RoomReader,
   *   'core' | 'log' | 'packer' | 'queue' | 'room' | 'store' | 'takeGossip'>} reader
   */
  constructor(reader) {
    const { core, queue, store } = reader
    const saved = store.get('visit')
    this.#reader = reader
    this.#lineup = new Lineup(() => core.count('catchup_unordered'))
    this.visit = new Visit(areSound(saved) ? saved : [0, 0], times => store.note('visit', times))
    queue.onProgress = () => this.#save()
  }

  /** A room that had no log at its last visit does not wait for the server's URL. */
  followLog() {
    const { core, log, packer } = this.#reader
    const hadNoLog = this.visit.saved[0] !== 0 && !this.#expectsLog
    const isActive = log.hasHistory === false || hadNoLog
    if (this.#expectsLog) this.#deliver(this.#lineup.release())
    if (isActive === this.isActive) return
    this.isActive = isActive
    packer.oldestTagS = this.visit.oldestTagS
    core.catchup.keepTimes(packer.roomId, isActive ? this.visit.saved[0] : undefined)
  }

  /** At a start and after an outage, newer packets may come before the first request. */
  expectWalk() {
    if (!this.#expectsLog) this.#wait(START_TICKS)
  }

  noteRequest() {
    this.#wait(REQUEST_TICKS)
  }

  /**
   * @param {Packet} packet
   * @param {boolean} isAsked
   */
  add(packet, isAsked) {
    this.#deliver(this.#lineup.add(tagOf(toHex(packet.packetId)), [packet, isAsked]))
  }

  /**
   * @param {string[]} tags
   * @param {boolean} hasMore
   */
  finishPage(tags, hasMore) {
    this.#deliver(this.#lineup.finishPage(tags, hasMore))
  }

  /** This also comes if no node has sent pages. */
  noteSynced() {
    if (this.isActive) this.#deliver(this.#lineup.release())
  }

  /** @param {import('../../core/visits.js').Reading} reading */
  noteReading(reading) {
    const { core, packer, queue, room } = this.#reader
    if (room.isClosed) return
    if (this.visit.noteReading(reading, queue.received, core.clock.now() / 1000)) {
      room.warnOfEvents(MISSED, 'events_missed', [])
    }
    packer.oldestTagS = this.visit.oldestTagS
    this.#save()
  }

  get #expectsLog() {
    const { log } = this.#reader
    return log.isUsed && log.isExpected
  }

  /** @param {number} ticks */
  #wait(ticks) {
    this.#lineup.wait(ticks)
    this.#scheduleTick()
  }

  #scheduleTick() {
    if (this.#isTicking || !this.#lineup.isWaiting) return
    this.#isTicking = true
    this.#reader.core.clock.after(TICK_MS, () => {
      this.#isTicking = false
      this.#deliver(this.#lineup.tick())
      this.#scheduleTick()
    })
  }

  /** @param {[Packet, boolean][]} packets */
  #deliver(packets) {
    for (const [packet, isAsked] of packets) this.#reader.takeGossip(packet, isAsked)
  }

  /** An event that ends during close() may yet be retracted, and must then come again. */
  #save() {
    const { queue, room } = this.#reader
    if (room.isClosed || room.jobs.isClosing) return
    this.visit.saveFinished(received => queue.hasFinished(received))
  }
}
