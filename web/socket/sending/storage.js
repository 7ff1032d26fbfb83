// The outbox's copy on the device, which all windows and users of an application share.
//
// An event is stored whole or not at all, and never in place of another. A small one goes to
// localStorage and a bulky one to IndexedDB, and each takes what the other cannot. Whatever we
// delete here without a confirmation goes to losses.js. If localStorage has been full since the
// first start, there is no space for a claim, so no later start can report an event that was only
// in memory. While IndexedDB cannot list its events, they and `sent(peer)` keep waiting.
//
// In localStorage:
//   srpOutbox CLUSTER ID   a packet, as JSON with these fields:
//                            datagram   the encoded packet, in base64
//                            addedMs    when it began to wait, as by `Date.now()`
//                            user       as in TokenSupply
//                            isCarried  whether a partner has emitted it
//                            isOverdue  whether it is known to have missed its confirmation
//   srpClaim CLUSTER ID    {user, window, seenMs, isPending} for an event that is not in
//                          localStorage. While its window renews the claim, no other one uploads
//                          the event. A claim that is left without its event shows a loss.
//                          `isPending` says that IndexedDB has not confirmed the event.
//   srpSpare               padding, which gives way to a claim if localStorage is full
//   srpUser CLUSTER        the user of the last token, until a logout
//
// In IndexedDB, the key of an event is the JSON of {cluster, id, addedMs, ttlMs, user}. Its value
// has all datagrams as `bytes`, and their `sizes`.

import { Buffer } from 'socket:buffer'
import { Packet } from 'socket:network'
import { waitAtMost, warnOnce } from '../base/base.js'
import { Database, joinDatagrams, splitDatagrams } from '../base/database.js'
import {
  listKeys,
  parseItem,
  parseJson,
  readItem,
  removeItem,
  useStorage,
  writeItem
} from '../base/items.js'
import { findEventId, shortenId } from '../base/saved.js'
import { OVERDUE_MS, isTooLate, reportsStoredExpiry } from './waiting.js'

const PACKET_KEY = 'srpOutbox '
const CLAIM_KEY = 'srpClaim '
const OBSOLETE_KEY = 'srpBegun ' // of 0.21.0
const SPARE_KEY = 'srpSpare'
const CLAIM_CHARACTERS = 512 // with its key
const STORED_CHARACTERS = 2_500_000 // half of the usual quota; the rest is the program's
const SPARE_CHARACTERS = 250_000 // of these, which only events of one packet take
const CLAIM_MS = 100_000 // the timers of a hidden window may fire only once a minute
const CLAIMS_MAX = 64 // the newest events are the last to be confirmed, so their claims suffice
const READS_MAX = 3 // of a record that IndexedDB lists, but cannot read
const WRITE_WAIT_MS = 500
const WRITE_WAIT_PER_PACKET_MS = 0.5 // as for 2 MB a second
const UNREAD = 'IndexedDB does not respond, so stored events wait until it does.'

const USER_KEY = 'srpUser '

/** @type {(core: Core) => string | undefined} the user of the device's last token */
export function readLastUser({ clusterId }) {
  return readItem(USER_KEY + Buffer.from(clusterId ?? '').toString('hex'))
}

export class OutboxStorage {
  exists = useStorage(Boolean) // Node.js has none
  /** Whether IndexedDB may have a wanted event that the last `adopt()` could not load. */
  hasUnread = false
  #core
  #cluster
  #calendar
  #losses
  #database
  #characters = 0
  /** @type {Map<string, string>} the key in IndexedDB, by event ID */
  #keys = new Map()
  /** @type {Set<string>} the IDs of the events that IndexedDB is known to have */
  #committed = new Set()
  /** @type {Map<string, Pick<Claim, 'user' | 'isPending'>>} our claims, by event ID */
  #claims = new Map()
  /** @type {Map<string, number>} by the key in IndexedDB */
  #failedReads = new Map()

  /**
   * @param {Core} core
   * @param {{cluster: string, calendar: Calendar, losses: Losses}} parts
   */
  constructor(core, { cluster, calendar, losses }) {
    this.#core = core
    this.#cluster = cluster
    this.#calendar = calendar
    this.#losses = losses
    this.#database = new Database(core, 'srpOutbox', 'events')
    /** @type {string | undefined} */
    this.lastUser = readLastUser(core)
  }

  get #userKey() {
    return USER_KEY + this.#cluster
  }

  /** @type {(kind: string, id?: string) => string} */
  #nameItem(kind, id = '') {
    return `${kind}${this.#cluster} ${id}`
  }

  /** @param {string | undefined} user */
  noteUser(user) {
    this.lastUser = user
    removeItem(this.#userKey)
    if (user) writeItem(this.#userKey, user)
  }

  /** @type {(packet: WaitingPacket) => SavedPacket} */
  describe({ data, event }) {
    const { addedMs, user = this.lastUser } = event
    const datagram = Buffer.from(data).toString('base64')
    const isOverdue = (event.isHeld && event.owed.size > 0) || event.ageMs > OVERDUE_MS
    return { datagram, addedMs, user, isCarried: event.isCarried || undefined, isOverdue }
  }

  /** @param {WaitingEvent} event */
  isInDatabase({ id }) {
    return this.#committed.has(id)
  }

  listIdsInDatabase() {
    return [...this.#committed]
  }

  // --- writing ---

  /**
   * An earlier copy must not stay in the other storage, where any user would adopt it.
   * @param {WaitingEvent} event a new one, or one with a new user
   */
  async put(event) {
    const hasEnded = event.packets.size === 0
    if (!this.exists || hasEnded) return
    this.#calendar.readClock()
    event.isUnstored = false
    if (!event.isBulky && this.#writePackets(event)) this.#removeElsewhere(event.id)
    else await this.#putElsewhere(event)
  }

  /**
   * The program's next emit may wait for this one. So if IndexedDB is slow, localStorage stands in.
   * @param {WaitingEvent} event it may end while IndexedDB is writing
   */
  async #putElsewhere(event) {
    const { id, user = this.lastUser, parts } = event
    this.#claim(id, { user, isPending: true })
    const writing = this.#writeRecord(event).then(isWritten => this.#endWrite(event, isWritten))
    const waitMs = WRITE_WAIT_MS + WRITE_WAIT_PER_PACKET_MS * parts.length
    if (!(await waitAtMost(this.#core, writing, waitMs))) this.#standIn(event)
  }

  /** @type {(event: WaitingEvent, isWritten: boolean) => void} */
  #endWrite(event, isWritten) {
    const { id, user = this.lastUser } = event
    if (!this.#keys.has(id)) return
    event.isUnstored = !isWritten && !this.#writePackets(event)
    if (isWritten) this.#removePackets(event)
    if (isWritten) this.#claim(id, { user })
    else if (!event.isUnstored) this.#unclaim(id)
  }

  /** @param {WaitingEvent} event if it does not fit, its claim shows a loss at the next start */
  #standIn(event) {
    if (this.#keys.has(event.id) && this.#writePackets(event)) this.#unclaim(event.id)
  }

  /** @type {(event: WaitingEvent) => boolean} whether localStorage has taken all packets */
  #writePackets(event) {
    const { parts } = event
    const limit = STORED_CHARACTERS - (parts.length > 1 ? SPARE_CHARACTERS : 0)
    for (const each of parts) {
      this.#removePacket(each.id)
      const text = JSON.stringify(this.describe(each))
      const fits = this.#characters + text.length <= limit
      if (!fits || !writeItem(this.#nameItem(PACKET_KEY, each.id), text)) {
        this.#removePackets(event)
        return false
      }
      this.#characters += text.length
    }
    return true
  }

  /** @type {(event: WaitingEvent) => Promise<boolean>} whether IndexedDB has taken the event */
  async #writeRecord({ id, addedMs, ttlMs, user = this.lastUser, parts }) {
    const key = JSON.stringify({ cluster: this.#cluster, id, addedMs, ttlMs, user })
    const value = joinDatagrams(parts.map(each => each.data))
    this.#removeRecord(id)
    this.#keys.set(id, key)
    const isWritten = Boolean(await this.#database.write(key, value))
    if (isWritten && this.#keys.get(id) === key) this.#committed.add(id)
    return isWritten
  }

  /** @type {(id: string, fields: Pick<Claim, 'user' | 'isPending'>) => void} */
  #claim(id, fields) {
    this.#claims.set(id, fields)
    const key = this.#nameItem(CLAIM_KEY, id)
    const text = JSON.stringify({ ...fields, window: globalThis.__args?.index, seenMs: Date.now() })
    if (!writeItem(key, text)) {
      removeItem(SPARE_KEY)
      writeItem(key, text)
    }
    const [oldestId] = this.#claims.keys()
    if (this.#claims.size > CLAIMS_MAX) this.#unclaim(oldestId)
  }

  // --- removing ---

  /** @param {WaitingEvent} event */
  remove(event) {
    this.#removePackets(event)
    this.#removeElsewhere(event.id)
  }

  /** @param {string} id */
  #removePacket(id) {
    const key = this.#nameItem(PACKET_KEY, id)
    const text = readItem(key)
    if (text === undefined) return
    this.#characters -= text.length
    removeItem(key)
  }

  /** @param {WaitingEvent} event */
  #removePackets({ parts }) {
    for (const { id } of parts) this.#removePacket(id)
  }

  /** @param {string} id of an event whose claim and record in IndexedDB must go */
  #removeElsewhere(id) {
    this.#unclaim(id)
    this.#removeRecord(id)
  }

  /** @param {string} id a full localStorage may have had space for its claim alone */
  #unclaim(id) {
    removeItem(this.#nameItem(CLAIM_KEY, id))
    const newest = this.#claims.delete(id) && [...this.#claims].at(-1)
    if (newest) this.#claim(...newest)
  }

  /** @param {string} id */
  #removeRecord(id) {
    if (this.#keys.has(id)) this.#database.remove(this.#keys.get(id))
    this.#keys.delete(id)
    this.#committed.delete(id)
  }

  // --- reading, which also deletes what is aged or damaged ---

  /** @type {(isWanted: (id: string) => boolean) => (StoredPacket & StoredEvent)[]} */
  listPackets(isWanted) {
    const prefix = this.#nameItem(PACKET_KEY)
    const wanted = []
    this.#characters = 0
    for (const key of listKeys(PACKET_KEY)) {
      const text = readItem(key)
      if (text === undefined) continue // another window has just had its confirmation
      const stored = parsePacket(key, text)
      if (!this.#admit(stored)) {
        removeItem(key)
        continue
      }
      this.#characters += text.length
      if (key.startsWith(prefix) && isWanted(key.slice(prefix.length))) wanted.push(stored)
    }
    return wanted.sort((one, other) => one.index - other.index)
  }

  /** @type {(stored: StoredEvent | undefined) => boolean} whether it stays; notes a loss if not */
  #admit(stored) {
    const isSound = Number.isFinite(stored?.addedMs)
    if (isSound && !this.#calendar.isOver(stored.addedMs)) return true
    if (!isSound) this.#losses.note('damaged', {})
    else if (!isTooLate(stored)) this.#losses.note('aged', stored)
    else if (reportsStoredExpiry(stored.ttlMs, stored.isOverdue))
      this.#losses.note('expired', stored)
    return false
  }

  /** @returns {Promise<Map<string, StoredEvent> | undefined>} those in IndexedDB, by key */
  async #listRecords() {
    const keys = await this.#database.listKeys()
    if (!keys) return undefined
    const records = new Map()
    for (const key of keys) {
      const stored = parseJson(key)
      if (!this.#admit(stored)) this.#discard(key, stored)
      else if (stored.cluster === this.#cluster) records.set(key, stored)
    }
    return records
  }

  /** @type {(key: string, event: StoredEvent | undefined) => void} once its loss is noted */
  #discard(key, event) {
    this.#database.remove(key)
    if (event) removeItem(`${CLAIM_KEY}${event.cluster} ${event.id}`)
  }

  /** @returns {Promise<StoredEvent[]>} of all users; an event may be listed several times */
  async listEvents() {
    const records = (await this.#listRecords())?.values()
    const claimed = this.#listClaims().filter(each => each.cluster === this.#cluster)
    return [...(records ?? claimed), ...this.listPackets(() => true)]
  }

  /**
   * Renews our claims, and loads each wanted event from IndexedDB that no open window claims.
   * @param {(event: {id: string, user?: string}) => boolean} isWanted
   * @param {(packets: StoredPacket[]) => void} take
   */
  async adopt(isWanted, take) {
    if (!this.exists) return
    this.#tidy()
    const records = await this.#listRecords()
    const isFree = ({ id }) => !isOfOpenWindow(parseItem(this.#nameItem(CLAIM_KEY, id)))
    const failedReads = new Map()
    for (const [key, event] of records ?? []) {
      if (!isWanted(event) || !isFree(event)) continue
      const value = await this.#database.read(key)
      if (value === null || !isWanted(event)) continue // it has had its confirmation meanwhile
      const reads = (this.#failedReads.get(key) ?? 0) + 1
      if (value === undefined && reads < READS_MAX) failedReads.set(key, reads)
      else this.#load(key, event, value, take)
    }
    this.#failedReads = failedReads
    const hasUnlisted = this.#judgeClaims(isWanted, records)
    this.hasUnread = hasUnlisted || failedReads.size > 0
    if (hasUnlisted) warnOnce(UNREAD)
  }

  #tidy() {
    this.#calendar.readClock()
    for (const [id, fields] of this.#claims) this.#claim(id, fields)
    if (!readItem(SPARE_KEY)) writeItem(SPARE_KEY, ' '.repeat(CLAIM_CHARACTERS))
    for (const key of listKeys(OBSOLETE_KEY)) removeItem(key)
  }

  /** @type {(key: string, event: StoredEvent, value: unknown, take: Function) => void} */
  #load(key, event, value, take) {
    const packets = splitRecord(event, value)
    if (!packets) {
      this.#discard(key, event)
      this.#losses.note('damaged', event)
      return
    }
    this.#keys.set(event.id, key)
    this.#committed.add(event.id)
    this.#claim(event.id, { user: event.user })
    take(packets)
  }

  /** @returns {(Claim & StoredEvent & {key: string})[]} of all clusters; a claim has no ttl */
  #listClaims() {
    return listKeys(CLAIM_KEY).map(key => {
      const [, cluster, id] = key.split(' ')
      const claim = { seenMs: 0, ...parseItem(key) }
      return { ...claim, key, cluster, id, addedMs: claim.seenMs, ttlMs: Packet.ttl }
    })
  }

  /**
   * Notes a loss for each claim that is left without its event.
   * @param {(event: {id: string, user?: string}) => boolean} isWanted
   * @param {Map<string, StoredEvent> | undefined} records
   * @returns {boolean} whether a claim must wait until IndexedDB lists its records
   */
  #judgeClaims(isWanted, records) {
    const storedIds = new Set([...(records?.values() ?? [])].map(each => each.id))
    let hasUnlisted = false
    for (const claim of this.#listClaims()) {
      const isLeft = claim.cluster === this.#cluster && isWanted(claim) && !isOfOpenWindow(claim)
      const isLost = isLeft && (records ? !storedIds.has(claim.id) : claim.isPending)
      if (isLost || this.#calendar.isOver(claim.seenMs)) {
        removeItem(claim.key)
        this.#losses.note(isLost ? 'unstored' : 'aged', claim)
      } else if (isLeft && !records) hasUnlisted = true
    }
    return hasUnlisted
  }
}

/** @type {(claim: Claim | undefined) => boolean} whether a window other than ours renews it */
function isOfOpenWindow(claim) {
  if (!claim || claim.window === globalThis.__args?.index) return false
  return Math.abs(Date.now() - claim.seenMs) < CLAIM_MS
}

/**
 * Returns undefined if the item is damaged.
 * @type {(key: string, text: string) => StoredPacket & StoredEvent & {index: number}}
 */
function parsePacket(key, text) {
  try {
    const { datagram, addedMs, user, isOverdue } = JSON.parse(text)
    const data = Buffer.from(datagram, 'base64')
    const packet = Packet.decode(data)
    if (!key.endsWith(` ${shortenId(packet)}`)) return undefined
    const { index, ttl: ttlMs } = packet
    const [, cluster] = key.split(' ')
    return { id: findEventId(packet), cluster, index, ttlMs, data, addedMs, user, isOverdue }
  } catch {
    return undefined
  }
}

/** @type {(event: StoredEvent, value: any) => StoredPacket[] | undefined} none if it is damaged */
function splitRecord({ id, addedMs, user }, value) {
  const datagrams = splitDatagrams(value)
  const isOfEvent = packet => packet && findEventId(packet) === id
  const isWhole = datagrams?.every(data => isOfEvent(Packet.decode(data)))
  return isWhole ? datagrams.map(data => ({ data, addedMs, user })) : undefined
}
