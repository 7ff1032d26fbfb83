/** Sessions and signed events agree with the Python peer, byte for byte. */

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { inspect } from 'node:util'
import sodium from 'libsodium-wrappers'
import { concat, fromHex, readUint, toBytes, toHex, toText } from '../src/base/bytes.js'
import { Channel, writeRecord } from '../src/delivery/sessions/channel.js'
import { decode, encode } from '../src/wire/packet.js'
import { Packer, hashName } from '../src/wire/packing.js'
import { Encryption, Sealer, sign, verify } from '../src/wire/crypto.js'
import { Framer, NO_ECHO, createEphemeral, writeRefusal } from '../src/wire/session.js'

const vectors = JSON.parse(
  readFileSync(new URL('../../tests/vectors/delivery.json', import.meta.url))
)
const { session, timeMs } = vectors
const clock = { now: () => 0, time: () => timeMs, after() {} }
const roomKeys = await Encryption.createKeyPair(fromHex(vectors.sharedKey))
const read = hex => decode(fromHex(hex))

const ephemeralOf = end => createEphemeral(fromHex(end.ephemeralSecret))
const keysOf = end => sodium.crypto_sign_seed_keypair(fromHex(end.seed))

function endOf(own, other) {
  const packer = new Packer(fromHex(vectors.clusterId), roomKeys, keysOf(own), clock)
  const framer = new Framer(packer, own.peerId, other.peerId)
  const hello = { ephemeral: ephemeralOf(other).publicKey, publicKey: keysOf(other).publicKey }
  if (other.isFlipped) hello.ephemeral[31] ^= 0x80 // X25519 ignores this bit
  const cipher = framer.deriveCipher(ephemeralOf(own), hello)
  const [sent, heard] = [[], []]
  const channel = new Channel(cipher, clock, {
    send: frame => sent.push(toHex(framer.encode(frame))),
    deliver: ({ payload }) => heard.push(toText(payload)),
    carrier: () => null,
    isListening: () => true
  })
  return { packer, framer, cipher, channel, sent, heard }
}

const ends = () => [endOf(vectors.a, vectors.b), endOf(vectors.b, vectors.a)]

test('the handshake', () => {
  const [a, b] = ends()
  const write = ({ framer, cipher }, echo, isDone) => {
    const hello = { capabilities: session.capabilities, ephemeral: cipher.ours, echo, isDone }
    return toHex(framer.encode(framer.writeHello(hello, fromHex(session.salt))))
  }
  const hellos = [
    write(a, NO_ECHO, false),
    write(b, a.cipher.ours, false),
    write(a, b.cipher.ours, true)
  ]

  assert.deepEqual(hellos, session.hellos)
  assert.equal(toHex(writeRefusal(read(hellos[0]))), session.refusal)
  assert.deepEqual(b.framer.readHello(read(hellos[0])).publicKey, a.packer.signingKeys.publicKey)
  assert.equal(a.framer.readHello(read(hellos[0])), null, 'a reflected HELLO')
})

for (const key of ['room key', 'signing key']) {
  test(`a HELLO without the right ${key} is refused`, () => {
    const [a, b] = ends()
    const other = sodium.crypto_sign_seed_keypair(new Uint8Array(32))
    const { publicKey } = a.packer.signingKeys
    if (key === 'room key') a.packer.sealer = new Sealer(other)
    else a.packer.signingKeys = { publicKey, privateKey: other.privateKey }

    const forged = a.framer.writeHello({ capabilities: 0, ephemeral: a.cipher.ours, echo: NO_ECHO })

    assert.equal(b.framer.readHello(forged), null)
  })
}

test('messages, acknowledgements and the goodbye', () => {
  const [a, b] = ends()
  const recordOf = text =>
    writeRecord({ eventHash: hashName(vectors.event), sentMs: timeMs, payload: toBytes(text) })

  a.channel.sendDatagram(recordOf(session.unreliableText))
  a.channel.sender.enqueue({ record: recordOf(session.reliableText) })
  for (const hex of a.sent.toReversed()) b.channel.receive(b.cipher.open(read(hex)))
  b.channel.sayGoodbye()

  assert.deepEqual(a.sent, [session.datagram, ...session.segments])
  assert.deepEqual(b.sent.slice(0, 3), [
    session.ackOfSecondSegment,
    session.ackOfBoth,
    session.close
  ])
  assert.deepEqual(b.heard, [session.reliableText, session.unreliableText])
})

for (const [pace, stepMs, acks] of [
  ['quickly', 0, 2],
  ['slowly', 5, 6]
]) {
  test(`24 segments that wait in the socket and are read ${pace} get ${acks} ACKs`, () => {
    const [a, b] = ends()
    const later = []
    let nowMs = 0
    b.channel.clock = { ...clock, now: () => nowMs, afterInput: task => later.push(task) }
    b.channel.receiver.acknowledgedMs = 0
    const eventHash = hashName(vectors.event)
    const payload = new Uint8Array(25 * 930)
    a.channel.sender.enqueue({ record: writeRecord({ eventHash, sentMs: 0, payload }) })

    for (const hex of a.sent.slice(0, 24)) {
      nowMs += stepMs
      b.channel.receive(b.cipher.open(read(hex)))
    }
    for (const task of later) task()

    assert.equal(b.sent.length, acks)
    assert.equal(readUint(a.cipher.open(read(b.sent.at(-1))), 9, 8), 24)
  })
}

for (const [name, ofA, ofB] of [
  ['another signing key', { seed: vectors.sharedKey }, {}],
  ['another peer ID', { peerId: vectors.sharedKey }, {}],
  ['another top bit in one direction', { isFlipped: true }, {}],
  ['another top bit in both directions', { isFlipped: true }, { isFlipped: true }]
]) {
  test(`no frame opens after a HELLO was given ${name}`, () => {
    const a = endOf(vectors.a, { ...vectors.b, ...ofB })
    const b = endOf(vectors.b, { ...vectors.a, ...ofA })

    assert.equal(b.cipher.open(a.cipher.seal(toBytes('hello'))), null)
  })
}

for (const { text, sig } of vectors.signatures) {
  test(`the signature of a payload that ends in ${JSON.stringify(text.slice(-30))}`, () => {
    const { publicKey, privateKey } = keysOf(vectors.a)
    const payload = concat(new Uint8Array(64), toBytes(text))

    assert.equal(toHex(sign(payload, privateKey)), sig)
    assert.ok(verify(payload, fromHex(sig), publicKey))
    assert.ok(verify(payload, sodium.crypto_sign_detached(text, privateKey), publicKey))
  })
}

test('logging a key pair leaves out its private key', () => {
  assert.doesNotMatch(inspect({ signingKeys: roomKeys }), /privateKey/)
  assert.deepEqual({ ...roomKeys }.privateKey, roomKeys.privateKey)
})

for (const { datagrams, ...expected } of vectors.publishes) {
  test(`a signed event of ${datagrams.length} packets`, () => {
    const [, { packer }] = ends()

    const message = datagrams.map(hex => packer.unpack(read(hex), false)).at(-1)

    const [author, parent] = [message.author, message.parent].map(id => id && toHex(id))
    assert.deepEqual({ text: String(message), author, parent, clock: message.clock }, expected)
  })
}

test("a short event under another member's key is verified but has no author", () => {
  const [{ packer: victim }, { packer: forger }] = ends()
  const [genuine] = victim.pack('vote', 'no', { clock: 1 })
  const [{ message }] = forger.pack('vote', 'yes', { clock: 1 })
  const forged = { ...genuine, message }
  forged.previousId = forger.tag(forged, timeMs)

  const heard = victim.unpack(decode(encode(forged)), false)

  assert.deepEqual([String(heard), heard.verified, heard.author], ['yes', true, null])
})

test('a bundle passes a link whose queue is shorter than it', t => {
  const [a, b] = ends()
  const payload = new Uint8Array(15_000)
  let nowMs = 0
  t.mock.method(clock, 'now', () => nowMs)
  Object.assign(a.channel.owner, { count() {}, progress() {} })
  a.channel.sender.enqueue({
    record: writeRecord({ eventHash: hashName('a'), sentMs: 0, payload })
  })
  a.sent.length = 0 // lost in an outage
  a.channel.sender.bundle()

  for (; nowMs < 30_000; nowMs += 3000) {
    a.channel.sender.fillWindow()
    for (const hex of a.sent.splice(0).slice(0, 4)) b.channel.receive(b.cipher.open(read(hex)))
    for (const hex of b.sent.splice(0)) a.channel.receive(a.cipher.open(read(hex)))
  }

  assert.equal(b.heard.length, 1)
})
