/**
 * Storage for the `state` option in Node.js: an append-only journal in a folder.
 *
 * Each line is one transaction: a checksum, a separator, and the changes as JSON. The separator is
 * a space if the line was synced to disk, else a tab. A crash can cut off the last line, and a power
 * failure can turn anything after the last synced line into zeros. No caller relies on those lines.
 *
 * The files of a room are in rooms/ID. Damage to them can only make events repeat.
 * The local copies are in rooms/copies.
 */

import { createHash } from 'node:crypto'
import fs from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { getHeapStatistics } from 'node:v8'
import { StateError } from '../base/errors.js'
import { ID_BYTES } from '../base/ids.js'
import { lockFolder } from './lock.js'
import { Syncer } from './syncer.js'

const { O_CREAT, O_RDWR } = fs.constants
const CHECKSUM_DIGITS = 16
const LINE_START = /^[\da-f]*([ \t][^\0]*)?$/
const SYNCED_LINE = /[\0\n][\da-f]{16} [^\0\n]*\n/
const SLACK_BYTES = 1 << 20 // the journal is compacted at twice its live size plus this
const CLOSING_SLACK_BYTES = 1 << 14
const BACKLOG_PACKETS_MAX = 100_000 // over a day of one small event a second
const HEAP_BYTES_PER_PACKET = 8000 // with a margin: a backlog must never exhaust the heap
const YOUNG_BYTES = 192 << 20 // of the heap's limit, which Node.js 24 keeps for short-lived objects
const REMOVAL = { force: true, recursive: true }
const OWN_FILES = ['rooms', 'journal.new', 'journal']

/** @typedef {import('../delivery/state/state.js').Change} Change */
/** @typedef {import('../delivery/state/state.js').FileChange} FileChange */
/** @typedef {import('../delivery/state/state.js').Storage} Storage */

/** @param {FileChange} change */
const isCopy = change => Boolean(change.onFailure)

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

/**
 * A journal with a backlog can be longer than the longest string.
 * @param {Buffer} bytes
 */
function* splitLines(bytes) {
  for (let start = 0; start < bytes.length;) {
    const found = bytes.indexOf('\n', start)
    const end = found < 0 ? bytes.length : found
    yield bytes.toString('utf8', start, end)
    start = end + 1
  }
}

/** @implements {Storage} */
class Journal {
  backlogPackets = Math.min(
    BACKLOG_PACKETS_MAX,
    Math.max(0, getHeapStatistics().heap_size_limit - YOUNG_BYTES) / HEAP_BYTES_PER_PACKET
  )
  syncer = new Syncer()

  /**
   * @param {string} folder
   * @param {() => void} unlock
   */
  constructor(folder, unlock) {
    this.folder = folder
    this.unlock = unlock
    this.path = join(folder, 'journal')
    /** @type {number | null} */
    this.file = null
    this.open()
    this.size = sizeWithoutTornTail(fs.readFileSync(this.path))
    this.compactedSize = 0
    this.isClosed = false
    syncFolder(folder)
  }

  /** Not in append mode, because Windows cannot truncate such a file. */
  open() {
    return (this.file ??= fs.openSync(this.path, O_RDWR | O_CREAT, 0o600))
  }

  closeFile() {
    const { file } = this
    this.file = null
    if (file !== null) fs.closeSync(file)
  }

  /**
   * @param {(value: any, key: string) => any} convert
   * @returns {Map<string, any>}
   */
  read(convert = value => value) {
    const entries = new Map()
    const lines = splitLines(fs.readFileSync(this.path).subarray(0, this.size))
    let number = 0
    for (const line of lines) {
      number++
      if (!line) continue
      const json = line.slice(CHECKSUM_DIGITS + 1)
      if (!line.startsWith(checksum(json))) {
        throw new StateError(
          `${this.path} is damaged in line ${number}: restore it, or delete that line to keep the rest`
        )
      }
      for (const [key, value] of JSON.parse(json)) {
        if (value === null) entries.delete(key)
        else entries.set(key, convert(value, key))
      }
    }
    return entries
  }

  /**
   * @param {Change[]} changes
   * @param {boolean} isDurable
   */
  async write(changes, isDurable) {
    const line = Buffer.from(toLine(changes, isDurable))
    if (this.isClosed) throw new StateError(`${this.path} is closed`)
    const file = this.open()
    fs.ftruncateSync(file, this.size) // a crash or a full disk may have left part of a line
    writeAt(file, line, this.size)
    if (isDurable) fs.fdatasyncSync(file)
    this.size += line.length
    // Mass deletion, as in a migration, leaves far less than the last compaction did.
    if (line.length > SLACK_BYTES && changes.every(([, value]) => value === null))
      this.compactedSize = 0
    this.compactBeyond(SLACK_BYTES)
  }

  /** @param {number} slackBytes */
  compactBeyond(slackBytes) {
    if (this.size <= 2 * this.compactedSize + slackBytes) return
    try {
      this.compact()
    } catch {
      this.compactedSize = this.size // the journal is intact, and the next write reports a full disk
    }
  }

  /** @type {Storage['readFiles']} */
  async readFiles(room, only = '') {
    const folder = join(this.folder, 'rooms', room)
    if (!fs.existsSync(join(folder, only))) return new Map()
    const names = only ? [only] : fs.readdirSync(folder)
    return new Map(names.map(name => [name, fs.readFileSync(join(folder, name))]))
  }

  /** @type {Storage['writeFiles']} */
  async writeFiles(changes, isDurable) {
    const rooms = join(this.folder, 'rooms')
    for (const change of changes.filter(isCopy)) this.writeCopy(change)
    for (const change of changes.filter(each => !isCopy(each))) {
      const path = join(rooms, change.room, change.name ?? '')
      changeFile(path, change, isDurable)
      if (change.bytes && isDurable) [dirname(path), rooms, this.folder].forEach(syncFolder)
    }
  }

  /** @param {FileChange} change */
  writeCopy(change) {
    const rooms = join(this.folder, 'rooms')
    const path = join(rooms, change.room, change.name)
    const { isAppended, onFailure } = change
    // On a full disk, the failed attempt frees the space of the old content for the next one.
    const isWritten = isAppended
      ? fs.existsSync(path) && changeOrRemove(path, change)
      : changeOrRemove(path, change) || changeOrRemove(path, change)
    if (!isWritten) onFailure()
    if (!isAppended) this.syncer.add([path, dirname(path), rooms, this.folder])
  }

  compact() {
    // Buffers lie outside the heap, which may have no space for a second copy of a backlog.
    const live = this.read((value, key) => Buffer.from(toLine([[key, value]])))
    const lines = Buffer.concat([...live.values()])
    const temporary = `${this.path}.new`
    try {
      writeFile(temporary, 'w', lines, true)
      this.closeFile() // Windows cannot replace an open file
      fs.renameSync(temporary, this.path)
      this.size = this.compactedSize = lines.length
      syncFolder(this.folder)
    } finally {
      this.open()
      fs.rmSync(temporary, { force: true })
    }
  }

  close() {
    this.compactBeyond(CLOSING_SLACK_BYTES)
    this.isClosed = true
    this.syncer.close()
    this.closeFile()
    this.unlock()
  }
}

/**
 * @param {string} path
 * @param {Partial<FileChange>} change
 */
function changeFile(path, { bytes, isAppended }, isDurable = false) {
  if (!bytes) for (const each of [path, `${path}.new`]) fs.rmSync(each, REMOVAL)
  else if (isAppended) writeFile(path, 'a', bytes, isDurable)
  else {
    writeFile(`${path}.new`, 'w', bytes, isDurable)
    fs.renameSync(`${path}.new`, path)
  }
}

/**
 * Returns whether the file has the change.
 * @param {string} path
 * @param {FileChange} change
 */
function changeOrRemove(path, change) {
  try {
    changeFile(path, change)
    return true
  } catch {
    changeFile(path, { bytes: null })
    return false
  }
}

/**
 * @param {string} path
 * @param {'a' | 'w'} flag
 * @param {Uint8Array} bytes
 * @param {boolean} isDurable
 */
function writeFile(path, flag, bytes, isDurable) {
  if (!fs.existsSync(path)) fs.mkdirSync(dirname(path), { recursive: true, mode: 0o700 })
  const file = fs.openSync(path, flag, 0o600)
  try {
    const torn = fs.fstatSync(file).size % ID_BYTES // a full disk may have left part of an ID
    if (torn) fs.writeSync(file, new Uint8Array(ID_BYTES - torn))
    fs.writeFileSync(file, bytes)
    if (isDurable) fs.fdatasyncSync(file)
  } finally {
    fs.closeSync(file)
  }
}

/**
 * @param {number} file
 * @param {Buffer} bytes
 * @param {number} position
 */
function writeAt(file, bytes, position) {
  let done = 0
  while (done < bytes.length) {
    done += fs.writeSync(file, bytes, done, bytes.length - done, position + done)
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
 * @param {string} name  a path, which a later chdir() must not move
 * @returns {Promise<Storage>}
 */
export async function openFolder(name) {
  const folder = resolve(name)
  fs.mkdirSync(folder, { recursive: true, mode: 0o700 })
  const unlock = await lockFolder(folder)
  try {
    return new Journal(folder, unlock)
  } catch (error) {
    unlock()
    throw error
  }
}

/**
 * Deletes a state, and its folder unless that holds other files. Throws StateError if it is in use.
 * @param {string} folder
 */
export async function removeFolder(folder) {
  if (!fs.existsSync(folder)) return
  const unlock = await lockFolder(folder)
  try {
    const hasState = fs.existsSync(join(folder, 'journal'))
    for (const name of hasState ? OWN_FILES : []) {
      fs.rmSync(join(folder, name), REMOVAL)
    }
  } finally {
    unlock()
  }
  try {
    fs.rmdirSync(folder)
  } catch {
    // It has other files, or is a mount point.
  }
}
