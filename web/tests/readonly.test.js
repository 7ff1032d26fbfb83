/** Yjs documents with a writer, in virtual time. The service here refuses nobody. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Encryption } from 'srpnode'
import { ProtectedProvider, SrpProvider } from 'srpnode/yjs'
import * as Y from 'yjs'
import { concat } from '../src/base/bytes.js'
import { load, open, startLab } from './editors.js'

const writer = await Encryption.createKeyPair()

async function start(t) {
  const lab = startLab(t, { history: Infinity })
  lab.log.operations.hello = () => ({ gossip: true, owners: true, snapshots: true })
  const editors = [await load(lab, { writer }), await load(lab, { writer })]
  editors[0].text.insert(0, 'the text')
  const read = () => load(lab, { writer: writer.publicKey })
  const readers = [await read(), await read()]
  const all = [...editors, ...readers]
  await lab.expect(() =>
    all.every(({ provider, text }) => provider.room.peers.size === 3 && text.length)
  )
  await lab.wait(editors[0].provider.flush())
  return { lab, editors, readers, read }
}

test('a reader follows the editors, and its own change goes nowhere', async t => {
  const { lab, editors, readers, read } = await start(t)
  const [reader, other] = readers
  const stored = lab.log.records.length

  reader.text.delete(0, 4)
  reader.text.insert(0, 'x')
  await lab.pass(30_000)
  await assert.rejects(reader.provider.flush(), { code: 'denied' })
  assert.equal(lab.log.records.length, stored)
  editors[1].text.insert(8, '!')

  await lab.expect(() => `${reader.text}` === 'xtext!' && `${other.text}` === 'the text!')
  const latecomer = await load(lab, { writer })
  await lab.pass(10_000)
  for (const { text } of [...editors, latecomer, await read()]) assert.equal(`${text}`, 'the text!')
  assert.deepEqual([reader.provider.saved, other.provider.saved], [false, true])
  assert.ok(reader.warnings.includes('read_only'))
  assert.equal(editors[0].provider.awareness.getStates().size > 3, true)
})

test('nobody applies or forwards the changes of a reader that ignores the rule', async t => {
  const { lab, editors, readers, read } = await start(t)
  const { room } = readers[0].provider
  const forged = new Y.Doc()
  forged.getText().insert(0, 'forged')
  const update = Y.encodeStateAsUpdate(forged)

  for (const event of ['yjs update', 'yjs difference', 'yjs batch']) room.stream(event, update)
  room.stream('yjs update forward', concat(Uint8Array.of(3, 0, 0), update))
  const { packets } = room.packer.packOwn('yjs batch', update, { clock: 1 })
  room.network.publisher.add({ event: 'yjs batch', packer: room.packer, packets }, () => {})
  await lab.pass(30_000)

  for (const { text } of [...editors, ...readers, await read()]) assert.equal(`${text}`, 'the text')
})

test('a document with a writer does not open without history', async t => {
  const lab = startLab(t)

  const { errors } = await open(lab, { writer })

  await lab.expect(() => errors[0]?.code === 'no_history')
})

test('a forgotten writer is an error, and SrpProvider honours one', async t => {
  const { lab, readers } = await start(t)
  const options = { network: readers[0].host.net }

  assert.throws(() => new ProtectedProvider('draft', new Y.Doc(), options), TypeError)
  const provider = new SrpProvider('draft', new Y.Doc(), {
    ...options,
    public: true,
    writer: writer.publicKey
  })

  await lab.expect(() => `${provider.doc.getText()}` === 'the text')
})
