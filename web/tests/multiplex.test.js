/** Byte streams in sessions, in virtual time. tests/browser/test_delivery.py has all pairings. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Lab, peerOf } from './rooms.js'

const RESET = { name: 'StreamResetError' }

async function sizeOf({ readable }) {
  let size = 0
  for await (const chunk of readable) size += chunk.length
  return size
}

async function send({ writable }, size) {
  const writer = writable.getWriter()
  await writer.write(new Uint8Array(size))
  await writer.close()
}

async function connect() {
  const lab = new Lab()
  const [a, b] = await lab.gather({}, {})
  const accepted = new Promise(resolve => b.room.startServer('test', resolve))
  const near = await lab.wait(peerOf(a, b).openConnection('test'))
  return { lab, a, b, near, far: await accepted }
}

test('streams above the limit wait for their turn [full]', async () => {
  const { lab, a, b } = await connect()
  b.room.startServer('echo', ({ readable, writable }) => readable.pipeTo(writable))
  const sizes = Array.from({ length: 600 }, (_, i) => i)
  const echo = async size => {
    const stream = await peerOf(a, b).openConnection('echo', { timeoutMs: Infinity })
    await send(stream, size)
    return sizeOf(stream)
  }
  lab.loss = 0.05

  assert.deepEqual(await lab.wait(Promise.all(sizes.map(echo))), sizes)
})

test('a message overtakes a stream, which outlasts an outage', async () => {
  const { lab, a, b, near, far } = await connect()
  const transfer = Promise.all([sizeOf(far), send(near, 1_500_000)])
  await lab.pass(10)

  await peerOf(a, b).emit('news', 'urgent')
  await lab.expect(() => b.heard.length, 100)
  lab.isolate(a)
  lab.after(10_000, () => lab.mend())

  assert.equal((await lab.wait(transfer))[0], 1_500_000)
})

test('cancelling fails a writer that waits for credit', async () => {
  const { lab, near, far } = await connect()
  const failing = assert.rejects(send(near, 2_000_000), RESET)
  await lab.pass(2000)

  await far.readable.cancel()

  await lab.wait(failing)
})

test('a crash resets both directions and reports no undelivered message', async () => {
  const { lab, a, b, near } = await connect()
  b.crash()

  await lab.wait(
    Promise.all([sizeOf(near), send(near, 9)].map(each => assert.rejects(each, RESET)))
  )

  assert.deepEqual(a.failed, [])
})

test('a receiver that closes right after the last byte still confirms it', async () => {
  const { lab, b, near, far } = await connect()
  lab.isDropped = from => from === b
  lab.after(200, () => lab.mend())

  await lab.wait(Promise.all([send(near, 9), sizeOf(far).then(() => b.net.close())]))
})
