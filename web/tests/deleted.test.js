/** What becomes of the deleted content of Yjs documents, in virtual time. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Encryption } from 'srpnode'
import * as Y from 'yjs'
import { encodeUpdate, encodeUpdateV2 } from '../src/yjs/encoding.js'
import { load, readLate, startLab } from './editors.js'
import { memoryDisk } from './rooms.js'

const writer = await Encryption.createKeyPair()
const holds = (doc, words) => Buffer.from(Y.encodeStateAsUpdate(doc)).includes(words)

function startProtected(t, { snapshots = true } = {}) {
  const lab = startLab(t, { history: Infinity })
  lab.log.operations.hello = () => ({ owners: true, snapshots })
  return lab
}

/** The document of a reader that keeps everything it gets. */
async function pry(lab) {
  const doc = new Y.Doc({ gc: false })
  const { host } = await load(lab, { doc, writer: writer.publicKey })
  host.crash()
  return doc
}

for (const [kind, { bytes, gc, ...service }] of Object.entries({
  'above 8 MB': { bytes: 8_000_001, gc: true },
  'above 8 MB with gc: false': { bytes: 8_000_001, gc: false },
  'above the quota': { bytes: 100_000, gc: true, quotaBytes: 50_000 }
})) {
  test(`words typed after undoing a paste ${kind} survive a crash`, async t => {
    const lab = startLab(t, { history: Infinity, ...service })
    const { errors, host, text } = await load(lab, { doc: new Y.Doc({ gc }) })
    const undoer = new Y.UndoManager(text)
    text.insertEmbed(0, { image: 'x'.repeat(bytes) })
    await lab.pass(7000)
    assert.equal(errors[0].name, 'DeliveryError')

    undoer.undo()
    text.insert(0, 'a sentence')
    await lab.pass(1000)
    host.crash()

    assert.equal(await readLate(lab), 'a sentence')
    undoer.undo()
    undoer.redo()
    assert.equal(`${text}`, 'a sentence')
  })
}

test('state keeps the words typed offline after the deletion of a refused value', async t => {
  const lab = startLab(t, { history: Infinity })
  const disk = memoryDisk()
  const { host, text } = await load(lab, { disk })
  const undoer = new Y.UndoManager(text)
  lab.isolate(host)
  text.insertEmbed(0, { image: 'x'.repeat(8_000_001) })
  undoer.undo()
  text.insert(0, 'a sentence')
  await lab.pass(1000)
  host.crash()

  const again = await load(lab, { disk })

  await lab.expect(() => again.provider.saved)
  assert.equal(`${again.text}`, 'a sentence')
})

test('compact() removes deleted text, and undo still brings it back', async t => {
  const lab = startProtected(t)
  const { provider, text } = await load(lab, { writer })
  text.insert(0, 'Our offer. Down to 900.')
  await lab.wait(provider.flush())
  const undoer = new Y.UndoManager(text)
  text.delete(10, 13)
  await lab.wait(provider.flush())
  assert.ok(holds(await pry(lab), '900'))

  await lab.wait(provider.compact())

  assert.ok(!holds(await pry(lab), '900'))
  undoer.undo()
  await lab.wait(provider.destroy())
  assert.equal(`${(await pry(lab)).getText()}`, 'Our offer. Down to 900.')
})

/** Returns an editor that has saved a sentence, and has just deleted it. */
async function deleteOffer(lab) {
  const editor = await load(lab, { writer })
  editor.text.insert(0, 'Our offer. Down to 900.')
  await lab.wait(editor.provider.flush())
  editor.text.delete(10, 13)
  return editor
}

for (const [when, next] of Object.entries({
  'after 20 s': lab => lab.pass(20_000),
  'once the editor has closed': (lab, { provider }) => lab.wait(provider.destroy()),
  'after a crash, once another editor has opened it': async (lab, { host, provider }) => {
    await lab.wait(provider.flush())
    host.crash()
    await load(lab, { writer })
    await lab.pass(20_000)
  },
  'that was deleted while disconnected': async (lab, { provider, text }) => {
    text.insert(10, ' Or 900.')
    await lab.wait(provider.disconnect())
    text.delete(10, 8)
    await lab.wait(provider.connect())
    await lab.pass(20_000)
  }
})) {
  test(`a reader finds no deleted text ${when}`, async t => {
    const lab = startProtected(t)

    await next(lab, await deleteOffer(lab))

    const doc = await pry(lab)
    assert.deepEqual([`${doc.getText()}`, holds(doc, '900')], ['Our offer.', false])
  })
}

test('a deletion costs one snapshot, which does not show as unsaved', async t => {
  const lab = startProtected(t)
  const { provider } = await deleteOffer(lab)
  await lab.wait(provider.flush())
  const snapshot = t.mock.method(provider.room, 'snapshot')
  const shown = []
  provider.on('saved', ({ saved }) => shown.push(saved))

  await lab.pass(1_300_000)
  await lab.wait(provider.destroy())

  assert.deepEqual([snapshot.mock.callCount(), shown], [1, []])
})

test('an editor is warned if the server keeps its deleted text', async t => {
  const lab = startProtected(t, { snapshots: false })
  const { warnings } = await deleteOffer(lab)

  await lab.pass(20_000)

  assert.deepEqual(warnings, ['no_compaction'])
})

test('compact() says why deleted text stays', async t => {
  const lab = startLab(t, { history: Infinity, allowsSnapshots: false })
  const refused = await load(lab)
  lab.log.allowsSnapshots = true
  const { provider, text } = await load(lab)
  await lab.wait(provider.room.emit('comment', 'first'))
  text.insert(0, 'word')

  await assert.rejects(lab.wait(refused.provider.compact()), /history_snapshots/)
  await assert.rejects(lab.wait(provider.compact()), /another room/)
})

test('a document with gc: false keeps its old versions', () => {
  const doc = new Y.Doc({ gc: false })
  doc.getText().insert(0, 'draft')
  doc.getText().delete(0, 5)

  assert.ok(Buffer.from(encodeUpdate(doc)).includes('draft'))
})

test('a snapshot holds the values that members got with the edit', () => {
  const doc = new Y.Doc()
  doc.getText().insert(0, 'due', { at: new Date(0) })
  const copy = new Y.Doc()

  Y.applyUpdateV2(copy, encodeUpdateV2(doc))

  assert.equal(copy.getText().toDelta()[0].attributes.at, '1970-01-01T00:00:00.000Z')
})

for (const [kind, { gc, snapshots }] of Object.entries({
  'with snapshots': { gc: true, snapshots: true },
  'with old versions and no snapshots': { gc: false, snapshots: false }
})) {
  test(`no editor restores an erased document, ${kind}`, async t => {
    const lab = startProtected(t, { snapshots })
    const owner = await load(lab, { writer, doc: new Y.Doc({ gc }) })
    const present = await load(lab, { writer })
    const absent = await load(lab, { writer })
    present.text.insert(0, 'secret')
    present.provider.doc.getMap('notes').set('first', new Y.Text('secret'))
    await lab.expect(() => holds(absent.provider.doc, 'notes') && present.provider.saved)
    await lab.wait(absent.provider.disconnect())

    await lab.wait(owner.provider.room.erase())
    await lab.pass(20_000)
    assert.deepEqual([...owner.errors, ...present.errors], [])
    for (const { host } of [owner, present]) host.crash()
    await lab.wait(absent.provider.connect())
    await lab.pass(20_000)

    assert.ok(!holds(await pry(lab), 'secret'))
    assert.deepEqual([`${owner.text}`, `${present.text}`, `${absent.text}`], ['', '', ''])
  })
}

test('a full room without snapshots can be erased', async t => {
  const lab = startProtected(t, { snapshots: false })
  const { provider, text } = await load(lab, { writer })
  text.insert(0, 'secret'.repeat(1000))
  await lab.wait(provider.flush())
  lab.log.quotaBytes = lab.log.countBytes()

  await lab.wait(provider.room.erase())

  await lab.expect(() => provider.saved)
  assert.ok(!holds(await pry(lab), 'secret'))
})

test("an editor's copy restores a protected document that the server has lost", async t => {
  const lab = startProtected(t)
  const { provider, text } = await load(lab, { writer })
  text.insert(0, 'the text')
  await lab.wait(provider.disconnect())
  lab.log.dropped = lab.log.records.length

  await lab.wait(provider.connect())
  await lab.expect(() => provider.synced)
  await lab.wait(provider.destroy())

  assert.equal(`${(await pry(lab)).getText()}`, 'the text')
})
