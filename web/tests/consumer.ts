/** Compiled against the generated declarations, and never run. */

import { DeliveryError, compareMessages, network } from 'srpnode'
import type { Message, Network, Options, Peer, Subcluster, Undelivered } from 'srpnode'
import { ProtectedProvider, SrpProvider } from 'srpnode/yjs'
import { Doc } from 'yjs'
import './members.js'
import './join-types.js'

const options: Options = {
    clusterId: new Uint8Array(32),
    peers: [{ name: 'a', address: '192.0.2.1', port: 3511, natType: 31, indexed: true }],
    state: 'state'
}
const net: Network = await network({ ...options, port: 9000 })
const room: Subcluster = await net.subcluster({ sharedKey: new Uint8Array(32) })
const peer: Peer = await room.once('#join', '5s')
const history: Message[] = room.history('said').sort(compareMessages)
const failed: Undelivered[] = new DeliveryError('').undelivered

net.on('#undelivered', undelivered => failed.push(undelivered))
room.on('said', message => room.emit('said', { text: 'yes' }, { parent: message }))
await peer.emit('cursor', [1, 2], { reliable: false })
new SrpProvider('draft', new Doc(), { network: net }).on('status', ({ connected }) => !connected)
new ProtectedProvider('draft', new Doc(), { network: net, writer: net.publicKey }).flush()
for await (const message of room.events('said')) message.json()
room.on('#path', moved => moved.path)

// The declarations have no member beyond these.
type Common = 'on' | 'off' | 'once' | 'events' | 'flush' | 'isClosed'
declare function listMembers<T>(members: Record<Exclude<keyof T, Common>, 1>): void
listMembers<Network>({
    ...{ clusterId: 1, peerId: 1, publicKey: 1, signingKeys: 1, subcluster: 1, subclusters: 1 },
    ...{ close: 1, counters: 1, info: 1, isReady: 1, online: 1, ready: 1, transport: 1 },
    ...{ forget: 1, inbox: 1 }
})
listMembers<Subcluster>({
    ...{ id: 1, network: 1, peers: 1, emit: 1, stream: 1, startServer: 1, leave: 1, share: 1 },
    ...{ history: 1, hasHistory: 1, synced: 1, older: 1, ordered: 1 },
    ...{ allowsSnapshots: 1, snapshot: 1, find: 1, erase: 1, owner: 1, isOwner: 1 }
})
listMembers<Peer>({
    ...{ peerId: 1, publicKey: 1, capabilities: 1, reliable: 1, subcluster: 1 },
    ...{ place: 1, path: 1, direct: 1, emit: 1, openConnection: 1 }
})

// @ts-expect-error a Peer is no Message
room.on('#join', joined => joined.json())
// @ts-expect-error a Message is no Peer
room.on('said', message => message.flush())
// @ts-expect-error an event may have no author
history[0]!.author.length
// @ts-expect-error a best-effort peer may have no key
peer.publicKey.length
// @ts-expect-error clusterId is required
await network({ peers: [] })
