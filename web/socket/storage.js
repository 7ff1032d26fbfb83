// The outbox's copy in localStorage, which all windows and users of an application share.
//
//   srpOutbox CLUSTER ID   a packet that waits for a server, as JSON; outbox.js lists its fields
//   srpUser CLUSTER        the user of the last token, until a logout

import { Buffer } from 'socket:buffer'
import { Packet } from 'socket:network'
import { warnOnce } from './base.js'
import { listKeys, readItem, removeItem, useStorage, writeItem } from './items.js'
import { shortenId } from './saved.js'

const PACKET_KEY = 'srpOutbox '
const KEPT_DAYS = 30
const DAY_MS = 86_400_000
const STORED_CHARACTERS = 2_500_000 // half of the usual quota; the rest is the program's
const UNSTORED = 'localStorage cannot take an event, which is lost if the program closes too soon.'

export class OutboxStorage {
  exists = useStorage(Boolean) // Node.js has none
  #prefix
  #userKey
  #characters = 0

  /** @param {string} cluster its ID in hex */
  constructor(cluster) {
    this.#prefix = `${PACKET_KEY}${cluster} `
    this.#userKey = `srpUser ${cluster}`
    /** @type {string | undefined} */
    this.lastUser = readItem(this.#userKey)
  }

  /** @param {string | undefined} user */
  noteUser(user) {
    this.lastUser = user
    removeItem(this.#userKey)
    if (user) writeItem(this.#userKey, user)
  }

  /** @type {(id: string, saved: SavedPacket) => void} */
  put(id, saved) {
    if (!this.exists) return
    this.remove(id)
    const text = JSON.stringify(saved)
    const fits = this.#characters + text.length <= STORED_CHARACTERS
    if (fits && writeItem(this.#prefix + id, text)) this.#characters += text.length
    else warnOnce(UNSTORED)
  }

  /** @param {string} id */
  remove(id) {
    this.#characters -= readItem(this.#prefix + id)?.length ?? 0
    removeItem(this.#prefix + id)
  }

  /**
   * Returns the wanted packets, oldest first. It also deletes the aged and the damaged ones.
   * @type {(isWanted: (id: string) => boolean) => SavedPacket[]}
   */
  list(isWanted) {
    const wanted = []
    this.#characters = 0
    for (const key of listKeys(PACKET_KEY)) {
      const text = readItem(key)
      if (text === undefined) continue // another window has just had its confirmation
      const saved = parsePacket(key, text)
      if (!saved || Date.now() - saved.addedMs > KEPT_DAYS * DAY_MS) {
        removeItem(key)
        const reason = saved ? `has waited for ${KEPT_DAYS} days` : 'in localStorage is damaged'
        warnOnce(`an event ${reason}, and is given up.`)
        continue
      }
      this.#characters += text.length
      const isOurs = key.startsWith(this.#prefix)
      if (isOurs && isWanted(key.slice(this.#prefix.length))) wanted.push(saved)
    }
    return wanted.sort((one, other) => one.addedMs - other.addedMs)
  }
}

/** @type {(key: string, text: string) => SavedPacket | undefined} none if it is damaged */
function parsePacket(key, text) {
  try {
    const saved = JSON.parse(text)
    const id = shortenId(Packet.decode(Buffer.from(saved.datagram, 'base64')))
    return key.endsWith(` ${id}`) && Number.isFinite(saved.addedMs) ? saved : undefined
  } catch {
    return undefined
  }
}
