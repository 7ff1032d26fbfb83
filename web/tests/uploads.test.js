/** What a node gets from a client's cache. tests/peer/test_backlog.py has the compiled node. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { PUBLISH, decode, isDefaultTtl } from '../src/wire/packet.js'
import { Lab } from './rooms.js'

for (const ttlMs of [undefined, 21_600_000]) {
  test(`after a long outage, an upload has a deadline only for a ttl: ${ttlMs}`, async () => {
    const lab = new Lab()
    const members = await lab.gather({}, {})
    lab.isDropped = (from, to) => !members.includes(from) || !members.includes(to)
    await lab.wait(members[0].room.emit('news', 'late', { ttlMs }))
    await lab.pass(2_000_000)
    const defaults = new Set()
    lab.isDropped = (_, to, datagram) => {
      const { type, ttl } = decode(datagram)
      if (type === PUBLISH && !members.includes(to)) defaults.add(isDefaultTtl(ttl))
      return false
    }

    await lab.pass(400_000)

    assert.deepEqual([...defaults], [ttlMs === undefined])
  })
}
