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
// The value is {rooms, lastS, owner, signer}: the times of visits.js, the newest of them, the
// second of these keys, and the public signing key.
//
// Socket's sample draws both at each start, so only its window tells who has returned. If a drawn
// ID or key comes back, the program stores it, and the copy must not serve another user.

import { Buffer } from 'socket:buffer'
import { Encryption } from 'socket:network'
import { setNewest, wrap } from '../base/base.js'
import { listKeys, readItem, removeItem, writeItem } from '../base/items.js'

export const KEPT_S = 90 * 86_400 // far longer than a server reaches, so that we notice an absence
const READER_KEY = 'srpVisits '
const COPY_KEY = `${READER_KEY}window `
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
 * The first of the reader's `keys` that has a value tells where to continue. `firstKey` took the
 * place of the last one in the start that drew the signing keys.
 * @type {(peerId: string, signingKey: Uint8Array, user: string | undefined) => Reader}
 */
export function nameReader(peerId, signingKey, user = '') {
  const index = globalThis.__args?.index
  const signer = nameSigner(signingKey)
  const makeKey = name => `${READER_KEY}${name} ${user}`.trim()
  const owner = makeKey(peerId)
  const needsCopy = drawnIds.has(peerId) && index >= 0
  const lasting = needsCopy ? `window ${index}` : peerId
  const keys = needsCopy ? [owner] : []
  if (drawnIds.has(signer)) return { signer, owner, keys: [...keys, makeKey(lasting)] }
  const ofSigner = makeKey(`${lasting} ${signer}`)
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
  return keys.map(key => readers.find(each => each.key === key)).find(Boolean)?.rooms
}

/**
 * Moves the visits under `firstKey` to the signer that has written them. 0.19.0 names no signer.
 * @param {Reader} reader
 */
function claimFirstVisits({ keys, signer, firstKey }) {
  const text = firstKey && readItem(firstKey)
  if (!text || (parseReader(firstKey).signer ?? signer) !== signer) return
  removeItem(firstKey)
  if (!readItem(keys.at(-1))) writeItem(keys.at(-1), text)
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
export function storeReader({ keys, owner, signer }, visits) {
  const text = JSON.stringify({ ...visits, owner, signer })
  // If the storage is full, the next start gets more events again.
  for (const key of keys) writeItem(key, text)
}
