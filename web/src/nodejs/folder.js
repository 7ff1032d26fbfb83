/**
 * Storage for the `state` option in Node.js: an append-only journal in a folder.
 *
 * Each line is one transaction: a checksum, a separator, and the changes as JSON. The separator is
 * a space if the line was synced to disk, else a tab. A crash can cut off the last line, and a power
 * failure can turn anything after the last synced line into zeros. No caller relies on those lines.
 */

import { createHash } from 'node:crypto'
import fs from 'node:fs'
import { join } from 'node:path'
import { StateError } from '../base/errors.js'
import { lockFolder } from './lock.js'

const CHECKSUM_DIGITS = 16
const LINE_START = /^[\da-f]*([ \t][^\0]*)?$/
const SYNCED_LINE = /[\0\n][\da-f]{16} [^\0\n]*\n/
const SLACK_BYTES = 1 << 20 // the journal is compacted at twice its live size plus this

/** @typedef {import('../delivery/state.js').Change} Change */
/** @typedef {import('../delivery/state.js').Storage} Storage */

/** @param {string} text */
const checksum = text => createHash('sha256').update(text).digest('hex').slice(0, CHECKSUM_DIGITS)

/** @param {Change[]} changes */
function toLine(changes, isSynced = true) {
  const json = JSON.stringify(changes)
  return `${checksum(json)}${isSynced ? ' ' : '\t'}${json}\n`
}

/**
 * Other damage stays within the size, so that reading reports it.
 * @param {Buffer} bytes
 */
function sizeWithoutTornTail(bytes) {
  const zeroAt = bytes.indexOf(0)
  const size = bytes.lastIndexOf('\n', zeroAt) + 1
  const tail = bytes.toString('utf8', size)
  const isTorn = zeroAt < 0 ? LINE_START.test(tail) : size > 0 && !SYNCED_LINE.test(tail)
  return isTorn ? size : bytes.length
}

/** @implements {Storage} */
class Journal {
  /**
   * @param {string} folder
   * @param {() => void} unlock
   */
  constructor(folder, unlock) {
    this.folder = folder
    this.unlock = unlock
    this.path = join(folder, 'journal')
    this.file = fs.openSync(this.path, 'a', 0o600)
    this.size = sizeWithoutTornTail(fs.readFileSync(this.path))
    this.compactedSize = 0
    syncFolder(folder)
  }

  /** @returns {Map<string, any>} */
  read() {
    const entries = new Map()
    const lines = fs.readFileSync(this.path).toString('utf8', 0, this.size).split('\n')
    for (const [i, line] of lines.entries()) {
      if (!line) continue
      const json = line.slice(CHECKSUM_DIGITS + 1)
      if (!line.startsWith(checksum(json))) {
        throw new StateError(
          `${this.path} is damaged in line ${i + 1}: restore it, or delete that line to keep the rest`
        )
      }
      for (const [key, value] of JSON.parse(json)) {
        if (value === null) entries.delete(key)
        else entries.set(key, value)
      }
    }
    return entries
  }

  /**
   * @param {Change[]} changes
   * @param {boolean} isDurable
   */
  async write(changes, isDurable) {
    if (this.size > 2 * this.compactedSize + SLACK_BYTES) this.compact()
    const line = Buffer.from(toLine(changes, isDurable))
    fs.ftruncateSync(this.file, this.size) // a crash or a full disk may have left part of a line
    fs.appendFileSync(this.file, line)
    if (isDurable) fs.fdatasyncSync(this.file)
    this.size += line.length
  }

  compact() {
    const lines = Buffer.from([...this.read()].map(entry => toLine([entry])).join(''))
    const temporary = `${this.path}.new`
    fs.rmSync(temporary, { force: true })
    let spare = fs.openSync(temporary, 'a', 0o600)
    try {
      fs.appendFileSync(spare, lines)
      fs.fdatasyncSync(spare)
      fs.renameSync(temporary, this.path)
      ;[this.file, spare] = [spare, this.file]
      this.size = this.compactedSize = lines.length
      syncFolder(this.folder)
    } finally {
      fs.closeSync(spare)
      fs.rmSync(temporary, { force: true })
    }
  }

  close() {
    fs.closeSync(this.file)
    this.unlock()
  }
}

/** @param {string} folder */
function syncFolder(folder) {
  if (process.platform === 'win32') return
  const file = fs.openSync(folder, 'r')
  try {
    fs.fsyncSync(file)
  } finally {
    fs.closeSync(file)
  }
}

/**
 * @param {string} folder
 * @returns {Promise<Storage>}
 */
export async function openFolder(folder) {
  fs.mkdirSync(folder, { recursive: true, mode: 0o700 })
  const unlock = await lockFolder(folder)
  try {
    return new Journal(folder, unlock)
  } catch (error) {
    unlock()
    throw error
  }
}
