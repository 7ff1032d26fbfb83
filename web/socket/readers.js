// Keeps the visits of a program without a saved state in localStorage.
//
// All windows and users share that storage, but each must get the whole week. So each reader has a
// key of its own, with the user of its token if it has one:
//
//   srpVisits PEER_ID USER        {rooms, lastS, owner}: the times of visits.js, the newest of
//                                 them, and this key
//   srpVisits window INDEX USER   a copy, if the program has drawn its peer ID in this start
//
// Socket's sample draws a new peer ID at each start, so only its window tells who has returned.
// If a drawn ID comes back, the program stores its IDs, and the copy must not serve another user.

import { Encryption } from 'socket:network'
import { setNewest, wrap } from './base.js'
import { listKeys, readItem, removeItem, writeItem } from './items.js'

export const KEPT_S = 90 * 86_400 // far longer than a server reaches, so that we notice an absence
const READER_KEY = 'srpVisits '
const READERS_MAX = 32
const DRAWN_IDS_MAX = 1024

/** @type {Map<string, boolean>} */
const drawnIds = new Map()

wrap(Encryption, 'createId', async (createId, seed) => {
  const id = await createId(seed)
  if (!seed) setNewest(drawnIds, id, true, DRAWN_IDS_MAX)
  return id
})

/**
 * Returns the reader's keys. The first that has a value tells where to continue.
 * @type {(peerId: string, user: string | undefined) => string[]}
 */
export function nameReader(peerId, user = '') {
  const index = globalThis.__args?.index
  const names = drawnIds.has(peerId) && index >= 0 ? [peerId, `window ${index}`] : [peerId]
  return names.map(name => `${READER_KEY}${name} ${user}`.trim())
}

/**
 * Also deletes the other readers that have not come for a long time, or are too many.
 * @type {(keys: string[]) => Record<string, Times> | undefined}
 */
export function loadReader(keys) {
  const readers = listKeys(READER_KEY).map(parseReader)
  readers.sort((one, other) => other.lastS - one.lastS)
  for (const [rank, { key, lastS, owner }] of readers.entries()) {
    const isStale = rank >= READERS_MAX - keys.length || lastS < readers[0].lastS - KEPT_S
    const isOurCopy = owner === keys[0]
    if ((isStale || isOurCopy) && !keys.includes(key)) removeItem(key)
  }
  return keys.map(key => readers.find(each => each.key === key)).find(Boolean)?.rooms
}

/** @type {(key: string) => {key: string, lastS: number, owner?: string, rooms?: any}} */
function parseReader(key) {
  try {
    const { lastS, owner, rooms } = JSON.parse(readItem(key))
    return { key, lastS: Number(lastS) || 0, owner, rooms }
  } catch {
    return { key, lastS: 0 } // a damaged value makes a first visit
  }
}

/** @type {(keys: string[], reader: {lastS: number, rooms: Record<string, Times>}) => void} */
export function storeReader(keys, reader) {
  const text = JSON.stringify({ ...reader, owner: keys[0] })
  // If the storage is full, the next start gets more events again.
  for (const key of keys) writeItem(key, text)
}
