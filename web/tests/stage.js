/** Rooms of join() with a log service, in virtual time. */

import assert from 'node:assert/strict'
import { mock, test } from 'node:test'
import { Client } from '../src/rooms/client.js'
import { LogService } from './logservice.js'
import { Lab, memoryDisk } from './rooms.js'

export const SECRET = 'a secret of enough length'
const warn = mock.method(console, 'warn', () => {})
export const logError = mock.method(console, 'error', () => {})
export const countWarnings = pattern =>
  warn.mock.calls.filter(at => pattern.test(at.arguments[0])).length
export const dataOf = events => events.map(({ data }) => data)
export const range = count => [...Array(count).keys()]

class Stage extends Lab {
  service = new LogService(this)

  /** A client with one room. */
  async enter(disk, { localFirst = false } = {}) {
    const host = await this.join({ disk })
    host.room.leave()
    this.service.serve(host)
    const room = await new Client(host.net, 'app', localFirst).join(SECRET)
    await this.expect(() => room.status.code !== 'connecting')
    return room
  }

  async setDown(isDown) {
    this.service.isDown = isDown
    this.service.cut()
    await this.pass(isDown ? 100 : 6000)
  }

  sendAll(room, name, values) {
    return this.wait(Promise.all(values.map(value => room.send(name, value))))
  }

  /** The data that consume() hands out up to the end of the log. */
  async drain(room, names, options) {
    const events = []
    await this.wait(room.consume(names, event => events.push(event), { until: 'end', ...options }))
    return dataOf(events)
  }

  rejects(promise, expected) {
    return assert.rejects(this.wait(promise), expected)
  }
}

/** A test with a room whose client has a state. */
export const scenario = (name, run) =>
  test(name, async () => {
    const stage = new Stage()
    const disk = memoryDisk()
    const room = await stage.enter(disk)
    warn.mock.resetCalls()
    await run({ stage, room, disk, service: stage.service })
  })

export function listen(room, names, options) {
  const heard = []
  room.on(names, ({ data }) => heard.push(data), options)
  return heard
}
