import assert from 'node:assert/strict'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { network } from '../src/node.js'
import * as parse from '../src/base/parse.js'

const VECTORS = new URL('../../tests/config/inputs.json', import.meta.url)

for (const [kind, given, expected] of JSON.parse(readFileSync(VECTORS, 'utf8'))) {
  test(`${kind}(${JSON.stringify(given)}) agrees with Python`, () => {
    if (expected === null) assert.throws(() => parse[kind](given, 'option'), /option: .*must be/)
    else assert.deepEqual(parse[kind](given, 'option'), expected)
  })
}

test('network() takes units and an upper-case peer ID', async t => {
  const silent = createSocket('udp4').bind(0, '127.0.0.1')
  await once(silent, 'listening')
  t.after(() => silent.close())
  const options = { clusterId: new Uint8Array(32), peers: `127.0.0.1:${silent.address().port}` }
  await assert.rejects(network({ ...options, cacheBytes: '2h' }), /cacheBytes: must be/)
  const net = await network({ ...options, peerId: 'AB'.repeat(32), keepAliveMs: '1min' })
  t.after(() => net.close())
  assert.deepEqual([net.peerId, net.core.keepAliveMs], ['ab'.repeat(32), 60_000])
})
