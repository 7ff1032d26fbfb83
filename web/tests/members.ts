/** A schema types presence, broadcasts and calls. consumer.ts imports this; it never runs. */

import { CallError, join, type Member } from 'srpnode'

interface Shop {
    presence: { name: string }
    broadcasts: { moved: [number, number]; waved: null }
    calls: { add(data: number[]): number; reset(): void }
}

const room = await join<Shop>('node.example.org', 'shop', 'secret')
declare let first: Member<Shop['presence']>

room.setPresence({ name: 'Ada' })
room.onMembers(members => (first = members[0] ?? first))
room.onBroadcast(['moved', 'waved'], each => each.name === 'moved' && each.data[1].toFixed())
room.handle('add', async ({ data, signal }) => (signal.aborted ? 0 : data.length))
room.handle('reset', () => {})
const sum: number = await room.call(first, 'add', [1, 2], { timeoutMs: '5s' })
await room.call(first.id, 'reset')
await room.broadcast('waved')
await room.broadcast('moved', [sum, 2], { to: [first], reliable: false })

const untyped = await join('node.example.org', 'shop', 'secret')
untyped.handle('any', call => call.data.field)
await untyped.broadcast('any', (await untyped.call(first, 'any')).field)

// @ts-expect-error a misspelt field
room.setPresence({ nmae: 'Ada' })
// @ts-expect-error a member may have no presence
first.presence.name
// @ts-expect-error a misspelt name
room.broadcast('move', [1, 2])
// @ts-expect-error a misspelt name
room.call(first, 'ad', [1])
// @ts-expect-error the data is required
room.call(first, 'add')
// @ts-expect-error a wrong result
room.handle('add', () => 'three')
// @ts-expect-error a misspelt code
new CallError('').code === 'timeuot'
