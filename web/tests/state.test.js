/** The state folder of a Node.js peer. The peers here have no sockets. */

import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import fs from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { mock, test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { openDatabase } from '../src/browser/indexeddb.js'
import { State } from '../src/delivery/state/state.js'
import { removeState } from '../src/node.js'
import { openFolder } from '../src/nodejs/folder.js'
import { startNetwork } from '../src/network.js'
import { Encryption } from '../src/wire/crypto.js'

mock.method(console, 'warn', () => {})

async function enter(state, clusterId = new Uint8Array(32), identity = {}) {
  const openLink = () => ({ send() {}, close() {} })
  const options = { clusterId, peers: '127.0.0.1', state, ...identity }
  const net = await startNetwork(options, openLink, openFolder)
  return net.subcluster({ sharedKey: new Uint8Array(32) })
}

function newFolder(t) {
  const folder = fs.mkdtempSync(join(tmpdir(), 'srpnode-'))
  t.after(() => fs.rmSync(folder, { recursive: true }))
  return folder
}

/** Starts a peer, emits, and returns the events that it has. */
async function visit(folder, ...texts) {
  const room = await enter(folder)
  for (const text of texts) await room.emit('news', text)
  await room.network.close(0)
  return room.history().map(String)
}

/** Runs statements in a process whose files are limited to 32 kB, and then kills it. */
function runAndKill(folder, statements) {
  const program = `
    import { openFolder } from '${import.meta.resolve('../src/nodejs/folder.js')}'
    import { startNetwork } from '${import.meta.resolve('../src/network.js')}'
    const room = await (${enter})(${JSON.stringify(folder)})
    ${statements}
    process.kill(process.pid, 'SIGKILL')`
  const command = ['--fsize=32000', process.execPath, '--input-type=module', '-e', program]
  const { signal, stderr, stdout } = spawnSync('prlimit', command, { encoding: 'utf8' })
  assert.equal(signal, 'SIGKILL', stderr)
  return stdout.trim().split('\n')
}

test('identity and accepted events survive a full disk and kill -9', async t => {
  const folder = newFolder(t)
  const printed = runAndKill(
    folder,
    `console.log(room.network.peerId)
    await room.emit('news', 'before')
    await room.emit('news', new Uint8Array(50_000)).catch(error => console.log(error.name))
    await room.emit('news', 'after')`
  )

  const room = await enter(folder)
  await room.network.close(0)

  assert.deepEqual(printed, [room.network.peerId, 'StateError'])
  assert.deepEqual(room.history().map(String), ['before', 'after'])
  assert.equal(fs.statSync(join(folder, 'journal')).mode & 0o777, 0o600)
})

for (const [kind, tail] of Object.entries({
  'an interrupted write': '0123 [["outb',
  'a tail of zeros': '\0'.repeat(300),
  'a hole among unsynced lines': '0123\0\0\0"]]\n0123456789abcdef\t[]\n'
})) {
  test(`${kind} is discarded`, async t => {
    const folder = newFolder(t)
    await visit(folder, 'first')
    fs.appendFileSync(join(folder, 'journal'), tail)

    await visit(folder, 'second')

    assert.deepEqual(await visit(folder), ['first', 'second'])
  })
}

test('the lock holds against a process that cannot see our process ID', async t => {
  const folder = join(newFolder(t), 'longer than the path of a socket '.repeat(4))
  const storage = await openFolder(folder)
  const named = fs.readdirSync(folder).find(name => /^lock-[\d-]+$/.test(name))
  fs.renameSync(join(folder, named), join(folder, 'lock-1-1')) // as seen from another container

  await assert.rejects(openFolder(folder), /StateError.*in use/)
  storage.close()

  assert.deepEqual(await visit(folder, 'first'), ['first'])
  assert.deepEqual(fs.readdirSync(folder), ['journal', 'rooms'])
})

for (const [kind, damage] of Object.entries({
  'a changed byte': text => text.replace('news', 'newt'),
  'a hole before a synced line': text => text.replace('\n', '\n\0\0\0\n'),
  'a file of zeros': text => '\0'.repeat(text.length)
})) {
  test(`${kind} is reported and left alone`, async t => {
    const path = join(newFolder(t), 'journal')
    await visit(join(path, '..'), 'first')
    const damaged = damage(fs.readFileSync(path, 'utf8'))
    fs.writeFileSync(path, damaged)

    await assert.rejects(visit(join(path, '..')), { name: 'StateError', message: /damaged/ })

    assert.equal(fs.readFileSync(path, 'utf8'), damaged)
  })
}

test('a state that is in use, foreign or newer is refused', async t => {
  const folder = newFolder(t)
  await visit(folder)
  await assert.rejects(enter(folder, new Uint8Array(32).fill(1)), /StateError.*another cluster/)
  const storage = await openFolder(folder)
  await assert.rejects(enter(folder), /StateError.*in use/)
  await storage.write([['identity', { format: 3 }]], true)
  storage.close()
  await assert.rejects(enter(folder), /StateError.*newer version/)
})

test('compaction bounds the journal and keeps its entries', async t => {
  const folder = newFolder(t)
  await visit(folder, 'kept')
  const storage = await openFolder(folder)

  for (let i = 0; i < 50; i++) await storage.write([['filler', 'x'.repeat(100_000)]], false)
  storage.close()

  assert.ok(fs.statSync(join(folder, 'journal')).size < 1_500_000)
  assert.deepEqual(await visit(folder), ['kept'])
})

test('the journal is written, compacted and removed within the rules of Windows', async t => {
  const folder = join(newFolder(t), 'state')
  const openFiles = () =>
    fs.readdirSync('/proc/self/fd').filter(file => fs.existsSync(`/proc/self/fd/${file}`))
  const isOpen = path => openFiles().some(file => fs.readlinkSync(`/proc/self/fd/${file}`) === path)
  const isAppending = file => {
    const flags = fs.readFileSync(`/proc/self/fdinfo/${file}`, 'utf8').match(/flags:\s*(\d+)/)[1]
    return Boolean(parseInt(flags, 8) & fs.constants.O_APPEND)
  }
  const refused = []
  const watch = (name, isRefused) => {
    const call = fs[name]
    t.mock.method(fs, name, (...args) => {
      if (isRefused(...args)) refused.push(name)
      return call(...args)
    })
  }
  watch('ftruncateSync', isAppending)
  watch('renameSync', (from, to) => isOpen(from) || isOpen(to))
  watch('rmSync', isOpen)

  const storage = await openFolder(folder)
  for (let i = 0; i < 12; i++) await storage.write([['filler', 'x'.repeat(100_000)]], false)
  storage.close()
  await removeState(folder)

  assert.ok(fs.renameSync.mock.callCount() > 0)
  assert.deepEqual(refused, [])
})

test('removeState() deletes a state that is not in use, and no other file', async t => {
  const folder = newFolder(t)
  const own = join(folder, 'state')
  await visit(own, 'secret')
  const room = await enter(folder)
  await assert.rejects(removeState(folder), /StateError.*in use/)
  room.network.close(0)

  await removeState(folder)
  assert.deepEqual(fs.readdirSync(folder), ['state'])
  for (let i = 0; i < 2; i++) await removeState(own)

  assert.deepEqual(fs.readdirSync(folder), [])
})

test('part of an ID from a full disk spoils no later ID', async t => {
  const storage = await openFolder(newFolder(t))
  const append = bytes => storage.writeFiles([{ room: 'r', name: '1', bytes, isAppended: true }])

  await append(Uint8Array.of(1, 1, 1))
  await append(new Uint8Array(8).fill(2))

  assert.deepEqual([...(await storage.readFiles('r')).get('1').subarray(8)], Array(8).fill(2))
  storage.close()
})

test('the entries of 0.3.0 for each event migrate, and the journal shrinks at once', async t => {
  const folder = newFolder(t)
  const { id, network } = await enter(folder)
  await network.close(0)
  const note = { sentMs: 1, clock: 1, sender: 'a'.repeat(32) }
  const keyOf = i => `room/${id}/logged/${i.toString(16).padStart(16, '0').padEnd(32, 'f')}`
  const storage = await openFolder(folder)
  await storage.write(
    Array.from({ length: 10_000 }, (_, i) => [keyOf(i), note]),
    true
  )
  storage.close()

  await visit(folder)

  assert.ok(fs.statSync(join(folder, 'journal')).size < 20_000)
  const room = await enter(folder)
  await room.network.close(0)
  const { ledger } = room.courier.reader.queue
  assert.deepEqual([ledger.size, ledger.has(9999n)], [10_000, true])
})

test('an identity option must match the state', async t => {
  const folder = newFolder(t)
  const { network } = await enter(folder)
  await network.close(0)
  const others = { peerId: '7'.repeat(64), signingKeys: await Encryption.createKeyPair() }

  for (const [option, value] of Object.entries(others)) {
    const refusal = { name: 'StateError', message: new RegExp(`^${option}: differs`) }
    await assert.rejects(enter(folder, undefined, { [option]: value }), refusal)
    const room = await enter(folder, undefined, { [option]: network[option] })
    await room.network.close(0)
    assert.deepEqual(room.network.publicKey, network.publicKey)
  }
})

for (const method of ['write', 'writeFiles']) {
  // Node.js has no IndexedDB, and no browser shows its syncs, so this replaces the connection.
  test(`a page's durable ${method}() waits for a strict transaction`, async t => {
    const database = await openDatabase('strict')
    t.after(() => database.close())
    const transaction = { objectStore: () => ({ transaction }), commit() {} }
    const begin = mock.fn(() => transaction)
    database.connection = { transaction: begin, close() {} }

    const writing = database[method]([], true).then(() => 'stored')

    assert.deepEqual(begin.mock.calls[0].arguments[2], { durability: 'strict' })
    assert.equal(await Promise.race([writing, setImmediate('waiting')]), 'waiting')
    transaction.oncomplete()
    assert.equal(await writing, 'stored')
  })
}

/** A page's state whose transactions end only when the test says so. */
async function openSlowState(t) {
  const database = await openDatabase('slow')
  t.after(() => database.close())
  globalThis.IDBKeyRange = { bound() {} }
  t.after(() => delete globalThis.IDBKeyRange)
  const queued = []
  const stored = new Map()
  const begin = () => {
    const puts = []
    const put = (value, key) => puts.push([String(key), value])
    const store = { put, delete() {} }
    const transaction = { objectStore: () => store, commit() {} }
    store.transaction = transaction
    queued.push({ transaction, puts })
    return transaction
  }
  database.connection = { transaction: begin, close() {} }
  const completeOne = async () => {
    const { transaction, puts } = queued.shift()
    for (const [key, value] of puts) stored.set(key, value)
    transaction.oncomplete()
    await setImmediate()
  }
  return { state: new State('slow', database), queued, stored, completeOne }
}

test('the notes that a page makes during a write share the next one', async t => {
  const { state, queued, stored, completeOne } = await openSlowState(t)

  for (let cursor = 1; cursor <= 100; cursor++) {
    state.note('cursor', cursor)
    await setImmediate()
  }

  assert.equal(queued.length, 1)
  await completeOne()
  await completeOne()
  assert.deepEqual([queued.length, stored.get('cursor')], [0, 100])
})

test("a page's commit stores the noted files before the noted cursor", async t => {
  const { state, queued, stored, completeOne } = await openSlowState(t)
  state.noteFile({ room: 'room', name: 'ids', bytes: Uint8Array.of(1) })
  state.note('cursor', 1)

  state.commit('outbox/1', 'event')

  while (queued.length) await completeOne()
  assert.deepEqual([...stored.keys()], ['room,ids,0', 'cursor', 'outbox/1'])
})

test('the notes in a failed commit are saved without it', async t => {
  const { state, queued, stored, completeOne } = await openSlowState(t)
  state.note('cursor', 1)
  const committing = state.commit('outbox/1', 'too large')

  queued.shift().transaction.onabort()

  await assert.rejects(committing, { name: 'StateError' })
  await setImmediate()
  await completeOne()
  assert.deepEqual([...stored], [['cursor', 1]])
})

for (const [kind, write] of Object.entries({
  'a write of their own': () => {},
  'a commit': state => state.commit('outbox/1', 'event')
})) {
  test(`save() waits for notes that are made meanwhile and go into ${kind}`, async t => {
    const { state, stored, completeOne } = await openSlowState(t)
    state.note('cursor', 1)
    const saving = state.save().then(() => stored.get('cursor'))

    state.note('cursor', 2)
    write(state)

    await completeOne()
    await completeOne()
    assert.equal(await saving, 2)
  })
}

test('close() warns if it stops waiting for the state', async t => {
  t.mock.timers.enable({ apis: ['setTimeout'] })
  const { network } = await enter(newFolder(t))
  const warn = t.mock.method(console, 'warn', () => {})
  t.mock.method(network.state.storage, 'write', () => new Promise(() => {}))

  const closing = network.close(0).then(() => 'closed')

  while ((await Promise.race([closing, setImmediate()])) !== 'closed') t.mock.timers.tick(1000)
  assert.match(warn.mock.calls.at(-1).arguments[0], /stops waiting for the state/)
})

for (const [whose, pid] of Object.entries({ 'another process': process.ppid, us: process.pid })) {
  test(`without /proc, a lock is stale if its process ID now belongs to ${whose}`, async t => {
    const folder = newFolder(t)
    const platform = Object.getOwnPropertyDescriptor(process, 'platform')
    Object.defineProperty(process, 'platform', { value: 'darwin' })
    t.after(() => Object.defineProperty(process, 'platform', platform))
    const storage = await openFolder(folder)
    const lock = fs.readFileSync(join(folder, `lock-${process.pid}`))
    await assert.rejects(openFolder(folder), /in use/)
    storage.close()

    fs.writeFileSync(join(folder, `lock-${pid}`), lock)

    assert.deepEqual(await visit(folder, 'first'), ['first'])
  })
}

test('a loop of awaited emits lets other tasks run', async t => {
  const room = await enter()
  t.after(() => room.network.close(0))
  let hasRun = false
  setTimeout(() => (hasRun = true))

  for (let i = 0; i < 4000 && !hasRun; i++) await room.emit('news', '')

  assert.ok(hasRun)
})
