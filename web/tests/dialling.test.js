import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Host, Internet, VirtualClock } from '../sim/internet.js'
import { GatewayLink } from '../src/browser/gateway.js'
import { Encryption, network } from '../src/index.js'

const web = { port: 3515, fingerprint: '0'.repeat(64) }
const peers = [{ address: '127.0.0.1', port: 3511, peerId: '1'.repeat(64), web }]

test('a page reports an exception of the browser and dials again', async t => {
  globalThis.RTCPeerConnection = t.mock.fn(function () {
    throw new Error('Cannot create so many PeerConnections')
  })
  const net = await network({ clusterId: await Encryption.createClusterId(), peers })
  t.after(() => net.close())

  while (RTCPeerConnection.mock.callCount() < 2) await new Promise(done => setTimeout(done, 50))

  await assert.rejects(net.ready(1), { name: 'UnreachableError', message: /so many/ })
  assert.equal(net.direct.open('2'.repeat(64), { address: '127.0.0.1', port: 9000 }), null)
  assert.equal(net.counters.dial_failed, 1)
})

test('a page changes between gateways whose certificates exclude each other', async t => {
  let accepted // as in Firefox, only one connection at a time passes the certificate check
  let alive = '127.0.0.1'
  globalThis.RTCPeerConnection = class {
    channel = {}
    createDataChannel = () => this.channel
    setLocalDescription() {}
    setRemoteDescription({ sdp }) {
      if (!sdp.includes(alive)) return
      this.iceConnectionState = 'connected'
      this.oniceconnectionstatechange()
      if (accepted) {
        this.sctp = { transport: { state: 'failed' } }
        return this.channel.onclose()
      }
      accepted = this
      const greeting = { address: alive, port: 20_000, natType: 15, time: Date.now() }
      this.channel.onmessage({ data: Buffer.from('\0'.repeat(6) + JSON.stringify(greeting)) })
    }
    close() {
      if (accepted === this) accepted = undefined
    }
  }
  const both = [...peers, { ...peers[0], address: '127.0.0.2', peerId: '2'.repeat(64) }]
  const net = await network({ clusterId: await Encryption.createClusterId(), peers: both })
  t.after(() => net.close())

  for (alive of ['127.0.0.1', '127.0.0.2']) {
    while (net.info.address !== alive && !net.problem)
      await new Promise(done => setTimeout(done, 50))
  }

  assert.deepEqual([net.info.address, net.problem], ['127.0.0.2', null])
})

for (const [outcome, lookup] of Object.entries({
  fails: () => Promise.reject(new Error('offline')),
  'gives no address': async () => ['a=injected', null]
})) {
  test(`a page reports a lookup that ${outcome}, and repeats it`, async t => {
    globalThis.RTCPeerConnection = class {
      close() {}
    }
    const options = { peers: { ...peers[0], address: 'node.test' }, lookup: t.mock.fn(lookup) }
    const net = await network({ clusterId: await Encryption.createClusterId(), ...options })
    t.after(() => net.close())

    while (options.lookup.mock.callCount() < 2) await new Promise(done => setTimeout(done, 50))

    await assert.rejects(net.ready(1), { name: 'UnreachableError', message: /resolve node.test/ })
  })
}

test('a dial that fails beside an open connection does not report an outage', async t => {
  globalThis.RTCPeerConnection = class {
    channel = {}
    createDataChannel = () => this.channel
    setLocalDescription() {}
    setRemoteDescription() {
      const greeting = { address: '127.0.0.1', port: 20_000, natType: 15, time: Date.now() }
      this.channel.onmessage({ data: Buffer.from('\0'.repeat(6) + JSON.stringify(greeting)) })
    }
    addIceCandidate = async () => {}
    close() {}
  }
  const world = new Internet(1)
  const clock = new VirtualClock(new Host(world))
  const lookup = t.mock.fn(async () => [])
  const both = [...peers, { ...peers[0], address: 'node.invalid', peerId: '2'.repeat(64) }]
  const link = Object.assign(new GatewayLink({ peers: both, lookup }, clock), {
    failed: t.mock.fn()
  })
  await world.pass(4000)

  link.stalled()
  await world.pass(1000)

  assert.ok(lookup.mock.callCount() > 0)
  assert.equal(link.failed.mock.callCount(), 0)
})

test('without WebRTC and without a URL, ready() says so at once', async t => {
  delete globalThis.RTCPeerConnection
  const net = await network({ clusterId: await Encryption.createClusterId(), peers })
  t.after(() => net.close())

  await assert.rejects(net.ready('1h'), /pass the URL of the node/)
})
