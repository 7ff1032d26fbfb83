/** The row `bulk` of history.py for Node.js: history.mjs MODULE URL APPLICATION EVENTS BYTES */

import { randomBytes } from 'node:crypto'

const [module, url, application, count, size] = process.argv.slice(2)
const { Encryption, network } = await import(module)
const clusterId = await Encryption.createClusterId(application)
const sharedKey = await Encryption.createSharedKey()
const events = Array.from({ length: Number(count) }, () => randomBytes(Number(size)))

/** Prints the seconds that a new client needs for its work. */
async function time(work) {
  const net = await network({ clusterId, peers: url })
  const startMs = performance.now()
  await work(await net.subcluster({ sharedKey }))
  console.log((performance.now() - startMs) / 1000)
  await net.close()
}

await time(async room => {
  for (const event of events) await room.emit('event', event)
  await room.flush()
  if (!room.hasHistory) throw new Error('the room has no history')
})
await time(room => {
  let left = events.length
  return new Promise(resolve => room.on('event', () => --left || resolve()))
})
