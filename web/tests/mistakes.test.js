import assert from 'node:assert/strict'
import { test } from 'node:test'
import { inspect } from 'node:util'
import { Doc } from 'yjs'
import { Encryption, network } from '../src/node.js'
import { SrpProvider } from '../src/yjs.js'
import { Lab, memoryDisk } from './rooms.js'
import { Service } from './scripted.js'

const peers = '127.0.0.1:9'
const clusterId = await Encryption.createClusterId('test')

test('a wrong cluster ID is named with its remedy', async () => {
  await assert.rejects(network({ clusterId: 'chat', peers }), /not String.*createClusterId/)
  await assert.rejects(network({ clusterId: new Uint8Array(33), peers }), /32 bytes, not 33/)
  await assert.rejects(network({ peers }), /clusterId must be 1 to 32 bytes, not undefined/)
  await assert.rejects(network(), /clusterId must be 1 to 32 bytes, not undefined/)
})

test('a forgotten await is named', async () => {
  const pending = Encryption.createClusterId('test')
  await assert.rejects(network({ clusterId: pending, peers }), /not Promise: pass await/)
})

test('empty peers suggest a URL', async () => {
  await assert.rejects(network({ clusterId, peers: [] }), /peers is empty: pass the server's URL/)
  await assert.rejects(network({ clusterId }), /peers is empty: pass the server's URL/)
})

test('signing keys that are no pair are named', async () => {
  const signingKeys = Encryption.createKeyPair()
  await assert.rejects(network({ clusterId, peers, signingKeys }), /must be a key pair: pass await/)
})

test('a wrong key, event name or lifetime is named with its remedy', async t => {
  const net = await network({ clusterId, peers, address: '127.0.0.1', tcpFallback: false })
  t.after(() => net.close(0))
  await assert.rejects(net.subcluster({ sharedKey: 'secret' }), /createSharedKey/)
  await assert.rejects(net.subcluster(new Uint8Array(32)), /pass { sharedKey }/)
  await assert.rejects(net.inbox('ab'.repeat(32)), /not String: decode it first/)
  const room = await net.subcluster({ sharedKey: await Encryption.createSharedKey() })
  await assert.rejects(room.emit('#join', 1), /must be a non-empty string/)
  await assert.rejects(room.emit('said', 1, { ttlMs: '7d' }), /use history/)
})

test('a mistyped event causes a warning', async t => {
  const warn = t.mock.method(console, 'warn', () => {})
  const net = await network({ clusterId, peers, address: '127.0.0.1', tcpFallback: false })
  t.after(() => net.close(0))
  const room = await net.subcluster({ sharedKey: await Encryption.createSharedKey() })
  for (const event of ['#join', 'joined', '#joined']) room.on(event, () => {})
  const warnings = warn.mock.calls.map(call => call.arguments[0]).filter(text => /event/.test(text))
  assert.equal(warnings.length, 1)
  assert.match(warnings[0], /there is no event '#joined': use .*#join,/)
})

function recordWarnings(t) {
  const lines = []
  t.mock.method(console, 'warn', line => lines.push(line))
  return lines
}

test('the secret of an unset variable opens only a public room', async t => {
  const lines = recordWarnings(t)
  const lab = new Lab()
  const { net } = await lab.join()
  await Encryption.createSharedKey()
  await Encryption.createKeyPair(undefined)
  assert.deepEqual(lines, [])

  for (const secret of [undefined, 'TEST']) {
    await net.subcluster({ sharedKey: await Encryption.createSharedKey(secret) })
  }
  for (const secret of ['', 'undefined']) {
    const sharedKey = await Encryption.createSharedKey(secret)
    await assert.rejects(net.subcluster({ sharedKey }), RegExp(`is '${secret}'.*public: true`))
    await net.subcluster({ sharedKey, public: true })
  }
  await lab.pass(100)

  assert.match(lines.join('\n'), /^.*makes a random key.*$/)
})

test('a wait for #synced without history is explained', async t => {
  const lines = recordWarnings(t)
  const lab = new Lab()
  const { room } = await lab.join()
  room.on('#synced', () => {}).on('#unsynced', () => {})
  await lab.pass(2000)
  assert.deepEqual(lines, [])

  room.once('#synced').catch(() => {})
  await lab.pass(2000)
  room.leave()

  assert.match(lines.join('\n'), /^.*#synced does not come.*$/)
})

test('so is a wait in a callback, outside a page', async () => {
  const lab = new Lab()
  const { room } = await lab.join()
  const codes = []

  room.on('#warning', ({ code }) => codes.push(code)).on('#synced', () => {})
  await lab.pass(2000)

  assert.deepEqual(codes, ['no_history'])
})

test('a blocked event loop is told apart from an outage', async t => {
  const lines = recordWarnings(t)
  const lab = new Lab()
  const service = new Service(lab)
  service.override = ({ op }) => (op === 'append' ? null : undefined)
  const { net, room } = await service.join()
  const countWarnings = () => lines.filter(line => line.includes('blocks the event loop')).length
  await lab.wait(room.emit('reading', ''))
  await lab.pass(10_000)
  assert.equal(countWarnings(), 0)

  const after = net.clock.after.bind(net.clock)
  net.clock.after = (ms, work) => after(ms + 3000, work)
  room.emit('reading', '')
  await lab.pass(10_000)

  assert.equal(countWarnings(), 1)
})

test('a misspelt option throws, and opens no room', async t => {
  await assert.rejects(network({ clusterId, peers, tokn: 'a' }), /TypeError.*'tokn'.*token/)
  const net = await network({ clusterId, peers, address: '127.0.0.1', tcpFallback: false })
  t.after(() => net.close(0))
  const sharedKey = await Encryption.createSharedKey()
  const writter = net.publicKey

  await assert.rejects(net.subcluster({ sharedKey, writter }), /TypeError.*'writter'.*writer/)
  assert.throws(() => new SrpProvider('a', new Doc(), { network: net, writter }), /'writter'/)
  assert.equal(net.subclusters.size, 0)
})

test("a provider ignores the options of Yjs's own providers", async t => {
  const options = { peers, password: 'a'.repeat(16), signaling: [], resyncInterval: 1 }
  const own = { address: '127.0.0.1', tcpFallback: false, connect: false }
  const provider = new SrpProvider('a', new Doc(), { ...options, ...own })
  t.after(() => provider.destroy())
  await provider.connect()
  assert.ok(provider.room)
})

test('no error has a password', async () => {
  const urls = ['https://ann:sesame,/@x@127.0.0.1', 'ann:sesame@127.0.0.1']
  for (const given of [...urls, new URL('http://sesame@127.0.0.1')]) {
    const error = await network({ clusterId, peers: given }).catch(error => error)
    assert.match(error.message, /…@127/)
    assert.doesNotMatch(inspect(error), /sesame/)
  }
})

/** Returns a client with one unconfirmed event. */
async function emitInOutage(t, how, disk) {
  recordWarnings(t)
  const lab = new Lab()
  const host = await lab.join({ disk, ignoresFailures: true }, { state: disk && 'disk' })
  lab.isolate(host)
  await lab.wait(host.room.emit('news', 'unsent', how))
  return { lab, net: host.net, room: host.room }
}

for (const [when, how] of [['by itself'], ['earlier', { ttlMs: 100 }]]) {
  test(`close() throws once for an event that was given up ${when}`, async t => {
    const { lab, net } = await emitInOutage(t, how)
    await lab.pass(3000)

    await assert.rejects(lab.wait(net.close()), ({ name, undelivered: [lost, ...more] }) => {
      assert.deepEqual([name, lost.event, more], ['DeliveryError', 'news', []])
      return true
    })
    await net.close()
  })
}

test('close() does not throw for an event that is reported, abandoned or kept', async t => {
  const heard = await emitInOutage(t)
  heard.room.on('#undelivered', () => {})
  await heard.lab.wait(heard.net.close())

  const flushed = await emitInOutage(t, { ttlMs: 100 })
  await assert.rejects(flushed.lab.wait(flushed.room.flush()), { name: 'DeliveryError' })
  await flushed.lab.wait(flushed.net.close())

  const abandoned = await emitInOutage(t)
  await abandoned.lab.wait(abandoned.net.close(0))

  const kept = await emitInOutage(t, {}, memoryDisk())
  await kept.lab.wait(kept.net.close())
})
