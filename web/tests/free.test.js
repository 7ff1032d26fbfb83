/** Node.js frees the temporary copies of a large event, and nothing that somebody still holds. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { randomBytes } from '../src/base/bytes.js'
import { free } from '../src/base/free.js'
import { Encryption } from '../src/node.js'
import { readRecord, writeRecord } from '../src/wire/logwire.js'
import { Packer } from '../src/wire/packing.js'

test('a large buffer is freed at once', () => {
  const bytes = new Uint8Array(55_000)
  free(bytes)
  assert.equal(bytes.length, 0)
})

for (const role of [undefined, 'writer', 'reader']) {
  for (const size of [10, 55_000]) {
    test(`${size} bytes outlive packing and opening, with the role ${role}`, async () => {
      const [keys, own] = [await Encryption.createKeyPair(), await Encryption.createKeyPair()]
      const rules = { role, owner: own.publicKey }
      const packer = new Packer(keys.publicKey, keys, own, { time: Date.now }, rules)
      const value = randomBytes(size)
      const { packets, message } = packer.packOwn('said', value, { clock: 1 })
      const record = writeRecord(packets.map(packet => packet.datagram))
      const page = new Uint8Array(100_000)
      page.set(record)
      const open = () => packer.openRecord(readRecord(page.subarray(0, record.length)))

      for (const each of [message, open(), open()]) assert.deepEqual(new Uint8Array(each), value)
      assert.equal(value.length, size)
    })
  }
}
