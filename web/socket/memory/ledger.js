// Knows which events the handlers have had, and which ones we still owe them.
//
// An event's key is the start of the hash of its sealed payload, which nobody without the room's
// key can change. So a copy under another packet ID or name has the same key. For a small event,
// the key is also the short ID of its true packet. Each event is in one of three states:
//
//   unknown     A walk fetches it.
//   owed        It has been here, but no handler has finished with it. Its mark has its name, and a
//               time from which a walk finds it again. Nobody fetches it until it has a handler.
//   delivered   Its mark is the rank of the best copy that a handler has got.
//
// Four journals keep the marks, so that no kind of traffic pushes out the marks of another:
//
//   events      The events without a ttl, all owed ones, and the key for the ID of each head.
//   commands    The delivered events with a ttl.
//   brief       The same for a ttl under a second.
//   packets     The key for each further packet ID that we have reason to believe.

import { warnOnce } from '../base/base.js'
import { Journal } from './journal.js'

// The ranks of a copy. It never suppresses one with a higher rank.
export const UNVERIFIED = 1
export const CLEARLY_SIGNED = 2 // Socket's own signature does not cover the name
export const VERIFIED = 3

const EVENT_MARKS = 131_072
const COMMAND_MARKS = 32_768
const BRIEF_MARKS = 4096
const PACKET_MARKS = 65_536
const SUMMED_TOPICS = 1024

export class Ledger {
  /** @type {Record<string, Journal>} */
  journals
  /** @type {Map<string, Set<string>>} the keys of the owed events, by topic */
  #owed = new Map()
  /** @type {Map<string, number>} the ranks of delivered events whose marks still say `owed` */
  #recent = new Map()

  /** @param {(atMs: number) => void} onForget we no longer know all packets from before then */
  constructor(onForget) {
    const forgetEvents = (entries, atMs) => {
      onForget(atMs)
      this.#sumUp(entries)
    }
    this.journals = {
      events: new Journal(EVENT_MARKS, forgetEvents),
      commands: new Journal(COMMAND_MARKS, (_, atMs) => onForget(atMs)),
      brief: new Journal(BRIEF_MARKS),
      packets: new Journal(PACKET_MARKS, (_, atMs) => onForget(atMs))
    }
  }

  // --- events ---

  /** @type {(key: string) => number} that of the best delivered copy, or 0 */
  findRank(key) {
    const { events, commands, brief } = this.journals
    const marks = [this.#recent.get(key), events.get(key), commands.get(key)?.rank, brief.get(key)]
    return Math.max(0, ...marks.filter(Number.isInteger))
  }

  /** @type {(key: string) => Owed | undefined} */
  findOwed(key) {
    const mark = this.journals.events.get(key)
    return mark?.topic && mark.rank > this.findRank(key) ? mark : undefined
  }

  /** @type {(topic: string) => string[]} their keys */
  listOwed(topic) {
    return [...(this.#owed.get(topic) ?? [])].filter(key => this.findOwed(key))
  }

  /** Whether any mark says `owed`. */
  get hasDebts() {
    return this.#owed.size > 0
  }

  /** @type {(key: string, mark: Owed | number) => void} 0 makes the event unknown */
  mark(key, mark) {
    this.#unlist(key, this.journals.events.get(key))
    this.#list(key, mark)
    this.journals.events.set(key, mark)
  }

  /** @type {(key: string, rank: number) => void} the device's storage does not learn it yet */
  noteDelivered(key, rank) {
    this.#recent.set(key, Math.max(rank, this.#recent.get(key) ?? 0))
  }

  /** @param {string} key of a delivered event, which the program has had the time to store */
  settle(key) {
    const rank = this.#recent.get(key)
    if (rank && !this.findOwed(key)) this.mark(key, rank)
    this.#recent.delete(key)
  }

  /** @type {(key: string, rank: number, endMs: number) => void} `endMs` is 0 for a guessed ttl */
  markCommand(key, rank, endMs) {
    if (this.findOwed(key)) this.mark(key, 0)
    this.journals.commands.set(key, { rank, endMs })
  }

  /** @type {(key: string, mark: Mark) => void} */
  #list(key, mark) {
    if (!mark?.topic) return
    if (!this.#owed.has(mark.topic)) this.#owed.set(mark.topic, new Set())
    this.#owed.get(mark.topic).add(key)
  }

  /** @type {(key: string, mark: Mark) => void} */
  #unlist(key, mark) {
    const keys = this.#owed.get(mark?.topic)
    keys?.delete(key)
    if (keys?.size === 0) this.#owed.delete(mark.topic)
  }

  /**
   * One mark stands for all forgotten owed events of a topic. Its key is the topic.
   * @param {[string, Mark][]} forgotten
   */
  #sumUp(forgotten) {
    const debts = forgotten.filter(([, mark]) => mark.topic)
    for (const [key, mark] of debts) this.#unlist(key, mark)
    for (const [key, { topic, sinceS, isQuiet }] of debts) {
      if (this.#recent.has(key)) continue
      if (this.#owed.size >= SUMMED_TOPICS && !this.#owed.has(topic)) {
        warnOnce('events of too many names wait for a handler, so the oldest ones are forgotten.')
        continue
      }
      const sum = this.findOwed(topic) ?? { sinceS, isQuiet }
      const both = { sinceS: Math.min(sum.sinceS, sinceS), isQuiet: sum.isQuiet && isQuiet }
      this.mark(topic, { topic, rank: UNVERIFIED, firstId: topic, ...both })
    }
  }

  // --- packets ---

  /** @type {(id: string) => string | undefined} the key that we have noted for a short ID */
  findKey(id) {
    const ofHead = this.journals.events.get(id)
    return typeof ofHead === 'string' ? ofHead : this.journals.packets.get(id)
  }

  /** @type {(key: string, ids: string[]) => void} the short IDs of all its packets */
  notePackets(key, ids) {
    const { events, packets } = this.journals
    for (const [index, id] of ids.entries()) {
      const journal = index === 0 && ids.length > 1 ? events : packets
      if (!this.findKey(id) && !journal.get(id)) journal.set(id, key)
    }
  }

  /** @type {(id: string) => boolean} whether a packet with this short ID can be no news */
  isCertain(id) {
    return this.#findBestRank(this.findKey(id) ?? id) === VERIFIED
  }

  /** @type {(id: string) => boolean} the same, unless a server has two packets with this ID */
  knows(id) {
    const key = this.findKey(id)
    return key ? this.#findBestRank(key) > 0 : this.#findBestRank(id) === VERIFIED
  }

  /** @param {string} key */
  #findBestRank(key) {
    return this.findOwed(key)?.rank ?? this.findRank(key)
  }

  // --- earlier starts ---

  /** Call this after a journal has got other segments. */
  reindex() {
    this.#owed.clear()
    for (const { entries } of this.journals.events.list()) {
      for (const [key, mark] of entries) this.#list(key, mark)
    }
  }

  /** @type {(name: string) => StoredSegment[]} for a saved state, which needs no time to store */
  export(name) {
    /** @type {(entry: [string, Mark]) => [string, Mark]} */
    const update = ([key, mark]) => [
      key,
      mark.topic && !this.findOwed(key) ? this.findRank(key) : mark
    ]
    return this.journals[name].list().map(each => ({ ...each, entries: each.entries.map(update) }))
  }

  /**
   * Makes the events of the earlier starts unknown.
   * @param {boolean} withCommands those whose ttl has not passed
   */
  reopenAll(withCommands) {
    this.journals.events.voidEarlier()
    this.reindex()
    for (const { entries } of this.journals.commands.list()) {
      for (const [key, { endMs }] of entries) if (withCommands || !endMs) this.#reopenCommand(key)
    }
  }

  /** @param {string} id a short one, whose event becomes unknown if an earlier start has had it */
  reopen(id) {
    const { events } = this.journals
    const key = this.findKey(id) ?? id
    if (events.isFromEarlierStart(key) && Number.isInteger(events.get(key))) this.mark(key, 0)
    this.#reopenCommand(key)
  }

  /** @param {string} key after the ttl, only a stranger can have sent the event again */
  #reopenCommand(key) {
    const { commands } = this.journals
    const mark = commands.isFromEarlierStart(key) && commands.get(key)
    if (mark && (!mark.endMs || mark.endMs > Date.now())) commands.set(key, 0)
  }
}
