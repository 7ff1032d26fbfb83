/**
 * Turns events into packets and packets into events.
 *
 * An event is signed, sealed and split as every peer of the protocol does it. That protects its
 * payload, but a relay can change its name, sender and time. So its first packet carries a tag in
 * previousId, which reference peers ignore: 8 bytes of time (ms since 1970), and 24 bytes that only
 * members of the subcluster can make of the time and the other fields. Socket peers make no tags,
 * so only a room that has chosen to have such members accepts an event without one.
 *
 * Every message that a room could accept is decrypted, however many have failed before it. The core
 * has cached its packets, so no catch-up would bring them again.
 *
 * The protocol's signature of the payload would let an observer test guesses. So `sig` signs a
 * constant, and the author's stamp (authorship.js) covers the event. Socket peers check `sig`, so
 * their rooms sign a keyed hash of the whole message instead.
 */

import sodium from 'libsodium-wrappers'
import {
  concat,
  fromHex,
  isEqual,
  readUint,
  toBytes,
  toHex,
  toText,
  toUint
} from '../base/bytes.js'
import { TooLargeError } from '../base/errors.js'
import { Message } from '../base/events.js'
import { free } from '../base/free.js'
import { sha256 } from '../base/hash.js'
import { RecentIds, readId } from '../base/ids.js'
import { BoundedMap, Bucket } from '../base/limits.js'
import { encodeValue } from '../base/values.js'
import { openLetter, sealLetter, subclusterIdOf } from './ownership.js'
import { PUBLISH, QUERY, STREAM, TTL_MS, decode, encode, split } from './packet.js'
import { Composer } from './reassembly.js'
import { Sealer, sign, verify, verifyWhole } from './crypto.js'
import {
  TAG_AGE_MAX_MS,
  clockAt,
  findStamp,
  signStamp,
  stampFields,
  verifyStamp
} from './authorship.js'

export const MESSAGE_BYTES_MAX = 8_000_000 // half of a default cache: larger ones push themselves out
const HEARD_MAX = 32_768 // hashes of events, to recognize duplicates: two for each
const REFUSALS_PER_SECOND = 100 // that are decrypted, only to tell a member's message from garbage
const TAG_BYTES = 32
export const AUTHOR_BYTES = 16
const TIME_BYTES = 8
const RENEW_TAG_MS = 3_600_000
const CONSTANT = new Uint8Array() // signed in place of a payload

/**
 * The author cannot open a letter, so the first packet of ours keeps its `value`.
 * @typedef {import('./packet.js').Packet & {value?: Uint8Array}} Packet
 */
/** @typedef {string | number | boolean | Uint8Array | object | null} Value  bytes, a text, or what JSON can hold */

/**
 * What is remembered of an event, to recognize its copies without decrypting them.
 * @typedef {object} Trace
 * @property {bigint} id  the same for all copies with one author
 * @property {bigint} provedId  its `id` if its sender's key had proved authorship
 * @property {bigint} payloadId  the same for all events with this sealed payload
 * @property {string} author  the start of its key, or ''
 * @property {number} sentMs
 * @property {number} clock
 */

/** Packs and unpacks the events of one subcluster. */
export class Packer {
  hasLog = () => false // then a publish counts at any age, like its record
  oldestTagS = 0 // unless it is 0, a publish from this time on counts at any age
  /** @type {(first: Packet) => void} */
  onRefusal = () => {} // of a message that the key opens

  /**
   * @param {Uint8Array} clusterId
   * @param {import('./crypto.js').KeyPair} keys  of the subcluster
   * @param {import('./crypto.js').KeyPair} signingKeys
   * @param {import('../base/clock.js').Clock} clock
   * @param {import('./ownership.js').Rules} [rules]
   */
  constructor(clusterId, keys, signingKeys, clock, rules = {}) {
    this.clusterId = clusterId
    this.subclusterId = subclusterIdOf(keys.publicKey, rules)
    this.roomId = toHex(this.subclusterId)
    this.rules = rules
    this.isLogOnly = Boolean(rules.role) || rules.presence === false
    this.isSessionsOnly = Boolean(rules.sessionsOnly) || !rules.socketPeers
    this.isOwner = Boolean(rules.role) && isEqual(rules.owner, signingKeys.publicKey)
    this.signingKeys = signingKeys
    this.clock = clock
    this.sealer = new Sealer(keys)
    this.refusals = new Bucket(REFUSALS_PER_SECOND, REFUSALS_PER_SECOND)
    // Each event by its payload and by its ID. Another member may send a copy as its own: that is
    // another event.
    this.heard = new RecentIds(HEARD_MAX)
    this.composer = new Composer(
      (head, sealed, ttl) => this.open(head, sealed, ttl),
      head => this.promise(head)
    )
  }

  /**
   * The packets of an event.
   * @param {string} event
   * @param {Value} value
   * @param {object} [how]
   * @param {Uint8Array[]} [how.route]  peerIds of receiver and sender, if the event is streamed
   * @param {number} [how.ttlMs]
   * @param {number} [how.clock]  logical; with it, the whole event is signed
   * @param {Uint8Array} [how.parent]  a packetId
   * @returns {Partial<Packet>[]}
   */
  pack(event, value, { route = [], ttlMs = TTL_MS, clock, parent } = {}) {
    const usr1 = hashName(event)
    if (!(ttlMs > 0 && ttlMs <= TTL_MS)) {
      throw new RangeError(
        'ttlMs must be positive and at most 6 hours; use history to keep events longer'
      )
    }
    const plain = toPayload(value)
    const sealed = this.sealer.seal(plain)
    const [usr3, usr4] = route
    /** @type {Partial<Packet>} */
    const common = {
      type: usr3 ? STREAM : PUBLISH,
      clusterId: this.clusterId,
      subclusterId: this.subclusterId,
      clock,
      usr1,
      usr2: this.signingKeys.publicKey,
      sig: undefined,
      ttl: ttlMs,
      ...(usr3 && { usr3, usr4, hops: 1 })
    }
    common.sig = this.sign(common, plain, sealed)
    const time = Math.round(this.clock.time())
    const digest = sha256(sealed)
    const { privateKey } = this.signingKeys
    const stamp = clock && signStamp({ clock, sentMs: time, parent }, common, digest, privateKey)
    const needsHead = Boolean(parent)
    return this.split(common, sealed, digest, { stamp, time, needsHead })
  }

  /**
   * @param {Partial<Packet>} common
   * @param {Uint8Array} plain
   * @param {Uint8Array} sealed
   */
  sign(common, plain, sealed) {
    const { privateKey } = this.signingKeys
    if (!this.rules.socketPeers) return sign(CONSTANT, privateKey)
    if (this.rules.clearSignatures) return sign(plain, privateKey)
    return sodium.crypto_sign_detached(this.makeStatement(common, sealed), privateKey)
  }

  /**
   * @param {Partial<Packet>} first
   * @param {Uint8Array} sealed
   */
  makeStatement({ type, clusterId, usr1, usr3, usr4 }, sealed) {
    const route = type === STREAM ? [usr3, usr4] : []
    return this.sealer.makeStatement(type, [clusterId, usr1, ...route], sealed)
  }

  /**
   * The protocol's own signature covers only the payload, from its 65th byte on. Beside a tag, that
   * is enough for `verified`.
   * @param {Packet} first
   * @param {Uint8Array} plain
   * @param {Uint8Array} sealed
   * @param {boolean} hasTag
   * @returns {{signed: boolean, verified: boolean}}
   */
  checkSignature(first, plain, sealed, hasTag) {
    const { socketPeers, clearSignatures } = this.rules
    if (socketPeers && verifyWhole(this.makeStatement(first, sealed), first.sig, first.usr2)) {
      return { signed: true, verified: hasTag }
    }
    const acceptsPartial = !socketPeers || Boolean(clearSignatures)
    if (!acceptsPartial && !hasTag) return { signed: false, verified: false }
    const isValid = verify(plain, this.sealer.unmask(first.sig, sealed), first.usr2)
    return { signed: isValid && acceptsPartial, verified: isValid && hasTag }
  }

  /**
   * @param {Partial<Packet>} common  the fields that all packets of the event share
   * @param {Uint8Array} sealed
   * @param {Uint8Array} digest
   * @param {{stamp?: Uint8Array, time: number, needsHead: boolean}} how
   * @returns {Partial<Packet>[]}
   */
  split(common, sealed, digest, { stamp, time, needsHead }) {
    const author = stamp && toHex(stamp)
    const meta = { sha256: toHex(digest), fields: hashFields(common), author }
    const parts = split(sealed, time, meta, needsHead)
    // In Node.js 20, two spreads make garbage that survives collections, and so grows the heap.
    const packets = parts.map(part => Object.assign({}, common, part))
    if (stamp && packets.length === 1) Object.assign(packets[0], stampFields(stamp))
    packets[0].previousId = this.tag(packets[0], time)
    return packets
  }

  /**
   * Keeps an event verifiable that has waited in the outbox for long.
   * @param {Packet} first
   */
  renewTag(first) {
    const time = Math.round(this.clock.time())
    if (Math.abs(time - readUint(first.previousId, 0, TIME_BYTES)) < RENEW_TAG_MS) return
    first.previousId = this.tag(first, time)
  }

  /**
   * The packets of a publish, and the message that other members will see.
   * @param {string} event
   * @param {Value} value
   * @param {{ttlMs?: number, clock: number, parent?: Uint8Array}} how
   */
  packOwn(event, value, how) {
    const plain = toPayload(value)
    const { owner, role } = this.rules
    const letter = role === 'reader' && sealLetter(plain, this.signingKeys.publicKey, owner)
    /** @type {Packet[]} */
    const packets = this.pack(event, letter || plain, how).map(part => decode(encode(part)))
    const [first] = packets
    if (letter) first.value = Uint8Array.from(plain)
    const sentMs = readUint(first.previousId, 0, TIME_BYTES)
    const stamp = { clock: how.clock, sentMs, parent: how.parent ?? null }
    return { packets, message: toMessage(plain, first, digestOf(packets), { sentMs, stamp }) }
  }

  /**
   * The event in a stored record, at any age, even if it was heard before.
   *
   * The result depends on the record alone, so that all ordered readers see one sequence.
   * tests/vectors/records.json holds the Python client to the same results.
   * @param {Packet[]} packets
   * @param {Uint8Array} [digest]
   * @returns {Message | null} null: no member has made it
   */
  openRecord(packets, digest) {
    const [first] = packets
    if (first?.type !== PUBLISH || !isEqual(first.clusterId, this.clusterId)) return null
    // Rooms with different owners, or with none, can share a key.
    if (!isEqual(first.subclusterId, this.subclusterId)) return null
    if (first.index !== (packets.length > 1 ? 0 : -1)) return null
    const sealed = sealedOf(packets)
    digest ??= sha256(sealed)
    if (first.index === 0 && !isHeadOf(first, digest)) return null
    const claimed = findStamp(first)
    const sentMs = claimed ? this.readTag(first, Infinity) : 0
    if (!sentMs) return null
    const message = this.decrypt(first, sealed, digest, { sentMs, claimed, isCovered: true })
    if (packets.length > 1) free(sealed) // else it is a view of the packet
    const hasFalseProof = claimed.length > 0 && !message?.author // no honest client makes one
    return hasFalseProof ? null : message
  }

  /**
   * The ID of a record's event, if it was heard before.
   * @param {Packet[]} packets
   * @param {Uint8Array} digest
   */
  recall(packets, digest) {
    if (!packets.length || !this.heard.has(readId(digest))) return undefined
    const isTagged = findStamp(packets[0]) && this.readTag(packets[0], Infinity)
    return isTagged ? this.findHeard(packets[0], digest) : undefined
  }

  /**
   * @param {Packet} first  with a valid tag
   * @param {Uint8Array} digest
   */
  findHeard(first, digest) {
    if (!this.heard.has(readId(digest))) return undefined
    const provedId = idOf(digest, authorOf(first))
    if (findStamp(first)?.length && this.heard.has(provedId)) return provedId
    const id = idOf(digest, identify(first))
    return this.heard.has(id) ? id : undefined
  }

  /** @param {Trace} trace */
  remember({ id, payloadId }) {
    this.heard.add(payloadId)
    this.heard.add(id)
  }

  /** @param {Packet[]} packets  all of one event, in order */
  payloadOf(packets) {
    return packets[0].value ?? this.sealer.open(sealedOf(packets))
  }

  /**
   * The event that a packet completes, unless it was heard before.
   * @param {Packet} packet
   * @param {boolean} isAsked  it answers a question of ours
   * @returns {Message | null}
   */
  unpack(packet, isAsked) {
    // A response to a query has lost the author's signature of an unfragmented event.
    if (packet.type === QUERY && packet.index === -1) return null
    const now = this.clock.now()
    const promise = packet.index === 0 && this.promise(packet)
    if (promise && this.findHeard(packet, fromHex(promise)) !== undefined) return null
    if (packet.index !== -1) return this.composer.add(packet, now, isAsked)
    return this.open(packet, packet.message) ?? null
  }

  /**
   * The event that begins with this packet. null: it was heard before; undefined: the key does not
   * open it.
   * @param {Packet} first
   * @param {Uint8Array} sealed
   * @param {number} [ttl]  the lowest one of its packets
   */
  open(first, sealed, ttl = first.ttl) {
    const digest = sha256(sealed)
    const stamp = findStamp(first)
    const sentMs = stamp ? this.readTag(first) : 0
    const isHeard = sentMs
      ? this.findHeard(first, digest) !== undefined
      : this.heard.has(readId(digest))
    if (isHeard) return null
    const isStale = !sentMs && Boolean(stamp) && this.readTag(first, Infinity) > 0
    const isRefused = this.isRefused(first, sentMs > 0 || isStale)
    // To open a message takes 50 times as long as to read a tag.
    if (isRefused && !this.refusals.take(this.clock.now())) return undefined
    const message = this.decrypt(first, sealed, digest, { sentMs, claimed: stamp })
    if (!message || isRefused) {
      if (message) this.onRefusal(first)
      return undefined
    }
    // A stale tag verifies nothing, but the event must not repeat if a log brings it later.
    if (isStale && stamp.length && verifyStamp(stamp, first, digest)) {
      message.signed = true
      message.trace.id = message.trace.provedId
    }
    message.keptMs &&= ttl
    this.remember(message.trace)
    return message
  }

  /**
   * @param {Packet} first
   * @param {boolean} hasTag  of any age: it vouches for the name, and a cache can keep it for days
   */
  isRefused({ type }, hasTag) {
    if (type === STREAM && this.isSessionsOnly) return true
    return !hasTag && !this.rules.socketPeers
  }

  /**
   * @param {Packet} first
   * @param {Uint8Array} sealed
   * @param {Uint8Array} digest
   * @param {object} tag
   * @param {number} tag.sentMs  0 without a valid one
   * @param {Uint8Array | null} tag.claimed  the packet's stamp, not yet verified
   * @param {boolean} [tag.isCovered]  the tag covers the payload
   */
  decrypt(first, sealed, digest, { sentMs, claimed, isCovered = false }) {
    const isStamped = sentMs > 0 && first.type !== STREAM
    const stamp = isStamped ? verifyStamp(claimed, first, digest) : null
    const opened = this.sealer.open(sealed, isCovered || Boolean(stamp))
    const plain = opened && (this.rules.role ? stamp && this.applyRule(opened, first) : opened)
    const check = () => this.checkSignature(first, plain, sealed, sentMs > 0)
    const message = plain && toMessage(plain, first, digest, { sentMs, stamp, check })
    if (opened) free(opened)
    return message
  }

  /**
   * The value of an event in a room with an owner, or null. Readers do not rely on the service.
   * @param {Uint8Array} payload
   * @param {Packet} first  whose author is proved
   */
  applyRule(payload, { usr2: author, value }) {
    if (this.rules.role === 'writer') return isEqual(author, this.rules.owner) ? payload : null
    return value ?? openLetter(payload, author, this.signingKeys)
  }

  /**
   * The hash of the sealed event, if the sender of the event has made this head; else "".
   *
   * Another member can put its own name and key into a copy of the head, with a valid tag. The hash
   * of the fields reveals that: to change it would change the packetId.
   * @param {Packet} head
   */
  promise(head) {
    const hash = promiseOf(head)
    return hash && this.readTag(head) ? hash : ''
  }

  /**
   * When a member emitted the event (ms). 0 if the tag is wrong, missing or too old.
   * @param {Packet} first
   */
  readTag(first, ageMaxMs = first.type !== STREAM && this.hasLog() ? Infinity : TAG_AGE_MAX_MS) {
    const tag = first.previousId
    if (tag.length !== TAG_BYTES) return 0
    const sentMs = readUint(tag, 0, TIME_BYTES)
    const ageMs = this.clock.time() - sentMs
    const isSinceVisit = this.oldestTagS > 0 && sentMs >= 1000 * this.oldestTagS
    const isMissed = first.type !== STREAM && isSinceVisit && ageMs > 0
    if (!Number.isSafeInteger(sentMs) || (Math.abs(ageMs) > ageMaxMs && !isMissed)) return 0
    return sodium.memcmp(this.tag(first, sentMs), tag) ? sentMs : 0
  }

  /**
   * @param {Partial<Packet>} first
   * @param {number} sentMs
   */
  tag(first, sentMs) {
    const sent = toUint(sentMs, TIME_BYTES)
    const { clusterId, nextId = Uint8Array.of(0), usr1, usr2, sig, message } = first
    const route = first.type === STREAM ? [first.usr3, first.usr4] : []
    const fields = [sent, clusterId, nextId, usr1, usr2, sig, message, ...route]
    return concat(sent, this.sealer.authenticate(...fields))
  }
}

/**
 * A hash of what the sender says of an event: its name, its key and its signature.
 * @param {Partial<Packet>} first
 */
const hashFields = ({ usr1, usr2, sig }) =>
  toHex(sha256(concat(sha256(usr1), sha256(usr2), sha256(sig))))

/** @param {Packet} first  with a valid tag */
const identify = first => hashFields(first) + toHex(sha256(findStamp(first)).slice(0, 8))

/** @param {Packet} first */
const authorOf = ({ usr2 }) => toHex(usr2.subarray(0, AUTHOR_BYTES))

/**
 * @param {Uint8Array} digest  of the sealed payload
 * @param {string} origin  its author, or else its tagged fields
 */
const idOf = (digest, origin) => readId(sha256(concat(digest, toBytes(origin))))

/** @param {Packet[]} packets */
const sealedOf = packets =>
  packets.length === 1 && packets[0].index
    ? packets[0].message
    : concat(...packets.slice(1).map(({ message }) => message))

/**
 * The hash of an event's sealed payload.
 * @param {Packet[]} packets
 */
export const digestOf = packets => sha256(sealedOf(packets))

/**
 * @param {Packet} head
 * @param {Uint8Array} digest  of a sealed payload
 */
function isHeadOf(head, digest) {
  const text = toText(head.message)
  const isStated = text.includes(`"sha256":"${toHex(digest)}"`) && text.includes(hashFields(head))
  return isStated && isEqual(sha256(head.message), head.packetId)
}

/** @param {Packet} head */
function promiseOf(head) {
  const text = toText(head.message)
  const [, hash] = text.match(/"sha256":"([\da-f]{64})"/) ?? []
  return hash && text.includes(hashFields(head)) ? hash : ''
}

/**
 * @param {Uint8Array} plain
 * @param {Packet} first
 * @param {Uint8Array} digest
 * @param {object} origin
 * @param {number} origin.sentMs  from the tag; 0 without a valid one
 * @param {import('./authorship.js').Stamp | null} origin.stamp  verified
 * @param {() => {signed: boolean, verified: boolean}} [origin.check]  of `sig`, which proves less
 *   than a stamp does
 */
function toMessage(plain, first, digest, { sentMs, stamp, check }) {
  const message = new Message(plain)
  message.eventId = toHex(first.usr1)
  // Views would keep the whole datagram or record in memory for as long as history() has the event.
  message.packetId = sentMs && first.index === -1 ? digest : first.packetId.slice()
  message.id = sha256(stamp ? concat(digest, first.usr2) : digest)
  message.publicKey = first.usr2.slice()
  message.peerId = first.type === STREAM ? toHex(first.usr4) : ''
  const { signed, verified } = stamp ? { signed: true, verified: sentMs > 0 } : check()
  message.signed = signed
  message.verified = verified
  message.sentMs = sentMs
  message.keptMs = first.type === STREAM ? 0 : first.ttl
  message.hops = first.hops
  if (first.type !== STREAM) placeInOrder(message, first, stamp)
  const sender = authorOf(first)
  const provedId = idOf(digest, sender)
  const id = stamp ? provedId : idOf(digest, sentMs ? identify(first) : '')
  const author = message.verified ? sender : ''
  message.trace = {
    id,
    provedId,
    payloadId: readId(digest),
    author,
    sentMs: message.sentMs,
    clock: message.clock
  }
  return message
}

/**
 * Sets clock, parent and author from the best source that the sender offers.
 * @param {Message} message
 * @param {Packet} first
 * @param {import('./authorship.js').Stamp | null} stamp
 */
function placeInOrder(message, { clock, previousId }, stamp) {
  if (stamp) {
    Object.assign(message, stamp, { author: message.publicKey })
  } else if (message.sentMs) {
    message.clock = clockAt(message.sentMs)
  } else {
    const isParent = previousId.length === 32 && readUint(previousId, 0, 2) !== 0 // else a tag
    Object.assign(message, { clock, parent: isParent ? previousId.slice() : null })
  }
}

/** @type {Map<string, Uint8Array>} */
const nameHashes = new BoundedMap(256)

/** @param {string} event */
export function hashName(event) {
  if (typeof event !== 'string' || !event || event.startsWith('#')) {
    throw new TypeError('the event name must be a non-empty string that does not start with "#"')
  }
  if (!nameHashes.has(event)) nameHashes.set(event, sha256(toBytes(event)))
  return nameHashes.get(event)
}

/** @param {Value} value */
export function toPayload(value) {
  const plain = encodeValue(value)
  if (plain.length > MESSAGE_BYTES_MAX) {
    throw new TooLargeError(`an event has at most ${MESSAGE_BYTES_MAX} bytes: send more in parts`)
  }
  return plain
}
