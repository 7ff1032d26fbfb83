/**
 * The local copy of one watch(). Its file starts with the whole list, and each change is appended.
 * Once the file is twice as large as the list, the list replaces it.
 *
 * Invariants:
 *   - The cursor is the reader's, and `events` has exactly the listed events up to it.
 *   - With `latest`, those are the newest ones, and none is missing after the position `since`.
 *   - Our other events are in `own` from the moment they are queued, so they stay listed even if
 *     they leave the outbox while nobody watches. The copy cannot tell whether such an event was
 *     confirmed or discarded, so it stays `pending` until the server's list is complete.
 *   - Tabs append to the same file. A change counts only where it continues those before it.
 */

import sodium from 'libsodium-wrappers'
import { toBytes } from '../../base/bytes.js'
import { warnOnce } from '../../base/warn.js'
import { positionOf } from '../../wire/logwire.js'

const BYTES_MAX = 4 << 20 // of all lines
const SLACK_BYTES = 16_384
const UNSAVED_RECORDS_MAX = 256 // of other names, before the cursor alone is worth a write

/** @import { Watched } from '../watch.js' */

/**
 * @typedef {object} List
 * @property {Watched[]} events
 * @property {string} [cursor]  none until the server's list was complete once
 * @property {boolean} expired
 * @property {number} since  Infinity if a list with `latest` must be read anew
 */

/** @typedef {List & {own: Watched[]}} Kept */

/** @type {(events: Watched[], cursor?: string) => Watched[]} */
const listAfter = (events, cursor) =>
  events.slice(events.findLastIndex(each => positionOf(each.cursor) <= positionOf(cursor)) + 1)

/**
 * Whether a reader at `cursor` has passed `after`.
 * @type {(cursor?: string, after?: string) => boolean}
 */
const hasPassed = (cursor, after) => cursor === after || positionOf(cursor) > positionOf(after)

/**
 * Release 0.8.0 appends even if the file has been deleted, which leaves only the later changes.
 * @param {string} text
 */
function isWholeList(text) {
  const { after, expired } = JSON.parse(text.split('\n', 1)[0])
  return after === undefined && expired !== undefined
}

/** @internal */
export class ListCopy {
  /** @type {List} */
  #list = { events: [], expired: false, since: Infinity } // as in the file
  /** @type {Map<string, Watched>} */
  #own = new Map() // as in the file, by ID
  /** @type {Set<string>} */
  #withdrawn = new Set() // IDs that the next change drops from `own`
  /** @type {WeakMap<Watched, {text: string, size?: number}>} */
  #lines = new WeakMap()
  #isTooLarge = false
  #copy
  #latest
  #label

  /**
   * @param {import('./copy.js').Copy} copy
   * @param {number | undefined} latest
   * @param {string} label  the call, for a warning
   */
  constructor(copy, latest, label) {
    this.#copy = copy
    this.#latest = latest ?? Infinity
    this.#label = label
  }

  /** @returns {Promise<Kept | null>} */
  async load() {
    const texts = await this.#copy.read()
    if (texts.length && !isWholeList(texts[0])) this.#copy.remove()
    else for (const text of texts) this.#apply(text)
    const { events, cursor, expired } = this.#list
    for (const { id } of this.#own.size ? events : []) this.#own.delete(id)
    this.#list.events = events.slice(-this.#latest)
    if (!cursor && !this.#own.size) return null
    const oldest = events.at(-this.#latest) // a full list may have dropped those before it
    const since = Math.max(this.#list.since, oldest ? positionOf(oldest.cursor) - 1 : 0)
    return { events: this.#list.events, cursor, expired, since, own: [...this.#own.values()] }
  }

  /** @param {() => void} save  is called if the file has lost a change */
  onLoss(save) {
    this.#copy.onLoss = save
  }

  /** @param {string} text  one change */
  #apply(text) {
    const [header, ...lines] = text.split('\n')
    const { after, cursor, expired, since, own, dropped } = JSON.parse(header)
    const list = this.#list
    if (cursor && !hasPassed(list.cursor, after)) return
    const items = lines.map(line => this.#parse(line))
    for (const id of dropped) this.#own.delete(id)
    for (const event of items.slice(0, own)) this.#own.set(event.id, event)
    if (!cursor || (list.cursor && hasPassed(list.cursor, cursor))) return
    for (const event of listAfter(items.slice(own), list.cursor)) list.events.push(event)
    list.since = Math.max(list.cursor ? list.since : 0, since ?? Infinity)
    Object.assign(list, { cursor, expired })
  }

  /** @param {string} text */
  #parse(text) {
    const event = fromLine(text)
    this.#lines.set(event, { text })
    return event
  }

  /**
   * Takes the content of events before the application gets them, because it may change them.
   * @param {Watched[]} events
   */
  remember(events) {
    if (!this.#isTooLarge) for (const event of events) this.#lineOf(event)
  }

  /** @param {Watched} event */
  #lineOf(event) {
    if (!this.#lines.has(event)) this.#lines.set(event, { text: toLine(event) })
    return this.#lines.get(event)
  }

  /** @param {Watched} event  of ours, which has left the outbox unconfirmed */
  withdraw({ id }) {
    if (this.#own.has(id)) this.#withdrawn.add(id)
  }

  /**
   * Writes what has changed.
   * @param {Watched[]} ours  that the reader has not brought yet
   * @param {List | null} current  null while the server's list is not complete
   */
  save(ours, current) {
    if (this.#isTooLarge || !this.#copy.mayReplace) return
    const own = new Map(current ? [] : this.#own) // only the server's list can tell what is stored
    for (const id of this.#withdrawn) own.delete(id)
    for (const event of ours) own.set(event.id, event)
    this.#withdrawn.clear()
    const list = current ? this.#cut(current) : this.#list
    const bytes = this.#measure(list.events) + this.#measure([...own.values()])
    if (bytes > BYTES_MAX) return this.#giveUp()
    const { exists, size } = this.#copy
    const isCompact = exists && size > 0 && size <= 2 * bytes + SLACK_BYTES
    if (isCompact && this.#isContinuedBy(list)) this.#append(list, own)
    else this.#replace(list, own)
  }

  /**
   * Leaves out the events of a page that the reader has not finished.
   * @param {List} list
   */
  #cut(list) {
    const end = list.events.length - listAfter(list.events, list.cursor).length
    return { ...list, events: list.events.slice(Math.max(0, end - this.#latest), end) }
  }

  /** @param {Watched[]} events */
  #measure(events) {
    let bytes = 0
    for (const event of events) {
      const line = this.#lineOf(event)
      line.size ??= toBytes(line.text).length
      bytes += line.size
    }
    return bytes
  }

  #giveUp() {
    this.#isTooLarge = true
    this.#lines = new WeakMap()
    this.#copy.remove()
    const problem = `holds more than ${BYTES_MAX >> 20} MiB, so it gets no local copy`
    warnOnce(`${this.#label} ${problem}: pass the option \`latest\`, or a smaller one`)
  }

  /** @param {List} list */
  #isContinuedBy({ events, cursor, expired, since }) {
    const saved = this.#list
    if (since < saved.since) return false
    const continued = saved.events.concat(listAfter(events, saved.cursor)).slice(-this.#latest)
    if (!hasPassed(cursor, saved.cursor) || Boolean(cursor) !== Boolean(saved.cursor)) return false
    if (expired !== saved.expired || events.length !== continued.length) return false
    return events.every((event, i) => event.cursor === continued[i].cursor)
  }

  /**
   * @param {List} list
   * @param {Map<string, Watched>} own
   */
  #append(list, own) {
    const after = this.#list.cursor
    const events = listAfter(list.events, after)
    const changed = [...own.values()].filter(event => event !== this.#own.get(event.id))
    const dropped = [...this.#own.keys()].filter(id => !own.has(id))
    const isFar = positionOf(list.cursor) - positionOf(after) >= UNSAVED_RECORDS_MAX
    if (!events.length && !changed.length && !dropped.length && !isFar) return
    const { cursor, expired, since } = list
    const range = cursor === after ? {} : { after, cursor, expired, since }
    this.#copy.append(this.#toText({ ...range, dropped }, changed, events))
    this.#list = list
    this.#own = own
  }

  /**
   * @param {List} list
   * @param {Map<string, Watched>} own
   */
  #replace(list, own) {
    const { events, ...header } = list
    this.#copy.replace(this.#toText({ ...header, dropped: [] }, [...own.values()], events))
    this.#list = list
    this.#own = own
  }

  /**
   * @param {object} header
   * @param {Watched[]} own
   * @param {Watched[]} events
   */
  #toText(header, own, events) {
    const lines = own.concat(events).map(event => this.#lineOf(event).text)
    return [JSON.stringify({ ...header, own: own.length }), ...lines].join('\n')
  }
}

/**
 * An event as one line of JSON.
 * @param {Watched} event
 */
function toLine({ data, time, ...fields }) {
  const content = data instanceof Uint8Array ? { bytes: sodium.to_base64(data) } : { data }
  return JSON.stringify({ ...fields, time: time.getTime(), ...content })
}

/**
 * @param {string} line
 * @returns {Watched}
 */
function fromLine(line) {
  const event = JSON.parse(line)
  event.time = new Date(event.time)
  if (event.bytes === undefined) return event
  const { bytes, ...fields } = event
  return { ...fields, data: sodium.from_base64(bytes) }
}
