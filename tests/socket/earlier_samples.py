"""The samples of socket-runtime.md in 0.12.0, which applications have copied. Never edit them."""

FIRST_PROGRAM = """
import { network, Encryption, sha256 } from 'socket:network'

const nodes = NODES
const secret = SECRET

const peer = await network({
  peers: nodes.map(node => ({ ...node, clusters: {} })),
  worker: false,
  peerId: await Encryption.createId(),
  clusterId: await sha256('hello', { bytes: true }),
  signingKeys: await Encryption.createKeyPair()
})

const room = await peer.subcluster({ sharedKey: await Encryption.createSharedKey(secret) })
const members = watchMembers(room)
room.on('said', value => console.log(value.toString()))
peer.on('#ready', () => room.emit('said', 'hello from JavaScript'))

function watchMembers(room) {
  const members = new Map()
  room.on('#join', member => {
    members.set(member.peerId, member)
    room.peers.clear() // avoids two faults of 0.5.4
  })
  return members
}
"""
MOVE = """
const config = options.config ?? options
config.peers = NODES.map(node => ({ ...node, clusters: {} }))
const peer = await network(options)
"""
RETRY = """
const retry = setInterval(() => {
  peer.disconnect()
  peer.reconnect()
}, 5000)
peer.on('#ready', () => clearInterval(retry))
"""
WATCH_MEMBERS = FIRST_PROGRAM[FIRST_PROGRAM.index("function watchMembers") :]
