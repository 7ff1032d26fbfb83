/** A page whose browser withdraws IndexedDB. tests/platforms has the real loss in WebKit. */

import assert from 'node:assert/strict'
import { mock, test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { openDatabase } from '../src/browser/indexeddb.js'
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

// Node.js has no IndexedDB, so this replaces the connection.
test('a database counts as lost until it has stored the missing entries', async t => {
  const database = await openDatabase('returning')
  t.after(() => database.close())
  globalThis.IDBKeyRange = { upperBound() {} }
  t.after(() => delete globalThis.IDBKeyRange)
  const listing = { result: [] }
  const transaction = { objectStore: () => ({ transaction, put() {} }), commit() {} }
  database.connection = { transaction: () => transaction, close() {} }
  database.connect = async () => ({ getAllKeys: () => listing })
  database.entries.set('outbox/1', 'unsent')
  database.loss = new Error('lost')

  await assert.rejects(database.write([], true), /lost/)
  await setImmediate()
  listing.onsuccess()
  await setImmediate()
  assert.ok(database.loss)

  const waiting = database.write([], true)
  transaction.oncomplete()
  await setImmediate()
  assert.equal(database.loss, null)
  transaction.oncomplete()
  await waiting
})
