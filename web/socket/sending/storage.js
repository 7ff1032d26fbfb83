// The outbox's copy on the device, which all windows and users of an application share.
//
// An event is stored whole or not at all, and never in place of another. A small one goes to
// localStorage and a bulky one to IndexedDB, and each takes what the other cannot.
//
// In localStorage:
//   srpOutbox CLUSTER ID   a packet, as JSON with these fields:
//                            datagram   the encoded packet, in base64
//                            addedMs    when it began to wait, as by `Date.now()`
//                            user       as in TokenSupply
//                            isCarried  whether a partner has emitted it
//                            isOverdue  whether it is known to have missed its confirmation
//   srpClaim CLUSTER ID    {user, window, seenMs} for an event that is not in localStorage. While
//                          its window renews the claim, no other one uploads the event. A claim
//                          that is left without its event shows a loss.
//   srpUser CLUSTER        the user of the last token, until a logout
//
// In IndexedDB, the key of an event is the JSON of {cluster, id, addedMs, ttlMs, user}. Its value
// has all datagrams as `bytes`, and their `sizes`.

import { Buffer } from 'socket:buffer'
import { Packet } from 'socket:network'
import { warnOnce } from '../base/base.js'
import { Database } from '../base/database.js'
import { listKeys, readItem, removeItem, useStorage, writeItem } from '../base/items.js'
import { shortenId } from '../base/saved.js'
import { OVERDUE_MS, findEventId } from './waiting.js'

const PACKET_KEY = 'srpOutbox '
const CLAIM_KEY = 'srpClaim '
const KEPT_DAYS = 30
const DAY_MS = 86_400_000
const STORED_CHARACTERS = 2_500_000 // half of the usual quota; the rest is the program's
const SPARE_CHARACTERS = 250_000 // of these, which only events of one packet take
const CLAIM_MS = 100_000 // the timers of a hidden window may fire only once a minute
const CLAIMS_MAX = 64 // the newest events are the last to be confirmed, so their claims suffice
const UNSTORED =
  'neither localStorage nor IndexedDB takes an event, which is lost if the program closes too soon.'

const USER_KEY = 'srpUser '

/** @type {(core: Core) => string | undefined} the user of the device's last token */
export function readLastUser({ clusterId }) {
  return readItem(USER_KEY + Buffer.from(clusterId ?? '').toString('hex'))
}

export class OutboxStorage {
  exists = useStorage(Boolean) // Node.js has none
  #cluster
  #database
  #characters = 0
  /** @type {Map<string, string>} the key in IndexedDB, by event ID */
  #keys = new Map()
  /** @type {Set<string>} the IDs of the events that IndexedDB is known to have */
  #committed = new Set()
  /** @type {Map<string, string | undefined>} the user of each of our claims, by event ID */
  #claims = new Map()

  /** @param {Core} core */
  constructor(core) {
    this.#cluster = Buffer.from(core.clusterId ?? '').toString('hex')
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
    if (!this.exists) return
    if (!event.isBulky && this.#writePackets(event)) this.removeEvent(event.id)
    else await this.#putElsewhere(event)
  }

  /** @param {WaitingEvent} event */
  async #putElsewhere(event) {
    this.#claim(event.id, event.user ?? this.lastUser)
    if (await this.#writeRecord(event)) this.#removePackets(event)
    else if (this.#writePackets(event)) this.#unclaim(event.id)
    else warnOnce(UNSTORED)
  }

  /** @type {(event: WaitingEvent) => boolean} whether localStorage has taken all packets */
  #writePackets(event) {
    const { packets } = event
    const limit = STORED_CHARACTERS - (packets.size > 1 ? SPARE_CHARACTERS : 0)
    for (const each of packets.values()) {
      this.removePacket(each.id)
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
  async #writeRecord({ id, addedMs, ttlMs, user = this.lastUser, packets }) {
    const key = JSON.stringify({ cluster: this.#cluster, id, addedMs, ttlMs, user })
    const datagrams = [...packets.values()].map(each => each.data)
    const value = { bytes: Buffer.concat(datagrams), sizes: datagrams.map(each => each.length) }
    this.#removeRecord(id)
    this.#keys.set(id, key)
    const isWritten = Boolean(await this.#database.write(key, value))
    if (isWritten && this.#keys.get(id) === key) this.#committed.add(id)
    return isWritten
  }

  /** @type {(id: string, user: string | undefined) => void} */
  #claim(id, user) {
    this.#claims.set(id, user)
    const claim = { user, window: globalThis.__args?.index, seenMs: Date.now() }
    writeItem(this.#nameItem(CLAIM_KEY, id), JSON.stringify(claim))
    const [oldestId] = this.#claims.keys()
    if (this.#claims.size > CLAIMS_MAX) this.#unclaim(oldestId)
  }

  // --- removing ---

  /** @param {string} id */
  removePacket(id) {
    const key = this.#nameItem(PACKET_KEY, id)
    const text = readItem(key)
    if (text === undefined) return
    this.#characters -= text.length
    removeItem(key)
  }

  /** @param {WaitingEvent} event */
  #removePackets({ packets }) {
    for (const id of packets.keys()) this.removePacket(id)
  }

  /** @param {string} id of an event whose claim and record in IndexedDB must go */
  removeEvent(id) {
    this.#unclaim(id)
    this.#removeRecord(id)
  }

  /** @param {string} id */
  #unclaim(id) {
    this.#claims.delete(id)
    removeItem(this.#nameItem(CLAIM_KEY, id))
  }

  /** @param {string} id */
  #removeRecord(id) {
    if (this.#keys.has(id)) this.#database.remove(this.#keys.get(id))
    this.#keys.delete(id)
    this.#committed.delete(id)
  }

  // --- reading, which also deletes what is aged or damaged ---

  /** @type {(isWanted: (id: string) => boolean) => StoredPacket[]} those in localStorage */
  listPackets(isWanted) {
    const prefix = this.#nameItem(PACKET_KEY)
    const wanted = []
    this.#characters = 0
    for (const key of listKeys(PACKET_KEY)) {
      const text = readItem(key)
      if (text === undefined) continue // another window has just had its confirmation
      const stored = parsePacket(key, text)
      if (!checkStored(stored, 'localStorage')) {
        removeItem(key)
        continue
      }
      this.#characters += text.length
      if (key.startsWith(prefix) && isWanted(key.slice(prefix.length))) wanted.push(stored)
    }
    return wanted.sort((one, other) => one.index - other.index)
  }

  /** @returns {Promise<Map<string, StoredEvent> | undefined>} those in IndexedDB, by key */
  async #listRecords() {
    const keys = await this.#database.listKeys()
    if (!keys) return undefined
    const records = new Map()
    for (const key of keys) {
      const stored = parseJson(key)
      if (!checkStored(stored, 'IndexedDB')) this.#database.remove(key)
      else if (stored.cluster === this.#cluster) records.set(key, stored)
    }
    return records
  }

  /** @returns {Promise<StoredEvent[]>} of all users; an event may be listed several times */
  async listEvents() {
    const records = (await this.#listRecords())?.values() ?? []
    return [...records, ...this.listPackets(() => true)]
  }

  /**
   * Renews our claims, and loads each wanted event from IndexedDB that no open window claims.
   * @param {(event: {id: string, user?: string}) => boolean} isWanted
   * @param {(packets: StoredPacket[]) => void} take
   * @returns {Promise<boolean>} whether a wanted event has been lost
   */
  async adopt(isWanted, take) {
    if (!this.exists) return false
    for (const [id, user] of this.#claims) this.#claim(id, user)
    const records = await this.#listRecords()
    for (const [key, event] of records ?? []) {
      if (!isWanted(event) || isOfOpenWindow(this.#readClaim(event.id))) continue
      const value = await this.#database.read(key)
      if (!value || !isWanted(event)) continue
      const packets = splitRecord(event, value)
      if (!checkStored(packets && event, 'IndexedDB')) {
        this.#database.remove(key)
        records.delete(key)
        continue
      }
      this.#keys.set(event.id, key)
      this.#committed.add(event.id)
      this.#claim(event.id, event.user)
      take(packets)
    }
    const storedIds = new Set([...(records?.values() ?? [])].map(each => each.id))
    return this.#takeLosses(event => isWanted(event) && !storedIds.has(event.id))
  }

  /** @type {(id: string) => Claim | undefined} */
  #readClaim(id) {
    return parseJson(readItem(this.#nameItem(CLAIM_KEY, id)))
  }

  /** @type {(isWanted: (event: {id: string, user?: string}) => boolean) => boolean} */
  #takeLosses(isWanted) {
    const prefix = this.#nameItem(CLAIM_KEY)
    let hasLost = false
    for (const key of listKeys(CLAIM_KEY)) {
      const claim = parseJson(readItem(key))
      const id = key.slice(prefix.length)
      const isLeft = key.startsWith(prefix) && claim && !isOfOpenWindow(claim)
      const isLost = isLeft && isWanted({ id, user: claim.user })
      if (isLost || !(Date.now() - claim?.seenMs < KEPT_DAYS * DAY_MS)) removeItem(key)
      if (isLost) hasLost = true
    }
    return hasLost
  }
}

/** @type {(claim: Claim | undefined) => boolean} whether a window other than ours renews it */
function isOfOpenWindow(claim) {
  if (!claim || claim.window === globalThis.__args?.index) return false
  return Math.abs(Date.now() - claim.seenMs) < CLAIM_MS
}

/** @type {(stored: {addedMs: number} | undefined, where: string) => boolean} warns if not */
function checkStored(stored, where) {
  if (!Number.isFinite(stored?.addedMs)) {
    warnOnce(`an event in ${where} is damaged, and is given up.`)
    return false
  }
  const isAged = Date.now() - stored.addedMs > KEPT_DAYS * DAY_MS
  if (isAged) warnOnce(`an event has waited for ${KEPT_DAYS} days, and is given up.`)
  return !isAged
}

/** @type {(text: string | undefined) => any} undefined if it is damaged */
function parseJson(text) {
  try {
    return JSON.parse(text)
  } catch {
    return undefined
  }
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
    return { id: findEventId(packet), index, ttlMs, data, addedMs, user, isOverdue }
  } catch {
    return undefined
  }
}

/** @type {(event: StoredEvent, value: any) => StoredPacket[] | undefined} none if it is damaged */
function splitRecord({ id, addedMs, user }, { bytes, sizes }) {
  try {
    const packets = []
    let at = 0
    for (const size of sizes) {
      packets.push({ data: Buffer.from(bytes.subarray(at, at + size)), addedMs, user })
      at += size
    }
    const isWhole = packets.every(({ data }) => findEventId(Packet.decode(data)) === id)
    return isWhole && at === bytes.length ? packets : undefined
  } catch {
    return undefined
  }
}
