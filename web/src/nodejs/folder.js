/**
 * Storage for the `state` option in Node.js: an append-only journal in a folder.
 *
 * Each line is one transaction: a checksum, a space, and the changes as JSON. A crash can only cut
 * off the last line, which no caller has been told is stored.
 */

import { createHash } from 'node:crypto'
import fs from 'node:fs'
import { join } from 'node:path'
import { StateError } from '../base/errors.js'

const CHECKSUM_DIGITS = 16
const LINE_START = /^[\da-f]*( [^\0]*)?$/
const SLACK_BYTES = 1 << 20 // the journal is compacted at twice its live size plus this

/** @typedef {import('../delivery/state.js').Change} Change */
/** @typedef {import('../delivery/state.js').Storage} Storage */

/** @param {string} text */
const checksum = text => createHash('sha256').update(text).digest('hex').slice(0, CHECKSUM_DIGITS)

/** @param {Change[]} changes */
function toLine(changes) {
  const json = JSON.stringify(changes)
  return `${checksum(json)} ${json}\n`
}

/** @implements {Storage} */
class Journal {
  /**
   * @param {string} folder
   * @param {string} lock  the file that claims the folder
   */
  constructor(folder, lock) {
    this.folder = folder
    this.lock = lock
    this.path = join(folder, 'journal')
    this.file = fs.openSync(this.path, 'a', 0o600)
    const bytes = fs.readFileSync(this.path)
    this.size = bytes.lastIndexOf('\n') + 1
    if (!LINE_START.test(bytes.toString('utf8', this.size))) this.size = bytes.length // damage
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
    const line = Buffer.from(toLine(changes))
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
    fs.rmSync(this.lock, { force: true })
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
 * The name of a process's lock file, or '' if it has exited. On Linux the name includes the start
 * time, because process IDs are reused.
 * @param {number} pid
 */
function lockName(pid) {
  try {
    process.kill(pid, 0)
    if (process.platform !== 'linux') return `lock-${pid}`
    const fields = fs.readFileSync(`/proc/${pid}/stat`, 'utf8').split(') ').at(-1).split(' ')
    const { 0: status, 19: startTime } = fields
    return status === 'Z' ? '' : `lock-${pid}-${startTime}`
  } catch {
    return ''
  }
}

/**
 * Node.js has no file locks. Each process creates its own file and then looks for others, so two
 * cannot both succeed.
 * @param {string} folder
 * @returns {Promise<Storage>}
 */
export async function openFolder(folder) {
  const inUse = new StateError(`${folder} is in use: give each running peer its own state folder`)
  const own = lockName(process.pid) || `lock-${process.pid}`
  const lock = join(folder, own)
  fs.mkdirSync(folder, { recursive: true, mode: 0o700 })
  if (fs.existsSync(lock)) throw inUse
  fs.writeFileSync(lock, '', { flag: 'wx' })
  try {
    for (const name of fs.readdirSync(folder)) {
      const pid = name.match(/^lock-(\d+)(-\d+)?$/)?.[1]
      if (!pid || name === own) continue
      if (name === lockName(Number(pid))) throw inUse
      fs.rmSync(join(folder, name), { force: true })
    }
    return new Journal(folder, lock)
  } catch (error) {
    fs.rmSync(lock)
    throw error
  }
}
