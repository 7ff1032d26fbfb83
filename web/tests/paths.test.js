/** Path management with default settings, in virtual time: 40 ms round trip. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Internet } from '../sim/internet.js'
import { randomBytes, toBytes, toHex } from '../src/base/bytes.js'
import { INTRO, STREAM, decode } from '../src/wire/packet.js'
import { IS_LONG } from './tiers.js'

const DAY_MS = 86_400_000
const peerOf = (host, other) => host.room.peers.get(other.net.peerId)
const paths = (a, b) => [peerOf(a, b)?.path, peerOf(b, a)?.path]
const arePaths = (a, b, kind) => paths(a, b).every(path => path === kind)
const within = (ms, limitMs) => assert.ok(ms <= limitMs, `took ${ms} ms`)
const symmetric = internet => ({ router: internet.router(true) })
const NATS = { direct: () => ({}), relay: symmetric }

/** Two servers and two members that have settled. `home` gives the properties of each host. */
async function meet(home = NATS.direct, options = {}) {
  const internet = new Internet(1)
  const servers = [1, 2].map(i => internet.server({ address6: `2001:db8::${i}` }))
  const peers = servers.flatMap(server => server.entries)
  const a = await internet.member({ peers, ...options }, home(internet, 0))
  const b = await internet.member({ peers, ...options }, home(internet, 1))
  await internet.pass(8000)
  return { internet, servers, peers, a, b }
}

/** Both send ten messages a second. Returns the longest gap that a disruption causes. */
async function gapAfter({ internet, a, b }, disrupt, ms = 15_000) {
  let gapMs = 0
  for (const host of [a, b]) {
    let heardMs = internet.nowMs
    host.room.on('tick', () => (heardMs = internet.nowMs))
    host.net.clock.every(100, () => {
      gapMs = Math.max(gapMs, internet.nowMs - heardMs)
      host.room.stream('tick', '', { reliable: false })
    })
  }
  await internet.pass(2200)
  disrupt()
  await internet.pass(ms)
  assert.ok(![...a.events, ...b.events].includes('#leave'))
  return gapMs
}

async function assertArrives({ internet, a, b }, size = 5000) {
  let received
  b.room.on('data', message => (received = message))
  await peerOf(a, b).emit('data', new Uint8Array(size))
  await internet.until(() => received, 10_000)
  assert.equal(received?.length, size)
}

// --- failover ---

test('a blocked direct path is replaced by a relay, and used again when it returns', async () => {
  const world = await meet()
  const { internet, a, b } = world
  const changes = []
  peerOf(a, b).on('#path', path => changes.push(path))
  within(await gapAfter(world, () => internet.part(a, b), 50_000), 3000)
  internet.mend()
  within(await internet.until(() => arePaths(a, b, 'direct')), 30_000)
  assert.deepEqual(changes, ['relay', 'direct'])
})

test('a path that fails in one direction is replaced', async () => {
  const world = await meet()
  const block = () => (world.internet.isDropped = (from, to) => from === world.a && to === world.b)
  within(await gapAfter(world, block), 3000)
})

test('a path that carries pings but no messages is replaced until it carries them', async () => {
  const world = await meet()
  const { internet, a, b } = world
  const changes = []
  peerOf(a, b).on('#path', path => changes.push(path))
  const isMuted = (from, to, datagram) => from === a && to === b && decode(datagram).type === STREAM
  within(await gapAfter(world, () => (internet.isDropped = isMuted), 30_000), 5000)
  internet.mend()
  within(await internet.until(() => arePaths(a, b, 'direct')), 6000)
  assert.deepEqual(changes, ['relay', 'direct'])
})

test('idle peers change paths without leaving', async () => {
  const { internet, a, b } = await meet()
  internet.part(a, b)
  await internet.pass(300_000)
  assert.deepEqual(paths(a, b), ['relay', 'relay'])
  internet.mend()
  within(await internet.until(() => arePaths(a, b, 'direct')), 30_000)
  assert.deepEqual(a.events, ['#ready', '#join'])
})

for (const i of [0, 1]) {
  test(`relayed peers survive the death of server ${i}`, async () => {
    const world = await meet(symmetric)
    within(await gapAfter(world, () => world.servers[i].crash()), 3000)
    assert.ok(!world.a.events.includes('#offline'))
  })

  test(`server ${i} stops being the relay when only the other peer loses it`, async () => {
    const world = await meet(symmetric)
    within(await gapAfter(world, () => world.internet.part(world.servers[i], world.b)), 3000)
  })
}

test('loss and long delay make nobody leave or go offline', async () => {
  const world = await meet()
  const degrade = () => Object.assign(world.internet, { loss: 0.05, delayMs: 400 })
  within(await gapAfter(world, degrade, 60_000), 3000)
  assert.ok(!world.a.events.includes('#offline'))
})

for (const [path, home] of Object.entries(NATS)) {
  test(`${path}: a new public address is noticed without any local event`, async () => {
    const world = await meet(home)
    within(await gapAfter(world, () => world.a.router.changeAddress()), 3000)
    assert.equal(world.a.net.info.address, world.a.router.address)
    assert.deepEqual(paths(world.a, world.b), [path, path])
  })

  test(`${path}: an idle laptop is reachable soon after it changes network`, async () => {
    const { internet, a, b } = await meet(home)
    let isHeard = false
    a.room.on('tick', () => (isHeard = true))
    Object.assign(a, { address: '10.0.0.2', router: internet.router() })
    b.net.clock.every(100, () => b.room.stream('tick', '', { reliable: false }))
    within(await internet.until(() => isHeard), 3000)
  })

  test(`${path}: a crashed peer leaves within 45 s, and is not listed again`, async () => {
    const { internet, a, b } = await meet(home)
    await assertArrives({ internet, a, b })
    b.crash()
    within(await internet.until(() => !a.room.peers.size), 45_000)
    await internet.pass(120_000)
    assert.deepEqual(a.events, ['#ready', '#join', '#leave'])
  })

  test(`${path}: a restarted peer never lists its former self`, async () => {
    const { internet, peers, a, b } = await meet(home)
    b.crash()
    const again = await internet.member({ peers }, { router: b.router })
    await internet.pass(60_000)
    assert.deepEqual([...again.room.peers.keys()], [a.net.peerId])
    assert.deepEqual(again.events, ['#ready', '#join'])
  })

  test(`${path}: a laptop is back soon after it wakes up`, async () => {
    const world = await meet(home)
    const { internet, a, b } = world
    a.sleep(600_000)
    await internet.pass(600_000)
    assert.equal(b.room.peers.size, 0)
    within(await internet.until(() => arePaths(a, b, path)), 3000)
    await internet.pass(1000)
    await assertArrives(world)
  })

  test(`${path}: an outage is reported once, and so is its end`, async () => {
    const { internet, a, b } = await meet(home)
    internet.isDropped = (...ends) => ends.includes(a)
    await internet.pass(100_000)
    assert.deepEqual([a.net.online, b.net.online], [false, true])
    internet.mend()
    within(await internet.until(() => arePaths(a, b, path)), 3000)
    assert.deepEqual(a.events, ['#ready', '#join', '#offline', '#leave', '#ready', '#join'])
  })
}

// --- clocks ---

for (const skewMs of [-DAY_MS, -3000, 35_000, DAY_MS]) {
  test(`a clock that is off by ${skewMs} ms has no effect`, async () => {
    const world = await meet((_, i) => ({ skewMs: i * skewMs }))
    await assertArrives(world)
    await world.b.room.emit('news', 'hello')
    await world.internet.pass(1000)
    assert.equal(world.a.room.history('news')[0].verified, true)
  })

  test(`a query is judged by its sender's clock, which is off by ${skewMs} ms`, async () => {
    const { internet, a, b } = await meet((_, i) => ({ skewMs: i * skewMs }))
    const { clock, peers, relay } = b.net.core // only other implementations date their queries
    const staleAfter = async ageMs => {
      const usr1 = toBytes(String(Math.round(clock.time() - ageMs)))
      b.net.core.send(peers.byId.get(a.net.peerId), { ...relay.writeQuery('0'.repeat(64)), usr1 })
      await internet.pass(100)
      return a.net.counters.drop_stale
    }
    assert.equal(await staleAfter(0), undefined)
    assert.equal(await staleAfter(2500), 1)
  })
}

// --- bootstrap ---

async function startWith(choosePeers) {
  const internet = new Internet(1)
  const [dead, server] = [internet.server(), internet.server()]
  dead.crash()
  internet.dns['good.test'] = [server.address]
  internet.dns['both.test'] = [dead.address, server.address]
  internet.dns['slow.test'] = new Promise(() => {})
  const a = await internet.member({ peers: choosePeers({ dead, server }) })
  return { internet, server, a, readyMs: await internet.until(() => a.net.isReady, 8000) }
}

for (const [name, choosePeers] of Object.entries({
  'a name that does not resolve': () => 'missing.test, good.test',
  'a lookup that hangs': () => ['slow.test', 'good.test'],
  'a dead address of a name': () => 'both.test',
  'a dead first server': ({ dead, server }) => [...dead.entries, ...server.entries]
})) {
  test(`${name} does not delay the start`, async () => {
    const { internet, server, a, readyMs } = await startWith(choosePeers)
    within(readyMs, 600)
    await internet.member({ peers: server.entries })
    within(await internet.until(() => a.room.peers.size), 2000)
  })
}

test('a single node is enough', async () => {
  within((await startWith(() => 'good.test:3511')).readyMs, 2000)
})

test('a symmetric NAT is recognized once a second node answers', async () => {
  const internet = new Internet(1)
  const servers = [internet.server(), internet.server()]
  servers[1].sleep(5000)
  const peers = servers.map(server => server.entries[0])
  const a = await internet.member({ peers }, symmetric(internet))
  within(await internet.until(() => a.net.isReady), 2000)
  within(await internet.until(() => a.net.info.natType === 5), 20_000)
})

test('a name that resolves late is explained, then used', async () => {
  const { internet, server, a } = await startWith(() => 'late.test')
  assert.match(a.net.problem.message, /cannot resolve late.test/)
  internet.dns['late.test'] = [server.address]
  within(await internet.until(() => a.net.isReady), 16_000)
})

test('a pinned node is followed to its new address', async () => {
  const byName = ({ server }) => server.entries.map(entry => ({ ...entry, address: 'good.test' }))
  const { internet, server, a } = await startWith(byName)
  internet.dns['good.test'] = [(server.address = internet.allocate())]
  await internet.member({ peers: 'good.test' })
  within(await internet.until(() => a.room.peers.size), 60_000)
})

test('a name without a peer ID is followed to another node', async () => {
  const { internet, server, a } = await startWith(() => 'good.test')
  server.crash()
  internet.dns['good.test'] = [internet.server().address]
  await internet.member({ peers: 'good.test' })
  within(await internet.until(() => a.room.peers.size), 60_000)
})

test('a pinned peer ID is never replaced', async () => {
  const { a, readyMs } = await startWith(() => ({ address: 'good.test', peerId: '1'.repeat(64) }))
  assert.equal(readyMs, Infinity)
  assert.match(a.net.problem.message, /another peer ID/)
})

// --- idle traffic ---

const SILENCE_MS = IS_LONG ? 600_000 : 240_000

for (const [path, home] of Object.entries(NATS)) {
  const limit = { direct: 20, relay: 30 }[path]
  test(`${path}: a silent room of ten costs each peer less than ${limit} MB a day [full]`, async t => {
    const internet = new Internet(1)
    const peers = internet.server().entries
    const hosts = []
    while (hosts.length < 10) hosts.push(await internet.member({ peers }, home(internet)))
    await internet.pass(60_000)
    let introductions = 0
    internet.isDropped = (_from, _to, datagram) =>
      void (introductions += decode(datagram).type === INTRO)
    for (const host of hosts) host.bytes = 0
    await internet.pass(SILENCE_MS)
    const megabytes = (Math.max(...hosts.map(host => host.bytes)) * DAY_MS) / SILENCE_MS / 1e6
    t.diagnostic(`${megabytes.toFixed(0)} MB a day`)
    assert.ok(megabytes < limit)
    assert.equal(introductions, 0)
    assert.ok(hosts.every(host => host.room.peers.size === 9 && !host.events.includes('#leave')))
  })
}

test('a metered peer neither receives nor stores packets of other applications', async () => {
  const { internet, peers, a } = await meet(NATS.direct, { metered: true })
  const ordinary = await internet.member({ peers })
  const foreign = await internet.member({ peers, clusterId: randomBytes(32) })
  await internet.pass(5000)
  const [packetId] = await foreign.room.emit('news', 'hello')
  let copies = 0
  internet.isDropped = (_, to, datagram) =>
    void (copies += to === a && toHex(decode(datagram).packetId) === toHex(packetId))
  await internet.pass(100_000)
  assert.deepEqual([copies, a.net.core.cache.entries.size], [0, 0])
  assert.equal(ordinary.net.core.cache.entries.size, 1)
})

// --- more candidates ---

const oneRouter = internet => ({ router: (internet.shared ??= internet.router()) })

test('peers behind one router connect locally, and go on without the uplink', async () => {
  const world = await meet(oneRouter)
  assert.deepEqual(paths(world.a, world.b), ['local', 'local'])
  for (const server of world.servers) server.crash()
  await world.internet.pass(300_000)
  await assertArrives(world)
})

test('peers offer the addresses that they send from', async () => {
  function interfaces() {
    return ['172.17.0.1/16', '192.168.1.99/24', `${this.address}/24`]
  }
  const { a, b } = await meet(internet => ({ ...oneRouter(internet), interfaces }))
  assert.deepEqual(paths(a, b), ['local', 'local'])
})

test('a bridge that comes and goes is no change of network', async () => {
  const { internet, a } = await meet()
  const bridges = () => (internet.nowMs % 10_000 < 5000 ? ['172.17.0.1/16'] : [])
  a.interfaces = () => [`${a.address}/24`, ...bridges()]
  await internet.pass(30_000)
  assert.equal(a.net.counters.network_changes, undefined)
})

test('localAddresses: false keeps neighbours on the relay', async () => {
  const { a, b } = await meet(oneRouter, { localAddresses: false })
  assert.deepEqual(paths(a, b), ['relay', 'relay'])
})

test('customers of one carrier do not ping addresses outside their own subnets', async () => {
  const { a, b } = await meet((internet, i) => ({ ...oneRouter(internet), address: `10.0.${i}.2` }))
  assert.deepEqual(paths(a, b), ['relay', 'relay'])
})

test('peers behind other routers do not learn a local address', async () => {
  const streams = []
  await meet(internet => {
    internet.isDropped = (_from, _to, datagram) => void streams.push(decode(datagram))
    return symmetric(internet)
  })
  const messages = streams
    .filter(({ type }) => type === STREAM)
    .map(({ message }) => toHex(message))
  assert.ok(messages.length > 0 && !messages.some(message => message.includes('06c0a801')))
})

test('dual-stack peers behind symmetric NATs connect over IPv6', async () => {
  const world = await meet((internet, i) => ({
    ...symmetric(internet),
    address6: `2001:db8:${i + 1}::2`
  }))
  assert.deepEqual(paths(world.a, world.b), ['ipv6', 'ipv6'])
  await assertArrives(world)
})

test('an IPv6-only peer reaches an IPv4-only peer through the relay', async () => {
  const world = await meet((_, i) => (i ? {} : { address: '', address6: '2001:db8:1::2' }))
  assert.equal(world.a.net.info.address, '2001:db8:1::2')
  await assertArrives(world)
})

test('a peer without an IPv4 route reaches an IPv4 literal through the NAT64 prefix', async () => {
  const internet = new Internet(1)
  const { address } = internet.server({ address6: '64:ff9b::c633:6401' })
  internet.dns['ipv4only.arpa'] = ['192.0.0.170', '64:ff9b::c000:aa']
  const interfaces = () => ['172.17.0.1/16', '2001:db8:1::2/64'] // with a container bridge
  const home = { address: '', address6: '2001:db8:1::2', interfaces }
  const a = await internet.member({ peers: address }, home)
  within(await internet.until(() => a.net.isReady), 2000)
})

// --- MTU ---

test('datagrams that are too large for the direct path take the relay', async () => {
  const world = await meet(internet => {
    internet.isDropped = (from, to, datagram) => from.net && to.net && datagram.length > 1000
  })
  await assertArrives(world)
  assert.deepEqual(paths(world.a, world.b), ['direct', 'direct'])
})

test('an event that no path carries is refused, until the path is repaired', async () => {
  const world = await meet((_, i) => (i ? {} : { maxDatagram: 1252 }))
  const publish = () => world.a.room.emit('news', new Uint8Array(5000))
  await assert.rejects(publish(), { name: 'PathMtuError', message: /above 1252/ })
  await assertArrives(world) // session frames fit
  world.a.maxDatagram = Infinity
  await world.internet.pass(630_000)
  await publish()
  within(await world.internet.until(() => world.b.room.history('news').length), 1000)
})

test("a message that the receiver's link cannot carry is refused", async () => {
  const world = await meet((_, i) => (i ? { maxDatagram: 1000 } : {}))
  await assertArrives(world, 100)
  await world.internet.pass(2000)
  const sending = peerOf(world.a, world.b).emit('data', new Uint8Array(5000))
  await assert.rejects(sending, { name: 'PathMtuError' })
})
