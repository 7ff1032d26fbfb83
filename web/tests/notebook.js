/** Uses the state option, as a page or as a hosted application, and logs what happens. */

import { Encryption, network } from '../dist/srpnode.js'

const log = text => document.getElementById('log').append(`${text}\n`)

try {
  const peers = origin === 'null' ? [] : await (await fetch('/examples/peers.json')).json()
  const clusterId = await Encryption.createClusterId('notebook')
  const net = await network({ clusterId, peers, state: 'notebook' })
  const sharedKey = await Encryption.createSharedKey(location.hash || 'a frame has no address')
  const room = await net.subcluster({ sharedKey })
  room.on('note', message => log(`${message.author ? 'signed' : 'unsigned'} ${message}`))
  room.on('#join', peer =>
    log(peer.reliable && peer.publicKey ? 'reliable member' : 'older member')
  )
  document.forms[0].onsubmit = async ({ target: { line } }) => {
    await room.emit('note', line.value, { parent: room.history('note').at(-1) })
    log(`stored ${line.value}`)
    await net.flush()
    log(`confirmed ${room.history('note').join()}`)
  }
  log(`${net.peerId} started`)
} catch (error) {
  log(error)
}
