// Knows which events the handlers have had, and which ones we still owe them.
//
// An event's key is the start of the hash of its sealed payload, which nobody without the room's
// key can change. So a copy under another packet ID or name has the same key. For a small event,
// the key is also the short ID of its true packet. Each event is in one of three states:
//
//   unknown     A walk fetches it.
//   owed        It has been here, but its handlers have not succeeded. Its mark has its name, and
//               tells how to find it again. Nobody fetches it until it has a handler. An event is
//               owed from its head on, and that head's short ID stands in for an unknown key.
//   delivered   Its mark is the rank of the best copy that a handler has got.
//
// A start calls the handlers of an event only once, so it hides the debt from that call on. A saved
// state has such an event as delivered, unless the call has failed.
//
// Four journals keep the marks, so that delivered commands never push out the marks of events:
//
//   events      The ordinary events, all owed ones, and the key for the ID of each head.
//   commands    The delivered events with a ttl of up to ten minutes.
//   brief       The same for a ttl under a second.
//   packets     The key for each further packet ID that we have reason to believe.

import { warnOnce } from '../base/base.js'
import { Journal } from './journal.js'

// The ranks of a copy. It never suppresses one with a higher rank.
export const UNVERIFIED = 1
export const CLEARLY_SIGNED = 2 // Socket's own signature does not cover the name
export const VERIFIED = 3

export const COMMAND_TTL_MS = 600_000

const EVENT_MARKS = 131_072
const COMMAND_MARKS = 32_768
const BRIEF_MARKS = 4096
const PACKET_MARKS = 65_536
const SUMMED_TOPICS = 1024
const RENEWED_COMMANDS = 128 // half a segment, so that the journal gets some space
const GUESS_SLACK_MS = 2000 // a server counts whole seconds

export class Ledger {
  /** @type {Record<string, Journal>} */
  journals
  /** @type {Map<string, Set<string>>} the keys of the owed events, by topic */
  #owed = new Map()
  /** @type {Map<string, Call>} by key; the marks of their events still say `owed` */
  #calls = new Map()

  /** @param {(atMs: number) => void} onForget we no longer know all packets from before then */
  constructor(onForget) {
    const forgetEvents = (entries, atMs) => {
      onForget(atMs)
      this.#sumUp(entries)
    }
    const forgetCommands = (entries, atMs) => {
      onForget(atMs)
      this.#renewCommands(entries)
    }
    this.journals = {
      events: new Journal(EVENT_MARKS, forgetEvents),
      commands: new Journal(COMMAND_MARKS, forgetCommands),
      brief: new Journal(BRIEF_MARKS),
      packets: new Journal(PACKET_MARKS, (_, atMs) => onForget(atMs))
    }
  }

  // --- events ---

  /** @type {(key: string) => number} that of the best delivered copy, or 0 */
  findRank(key) {
    const { events, commands, brief } = this.journals
    const called = this.#calls.get(key)?.rank
    const marks = [called, events.get(key), commands.get(key)?.rank, brief.get(key)]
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

  /** @type {(key: string, mark: Mark) => void} 0 makes the event unknown */
  mark(key, mark) {
    const earlier = this.journals.events.get(key)
    if (earlier?.topic !== mark?.topic) this.#unlist(key, earlier) // or else it keeps its turn
    this.#list(key, mark)
    this.journals.events.set(key, mark)
  }

  /** @type {(key: string, rank: number) => Call} the handlers of an owed event are about to run */
  beginCall(key, rank) {
    this.#calls.set(key, { key, rank, debt: this.findOwed(key) })
    return this.#calls.get(key)
  }

  /** @param {Call} call the mark is written again, because another user may take over this start */
  failCall(call) {
    const { key, debt } = call
    call.hasFailed = true
    if (!this.#isOvertaken(call)) this.mark(key, debt)
  }

  /** @param {Call} call it has succeeded, and the program has had the time to store the event */
  settle(call) {
    const { key, rank } = call
    if (!this.#isOvertaken(call)) this.mark(key, rank)
    if (this.#calls.get(key) === call) this.#calls.delete(key)
  }

  /** @param {Call} call whether the mark is now that of a better copy */
  #isOvertaken({ key, rank }) {
    const mark = this.journals.events.get(key)
    return (mark?.rank ?? mark) > rank
  }

  /** @type {(key: string, mark: Command) => void} */
  markCommand(key, mark) {
    if (this.findOwed(key)) this.mark(key, 0)
    this.journals.commands.set(key, mark)
  }

  /** @type {(key: string, rank: number) => void} for a copy that has not run after all */
  unmarkCommand(key, rank) {
    const { commands } = this.journals
    if (commands.get(key)?.rank === rank) commands.set(key, 0)
  }

  /**
   * A stream of cursors must not push out the mark of a command that a server still has.
   * @param {[string, Command][]} forgotten
   */
  #renewCommands(forgotten) {
    const nowMs = Date.now()
    const isValid = ({ endMs }) => endMs > nowMs && endMs <= nowMs + COMMAND_TTL_MS
    const valid = forgotten.filter(([, mark]) => isValid(mark))
    if (valid.length > RENEWED_COMMANDS) return
    for (const [key, mark] of valid) this.journals.commands.set(key, mark)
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
   * One mark stands for all forgotten owed events of a topic, so that a later handler gets the
   * notice. Its key is the topic.
   * @param {[string, Mark][]} forgotten
   */
  #sumUp(forgotten) {
    const debts = forgotten.filter(([, mark]) => mark.topic)
    for (const [key, mark] of debts) this.#unlist(key, mark)
    for (const [key, { topic, sinceS, isQuiet }] of debts) {
      const call = this.#calls.get(key)
      this.#calls.delete(key)
      if (call && !call.hasFailed) continue // its end writes a mark again
      if (this.#owed.size >= SUMMED_TOPICS && !this.#owed.has(topic)) {
        warnOnce('events of too many names wait for a handler, so the oldest ones are forgotten.')
        continue
      }
      const sum = this.findOwed(topic) ?? { sinceS, isQuiet }
      const both = { sinceS: Math.min(sum.sinceS, sinceS), isQuiet: sum.isQuiet && isQuiet }
      this.mark(topic, { topic, rank: UNVERIFIED, ...both })
    }
  }

  // --- packets ---

  /** @type {(id: string) => string | undefined} the key that we have noted for a short ID */
  findKey(id) {
    const ofHead = this.journals.events.get(id)
    return typeof ofHead === 'string' ? ofHead : this.journals.packets.get(id)
  }

  /** @type {(key: string, id: string) => void} a debt under the head's short ID moves to the key */
  noteHead(key, id) {
    const mark = this.journals.events.get(id)
    if (mark && !mark.head) return
    if (mark && !this.findOwed(key) && this.findRank(key) === 0) this.mark(key, mark)
    this.mark(id, key)
  }

  /** @type {(key: string, ids: string[]) => void} the short IDs of its other packets */
  notePackets(key, ids) {
    for (const id of ids) if (!this.findKey(id)) this.journals.packets.set(id, key)
  }

  /** @type {(id: string) => boolean} whether a packet with this short ID can be no news */
  isCertain(id) {
    return this.#findBestRank(this.findKey(id) ?? id) === VERIFIED
  }

  /** @type {(id: string) => boolean} the same, unless a server has two packets with this ID */
  knows(id) {
    const key = this.findKey(id)
    if (key) return this.#findBestRank(key) > 0
    return this.#findBestRank(id) === VERIFIED || this.findOwed(id)?.firstId === id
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
    const update = ([key, mark]) => {
      const isHad = mark.topic && !this.findOwed(key) && !this.#calls.get(key)?.hasFailed
      return [key, isHad ? this.findRank(key) : mark]
    }
    return this.journals[name].list().map(each => ({ ...each, entries: each.entries.map(update) }))
  }

  /** Makes the events of the earlier starts unknown, except for their commands. */
  reopenAll() {
    this.journals.events.voidEarlier()
    this.reindex()
    for (const { entries } of this.journals.commands.list()) {
      for (const [key] of entries) this.#reopenCommand(key)
    }
  }

  /** @param {string} id a short one, whose event becomes unknown if an earlier start has had it */
  reopen(id) {
    const { events } = this.journals
    const key = this.findKey(id) ?? id
    if (events.isFromEarlierStart(key) && Number.isInteger(events.get(key))) this.mark(key, 0)
    this.#reopenCommand(key)
  }

  /**
   * An event that outlasts its guessed ttl has none. 0.21.0 took a long ttl for a command too, and
   * gave a guess no end.
   * @param {string} key it becomes unknown if its event has been no command after all
   */
  #reopenCommand(key) {
    const { commands } = this.journals
    const mark = commands.isFromEarlierStart(key) && commands.get(key)
    if (!mark) return
    const leftMs = mark.endMs - Date.now()
    const isOldAndLong = !('isGuessed' in mark) && (!mark.endMs || leftMs > COMMAND_TTL_MS)
    if (isOldAndLong || (mark.isGuessed && leftMs < -GUESS_SLACK_MS)) commands.set(key, 0)
  }
}
