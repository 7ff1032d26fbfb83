/** countUnsent() without tabs, in virtual time. tests/browser/test_logout.py has the tabs. */

import assert from 'node:assert/strict'
import { scenario } from './stage.js'

scenario('countUnsent() covers all rooms, also unjoined ones', async ({ stage, room, disk }) => {
  const other = await room.client.join('another secret of enough length')
  await stage.sendAll(room, 'a', ['sent'])
  await stage.setDown(true)
  await stage.wait(Promise.all([room.queue('a', 1), other.queue('a', 2)]))
  assert.equal(await room.client.countUnsent(), 2)
  await stage.wait(room.client.close({ timeoutMs: 0 }))
  await assert.rejects(room.client.countUnsent(), { name: 'ClosedError' })

  const restarted = await stage.enter(disk)
  assert.deepEqual([restarted.queued, await restarted.client.countUnsent()], [1, 2])

  await stage.setDown(false)
  assert.equal(await restarted.client.countUnsent(), 0)
})
