/**
 * The program whose code runs, and the calls that answer it only in a later task.
 *
 * Socket hashes with `crypto.subtle` unless it finds Node.js when it loads. So process.py has this
 * file loaded first.
 */

import { createHash } from 'node:crypto'
import '../../../reference/register.mjs'
import '../../../reference/shims/crypto.mjs' // libsodium must find Node.js

const PEERS = {
  '0.5.4': 'socket-0.5.4/stream-relay/index.js',
  '0.6.0-rc.8': 'socket-0.6.0-rc.8/latica/index.js'
}

/** Its promises settle before the clock calls another program. */
export let running = null

export function setRunning(program) {
  running = program
}

crypto.subtle.digest = (_algorithm, bytes) => {
  const hash = createHash('sha256').update(bytes).digest()
  return new Promise(resolve => running.runLater(running.host.hashMs, () => resolve(hash)))
}

const { versions } = process
Object.defineProperty(process, 'versions', { value: {} })
await import(`../../../reference/node_modules/${PEERS[process.env.SRPNODE_REFERENCE]}`)
Object.defineProperty(process, 'versions', { value: versions })
