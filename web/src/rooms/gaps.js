/** Explains the gaps of readers, and keeps on() and consume() from going back to old events. */

import { START } from '../wire/logwire.js'
import { describeNames } from './arguments.js'
import { GapError } from './errors.js'
import { MARGIN_MS, Progress } from './progress.js'

const IMPORTED_MS = 60_000 // without a gap, only an import brings events from so long before the start
const CAUSES = {
  expired: 'a part of the history has expired or was removed',
  restored: "the server's history was restored or replaced, and lacks the reader's position",
  '': 'the server no longer has a part of the history'
}

/** @import { Gap, Reader, Step } from './reader.js' */

/**
 * @param {import('./arguments.js').Names} names
 * @param {Gap['code']} code
 */
export function explainGap(names, code, remedy = 'pass onGap to handle this and go on') {
  const problem = `events of ${describeNames(names)} may be missing, because ${CAUSES[code]}`
  return Object.assign(new GapError(`${problem}: ${remedy}`), { code })
}

/** @param {GapError} gap */
export const logGap = gap => console.warn(`srpnode: ${gap.message}`)

/** It also tracks the progress without `skips`, since a later run may need it. @internal */
export class Gaps {
  /** @type {Map<string, Progress>} */
  progress = new Map() // by name
  /** @type {{count: number, first: string, last?: string} | null} */
  #skipped = null // since the last log line
  /** @type {Set<string>} */
  #unbroken = new Set() // the names that have met no gap since startAt()

  /**
   * @param {Reader} reader
   * @param {boolean} skips
   */
  constructor(reader, skips) {
    this.reader = reader
    this.skips = skips
    for (const name of reader.names.values()) this.progress.set(name, new Progress())
  }

  /**
   * @param {string} name
   * @param {import('./progress.js').Mark | null} mark  from findStart()
   */
  startAt(name, mark) {
    const horizon = mark && { ...mark, timeMs: mark.timeMs - IMPORTED_MS }
    this.progress.set(name, new Progress(mark, horizon))
    this.#unbroken.add(name)
  }

  /**
   * Finds the time of a position that lacks it, while the server still has its record.
   * @param {string} name
   * @param {string} cursor  or 'start'
   */
  async findTime(name, cursor, isStored = false) {
    const progress = this.progress.get(name)
    if (cursor === 'start' || cursor === START) progress.last ??= { timeMs: 0, ids: [] }
    if (this.skips || isStored) progress.last ??= await this.reader.findMark(cursor)
  }

  /**
   * @param {[name: string, gap: Gap][]} gaps
   * @param {string} [remedy]
   */
  explain(gaps, remedy) {
    const codes = gaps.map(([name, { code, nextMs }]) => {
      // An import can move old records beyond our position, which resembles an expiry.
      const goesBack = nextMs < this.progress.get(name).last?.timeMs - MARGIN_MS
      return code === 'expired' && goesBack ? '' : code
    })
    const code = codes.includes('restored') ? 'restored' : (codes.find(Boolean) ?? '')
    return explainGap(this.reader.names, code, remedy)
  }

  /**
   * Logs the gaps and goes on. Returns false if it cannot tell which events are newer.
   * @param {[name: string, gap: Gap][]} gaps
   */
  async skip(gaps) {
    for (const [name, { code }] of gaps) {
      if (!code) continue // the reader has kept its place, as at a damaged record
      this.progress.get(name).noteGap()
      this.#unbroken.delete(name)
    }
    await this.#checkClock()
    const restored = gaps.filter(([, { code }]) => code === 'restored')
    if (!restored.every(([name]) => this.progress.get(name).horizon)) return false
    logGap(this.explain(gaps, 'it goes on with newer events'))
    return true
  }

  /**
   * Returns false for an event to skip, which it counts.
   * @param {Step} step
   */
  async admit({ committedMs, event }) {
    // Without a gap, the author's clock must agree, since one server's clock may be behind.
    const sentMs = this.#unbroken.has(event.name) ? event.time.getTime() : 0
    const timeMs = Math.max(committedMs, sentMs)
    const isOld = () => this.skips && this.progress.get(event.name).isOld(event.id, timeMs)
    if (!this.#skipped && isOld()) await this.#checkClock()
    if (!isOld()) {
      this.logSkipped()
      return true
    }
    this.#skipped ??= { count: 0, first: event.cursor }
    this.#skipped.last = event.cursor
    this.#skipped.count++
    return false
  }

  /**
   * Returns the function that notes the event as handled, whatever its callback does to it.
   * @param {Step} step
   */
  begin({ committedMs, event: { id, name } }) {
    return () => this.progress.get(name).noteEvent(id, committedMs, this.reader.log.clock.now())
  }

  logSkipped() {
    if (!this.#skipped) return
    const { count, first, last } = this.#skipped
    this.#skipped = null
    console.warn(
      `srpnode: the reader of ${describeNames(this.reader.names)} has skipped ${count} event(s) ` +
        `from before its position, at the cursors ${first} to ${last}`
    )
  }

  async #checkClock() {
    const askedMs = this.reader.log.clock.now()
    const serverMs = await this.reader.askTime()
    for (const each of this.progress.values()) each.noteClock(serverMs, askedMs)
  }
}
