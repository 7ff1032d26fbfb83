/** The Yjs provider, in virtual time with 5 % loss. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SrpProvider } from 'srpnode/yjs'
import * as Y from 'yjs'
import { Lab } from './rooms.js'

function startLab(t) {
  const lab = Object.assign(new Lab(), { loss: 0.05 })
  t.mock.method(globalThis, 'setInterval', () => {})
  t.mock.method(globalThis, 'clearTimeout', timer => timer && (timer.isCleared = true))
  t.mock.method(globalThis, 'setTimeout', (callback, ms) => {
    const timer = {}
    lab.after(ms, () => timer.isCleared || callback())
    return timer
  })
  return lab
}

async function open(lab, { password, skewMs = 0 } = {}) {
  const host = await lab.join({ skewMs })
  const provider = new SrpProvider('draft', new Y.Doc(), { network: host.net, password })
  return { host, provider, text: provider.doc.getText() }
}

test('live edits and awareness reach those with the password', async t => {
  const lab = startLab(t)
  const [a, b, stranger] = [await open(lab), await open(lab), await open(lab, { password: 'x' })]
  a.provider.awareness.setLocalState({ name: 'alice' })
  await lab.wait(new Promise(resolve => b.provider.once('synced', resolve)))

  for (let i = 0; i < 200; i++) {
    for (const { text } of [a, b]) text.insert(Math.floor(lab.random() * i), `${i % 10}`)
    await lab.pass(33)
  }

  await lab.expect(() => a.text.length === 400 && `${a.text}` === `${b.text}`, 1500)
  assert.deepEqual(b.provider.awareness.getStates().get(a.provider.doc.clientID), { name: 'alice' })
  assert.equal(stranger.text.length, 0)
})

test('edits made while disconnected merge, and awareness follows', async t => {
  const lab = startLab(t)
  const [a, b] = [await open(lab), await open(lab)]
  const states = b.provider.awareness.getStates()
  await lab.expect(() => states.size === 2)
  await lab.wait(a.provider.disconnect())
  await lab.expect(() => states.size === 1, 2000)

  a.text.insert(0, 'a')
  b.text.insert(0, 'b')
  await a.provider.connect()

  await lab.expect(() => a.text.length === 2 && b.text.length === 2 && states.size === 2)
})

test('a latecomer gets the edits of a crashed author through the last member', async t => {
  const lab = startLab(t)
  const [a, b] = [await open(lab), await open(lab)]
  await lab.expect(() => a.provider.synced)
  a.text.insert(0, 'not published')
  a.text.delete(0, 4)
  await lab.expect(() => `${b.text}` === 'published')
  lab.isolate(a.host)
  await lab.wait(b.provider.destroy())
  await lab.wait(b.host.net.close())

  const late = await open(lab)

  await lab.expect(() => `${late.text}` === 'published')
})

test('a document is published again only when its batches grow old', async t => {
  const lab = startLab(t)
  const { host, provider, text } = await open(lab)
  text.insert(0, 'lasting')
  await lab.pass(1_300_000)
  assert.equal(provider.room.history().length, 1)

  host.skewMs = 3 * 3_600_000
  await lab.pass(1_300_000)

  assert.equal(provider.room.history().length, 2)
})
