/** Slow and lossy links in virtual time, and the HTTP client of Node.js. */

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { test } from 'node:test'
import { WebSocketServer } from 'ws'
import { Connection } from '../src/delivery/log/connection.js'
import { Patience } from '../src/delivery/log/patience.js'
import { proxyFor } from '../src/nodejs/proxy.js'
import { dial, get } from '../src/nodejs/web.js'
import { writeMessage } from '../src/wire/logwire.js'
import { Lab, peerOf } from './rooms.js'

const load = path => JSON.parse(readFileSync(new URL(path, import.meta.url), 'utf8'))

test('the environment chooses the proxy', () => {
  const cases = load('../../tests/policy/proxies.json')
  const wrong = cases.filter(({ url, env, proxy }) => proxyFor(url, env) !== proxy)
  assert.deepEqual(wrong, [])
})

test("npm's variables count where the usual ones name no proxy", () => {
  const [npm, usual] = ['http://npm.test:3128', 'http://proxy.test:3128']
  const choose = env => proxyFor('wss://node.test', env)

  assert.equal(choose({ npm_config_https_proxy: npm, npm_config_proxy: usual }), npm)
  assert.equal(choose({ NPM_CONFIG_PROXY: npm, all_proxy: 'socks5://proxy.test' }), npm)
  assert.equal(choose({ npm_config_https_proxy: npm, https_proxy: usual }), usual)
  assert.equal(choose({ npm_config_proxy: npm, no_proxy: 'node.test' }), '')
  assert.equal(choose({ npm_config_proxy: npm, npm_config_noproxy: 'a,node.test' }), '')
  assert.equal(choose({ https_proxy: usual, no_proxy: 'a', npm_config_no_proxy: 'node.test' }), '')
})

test('requests name the release, and a WebSocket counts an incomplete message', async t => {
  const agent = `srpnode/${load('../package.json').version}`
  const server = createServer((request, response) => response.end(request.headers['user-agent']))
  const sockets = new WebSocketServer({ server })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.after(() => server.close())
  const host = `127.0.0.1:${server.address().port}`

  const { chunks } = await get(`http://${host}`, new AbortController().signal)
  assert.equal(String(await chunks.toArray()), agent)

  const socket = dial(`ws://${host}`, 'test')
  t.after(() => socket.terminate())
  const [[, request]] = await Promise.all([once(sockets, 'connection'), once(socket, 'open')])
  assert.equal(request.headers['user-agent'], agent)
  const before = socket.countReceived()
  request.socket.write(Uint8Array.of(0x82, 100, 0))
  while (socket.countReceived() === before) await new Promise(setImmediate)
  assert.equal(socket.countReceived(), before + 3)
})

/** Seconds until a connection gives up a service that has only greeted. */
async function measurePatience({ patience, body, countReceived } = {}) {
  const lab = new Lab()
  const { clock } = (await lab.join()).net
  const socket = Object.assign(new EventTarget(), { send() {}, close() {} })
  const startMs = clock.now()
  if (countReceived) socket.countReceived = () => countReceived(clock.now() - startMs)
  const connection = new Connection('ws://one', new Uint8Array(32), clock, () => {}, patience)
  connection.start(() => socket, {})
  const greeting = { id: 0, header: { nonce: '0'.repeat(64) }, body: new Uint8Array() }
  connection.receive(writeMessage(greeting).buffer)
  connection.send({ op: 'append' }, body).catch(() => {})
  await lab.expect(() => connection.error, 600_000)
  return 2.5 * Math.floor((clock.now() - startMs) / 2500)
}

test('a response may take any time while its bytes arrive', async () => {
  assert.equal(await measurePatience({ countReceived: ms => Math.min(ms, 100_000) }), 115)
})

test('a part gets the time that it needs at 16 kbit/s', async () => {
  assert.equal(await measurePatience({ body: new Uint8Array(65_536) }), 17.5 + 32.5)
})

test('an upload gets more time after a timeout, because it may share its link', async () => {
  const upload = { patience: new Patience(), body: new Uint8Array(5000), countReceived: () => 0 }
  assert.equal(await measurePatience(upload), 20)
  assert.equal(await measurePatience(upload), 65)
})

test('a page waits longer after a timeout, until a connection has caught up', async () => {
  const patience = new Patience()
  assert.equal(await measurePatience({ patience }), 17.5)
  assert.equal(await measurePatience({ patience }), 62.5)
  patience.tick(true)
  assert.equal(await measurePatience({ patience }), 17.5)
})

test('a lost unreliable message of several datagrams delays no other', async () => {
  const lab = new Lab()
  const [a, b] = await lab.gather({}, {})
  lab.loss = 0.02
  for (let number = 0; number < 300; number++) {
    const before = b.heard.length
    await peerOf(a, b).emit('news', String(number).padEnd(1200), { reliable: false })
    await lab.pass(50)
    assert.ok(b.heard.slice(before).every(text => text === String(number)))
  }
  await lab.pass(11_000)
  assert.ok(b.heard.length > 270 && b.heard.length < 300, `${b.heard.length} arrived`)
  assert.ok(b.net.counters.drop_unreliable > 0)
})

for (const size of [886, 887, 1816, 200_000]) {
  test(`an unreliable message of ${size} bytes survives reordering and duplicates`, async () => {
    const lab = new Lab()
    const [a, b] = await lab.gather({}, {})
    Object.assign(lab, { jitterMs: 10, duplication: 0.1 })
    const text = Array.from({ length: size }, () => Math.floor(10 * lab.random())).join('')
    await peerOf(a, b).emit('news', text, { reliable: false })
    await lab.pass(2000)
    assert.deepEqual(b.heard, [text])
  })
}

test('unconfirmed gossip leaves the link to a stalled log', async () => {
  const lab = new Lab()
  const [a] = await lab.gather({})
  const silent = () => Object.assign(new EventTarget(), { send() {}, close() {} })
  a.net.log.use(['ws://one'], silent)
  a.net.publisher.confirm = () => {} // all receipts are lost
  a.room.emit('news', new Uint8Array(150_000))
  await lab.pass(20_000)
  const before = a.net.counters.publishes_retransmitted

  await lab.pass(20_000)

  const repeated = a.net.counters.publishes_retransmitted - before
  assert.ok(repeated > 0 && repeated <= 10, `${repeated} retransmissions`)
})
