import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { Encryption, network } from '../src/node.js'
import { Records } from '../src/browser/record.js'

const HOURS_MS = 3_600_000
const clusterId = await Encryption.createClusterId('records')
const nobody = { address: '127.0.0.1', port: 9, peerId: '0'.repeat(64) }
const peers = []
after(() => peers.forEach(peer => peer.close()))

/** The records of a new peer, which knows its endpoint as if a node had told it. */
async function member(room = 'room') {
  const peer = await network({ clusterId, peers: [nobody], address: '127.0.0.1' })
  peers.push(peer)
  Object.assign(peer.link, { address: '198.51.100.7', port: 4000 })
  const sharedKey = await Encryption.createSharedKey(room)
  return new Records(peer.core, peer.signingKeys, await peer.subcluster({ sharedKey }))
}

const [reader, writer] = [await member(), await member()]

function assertRefused(record) {
  const before = reader.core.counters.drop_record ?? 0
  assert.equal(reader.accepts(record), false)
  assert.equal(reader.core.counters.drop_record, before + 1)
}

test('the record of a member is accepted', () => {
  assert.equal(reader.accepts(writer.own()), true)
})

test('the record of another subcluster is refused', async () => {
  assertRefused((await member('other room')).own())
})

test('an old record is refused', () => {
  writer.core.clock.offsetMs = -2 * HOURS_MS
  assertRefused(writer.own())
})

test('a record from the future is refused', () => {
  writer.core.clock.offsetMs = 2 * HOURS_MS
  assertRefused(writer.own())
})

test('a changed copy of an accepted record is refused', () => {
  writer.core.clock.offsetMs = 0
  const record = writer.own()
  assert.equal(reader.accepts(record), true)
  assertRefused({ ...record, key: reader.own().key })
})

test('a record with a position of its own choice is refused', () => {
  assertRefused({ ...writer.own(), position: 1 })
})

test('a record with more than its fields is refused if others could not pass it on', () => {
  assertRefused({ ...writer.own(), more: 'x'.repeat(1000) })
})
