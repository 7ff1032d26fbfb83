// Keeps each of the program's events until a server has confirmed it, even if the program closes.
//
// The peer sends an event once, to three random others, which can all be dead or out of reach. So
// each event waits here. confirmations.js asks the servers about it, and uploads.js brings them
// what they lack. These rules hold:
//
// * An event stays until a server has confirmed it, its ttl has passed, or its 30 days are over
//   (calendar.js). Any end without a confirmation is reported (losses.js).
// * An event that waits here is also on the device's storage (storage.js), and in the saved state
//   as `config.srpOutbox`. If IndexedDB has it, the state has only its ID, in `config.srpStored`.
//   Any window may send it, and the first confirmation removes it.
// * An event leaves only under the token of the user who has emitted it. One that was emitted
//   without a token belongs to the next user. If a token function has not responded by the next
//   login, logout or start, as in an outage, its events belong to the last user of the device.
// * An event is held back from the peer if it is bulky, if no server is in reach, or if it would
//   overtake an earlier one. A bulky event delays no other.
// * A full outbox refuses new events. Bulky ones have a limit of their own.
// * We also carry what a partner has just emitted, because it may quit before a server responds.
//   Such packets have a limit of their own, stay out of the storage, and nobody waits for them.

import { Buffer } from 'socket:buffer'
import { Packet } from 'socket:network'
import { reportError, setNewest, waitOneTick } from '../base/base.js'
import { addToSavedState, findEventId, shortenId } from '../base/saved.js'
import { BULKY_FRAGMENTS } from '../messages/assembly.js'
import { makeSendError } from '../messages/sent.js'
import { Calendar } from './calendar.js'
import { Losses } from './losses.js'
import { OutboxStorage } from './storage.js'
import { OVERDUE_MS, REPORTED_TTL_MS, WaitingEvent, isTooLate } from './waiting.js'

const WAITING_PACKETS = 10_000 // at most 14 MB
const WAITING_BULKY_PACKETS = 32_000 // four events of the largest size
const CARRIED_PACKETS = 2000
const ADOPTION_TICKS = 30 // between two looks for the events of a window that has closed
const REREAD_TICKS = 5 // if IndexedDB has failed
const SAME_TIME_MS = 0.001 // keeps the stored events of one millisecond in order
const UNSTORED =
  'neither localStorage nor IndexedDB takes an event. Keep the program open until it is sent.'

export class Outbox {
  /** @type {Map<string, WaitingEvent>} by its ID, oldest first */
  #own = new Map()
  /** @type {Map<string, WaitingPacket>} those of `#own` by short ID, also the confirmed ones */
  #packets = new Map()
  /** @type {Map<string, WaitingPacket>} */
  #carried = new Map()
  /** @type {Set<WaitingEvent>} those of `#own` that have left only through the peer so far */
  #unheld = new Set()
  /** @type {Set<Admission>} the emits whose packets the peer is still making */
  #admitted = new Set()
  /** @type {Set<Promise<unknown>>} these may add events */
  #additions = new Set()
  #core
  #credential
  #eviction
  #calendar = new Calendar()
  #losses
  #storage
  #adoptions = 0 // that are under way
  #hasToldUnstored = false // since the storage last had all events
  #hasToldBrief = false // the expiry of a short ttl, since the last confirmation
  #lastAddedMs = 0
  #emits = 0
  #highestSerial = 0 // in `#own`
  #ticks = 0

  /**
   * @param {Core} core
   * @param {TokenSupply} credential
   * @param {Eviction} eviction
   */
  constructor(core, credential, eviction) {
    this.#core = core
    this.#credential = credential
    this.#eviction = eviction
    const cluster = Buffer.from(core.clusterId ?? '').toString('hex')
    const calendar = this.#calendar
    this.#losses = new Losses(core, { credential, cluster, calendar })
    this.#storage = new OutboxStorage(core, { cluster, calendar, losses: this.#losses })
    if (credential.user === undefined) this.#adopt()
    else this.#noteUser()
    credential.onUser = () => this.#noteUser()
    this.#uncacheStored()
    this.#restoreState()
    addToSavedState(core, 'srpStored', () => this.#storage.listIdsInDatabase())
    addToSavedState(core, 'srpOutbox', () => this.#describeAll())
  }

  /** @returns {WaitingEvent[]} those that may leave now, in the order in which they should */
  list() {
    const own = this.#listOwn()
    const carried = [...this.#carried.values()].map(each => each.event)
    return [...own.filter(each => !each.isBulky), ...carried, ...own.filter(each => each.isBulky)]
  }

  #listOwn() {
    return [...this.#own.values()].filter(each => this.mayLeave(each))
  }

  /** @type {(id: string) => WaitingPacket | undefined} */
  find(id) {
    const own = this.#packets.get(id)
    return own?.isWaiting ? own : this.#carried.get(id)
  }

  /** @type {(id: string) => WaitingEvent | undefined} an own one of the current user */
  findEvent(id) {
    const event = this.#own.get(id)
    return event && this.mayLeave(event) ? event : undefined
  }

  /** @param {WaitingEvent} event */
  mayLeave({ user }) {
    return !user || user === this.#credential.token?.user
  }

  // --- new events ---

  /**
   * Runs an emit, which calls `add()` with the admission. Throws if the outbox is full.
   * @type {<T>(packets: number, emit: (admission: Admission) => Promise<T>) => Promise<T>}
   */
  async admit(packets, emit) {
    const isBulky = packets > BULKY_FRAGMENTS + 1
    if (!this.#hasRoom(packets, isBulky)) throw makeSendError('outbox_full')
    const { user } = this.#credential
    this.#emits += 1
    const admission = { packets, isBulky, addedMs: this.#drawTime(), user, serial: this.#emits }
    this.#admitted.add(admission)
    return this.#track(emit(admission)).finally(() => this.#admitted.delete(admission))
  }

  /** @type {(packets: number, isBulky: boolean) => boolean} */
  #hasRoom(packets, isBulky) {
    let free = (isBulky ? WAITING_BULKY_PACKETS : WAITING_PACKETS) - packets
    for (const each of this.#admitted) if (each.isBulky === isBulky) free -= each.packets
    if (this.#packets.size <= free) return true // a loop of emits must not take quadratic time
    for (const each of this.#listOwn()) if (each.isBulky === isBulky) free -= each.parts.length
    return free >= 0
  }

  #drawTime() {
    const isSame = Date.now() === Math.floor(this.#lastAddedMs)
    this.#lastAddedMs = isSame ? this.#lastAddedMs + SAME_TIME_MS : Date.now()
    return this.#lastAddedMs
  }

  /** @type {<T>(addition: Promise<T>) => Promise<T>} */
  #track(addition) {
    this.#additions.add(addition)
    return addition.finally(() => this.#additions.delete(addition))
  }

  /**
   * Resolves when the event is stored.
   * @param {Decoded[]} packets
   * @param {Admission} admission
   * @param {() => boolean} isCutOff
   * @returns {Promise<WaitingEvent>}
   */
  async add(packets, admission, isCutOff) {
    const event = new WaitingEvent(findEventId(packets[0]), admission.addedMs)
    for (const packet of packets) event.add(packet, await Packet.encode({ ...packet, hops: 1 }))
    event.serial = admission.serial
    event.user = admission.user || this.#credential.user
    if (event.isBulky || isCutOff() || this.#hasDelayed()) this.#hold(event)
    else this.#unheld.add(event)
    this.#admitted.delete(admission)
    this.#insert(event)
    await this.#storage.put(event)
    return event
  }

  /** @param {WaitingEvent} event the peer may have made the packets of later, smaller ones first */
  #insert(event) {
    const isOvertaken = event.serial < this.#highestSerial
    const later = isOvertaken ? this.#listLater(event) : []
    this.#highestSerial = Math.max(this.#highestSerial, event.serial)
    for (const each of [event, ...later]) setNewest(this.#own, each.id, each, Infinity)
    for (const each of event.packets.values()) this.#packets.set(each.id, each)
  }

  /** @param {WaitingEvent} event */
  #listLater({ serial }) {
    return [...this.#own.values()].filter(each => each.serial > serial)
  }

  /** Whether a small event that left now could overtake another. */
  #hasDelayed() {
    for (const each of this.#own.values()) {
      if (!each.isBulky && this.mayLeave(each) && each.isDelayed) return true
    }
    return false
  }

  #listUnheld() {
    return [...this.#unheld].filter(each => this.mayLeave(each))
  }

  /** @param {WaitingEvent} event */
  #hold(event) {
    event.isHeld = true
    event.oweUnheard()
    if (!event.isBulky) this.#oweUnheard()
  }

  /** All of them, or an upload would change their order. */
  #oweUnheard() {
    for (const each of this.#listUnheld()) {
      each.oweUnheard()
      this.#unheld.delete(each)
    }
  }

  /** @type {(data: Uint8Array, addedMs?: number) => void} */
  carry(data, addedMs = Date.now()) {
    const packet = Packet.decode(data)
    const event = new WaitingEvent(shortenId(packet), addedMs)
    if (this.find(event.id)) return
    event.isCarried = true
    setNewest(this.#carried, event.id, event.add(packet, data), CARRIED_PACKETS)
  }

  // --- their ends ---

  /** @param {string} id of a partner's packet */
  stopCarrying(id) {
    const packet = this.#carried.get(id)
    packet?.event.remove(packet)
    this.#carried.delete(id)
  }

  /** @param {WaitingPacket} packet */
  confirm(packet) {
    const { event } = packet
    if (event.isCarried) return this.stopCarrying(packet.id)
    event.remove(packet)
    this.#hasToldBrief = false
    if (event.packets.size === 0) this.#end(event, 'confirmed')
  }

  /** @param {WaitingEvent} event */
  #checkAge(event) {
    if (isTooLate(event)) this.#expire(event)
    else if (this.#calendar.isOver(event.addedMs)) this.giveUp(event, 'aged')
  }

  /** @param {WaitingEvent} event the positions of one outage share a report */
  #expire(event) {
    const isBrief = event.ttlMs < REPORTED_TTL_MS
    this.#withdraw(event)
    this.#end(event, 'expired')
    if (!event.reportsExpiry || (isBrief && this.#hasToldBrief)) return
    this.#hasToldBrief ||= isBrief
    this.#losses.note('expired', event)
  }

  /** @type {(event: WaitingEvent, reason: LossReason) => void} */
  giveUp(event, reason) {
    this.#withdraw(event)
    this.#end(event, 'unconfirmed')
    this.#losses.note(reason, event)
  }

  /** @param {WaitingEvent} event one that the peer must not send from its cache either */
  #withdraw(event) {
    for (const each of event.packets.values()) {
      this.#uncache(Packet.decode(each.data))
      event.remove(each)
    }
  }

  /** @param {Decoded} packet */
  #uncache(packet) {
    const id = packet.packetId.toString('hex')
    this.#eviction.remember(packet) // a member may send it back
    this.#core.cache.data.delete(id)
    delete this.#core.unpublished[id]
  }

  /** @type {(event: WaitingEvent, outcome: Outcome) => void} */
  #end(event, outcome) {
    for (const { id } of event.parts) this.#packets.delete(id)
    this.#own.delete(event.id)
    this.#unheld.delete(event)
    this.#storage.remove(event)
    event.settle(outcome)
  }

  /** @type {Wrapper} */
  endWaits = close => {
    for (const each of this.#own.values()) each.settle('closed')
    return close()
  }

  /** Runs once a tick. */
  check() {
    // A server that has got such a packet from its sender may have forgotten it by now.
    for (const { id, event } of this.#carried.values()) {
      if (event.ageMs > Math.min(event.ttlMs, Packet.ttl)) this.stopCarrying(id)
    }
    for (const each of this.#own.values()) this.#checkAge(each)
    if (this.#listUnheld().some(each => each.seemsLost)) this.#oweUnheard()
    this.#checkUnstored()
    this.#losses.check()
    this.#ticks += 1
    const mustReread = this.#storage.hasUnread && this.#adoptions === 0
    if (this.#ticks % (mustReread ? REREAD_TICKS : ADOPTION_TICKS) === 0) this.#adopt()
  }

  /** On a sound line, a small event needs no storage. */
  #checkUnstored() {
    const isAtRisk = each => each.isUnstored && (each.isHeld || each.ageMs > OVERDUE_MS)
    const hasRisk = [...this.#own.values()].some(isAtRisk)
    if (hasRisk && !this.#hasToldUnstored) reportError(this.#core, UNSTORED, { code: 'unstored' })
    this.#hasToldUnstored = hasRisk
  }

  // --- what the program can ask ---

  /** @returns {Promise<Outcome>} `unconfirmed` also if an event was lost before this call */
  async awaitConfirmations() {
    const events = await this.#awaitEvents()
    const awaited = events.filter(each => !this.#isOfOtherUser(each))
    if (this.#core.closing && (awaited.length > 0 || this.#storage.hasUnread)) return 'closed'
    const outcomes = await Promise.all(awaited.map(each => each.outcome))
    if (this.#losses.takeForSent()) outcomes.push('unconfirmed')
    const failure = outcomes.find(outcome => outcome !== 'confirmed')
    return failure === 'expired' ? 'unconfirmed' : (failure ?? 'confirmed')
  }

  /** @returns {Promise<WaitingEvent[]>} once we know the stored ones, and who is logged in */
  async #awaitEvents() {
    const credential = this.#credential
    const stored = credential.user === undefined ? await this.#storage.listEvents() : []
    const events = new Set()
    const isOfAnyUser = each => Boolean(each.user)
    const needsUser = () => credential.isAwaited || [...stored, ...events].some(isOfAnyUser)
    const isReading = () => this.#adoptions > 0 || this.#storage.hasUnread
    do {
      await waitOneTick(this.#core) // also for an emit() that the program has not awaited
      await Promise.allSettled(this.#additions)
      for (const each of this.#own.values()) events.add(each)
    } while (!this.#core.closing && (isReading() || (credential.user === undefined && needsUser())))
    return [...events]
  }

  /** @param {{user?: string}} event */
  #isOfOtherUser({ user }) {
    return Boolean(user) && (this.#credential.user ?? user) !== user
  }

  /** @returns {Promise<Unsent>} the events of all windows of the device */
  async countUnsent() {
    await Promise.allSettled(this.#additions)
    const events = [...(await this.#storage.listEvents()), ...this.#own.values()]
    const unsent = { own: 0, others: new Map() }
    for (const event of new Map(events.map(each => [each.id, each])).values()) {
      if (isTooLate(event)) continue
      const subject = event.user?.split(':')[1]
      if (!event.user || event.user === this.#credential.user) unsent.own += 1
      else unsent.others.set(subject, (unsent.others.get(subject) ?? 0) + 1)
    }
    return unsent
  }

  // --- users, other windows and earlier starts ---

  /** Runs before a login or a logout. */
  endSession() {
    for (const each of this.#own.values()) each.user ??= this.#storage.lastUser
  }

  #noteUser() {
    const { user } = this.#credential
    this.#storage.noteUser(user)
    for (const each of this.#own.values()) {
      if (each.user || !user) continue
      each.user = user
      this.#storage.put(each)
    }
    this.#adopt()
  }

  /** Takes the stored events of an earlier start, or of another window. */
  #adopt() {
    const isOurs = ({ user }) => !user || user === this.#credential.user
    const isNew = each => isOurs(each) && !this.#own.has(each.id)
    const packets = this.#storage.listPackets(id => !this.#packets.has(id))
    this.#restore(packets.filter(isOurs))
    this.#losses.load()
    this.#adoptions += 1
    const adoption = this.#storage.adopt(isNew, loaded => this.#restore(loaded))
    this.#track(adoption.finally(() => (this.#adoptions -= 1)))
  }

  /** Only IndexedDB knows the user of these events, so the cache of a state must not offer them. */
  #uncacheStored() {
    const { cache, config } = this.#core
    const ids = new Set(config.srpStored)
    for (const each of cache.data.values()) if (ids.has(findEventId(each))) this.#uncache(each)
  }

  /**
   * A program often saves its state just before the confirmation. Hours later, a server might take
   * such a packet for new. A device that has a storage knows better from that.
   */
  #restoreState() {
    const { config, cache, unpublished } = this.#core
    const listUnsent = () => Object.keys(unpublished).flatMap(id => cache.get(id) ?? [])
    const unsentIds = new Set(listUnsent().map(shortenId))
    const restored = []
    for (const saved of config.srpOutbox ?? []) {
      const data = Buffer.from(saved.datagram, 'base64')
      const isUnsent = unsentIds.has(shortenId(Packet.decode(data)))
      const isDue = saved.isOverdue || isUnsent || Date.now() < saved.addedMs + Packet.ttl
      if (saved.isCarried) this.carry(data, saved.addedMs)
      else if (isDue || !this.#storage.exists) restored.push({ ...saved, data })
    }
    this.#restore(restored)
    this.#track(this.#restoreUnsent(listUnsent()))
  }

  /** @param {Decoded[]} packets from a state that a program without the module has saved */
  async #restoreUnsent(packets) {
    const restored = []
    for (const packet of packets) {
      // mcast() reports a packet that cannot be encoded.
      const data = await Packet.encode({ ...packet, hops: 1 }).catch(() => null)
      const addedMs = packet.ttl === Packet.ttl ? Date.now() : packet.timestamp
      if (data) restored.push({ data, addedMs })
      else this.#losses.note('damaged', {})
    }
    for (const event of this.#restore(restored)) this.#storage.put(event)
  }

  /** @type {(stored: StoredPacket[]) => Set<WaitingEvent>} */
  #restore(stored) {
    const events = new Set()
    for (const { data, addedMs, user, isOverdue = true } of stored) {
      const packet = Packet.decode(data)
      if (this.#packets.has(shortenId(packet))) continue
      const id = findEventId(packet)
      const event =
        this.#own.get(id) ?? new WaitingEvent(id, addedMs, user || this.#credential.user)
      const waiting = event.add(packet, data)
      waiting.mayBeKnown = true
      waiting.owe()
      event.isHeld = true
      event.wasOverdue = isOverdue
      this.#packets.set(waiting.id, waiting)
      this.#own.set(id, event)
      events.add(event)
    }
    for (const each of events) this.#checkAge(each)
    const byAge = ([, one], [, other]) => one.addedMs - other.addedMs
    if (events.size > 0) this.#own = new Map([...this.#own].sort(byAge))
    return events
  }

  /** @returns {SavedPacket[]} */
  #describeAll() {
    const own = [...this.#packets.values()].filter(
      each => each.isWaiting && !this.#storage.isInDatabase(each.event)
    )
    return [...own, ...this.#carried.values()].map(each => this.#storage.describe(each))
  }
}
