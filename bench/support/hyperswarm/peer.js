/** For bench/transfers.py: peer.js bootstrap|sender|receiver HOST BYTES TOPIC [SIZE]. */

import { once } from 'node:events'
import createTestnet from 'hyperdht/testnet.js'
import Hyperswarm from 'hyperswarm'

const BOOTSTRAP_PORT = 3600
const DHT_NODES = 5
const [role, host, size, topic, messageBytes] = process.argv.slice(2)
const CHUNK_BYTES = Number(messageBytes ?? 1 << 18) // each write arrives as one message

async function connect () {
  // Without `bootstrap`, hyperswarm would use its public servers.
  const swarm = new Hyperswarm({ bootstrap: [{ host, port: BOOTSTRAP_PORT }] })
  const connected = once(swarm, 'connection')
  const server = role === 'sender'
  await swarm.join(Buffer.from(topic, 'hex'), { server, client: !server }).flushed()
  if (server) console.log('ready')
  const [stream] = await connected
  return stream
}

async function send (stream) {
  const chunk = Buffer.alloc(CHUNK_BYTES)
  await once(stream, 'data')
  for (let left = Number(size); left > 0; left -= CHUNK_BYTES) {
    if (!stream.write(chunk.subarray(0, left))) await once(stream, 'drain')
  }
}

async function receive (stream) {
  let left = Number(size)
  console.log('ready')
  await once(process.stdin, 'data')
  stream.write('\n')
  stream.on('data', data => {
    left -= data.length
    if (left === 0) console.log('done')
  })
}

if (role === 'bootstrap') {
  await createTestnet(DHT_NODES, { host, port: BOOTSTRAP_PORT })
  console.log('ready')
} else {
  await (role === 'sender' ? send : receive)(await connect())
}
