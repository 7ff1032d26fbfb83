// Decides which stored marks and visits belong to a start, because all windows and users share the
// device's storage, and each must get the whole week.
//
// Whatever a start stores has a label that describes that start. A later start is the same reader
// if it has the same token's user, and
//
// * with a lasting signing key: the same key and the same window, whatever its peer ID is;
// * with a key that it has just drawn: the same peer ID, or it has drawn that too, in the same
//   window. The earlier start must have drawn the same things. Socket's sample is such a program.
//
// If a drawn key or ID comes back, the program stores it. Its start then puts its own label on what
// it has found, which so no longer serves the next user who draws one.
//
// A label also has the era, which ends when the program clears localStorage. That program has
// usually emptied its own store too, so only the commands of an earlier era count. A start keeps
// its era, because each of its users takes over what it has delivered.

import { Buffer } from 'socket:buffer'
import { randomBytes } from 'socket:crypto'
import { Encryption } from 'socket:network'
import { setNewest, wrap } from '../base/base.js'
import { readItem, writeItem } from '../base/items.js'

export const KEPT_S = 90 * 86_400 // far longer than a server reaches, so that we notice an absence
export const READERS_MAX = 32
const DRAWN_IDS_MAX = 1024
const ERA_KEY = 'srpVisitsEra'
const ERA_BYTES = 4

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

/** @type {(core: Core, signingKey: Uint8Array) => Omit<Reader, 'user'>} once for each start */
export function describeReader({ clusterId, peerId }, signingKey) {
  const cluster = Buffer.from(clusterId ?? '').toString('hex')
  const index = globalThis.__args?.index
  const window = index >= 0 ? index : undefined
  const signer = nameSigner(signingKey)
  const isSignerDrawn = drawnIds.has(signer)
  const isIdDrawn = isSignerDrawn && drawnIds.has(peerId) && window !== undefined
  return { cluster, window, peerId, isIdDrawn, signer, isSignerDrawn, era: openEra() }
}

/** @returns {string | undefined} nothing if localStorage fails */
function openEra() {
  if (!readItem(ERA_KEY)) writeItem(ERA_KEY, randomBytes(ERA_BYTES).toString('hex'))
  return readItem(ERA_KEY)
}

/** @type {(label: Reader, reader: Reader) => boolean} */
export function isSameReader(label, reader) {
  if (label.user !== reader.user) return false
  const hasId = label.peerId === reader.peerId
  const hasWindow = label.window === undefined ? hasId : label.window === reader.window
  if (!reader.isSignerDrawn) return label.signer === reader.signer && hasWindow
  return label.isSignerDrawn && (reader.isIdDrawn ? label.isIdDrawn && hasWindow : hasId)
}

/** @type {(label: Reader, reader: Reader) => boolean} */
export function isOfEarlierEra(label, { era }) {
  return Boolean(label.era && era) && label.era !== era
}

/**
 * A new reader with a lasting key may continue another one. The key's first token continues the
 * starts without a token. 0.21.0 noted no window beside a lasting peer ID, so the first window
 * continues such an ID, if it is the only one.
 * @type {(labels: Reader[], reader: Reader) => Reader | undefined}
 */
export function findPredecessor(labels, reader) {
  if (reader.isSignerDrawn || labels.some(each => isSameReader(each, reader))) return undefined
  const isHere = each => each.window === undefined || each.window === reader.window
  const ofKey = labels.filter(each => each.signer === reader.signer && isHere(each))
  const user = ofKey.some(each => each.user) ? reader.user : ''
  const ids = new Set(ofKey.filter(each => each.user === user).map(each => each.peerId))
  const peerId = reader.window === 0 && ids.size === 1 ? [...ids][0] : reader.peerId
  const former = { ...reader, user, peerId }
  return ofKey.some(each => isSameReader(each, former)) ? former : undefined
}

/** @type {<T extends Reader>(label: T, reader: Reader) => T} the label of what we have found */
export function claimLabel(label, { user, window, isIdDrawn, isSignerDrawn, era }) {
  return { ...label, user, window, isIdDrawn, isSignerDrawn, era: era ?? label.era }
}

/** @type {(label: Reader) => string} the same for all starts of one reader */
export function nameReader({ cluster, user, window, peerId, isIdDrawn, signer, isSignerDrawn }) {
  const place = isSignerDrawn && !isIdDrawn ? peerId : (window ?? peerId)
  return [cluster, user, place, isSignerDrawn || signer].join()
}
