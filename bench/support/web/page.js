/** One end of the page-to-page benchmarks. Every library gets the lab's servers and no others. */

import { Peer } from 'peerjs'
import { Encryption, network } from 'srpnode'
import { SrpProvider } from 'srpnode/yjs'
import { WebrtcProvider } from 'y-webrtc'
import * as Y from 'yjs'
import { say, serve } from '/tests/driven.js'

const now = () => performance.timeOrigin + performance.now()
const sleep = ms => new Promise(resolve => setTimeout(resolve, ms))
const next = (emitter, event) => new Promise(resolve => emitter.once(event, resolve))
const iceOf = ([{ address, web }]) => ({ iceServers: [{ urls: `stun:${address}:${web.port}` }] })

async function until(isTrue) {
  while (!isTrue()) await sleep(50)
}

/** Each connects to the other page, and returns its send function. */
const connectors = {
  async srpnode({ peers }, receive) {
    const net = await network({ clusterId: await Encryption.createClusterId('bench'), peers })
    const room = await net.subcluster({ sharedKey: await Encryption.createSharedKey('bench') })
    const peer = await room.on('data', receive).once('#join')
    await until(() => peer.direct)
    return bytes => peer.emit('data', bytes)
  },
  async 'srpnode-stream'({ peers }, receive) {
    const net = await network({ clusterId: await Encryption.createClusterId('bench'), peers })
    const room = await net.subcluster({ sharedKey: await Encryption.createSharedKey('bench') })
    room.startServer('idle', () => {})
    room.startServer('data', async ({ readable, writable }) => {
      receive(await new Response(readable).arrayBuffer())
      await writable.close()
    })
    const peer = await room.once('#join')
    await peer.openConnection('idle')
    return async bytes => {
      const writer = (await peer.openConnection('data')).writable.getWriter()
      await writer.write(bytes)
      await writer.close()
    }
  },
  async peerjs({ peers, port, isFirst }, receive) {
    const server = { host: peers[0].address, port, secure: false, config: iceOf(peers) }
    const peer = new Peer(isFirst ? 'first' : 'second', server)
    await next(peer, 'open')
    if (isFirst) await sleep(2000) // until the other page has registered
    const connection = isFirst
      ? peer.connect('second', { reliable: true })
      : await next(peer, 'connection')
    connection.on('data', receive)
    await until(() => connection.open)
    return bytes => connection.send(bytes)
  }
}

/** Each shares a document, and returns when the other page is connected directly. */
const providers = {
  async srpnode({ peers }, doc) {
    const provider = new SrpProvider('bench', doc, { peers, public: true })
    await until(() => [...(provider.room?.peers.values() ?? [])].some(peer => peer.direct))
  },
  async 'y-webrtc'({ peers, port, isFirst }, doc) {
    if (isFirst) await sleep(1000) // simultaneous offers can cancel each other
    const signaling = [`ws://${peers[0].address}:${port}`]
    const options = { signaling, peerOpts: { config: iceOf(peers) } }
    await next(new WebrtcProvider('bench', doc, options), 'synced')
  }
}

const senders = {}
const lists = {}
const delays = {}
let arrived = 0
let lastMs = 0

const operations = {
  async connect({ library, ...lab }) {
    senders[library] = await connectors[library](lab, () => {
      arrived++
      lastMs = now()
    })
  },
  async send({ library, count, size }) {
    const startMs = now()
    for (let i = 0; i < count; i++) await senders[library](new Uint8Array(size))
    return startMs
  },
  async collect({ count }) {
    await until(() => arrived >= count)
    arrived -= count
    return lastMs
  },
  async share({ library, ...lab }) {
    const doc = new Y.Doc()
    delays[library] = []
    lists[library] = doc.getArray()
    lists[library].observe(({ delta }) => {
      delays[library].push(...delta.flatMap(({ insert = [] }) => insert.map(ms => now() - ms)))
    })
    await providers[library](lab, doc)
  },
  /** The libraries take turns, so that both meet the same conditions. */
  async edit({ count, perSecond }) {
    const all = Object.values(lists)
    const startMs = now()
    for (let i = 0; i < count * all.length; i++) {
      await sleep(startMs + (1000 * i) / perSecond / all.length - now())
      all[i % all.length].push([now()])
    }
  },
  delays: () => delays
}

serve(async ({ id, op, ...request }) => {
  try {
    say({ id, result: (await operations[op](request)) ?? {} })
  } catch (error) {
    say({ id, error: String(error) })
  }
})
