/** The vectors of outbox and feed, which tests/peer/test_delivery_policy.py checks on Python. */

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { mock, test } from 'node:test'
import { Lab, memoryDisk, numbers } from './rooms.js'
import { Service } from './scripted.js'

const RESPONSES = { missing: { error: 'no_history' }, off: { error: 'no_history', off: true } }
mock.method(console, 'warn', () => {})

function casesOf(name) {
  const file = new URL(`../../tests/policy/${name}.json`, import.meta.url)
  return Object.entries(JSON.parse(readFileSync(file)).cases)
}

async function findConfirmation(lab, service, room) {
  await lab.wait(room.emit('news', '0'))
  try {
    await lab.wait(room.flush('20s'))
  } catch (error) {
    assert.equal(error.name, 'StalledError')
    return 'nothing'
  }
  return service.records.length ? 'log' : 'receipt'
}

for (const [name, { steps, confirmedBy }] of casesOf('outbox')) {
  test(name, async () => {
    const lab = new Lab()
    const service = new Service(lab)
    const disk = memoryDisk()
    let writer = null

    for (const step of steps) {
      if (step === 'restarts') {
        await lab.wait(writer.net.close())
        writer = null
      } else {
        service.override = () => RESPONSES[step]
        service.cut()
      }
      writer ??= await service.join({ disk })
      await lab.pass(20_000)
    }

    assert.equal(await findConfirmation(lab, service, writer.room), confirmedBy)
  })
}

for (const [name, { ordered, stuck, called, repeated }] of casesOf('feed')) {
  test(name, async () => {
    const lab = new Lab()
    const service = new Service(lab)
    const writer = await service.join()
    await lab.wait(Promise.all(numbers(8).map(each => writer.room.emit('news', each))))
    await lab.wait(writer.room.flush())
    const { room, disk, heard } = await service.join({ disk: memoryDisk(), joining: { ordered } })
    room.courier.reader.bookmark.lagMax = 3
    room.on('news', message => stuck.includes(Number(String(message))) && new Promise(() => {}))

    await lab.pass(5000)
    const next = await service.join({ disk: disk.copy(), joining: { ordered } })
    await lab.expect(() => next.room.synced)

    assert.deepEqual([heard.map(Number), next.heard.map(Number)], [called, repeated])
  })
}
