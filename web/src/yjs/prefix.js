/** Finds the oldest records of a log that a snapshot may replace: no application's own events. */

import { readUint, toHex } from '../base/bytes.js'
import { eventIdOf } from '../base/events.js'
import { positionOf, readRecord } from '../wire/logwire.js'
import { BATCH, SNAPSHOT } from './records.js'

const OURS = [BATCH, SNAPSHOT].map(eventIdOf)
const LENGTH_BYTES = 2

/** @typedef {import('../delivery/log/archive.js').Archive} Archive */

/**
 * @typedef {object} Prefix
 * @property {string} cursor  of its last record
 * @property {number} bytes
 * @property {boolean} isBlocked  another event follows it
 */

/** @type {Prefix} */
export const NO_PREFIX = { cursor: '', bytes: 0, isBlocked: false }

/**
 * @param {Archive} archive
 * @param {string} end  the last record that the snapshot contains
 * @param {number} bytesMax  so that a short visit to a long log makes progress too
 * @returns {Promise<Prefix>}
 */
export async function findPrefix(archive, end, bytesMax) {
  const prefix = { ...NO_PREFIX }
  for await (const record of listRecords(archive)) {
    if (positionOf(record.cursor) > positionOf(end) || prefix.bytes > bytesMax) break
    const eventId = await readEventId(archive, record)
    prefix.isBlocked = eventId !== null && !OURS.includes(eventId)
    if (prefix.isBlocked) break
    prefix.cursor = record.cursor
    prefix.bytes += record.size
    if (record.cursor === end) return prefix
  }
  // After a restore, the same positions can hold records that we have never read.
  const { gap } = await archive.page({ op: 'read', after: end, limit: 1 })
  return gap ? NO_PREFIX : prefix
}

/**
 * A gap skips only records that are gone, so it hides no event of the application.
 * @param {Archive} archive
 */
async function* listRecords(archive) {
  for (let page; page?.more !== false;) {
    page = await archive.page({ op: 'read', after: page?.cursor })
    yield* page.records
  }
}

/**
 * Reads only the first packet, and decrypts nothing. Returns null if the record is gone or damaged.
 * @param {Archive} archive
 * @param {import('../wire/logwire.js').Listed} record
 */
async function readEventId(archive, { cursor, bytes }) {
  try {
    bytes ??= (await archive.request({ op: 'fetch', cursor, offset: 0 })).body
  } catch (error) {
    if (error.code === 'gone') return null
    throw error
  }
  const [first] = readRecord(bytes.subarray(0, LENGTH_BYTES + readUint(bytes, 0, LENGTH_BYTES)))
  return first ? toHex(first.usr1) : ''
}
