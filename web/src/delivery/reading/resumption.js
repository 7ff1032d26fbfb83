/** Connects a room's Visit to the core, the listeners and the state, while it has no log. */

import { Visit } from './visit.js'

const MISSED =
  "the server does not reach back to this room's last visit, so events may be missing. " +
  'To keep them longer, raise `cache.retention` and `cache.max_bytes` there, or turn on history'

/** @param {unknown} times */
const areSound = times =>
  Array.isArray(times) && times.length === 2 && times.every(time => time === time >>> 0)

/** For a room that has a state and gets gossip. */
export class Resumption {
  #reader
  #isActive = false

  /**
   * @param {Pick<import('./room_reader.js').RoomReader,
   *   'core' | 'packer' | 'queue' | 'room' | 'store'>} reader
   */
  constructor(reader) {
    const { queue, store } = reader
    const saved = store.get('visit')
    this.#reader = reader
    this.visit = new Visit(areSound(saved) ? saved : [0, 0], times => store.note('visit', times))
    queue.onProgress = () => this.#save()
  }

  /** @param {boolean} isActive */
  setActive(isActive) {
    const { core, packer } = this.#reader
    if (isActive === this.#isActive) return
    this.#isActive = isActive
    packer.oldestTagS = this.visit.oldestTagS
    core.catchup.keepTimes(packer.roomId, isActive ? this.visit.saved[0] : undefined)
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

  /** An event that ends during close() may yet be retracted, and must then come again. */
  #save() {
    const { queue, room } = this.#reader
    if (room.isClosed || room.jobs.isClosing) return
    this.visit.saveFinished(received => queue.hasFinished(received))
  }
}
