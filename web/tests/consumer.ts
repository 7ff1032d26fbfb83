/** Compiled against the generated declarations, and never run. */

import { DeliveryError, compareMessages, network } from 'srpnode'
import type { Message, Network, Options, Peer, Subcluster, Undelivered } from 'srpnode'
import { SrpProvider } from 'srpnode/yjs'
import { Doc } from 'yjs'

const options: Options = { clusterId: new Uint8Array(32), peers: [], state: 'state' }
const net: Network = await network({ ...options, port: 9000 })
const room: Subcluster = await net.subcluster({ sharedKey: new Uint8Array(32) })
const peer: Peer = await room.once('#join', '5s')
const history: Message[] = room.history('said').sort(compareMessages)
const failed: Undelivered[] = new DeliveryError('').undelivered

net.on('#undelivered', undelivered => failed.push(undelivered))
room.on('said', message => room.emit('said', { text: 'yes' }, { parent: message }))
await peer.emit('cursor', [1, 2], { reliable: false })
new SrpProvider('draft', new Doc(), { network: net }).on('status', ({ connected }) => !connected)

// @ts-expect-error a Peer is no Message
room.on('#join', joined => joined.json())
// @ts-expect-error a Message is no Peer
room.on('said', message => message.flush())
// @ts-expect-error an event may have no author
history[0].author.length
// @ts-expect-error a best-effort peer may have no key
peer.publicKey.length
// @ts-expect-error clusterId is required
await network({ peers: [] })
