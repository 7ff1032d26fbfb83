/** The types of join(), with and without a schema. consumer.ts imports it. */

import { NotAcceptedError, StillQueuedError, connect, createSecret, join } from 'srpnode'
import type { Client, Room, RoomEvent, RoomValue, Status, WatchedEvent } from 'srpnode'

interface Chat {
    events: { said: { text: string }; photo: Uint8Array; rang: null }
    values: { title: string; items: string[] }
}

const room: Room<Chat> = await join<Chat>('https://node.example.org', 'chat', createSecret())
const said: RoomEvent<Chat, 'said'> = await room.send('said', { text: 'hi' }, { timeoutMs: '5s' })
await room.queue('rang')
room.onStatus(({ code }: Status) => code === 'quota')
room.on(['said', 'photo'], event => (event.name === 'said' ? event.data.text : event.data.length))
const view = room.watch('said', (events: WatchedEvent<Chat, 'said'>[]) => events[0]?.pending)
const isComplete: boolean = (await view.older(20)).complete && (await room.latest('rang')).complete
const after: string = await room.consume('said', ({ time }) => time.getTime(), {
    after: said.cursor
})
view()
room.watch('said', events => (events = events.filter(({ pending }) => !pending)))

const client: Client = await connect(['https://a.example.org'], 'chat', { network: { port: 9000 } })
const untyped: Room = await client.join(createSecret())
untyped.on('anything', event => event.data.whatever, { after })
await untyped.send('anything')
await untyped.send('anything', { isComplete }).catch((error: unknown) => {
    if (error instanceof NotAcceptedError) return error.code
    if (error instanceof StillQueuedError) return error.event.id
})

const title: RoomValue<Chat, 'title'> = await room.setValue('title', 'Groceries')
const list = await room.updateValue('items', items => [...(items ?? []), title.data])
room.onValue('items', value => value?.data.concat(list.data))
const local = await join<Chat>('https://a.example.org', 'chat', 's', {
    state: 'a',
    localFirst: true
})
local.onValue('title', value => value?.synced === false)
await untyped.setValue('anything', (await untyped.updateValue('count', count => count + 1)).data)

// @ts-expect-error a misspelt value
await room.deleteValue('titel')
// @ts-expect-error the data of another value
await room.setValue('title', ['milk'])
// @ts-expect-error the value may be missing
await room.updateValue('items', items => [...items])
// @ts-expect-error also when it is read
await room.getValue('title').then(value => value.data)
// @ts-expect-error a misspelt name
await room.send('siad', { text: 'hi' })
// @ts-expect-error a misspelt name in a list
room.on(['said', 'foto'], () => {})
// @ts-expect-error the data of another name
await room.send('said', new Uint8Array())
// @ts-expect-error the data is missing
await room.send('said')
// @ts-expect-error a misspelt field
await room.consume('said', event => event.data.txet)
// @ts-expect-error an unsent event has no cursor
room.watch('said', events => events[0]!.cursor.length)
// @ts-expect-error a misspelt option
await connect('https://node.example.org', 'chat', { stat: 'folder' })
