/**
 * A group with invitation and removal: an example to copy, described in docs/guide/group.md.
 *
 * The admin's room holds numbered notices. Each has a new room key, sealed to every member. Under
 * that key it lists the members, the earlier room keys, and how far each of those rooms had got.
 *
 * Lines and changes take turns, in the order of their calls. A line never passes an earlier
 * removal, and is not sent if that removal fails.
 */

import { Encryption } from 'srpnode'

/** @type {(bytes: Uint8Array) => string} */
export const toHex = bytes => Array.from(bytes, byte => byte.toString(16).padStart(2, '0')).join('')
/** @type {(text: string) => Uint8Array} */
export const fromHex = text => Uint8Array.from(text.match(/../g), pair => parseInt(pair, 16))

/** The log alone delivers, in the same order for everybody, our own events included. */
export const FROM_LOG = { presence: false, ordered: true, after: '' }

/** @typedef {{admin: string, key: string}} Address  all that an invited member needs */
/**
 * A room. Once it is replaced, `end` is its last position that counts for everybody, and `late` has
 * a later one for each removed member that wrote there while it still was a member.
 * @typedef {{key: string, end?: number, late?: Record<string, number>}} Epoch
 */
/**
 * What we have read of an epoch's room.
 * @typedef {object} Reading
 * @property {import('srpnode').Subcluster} room
 * @property {Message[]} lines
 * @property {Message[]} counted  without those that a member wrote after its removal
 * @property {boolean} isComplete  the room has no older lines
 */
/** @typedef {import('srpnode').Message} Message */

const PAGE_LINES = 50

/** @param {Message} line  A cursor starts with the event's position in the log. */
export const positionOf = line => parseInt(line.cursor)
/** @param {Reading} reading */
const isPartial = ({ lines, isComplete }) => lines.length > 0 && !isComplete

/** Fires 'change' when its members or lines have changed, and 'error' and 'warning'. */
export class Group extends EventTarget {
  number = 0 // of the newest notice
  changedMs = 0 // when the admin sent it
  isMember = false
  /** @type {string[]} public keys */
  members = []
  /** @type {Epoch[]} the last one is in use */
  epochs = []
  /** @type {Map<string, Reading>} */
  rooms = new Map()
  /** @type {string[]} in the order of the notices */
  #removed = []
  #failedRemovals = 0
  #cursor = '' // of the last notice that was read
  #isLeft = false
  /** @type {Error | undefined} why a room of the newest notice could not be joined */
  #failure
  /** @type {Promise<unknown>} */
  #paging = Promise.resolve()
  /** @type {Promise<unknown>} to use `notices`, which #refresh() replaces */
  #turn = Promise.resolve()
  /** @type {Promise<unknown>} */
  #reading = Promise.resolve()

  /**
   * An admin starts a group with a random key. All devices with its signing keys are the admin.
   * @param {import('srpnode').Network} net
   * @param {Address} address
   * @param {{latest?: number}} [how]  start with this many lines of each room, and not with all
   */
  static async join(net, { admin, key }, { latest } = {}) {
    const group = new Group(net, { admin, key }, latest)
    await group.#joinNotices()
    return group
  }

  constructor(net, address, latest) {
    super()
    this.net = net
    this.address = address
    this.latest = latest
  }

  /** The lines, oldest room first. Those that a member wrote after its removal do not count. */
  get lines() {
    const readings = this.#listReadings()
    const first = Math.max(0, readings.findLastIndex(isPartial)) // nothing from before a gap
    return [].concat(...readings.slice(first).map(({ counted }) => counted))
  }

  /** Whether readOlder() may find more lines. */
  get hasOlder() {
    return this.#listReadings().some(isPartial)
  }

  /** Adds older lines to `lines`, if there are any. */
  async readOlder() {
    const before = this.lines.length
    while (this.hasOlder && this.lines.length === before) {
      await this.#readPage(this.#listReadings().findLast(isPartial))
    }
  }

  /** Waits until `members` and `lines` have been read from the server. */
  async catchUp() {
    await this.#until(() => this.#isRead)
  }

  /**
   * Sends a line under the newest key. Returns the removed members that can still read it. There
   * are such members only if their removal overtook the line. That also fires 'warning'.
   */
  async say(value) {
    const failedBefore = this.#failedRemovals
    const { room, removedBefore } = await this.#inTurn(async () => {
      if (this.#failedRemovals > failedBefore) {
        throw new Error('a removal before this line has failed: repeat both')
      }
      await this.#refresh()
      if (!this.isMember) throw new Error('you are not a member of this group: ask its admin')
      const removedBefore = this.#removed.length
      const { key } = this.epochs.at(-1)
      const room = await this.#until(() => this.rooms.get(key)?.room)
      await room.emit('line', value)
      return { room, removedBefore }
    })
    await room.flush(Infinity)
    await this.#inTurn(() => this.#refresh())
    const readers = this.#removed.slice(removedBefore)
    if (readers.length) {
      const error = new Error('a member was removed while a line was on its way, and can read it')
      console.warn(error.message)
      this.dispatchEvent(Object.assign(new Event('warning'), { error }))
    }
    return readers
  }

  /** @param {string} member  a public key; send it `address` afterwards */
  invite(member) {
    return this.#inTurn(() => this.#change(members => [...members, member]))
  }

  /** @param {string} member */
  remove(member) {
    return this.#inTurn(async () => {
      try {
        await this.#change(members => members.filter(each => each !== member))
      } catch (error) {
        this.#failedRemovals++
        throw error
      }
    })
  }

  leave() {
    this.#isLeft = true
    this.notices.leave()
    for (const { room } of this.rooms.values()) room.leave()
    this.#announce()
  }

  get #isOver() {
    return this.#isLeft || this.net.isClosed
  }

  get #isRead() {
    return this.notices.synced && this.epochs.every(({ key }) => this.rooms.get(key)?.room.synced)
  }

  #inTurn(work) {
    const result = this.#turn.then(work)
    this.#turn = result.catch(() => {})
    return result
  }

  async #joinNotices() {
    const { key, admin } = this.address
    const options = { key: fromHex(key), writer: fromHex(admin), ...FROM_LOG, after: this.#cursor }
    this.notices = this.#watch(await this.net.subcluster(options))
    if (this.#isLeft) return this.notices.leave()
    this.notices.on('notice', message => {
      this.#cursor = message.cursor
      this.changedMs = message.sentMs
      this.#reading = this.#takeNotice(message.json())
      return this.#reading
    })
  }

  /** Joins again, to get a fresh response: `synced` stays true for a while on a dead link. */
  async #refresh() {
    this.notices.leave()
    await Promise.allSettled([this.#reading])
    if (!this.#isOver) await this.#joinNotices()
    await this.#until(() => this.notices.synced)
  }

  #listReadings() {
    return this.epochs.flatMap(({ key }) => this.rooms.get(key) ?? [])
  }

  /**
   * @param {Message} line
   * @param {string} key  of its room
   */
  #counts(line, key) {
    const author = toHex(line.author)
    if (this.members.includes(author)) return true
    const { end, late } = this.epochs.find(epoch => epoch.key === key) ?? {}
    return positionOf(line) <= (late?.[author] ?? end)
  }

  #recount() {
    for (const [key, reading] of this.rooms) {
      reading.counted = reading.lines.filter(line => this.#counts(line, key))
    }
  }

  /** @param {Reading} reading */
  #readPage(reading) {
    const read = async () => {
      const older = await reading.room.older(PAGE_LINES, Infinity)
      reading.lines.unshift(...older.filter(({ event, author }) => event === 'line' && author))
      reading.isComplete ||= !older.length || positionOf(older[0]) === 1
      this.#recount()
      this.#announce()
    }
    this.#paging = this.#paging.then(read, read)
    return this.#paging
  }

  /** Returns a room in which #closeEpoch() would miss lines, because they are not read yet. */
  #findUnread() {
    const isUnread = ({ key, end = Infinity }) => {
      const { counted, isComplete } = this.rooms.get(key)
      return !isComplete && !counted.some(line => positionOf(line) <= end)
    }
    return this.rooms.get(this.epochs.find(isUnread)?.key)
  }

  /**
   * Keeps the first `end`: a later one would admit what removed members wrote meanwhile.
   * @param {Epoch} epoch
   * @param {string[]} members
   */
  #closeEpoch(epoch, members) {
    const lines = this.rooms.get(epoch.key).counted
    const end = epoch.end ?? (lines.length ? positionOf(lines.at(-1)) : 0)
    const late = { ...epoch.late }
    for (const line of lines) {
      const author = toHex(line.author)
      const position = positionOf(line)
      if (!members.includes(author) && position > end) late[author] = position
    }
    return { ...epoch, end, late }
  }

  /** Repeats a change until its notice is the first with its number: another device may compete. */
  async #change(edit) {
    const keyBytes = await Encryption.createSharedKey()
    for (;;) {
      await this.catchUp()
      if (!this.#isRead) continue // a notice has just added a room
      const unread = this.#findUnread()
      if (!unread) break
      await this.#readPage(unread)
    }
    // No `await` may come between the number and the state that it builds on.
    const number = this.number + 1
    const key = toHex(keyBytes)
    const members = [...new Set([this.address.admin, ...edit(this.members)])]
    const epochs = [...this.epochs.map(each => this.#closeEpoch(each, members)), { key }]

    const seal = async (bytes, publicKey) => toHex(await Encryption.seal(bytes, publicKey))
    const boxes = await Promise.all(members.map(member => seal(keyBytes, fromHex(member))))
    const { publicKey } = await Encryption.createKeyPair(keyBytes)
    const body = await seal(
      new TextEncoder().encode(JSON.stringify({ members, epochs })),
      publicKey
    )
    await this.notices.emit('notice', { number, boxes, body })
    await this.notices.flush(Infinity)
    await this.#until(() => this.number >= number)
    if (!this.epochs.some(each => each.key === key)) await this.#change(edit)
  }

  async #takeNotice({ number, boxes, body }) {
    if (number <= this.number) return
    const state = await this.#openNotice(boxes, body)
    const { members, epochs } = state ?? this
    this.#removed.push(...this.members.filter(each => !members.includes(each)))
    Object.assign(this, { number, isMember: Boolean(state), members, epochs })
    this.#recount()
    this.#failure = undefined
    try {
      for (const { key } of this.epochs) {
        if (!this.rooms.has(key) && !this.#isOver) await this.#joinRoom(key)
      }
    } catch (error) {
      this.#failure = error
      throw error
    } finally {
      this.#announce()
    }
  }

  /** @param {string} key */
  async #joinRoom(key) {
    const { latest } = this
    const isComplete = latest === undefined
    const start = isComplete ? {} : { after: undefined, latest }
    const room = await this.net.subcluster({ key: fromHex(key), ...FROM_LOG, ...start })
    if (this.#isOver) return room.leave()
    const reading = { room: this.#watch(room), lines: [], counted: [], isComplete }
    this.rooms.set(key, reading)
    room.on('line', line => {
      if (!line.author) return
      if (positionOf(line) === 1) reading.isComplete = true
      reading.lines.push(line)
      if (this.#counts(line, key)) reading.counted.push(line)
      this.#announce()
    })
    room.on('#synced', () => this.#findLine(reading).catch(error => this.#report(error)))
  }

  /**
   * Events that do not count can fill the first page, and must not hide earlier lines.
   * @param {Reading} reading
   */
  async #findLine(reading) {
    while (!reading.counted.length && !reading.isComplete) await this.#readPage(reading)
  }

  /** Returns null if no box is for us. */
  async #openNotice(boxes, body) {
    const open = box => Encryption.open(fromHex(box), this.net.signingKeys)
    const key = await Promise.any(boxes.map(open)).catch(() => null)
    const json = key && (await Encryption.open(fromHex(body), await Encryption.createKeyPair(key)))
    return json && JSON.parse(new TextDecoder().decode(json))
  }

  #watch(room) {
    room.on('#error', error => this.#report(error))
    return room.on('#synced', () => this.#announce()).on('#closed', () => this.#announce())
  }

  #report(error) {
    if (!this.#isOver) this.dispatchEvent(Object.assign(new Event('error'), { error }))
  }

  #announce() {
    queueMicrotask(() => this.dispatchEvent(new Event('change')))
  }

  /** Returns the first truthy result. Rejects if a room of the newest notice cannot be joined. */
  async #until(check) {
    while (!this.#isOver) {
      const result = check()
      if (result) return result
      if (this.#failure && this.notices.synced) throw this.#failure
      await new Promise(resolve => this.addEventListener('change', resolve, { once: true }))
    }
    throw new Error('this group was left, or the network is closed: join it again')
  }
}
