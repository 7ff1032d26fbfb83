/** A worker that replies to jobs, and meets a mishap at job 2. It prints the jobs that it starts. */

import { join } from '../src/node.js'

const [url, secret, state, mishap] = process.argv.slice(2)
const room = await join(url, 'chat', secret, { state })
const stop = new AbortController()
process.on('SIGTERM', () => stop.abort())

const mishaps = {
  none() {},
  throw: () => Promise.reject(new Error('the database is down')),
  close: () => room.close(),
  exit: () => process.exit(0),
  kill: () => process.kill(process.pid, 'SIGKILL'),
  terminate() {
    process.kill(process.pid, 'SIGTERM')
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 50) // work that never yields
  }
}

async function work({ data }) {
  console.log(`${data}`)
  if (data === 2) await mishaps[mishap]()
  if (room.status.code !== 'closed') room.queue('reply', data)
}

try {
  await room.consume('job', work, { signal: stop.signal, until: 'end' })
} finally {
  await room.close()
}
