/** The cache by room. tests/core/test_rooms.py checks the same vectors on the compiled core. */

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { fromHex, randomBytes, toBytes, toHex } from '../src/base/bytes.js'
import { Cache, roomOf } from '../src/core/cache.js'
import { respond } from '../src/core/pages.js'
import { JOIN, PUBLISH, SYNC, decode, encode } from '../src/wire/packet.js'
import { Lab, memoryDisk, numbers } from './rooms.js'

const VECTORS = JSON.parse(readFileSync(new URL('../../tests/policy/rooms.json', import.meta.url)))
const clusterId = new Uint8Array(32)
const ROOM = new Uint8Array(32).fill(7)

const packet = (subclusterId, packetId = randomBytes(32)) =>
  decode(encode({ type: PUBLISH, clusterId, subclusterId, packetId, message: new Uint8Array(900) }))

for (const row of VECTORS.pages) {
  test(`a request is served as the vectors say: ${row.name}`, () => {
    const cache = new Cache(1e6)
    const ids = Array.from({ length: VECTORS.stored }, (_, i) => new Uint8Array(32).fill(i + 1))
    for (const id of ids) cache.add(packet(ROOM, id), true, 0)

    const request = { type: SYNC, clusterId, subclusterId: ROOM, message: fromHex(row.request) }
    const sent = respond(cache, request, 0, () => true)

    const tags = ids.slice(...row.listed).map(id => toHex(id.subarray(0, 8)))
    assert.equal(toHex(sent.pop().message), row.head + tags.join(''))
    assert.deepEqual(
      sent.map(each => decode(each).packetId[0] - 1),
      row.sent
    )
  })
}

for (const { name, cacheBytes, own, arrivals, whole } of VECTORS.evictions) {
  test(`a client evicts as the vectors say: ${name}`, () => {
    const cache = new Cache(cacheBytes)
    for (const room of arrivals.flatMap(([room, count]) => Array(count).fill(room))) {
      cache.add(packet(toBytes(room)), own.includes(room), 0)
    }
    const held = room => cache.rooms.get(roomOf(packet(toBytes(room))))?.entries.length
    const intact = arrivals.filter(([room, count]) => held(room) === count).map(([room]) => room)
    assert.deepEqual(intact, whole)
  })
}

for (const [count, loss, limitMs] of [
  [0, 0, 200],
  [20, 0, 200],
  [2000, 0.02, 6000]
]) {
  test(`a room of ${count} that is joined later costs only its own packets`, async () => {
    const lab = new Lab()
    const stored = Array.from({ length: 1000 + count }, (_, i) =>
      packet(i < 1000 ? randomBytes(32) : ROOM)
    )
    for (const node of lab.node.cores) {
      node.sync.allowPacket = () => true // as srpnode, which only limits the bandwidth
      for (const each of stored) node.cache.add(each, false, 0)
    }
    const host = await lab.join()
    await lab.pass(5000)
    const { core } = host.net
    const received = new Set()
    const synced = []
    core.program.received = ({ packetId }) => received.add(toHex(packetId))
    core.program.synced = (...what) => synced.push([...what, received.size])
    lab.loss = loss

    core.subscribe(ROOM)
    await lab.pass(limitMs)

    assert.deepEqual(synced, [[toHex(ROOM), true, count]])
    assert.ok(host.bytes < 1200 * count + 40_000, `${host.bytes} bytes`)
  })
}

test('an event that the path cannot carry causes #gap, and arrives on the next path', async () => {
  const lab = new Lab()
  const [writer] = await lab.gather({})
  await lab.wait(writer.room.emit('news', 'large'.padEnd(800)))
  await lab.pass(1000)
  lab.isDropped = (_, __, datagram) => datagram.length > 1000
  const reader = await lab.join()
  let gaps = 0
  reader.room.on('#gap', () => gaps++)
  await lab.pass(20_000)
  assert.equal(gaps, 1)
  assert.deepEqual(reader.heard, [])

  lab.isolate(writer)
  reader.net.core.joins.joinAll()
  await lab.pass(1000)

  assert.deepEqual(reader.heard, ['large'])
})

for (const isLive of [false, true]) {
  const kind = isLive ? 'live' : 'missed'
  test(`a stranger's packets hide no ${kind} event of a Socket peer`, async () => {
    const lab = new Lab()
    const joining = { socketPeers: true }
    const writer = await lab.join({ joining })
    const join = () => lab.join({ joining, disk: memoryDisk() })
    let reader = isLive && (await join())
    await lab.pass(5000)

    for (const text of numbers(10)) {
      const event = { ...writer.room.packer.pack('news', text)[0], previousId: undefined }
      const invent = () => ({ ...event, packetId: randomBytes(32), message: randomBytes(200) })
      const garbage = Array.from({ length: 30 }, invent)
      for (const each of [...garbage, event]) writer.net.core.relay.publish(encode(each))
      await lab.pass(50)
    }
    await lab.pass(5000)
    lab.isolate(writer)
    reader ||= await join()
    await lab.pass(20_000)

    assert.deepEqual(reader.heard.toSorted(), numbers(10))
  })
}

test('a new room does not repeat the joins of the others', async () => {
  const lab = new Lab()
  const host = await lab.join()
  await lab.pass(5000)
  let joins = 0
  lab.isDropped = (_, __, datagram) => void (joins += decode(datagram).type === JOIN)

  for (let i = 0; i < 50; i++) host.net.core.subscribe(randomBytes(32))
  await lab.pass(500)

  assert.equal(joins, 50 * lab.node.entries.length)
})
