/** A peer inside a host application. tests/peer/test_find.py has lookups at a real node. */

import assert from 'node:assert/strict'
import fs from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { logChanges } from '../src/changes.js'
import { network } from '../src/node.js'
import { Lab, peerOf } from './rooms.js'

test('network() waits for a state that another peer still has', async t => {
  const state = fs.mkdtempSync(join(tmpdir(), 'srpnode-'))
  t.after(() => fs.rmSync(state, { recursive: true }))
  const options = {
    clusterId: new Uint8Array(32),
    peers: '127.0.0.1:9',
    address: '127.0.0.1',
    state
  }
  Object.assign(options, { tcpFallback: false })
  const old = await network(options)
  const successor = network({ ...options, timeoutMs: '1min' })

  await assert.rejects(network({ ...options, timeoutMs: 300 }), /StateError.*in use/)
  await old.close()

  assert.equal((await successor).peerId, old.peerId)
  await (await successor).close()
})

test('an outage and a change of transport are one line each', async () => {
  const lab = new Lab()
  const [a] = await lab.gather({})
  const lines = []
  logChanges(a.net, line => lines.push(line.split(': ')[1]))

  lab.isolate(a)
  await lab.pass(200_000)
  lab.isolate(null)
  await lab.expect(() => a.net.online)
  Object.defineProperty(a.net.link, 'transport', { value: 'tcp' })
  await lab.pass(5000)

  assert.deepEqual(lines, ['offline', 'online again', 'the transport changed from udp to tcp'])
})

test('find() returns a member, or says why it cannot', async () => {
  const lab = new Lab()
  const [a, b] = await lab.gather({}, {})

  assert.equal(await a.room.find(b.net.peerId.toUpperCase()), peerOf(a, b))
  assert.equal(await a.room.find(b.net.publicKey), peerOf(a, b))
  await assert.rejects(a.room.find('alice'), /peer ID/)
  await assert.rejects(a.room.find(new Uint8Array(31)), /public key/)
  await assert.rejects(a.room.find(new Uint8Array(32), 1), /UnreachableError.*not found/)
  await assert.rejects(a.room.find('ab'.repeat(32), 1), /from join\(\), decode/)
  const waiting = a.room.find(new Uint8Array(32))
  a.room.leave()
  await assert.rejects(waiting, { name: 'ClosedError' })
})

test('the default publish rate is that of Python for one server', async () => {
  const rates = []
  for (const peers of [['127.0.0.1:9'], ['127.0.0.1:9', '127.0.0.2:9']]) {
    const options = { clusterId: new Uint8Array(32), address: '127.0.0.1', tcpFallback: false }
    const net = await network({ ...options, peers })
    rates.push(net.options.publishPerMinute)
    await net.close()
  }

  assert.deepEqual(rates, [900, 1800])
})

test('a frame asks the host page for members, and once for a shared room', async t => {
  const [peerId, subclusterId] = ['ab'.repeat(32), new Uint8Array(32)]
  const results = { start: {}, join: subclusterId }
  const operations = []
  const serve = port => {
    t.after(() => port.close())
    port.onmessage = ({ data: { id, member, number, operation } }) => {
      operations.push(operation)
      if (operation === 'find') port.postMessage({ event: 'join', id, peerId: member })
      port.postMessage({ number, result: results[operation] })
    }
  }
  globalThis.parent = { postMessage: (text, origin, [port]) => serve(port) }
  const hosted = await import('../src/hosted.js')
  const net = await hosted.network({ clusterId: subclusterId })
  const takeShare = async sharedKey => (await net.subcluster({ sharedKey })).share()
  takeShare(subclusterId).then(share => share.leave())
  const { room } = await takeShare(new hosted.Message(subclusterId)) // a key from an event

  assert.equal((await room.find(peerId)).peerId, peerId)
  assert.deepEqual(operations, ['start', 'join', 'find'])
})

for (const [name, refused, expected] of [
  ['replies while close() waits for it', '', ['stop', 'emit', 'finish', 'settle', 'leave']],
  ['keeps its event if an old host page takes no reply', 'stop', ['stop', 'leave', 'settle']]
]) {
  test(`the listener of a frame ${name}`, async t => {
    const key = new Uint8Array(32)
    const results = { start: {}, join: key, settle: true, older: [] }
    const operations = []
    let port
    globalThis.parent = { postMessage: (text, origin, ports) => ([port] = ports) }
    const hosted = await import(`../src/hosted.js?refused=${refused}`)
    t.after(() => port.close())
    port.onmessage = ({ data: { number, operation } }) => {
      if (operation !== 'older') operations.push(operation)
      const error = operation === refused && { name: 'TypeError' }
      port.postMessage({ number, result: results[operation], error })
    }
    const net = await hosted.network({ clusterId: key })
    const room = await net.subcluster({ key })
    const roundTrip = () => room.courier.reader.older()
    port.postMessage({ event: 'message', id: room.id, bytes: key, fields: {}, receipt: 1 })
    await new Promise(started =>
      room.on('#message', async () => {
        started()
        await new Promise(resolve => room.on('#closed', resolve))
        await roundTrip()
        await room.emit('reply', '').catch(() => {})
      })
    )

    await Promise.all([net.close(), net.close()])
    await roundTrip()

    assert.deepEqual(operations, ['start', 'join', ...expected])
  })
}
