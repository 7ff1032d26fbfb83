/** A byte stream between pages takes the session if its data channel fails before the response. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { NativeStreams, PAGE_STREAMS } from '../src/browser/streams.js'

/** Opens a stream on a channel that reacts to the request as given. */
function open(react, hasFallback) {
  const native = new NativeStreams({ clock: { now: () => 0, every() {} }, count() {} }, {})
  const channel = { send: () => react(channel), close() {} }
  const conduit = { isConnected: true, streams: new Map(), track() {} }
  native.createChannel = () => ({ conduit, channel })
  queueMicrotask(() => channel.onopen())
  return native.open({ capabilities: PAGE_STREAMS }, 'echo', 50, hasFallback)
}

const failures = { closes: channel => channel.onclose({}), 'stays silent': () => {} }

for (const [how, react] of Object.entries(failures)) {
  test(`a channel that ${how} gives way to the session`, async () => {
    assert.equal(await open(react, true), null)
  })

  test(`a channel that ${how} fails the stream to a peer without that fallback`, async () => {
    await assert.rejects(open(react, false), { name: 'UnreachableError' })
  })
}

test('a refusal is final', async () => {
  const refuse = channel => channel.onmessage({ data: 'refuse' })
  await assert.rejects(open(refuse, true), { name: 'StreamRefusedError' })
})
