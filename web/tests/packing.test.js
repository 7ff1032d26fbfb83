import assert from 'node:assert/strict'
import { test } from 'node:test'
import { blake2b } from '@noble/hashes/blake2.js'
import { concat, randomBytes, toBytes, toHex, toUint } from '../src/base/bytes.js'
import { Clock } from '../src/base/clock.js'
import { decode, encode } from '../src/wire/packet.js'
import { Packer } from '../src/wire/packing.js'
import { Encryption, Sealer, sign, verify } from '../src/wire/crypto.js'

const keys = await Encryption.createKeyPair('room')
const clock = new Clock()
const packer = async (rules = { socketPeers: true }) =>
  new Packer(randomBytes(32), keys, await Encryption.createKeyPair(), clock, rules)

// Sealer writes into libsodium's hash state, so an upgrade of libsodium must pass this test.
for (const size of [0, 1, 126, 127, 254, 255, 1024]) {
  test(`the code of a field of ${size} bytes is personalized BLAKE2b`, () => {
    const field = randomBytes(size)
    const personalization = toBytes('srpnode event\0\0\0')
    const options = { dkLen: 24, key: keys.privateKey, personalization }
    const expected = blake2b(concat(toUint(size, 2), field), options)
    assert.deepEqual(new Sealer(keys).authenticate(field), expected)
  })
}

test('a changed head does not take its name from an event', async () => {
  const sender = await packer()
  const packets = sender.pack('file', randomBytes(50_000)).map(packet => decode(encode(packet)))
  const [head, ...fragments] = packets
  const forged = decode(encode({ ...head, usr1: randomBytes(32), previousId: Uint8Array.of(0) }))
  for (const received of [
    [forged, ...packets],
    [forged, ...fragments, head]
  ]) {
    const reader = await packer()
    reader.clusterId = sender.clusterId
    const events = received.map(packet => reader.unpack(packet, false)).filter(Boolean)
    assert.equal(events.at(-1).verified, true)
    assert.deepEqual(events.at(-1).packetId, head.packetId)
  }
})

test('a copy by another member does not hide an event', async () => {
  const [sender, thief, reader] = [await packer(), await packer(), await packer()]
  thief.clusterId = reader.clusterId = sender.clusterId
  for (const size of [200, 50_000]) {
    const data = randomBytes(size)
    const [first, ...others] = sender.pack('news', data)
    const { publicKey: usr2, privateKey } = thief.signingKeys
    const copy = { ...first, usr2, sig: sign(data, privateKey) }
    copy.previousId = thief.tag(copy, Math.round(clock.time()))
    const hear = packets =>
      packets.map(packet => reader.unpack(decode(encode(packet)), false)).filter(Boolean)
    const events = hear([copy, ...others, first, ...others])
    const keys = [thief, sender].map(({ signingKeys }) => toHex(signingKeys.publicKey))
    assert.deepEqual(
      events.map(({ verified, publicKey }) => verified && toHex(publicKey)),
      keys
    )
    assert.deepEqual(hear([copy, first, ...others]), [])
  }
})

test('invented fragments do not keep the true ones away', async () => {
  const [sender, reader, unlucky] = [await packer(), await packer(), await packer()]
  reader.clusterId = unlucky.clusterId = sender.clusterId
  const packets = sender.pack('file', randomBytes(5000)).map(packet => decode(encode(packet)))
  const [head, first, second, ...others] = packets
  const invented = Array.from({ length: 4 }, () => ({ ...second, message: randomBytes(1024) }))
  const heard = [head, first, ...invented, second, ...others].map(each =>
    reader.unpack(each, false)
  )
  assert.equal(heard.at(-1).verified, true)

  // Nobody knows yet that the second fragment is the next one.
  for (const packet of [head, ...invented, second, first, ...others]) {
    assert.equal(unlucky.unpack(packet, false), null)
  }
  const later = clock.now() + 1000
  assert.deepEqual(unlucky.composer.missing(later, true), [toHex(second.packetId)])
  assert.equal(unlucky.unpack(second, true).verified, true)
})

for (const rules of [{}, { socketPeers: true }, { socketPeers: true, clearSignatures: true }]) {
  test(`only a clear signature confirms a guess: ${JSON.stringify(rules)}`, async () => {
    const [sender, reader] = [await packer(rules), await packer({})]
    reader.clusterId = sender.clusterId
    const value = randomBytes(100)

    const [packet] = sender.packOwn('news', value, { clock: 1 }).packets

    assert.equal(verify(value, packet.sig, packet.usr2), Boolean(rules.clearSignatures))
    assert.deepEqual(reader.unpack(packet, false).author, sender.signingKeys.publicKey)
  })
}

test('an event whose tag is days old still arrives, signed but not verified', async () => {
  const [sender, reader] = [await packer({}), await packer({})]
  reader.clusterId = sender.clusterId
  sender.clock = { time: () => clock.time() - 3 * 86_400_000 }
  const [packet] = sender.packOwn('news', randomBytes(100), { clock: 1 }).packets
  const { signed, verified } = reader.unpack(packet, false)
  assert.deepEqual({ signed, verified }, { signed: true, verified: false })
})

test('a flood costs an ordinary room little, and hides no event with an old tag', async t => {
  const [sender, reader] = [await packer({}), await packer({})]
  reader.clusterId = sender.clusterId
  reader.clock = { time: () => clock.time(), now: () => 0 }
  sender.clock = { time: () => clock.time() - 3 * 86_400_000 }
  const [packet] = sender.packOwn('news', 'old', { clock: 1 }).packets
  const { mock } = t.mock.method(reader.sealer, 'open')

  for (let i = 0; i < 300; i++) reader.unpack({ ...packet, message: randomBytes(200) }, false)

  assert.equal(mock.callCount(), 100)
  assert.equal(String(reader.unpack(packet, false)), 'old')
})
