/** Prints how a Node.js peer connects, or why it cannot: node connect.js PEERS [STATE] */

import { network } from '../src/node.js'

const [peers, state] = process.argv.slice(2)
const net = await network({ clusterId: new Uint8Array(32), peers, state })
const result = await new Promise(resolve => {
  const fail = ({ code, message }) => resolve([code, message])
  net.ready('1h').then(() => resolve([net.transport, '']), fail) // a wrong URL must not wait
  net.on('#offline', error => error.code === 'proxy' && fail(error))
})
console.log(JSON.stringify(result))
await net.close()
