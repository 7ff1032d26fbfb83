// What bot.py does, in srpnode.js: bot.mjs OPTIONS LIBRARY

import { createInterface } from 'node:readline'

const readClock = Date.now // skew.so does not reach it
Date.now = () => readClock() + 1000 * Number(process.env.SKEW_S)

const { Encryption, network } = await import(process.argv[3])
const { cluster, ...options } = JSON.parse(process.argv[2])

function show(message) {
  const proof = message.verified ? 'verified' : message.signed ? 'signed' : 'unproven'
  console.log(String(message).trimEnd(), proof)
}

const net = await network({ clusterId: Buffer.from(cluster, 'hex'), ...options })
const sharedKey = await Encryption.createSharedKey('lobby')
const room = await net.subcluster({ sharedKey, socketPeers: true })
room.on('mew', message => message.peerId || show(message))
room.on('#warning', warning => console.log(warning.code))
for await (const line of createInterface({ input: process.stdin })) {
  if (!line) break
  for (const [text, ttlS] of JSON.parse(line)) {
    await room.emit('mew', text, ttlS ? { ttlMs: 1000 * ttlS } : {})
  }
  await room.flush()
  console.log('confirmed')
}
await net.close()
console.log('closed')
