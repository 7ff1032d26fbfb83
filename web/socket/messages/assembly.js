// Collects the fragments of large messages until each message is whole.
//
// A large message is a head, which tells the number of fragments, and the fragments, which name
// their head. They arrive in any order. Each costs constant time here, and these rules hold:
//
// * A message leaves when it is whole, so each one here lacks a packet.
// * At most UNFINISHED_PACKETS wait. Beyond that, the message that has been idle longest is lost.
// * Anybody who knows the room's ID can send a packet. So one with a higher `srpTrust` takes the
//   place of another, and only the ID of a fragment with some trust counts as known.
// * A message that stays idle for the whole lifetime expires.

import { shortenId, shortenRoom } from '../base/saved.js'

const UNFINISHED_PACKETS = 50_000 // six messages of the largest size
export const PAYLOAD_BYTES = 1024 // of a fragment
export const SEALING_BYTES = 160 // so much longer than its content is a sealed payload
// An event with more fragments is bulky. It gives way to all others, and only its start comes
// unasked.
export const BULKY_FRAGMENTS = 64

export class Assembly {
  /** @type {Map<string, Unfinished>} by room and head, the longest idle first */
  #messages = new Map()
  /** @type {Set<string>} the short IDs of the fragments with some trust */
  #ids = new Set()
  #packets = 0
  #lifetimeMs
  #onLoss

  /**
   * @param {number} lifetimeMs
   * @param {(message: Unfinished) => void} [onLoss] is called if a message has to give way
   */
  constructor(lifetimeMs, onLoss) {
    this.#lifetimeMs = lifetimeMs
    this.#onLoss = onLoss
  }

  /** @param {string} id a short one */
  has(id) {
    return this.#ids.has(id)
  }

  /** @type {(name: string) => Map<number, Decoded> | undefined} by index */
  findParts(name) {
    return this.#messages.get(name)?.parts
  }

  /** @type {(packet: Decoded, index: number) => Decoded | undefined} one of the same message */
  findPart(packet, index) {
    return this.findParts(nameMessage(packet))?.get(index)
  }

  /**
   * Returns false for a packet that no message can use, such as a second one with the same index.
   * @param {Decoded} packet a head or a fragment
   */
  fits(packet) {
    const rival = this.findPart(packet, packet.index)
    if (rival && (rival.srpTrust ?? 0) >= (packet.srpTrust ?? 0)) return false
    return packet.index === 0 ? isValidHead(packet.message) : packet.index < UNFINISHED_PACKETS
  }

  /**
   * @param {Decoded} packet one that fits
   * @returns {Decoded[] | undefined} the head and the fragments in order, if they are now all there
   */
  add(packet) {
    const name = nameMessage(packet)
    const message = this.#messages.get(name) ?? makeUnfinished(name, packet)
    if (message.parts.has(packet.index)) this.#uncount(message.parts.get(packet.index))
    message.parts.set(packet.index, packet)
    message.grownMs = packet.timestamp
    while (message.parts.has(message.run)) message.run += 1
    this.#packets += 1
    if (packet.srpTrust && packet.index > 0) this.#ids.add(shortenId(packet))
    this.#messages.delete(name)
    this.#messages.set(name, message)

    const length = message.parts.get(0)?.message.indexes + 1
    if (message.run >= length) {
      this.#remove(message)
      return Array.from({ length }, (_, index) => message.parts.get(index))
    }
    if (this.#packets > UNFINISHED_PACKETS) this.#loseIdlest()
    return undefined
  }

  #loseIdlest() {
    const [idlest] = this.#messages.values()
    this.#remove(idlest)
    this.#onLoss?.(idlest)
  }

  /** Runs once a tick. */
  expire() {
    for (const message of this.#messages.values()) {
      if (Date.now() - message.grownMs <= this.#lifetimeMs) return
      this.#remove(message)
    }
  }

  /** @param {Unfinished} message */
  #remove({ name, parts }) {
    this.#messages.delete(name)
    for (const packet of parts.values()) this.#uncount(packet)
  }

  /** @param {Decoded} packet */
  #uncount(packet) {
    this.#packets -= 1
    if (packet.srpTrust) this.#ids.delete(shortenId(packet))
  }
}

/** @type {(packet: Decoded) => string} the whole ID of the head of its message */
export function nameHead({ index, packetId, previousId }) {
  return (index > 0 ? previousId : packetId).toString('hex')
}

/** @type {(packet: Decoded) => string} */
export function nameMessage(packet) {
  return nameEvent(packet, nameHead(packet))
}

/** @type {(room: {subclusterId: Uint8Array}, head: string) => string} as nameMessage() */
export function nameEvent(room, head) {
  return `${shortenRoom(room)} ${head}`
}

/** @param {Decoded} packet */
export function isBulkyHead({ index, message }) {
  return index === 0 && message.indexes > BULKY_FRAGMENTS
}

/** @type {(name: string, packet: Decoded) => Unfinished} */
function makeUnfinished(name, { subclusterId }) {
  return { name, subclusterId, parts: new Map(), run: 0 }
}

/** @type {(content: any) => boolean} anybody who knows the room's ID can send a head */
function isValidHead(content) {
  const { indexes, size, meta } = content ?? {}
  const isCount = (value, most) => Number.isInteger(value) && value > 0 && value <= most
  const hasSize = isCount(indexes, UNFINISHED_PACKETS - 1) && isCount(size, indexes * PAYLOAD_BYTES)
  return hasSize && meta instanceof Object
}

/**
 * Returns the packet that the handlers get. It has the head's fields, and the last `nextId`.
 * @type {(core: Core, packets: Decoded[]) => Promise<Decoded>}
 */
export function composeMessage(core, [head, ...fragments]) {
  // compose() changes the head's `meta`, which mcast() may still be encoding.
  const packets = [{ ...head, message: structuredClone(head.message) }, ...fragments]
  const parts = new Map(packets.map(each => [each.packetId.toString('hex'), each]))
  const { index, previousId, nextId } = fragments.at(-1)
  return core.cache.compose({ ...head, index, previousId, nextId }, parts)
}
