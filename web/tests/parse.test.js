import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import * as parse from '../src/parse.js'

const VECTORS = new URL('../../tests/config/inputs.json', import.meta.url)

for (const [kind, given, expected] of JSON.parse(readFileSync(VECTORS, 'utf8'))) {
  test(`${kind}(${JSON.stringify(given)}) agrees with Python`, () => {
    if (expected === null) assert.throws(() => parse[kind](given, 'option'), /option: .*must be/)
    else assert.deepEqual(parse[kind](given, 'option'), expected)
  })
}
