/** A page whose browser withdraws IndexedDB. tests/platforms has the real loss in WebKit. */

import assert from 'node:assert/strict'
import { mock, test } from 'node:test'
import { Lab, memoryDisk } from './rooms.js'

mock.method(console, 'warn', () => {})

test('close() reports the events that a lost storage has not taken', async () => {
  const [lab, disk] = [new Lab(), memoryDisk()]
  const [a, b] = await lab.gather({ disk }, {})
  Object.assign(disk, { isFull: true, loss: new Error('lost') })
  await lab.wait(a.room.emit('news', 'sent'))
  await lab.wait(a.room.flush())
  await lab.expect(() => b.heard.includes('sent'))
  lab.isolate(a)

  await lab.wait(a.room.emit('news', 'unsent'))
  await lab.wait(a.net.close(0))

  assert.deepEqual(a.failed, ['unsent'])
})
