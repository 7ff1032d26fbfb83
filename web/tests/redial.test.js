/** Whole pages in virtual time. A seed chooses peer IDs, delays and losses; SEEDS=500 runs more. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { openPage } from '../sim/page.js'
import { installWebRtc } from '../sim/webrtc.js'
import { sodiumReady } from '../src/wire/crypto.js'
import { Lab, peerOf } from './rooms.js'
import { runs } from './tiers.js'

const GATEWAY_TIMEOUT_MS = [3000, 8000]

await sodiumReady

const meshOf = page => page.net.direct.meshes.get(page.room.id).mesh

class Room extends Lab {
  ice = installWebRtc(this)
  members = []
  loss = 0.01

  async fill(count) {
    while (this.members.length < count) {
      this.members.push(await openPage(this, this.node.entries))
      await this.pass(this.between([0, 3000]))
    }
    await this.expectChannels()
    await this.pass(this.between([0, 5000]))
    return this
  }

  /** Every pair has a channel, which both the application and the mesh use. */
  expectChannels(limitMs = 40_000) {
    const isDirect = (page, other) =>
      peerOf(page, other)?.direct && meshOf(page).links.get(other.net.peerId)?.relay === ''
    const hasAll = page => this.members.every(other => other === page || isDirect(page, other))
    return this.expect(() => this.members.every(hasAll), limitMs)
  }

  killServer() {
    this.node.crash()
    this.isDropped = () => true
    this.ice.hasStun = false
    for (const { net } of this.members) {
      this.after(this.between(GATEWAY_TIMEOUT_MS), () => (net.link.channel = null))
    }
  }

  /** The members, lowest peer ID first. */
  get inOrder() {
    return this.members.toSorted((a, b) => a.net.peerId.localeCompare(b.net.peerId))
  }

  hangUp() {
    const [{ direct }, { peerId }] = this.members.map(({ net }) => net)
    direct.hangUp(peerId)
  }

  async block(ms) {
    this.ice.isBlocked = true
    await this.pass(ms)
    this.ice.isBlocked = false
  }
}

for (const { seed, label } of runs({ test: 1, long: 50 })) {
  test(`a closed channel is replaced without any server, ${label}`, async () => {
    const room = await new Room(seed).fill(3)
    room.killServer()

    room.hangUp()

    await room.expectChannels()
  })

  test(`failed dials are repeated without any server, ${label}`, async () => {
    const room = await new Room(-seed).fill(3)
    room.killServer()

    room.hangUp()
    await room.block(room.between([10_000, 60_000]))

    await room.expectChannels()
  })

  for (const hasRecord of [true, false]) {
    const how = `${hasRecord ? 'with' : 'without'} its record`
    test(`the higher peer ID dials a page that never redials, ${how}, ${label}`, async t => {
      const room = new Room(seed)
      room.ice.isBlocked = true
      while (room.members.length < 2) room.members.push(await openPage(room, room.node.entries))
      await room.expect(() => room.members.every(({ net }) => net.direct.meshes.size))
      const meshes = room.inOrder.map(meshOf)
      t.mock.method(meshes[0], 'redial', () => {})
      const silenced = hasRecord ? [] : meshes.map(mesh => t.mock.method(mesh, 'send', () => {}))

      await room.block(room.between([13_000, 19_000]))
      for (const { mock } of silenced) mock.restore()

      await room.expectChannels(180_000) // each lost message costs another pause
    })
  }

  test(`while the lower peer ID redials, the higher one waits, ${label}`, async t => {
    const room = await new Room(seed).fill(2)
    const offer = t.mock.method(meshOf(room.inOrder[1]), 'offer')
    room.loss = 0
    room.hangUp()
    await room.block(60_000)
    room.ice.isBlocked = true
    offer.mock.resetCalls() // those that the ring made until it had a relayed link

    await room.pass(600_000)

    assert.equal(offer.mock.callCount(), 0)
  })
}

test('offers that cross open a channel at the first attempt', async () => {
  const room = await new Room().fill(3)
  const [one, other] = room.members.map(meshOf)
  room.loss = 0
  const before = room.ice.connections.size
  room.hangUp()
  room.members[1].net.direct.hangUp(one.record.id)

  one.offer(other.record)
  other.offer(one.record)

  await room.expectChannels()
  assert.equal(room.ice.connections.size - before, 3, 'two offers and one answer')
})

test('browsers that are slow to find their first candidate get a channel', async () => {
  const room = new Room()
  room.loss = 0 // a lost offer or answer rightly causes a second attempt
  room.ice.gatherMs = [1200, 1800]

  await room.fill(2)

  assert.equal(room.ice.connections.size, 2)
})

test('two pages replace their only channel through the server', async () => {
  const room = await new Room().fill(2)

  room.hangUp()
  await room.block(30_000)

  await room.expectChannels()
})

test('a page that has left a room and joined it again replaces its channel', async () => {
  const room = await new Room().fill(2)
  for (const page of room.members) {
    page.room.leave()
    await room.pass(10_000)
    page.room = await page.net.subcluster({ sharedKey: new Uint8Array(32) })
    await room.expectChannels()
  }

  room.hangUp()

  await room.expectChannels()
})

test('a page that ignores offers is dialled less and less often', async () => {
  const room = await new Room().fill(2)
  const [, higher] = room.inOrder
  higher.net.direct.open = () => null
  room.hangUp()
  await room.pass(400_000)
  const before = room.ice.connections.size

  await room.pass(120_000)

  const dials = room.ice.connections.size - before
  assert.ok(dials >= 1 && dials <= 3, `${dials} dials`)
})

test('pages that have left do not displace one that is still dialled', async () => {
  const room = await new Room().fill(2)
  const mesh = meshOf(room.inOrder[0])
  room.hangUp()
  room.ice.isBlocked = true
  await room.pass(600_000)
  const forgotten = []

  for (let i = 0; i < 100; i++) {
    mesh.onEnded(`gone ${i}`, { wasOpen: true })
    if (!mesh.redials.has(room.inOrder[1].net.peerId)) forgotten.push(i)
    await room.pass(4000)
  }

  assert.deepEqual(forgotten, [])
})
