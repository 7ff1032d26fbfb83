/** A client that uses only events has no peer. tests/rooms/test_standby.py has the same for Python. */

import assert from 'node:assert/strict'
import { mock, test } from 'node:test'
import { openState } from '../src/delivery/state/state.js'
import { followUrls } from '../src/directory.js'
import { Client } from '../src/rooms/client.js'
import { LogService } from './logservice.js'
import { Lab, memoryDisk } from './rooms.js'

const SECRET = 'a secret of enough length'
const SERVER = 'https://node.test'
mock.method(console, 'warn', () => {})

const hasPeer = ({ sockets }) => sockets.length > 0

class Site extends Lab {
  service = new LogService(this)
  listing = { version: 1, peers: this.node.entries, log: { version: 1 } }
  status = 200
  fetches = 0

  /** A host whose `room` is that of a client with a URL. */
  async enter(options, disk) {
    const state = await openState(disk && 'disk', async () => disk)
    const identity = await state.identify({ clusterId: new Uint8Array(32) })
    const settings = { peers: SERVER, ...identity, ...options }
    const host = await this.member(settings, { contactMs: 15_000, state })
    const get = () => {
      this.fetches++
      return { status: this.status, chunks: [Buffer.from(JSON.stringify(this.listing))] }
    }
    host.net.link.use = () => {} // the virtual link has no fallback transports
    await followUrls(host.net, () => ({ get, dial: () => this.service.dial(host) }))
    host.room = await new Client(host.net, 'app').join(SECRET)
    await this.pass(1000)
    return host
  }

  setDown(isDown) {
    this.service.isDown = isDown
    this.service.cut()
  }

  /** As a NAT that has forgotten the open connections. */
  silenceConnections() {
    for (const socket of this.service.sockets) socket.send = () => {}
  }
}

test('events and a later outage start no peer', async () => {
  const site = new Site()
  const host = await site.enter()

  site.setDown(true)
  await site.pass(30_000)
  site.setDown(false)
  await site.wait(host.room.send('said', 1))
  await site.wait(host.room.client.close())

  assert.ok(host.room.client.network.isClosed)
  assert.deepEqual([hasPeer(host), site.fetches], [false, 1])
})

const REASONS = {
  'a host name': () => ({ peers: [SERVER, 'other.test'] }),
  'a port': () => ({ port: 4000 }),
  'history: false': () => ({ history: false }),
  'a server without history': site => void delete site.listing.log,
  'an outage of history': site => site.setDown(true),
  'an outage of the URL': site => void (site.status = 502)
}
for (const [reason, arrange] of Object.entries(REASONS)) {
  test(`the peer starts at once with ${reason}`, async () => {
    const site = new Site()

    assert.ok(hasPeer(await site.enter(arrange(site))))
  })
}

test('of the saved events, only those of the lower layer start the peer', async () => {
  const site = new Site()
  const disk = memoryDisk()
  const { room } = await site.enter({}, disk)
  site.setDown(true)
  await site.wait(room.queue('said', 1))
  const withQueued = disk.copy()
  const lower = await room.client.network.subcluster({ sharedKey: new Uint8Array(32) })
  await site.wait(lower.emit('news', 'unsent'))
  const withEmitted = disk.copy()
  site.setDown(false)

  assert.ok(!hasPeer(await site.enter({}, withQueued)))
  assert.ok(hasPeer(await site.enter({}, withEmitted)))
})

test('a late start reports no outage, wherever it falls between two ticks', async () => {
  const site = new Site()
  const host = await site.enter()
  await site.pass(990)

  await site.wait(host.room.client.network.ready())

  assert.deepEqual([...new Set(host.events)], ['#ready'])
})

test('the first list and the first broadcast wait for a slow start', async () => {
  const site = new Site()
  const first = await site.enter()
  first.room.setPresence('first')
  const late = await site.enter()
  const sizes = []
  late.maxDatagram = 0

  late.room.onMembers(members => sizes.push(members.length))
  const reached = late.room.broadcast('news', 1)
  await site.pass(6000)
  late.maxDatagram = Infinity

  assert.equal(await site.wait(reached), 1)
  await site.expect(() => sizes.length)
  assert.equal(sizes[0], 1)
})

test('the timeouts of a first call and broadcast leave out the start', async () => {
  const site = new Site()
  const first = await site.enter()
  first.room.handle('echo', call => call.data)
  const late = await site.enter()
  late.maxDatagram = 0

  const results = Promise.all([
    late.room.call(first.room.client.id, 'echo', 'hi', { timeoutMs: 2000 }),
    late.room.broadcast('news', 1, { timeoutMs: 2000 })
  ])
  await site.pass(2500)
  late.maxDatagram = Infinity

  assert.deepEqual(await site.wait(results), ['hi', 1])
})

test('a client with a state keeps its timeouts while the server is silent', async () => {
  const site = new Site()
  site.service.dial = () => Object.assign(new EventTarget(), { close() {} })
  const host = await site.enter({}, memoryDisk())
  host.maxDatagram = 0
  let code

  host.room.call('a'.repeat(64), 'echo', 1, { timeoutMs: 1000 }).catch(error => (code = error.code))
  await site.pass(1100)

  assert.equal(code, 'not_found')
})

for (const wasConnected of [false, true]) {
  test(`a silent server does not delay the first list (connected: ${wasConnected})`, async () => {
    const site = new Site()
    const dialInVain = () => Object.assign(new EventTarget(), { close() {} })
    if (!wasConnected) site.service.dial = dialInVain
    const host = await site.enter({}, memoryDisk())
    site.silenceConnections()
    host.maxDatagram = 0
    const lists = []

    host.room.onMembers(members => lists.push(members))
    await site.pass(6000)

    assert.deepEqual(lists, [[]])
  })
}

test('history does not stand in right after a slow first contact', async () => {
  const site = new Site()
  const dial = site.service.dial.bind(site.service)
  let greet
  site.service.dial = host => {
    const socket = dial(host)
    const send = socket.send.bind(socket)
    socket.send = frame => (greet = () => (socket.send = send)(frame))
    return socket
  }
  const host = await site.enter()

  greet()
  await site.expect(() => host.net.log.connection)

  assert.ok(!host.room.client.network.online)
})

test('a network that is first read late is online, unless its peer fails', async () => {
  const site = new Site()
  const host = await site.enter()
  host.maxDatagram = 0

  assert.ok(host.room.client.network.online)
  await site.expect(() => !host.room.client.network.online, 16_000)
})

const SIGNS = {
  'a new address': host => (host.address = '192.168.7.2'),
  'a suspend': host => (host.skewMs += 60_000),
  'a response that does not come': host => host.room.send('said', 1)
}
for (const [sign, cause] of Object.entries(SIGNS)) {
  test(`a dead connection is replaced soon after ${sign}`, async () => {
    const site = new Site()
    const host = await site.enter()
    const { log } = host.net
    const dead = log.connection
    site.silenceConnections()

    cause(host)

    await site.expect(() => log.connection && log.connection !== dead, 4000)
    assert.ok(!hasPeer(host))
  })
}

test('a server that is slow for new connections too keeps its client', async () => {
  const site = new Site()
  const { room } = await site.enter()
  site.silenceConnections()
  site.service.dial = () => Object.assign(new EventTarget(), { close() {} })

  room.send('said', 1)
  await site.pass(10_000)

  assert.equal(room.status.code, 'online')
})

test('a client that listens and then asks gets every piece of the answer', async () => {
  const site = new Site()
  const bot = await site.enter()
  bot.room.setPresence('bot')
  bot.room.on('asked', () => [1, 2, 3].forEach(piece => bot.room.broadcast('piece', piece)))
  const asker = await site.enter()
  const pieces = []
  site.loss = 0.05

  asker.room.onBroadcast('piece', ({ data }) => pieces.push(data))
  await site.wait(asker.room.send('asked', null, { timeoutMs: 300 }))

  await site.expect(() => pieces.length === 3, 5000)
})

/** Its peer reaches no node, so the discovery outlasts the hold. */
async function askAfterListening(site) {
  const host = await site.enter()
  host.maxDatagram = 0
  host.room.onBroadcast('piece', () => {})
  const asking = host.room.send('asked')
  await site.pass(1000)
  assert.equal(host.room.queued, 1)
  return { room: host.room, asking }
}

test('the first listener for broadcasts holds events back once, and briefly', async () => {
  const site = new Site()
  const { room, asking } = await askAfterListening(site)
  await site.wait(asking, 2500)

  room.onBroadcast('other', () => {})

  await site.wait(room.send('asked'), 500)
})

const ENDINGS = {
  'flush()': room => room.flush(),
  'close()': room => room.close(),
  "the network's flush()": room => room.client.network.flush(),
  "the network's close()": room => room.client.network.close()
}
for (const [name, end] of Object.entries(ENDINGS)) {
  test(`a hold ends with ${name}`, async () => {
    const site = new Site()
    const { room, asking } = await askAfterListening(site)

    end(room)

    assert.ok((await site.wait(asking, 500)).cursor)
  })
}

test('a hold spares earlier events and other rooms', async () => {
  const site = new Site()
  const host = await site.enter({}, memoryDisk())
  const other = await host.room.client.join('another secret of enough length')
  host.maxDatagram = 0
  const earlier = host.room.send('said')

  host.room.onBroadcast('piece', () => {})

  await site.wait(Promise.all([earlier, other.send('said')]), 500)
})
