/** A page reads the list of bootstrap nodes, with and without streams in its `fetch`. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Clock } from '../src/base/clock.js'
import * as web from '../src/browser/web.js'
import { Service } from '../src/core/service.js'

const NODE = { address: '192.0.2.1', port: 3511, peerId: 'a'.repeat(64) }
const LISTING = JSON.stringify({ version: 1, peers: [NODE] })

const KINDS = {
  'with a stream': response => response,
  // The Socket runtime's fetch is a polyfill on top of XMLHttpRequest.
  'without a stream': response => ({
    status: response.status,
    arrayBuffer: () => response.arrayBuffer()
  })
}

async function fetchListing(t, response) {
  const clock = new Clock()
  t.after(() => clock.stop())
  t.mock.method(globalThis, 'fetch', async () => response)
  const service = new Service('https://relay.example', web, clock)
  await service.fetch()
  return service
}

for (const [kind, convert] of Object.entries(KINDS)) {
  test(`a response ${kind} lists the nodes`, async t => {
    const service = await fetchListing(t, convert(new Response(LISTING)))

    assert.equal(service.error, null)
    assert.deepEqual(
      service.entries.map(entry => entry.peerId),
      [NODE.peerId]
    )
  })

  for (const [name, body, status, code] of [
    ['a refusal', '{"error": "full", "message": "try again later"}', 503, 'full'],
    ['a web page', '<html></html>', 200, 'content'],
    ['no content', null, 204, 'status'],
    ['an oversized listing', LISTING + ' '.repeat(4_000_000), 200, 'content']
  ]) {
    test(`a response ${kind} is explained: ${name}`, async t => {
      const service = await fetchListing(t, convert(new Response(body, { status })))

      assert.equal(service.error.code, code)
    })
  }
}
