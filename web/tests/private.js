/** Peers of a private node: node private.js URL (refused TOKEN... | renew SECRET | tcp PEERS ADDRESS) */

import { createHmac } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { Encryption, network } from '../src/node.js'

const LIFETIME_S = 5
const [peers, scene, ...words] = process.argv.slice(2)
const sharedKey = new Uint8Array(32)
const nets = []

async function start(cluster, token) {
  const net = await network({ clusterId: await Encryption.createClusterId(cluster), peers, token })
  nets.push(net)
  return [net, await net.subcluster({ sharedKey })]
}

async function refusalOf(token) {
  const [net] = await start('unlisted', token || undefined)
  try {
    await Promise.all([net.ready(), net.once('#error')])
    await net.flush()
  } catch ({ name, code }) {
    return `${name} ${code}`
  }
}

async function refusalOverTcp() {
  const clusterId = await Encryption.createClusterId('chat')
  const net = await network({ clusterId, peers: JSON.parse(words[0]), address: words[1] })
  nets.push(net)
  return (await net.once('#error')).code
}

async function mint() {
  const claims = `node:${Math.ceil(Date.now() / 1000) + LIFETIME_S}:user`
  const key = createHmac('sha256', Buffer.from(words[0], 'hex')).update(claims).digest('hex')
  return `${claims}.${key}`
}

async function renew() {
  const errors = []
  const [writer, room] = await start('chat', mint)
  writer.on('#error', error => errors.push(error.message))
  await writer.ready()
  await sleep(1000 * (LIFETIME_S + 2))
  await room.emit('news', 'late')
  await writer.flush()
  room.on('#join', peer => peer.emit('direct', 'hi'))
  const [, other] = await start('chat', mint)
  const [read, direct] = await Promise.all([other.once('news'), other.once('direct')])
  return { errors, read: String(read), direct: String(direct) }
}

const scenes = { renew, tcp: refusalOverTcp, refused: () => Promise.all(words.map(refusalOf)) }
console.log(JSON.stringify(await scenes[scene]()))
await Promise.all(nets.map(net => net.close()))
