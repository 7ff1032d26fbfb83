import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ByteStream, WINDOW_BYTES } from '../src/base/bytestream.js'

const RESET = { name: 'StreamResetError' }
const settle = () => new Promise(resolve => setImmediate(() => setImmediate(resolve)))
const sizeOf = async ({ readable }) => (await new Response(readable).arrayBuffer()).byteLength

/** Both ends of a stream on an ordered channel. */
function connect() {
  const channels = [0, 1].map(i => ({
    sentBytes: 0,
    send(message) {
      this.sentBytes += message.byteLength ?? 0
      const data = typeof message === 'string' ? message : message.slice().buffer
      setImmediate(() => channels[1 - i].onmessage({ data }))
    },
    close() {
      if (!this.isClosed) setImmediate(() => channels[1 - i].onclose())
      this.isClosed = true
    }
  }))
  return channels.map(channel => new ByteStream(channel))
}

async function send({ writable }, size) {
  const writer = writable.getWriter()
  await writer.write(new Uint8Array(size))
  await writer.close()
}

test('a writer waits for a reader that has stopped', async () => {
  const [a, b] = connect()
  const sending = send(a, 3 * WINDOW_BYTES)
  await settle()
  assert.equal(a.channel.sentBytes, WINDOW_BYTES)
  assert.equal(await sizeOf(b), 3 * WINDOW_BYTES)
  await sending
})

test('the channel closes after both directions, and unread data stays', async () => {
  const [a, b] = connect()
  await send(a, 1)
  await send(b, 2)
  await settle()
  assert.ok(a.channel.isClosed && b.channel.isClosed)
  assert.deepEqual([await sizeOf(a), await sizeOf(b)], [2, 1])
})

test('cancelling fails the writer, but not the other direction', async () => {
  const [a, b] = connect()
  await b.readable.cancel()
  await assert.rejects(send(a, 2 * WINDOW_BYTES), RESET)
  await send(b, 5)
  assert.equal(await sizeOf(a), 5)
})

test('aborting a blocked write resets the stream', async () => {
  const [a, b] = connect()
  const writer = a.writable.getWriter()
  const writing = assert.rejects(writer.write(new Uint8Array(2 * WINDOW_BYTES)), RESET)
  await settle()
  await writer.abort()
  await writing
  await assert.rejects(sizeOf(b), RESET)
})

test('a chunk that is not bytes is refused', async () => {
  const [a, b] = connect()
  await assert.rejects(a.writable.getWriter().write('text'), /TextEncoderStream/)
  await assert.rejects(sizeOf(b), RESET)
})

test('a peer that ignores the window is reset', async () => {
  const [a, b] = connect()
  a.channel.send(new Uint8Array(WINDOW_BYTES + 1))
  await assert.rejects(sizeOf(b), /exceeded the window/)
})
