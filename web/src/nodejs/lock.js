/**
 * Locks a state folder. Node.js has no file locks, but the kernel also closes a listening socket
 * when its process dies, and containers that share the folder can connect to it.
 *
 * Each process makes its own claim and then looks for others, so two cannot both succeed.
 */

import { createHash, randomUUID } from 'node:crypto'
import { once } from 'node:events'
import fs from 'node:fs'
import { connect, createServer } from 'node:net'
import { uptime } from 'node:os'
import { join, resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { StateError } from '../base/errors.js'
import { warnOnce } from '../base/warn.js'

const SOCKET_NAME = /^lock-[\da-f-]+\.sock$/
const IN_USE = 'in_use'
const WITH_SOCKET_BYTES = 6 // the size of the lock file of a process that also listens
const RETRY_MS = 100
const NO_SOCKETS = ['EPERM', 'ENOTSUP', 'EINVAL', 'EIO', 'EAFNOSUPPORT']

/** @typedef {(cleanUp: () => unknown) => void} Defer */

/** @param {string} folder */
const inUse = folder =>
  Object.assign(
    new StateError(`${folder} is in use: give each running peer its own state folder`),
    { code: IN_USE }
  )

/**
 * Repeats an attempt to open a folder while that is in use, as by the process that we replace.
 * @template T
 * @param {() => Promise<T>} open
 * @param {number} timeoutMs
 */
export async function openWhenFree(open, timeoutMs) {
  const endMs = performance.now() + timeoutMs
  for (;;) {
    try {
      return await open()
    } catch (error) {
      if (error.code !== IN_USE || performance.now() >= endMs) throw error
    }
    await sleep(RETRY_MS * (0.5 + Math.random())) // two that start together both fail
  }
}

/**
 * Returns the function that unlocks. Throws StateError.
 * @param {string} folder
 */
export async function lockFolder(folder) {
  /** @type {(() => unknown)[]} */
  const cleanUps = []
  /** @type {Defer} */
  const defer = cleanUp => cleanUps.unshift(cleanUp)
  const unlock = () => cleanUps.splice(0).forEach(cleanUp => cleanUp())
  try {
    const claim = process.platform === 'win32' ? claimByPipe : claimBySocket
    let hasSocket = true
    await claim(folder, defer).catch(error => {
      if (!NO_SOCKETS.includes(error.code)) throw error
      hasSocket = false
      warnOnce(`${folder} cannot hold a Unix socket, so do not share it between containers`)
    })
    if (hasSocket) removeStaleFiles(folder)
    claimByProcessId(folder, hasSocket, defer)
    return unlock
  } catch (error) {
    unlock()
    throw ['EADDRINUSE', 'EEXIST'].includes(error.code) ? inUse(folder) : error
  }
}

/**
 * @param {string} path
 * @param {Defer} defer
 */
async function listen(path, defer) {
  const server = createServer(socket => socket.destroy()).unref()
  await once(server.listen({ path, exclusive: true, writableAll: true }), 'listening')
  defer(() => server.close())
}

/**
 * @param {string} folder
 * @param {Defer} defer
 */
async function claimByPipe(folder, defer) {
  const hash = createHash('sha256').update(fs.realpathSync.native(folder)).digest('hex')
  const pipe = `\\\\.\\pipe\\srpnode-${hash}`
  if (await isListening(pipe)) throw inUse(folder) // Wine lets several servers listen on one pipe
  await listen(pipe, defer)
}

/**
 * @param {string} folder
 * @param {Defer} defer
 */
async function claimBySocket(folder, defer) {
  const alias = createShortAlias(folder, defer)
  const own = `lock-${randomUUID()}.sock`
  await listen(join(alias, own), defer)
  for (const name of fs.readdirSync(folder)) {
    if (name === own || !SOCKET_NAME.test(name)) continue
    if (await isListening(join(alias, name))) throw inUse(folder)
    fs.rmSync(join(folder, name), { force: true })
  }
  // Between bind() and listen(), another process can take our socket for a stale one.
  if (!fs.existsSync(join(folder, own))) throw inUse(folder)
}

/**
 * The path of a Unix socket is limited to about 100 bytes.
 * @param {string} folder
 * @param {Defer} defer
 */
function createShortAlias(folder, defer) {
  if (fs.existsSync('/proc/self/fd')) {
    const file = fs.openSync(folder, 'r')
    defer(() => fs.closeSync(file))
    return `/proc/self/fd/${file}`
  }
  const link = `/tmp/srpnode-${randomUUID()}`
  fs.symlinkSync(resolve(folder), link)
  defer(() => fs.rmSync(link, { force: true }))
  return link
}

/** @param {string} path */
async function isListening(path) {
  const socket = connect(path)
  try {
    await once(socket, 'connect')
    return true
  } catch (error) {
    return !['ECONNREFUSED', 'ENOENT'].includes(error.code)
  } finally {
    socket.destroy()
  }
}

/**
 * Without /proc, a lock file has only a process ID, which another process may have by now. Nobody
 * listens in this folder, so the file is stale if its owner listened, has our ID, or ran before the
 * last boot.
 * @param {string} folder
 */
function removeStaleFiles(folder) {
  for (const name of fs.readdirSync(folder).filter(each => /^lock-\d+$/.test(each))) {
    const path = join(folder, name)
    const file = fs.statSync(path, { throwIfNoEntry: false })
    const hasListened = file?.size === WITH_SOCKET_BYTES
    const isStale =
      hasListened || name === `lock-${process.pid}` || file?.mtimeMs < Date.now() - 1000 * uptime()
    if (isStale) fs.rmSync(path, { force: true })
  }
}

/**
 * This lock also works where the folder can have no socket. It holds within one PID namespace.
 * @param {string} folder
 * @param {boolean} hasSocket
 * @param {Defer} defer
 */
function claimByProcessId(folder, hasSocket, defer) {
  const own = lockName(process.pid) || `lock-${process.pid}`
  fs.writeFileSync(join(folder, own), '', { flag: 'wx' })
  defer(() => fs.rmSync(join(folder, own), { force: true }))
  if (hasSocket) fs.truncateSync(join(folder, own), WITH_SOCKET_BYTES) // a hole needs no free space
  for (const name of fs.readdirSync(folder)) {
    const pid = name.match(/^lock-(\d+)(-\d+)?$/)?.[1]
    if (!pid || name === own) continue
    if (name === lockName(Number(pid))) throw inUse(folder)
    fs.rmSync(join(folder, name), { force: true })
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
