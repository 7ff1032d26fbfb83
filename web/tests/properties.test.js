/** Whatever their input, the parsers return valid values or throw their documented error. */

import assert from 'node:assert/strict'
import fs from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after } from 'node:test'
import * as Y from 'yjs'
import { concat, fromHex, toBytes, toText, toUint } from '../src/base/bytes.js'
import { Clock } from '../src/base/clock.js'
import { StateError } from '../src/base/errors.js'
import * as parse from '../src/base/parse.js'
import { Ledger } from '../src/delivery/reading/ledger.js'
import { migrate } from '../src/delivery/state/migration.js'
import { Joiner, Splitter } from '../src/delivery/sessions/parts.js'
import { Spool } from '../src/delivery/state/spool.js'
import { RoomState, State, openState } from '../src/delivery/state/state.js'
import { openFolder } from '../src/nodejs/folder.js'
import { mint } from '../src/nodejs/mint.js'
import { proxyFor } from '../src/nodejs/proxy.js'
import { AttachmentError, readPart, readReference } from '../src/rooms/attachments/layout.js'
import * as data from '../src/rooms/data.js'
import * as members from '../src/rooms/members/wire.js'
import { UnreadableValueError, ValuePacker } from '../src/rooms/values/layout.js'
import * as logwire from '../src/wire/logwire.js'
import { encode } from '../src/wire/packet.js'
import { Packer, digestOf } from '../src/wire/packing.js'
import { Encryption } from '../src/wire/crypto.js'
import { Token } from '../src/wire/token.js'
import * as records from '../src/yjs/records.js'
import { property, unless } from './mutations.js'

const CLUSTER_ID = new Uint8Array(32)
const TIME_MS = 1_800_000_000_000
const clock = Object.assign(new Clock(), { time: () => TIME_MS, now: () => 0, after() {} })
const roomKeys = await Encryption.createKeyPair('room')
const owner = await Encryption.createKeyPair('owner')
const RULES = [{}, ...['writer', 'reader'].map(role => ({ role, owner: owner.publicKey }))]
const createPacker = (keys, rules, signingKeys = owner) =>
  new Packer(CLUSTER_ID, keys, signingKeys, clock, rules)

// --- the log ---

const BODY = toBytes('two records')
const PAGE =
  '{"records":[["1-a",100,3],["2-b",101,8],["3-c",102,70000]],"cursor":"3-c","more":true}'

property('a page has cursors, times and sizes, and divides its body', [PAGE], header => {
  logwire.readMessage(header)
  const message = logwire.readMessage(concat(toUint(1, 4), toUint(header.length, 2), header, BODY))
  const page = message && logwire.readPage(message)
  if (!page) return false
  for (const { cursor, committedMs, size, bytes } of page.records) {
    assert.ok(logwire.isCursor(cursor) && Number.isFinite(committedMs) && Number.isInteger(size))
    assert.equal(bytes?.length ?? size, size)
  }
  assert.ok(page.cursor === undefined || logwire.isCursor(page.cursor))
  assert.deepEqual(concat(...page.records.flatMap(({ bytes }) => bytes ?? [])), BODY)
  return true
})

const EVENTS = RULES.flatMap(rules => ['short', 'x'.repeat(1200)].map(text => ({ rules, text })))
for (const each of EVENTS) {
  each.packer = createPacker(roomKeys, each.rules)
  each.packets = each.packer.packOwn('said', each.text, { clock: 1 }).packets
}
const RECORDS = EVENTS.map(({ packets }) => logwire.writeRecord(packets.map(encode)))

property(
  "a record that a member has changed never passes as another's",
  RECORDS,
  (bytes, which) => {
    const { rules, text } = EVENTS[which]
    const reader = createPacker(roomKeys, rules)
    const packets = logwire.readRecord(bytes)
    if (packets.length) packets[0].previousId = reader.tag(packets[0], TIME_MS)
    const logged = reader.openRecord(packets)
    const gossiped = packets.map(packet => reader.unpack(packet, false))
    reader.recall(packets, digestOf(packets))
    for (const message of [logged, ...gossiped].filter(Boolean)) {
      assert.equal(toText(message), text)
      if (rules.role || message.author) assert.deepEqual(message.author, owner.publicKey)
    }
    return logged
  }
)

// --- sessions ---

const frames = []
new Splitter(clock, frame => frames.push(frame)).add(BODY, 4)

property('parts add up to no more than has arrived', [logwire.writeRecord(frames)], bytes => {
  const joiner = new Joiner(clock, () => {})
  let joinedBytes = 0
  for (let at = 0; at < bytes.length; at += 2 + bytes[at + 1]) {
    joinedBytes += joiner.add(bytes.subarray(at + 2, at + 2 + bytes[at + 1]))?.length ?? 0
  }
  const held = [...joiner.messages.values()].reduce((sum, { size }) => sum + size, 0)
  assert.equal(joiner.bytes, held)
  assert.ok(joinedBytes <= bytes.length)
  return joinedBytes
})

// --- what programmers and operators type ---

const SECRET = '0123456789abcdef'.repeat(4)
const TOKENS = [
  `shop:1800000000:ann/1799990000.${SECRET}\n${SECRET}\nann@example.org\nshop\n1h 5min`
]

property('a minted token can be read, whatever the user ID', TOKENS, async bytes => {
  const [text, secret = '', user, issuer = 'node', validForMs] = toText(bytes).split('\n')
  const token = await unless(RangeError, () => new Token(text))
  assert.ok(!token || (Number.isInteger(token.expiresMs) && text.includes(token.claims)))
  const minted = await unless(RangeError, () => mint(toBytes(secret), user, { issuer, validForMs }))
  assert.ok(!minted || new Token(minted).claims.startsWith(`${issuer}:`))
  return token && minted
})

const PROXIES =
  '192.0.2.9:3128\nsocks5://192.0.2.9\n*.example.com:443, 192.0.2.0/28,[2001:db8::2]:80'
const URLS = ['https://node.example.org/a', 'http://192.0.2.99:8080', 'http://[2001:db8::1]']
const ENVIRONMENTS = URLS.map(url => `${url}\n${PROXIES}`)

property('no variable makes the choice of a proxy fail', ENVIRONMENTS, async bytes => {
  const [text, proxy, all_proxy, no_proxy] = toText(bytes).split('\n')
  const url = await unless(RangeError, () => parse.url(text))
  const chosen =
    url && proxyFor(url, { http_proxy: proxy, HTTPS_PROXY: proxy, all_proxy, no_proxy })
  assert.ok(!chosen || chosen.includes('://'))
  return chosen
})

// --- the state ---

const folder = fs.mkdtempSync(join(tmpdir(), 'srpnode-'))
after(() => fs.rmSync(folder, { recursive: true }))
const released = name =>
  fs.readFileSync(new URL(`../../tests/compat/stored/b94926e/${name}/journal`, import.meta.url))

/** Reads what a peer reads at its start. Throws StateError. */
async function start(state) {
  const clusterId = state.entries.get('identity')?.clusterId
  const isHex = typeof clusterId === 'string' && /^[\da-f]{64}$/.test(clusterId)
  await state.identify({ clusterId: isHex ? fromHex(clusterId) : CLUSTER_ID })
  await migrate(state, store => new Ledger(store), TIME_MS)
  return new Spool(state, createPacker).load()
}

const JOURNALS = ['history/nodejs', 'nodejs/sender'].map(released)

property('a damaged journal of 0.3.0 opens, or is refused', JOURNALS, async bytes => {
  fs.rmSync(join(folder, 'rooms'), { recursive: true, force: true })
  fs.writeFileSync(join(folder, 'journal'), bytes)
  const state = await unless(StateError, () => openState(folder, openFolder))
  try {
    return state && (await unless(StateError, () => start(state)))
  } finally {
    await state?.close()
  }
})

const memory = { write: async () => {} }
const spooled = new State('', memory)
await spooled.identify({ clusterId: CLUSTER_ID })
for (const { packer, packets } of EVENTS.filter(({ text }) => text === 'short')) {
  const spool = Object.assign(new Spool(spooled, createPacker), { number: spooled.entries.size })
  await spool.store({ event: 'said', packer, packets, expiresMs: null })
}

property(
  'a changed outbox opens, or is refused',
  [JSON.stringify([...spooled.entries])],
  async bytes => {
    const pairs = await unless(Error, () => JSON.parse(toText(bytes)).map(([k, v]) => [`${k}`, v]))
    return pairs && unless(StateError, () => start(new State('', memory, new Map(pairs))))
  }
)

const times = { authors: [['ann', [TIME_MS, 7]]], committedMs: TIME_MS }
const AUTHORS = JSON.stringify({ floors: times, 0: times, 1: times })

property("damage to a room's files does not stop its ledger", [AUTHORS], bytes => {
  const files = new Map(['authors', '1', 'legacy'].map(name => [name, bytes]))
  const ledger = new Ledger(new RoomState(undefined, '', files))
  ledger.add({ id: 1n, author: 'ann', sentMs: TIME_MS, clock: 8 }, TIME_MS)
  ledger.rotate()
  ledger.rotate()
  assert.ok(ledger.isBelowFloor({ author: 'ann', sentMs: TIME_MS, clock: 8 }))
  assert.ok(ledger.floors.committedMs >= TIME_MS)
  return true
})

// --- documents ---

const asRecord = (event, bytes) => Object.assign(bytes, { event })
const [edited, other] = [1, 2].map(clientID => Object.assign(new Y.Doc(), { clientID }))
edited.getText('text').insert(0, 'some text', { bold: true })
edited.getText('text').delete(2, 3)
edited.getMap('map').set('list', Y.Array.from([1, { a: 'b' }]))
other.getText('other').insert(0, 'intact')
const UPDATES = [records.writeSnapshot(edited, logwire.START), Y.encodeStateAsUpdate(edited)]

property('a malformed snapshot or batch does not stop the next', UPDATES, (bytes, which) => {
  const first = asRecord(which ? records.BATCH : records.SNAPSHOT, bytes)
  const next = asRecord(records.BATCH, Y.encodeStateAsUpdate(other))
  const [doc, replica] = [new Y.Doc(), new records.Replica()]
  for (const record of [first, next]) replica.add(record)
  let errors, stores
  try {
    errors = records.applyRecords(doc, [first, next])
    stores = [doc.store, replica.doc.store]
  } catch (error) {
    // Yjs trusts an update, and some break its document: see docs/internals/threats.md.
    assert.match(error.stack, /cleanupTransactions/)
    return false
  }
  for (const store of stores) assert.ok(Y.getState(store, other.clientID) >= 'intact'.length)
  return !errors.length
})

// --- join() ---

const KEY = '0a'.repeat(32)
const REFERENCE = { version: 1, name: 'a', type: '', size: 5, author: KEY, key: KEY, sha256: KEY }
const PAYLOADS = [REFERENCE, new Uint8Array(12), [1.5, true, null, { é: [] }]].map(data.encode)

property('any payload is data that can be sent on', PAYLOADS, bytes => {
  const encoded = data.encode(data.decode(bytes))
  assert.deepEqual(data.encode(data.decode(encoded)), encoded)
  return true
})

const CALL = members.encode(members.CALL, 1, 'name', PAYLOADS[2])

property("a member's message has only one form", [CALL], bytes => {
  const frame = members.decode(bytes)
  if (!frame) return false
  assert.deepEqual(members.encode(frame.kind, frame.number, frame.name, frame.body), bytes)
  return true
})

property('a reference or a part is usable, or refused', PAYLOADS.slice(0, 2), async bytes => {
  const reference = await unless(AttachmentError, () => readReference(data.decode(bytes)))
  const part = await unless(AttachmentError, () => readPart(data.decode(bytes)))
  if (reference) assert.equal(fromHex(reference.author + reference.key).length, 64)
  if (part) assert.ok(part.offset >= 0 && part.content.length < bytes.length)
  return reference ?? part
})

const valuePacker = new ValuePacker(CLUSTER_ID, roomKeys, owner, clock, RULES[1])
const TEXTS = ['a', 'b'.repeat(1200)]
const VERSIONS = TEXTS.map(text => valuePacker.packValue('a', data.encode(text)))
const VERSION_RECORDS = VERSIONS.map(({ record }) => record)

property('an altered version is the same, or unreadable', VERSION_RECORDS, async (bytes, which) => {
  const value = await unless(UnreadableValueError, () => valuePacker.unpackValue('a', bytes))
  if (value !== undefined)
    assert.deepEqual(value, { ...VERSIONS[which].origin, data: TEXTS[which] })
  return value
})
