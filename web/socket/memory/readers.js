// Keeps the visits of a program without a saved state in localStorage.
//
// All windows and users share that storage, but each must get the whole week. So each reader has a
// key of its own, with the user of its token if it has one:
//
//   srpVisits PEER_ID SIGNER USER       if the program has kept its peer ID and its signing keys
//   srpVisits PEER_ID USER              if it has drawn one of them in this start
//   srpVisits window INDEX SIGNER USER  a copy, if it has drawn its peer ID
//   srpVisits window INDEX USER         the copy, if it has also drawn its signing keys
//
// The value is {rooms, lastS, owner, signer, isInherited}: the times of visits.js, the newest of
// them, the second of these keys, the public signing key, and whether the times continue those of a
// start with another ID or key.
//
// Socket's sample draws both at each start, so only its window tells who has returned. If a drawn
// ID or key comes back, the program stores it. The copy must then serve no other user, and
// inherited times were those of another user, so the reader begins with a first visit.

import { Buffer } from 'socket:buffer'
import { Encryption } from 'socket:network'
import { setNewest, wrap } from '../base/base.js'
import { listKeys, readItem, removeItem, writeItem } from '../base/items.js'

export const KEPT_S = 90 * 86_400 // far longer than a server reaches, so that we notice an absence
const READER_KEY = 'srpVisits '
const COPY_KEY = `${READER_KEY}window `
export const READERS_MAX = 32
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

/** @type {(peerId: string) => number | undefined} its index, if the peer ID tells nothing */
function findWindow(peerId) {
  const index = globalThis.__args?.index
  return drawnIds.has(peerId) && index >= 0 ? index : undefined
}

/** @type {(core: Core, signingKey: Uint8Array, user: string) => Writer} for shelf.js */
export function nameWriter({ clusterId, peerId }, signingKey, user) {
  const cluster = Buffer.from(clusterId ?? '').toString('hex')
  const signer = nameSigner(signingKey)
  const isSignerDrawn = drawnIds.has(signer)
  return { cluster, user, window: findWindow(peerId), peerId, signer, isSignerDrawn }
}

/**
 * The first of the reader's `keys` that has a value tells where to continue. `firstKey` took the
 * place of the last one in the start that drew the signing keys, and that start has also written
 * `laterKey`, in case another user draws keys before these come back.
 * @type {(peerId: string, signingKey: Uint8Array, user: string) => Reader}
 */
export function nameReader(peerId, signingKey, user) {
  const index = findWindow(peerId)
  const signer = nameSigner(signingKey)
  const makeKey = name => `${READER_KEY}${name} ${user}`.trim()
  const owner = makeKey(peerId)
  const needsCopy = index !== undefined
  const lasting = needsCopy ? `window ${index}` : peerId
  const keys = needsCopy ? [owner] : []
  const ofSigner = makeKey(`${lasting} ${signer}`)
  if (drawnIds.has(signer)) {
    return { signer, owner, keys: [...keys, makeKey(lasting)], laterKey: ofSigner }
  }
  return { signer, owner, keys: [...keys, ofSigner], firstKey: makeKey(lasting) }
}

/**
 * Also deletes the other readers that have not come for a long time, or are too many.
 * @type {(reader: Reader) => Record<string, Times> | undefined}
 */
export function loadReader(reader) {
  const { keys } = reader
  claimFirstVisits(reader)
  const readers = listKeys(READER_KEY).map(parseReader)
  readers.sort((one, other) => other.lastS - one.lastS)
  for (const [rank, { key, lastS, owner }] of readers.entries()) {
    const isStale = rank >= READERS_MAX - keys.length || lastS < readers[0].lastS - KEPT_S
    const isOurCopy = owner === reader.owner && key.startsWith(COPY_KEY)
    if ((isStale || isOurCopy) && !keys.includes(key)) removeItem(key)
  }
  const found = keys.map(key => readers.find(each => each.key === key)).find(Boolean)
  const isOfOther =
    found?.owner !== reader.owner || (found.signer ?? reader.signer) !== reader.signer
  reader.isInherited = Boolean(found?.rooms) && isOfOther
  return found?.rooms
}

/**
 * Moves the visits under `firstKey` to the signer that has written them. 0.19.0 names no signer.
 * @param {Reader} reader
 */
function claimFirstVisits({ keys, signer, firstKey }) {
  const text = firstKey && readItem(firstKey)
  const first = text && parseReader(firstKey)
  if (!first || (first.signer ?? signer) !== signer) return
  removeItem(firstKey)
  if (!first.isInherited && !readItem(keys.at(-1))) writeItem(keys.at(-1), text)
}

/** @type {(key: string) => {key: string, lastS: number, [field: string]: any}} */
function parseReader(key) {
  try {
    const { lastS, owner, signer, isInherited, rooms } = JSON.parse(readItem(key))
    return { key, lastS: Number(lastS) || 0, owner, signer, isInherited, rooms }
  } catch {
    return { key, lastS: 0 } // a damaged value makes a first visit
  }
}

/** @type {(reader: Reader, visits: {lastS: number, rooms: Record<string, Times>}) => void} */
export function storeReader({ keys, laterKey, owner, signer, isInherited }, visits) {
  const text = JSON.stringify({ ...visits, owner, signer, isInherited })
  const written = isInherited ? keys.slice(-1) : [...keys, laterKey].filter(Boolean)
  // If the storage is full, the next start gets more events again.
  for (const key of written) writeItem(key, text)
}
