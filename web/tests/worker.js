/** A peer in a Web Worker that publishes one event. */

import { Encryption, network } from '../dist/srpnode.js'

addEventListener('unhandledrejection', ({ reason }) => postMessage(String(reason)))
addEventListener('message', async ({ data: { peers, text } }) => {
  const clusterId = await Encryption.createClusterId('cluster')
  const net = await network({ clusterId, peers, state: 'worker' })
  const room = await net.subcluster({ sharedKey: await Encryption.createSharedKey('subcluster') })
  await room.emit('news', text)
  await net.flush()
  postMessage(net.transport)
  await net.close()
})
