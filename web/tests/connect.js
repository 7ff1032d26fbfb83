/** Prints how a Node.js peer connects, or why it cannot: node connect.js PEERS [STATE] */

import { network } from '../src/node.js'

const [peers, state] = process.argv.slice(2)
const net = await network({ clusterId: new Uint8Array(32), peers, state })
const result = await new Promise(resolve => {
  net.on('#ready', () => resolve([net.transport, '']))
  net.on('#offline', ({ code, message }) => code && !state && resolve([code, message]))
})
console.log(JSON.stringify(result))
await net.close()
