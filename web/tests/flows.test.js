/** Dead flows and short mappings, in virtual time. tests/lab/test_flows.py has real routers. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { PING, decode } from '../src/wire/packet.js'
import { keyOf } from '../src/core/peers.js'
import { Lab, peerOf } from './rooms.js'

const DAY_MS = 86_400_000
const portOf = host => host.net.link.flows.sockets.ipv4.main.port

/** From now on the open flows of a host lose all datagrams, until they have been idle so long. */
function spoilFlows(lab, host, timeoutMs, isSpoiled = _to => true) {
  const flows = [...host.router.flows].map(([key, { socket }]) => [socket, key.split(' ')[1]])
  const usedMs = new Map(flows.map(([socket, to]) => [`${socket.port} ${to}`, lab.nowMs]))
  const carry = lab.carry.bind(lab)
  lab.carry = (socket, to, datagram) => {
    const key = `${socket.port} ${keyOf(to)}`
    const isDead = socket.host === host && lab.nowMs - usedMs.get(key) < timeoutMs && isSpoiled(to)
    if (isDead) usedMs.set(key, lab.nowMs)
    else carry(socket, to, datagram)
  }
}

/** The time until a message of one member reaches the other. */
function timeUntilHeard(lab, from, to, limitMs) {
  let isHeard = false
  to.room.on('tick', () => (isHeard = true))
  from.net.clock.every(500, () => from.room.stream('tick', '', { reliable: false }))
  return lab.until(() => isHeard, limitMs)
}

for (const [name, sender] of Object.entries({ sends: 0, listens: 1 })) {
  test(`a client that ${name} leaves dead flows within 30 s`, async () => {
    const lab = new Lab()
    const hosts = await lab.gather({}, {})
    const before = portOf(hosts[0])
    spoilFlows(lab, hosts[0], 120_000)
    assert.ok((await timeUntilHeard(lab, hosts[sender], hosts[1 - sender])) < 30_000)
    await lab.pass(30_000)
    assert.notEqual(portOf(hosts[0]), before)
    assert.equal(peerOf(...hosts).path, 'direct')
    assert.ok(!hosts.some(host => host.events.includes('#leave')))
  })
}

test('a dead flow to one of two nodes is left, too', async () => {
  const lab = new Lab()
  const [host] = await lab.gather({})
  spoilFlows(lab, host, 120_000, to => to.port === lab.node.entries[0].port)
  await lab.pass(30_000)
  assert.equal(host.net.core.nodes.answering.length, 2)
})

for (const [timeoutMs, limitMs] of [
  [30_000, 60_000],
  [120_000, 200_000],
  [300_000, 550_000]
]) {
  test(`a fixed port stays, and works again after a timeout of ${timeoutMs} ms`, async () => {
    const lab = new Lab()
    const a = await lab.join({}, { port: 4711 })
    const b = await lab.join()
    await lab.pass(5000)
    spoilFlows(lab, a, timeoutMs)
    assert.notEqual(await timeUntilHeard(lab, a, b, limitMs), Infinity)
    assert.equal(portOf(a), 4711)
  })
}

test('an outage keeps the port', async () => {
  const lab = new Lab()
  const [host] = await lab.gather({})
  const before = portOf(host)
  lab.isolate(host)
  await lab.pass(100_000)
  lab.mend()
  await lab.pass(30_000)
  assert.deepEqual([portOf(host), host.events.at(-1)], [before, '#ready'])
})

test('mappings of 10 s cost at most 20 MB a day, and a new one few MTU probes', async t => {
  const lab = new Lab()
  const router = Object.assign(lab.router(true), { mappingMs: 10_000 })
  let probes = 0
  lab.isDropped = (_from, _to, datagram) => {
    probes += datagram.length > 1000 && decode(datagram).type === PING
  }
  const host = await lab.join({ router }, { metered: true })
  await lab.pass(240_000)
  host.bytes = 0
  await lab.pass(5000)
  lab.run(lab.nowMs + 1_200_000 - 5000)
  const megabytes = (host.bytes * DAY_MS) / 1_200_000 / 1e6
  t.diagnostic(`${megabytes.toFixed(1)} MB a day, ${probes} probes`)
  assert.ok(megabytes < 20 && probes < 39)
})

for (const keepAliveMs of [50, 3_600_000]) {
  test(`a keep-alive of ${keepAliveMs} ms keeps a client in its room`, async () => {
    const lab = new Lab()
    const a = await lab.join({}, { keepAliveMs })
    const b = await lab.join()
    await lab.pass(5000)
    lab.run(lab.nowMs + 600_000 - 5000)
    assert.deepEqual([a.events, b.events], Array(2).fill(['#ready', '#join']))
    const [node] = lab.node.cores
    assert.ok(lab.nowMs - node.peers.byId.get(a.net.peerId).pingedMs < 40_000)
  })
}
