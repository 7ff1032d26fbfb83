// Keeps the visits of a program without a saved state in localStorage.
//
// All windows and users share that storage, but each must get the whole week. So each reader has a
// key of its own, with the user of its token if it has one:
//
//   srpVisits PEER_ID USER              {rooms, lastS, owner, signer}: the times of visits.js, the
//                                       newest of them, this key, and the public signing key
//   srpVisits window INDEX SIGNER USER  a copy, if the program has drawn its peer ID in this start
//   srpVisits window INDEX USER         the copy, if it has also drawn its signing keys
//
// Socket's sample draws both at each start, so only its window tells who has returned. If a drawn
// ID or key comes back, the program stores it, and the copy must not serve another user.

import { Buffer } from 'socket:buffer'
import { Encryption } from 'socket:network'
import { setNewest, wrap } from '../base/base.js'
import { listKeys, readItem, removeItem, writeItem } from '../base/items.js'

export const KEPT_S = 90 * 86_400 // far longer than a server reaches, so that we notice an absence
const READER_KEY = 'srpVisits '
const READERS_MAX = 32
const DRAWN_IDS_MAX = 1024

/** @type {Map<string, boolean>} peer IDs and public signing keys */
const drawnIds = new Map()

wrap(Encryption, 'createId', async (createId, seed) => {
  const id = await createId(seed)
  if (!seed) setNewest(drawnIds, id, true, DRAWN_IDS_MAX)
  return id
})

// A further `await` would let subcluster() resolve before the peer has the room's keys.
wrap(Encryption, 'createKeyPair', (createKeyPair, seed) => {
  const made = createKeyPair(seed)
  const note = ({ publicKey }) => setNewest(drawnIds, nameSigner(publicKey), true, DRAWN_IDS_MAX)
  if (!seed) made.then(note, () => {}) // the caller gets the error
  return made
})

/** @type {(publicKey: Uint8Array) => string} */
function nameSigner(publicKey) {
  return Buffer.from(publicKey).toString('hex')
}

/**
 * The first of the reader's `keys` that has a value tells where to continue. `firstKey` had the
 * copy in the start that drew the signing keys.
 * @type {(peerId: string, signingKey: Uint8Array, user: string | undefined) => Reader}
 */
export function nameReader(peerId, signingKey, user = '') {
  const index = globalThis.__args?.index
  const signer = nameSigner(signingKey)
  const makeKey = name => `${READER_KEY}${name} ${user}`.trim()
  const own = makeKey(peerId)
  if (!drawnIds.has(peerId) || !(index >= 0)) return { signer, keys: [own] }
  const ofWindow = makeKey(`window ${index}`)
  if (drawnIds.has(signer)) return { signer, keys: [own, ofWindow] }
  return { signer, keys: [own, makeKey(`window ${index} ${signer}`)], firstKey: ofWindow }
}

/**
 * Also deletes the other readers that have not come for a long time, or are too many.
 * @type {(reader: Reader) => Record<string, Times> | undefined}
 */
export function loadReader(reader) {
  const { keys } = reader
  claimFirstCopy(reader)
  const readers = listKeys(READER_KEY).map(parseReader)
  readers.sort((one, other) => other.lastS - one.lastS)
  for (const [rank, { key, lastS, owner }] of readers.entries()) {
    const isStale = rank >= READERS_MAX - keys.length || lastS < readers[0].lastS - KEPT_S
    const isOurCopy = owner === keys[0]
    if ((isStale || isOurCopy) && !keys.includes(key)) removeItem(key)
  }
  return keys.map(key => readers.find(each => each.key === key)).find(Boolean)?.rooms
}

/**
 * Moves the window's copy to the signer that has written it. One of 0.19.0 names no signer.
 * @param {Reader} reader
 */
function claimFirstCopy({ keys, signer, firstKey }) {
  const text = firstKey && readItem(firstKey)
  if (!text || (parseReader(firstKey).signer ?? signer) !== signer) return
  removeItem(firstKey)
  if (!readItem(keys[1])) writeItem(keys[1], text)
}

/** @type {(key: string) => {key: string, lastS: number, [field: string]: any}} */
function parseReader(key) {
  try {
    const { lastS, owner, signer, rooms } = JSON.parse(readItem(key))
    return { key, lastS: Number(lastS) || 0, owner, signer, rooms }
  } catch {
    return { key, lastS: 0 } // a damaged value makes a first visit
  }
}

/** @type {(reader: Reader, visits: {lastS: number, rooms: Record<string, Times>}) => void} */
export function storeReader({ keys, signer }, visits) {
  const text = JSON.stringify({ ...visits, owner: keys[0], signer })
  // If the storage is full, the next start gets more events again.
  for (const key of keys) writeItem(key, text)
}
