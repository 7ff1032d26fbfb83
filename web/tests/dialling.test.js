import assert from 'node:assert/strict'
import { test } from 'node:test'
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
