/** Yjs documents over a long life: compaction, size, wrong clocks and expiry, in virtual time. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as Y from 'yjs'
import { splitUpdate } from '../src/yjs/parts.js'
import { load, open, readLate, startLab } from './editors.js'
import { memoryDisk } from './rooms.js'

const HOUR_MS = 3_600_000
const WEEK_MS = 7 * 24 * HOUR_MS

/** Replaces a paragraph again and again, so the log grows and the document does not. */
async function rewrite(lab, { text }, times) {
  for (let i = 0; i < times; i++) {
    text.delete(0, text.length)
    text.insert(0, `${i}`.padEnd(5000, '.'))
    await lab.pass(1000)
  }
}

test('a document stays small on the server, also once its text is deleted', async t => {
  const lab = startLab(t, { history: Infinity })
  const editor = await load(lab)
  await rewrite(lab, editor, 60)
  assert.ok(lab.log.countBytes() < 150_000, `${lab.log.countBytes()} bytes`)
  editor.text.insert(0, 'x'.repeat(300_000))
  await lab.pass(70_000)

  editor.text.delete(2, editor.text.length - 2)
  await lab.wait(editor.provider.flush())

  assert.deepEqual(editor.errors, [])
  editor.host.crash()
  assert.ok(lab.log.countBytes() < 5000, `${lab.log.countBytes()} bytes`)
  assert.equal(await readLate(lab), 'xx')
})

test('a quota below the usual slack causes no error', async t => {
  const lab = startLab(t, { history: Infinity, quotaBytes: 30_000 })
  const editor = await load(lab)

  await rewrite(lab, editor, 20)
  await lab.wait(editor.provider.flush())

  assert.deepEqual(editor.errors, [])
  editor.host.crash()
  assert.equal(await readLate(lab), `${editor.text}`)
})

test('without permission the provider warns, and a full room recovers on opening', async t => {
  const lab = startLab(t, { history: Infinity, allowsSnapshots: false })
  const editor = await load(lab)
  await rewrite(lab, editor, 40)
  await lab.wait(editor.provider.destroy())
  assert.ok(editor.warnings.includes('no_compaction'))
  assert.equal(lab.log.dropped, 0)
  Object.assign(lab.log, { allowsSnapshots: true, quotaBytes: lab.log.countBytes() })

  const reader = await load(lab)

  await lab.expect(() => lab.log.countBytes() < 10_000)
  reader.host.crash()
  assert.equal(await readLate(lab), `${editor.text}`)
})

for (const [kind, size] of Object.entries({ small: 10, large: 70_000 })) {
  test(`a ${kind} event of the application is never replaced`, async t => {
    const lab = startLab(t, { history: Infinity })
    const editor = await load(lab)
    await rewrite(lab, editor, 3)
    await lab.wait(editor.provider.room.emit('comment', 'c'.repeat(size)))
    await lab.wait(editor.provider.room.flush())
    const comment = lab.log.records.at(-1)

    await rewrite(lab, editor, 40)

    assert.equal(lab.log.retained[0], comment)
    assert.ok(editor.warnings.includes('no_compaction'))
  })
}

test('two editors compact at once while a third is offline', async t => {
  const lab = startLab(t, { history: Infinity })
  const [a, b, away] = [await load(lab), await load(lab), await load(lab)]
  lab.isolate(away.host)
  away.provider.doc.getMap('map').set('away', true)
  for (let i = 0; i < 20; i++) {
    for (const [name, { provider }] of Object.entries({ a, b })) {
      provider.doc.getMap('map').set(name, 'x'.repeat(8000))
      provider.doc.getMap('map').set(`${name}${i}`, true)
    }
    await lab.wait(Promise.all([a.provider.flush(), b.provider.flush()]))
  }
  assert.deepEqual([...a.errors, ...b.errors], [])
  for (const { host } of [a, b]) host.crash()
  lab.mend()
  await lab.expect(() => away.provider.synced && away.provider.saved)
  away.host.crash()

  assert.ok(lab.log.dropped > 0)
  assert.equal((await load(lab)).provider.doc.getMap('map').size, 43)
})

test('a snapshot that is replaced while it is opened does not look expired', async t => {
  const lab = startLab(t, { history: Infinity })
  const editor = await load(lab)
  await rewrite(lab, editor, 30)
  await lab.wait(editor.provider.destroy())
  t.mock.method(lab.log.operations, 'find', () => lab.log.page([]), { times: 1 })

  const { provider, text } = await load(lab)

  assert.deepEqual([provider.expired, `${text}`], [false, `${editor.text}`])
})

test('an update of any size splits into events that add up to it', () => {
  const [doc, copy] = [new Y.Doc(), new Y.Doc()]
  doc.getText().insert(0, `gone${'😀'.repeat(2_100_001)}`)
  doc.getText().delete(0, 4)
  doc.clientID++
  doc.getArray('images').push([...'abcde'].map(letter => letter.repeat(2_000_000)))

  const parts = splitUpdate(Y.encodeStateAsUpdate(doc))

  for (const part of parts) Y.applyUpdate(copy, part)
  assert.ok(parts.every(({ length }) => length <= 8_000_000))
  assert.ok(`${copy.getText()}` === `${doc.getText()}`)
  assert.ok(copy.getArray('images').toArray().join() === doc.getArray('images').toArray().join())
})

test('a document above 8 MB outlasts its first records [full]', async t => {
  const lab = startLab(t, { history: 400_000 })
  const { errors, host, provider, text } = await load(lab)
  provider.doc.getArray('images').push([4.1e6, 4e6].map(size => new Uint8Array(size)))
  await lab.wait(provider.flush())
  const first = lab.log.records.length
  await lab.pass(30_000)

  text.insert(0, 'title')
  await lab.wait(provider.flush())

  assert.deepEqual(errors, [])
  host.crash()
  assert.ok(lab.log.dropped >= first)
  const { doc } = (await load(lab)).provider
  assert.deepEqual([`${doc.getText()}`, doc.getArray('images').length], ['title', 2])
})

test('a value above 8 MB is reported at once, and the saved text still lasts', async t => {
  const lab = startLab(t, { history: 100_000 })
  const { errors, host, provider, text } = await load(lab)
  text.insert(0, 'title')
  await lab.wait(provider.flush())

  provider.doc.getArray('images').push([new Uint8Array(8_000_001)])
  await lab.pass(1)

  assert.match(errors[0].message, /one of its values/)
  await lab.pass(110_000)
  assert.equal(provider.saved, false)
  host.crash()
  assert.equal(await readLate(lab), 'title')
})

test('a fast clock does not upload the document for each key', async t => {
  const lab = startLab(t, { history: WEEK_MS, allowsSnapshots: false })
  const { provider, text } = await load(lab, { skewMs: 9 * HOUR_MS })

  for (const letter of 'typing') {
    text.insert(0, letter)
    await lab.wait(provider.flush())
  }

  assert.equal(lab.log.records.filter(({ marked }) => marked).length, 0)
})

test('a slow clock does not put off renewal', async t => {
  const lab = startLab(t, { history: 100_000 })
  for (const word of ['one', 'two']) {
    const { provider, text } = await load(lab, { skewMs: -9 * HOUR_MS })
    text.insert(text.length, word)
    await lab.wait(provider.destroy())
    await lab.pass(60_000)
  }

  assert.equal(await readLate(lab), 'onetwo')
})

test('an expired document says so, and offline edits to it are not called saved', async t => {
  const [lab, disk] = [startLab(t, { history: 15_000 }), memoryDisk()]
  const first = await load(lab, { disk })
  assert.equal(first.provider.expired, false)
  first.text.insert(0, 'chapter one')
  await lab.wait(first.provider.flush())
  lab.isolate(first.host)
  first.text.insert(11, ' and more')
  await lab.pass(1000)
  first.host.crash()
  await lab.pass(35_000)

  const { errors, provider, text } = await open(lab, { disk })
  const atSync = new Promise(resolve => provider.once('synced', () => resolve(provider.expired)))

  assert.equal(await lab.wait(atSync), true)
  await assert.rejects(lab.wait(provider.flush()), /expired/)
  assert.deepEqual([provider.saved, errors.at(-1).name], [false, 'DeliveryError'])
  text.insert(0, 'anew')
  await lab.wait(provider.flush())
  assert.deepEqual([provider.saved, provider.expired], [true, false])
})

test('with gossip, the caches get the whole document again after they lose it', async t => {
  const lab = startLab(t, { history: Infinity })
  const first = await load(lab)
  first.text.insert(0, 'base') // reaches only the log, as if the cache had lost it
  await lab.wait(first.provider.flush())
  first.host.crash()
  lab.log.wantsGossip = true

  const { host, provider, text } = await load(lab)
  text.insert(4, ' more')
  await lab.wait(provider.destroy())
  await lab.wait(host.net.close())

  lab.log = null // the next provider has no history
  assert.equal(await readLate(lab), 'base more')
})

test('with gossip, opening stores nothing while the caches have the document', async t => {
  const lab = startLab(t, { history: Infinity, wantsGossip: true })
  const { provider, text } = await load(lab)
  text.insert(0, 'base')
  await lab.wait(provider.destroy())

  await load(lab)
  await lab.pass(20_000)

  assert.equal(lab.log.records.length, 1)
})

test('a provider that ends while it reads the log replaces no edit', async t => {
  const lab = startLab(t, { history: Infinity, allowsSnapshots: false })
  const writer = await load(lab)
  await rewrite(lab, writer, 20)
  await lab.pass(10_000)
  lab.log.allowsSnapshots = true // for later connections
  const leaver = await open(lab)
  await lab.expect(() => leaver.provider.binding?.server.isLoaded)
  t.mock.method(lab.log.operations, 'find', () => lab.isolate(leaver.host), { times: 1 })
  await lab.expect(() => !leaver.provider.connected) // in the middle of its first audit
  const sibling = await open(lab, { host: leaver.host }) // keeps the room open
  await lab.wait(leaver.provider.destroy())
  writer.text.insert(0, 'saved')
  await lab.wait(writer.provider.flush())
  writer.host.crash()
  sibling.provider.binding.saver.audit = () => {} // it would repair the loss if it stayed open

  lab.mend()
  await lab.pass(20_000)

  leaver.host.crash()
  assert.equal((await readLate(lab)).slice(0, 7), 'saved19')
})

test('compaction passes a record that the disk has lost', async t => {
  const lab = startLab(t, { history: Infinity })
  const editor = await load(lab)
  await rewrite(lab, editor, 3)
  lab.log.hole = 1

  await rewrite(lab, editor, 20)

  assert.ok(lab.log.dropped > 3)
  editor.host.crash()
  assert.equal(await readLate(lab), `${editor.text}`)
})

test('with gossip, provider and operator learn of a document too large for caches', async t => {
  const lab = startLab(t, { history: Infinity })
  const first = await load(lab)
  first.text.insert(0, 'x'.repeat(260_000))
  await lab.wait(first.provider.flush())
  first.host.crash()
  const reports = []
  lab.log.wantsGossip = true
  lab.log.operations.ping = ({ room, uncached }) => void (uncached && reports.push(room))

  const { provider, warnings } = await load(lab)
  await lab.pass(10_000)

  assert.ok(warnings.includes('not_cached'))
  assert.deepEqual(reports, [provider.room.id])
})
