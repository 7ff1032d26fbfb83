/**
 * Property tests of parsers: each runs on valid inputs, then on randomly changed ones.
 * SRPNODE_SEED chooses other changes, and SRPNODE_FUZZ_S runs each property for that many seconds.
 */

import { test } from 'node:test'
import { seedOf, useRandom } from '../sim/seed.js'
import { randomOf } from '../sim/world.js'

const FUZZ_MS = 1000 * Number(process.env.SRPNODE_FUZZ_S ?? 0)
const CASES = 200
const VALUE = /"[^"\n]*"|-?\d[\d.e]*|true|false|\[[^[\]]*\]|\{[^{}]*\}/g
const ODD_VALUES = '0 -1 0.5 65537 4294967296 1e999 null true [] [[]] {} "" "5" ["1-a"]'.split(' ')
const ODD_BYTES = [0, 1, 127, 128, 255, ...Buffer.from('\n ",./09:[]*')]

useRandom(randomOf(seedOf(0))) // for the keys and nonces in the valid inputs

/** One to three changes of a byte, a range, or a value of JSON. */
function mutate(bytes, random) {
  const below = limit => Math.floor(random() * limit)
  const pick = list => list[below(list.length)]
  let text = Buffer.from(bytes).toString('latin1')
  for (let left = 1 + below(3); left > 0; left--) {
    const [at, size] = [below(text.length), 1 + below(16)]
    const value = pick([...text.matchAll(VALUE)]) ?? { index: at, 0: '' }
    const [start, length, replacement] = pick([
      [at, 1, String.fromCharCode(pick(ODD_BYTES))],
      [at, 1, String.fromCharCode(text.charCodeAt(at) ^ (1 << below(8)))],
      [at, pick([size, size, Infinity]), ''],
      [at, 0, text.slice(below(text.length)).slice(0, size)],
      [value.index, value[0].length, pick(ODD_VALUES)]
    ])
    text = text.slice(0, start) + replacement + text.slice(start + length)
  }
  return new Uint8Array(Buffer.from(text, 'latin1'))
}

/**
 * @param {string} name
 * @param {(Uint8Array | string)[]} inputs  valid ones
 * @param {(bytes: Uint8Array, which: number) => unknown} check  gets the index of the original,
 *   and returns whether the input was accepted
 */
export function property(name, inputs, check) {
  test(name, async context => {
    const random = randomOf(seedOf(1))
    const endMs = Date.now() + FUZZ_MS
    let [count, accepted] = [0, 0]
    for (; count < CASES || Date.now() < endMs; count++) {
      const [which, isOriginal] = [count % inputs.length, count < inputs.length]
      const original = new Uint8Array(Buffer.from(inputs[which]))
      const bytes = isOriginal ? original : mutate(original, random)
      try {
        if (await check(bytes.slice(), which)) accepted++
        else if (isOriginal) throw new Error('a valid input was refused')
      } catch (cause) {
        throw new Error(`case ${count}: ${Buffer.from(bytes).toString('base64')}`, { cause })
      }
    }
    context.diagnostic(`${count} cases, ${accepted} accepted`)
  })
}

/** The result, or undefined if the function throws this kind of error. */
export async function unless(Kind, parse) {
  try {
    return await parse()
  } catch (error) {
    if (!(error instanceof Kind)) throw error
  }
}
