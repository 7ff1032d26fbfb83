/** The Yjs provider, in virtual time with 5 % loss. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SrpProvider } from 'srpnode/yjs'
import * as Y from 'yjs'
import { Box, Exchange } from '../src/wire/box.js'
import { flushToCache, isHeld, load, open, readLate, startLab } from './editors.js'
import { memoryDisk } from './rooms.js'
import { IS_LONG, runs } from './tiers.js'

// The package chooses OpenSSL's exchange, whose random keys do not follow the seed.
Box.Exchange = Exchange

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

for (const [kind, history] of Object.entries({ 'with history': Infinity, 'in caches': 0 })) {
  test(`an edit survives a crash one second later, ${kind}`, async t => {
    const lab = startLab(t, { history })
    const { host, provider, text } = await load(lab)
    for (const letter of 'word') {
      await lab.pass(100)
      text.insert(text.length, letter)
      assert.equal(isHeld(provider), false)
    }
    await lab.pass(1000)
    host.crash()

    assert.equal(await readLate(lab), 'word')
  })

  test(`providers of one room are independent, ${kind}`, async t => {
    const lab = startLab(t, { history })
    const remote = await load(lab)
    const { host, provider } = await open(lab)
    provider.destroy()
    const [first, second] = [await load(lab, { host }), await load(lab, { host })]
    const states = remote.provider.awareness.getStates()
    first.text.insert(0, 'a')
    await lab.expect(() => `${second.text}` === 'a' && states.size === 3, 2000)

    await lab.wait(first.provider.destroy())
    second.text.insert(1, 'b')

    await lab.expect(() => `${remote.text}` === 'ab' && states.size === 2, 2000)
    const causes = [...first.errors, ...second.errors].map(({ cause }) => cause?.code)
    assert.deepEqual(causes, history ? [] : ['no_history', 'no_history'])
  })

  test(`opening with a local copy stores nothing, ${kind}`, async t => {
    const lab = startLab(t, { history })
    const { provider, text } = await load(lab)
    text.insert(0, 'x'.repeat(12_000))
    text.delete(5, 5)
    await lab.wait(provider.destroy())

    const again = await open(lab)
    await again.provider.connect()
    Y.applyUpdate(again.provider.doc, Y.encodeStateAsUpdate(provider.doc), 'y-indexeddb')
    await lab.pass(20_000)

    assert.equal(isHeld(again.provider), true)
    assert.equal((lab.log?.records ?? again.provider.room.history()).length, 1)
  })

  test(`an outage and a closed network show in the status, ${kind}`, async t => {
    const lab = startLab(t, { history })
    const { errors, host, provider, text } = await load(lab)
    lab.isolate(host)
    text.insert(0, 'offline')
    await lab.expect(() => !provider.connected && !provider.synced && errors.length)
    assert.equal(isHeld(provider), false)

    lab.mend()
    await lab.expect(() => provider.connected && provider.synced && isHeld(provider))
    host.net.close()
    await lab.expect(() => !provider.connected, 0)
  })

  test(`state keeps offline edits, also those from before connecting, ${kind}`, async t => {
    const [lab, disk] = [startLab(t, { history }), memoryDisk()]
    const { host, text } = await open(lab, { disk })
    lab.isolate(host)
    text.insert(0, 'early')
    await lab.pass(100)
    text.insert(5, ' late')
    await lab.pass(1000)
    host.crash()

    const again = await load(lab, { disk })
    await lab.expect(() => isHeld(again.provider))
    again.host.crash()

    assert.equal(await readLate(lab), 'early late')
  })
}

test('a slow paste shows as unsaved, and holds up neither typing nor a timeout', async t => {
  const lab = startLab(t)
  const { host, provider, text } = await load(lab)
  provider.doc.getArray('images').push([new Uint8Array(600_000)])
  await assert.rejects(lab.wait(provider.flush('7s'), 7010), { name: 'StalledError' })
  text.insert(0, 'word')
  await lab.pass(1000)
  host.crash()

  assert.equal(isHeld(provider), false)
  assert.equal(provider.doc.clientID, provider.awareness.clientID)
  assert.equal(await readLate(lab), 'word')
})

test('an edit is saved only with the edits that it builds on', async t => {
  const lab = startLab(t, { history: Infinity })
  const [a, b] = [await load(lab), await load(lab)]
  lab.log.isReachable = host => host !== a.host
  a.text.insert(0, 'ac')
  await lab.expect(() => b.text.length)

  b.text.insert(1, 'b')
  await lab.expect(() => b.provider.saved)
  for (const { host } of [a, b]) host.crash()

  assert.equal(await readLate(lab), 'abc')
})

test('flushing saved changes needs no connection', async t => {
  const lab = startLab(t, { history: Infinity })
  const { provider, text } = await load(lab)
  text.insert(0, 'word')
  await lab.expect(() => provider.saved)
  lab.log.isDown = true
  lab.log.cut()

  await assert.doesNotReject(lab.wait(provider.flush('1s')))
})

test('a refused edit is reported, and saved once there is space', async t => {
  const lab = startLab(t, { history: Infinity })
  const { errors, host, provider, text } = await load(lab)
  lab.log.isFull = true
  text.insert(0, 'word')
  await assert.rejects(lab.wait(provider.flush()), /the room is full/)
  await lab.pass(30_000)
  assert.deepEqual([provider.saved, errors.map(({ cause }) => cause.code)], [false, ['quota']])

  lab.log.isFull = false
  await lab.expect(() => provider.saved)
  host.crash()

  assert.equal(await readLate(lab), 'word')
})

test('opening costs the size of a document, not its number of edits [full]', async t => {
  const lab = startLab(t, { history: Infinity })
  const { host, text } = await load(lab)
  for (let i = 0; i < 400; i++) {
    text.insert(i, 'x')
    await lab.pass(400)
  }
  host.crash()
  lab.log.sentBytes = 0

  assert.equal((await readLate(lab)).length, 400)
  assert.ok(lab.log.sentBytes < 80_000, `${lab.log.sentBytes} bytes`)
})

test('a document outlasts its first records, and then expires as a whole', async t => {
  const lab = startLab(t, { history: 200_000, allowsSnapshots: false })
  const write = async (word, at) => {
    const { provider, text } = await load(lab)
    text.insert(at, word)
    await lab.wait(provider.destroy())
  }
  await write('one', 0)
  await lab.pass(60_000)
  await write(' two', 3)
  await lab.pass(2000)
  const doc = new Y.Doc()
  doc.getMap('notes').set('independent', true)
  await lab.wait((await open(lab, { doc })).provider.destroy())

  await lab.expect(() => lab.log.retained.length === 3, 200_000)
  lab.log.isFull = true // or the reader would renew the document
  assert.equal(await readLate(lab), 'one two')
  lab.log.isFull = false
  await lab.expect(() => lab.log.retained.length === 1)
  const late = await load(lab)
  assert.equal(late.provider.doc.store.clients.size, 0)

  late.text.insert(0, 'anew')
  await lab.expect(() => late.provider.saved)
  late.host.crash()
  assert.equal(await readLate(lab), 'anew')
})

test('cursors reach a member that their owner does not list', async t => {
  const lab = startLab(t)
  const editors = []
  while (editors.length < 6) editors.push(await open(lab))
  const [a, b] = editors.map(({ provider }) => provider)
  await lab.expect(() => editors.every(({ provider }) => provider.room.peers.size === 5))
  a.room.lose(b.room.network.peerId)

  a.awareness.setLocalState({ line: 7 })

  await lab.expect(() => b.awareness.getStates().get(a.doc.clientID)?.line === 7, 1000)
})

const STEPS = IS_LONG ? 150 : 60
const cases = runs({ test: 0, full: 1, long: 5 }).flatMap(run => [100_000, 0].map(ms => [run, ms]))
for (const [{ seed, label }, history] of cases) {
  const kind = history ? 'with history' : 'in caches'
  test(`a latecomer has all that was shown as saved, ${kind}, ${label}`, async t => {
    const lab = startLab(t, { history, seed, quotaBytes: 80 * STEPS })
    const draw = count => Math.floor(lab.random() * count)
    const saved = []
    const start = async () => {
      const doc = new Y.Doc()
      doc.clientID = draw(2 ** 32) // Yjs's own choice does not follow the seed
      const editor = {
        ...(await open(lab, { doc, skewMs: history && (draw(19) - 9) * 3_600_000 })),
        typed: []
      }
      editor.undoer = new Y.UndoManager(editor.text, { captureTimeout: 0 })
      const setStatus = editor.provider.setStatus.bind(editor.provider) // at each change
      editor.provider.setStatus = status => {
        setStatus(status)
        const isCurrent = !editor.provider.binding?.isEnding || editor.provider.saved
        if (isCurrent && isHeld(editor.provider)) saved.push(...editor.typed.splice(0))
      }
      return editor
    }
    const editors = [await start(), await start(), await start()]
    const pasteAndUndo = async ({ text, undoer }, bytes) => {
      text.insertEmbed(draw(text.length + 1), { image: 'x'.repeat(bytes) })
      await lab.pass(draw(1000))
      undoer.undo()
    }
    const faults = [
      async i => (editors[i].host.crash(), (editors[i] = await start())),
      async i => (editors[i].provider.destroy(), (editors[i] = await start())),
      i => lab.isolate(editors[i].host),
      () => lab.mend(),
      () => ((lab.log.isDown = true), lab.after(draw(3000), () => (lab.log.isDown = false)))
    ].slice(0, history ? undefined : -1)

    for (let step = 0; step < STEPS; step++) {
      const editor = editors[draw(3)]
      const { text, typed } = editor
      if (step % 30 === 10) await pasteAndUndo(editor, 8_000_001)
      if (step % 10 === 5) await pasteAndUndo(editor, 100 * STEPS) // more than the quota
      typed.push(String.fromCodePoint(0x4e00 + step))
      text.insert(draw(text.length + 1), typed.at(-1))
      await lab.pass(draw(200))
      await faults[draw(30)]?.(draw(3))
      await lab.pass(draw(1500))
    }
    if (seed % 2) {
      lab.mend()
      await lab.expect(() => editors.every(({ provider }) => isHeld(provider)), 120_000)
    }
    for (const host of lab.hosts) if (host.net) host.crash()

    const text = await readLate(lab)
    assert.ok(saved.length > STEPS / 5, `${saved.length} edits were saved`)
    assert.deepEqual(
      saved.filter(letter => !text.includes(letter)),
      []
    )
  })
}

test('state keeps the first edits while loading stalls', async t => {
  const [lab, disk] = [startLab(t, { history: Infinity }), memoryDisk()]
  const first = await open(lab, { disk })
  const { find } = lab.log.operations
  lab.log.operations.find = (_header, _body, socket) => {
    socket.send = () => {}
    return lab.log.page([])
  }
  first.text.insert(0, 'early')
  await lab.pass(100)
  first.text.insert(5, ' late')
  await lab.pass(3000)
  first.host.crash()
  lab.log.operations.find = find

  const second = await load(lab, { disk })

  await lab.expect(() => `${second.text}` === 'early late')
})

test('a reload shows edits in the outbox as unsaved', async t => {
  const [lab, disk] = [startLab(t, { history: Infinity }), memoryDisk()]
  const first = await load(lab, { disk })
  first.text.insert(0, 'stored')
  await lab.wait(first.provider.flush())
  lab.log.isReachable = () => false
  first.text.insert(6, ' queued')
  await lab.pass(2000)
  first.host.crash()

  const second = await open(lab, { disk })
  await lab.pass(2000)

  assert.equal(second.provider.saved, false)
  lab.log.isReachable = () => true
  await lab.expect(() => second.provider.saved)
  assert.equal(await readLate(lab), 'stored queued')
})

test('disconnect() takes effect before the last save has ended', async t => {
  const lab = startLab(t, { history: Infinity })
  const [a, b] = [await load(lab), await load(lab)]
  a.text.insert(0, 'shared')
  const ended = a.provider.disconnect()
  await lab.pass(1)
  assert.equal(a.provider.connected, false)

  a.text.insert(0, 'private ')
  await lab.wait(ended)
  await lab.pass(3000)

  assert.deepEqual([`${b.text}`, a.provider.saved], ['shared', false])
})

test("an edit inside another tab's paste is saved only with that paste", async t => {
  const lab = startLab(t)
  const listeners = new Map()
  const openTab = id => {
    const post = notice => {
      for (const [to, take] of listeners) if (to !== id) take({ ...notice, from: id })
    }
    const tabs = { id, isFirst: true, announce() {}, listen: take => listeners.set(id, take), post }
    return load(lab, { disk: { ...memoryDisk(), tabs } })
  }
  const [a, b] = [await openTab('1'), await openTab('2')]
  a.text.insert(0, 'x'.repeat(500_000))
  await lab.expect(() => b.text.length)

  b.text.insert(9, 'word')
  await lab.expect(() => isHeld(b.provider), 120_000)

  assert.equal(a.host.net.publisher.entries.size, 0)
})

test('a fetch from the cache that stalls does not count as synced', async t => {
  const lab = startLab(t)
  const { host, provider, text } = await load(lab)
  text.insert(0, 'word')
  await flushToCache(lab, provider)
  host.crash()
  const late = await open(lab)
  const deaf = t.mock.method(late.host.net.core.catchup, 'onListing', () => {})
  await lab.pass(40_000)
  assert.deepEqual([late.provider.connected, late.provider.synced], [true, false])

  deaf.mock.restore()

  await lab.expect(() => late.provider.synced, 300_000)
})

test('a newcomer does not download the document from every member', async t => {
  const lab = startLab(t, { history: Infinity })
  const members = []
  while (members.length < 5) members.push(await load(lab))
  members[0].text.insert(0, 'x'.repeat(200_000))
  await lab.expect(() => members.every(({ text }) => text.length))
  lab.log.isDown = true

  const { host, provider, text } = await open(lab)
  await lab.pass(4000)

  assert.deepEqual([text.length, provider.room.peers.size], [200_000, 5])
  assert.ok(host.bytes < 500_000, `${host.bytes} bytes`)
})

test("edits that have left the room's bounded history are not published again", async t => {
  const lab = startLab(t)
  const { provider, text } = await load(lab)
  text.insert(0, 'first')
  await flushToCache(lab, provider)
  provider.room.kept.messages.clear() // as after 4096 events

  text.insert(5, ' second')
  await flushToCache(lab, provider)

  assert.equal(provider.room.history().length, 1)
})

test('the options and events of y-websocket work', async t => {
  const lab = startLab(t, { history: Infinity })
  const { provider } = await open(lab, { connect: false })
  const heard = []
  provider.on('status', ({ status }) => heard.push(status))
  provider.on('sync', isSynced => heard.push(isSynced))
  await lab.pass(2000)
  assert.deepEqual([provider.room, provider.shouldConnect, heard], [null, false, []])

  assert.ok(await lab.wait(provider.connect().then(() => provider.room)))
  await lab.expect(() => provider.synced && provider.wsconnected)
  await lab.wait(provider.disconnect())

  assert.deepEqual(heard, ['connected', true, 'disconnected', false])
})

test('a disconnect that is chained to connect() yields only to a later connect()', async t => {
  const lab = startLab(t, { history: Infinity })
  const { provider } = await open(lab, { connect: false })

  provider.connect().then(() => provider.disconnect())
  const joining = provider.connect()
  await lab.expect(() => provider.synced)
  await lab.wait(joining.then(() => provider.disconnect()))

  assert.deepEqual([provider.connected, provider.room], [false, null])
})

for (const password of [undefined, '', 'kitchen']) {
  test(`the password '${password}' opens only a public document`, async t => {
    const lab = startLab(t, { history: Infinity })
    const { host, provider, text } = await load(lab, { password, public: true })
    text.insert(0, 'stored')
    await lab.wait(provider.destroy())

    const options = { network: host.net, password }
    assert.throws(() => new SrpProvider('draft', new Y.Doc(), options), /16 .*`public: true`/)
    assert.equal(`${(await load(lab, { password, public: true })).text}`, 'stored')
  })
}

test('a password of 16 characters needs no option', async t => {
  const options = { password: '9f0c1b7e44d2a8c3', public: undefined }

  const { errors, warnings } = await load(startLab(t), options)

  assert.deepEqual([warnings, errors], [[], []])
})

test('without history, a document is never saved, and the provider says why', async t => {
  const lab = startLab(t)
  const { errors, provider, text } = await load(lab)
  const shown = []
  provider.on('saved', ({ saved }) => shown.push(saved))

  text.insert(0, 'word')
  await lab.pass(700_000)
  text.insert(0, 'another ')

  await assert.rejects(lab.wait(provider.flush()), { name: 'DeliveryError', message: /history/ })
  assert.deepEqual([shown, errors.map(({ cause }) => cause.code)], [[false], ['no_history']])
  assert.equal((await load(lab)).provider.saved, false)
})

test('an edit during a large upload keeps its author', async t => {
  const lab = startLab(t, { history: Infinity })
  const [a, b] = [await load(lab), await load(lab)]
  const { doc } = a.provider
  new Y.PermanentUserData(doc).setUserMapping(doc, doc.clientID, 'alice')
  const users = new Y.PermanentUserData(b.provider.doc)

  doc.getArray('images').push([new Uint8Array(100_000)])
  a.text.insert(0, 'caption')

  await lab.expect(() => b.text.length && b.provider.doc.getArray('images').length)
  const { client } = Y.createRelativePositionFromTypeIndex(b.text, 0).item
  assert.notEqual(client, doc.clientID)
  assert.equal(users.getUserByClientId(client), 'alice')
})

test('a cursor that its owner does not renew stays while that member is listed', async t => {
  const lab = startLab(t)
  const [a, b] = [await load(lab), await load(lab)]
  const { awareness } = b.provider
  const checkAges = setInterval.mock.calls.at(-1).arguments[0]
  a.provider.awareness.setLocalState({ line: 7 })
  await lab.expect(() => awareness.getStates().get(a.provider.doc.clientID)?.line)
  for (const meta of awareness.meta.values()) meta.lastUpdated -= 60_000

  checkAges()

  assert.equal(awareness.getStates().size, 2)
  a.host.crash()
  await lab.expect(() => awareness.getStates().size === 1, 200_000)
})
