// The outbox's copy in localStorage, which all windows and users of an application share.
//
//   srpOutbox CLUSTER ID   a packet that waits for a server, as JSON; outbox.js lists its fields
//   srpUser CLUSTER        the user of the last token, until a logout

import { warnOnce } from './base.js'

const PACKET_KEY = 'srpOutbox '
const KEPT_DAYS = 30
const DAY_MS = 86_400_000
const STORED_CHARACTERS = 2_500_000 // half of the usual quota; the rest is the program's
const UNSTORED = 'localStorage cannot take an event, which is lost if the program closes too soon.'

export class OutboxStorage {
  /** @type {Storage | undefined} Node.js has none */
  #storage = globalThis.localStorage
  #prefix
  #userKey
  #characters = 0

  /** @param {string} cluster its ID in hex */
  constructor(cluster) {
    this.#prefix = `${PACKET_KEY}${cluster} `
    this.#userKey = `srpUser ${cluster}`
    /** @type {string | undefined} */
    this.lastUser = this.#storage?.getItem(this.#userKey) ?? undefined
  }

  get exists() {
    return Boolean(this.#storage)
  }

  /** @param {string | undefined} user */
  noteUser(user) {
    this.lastUser = user
    this.#storage?.removeItem(this.#userKey)
    if (user) this.#write(this.#userKey, user)
  }

  /** @type {(id: string, saved: SavedPacket) => void} */
  put(id, saved) {
    if (!this.#storage) return
    this.remove(id)
    const text = JSON.stringify(saved)
    const fits = this.#characters + text.length <= STORED_CHARACTERS
    if (fits && this.#write(this.#prefix + id, text)) this.#characters += text.length
    else warnOnce(UNSTORED)
  }

  /** @param {string} id */
  remove(id) {
    this.#characters -= this.#storage?.getItem(this.#prefix + id)?.length ?? 0
    this.#storage?.removeItem(this.#prefix + id)
  }

  /**
   * Returns the wanted packets, oldest first. It also deletes the aged ones of every cluster.
   * @type {(isWanted: (id: string) => boolean) => SavedPacket[]}
   */
  list(isWanted) {
    const storage = this.#storage
    const keys = Array.from({ length: storage?.length ?? 0 }, (_, at) => storage.key(at))
    const wanted = []
    this.#characters = 0
    for (const key of keys.filter(each => each?.startsWith(PACKET_KEY))) {
      const text = storage.getItem(key)
      if (text === null) continue // another window has just had its confirmation
      const saved = JSON.parse(text)
      if (Date.now() - saved.addedMs > KEPT_DAYS * DAY_MS) {
        storage.removeItem(key)
        warnOnce(`an event has waited for ${KEPT_DAYS} days, and is given up.`)
        continue
      }
      this.#characters += text.length
      const isOurs = key.startsWith(this.#prefix)
      if (isOurs && isWanted(key.slice(this.#prefix.length))) wanted.push(saved)
    }
    return wanted.sort((one, other) => one.addedMs - other.addedMs)
  }

  /** @type {(key: string, text: string) => boolean} false if the storage is full */
  #write(key, text) {
    try {
      this.#storage?.setItem(key, text)
      return true
    } catch {
      return false
    }
  }
}
