/** The election among the tabs of one state. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { Tabs } from '../src/browser/tabs.js'

// No browser lets a test choose the order of a notice and a database, so this replaces IndexedDB.
test('a further tab leaves no request for the lock that could delay a reload', async t => {
  const requests = []
  const open = () => requests[requests.push({ result: { version: 1, close() {} } }) - 1]
  globalThis.indexedDB = { open }
  t.after(() => delete globalThis.indexedDB)
  t.mock.timers.enable({ apis: ['setTimeout'] })
  const [first, further] = [new Tabs('shared'), new Tabs('shared')]
  t.after(() => [first, further].forEach(tab => tab.close()))
  first.isFirst = true
  first.announce()

  await further.elect()
  requests[0].onsuccess()
  await setImmediate()

  assert.equal(further.isFirst, false)
  assert.equal(requests.length, 1)
})
