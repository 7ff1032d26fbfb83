/** The data, keys and arguments of join(). The Python client passes the same vectors. */

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { fromHex, toHex } from '../src/base/bytes.js'
import { joinWith } from '../src/rooms/client.js'
import { decode, encode } from '../src/rooms/data.js'
import * as keys from '../src/rooms/keys.js'
import { Encryption } from '../src/wire/crypto.js'

const VECTORS = JSON.parse(readFileSync(new URL('../../tests/vectors/rooms.json', import.meta.url)))
const valueOf = vector => ('bytes' in vector ? fromHex(vector.bytes) : vector.json)

for (const vector of VECTORS.encoded) {
  test(`encodes as ${vector.payload}`, () => {
    assert.equal(toHex(encode(valueOf(vector))), vector.payload)
  })
}

for (const vector of [...VECTORS.encoded, ...VECTORS.decoded]) {
  test(`decodes ${vector.payload}`, () => {
    assert.deepEqual(decode(fromHex(vector.payload)), valueOf(vector))
  })
}

for (const { application, secret, ...expected } of VECTORS.keys) {
  test(`derives the keys of ${application}`, async () => {
    const key = await Encryption.createSharedKey(secret)
    const clusterId = await Encryption.createClusterId(application)
    const { publicKey: subclusterId } = await Encryption.createKeyPair(key)

    assert.deepEqual(expected, {
      room_key: toHex(key),
      members_key: toHex(keys.deriveMembersKey(key)),
      fingerprint: keys.fingerprintOf({ clusterId, subclusterId }),
      id: toHex((await keys.deriveSigningKeys(secret)).publicKey)
    })
  })
}

test('a property that is undefined is left out', () => {
  const data = { text: 'hi', replyTo: undefined, list: [{ a: undefined }] }
  assert.deepEqual(decode(encode(data)), { text: 'hi', list: [{}] })
})

const cycle = {}
cycle.self = cycle
for (const [value, expected] of [
  [{ a: [NaN] }, /RangeError: data\["a"\]\[0\] is NaN/],
  [undefined, /TypeError: data is undefined/],
  [{ a: [undefined] }, /TypeError.*undefined.*use null/],
  [Array(1), /data\[0\] is undefined/],
  [new Date(), /toISOString/],
  [new Map(), /fromEntries/],
  [1n, /as a string/],
  [{ a: Uint8Array.of(1) }, /as the whole data/],
  [Float32Array.of(1), /Float32Array.*Uint8Array/],
  [new (class Point {})(), /Point.*plain object/],
  [{ toJSON() {} }, /Function/],
  [{ [Symbol()]: 1 }, /symbol as a key/],
  [cycle, /contains itself/]
]) {
  test(`refuses data with ${expected}`, () => assert.throws(() => encode(value), expected))
}

const SERVER = 'http://127.0.0.1:9'
const SECRET = keys.createSecret()
const start = () => assert.fail('started')
for (const [given, expected] of [
  [[undefined, 'app', SECRET], /server is missing/],
  [['wss://localhost', 'app', SECRET], /server: must be a URL/],
  [[SERVER, '', SECRET], /application must be/],
  [[SERVER, 'app'], /secret is missing/],
  [[SERVER, 'app', 'undefined'], /secret is missing: check/],
  [[SERVER, 'app', 'fifteen letters'], /others can guess it.*`public: true`/],
  [[SERVER, 'app', 'undefined', { public: true }], /secret is missing: check where/],
  [[SERVER, 'app', new Uint8Array(32)], /must be a string/],
  [[SERVER, 'app', SECRET, { identitySecret: 'alice' }], /at least 16/],
  [[SERVER, 'app', SECRET, { identitySecret: SECRET }], /equals the room's secret/],
  [[SERVER, 'app', SECRET, { stat: 'a' }], /no option 'stat': use state/],
  [[SERVER, 'app', SECRET, { network: { token: 'a' } }], /use the option `token`/]
]) {
  test(`join() throws ${expected}`, () => assert.rejects(joinWith(start, ...given), expected))
}
