/** A history service in virtual time for the providers of one document. */

import { concat, toHex } from '../src/base/bytes.js'
import * as wire from '../src/wire/logwire.js'

const DELAY_MS = 20
const PROGRESS_MS = 10_000

const isWanted = ({ bytes }, names) =>
  !names || bytes.length > wire.PART_BYTES || names.includes(toHex(wire.readRecord(bytes)[0].usr1))
const GONE = { error: 'gone', message: 'the record was removed' }
const CLOSED = { error: 'closed', message: 'the wait was ended' }
const CONFLICT = { error: 'conflict', message: 'the room has changed' }
const FULL = { error: 'quota', message: 'the room is full' }
const cursorAt = position => `${position}-0`

export class LogService {
  records = []
  sockets = new Set()
  waiting = []
  isDown = false
  isFull = false
  sentBytes = 0
  dropped = 0 // records that snapshots have replaced
  hole = 0 // the position of a record that the disk has lost
  quotaBytes = Infinity
  allowsSnapshots = true
  wantsGossip = false

  constructor(lab, retentionMs = Infinity) {
    Object.assign(this, { lab, retentionMs, clock: lab.node.cores[0].clock })
  }

  serve(host) {
    host.net.log.use(['ws://log'], () => this.dial(host))
  }

  isReachable(host) {
    return !this.isDown && !host.wakeMs && !this.lab.isDropped(host, this.lab.node)
  }

  /** Ends the connections that an outage has cut. */
  cut() {
    for (const socket of this.sockets) {
      if (this.isReachable(socket.host)) continue
      this.sockets.delete(socket)
      socket.dispatchEvent(new Event('close'))
    }
  }

  dial(host) {
    const socket = Object.assign(new EventTarget(), { host, close() {} })
    const carry = work =>
      this.lab.after(DELAY_MS, () => {
        this.cut()
        if (this.sockets.has(socket)) work()
      })
    const reply = (id, { body = new Uint8Array(), ...header }) => {
      const data = wire.writeMessage({ id, header, body }).buffer
      this.sentBytes += data.byteLength
      carry(() => socket.dispatchEvent(new MessageEvent('message', { data })))
      return data.byteLength
    }
    const followers = new Map() // by room
    const push = (room, isDue = false) => {
      const follower = followers.get(room)
      while (follower?.credit > 0) {
        const page = this.operations.read(follower)
        if (!page.records.length && !page.gap && !page.more) {
          if (!follower.names || page.cursor === follower.after) break
          if (!isDue) return this.lab.after(PROGRESS_MS, () => push(room, true))
        }
        follower.credit -= reply(follower.id, page)
        follower.after = page.cursor
      }
    }
    socket.push = () => [...followers.keys()].forEach(room => push(room))
    const answer = ({ id, header, body }) => {
      const { op, room, credit } = header
      const follower = followers.get(room)
      if (follower && (op === 'follow' || op === 'close')) {
        followers.delete(room)
        reply(follower.id, CLOSED)
      }
      if (op === 'follow') followers.set(room, { id, ...header })
      if (op === 'refill' && follower) follower.credit += credit
      if (op === 'follow' || op === 'refill') push(room)
      if (op === 'follow') return
      const response = this.operations[header.op]?.(header, body, socket) ?? {}
      if (!header.wait || response.records.length || response.gap) reply(id, response)
      else this.waiting.push(() => answer({ id, header, body }))
    }
    socket.send = bytes => carry(() => answer(wire.readMessage(bytes)))
    this.sockets.add(socket)
    reply(0, { nonce: '0'.repeat(64) })
    return socket
  }

  get retained() {
    const isKept = ({ timeMs }) => this.clock.time() - timeMs < this.retentionMs
    return this.records.slice(this.dropped).filter(isKept)
  }

  /** The size of the retained records after a position. */
  countBytes(position = 0) {
    const counted = this.retained.filter(({ cursor }) => wire.positionOf(cursor) > position)
    return counted.reduce((sum, { bytes }) => sum + bytes.length, 0)
  }

  page(found) {
    return {
      records: found.map(({ cursor, timeMs, bytes }) => [cursor, timeMs, bytes.length]),
      cursor: found.at(-1)?.cursor ?? cursorAt(this.records.length),
      body: concat(...found.map(each => each.bytes).filter(each => each.length <= wire.PART_BYTES))
    }
  }

  operations = {
    hello: () => ({
      gossip: this.wantsGossip,
      retention_s: this.retentionMs / 1000,
      snapshots: this.allowsSnapshots,
      owners: true,
      follow: true
    }),
    back: ({ before, names, limit = wire.PAGE_RECORDS_MAX }) => {
      const end = before ? wire.positionOf(before) : Infinity
      const older = this.retained.filter(({ cursor }) => wire.positionOf(cursor) < end)
      const found = older.slice(Math.max(0, older.length - limit))
      const page = this.page(found.filter((each, index) => !index || isWanted(each, names)))
      const retentionS = Number.isFinite(this.retentionMs) ? this.retentionMs / 1000 : 0
      const times = { time_ms: Math.floor(this.clock.time()), retention_s: retentionS }
      const cursor = cursorAt(this.records.length)
      return { ...page, ...times, cursor, more: older.length > limit }
    },
    find: ({ event }) => ({
      ...this.page(this.retained.filter(each => each.marked === event).slice(-1)),
      time_ms: Math.floor(this.clock.time())
    }),
    fetch: ({ cursor, offset }) => {
      const { bytes } = this.retained.find(each => each.cursor === cursor) ?? {}
      if (!bytes) return GONE
      return { body: bytes.subarray(offset, offset + wire.PART_BYTES) }
    },
    read: ({ after, names, limit = wire.PAGE_RECORDS_MAX }) => {
      const [floor, start] = [this.records.length - this.retained.length, wire.positionOf(after)]
      const first = Math.max(floor, start) + 1
      const rest = this.records.slice(first === this.hole ? first : first - 1)
      const found = rest.slice(0, first < this.hole ? Math.min(limit, this.hole - first) : limit)
      const gap = (Boolean(after) && start < floor) || first === this.hole
      const isListed = (each, index) => (index === 0 && (gap || !after)) || isWanted(each, names)
      const cursor = found.at(-1)?.cursor ?? cursorAt(this.records.length)
      return { ...this.page(found.filter(isListed)), cursor, more: rest.length > found.length, gap }
    },
    erase: ({ cursor }) => void (this.dropped = Math.max(this.dropped, wire.positionOf(cursor))),
    replace: (header, ...rest) => {
      const isAtHead = header.replaces === cursorAt(this.records.length)
      if (!isAtHead || header.empty !== !this.retained.length) return CONFLICT
      return this.operations.append(header, ...rest)
    },
    snapshot: (header, ...rest) =>
      this.operations.append({ ...header, mark: !header.partial }, ...rest),
    append: ({ mark, size, offset, replaces, partial }, body, socket) => {
      if (this.isFull) return FULL
      const bytes = offset ? concat(socket.upload, body) : body
      if (bytes.length < size) return void (socket.upload = bytes)
      const replaced = wire.positionOf(replaces || undefined)
      if (replaces && replaced < this.records.length - this.retained.length) return GONE
      if (this.countBytes(replaced) + bytes.length > this.quotaBytes) return FULL
      if (replaces && !partial) this.dropped = replaced
      const cursor = cursorAt(this.records.length + 1)
      const marked = mark && toHex(wire.readRecord(bytes)[0].usr1)
      this.records.push({ cursor, bytes, marked, timeMs: Math.floor(this.clock.time()) })
      for (const resume of this.waiting.splice(0)) resume()
      for (const each of this.sockets) each.push()
      return { cursor }
    }
  }
}
