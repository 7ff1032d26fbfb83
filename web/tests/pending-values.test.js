/** With `localFirst`, onValue() shows the client's own unconfirmed changes. In virtual time. */

import assert from 'node:assert/strict'
import { mock } from 'node:test'
import { memoryDisk } from './rooms.js'
import { range, scenario } from './stage.js'

const add = item => text => (text ?? '') + item

function watch(room) {
  const seen = []
  room.onValue('a', version => seen.push(version && version.data + (version.pending ? '?' : '')))
  return seen
}

/** `mine` has `localFirst`, and has seen the version '0' of the other member, `room`. */
const screen = (name, run) =>
  scenario(name, async ({ stage, room, service }) => {
    const disk = memoryDisk()
    await stage.wait(room.setValue('a', '0'))
    const mine = await stage.enter(disk, { localFirst: true })
    const seen = watch(mine)
    await stage.pass(2000)
    await run({ stage, room, service, disk, mine, seen })
  })

screen('a change shows at once, and again when it is stored', async ({ stage, mine, seen }) => {
  const versions = []
  mine.onValue('a', version => versions.push(version))
  await stage.pass(1000)

  const updating = mine.updateValue('a', add('x'))
  await stage.pass(1)
  assert.deepEqual(seen, ['0', '0x?'])
  const stored = await stage.wait(updating)
  await stage.pass(1000)

  assert.deepEqual(seen, ['0', '0x?', '0x'])
  assert.deepEqual(versions.at(-1), stored)
  assert.deepEqual(Object.keys(versions.at(-2)), ['name', 'data', 'author', 'time'])
  assert.equal(versions.at(-2).author, mine.client.id)
})

screen('without the option, only stored versions show', async ({ stage, room }) => {
  const seen = watch(room)
  await stage.pass(1000)
  await stage.wait(room.updateValue('a', add('x')))
  await stage.pass(1000)
  assert.deepEqual(seen, ['0', '0x'])
})

screen('among rivals, no change shows twice or is taken back', async scene => {
  const { stage, room, mine, seen } = scene
  const calls = []
  for (const at of range(40)) {
    calls.push(mine.updateValue('a', add(` ${at}`)))
    await stage.pass(1)
    assert.match(seen.at(-1), new RegExp(` ${at}\\?$`))
    if (at % 3 === 0) calls.push(room.updateValue('a', add(' -')))
    await stage.pass((at * 37) % 150)
  }
  await stage.wait(Promise.all(calls))
  await stage.pass(1000)

  const lists = seen.map(text => text.match(/ \d+/g)?.map(Number) ?? [])
  for (const [at, list] of lists.entries()) {
    assert.deepEqual(list, range(list.length))
    assert.ok(list.length >= (lists[at - 1]?.length ?? 0))
  }
  assert.equal(seen.at(-1), (await stage.wait(room.getValue('a'))).data)
})

screen('a change whose response is lost shows once', async scene => {
  const { stage, room, service, mine, seen } = scene
  const { replace } = service.operations
  let confirmation
  service.operations.replace = (header, ...rest) => {
    if (header.repeat) return confirmation
    const response = replace(header, ...rest)
    if (confirmation) return response
    confirmation = response
    room.updateValue('a', add('y'))
    return { error: 'unavailable' }
  }

  await stage.wait(mine.updateValue('a', add('x')))
  await stage.pass(1000)

  assert.deepEqual(seen, ['0', '0x?', '0xy'])
})

screen('a failure takes back only its own change', async ({ stage, service, mine, seen }) => {
  const cancel = new AbortController()
  mine.updateValue('a', add('x'), { signal: cancel.signal }).catch(() => {})
  const refused = mine.updateValue('a', add('y'))
  await stage.pass(1)
  service.isFull = true

  cancel.abort()
  await stage.rejects(refused, { code: 'quota' })
  await stage.pass(1)

  assert.deepEqual(seen, ['0', '0xy?', '0y?', '0'])
})

screen('an outage keeps what is shown, and adds nothing', async scene => {
  const { stage, service, disk, mine, seen } = scene
  const writeFiles = mock.method(disk, 'writeFiles')
  const calls = [mine.updateValue('a', add('x'))]
  await stage.pass(1)
  await stage.setDown(true)
  calls.push(mine.updateValue('a', add('y')))
  await stage.pass(3000)
  assert.deepEqual(seen, ['0', '0x?'])
  assert.equal(writeFiles.mock.callCount(), 0)

  service.isDown = false
  await stage.wait(Promise.all(calls))
  await stage.pass(1000)

  assert.deepEqual(seen, ['0', '0x?', '0xy?', '0xy'])
})

screen('null shows only when the server has the deletion', async ({ stage, mine, seen }) => {
  const deleting = mine.deleteValue('a')
  await stage.pass(1)
  assert.deepEqual(seen, ['0'])
  await stage.wait(deleting)
  await stage.pass(1000)
  assert.deepEqual(seen, ['0', null])
})

screen('a write that must wait stores the result of the last run', async scene => {
  const { stage, service, mine } = scene
  mock.method(service.operations, 'replace', () => ({ error: 'busy' }), { times: 1 })
  let runs = 0

  const stored = await stage.wait(mine.updateValue('a', () => `run ${++runs}`))

  assert.equal(stored.data, `run ${runs}`)
})

scenario('a run for a listener on older data is not the last', async ({ stage, room, service }) => {
  await stage.wait(room.setValue('a', '0'))
  const mine = await stage.enter(memoryDisk(), { localFirst: true })
  const stop = mine.onValue('a', () => {})
  await stage.pass(2000)
  stop()
  await stage.wait(room.setValue('a', '1'))
  await stage.pass(2000)
  mock.method(service.operations, 'replace', () => ({ error: 'busy' }), { times: 1 })
  let runs = 0
  const updating = mine.updateValue('a', text => `${text}, run ${++runs}`)
  await stage.pass(300)

  const seen = watch(mine)
  const stored = await stage.wait(updating)

  assert.equal(seen[0], '0, run 2?')
  assert.equal(stored.data, `1, run ${runs}`)
})
