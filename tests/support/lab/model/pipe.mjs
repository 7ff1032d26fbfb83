/** Lines of JSON to and from runner.py. Both ends block, so no virtual time passes meanwhile. */

import { readSync, writeSync } from 'node:fs'

// Not the standard streams, which Node.js makes non-blocking.
const DESCRIPTOR = Number(process.argv[2])
const chunk = Buffer.alloc(1 << 16)

/** Returns the answer. The program ends when the runner closes the pipe. */
export function ask(order, ...values) {
  let rest = Buffer.from(JSON.stringify([order, ...values]) + '\n')
  while (rest.length) rest = rest.subarray(writeSync(DESCRIPTOR, rest))

  let answer = ''
  while (!answer.endsWith('\n')) {
    const length = readSync(DESCRIPTOR, chunk)
    if (length === 0) process.exit(0)
    answer += chunk.toString('ascii', 0, length)
  }
  return JSON.parse(answer)
}
