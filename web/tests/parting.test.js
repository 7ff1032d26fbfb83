/** What two peers know of each other ends with their last shared room. In virtual time. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { randomBytes } from '../src/base/bytes.js'
import { Channel } from '../src/delivery/sessions/channel.js'
import { Roster } from '../src/delivery/sessions/roster.js'
import { Lab, peerOf } from './rooms.js'

const HOMES = { direct: () => ({}), relay: lab => ({ router: lab.router(true) }) }

const countKnown = ({ net: { core } }) =>
  [...core.peers].filter(peer => !peer.isIndexed).length + core.paths.routes.size

for (const [path, home] of Object.entries(HOMES)) {
  const gather = async () => {
    const lab = new Lab()
    return [lab, ...(await lab.gather(home(lab), home(lab)))]
  }

  for (const old of ['neither end', 'the leaver', 'the other end']) {
    test(`${path}: both ends forget each other, while ${old} never parts by itself`, async () => {
      const [lab, leaver, stayer] = await gather()
      const { parting } = { 'the leaver': leaver, 'the other end': stayer }[old]?.net.core ?? {}
      if (parting) parting.consider = () => {}
      leaver.room.leave()
      await lab.pass(100)
      lab.run(lab.nowMs + 240_000)
      assert.deepEqual([countKnown(leaver), countKnown(stayer)], [0, 0])
    })
  }

  test(`${path}: another shared room keeps the path`, async () => {
    const [lab, a, b] = await gather()
    const sharedKey = randomBytes(32)
    const [room] = await Promise.all([a, b].map(({ net }) => net.subcluster({ sharedKey })))
    await lab.expect(() => room.peers.size === 1)
    room.leave()
    await lab.pass(100)
    lab.run(lab.nowMs + 300_000)
    assert.deepEqual([peerOf(a, b)?.path, peerOf(b, a)?.path], [path, path])
  })

  for (const awayMs of [5000, 60_000]) {
    test(`${path}: a member that returns after ${awayMs} ms is met at once`, async () => {
      const [lab, a, b] = await gather()
      a.room.leave()
      await lab.pass(100)
      await lab.pass(awayMs)
      a.room = await a.net.subcluster({ sharedKey: new Uint8Array(32) })
      await lab.pass(3000)
      assert.deepEqual([peerOf(a, b)?.path, peerOf(b, a)?.path], [path, path])
      lab.run(lab.nowMs + 300_000)
      assert.deepEqual([peerOf(a, b)?.path, peerOf(b, a)?.path], [path, path])
    })
  }
}

test('a relayed path ends although the goodbye of a leaver that never parts is lost', async t => {
  const { checkLater } = Roster.prototype
  t.mock.method(Roster.prototype, 'checkLater', function (candidate) {
    checkLater.call(this, candidate, 100_000)
  })
  t.mock.method(Channel.prototype, 'sayGoodbye', () => {})
  const lab = new Lab()
  const [leaver, ...others] = await lab.gather(...[1, 2, 3].map(() => HOMES.relay(lab)))
  leaver.net.core.parting.consider = () => {}
  leaver.room.leave()
  await lab.pass(100)
  lab.run(lab.nowMs + 60_000)
  assert.equal(others[0].room.peers.size, 2)
  const peer = peerOf(...others)

  lab.run(lab.nowMs + 300_000)

  assert.deepEqual(others.map(countKnown), [1, 1])
  assert.deepEqual([...others[0].room.peers.values()], [peer])
})

test('a peer that shares no room learns no candidate, whatever we send it', async () => {
  const [host] = await new Lab().gather({ address6: '2001:db8::7' })
  const { paths, punch } = host.net.core
  const route = paths.open('ab'.repeat(32))
  assert.deepEqual(punch.offer(route), [])
  route.subclusters.add(host.room.id)
  assert.equal(punch.offer(route).length, 1)
})
