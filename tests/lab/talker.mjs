// The ticks and reports of talker.py, in Node.js: talker.mjs MODULE OPTIONS_AS_JSON
import { createInterface } from 'node:readline'

const { Encryption, network } = await import(process.argv[2])

const tell = (event, value = null) => {
  const at = Number(process.hrtime.bigint()) / 1e9 // as Python's time.monotonic()
  console.log(JSON.stringify({ id: 1, event, value, at }))
}

process.stdin.on('end', () => process.exit(0)).resume()
tell('start')
const clusterId = await Encryption.createClusterId('lab')
const net = await network({ clusterId, ...JSON.parse(process.argv[3]) })
const room = await net.subcluster({ sharedKey: await Encryption.createSharedKey('lab') })
net.on('#ready', () => tell('ready'))
net.on('#offline', () => tell('offline'))
room.on('#join', peer => tell('path', peer.path))
room.on('#path', peer => tell('path', peer.path))
room.on('#leave', () => tell('leave'))
room.on('event', message => tell('event', message.length))
room.on('tick', () => tell('tick'))
setInterval(() => room.stream('tick', 'x', { reliable: false }), 50)
createInterface(process.stdin).on('line', line => {
  for (const [action, size] of Object.entries(JSON.parse(line))) {
    room[action]('event', new Uint8Array(size))
  }
})
