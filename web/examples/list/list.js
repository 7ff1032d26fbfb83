/** The logic of the shopping list. Each edit is an event, and an item is its newest event. */

import { join } from '../../dist/srpnode.js'

export async function openList(server, secret, show) {
  const state = `shopping list of ${server}` // servers on one origin must not share an outbox
  const room = await join(server, 'hello', secret, { state, localFirst: true })
  room.watch('item', events => {
    const items = new Map()
    for (const { data, pending } of events) {
      if (typeof data?.name !== 'string') continue // any member can send any data
      if (data.status === 'removed') items.delete(data.name)
      else items.set(data.name, { name: data.name, status: data.status, pending })
    }
    show([...items.values()], events)
  })
  // The status is 'needed', 'bought' or 'removed'.
  const set = (name, status) => room.queue('item', { name, status })
  return { room, set }
}
