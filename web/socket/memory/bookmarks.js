// Keeps the visits of a program without a saved state in localStorage.
//
// A bookmark's key is `srpVisits LABEL`; see readers.js. It serves all clusters. Its value has:
//
//   rooms        the times of visits.js
//   lastS        the newest of them
//   order        higher than that of all earlier bookmarks
//   isInherited  whether they continue those of a start with another drawn key
//
// If a drawn key or ID comes back, inherited times were those of another user. The reader then
// begins with a first visit.

import { listKeys, parseItem, parseJson, removeItem, writeItem } from '../base/items.js'
import { KEPT_S, READERS_MAX, isOfEarlierEra, isSameReader } from './readers.js'

const BOOKMARK_KEY = 'srpVisits '
// Up to 0.21.0, a key had a peer ID or a window, the signer unless it was drawn, and the user.
const OLD_BOOKMARK_KEY = /^srpVisits (?:window (\d+)|(\S+))(?: ([\da-f]{64}))?(?: (\S+))?$/

export class Bookmark {
  isInherited = false
  #reader
  #key
  #order = 0

  /** @param {Reader} reader */
  constructor(reader) {
    this.#reader = reader
    this.#key = BOOKMARK_KEY + JSON.stringify({ ...reader, cluster: undefined })
  }

  /**
   * Returns the rooms. Those of a predecessor are stored again only after its marks are ours.
   * @type {(predecessor?: Reader) => Record<string, Times> | undefined}
   */
  load(predecessor) {
    const reader = predecessor ?? this.#reader
    const all = listKeys(BOOKMARK_KEY).map(key => readBookmark(key, reader))
    this.#order = Math.max(0, ...all.map(each => each.order)) + 1
    const own = dropStaleBookmarks(all, reader).filter(each => isSameReader(each.label, reader))
    own.sort((one, other) => other.order - one.order || other.lastS - one.lastS)
    const hasReturned = ({ label }) =>
      label.isSignerDrawn && (!reader.isSignerDrawn || label.isIdDrawn !== reader.isIdDrawn)
    const isOfOther = each => !hasReturned(each) && each.label.signer !== reader.signer
    const found = own.find(each => each.rooms && !(each.isInherited && hasReturned(each)))
    // The other user's key may yet come back.
    for (const each of own) if (each.isInherited || !isOfOther(each)) removeItem(each.key)
    if (!found) return undefined
    this.isInherited =
      reader.isSignerDrawn && (found.isInherited || found.label.signer !== reader.signer)
    if (!predecessor) this.store(found)
    return found.rooms
  }

  /**
   * If the storage is full, the next start lists more events again.
   * @param {Pick<StoredBookmark, 'lastS' | 'rooms'>} visits
   */
  store({ lastS, rooms }) {
    const { isInherited } = this
    writeItem(this.#key, JSON.stringify({ rooms, lastS, order: this.#order, isInherited }))
  }
}

/** @type {(key: string, reader: Reader) => StoredBookmark} a damaged one makes a first visit */
function readBookmark(key, reader) {
  const value = parseItem(key) ?? {}
  const label = parseJson(key.slice(BOOKMARK_KEY.length)) ?? readOldLabel(key, value, reader)
  const { rooms, lastS, order, isInherited } = value
  return { key, label, rooms, lastS: Number(lastS) || 0, order: Number(order) || 0, isInherited }
}

/** @type {(key: string, value: any, reader: Reader) => Reader} 0.19.0 names no signer */
function readOldLabel(key, { owner, signer }, reader) {
  const [, index, peerId, lastingSigner, user = ''] = OLD_BOOKMARK_KEY.exec(key) ?? []
  return {
    user,
    window: index && Number(index),
    peerId: peerId ?? String(owner).split(' ')[1],
    isIdDrawn: Boolean(index),
    signer: lastingSigner ?? signer ?? reader.signer,
    isSignerDrawn: !lastingSigner
  }
}

/**
 * Deletes those of an earlier era, and of other readers that are too old or too many.
 * @type {(all: StoredBookmark[], reader: Reader) => StoredBookmark[]} the others
 */
function dropStaleBookmarks(all, reader) {
  all.sort((one, other) => other.lastS - one.lastS)
  const isStale = ({ label, lastS }, rank) => {
    const isOld = rank >= READERS_MAX - 1 || lastS < all[0].lastS - KEPT_S
    return isOfEarlierEra(label, reader) || (isOld && !isSameReader(label, reader))
  }
  for (const { key } of all.filter(isStale)) removeItem(key)
  return all.filter((each, rank) => !isStale(each, rank))
}
