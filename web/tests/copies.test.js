/** The members of a room share the copies of its events. tests/sim/test_copies.py is its twin. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Lab } from './rooms.js'

const MEMBERS = 24

test('no member gets twice the median copies, and few events are late [full]', async t => {
  const lab = new Lab()
  const hosts = await lab.gather(...Array.from({ length: MEMBERS }, () => ({})))
  await lab.pass(31_000)
  lab.loss = 0.05
  const calls = hosts.map(({ net }) => t.mock.method(net.core.relay, 'onPublish').mock)

  let late = 0
  for (const [index, { room }] of hosts.entries()) {
    room.emit('news', String(index))
    await lab.pass(500)
    late += hosts.filter(({ heard }, at) => at !== index && !heard.includes(String(index))).length
  }

  const copies = calls.map(each => each.callCount()).sort((a, b) => a - b)
  assert.ok(copies[0] >= MEMBERS - 1 && copies.at(-1) <= 2 * copies[MEMBERS / 2], String(copies))
  assert.ok(late <= 0.01 * MEMBERS ** 2, `${late} deliveries waited for a repair`)
})
