import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { after, test } from 'node:test'
import { fromHex, randomBytes, toBytes, toHex, toText } from '../src/base/bytes.js'
import { Clock } from '../src/base/clock.js'
import { Core } from '../src/core/core.js'
import { SERVES_ROOMS } from '../src/core/pages.js'
import { INTRO, PING, PONG, PUBLISH, SYNC, decode, encode } from '../src/wire/packet.js'
import { decodeSummary, encodeSummary, summarize } from '../src/wire/summary.js'

const ROOMS = JSON.parse(readFileSync(new URL('../../tests/policy/rooms.json', import.meta.url)))
const NODE = { address: '192.0.2.1', port: 3511, peerId: 'a'.repeat(64) }
const ATTACKER = { address: '203.0.113.66', port: 9000 }

/** A core, and what it sends. */
function start(program) {
  const clock = new Clock()
  after(() => clock.stop())
  const sent = []
  const link = { address: '', port: 0, natType: 31, send: (to, data) => sent.push([to, data]) }
  const options = { peerId: 'f'.repeat(64), clock, link, indexed: [NODE], cacheBytes: 1e6 }
  const core = new Core(
    { ...options, keepAliveMs: 30_000, maxPeers: 8, clusterId: new Uint8Array(32) },
    program
  )
  return { core, sent }
}

test('invented packets do not keep a newcomer from the stored ones', () => {
  const { core, sent } = start({})
  core.peers.add(ATTACKER, core.clock.now())
  for (const peer of core.peers) peer.provenMs = core.clock.now()
  const packetIds = Array.from({ length: 100 }, () => randomBytes(32))
  for (const packetId of packetIds) {
    core.receive(ATTACKER, encode({ type: PUBLISH, packetId, message: randomBytes(9) }))
  }
  assert.equal(core.cache.byId.size, packetIds.length)
  sent.length = 0

  const theirs = summarize(packetIds.map(toHex).sort())
  core.receive(NODE, encode({ type: SYNC, message: encodeSummary(theirs) }))
  const asked = sent.map(([to, data]) => [to.port, decodeSummary(decode(data).message)])
  assert.equal(asked.length, theirs.buckets.filter(Boolean).length)
  for (const [port, summary] of asked) {
    assert.equal(port, NODE.port)
    assert.ok(summary.buckets.every(bucket => bucket === null))
  }
})

test('a peer that takes another name has left under the old one', () => {
  const left = []
  const { core, sent } = start({ left: id => left.push(id) })
  const names = ['b', 'c', 'd'].map(digit => digit.repeat(64))
  core.receive(ATTACKER, encode({ type: PING, json: { requesterPeerId: names[0] } }))
  const { pingId } = sent.map(([, data]) => decode(data).json).find(json => json.pingId)
  for (const responderPeerId of names) {
    const json = { requesterPeerId: core.id, responderPeerId, pingId }
    core.receive(ATTACKER, encode({ type: PONG, json }))
  }
  assert.deepEqual(left, names.slice(0, 2))
})

test('nothing is sent to port 0', () => {
  const { core, sent } = start({})
  core.receive({ ...ATTACKER, port: 0 }, encode({ type: PING, json: { requesterPeerId: 'b' } }))
  assert.deepEqual(sent, [])
})

/** Hands the core a packet of its cluster. */
function hear({ core }, from, packet) {
  const { clusterId } = core
  core.receive(from, encode({ clusterId, packetId: randomBytes(32), ...packet }))
}

/** An endpoint answers a ping, by any name. */
function prove(page, from, id, natType = 31) {
  const { core } = page
  const names = { requesterPeerId: core.id, responderPeerId: id }
  const pingId = core.contacts.pingId(from)
  hear(page, from, { type: PONG, json: { ...names, natType, isConnection: true, pingId } })
  return core.peers.at(from)
}

function introduce(page, from, { id, natType, address, port }, subclusterId) {
  const names = { requesterPeerId: id, responderPeerId: page.core.peers.at(from).id }
  hear(page, from, { type: INTRO, subclusterId, json: { ...names, natType, address, port } })
  return new Promise(resolve => setTimeout(resolve, 10))
}

function waysTo({ core, sent }, id) {
  sent.length = 0
  core.relay.stream(id, randomBytes(100))
  return sent.map(([to]) => to.address)
}

test('only our own peers get the time in an introduction', () => {
  const page = start({})
  const { core, sent } = page
  const reference = prove(page, { address: '198.51.100.7', port: 9000 }, 'b'.repeat(64))
  const ours = prove(page, { address: '198.51.100.8', port: 9000 }, 'c'.repeat(64))
  ours.cookie = 77_777
  core.joins.membersOf = () => [ours]
  sent.length = 0

  core.joins.introduce({ sender: reference, hops: 1, sig: new Uint8Array(1) }, 'room')

  const sizes = sent.map(([to, data]) => [to.id, decode(data).usr1.length])
  assert.deepEqual(Object.fromEntries(sizes), { [ours.id]: 13, [reference.id]: 1 })
})

test('packets without the cookie of their sender are dropped', () => {
  const page = start({ ready() {} })
  const { core, sent } = page
  const { peerId: requesterPeerId, ...place } = NODE
  prove(page, place, requesterPeerId)
  hear(page, place, { type: PING, json: { requesterPeerId } })
  const clock = decode(sent.at(-1)[1]).clock
  const answersTo = packet => {
    sent.length = 0
    hear(page, NODE, {
      type: SYNC,
      message: encodeSummary(summarize(['ab'.repeat(32)])),
      ...packet
    })
    return sent.length
  }
  assert.equal(answersTo({}), 1, 'reference peers have no cookies')
  hear(page, place, { type: PING, clock, json: { requesterPeerId, natType: 31 } })
  assert.equal(answersTo({}), 0)
  assert.equal(answersTo({ clock: clock + 1 }), 0)
  assert.equal(answersTo({ clock }), 1)
  assert.equal(core.counters.drop_forged, 2)
})

/** A page that reaches a member by proxy only, because no NAT lets them meet. */
function startWithMember() {
  const page = start({ ready() {}, joined() {}, left() {} })
  const member = { id: 'b'.repeat(64), address: '198.51.100.9', port: 9000, natType: 5 }
  const subclusterId = randomBytes(32)
  page.core.link.natType = 5
  page.core.subscribe(subclusterId)
  prove(page, NODE, NODE.peerId)
  return { page, member, subclusterId }
}

test('a name belongs to the place where a well-known peer introduces it', async () => {
  const { page, member, subclusterId } = startWithMember()
  for (let i = 0; i < 2; i++) {
    prove(page, ATTACKER, member.id)
    await introduce(page, NODE, member, subclusterId)
    prove(page, ATTACKER, member.id)
    assert.deepEqual(waysTo(page, member.id), [NODE.address])
  }
  prove(page, member, member.id)
  assert.deepEqual(waysTo(page, member.id), [member.address])
  page.core.peers.byId.get(member.id).missed = 1
  prove(page, ATTACKER, member.id)
  assert.deepEqual(waysTo(page, member.id), [member.address])
})

test('a neighbour at the same address cannot take a name', async () => {
  const { page, member, subclusterId } = startWithMember()
  const neighbour = { ...member, port: 9001 }
  member.natType = 31
  prove(page, neighbour, member.id)
  await introduce(page, NODE, member, subclusterId)
  prove(page, member, member.id)
  prove(page, neighbour, member.id)
  assert.equal(page.core.peers.byId.get(member.id).port, member.port)
})

test('an endpoint whose name is refused is not asked again for each ping', () => {
  const page = start({})
  prove(page, ATTACKER, NODE.peerId)
  page.sent.length = 0
  for (let i = 0; i < 10; i++) {
    hear(page, ATTACKER, { type: PING, json: { requesterPeerId: NODE.peerId } })
  }
  const questions = page.sent.filter(([, data]) => decode(data).type === PING)
  assert.equal(questions.length, 1)
})

test('a proxy that is gone is replaced', async () => {
  const { page, member, subclusterId } = startWithMember()
  const others = [ATTACKER, { address: '203.0.113.67', port: 9000 }]
  for (const [i, other] of others.entries()) {
    prove(page, other, `${i}`.repeat(64))
    await introduce(page, other, member, subclusterId)
    assert.deepEqual(waysTo(page, member.id), [other.address])
    page.core.peers.at(other).provenMs = -Infinity
  }
})

test('one machine with many ports leaves room for others', () => {
  const page = start({ left() {} })
  for (let port = 9000; port < 9020; port++) {
    prove(page, { ...ATTACKER, port }, toHex(randomBytes(32)))
  }
  assert.ok(prove(page, { address: '198.51.100.9', port: 9000 }, 'b'.repeat(64)))
  assert.ok(page.core.peers.at(NODE))
})

test('a short cluster ID is not ours, even if ours only adds zeros to it', async () => {
  const heard = []
  const note = event => heard.push(event)
  const page = start({ ready() {}, joined: note, received: note })
  const { peerId, ...node } = NODE
  const subclusterId = randomBytes(32)
  const short = { clusterId: new Uint8Array(4), subclusterId }
  prove(page, node, peerId)
  page.core.subscribe(subclusterId)
  const names = { requesterPeerId: 'b'.repeat(64), responderPeerId: peerId }

  hear(page, node, { ...short, type: INTRO, json: { ...names, ...ATTACKER, natType: 31 } })
  hear(page, node, { ...short, type: PUBLISH, message: randomBytes(9) })
  await new Promise(resolve => setTimeout(resolve, 10))
  assert.deepEqual(heard, [])

  hear(page, node, { subclusterId, type: PUBLISH, message: randomBytes(9) })
  assert.equal(heard.length, 1)
})

for (const { reason, members, strangers, copies } of ROOMS.lastCopies) {
  test(`an ${reason} packet goes to ${copies} of ${strangers} strangers beside ${members} members`, () => {
    const { page, subclusterId } = startWithMember()
    const { core, sent } = page
    const [subcluster] = core.subclusters.keys()
    const peers = Array.from({ length: members + strangers }, (_, i) => {
      const place = { address: `198.51.${i}.1`, port: 9000 }
      return prove(page, place, toHex(randomBytes(32)))
    })
    for (const peer of peers.slice(0, members)) peer.subclusters.add(subcluster)
    const packetId = randomBytes(32)
    core.program.received = () => {}
    core.cache.bytesMax = 1024
    hear(page, NODE, { type: PUBLISH, subclusterId, packetId, ttl: 5000 })
    sent.length = 0

    if (reason === 'evicted') hear(page, NODE, { type: PUBLISH, subclusterId, ttl: 60_000 })
    core.relay.spreadExpired(core.cache.expire(core.clock.now() + 10_000))

    const receivers = sent.filter(([, data]) => toHex(decode(data).packetId) === toHex(packetId))
    assert.ok(!core.cache.byId.has(toHex(packetId)))
    assert.equal(receivers.length, copies)
    assert.ok(receivers.every(([to]) => peers.slice(members).includes(core.peers.at(to))))
  })
}

/** Plays the vectors' times in steps of ten seconds. Returns the packets that the node then gets. */
function resupply({ fullness, outagesS }, prepare = () => {}) {
  const { arrivalsS, nowS } = ROOMS.resupplies
  const page = start({ ready() {}, left() {} })
  const { core, sent } = page
  const startMs = core.clock.now()
  for (let s = 0; s <= nowS; s += 10) {
    core.clock.now = () => startMs + 1000 * s
    if (!outagesS.some(([from, to]) => from <= s && s < to)) prove(page, NODE, NODE.peerId)
    const packet = { type: PUBLISH, packetId: randomBytes(32), message: toBytes(`${s}`) }
    if (arrivalsS.includes(s)) core.cache.add(decode(encode(packet)), true, core.clock.now())
    prepare(core, s)
  }
  core.peers.at(NODE).traits = SERVES_ROOMS
  core.sync.beginResupply()
  sent.length = 0
  hear(page, NODE, { type: SYNC, usr2: fromHex(fullness), message: encodeSummary(summarize([])) })
  while (core.sync.jobs.size) core.sync.work()
  const packets = sent.map(([, data]) => decode(data)).filter(({ type }) => type === PUBLISH)
  return packets.map(({ message }) => Number(toText(message))).sort((a, b) => a - b)
}

for (const row of ROOMS.resupplies.cases) {
  test(`a resupply follows the vectors: ${row.name}`, () => {
    assert.deepEqual(resupply(row), row.sent)
  })
}

test('a full node gets an old event that a member has confirmed in its place', () => {
  const publish = (core, s) => {
    if (s !== 500) return
    const subclusterId = randomBytes(32)
    core.subscribe(subclusterId)
    const member = prove({ core }, { address: '198.51.100.9', port: 9000 }, 'b'.repeat(64))
    member.cookie = 77_777
    member.subclusters.add([...core.subclusters.keys()][0])
    const { clusterId } = core
    const packet = { clusterId, subclusterId, packetId: randomBytes(32), message: toBytes('500') }
    core.relay.publish(encode({ type: PUBLISH, ...packet }), 4)
  }

  assert.deepEqual(resupply(ROOMS.resupplies.cases[1], publish), [500, 2950])
})
