/**
 * Short keep-alives, with default settings in virtual time.
 * tests/core/test_keep_alive_vectors.py checks the same vectors on the compiled core.
 */

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { concat, fromHex, randomBytes, toHex } from '../src/base/bytes.js'
import { BUCKETS, CLUSTERS, Digests } from '../src/wire/digests.js'
import * as wire from '../src/wire/keepalive.js'
import { INTRO, JOIN, PING, PONG, PUBLISH, SYNC, decode, encode } from '../src/wire/packet.js'
import { REQUEST } from '../src/core/pages.js'
import { property } from './mutations.js'
import { Lab, peerOf } from './rooms.js'

const VECTORS = JSON.parse(
  readFileSync(new URL('../../tests/policy/keepalives.json', import.meta.url))
)
const DAY_MS = 86_400_000
const KEEP_ALIVE_MS = 30_000
const SETTLE_MS = 240_000
const RESPITE_MS = 65 * KEEP_ALIVE_MS

// --- the wire ---

function digest(rooms, toNode) {
  const digests = new Digests(VECTORS.common.challenge)
  for (const { id, members, packets } of rooms) {
    const cache = packets.reduce((sum, each) => (sum + parseInt(each.slice(0, 8), 16)) >>> 0, 0)
    digests.addRoom(id, ...(toNode ? [members, cache] : []))
  }
  if (toNode) digests.addCluster(VECTORS.cluster)
  return digests
}

test('a digest without members matches the vectors', () => {
  const digests = digest(VECTORS.rooms, true)
  for (let bucket = 0; bucket < CLUSTERS; bucket++) digests.omitMembers(bucket)
  const request = encode(wire.writeRequest(VECTORS.common, wire.TO_NODE, digests))
  assert.equal(toHex(request), VECTORS.withoutMembers)
})

const messageOf = datagram => decode(fromHex(datagram)).message

for (const { name, toNode, receiverRooms, request, same, response } of VECTORS.exchanges) {
  test(`an exchange matches the vectors: ${name}`, () => {
    const { common, rooms } = VECTORS
    const nodes = toNode ? wire.TO_NODE : 0
    assert.equal(toHex(encode(wire.writeRequest(common, nodes, digest(rooms, toNode)))), request)
    const { digests, ...rest } = wire.readRequest(messageOf(request))
    assert.deepEqual(rest, { ...common, nodes })
    assert.deepEqual(digest(receiverRooms, toNode).compare(digests), same)
    assert.equal(toHex(encode(wire.writeResponse(common, same))), response)
    assert.deepEqual(wire.readResponse(messageOf(response)), { ...common, same })
  })
}

const areIntegers = values => values.every(value => Number.isSafeInteger(value) && value >= 0)

property(
  'a request is refused, or has an integer for each field and bucket',
  VECTORS.exchanges.map(({ request }) => messageOf(request)),
  bytes => {
    const { digests, ...rest } = wire.readRequest(bytes) ?? {}
    if (!digests) return false
    assert.equal(digests.length, BUCKETS)
    assert.ok(areIntegers([...digests, ...Object.values(rest)]))
    assert.deepEqual(wire.readRequest(concat(bytes, randomBytes(5))), { digests, ...rest })
    return true
  }
)

property(
  'a response is refused, or is written back as it came',
  VECTORS.exchanges.map(({ response }) => messageOf(response)),
  bytes => {
    const response = wire.readResponse(bytes)
    if (!response) return false
    const { message } = wire.writeResponse(response, response.same)
    assert.deepEqual(message, bytes.subarray(0, message.length))
    return true
  }
)

// --- silence ---

const hasLabel = (packet, label) => packet.type === SYNC && packet.usr1[0] === label
const isShort = packet => hasLabel(packet, wire.KEEP_ALIVE) || hasLabel(packet, wire.KEPT_ALIVE)
const within = (ms, limitMs) => assert.ok(ms <= limitMs, `took ${ms} ms`)

/** Members of one room, whose joins and walks have stopped. */
async function settle(count, lab = new Lab()) {
  const hosts = []
  while (hosts.length < count) hosts.push(await lab.join({}, { metered: true }))
  await lab.pass(SETTLE_MS)
  return [lab, ...hosts]
}

/** The packets that arrive in the next milliseconds. */
function record(lab, ms) {
  const packets = []
  lab.isDropped = (from, to, datagram) => void packets.push({ ...decode(datagram), from, to })
  lab.run(lab.nowMs + ms)
  lab.mend()
  return packets
}

function megabytesPerDay(lab, host) {
  host.bytes = 0
  lab.run(lab.nowMs + RESPITE_MS)
  return (host.bytes * DAY_MS) / RESPITE_MS / 1e6
}

test('a silent client costs under 6 MB a day, and each further room under 0.3 [full]', async t => {
  const [lab, host] = await settle(1)
  const one = megabytesPerDay(lab, host)
  for (let i = 0; i < 20; i++) await host.net.subcluster({ sharedKey: randomBytes(32) })
  await lab.pass(SETTLE_MS)
  const further = (megabytesPerDay(lab, host) - one) / 20
  t.diagnostic(`${one.toFixed(2)} and ${further.toFixed(2)} MB a day`)
  assert.ok(one < 6 && further < 0.3)
})

test('silent members send the nodes only keep-alives, and each other no ping', async () => {
  const [lab, a, b] = await settle(2)
  const packets = record(lab, 20 * KEEP_ALIVE_MS)
  assert.ok(packets.filter(({ from, to }) => !from.net || !to.net).every(isShort))
  assert.ok(packets.every(({ type }) => type === SYNC))
  assert.deepEqual([peerOf(a, b).path, a.events], ['direct', ['#ready', '#join']])
})

test('a join and a walk still happen once in 65 keep-alives', async () => {
  const [lab] = await settle(1)
  const packets = record(lab, RESPITE_MS)
  assert.equal(packets.filter(({ type }) => type === JOIN).length, lab.node.entries.length)
  assert.ok(packets.some(packet => hasLabel(packet, REQUEST)))
})

test('a NAT mapping of 15 s stays open towards the nodes', async () => {
  const [lab, host] = await settle(1)
  host.router.mappingMs = 15_000
  const [node] = lab.node.cores
  const from = { address: lab.node.address, port: lab.node.entries[0].port }
  const isClosed = () => !host.router.admit(from, node.peers.byId.get(host.net.peerId))
  assert.equal(await lab.until(isClosed, 10 * KEEP_ALIVE_MS), Infinity)
})

test('members at two of three servers each send no joins', async () => {
  const lab = new Lab()
  const servers = [lab.node, lab.server(), lab.server()]
  const hosts = []
  for (const left of servers) {
    const peers = servers.filter(server => server !== left).flatMap(server => server.entries)
    hosts.push(await lab.join({}, { peers, metered: true }))
  }
  await lab.pass(2 * SETTLE_MS)
  assert.ok(hosts.every(({ room }) => room.peers.size === 2))
  assert.ok(!record(lab, 20 * KEEP_ALIVE_MS).some(({ type }) => type === JOIN))
})

test('a third server costs a client only its keep-alives', async () => {
  const lab = new Lab()
  const peers = [lab.node, lab.server(), lab.server()].flatMap(server => server.entries)
  const host = await lab.join({}, { peers, metered: true })
  for (let i = 0; i < 10; i++) await host.net.subcluster({ sharedKey: randomBytes(32) })
  await lab.pass(SETTLE_MS)
  assert.ok(record(lab, 20 * KEEP_ALIVE_MS).every(isShort))
})

// --- repairs ---

test('lost introductions are made up for within a keep-alive', async () => {
  const [lab, a] = await settle(1)
  lab.isDropped = (_from, _to, datagram) => decode(datagram).type === INTRO
  const b = await lab.join()
  await lab.pass(SETTLE_MS)
  assert.equal(a.room.peers.size, 0)
  lab.mend()
  within(await lab.until(() => peerOf(a, b) && peerOf(b, a)), KEEP_ALIVE_MS + 1000)
})

test('a lost event of a quiet room arrives after the next keep-alive', async () => {
  const [lab, a, b] = await settle(2)
  lab.isDropped = (_from, to, datagram) => to === b && decode(datagram).type === PUBLISH
  await lab.wait(a.room.emit('news', 'lost'))
  await lab.pass(500)
  assert.deepEqual(b.heard, [])
  lab.mend()
  within(await lab.until(() => b.heard.length), 13_000)
  await lab.pass(SETTLE_MS * 2)
  const packets = record(lab, 10 * KEEP_ALIVE_MS)
  assert.ok(packets.filter(({ to }) => to === lab.node).every(isShort))
})

const FAULTS = {
  'has restarted': core => {
    for (const peer of [...core.peers]) core.peers.remove(peer)
    core.contacts.secret = randomBytes(32)
    const [clock, startedMs] = [core.clock, core.clock.now()]
    const pong = core.contacts.pong.bind(core.contacts)
    core.contacts.pong = ping => {
      const packet = pong(ping)
      return { ...packet, json: { ...packet.json, uptime: Math.round(clock.now() - startedMs) } }
    }
  },
  'has forgotten us': core => [...core.peers].forEach(peer => core.peers.remove(peer)),
  'has forgotten our room': core => [...core.peers].forEach(peer => peer.rooms.clear())
}

for (const [name, harm] of Object.entries(FAULTS)) {
  test(`a node that ${name} gets our join within a keep-alive`, async () => {
    const [lab, host] = await settle(1)
    const [node] = lab.node.cores
    harm(node)
    const isMember = () => node.peers.byId.get(host.net.peerId)?.rooms?.size
    within(await lab.until(isMember), KEEP_ALIVE_MS)
    assert.deepEqual(host.events, ['#ready'])
  })
}

test('each retry is a ping, and renewals resume when the agreement lapses', async () => {
  const [lab, host] = await settle(1)
  const sent = []
  lab.isDropped = (from, _to, datagram) => {
    if (from === host) sent.push(decode(datagram).type)
    return isShort(decode(datagram))
  }
  within(await lab.until(() => sent.includes(JOIN)), 1.5 * KEEP_ALIVE_MS)
  assert.deepEqual(sent.slice(0, 4), [SYNC, SYNC, PING, PING])
  assert.deepEqual(host.events, ['#ready'])
})

test('a member that has lost our room is greeted again, whichever end leads', async () => {
  const [lab, a, b] = await settle(2)
  for (const [one, other] of [
    [a, b],
    [b, a]
  ]) {
    const { subclusters } = one.net.core.peers.byId.get(other.net.peerId)
    subclusters.clear()
    within(await lab.until(() => subclusters.size, SETTLE_MS), 4 * KEEP_ALIVE_MS + 1000)
    await lab.pass(2 * KEEP_ALIVE_MS)
  }
})

test('a keep-alive without our cookie or our challenge proves nothing', async () => {
  const [lab, a, b] = await settle(2)
  const known = a.net.core.peers.byId.get(b.net.peerId)
  const { provenMs } = known
  const response = wire.writeResponse(VECTORS.common, { members: 0, caches: 0 })
  const request = wire.writeRequest(VECTORS.common, 0, new Digests(0))
  const clock = a.net.core.contacts.cookieFor(known)
  lab.nowMs++
  for (const packet of [response, request, { ...response, clock }, { ...request, clock }]) {
    a.net.core.receive(known, encode(packet))
  }
  assert.equal(known.provenMs, provenMs)
  assert.deepEqual([a.net.counters.drop_forged, a.net.counters.drop_pong_unasked], [2, 1])
})

// --- earlier releases ---

test('one of two nodes that has restarted gets all our rooms back at once', async () => {
  const lab = new Lab()
  const host = await lab.join({}, { metered: true })
  for (let more = 0; more < 3; more++) await host.net.subcluster({ sharedKey: randomBytes(32) })
  await lab.pass(SETTLE_MS)
  const [node] = lab.node.cores
  const count = () => node.peers.byId.get(host.net.peerId)?.rooms?.size ?? 0
  const all = count()
  FAULTS['has restarted'](node)
  // The compiled node responds before it asks, and keeps only one join until it has our pong.
  const reply = node.reply.bind(node)
  node.reply = (to, packet) =>
    packet.type === PING ? node.clock.after(1, () => reply(to, packet)) : reply(to, packet)
  let isValidated = false
  lab.isDropped = (from, _to, datagram) => {
    const { type } = decode(datagram)
    isValidated ||= from === host && type === PONG
    return type === JOIN && !isValidated
  }
  await lab.expect(() => isValidated)
  within(await lab.until(() => count() === all), 1000)
})
