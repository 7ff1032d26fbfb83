/** A history service in virtual time for the providers of one document. */

import { concat, toHex } from '../src/base/bytes.js'
import * as wire from '../src/wire/logwire.js'

const DELAY_MS = 20
const cursorAt = position => `${position}-0`

export class LogService {
  records = []
  sockets = new Set()
  waiting = []
  isDown = false
  isFull = false
  sentBytes = 0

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
    }
    const answer = ({ id, header, body }) => {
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
    return this.records.filter(({ timeMs }) => this.clock.time() - timeMs < this.retentionMs)
  }

  page(found) {
    return {
      records: found.map(({ cursor, timeMs, bytes }) => [cursor, timeMs, bytes.length]),
      cursor: found.at(-1)?.cursor ?? cursorAt(this.records.length),
      body: concat(...found.map(each => each.bytes).filter(each => each.length <= wire.PART_BYTES))
    }
  }

  operations = {
    hello: () => ({ gossip: false, retention_s: this.retentionMs / 1000 }),
    back: () => this.page([]),
    find: ({ event }) => this.page(this.retained.filter(each => each.marked === event).slice(-1)),
    fetch: ({ cursor, offset }) => {
      const { bytes } = this.records[wire.positionOf(cursor) - 1]
      return { body: bytes.subarray(offset, offset + wire.PART_BYTES) }
    },
    read: ({ after, limit = wire.PAGE_RECORDS_MAX }) => {
      const [floor, start] = [this.records.length - this.retained.length, wire.positionOf(after)]
      const rest = this.records.slice(Math.max(floor, start))
      const gap = Boolean(after) && start < floor
      return { ...this.page(rest.slice(0, limit)), more: rest.length > limit, gap }
    },
    append: ({ mark, size, offset }, body, socket) => {
      if (this.isFull) return { error: 'quota', message: 'the room is full' }
      const bytes = offset ? concat(socket.upload, body) : body
      if (bytes.length < size) return void (socket.upload = bytes)
      const cursor = cursorAt(this.records.length + 1)
      const marked = mark && toHex(wire.readRecord(bytes)[0].usr1)
      this.records.push({ cursor, bytes, marked, timeMs: Math.floor(this.clock.time()) })
      for (const resume of this.waiting.splice(0)) resume()
      return { cursor }
    }
  }
}
