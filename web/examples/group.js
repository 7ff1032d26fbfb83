/**
 * A group with invitation and removal: an example to copy, described in docs/members.md.
 *
 * The admin's room holds numbered notices. Each has a new room key, sealed to every member. Under
 * that key it lists the members, the earlier room keys, and how far each of those rooms had got.
 */

import { Encryption } from 'srpnode'

/** @type {(bytes: Uint8Array) => string} */
export const toHex = bytes => Array.from(bytes, byte => byte.toString(16).padStart(2, '0')).join('')
/** @type {(text: string) => Uint8Array} */
export const fromHex = text => Uint8Array.from(text.match(/../g), pair => parseInt(pair, 16))

/** The log alone delivers, in the same order for everybody, our own events included. */
export const FROM_LOG = { presence: false, ordered: true, after: '' }

/** @typedef {{admin: string, key: string}} Address  all that an invited member needs */
/** @typedef {{key: string, end?: number}} Epoch  a room, and its last position that counts */

/** Fires 'change' when its members or lines have changed, and 'error'. */
export class Group extends EventTarget {
  number = 0 // of the newest notice
  isMember = false
  /** @type {string[]} public keys */
  members = []
  /** @type {Epoch[]} the last one is in use */
  epochs = []
  /** @type {Map<string, {room: import('srpnode').Subcluster, lines: import('srpnode').Message[]}>} */
  rooms = new Map()

  /**
   * An admin starts a group with a random key. All devices with its signing keys are the admin.
   * @param {import('srpnode').Network} net
   * @param {Address} address
   */
  static async join(net, { admin, key }) {
    const options = { key: fromHex(key), writer: fromHex(admin), ...FROM_LOG }
    return new Group(net, { admin, key }, await net.subcluster(options))
  }

  constructor(net, address, notices) {
    super()
    this.net = net
    this.address = address
    this.notices = this.#watch(notices)
    notices.on('notice', message => this.#takeNotice(message.json()))
  }

  /** The lines, oldest room first. Those that a member wrote after its removal do not count. */
  get lines() {
    return this.epochs.flatMap(epoch => this.#linesOf(epoch))
  }

  /** Waits for the newest key first: a removed member could read a line under an older one. */
  async say(value) {
    const room = await this.#until(() => {
      if (!this.notices.synced) return null
      if (!this.isMember) throw new Error('you are not a member of this group: ask its admin')
      return this.rooms.get(this.epochs.at(-1).key)?.room
    })
    await room.emit('line', value)
    await room.flush(Infinity)
  }

  /** @param {string} member  a public key; send it `address` afterwards */
  invite(member) {
    return this.#change(members => [...members, member])
  }

  /** @param {string} member */
  remove(member) {
    return this.#change(members => members.filter(each => each !== member))
  }

  leave() {
    this.notices.leave()
    for (const { room } of this.rooms.values()) room.leave()
    this.#announce()
  }

  /** @param {Epoch} epoch */
  #linesOf({ key, end }) {
    const counts = line => parseInt(line.cursor) <= end || this.members.includes(toHex(line.author))
    return this.rooms.get(key)?.lines.filter(counts) ?? []
  }

  /** Repeats a change until its notice is the first with its number: another device may compete. */
  async #change(edit) {
    const isRead = () => this.epochs.every(({ key }) => this.rooms.get(key)?.room.synced)
    const keyBytes = await Encryption.createSharedKey()
    await this.#until(() => this.notices.synced && isRead())
    // No `await` may come between the number and the state that it builds on.
    const [number, key] = [this.number + 1, toHex(keyBytes)]
    const members = [...new Set([this.address.admin, ...edit(this.members)])]
    const endOf = epoch => parseInt(this.#linesOf(epoch).at(-1)?.cursor ?? 0)
    const epochs = [...this.epochs.map(each => ({ ...each, end: endOf(each) })), { key }]

    const seal = async (bytes, publicKey) => toHex(await Encryption.seal(bytes, publicKey))
    const boxes = await Promise.all(members.map(member => seal(keyBytes, fromHex(member))))
    const { publicKey } = await Encryption.createKeyPair(keyBytes)
    const body = await seal(
      new TextEncoder().encode(JSON.stringify({ members, epochs })),
      publicKey
    )
    await this.notices.emit('notice', { number, boxes, body })
    await this.notices.flush(Infinity)
    await this.#until(() => this.number >= number)
    if (!this.epochs.some(each => each.key === key)) await this.#change(edit)
  }

  async #takeNotice({ number, boxes, body }) {
    if (number <= this.number) return
    const state = await this.#openNotice(boxes, body)
    const { members, epochs } = state ?? this
    Object.assign(this, { number, isMember: Boolean(state), members, epochs })
    for (const { key } of this.epochs.filter(({ key }) => !this.rooms.has(key))) {
      const room = await this.net.subcluster({ key: fromHex(key), ...FROM_LOG })
      if (this.notices.isClosed) return room.leave()
      const lines = []
      this.rooms.set(key, { room: this.#watch(room), lines })
      room.on('line', message => message.author && lines.push(message) && this.#announce())
    }
    this.#announce()
  }

  /** Returns null if no box is for us. */
  async #openNotice(boxes, body) {
    const open = box => Encryption.open(fromHex(box), this.net.signingKeys)
    const key = await Promise.any(boxes.map(open)).catch(() => null)
    const json = key && (await Encryption.open(fromHex(body), await Encryption.createKeyPair(key)))
    return json && JSON.parse(new TextDecoder().decode(json))
  }

  #watch(room) {
    room.on('#error', error => this.dispatchEvent(Object.assign(new Event('error'), { error })))
    return room.on('#synced', () => this.#announce()).on('#closed', () => this.#announce())
  }

  #announce() {
    queueMicrotask(() => this.dispatchEvent(new Event('change')))
  }

  /** Returns the first truthy result. */
  async #until(check) {
    while (!this.notices.isClosed) {
      const result = check()
      if (result) return result
      await new Promise(resolve => this.addEventListener('change', resolve, { once: true }))
    }
    throw new Error('this group was left, or the network is closed: join it again')
  }
}
