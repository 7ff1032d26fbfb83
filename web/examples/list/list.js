/** The logic of the shopping list. Each edit is an event, and an item is its latest edit. */

import { join } from '../../dist/srpnode.js'

export async function openList(server, secret, show, options) {
  const state = `shopping list of ${server}` // servers on one origin must not share an outbox
  const room = await join(server, 'hello', secret, { state, localFirst: true, ...options })
  return { room, set: watchList(room, show) }
}

/** Returns set(name, status). The status is 'needed', 'bought' or 'removed'. */
export function watchList(room, show) {
  let items = new Map()
  const answered = new WeakSet() // a failed queue() causes a new list, and must not loop
  room.watch('item', async events => {
    items = merge(events)
    const listed = [...items.values()].filter(item => item.status !== 'removed')
    show(listed, events)
    if (!events.synced) return
    // Events expire in the order of their arrival, so a loser must not stay an item's last event.
    for (const { name, status, time, loser } of items.values()) {
      if (!loser || answered.has(loser)) continue
      answered.add(loser)
      await room.queue('item', { name, status, time })
    }
  })
  return (name, status) => {
    const time = timeAfter(Date.now(), items.get(name))
    return room.queue('item', { name, status, time })
  }
}

/** A clock can be wrong, so an edit is also later than the last one that its author has seen. */
const timeAfter = (clock, last) => Math.max(clock, last?.time ?? 0) + 1

/** The winning edit of each item, with the `loser` that has arrived after it, if any. */
function merge(events) {
  const items = new Map()
  for (const event of events) {
    if (typeof event.data?.name !== 'string') continue // any member can send any data
    const { name, status, time: claimed } = event.data
    const last = items.get(name)
    // An edit without a valid time beats those before it.
    const time = Number.isSafeInteger(claimed) ? claimed : timeAfter(event.time, last)
    if (last && time < last.time) {
      last.loser = event
      continue
    }
    if (last?.status === 'removed') items.delete(name) // it returns at the end of the list
    items.set(name, { name, status, time, pending: event.pending })
  }
  return items
}
