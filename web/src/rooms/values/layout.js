/** The keys and the record of a value. No I/O; tests/vectors/values.json has examples. */

import { blake2b } from '@noble/hashes/blake2.js'
import { concat, toBytes, toHex } from '../../base/bytes.js'
import { NetworkError } from '../../base/errors.js'
import { positionOf, readRecord, writeRecord } from '../../wire/logwire.js'
import { encode as encodePacket } from '../../wire/packet.js'
import { Packer } from '../../wire/packing.js'
import { decode, encode } from '../data.js'
import { NotAcceptedError } from '../errors.js'
import { shorten, timeOf } from '../records.js'

// The name of every version. It hides the value's name, and no application's event has it.
const EVENT = 'srpnode\0value'
const PAYLOAD_BYTES_MAX = 40_000
export const DELETED = new Uint8Array() // no data has this payload

/** @import { Listed } from '../../wire/logwire.js' */

/** The stored version is damaged, unsigned or too large. setValue() overwrites it. */
export class UnreadableValueError extends NetworkError {
  name = 'UnreadableValueError'
}

/** The change of a value may or may not be stored. The client does not repeat it. */
export class UnknownOutcomeError extends NetworkError {
  name = 'UnknownOutcomeError'
}

/**
 * All members have the owner's keys, and each signs its versions with its own.
 * @internal
 */
export class ValuePacker extends Packer {
  /** @param {Uint8Array} payload */
  applyRule(payload) {
    return payload
  }

  /**
   * The record, and the name, author and time that readers will find in it.
   * @param {string} name
   * @param {Uint8Array} payload
   */
  packValue(name, payload) {
    const { packets, message } = this.packOwn(EVENT, payload, { clock: 1 })
    const datagrams = packets.map((each, index) => encodePacket(index ? shorten(each) : each))
    return { record: writeRecord(datagrams), origin: toOrigin(name, message) }
  }

  /**
   * @param {string} name
   * @param {Uint8Array | null} record  a page has no bytes for a large or damaged record
   */
  unpackValue(name, record) {
    const message = record && this.openRecord(readRecord(record))
    if (message?.author) return toVersion(toOrigin(name, message), message)
    const problem = record ? 'has no valid signature' : 'is damaged or too large'
    throw new UnreadableValueError(`the value '${name}' ${problem}: overwrite it with setValue()`)
  }
}

/**
 * @param {string} name
 * @param {import('../../base/events.js').Message} message
 */
const toOrigin = (name, message) => ({ name, author: toHex(message.author), time: timeOf(message) })

/** @param {Uint8Array} payload */
export const toData = payload => (payload.length ? decode(payload) : null)

/**
 * @param {{name: string, author: string, time: Date}} origin
 * @param {Uint8Array} payload
 * @returns {import('./schema.js').ValueOf | null}
 * @internal
 */
export function toVersion(
  { name, author, time },
  payload,
  { synced = true, pending = false } = {}
) {
  if (!payload.length) return null
  const version = { name, data: decode(payload), author, time: new Date(time) }
  // Not enumerable, so that they change neither a version's equality nor its JSON.
  // Writable, because a program may keep its own fields of these names there.
  return Object.defineProperties(version, {
    synced: { value: synced, configurable: true, writable: true },
    pending: { value: pending, configurable: true, writable: true }
  })
}

/** @param {unknown} name */
export function checkName(name) {
  if (typeof name !== 'string') throw new TypeError('pass the name of one value as a string')
  if (!name) throw new RangeError("the name of the value is empty: pass one such as 'title'")
}

/**
 * @param {Uint8Array} roomKey
 * @param {string} name
 * @internal
 */
export const deriveValueKey = (roomKey, name) =>
  blake2b(concat(toBytes('srpnode\0value'), roomKey, toBytes(name)), { dkLen: 32 })

/** @param {any} data */
export function toPayload(data) {
  const isVersion = data?.time instanceof Date && 'author' in data && 'data' in data
  if (isVersion) throw new TypeError('this is a whole version of a value: pass only its `.data`')
  const payload = encode(data)
  if (payload.length <= PAYLOAD_BYTES_MAX) return payload
  const problem = `a value has at most ${PAYLOAD_BYTES_MAX} bytes, not ${payload.length}`
  const remedy = 'split it, or upload() the data and store its reference'
  throw new NotAcceptedError(`${problem}: ${remedy}`, 'too_large')
}

/**
 * An import can leave several records, for a moment in the wrong order.
 * @param {Listed[]} records
 * @returns {Listed | undefined}
 * @internal
 */
export const findCurrent = records => records.toSorted(compareAges).at(-1)

/** @type {(a: Listed, b: Listed) => number} */
const compareAges = (a, b) =>
  a.committedMs - b.committedMs || positionOf(a.cursor) - positionOf(b.cursor)
