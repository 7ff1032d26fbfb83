/** The policy vectors, which tests/core/test_policy.py checks on the compiled core. */

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { mayContact } from '../src/address.js'

const load = name =>
  JSON.parse(readFileSync(new URL(`../../tests/policy/${name}.json`, import.meta.url), 'utf8'))

test('a peer contacts only endpoints within its scope', () => {
  const wrong = load('scope').filter(
    row => mayContact(row, { address: row.own, port: 3511 }) !== row.allowed
  )
  assert.deepEqual(wrong, [])
})

for (const address of ['', '1', '010.0.0.1', '2001::1::1', '2001:db8', '::ffff:192.168.1.1']) {
  test(`"${address}" is never contacted`, () => {
    assert.equal(mayContact({ address, port: 9000 }, { address: '10.0.0.2', port: 1 }), false)
  })
}
