/**
 * The events of the outbox that are never given up: those of join(). Each room has a queue, so a
 * room that the log refuses takes no space from the others. With a state folder, a full queue
 * that cannot drain becomes a backlog, which grows into further space that all rooms share.
 *
 *   FLOWING --the log refuses an event--> HELD --that event is committed or removed--> FLOWING
 *
 * Invariants:
 *   - While a queue is FLOWING, the appender has all its stored events.
 *   - While it is HELD, the appender has at most its oldest event, which it retries after a pause.
 *   - A queue exists only while it has events.
 */

const EVENTS_MAX = 4096 // of one room
const PACKETS_MAX = 16_384

/** @typedef {import('./publisher.js').Entry} Entry */
/** @typedef {import('../../base/errors.js').HistoryError} HistoryError */

class Queue {
  /** @type {Set<Entry>} */
  entries = new Set()
  packets = 0
  /** @type {HistoryError | null} */
  refusal = null // why it is HELD
  /** @type {HistoryError | null} */
  limit = null // a limit that refills by itself
  /** @type {Entry | null} */
  refused = null
  /** @type {(() => void) | null} */
  cancelRetry = null
  isBacklog = false

  get isFull() {
    return this.entries.size >= EVENTS_MAX || this.packets >= PACKETS_MAX
  }
}

export class Promised {
  /** @type {Map<string, Queue>} */
  queues = new Map() // by room ID
  /** @type {Map<string, (entry?: Entry) => void>} */
  watchers = new Map() // by room ID; told of a refusal, and of each entry that comes or goes
  size = 0
  packets = 0
  isAwaited = true // by the network's flush() and close()

  /**
   * @param {import('../log/appender.js').Appender} appender
   * @param {import('../../core/core.js').Core} core
   */
  constructor(appender, core) {
    this.appender = appender
    this.core = core
  }

  /** @param {Entry} entry  which is not stored yet */
  reserve(entry) {
    const { roomId } = entry.packer
    if (!this.queues.has(roomId)) this.queues.set(roomId, new Queue())
    const queue = this.queues.get(roomId)
    queue.isBacklog ||= queue.isFull
    queue.entries.add(entry)
    queue.packets += entry.packets.length
    this.packets += entry.packets.length
    this.size++
  }

  /** @param {Entry} entry */
  enqueue(entry) {
    const { roomId } = entry.packer
    if (!this.queues.get(roomId).refusal) this.appender.add(entry)
    this.watchers.get(roomId)?.(entry)
  }

  /**
   * @param {Entry} entry
   * @param {HistoryError} refusal
   */
  hold(entry, refusal) {
    const { roomId } = entry.packer
    const queue = this.queues.get(roomId)
    if (!queue?.entries.has(entry)) return
    this.core.count('events_held')
    for (const each of queue.refusal ? [entry] : queue.entries) this.appender.remove(each)
    queue.refusal = refusal
    queue.refused ??= entry
    const tell = () => this.watchers.get(roomId)?.()
    queue.cancelRetry ??= this.appender.defer(queue.refused, refusal, () => this.retry(queue), tell)
    tell()
  }

  /** @param {Queue} queue */
  retry(queue) {
    const [oldest] = queue.entries
    queue.cancelRetry = null
    queue.refused = oldest
    this.appender.add(oldest)
    this.appender.work()
  }

  /**
   * @param {Entry} entry
   * @param {HistoryError} limit
   */
  noteLimit({ packer: { roomId } }, limit) {
    if (!this.queues.has(roomId)) return
    this.queues.get(roomId).limit = limit
    this.watchers.get(roomId)?.()
  }

  /** @param {Entry} entry */
  remove(entry) {
    const { roomId } = entry.packer
    const queue = this.queues.get(roomId)
    queue.entries.delete(entry)
    queue.packets -= entry.packets.length
    queue.limit = null
    this.packets -= entry.packets.length
    this.size--
    if (entry === queue.refused) this.resume(queue)
    if (!queue.entries.size) this.queues.delete(roomId)
    this.watchers.get(roomId)?.(entry)
  }

  /** @param {Queue} queue */
  resume(queue) {
    queue.refusal = null
    queue.refused = null
    queue.cancelRetry?.()
    queue.cancelRetry = null
    for (const entry of queue.entries) if (entry.queuedMs !== undefined) this.appender.add(entry)
  }
}
