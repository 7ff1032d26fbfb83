/** srpnode.js in Node.js. */

import { AsyncLocalStorage } from 'node:async_hooks'
import { createHash } from 'node:crypto'
import { uptime } from 'node:os'
import { resolve } from 'node:path'
import { Closers } from './base/closers.js'
import { useAsyncContext } from './base/context.js'
import { useSha256 } from './base/hash.js'
import { BoundedMap } from './base/limits.js'
import { milliseconds } from './base/parse.js'
import { useUptime } from './base/stopwatch.js'
import { logChanges } from './changes.js'
import { followUrls } from './directory.js'
import { keepAcquaintances } from './nodejs/acquaintances.js'
import { useNativeExchange } from './nodejs/exchange.js'
import { openWithFallback } from './nodejs/fallback.js'
import { openFolder, removeFolder } from './nodejs/folder.js'
import { openWhenFree } from './nodejs/lock.js'
import { removeStateWith, startNetwork } from './network.js'
import { connectWith, joinWith } from './rooms/client.js'

export * from './api.js'
export { mint } from './nodejs/mint.js'

const STATE_MS = 15_000
const CLOSED_MAX = 64
const CRASH_MS = 1000 // after close(), for the rest of a `finally` that precedes a crash

useNativeExchange()
useSha256(() => createHash('sha256'))
useAsyncContext(new AsyncLocalStorage())
if (!process.versions.deno) useUptime(uptime) // Deno would ask for a permission

/** @type {Set<import('./network.js').Network>} */
const running = new Set() // until their state is closed
const finished = new WeakSet()
/** @type {Map<string, import('./base/jobs.js').Jobs>} */
const closedByListener = new BoundedMap(CLOSED_MAX) // by state folder

/** @param {string} folder  which the application uses again, so it has outlived its closers */
function confirmClosers(folder) {
  closedByListener.get(resolve(folder))?.closers.saved.clear()
  closedByListener.delete(resolve(folder))
}

process.on('uncaughtExceptionMonitor', () => {
  for (const { jobs } of running) jobs.closers.noteUncaughtError()
  for (const jobs of closedByListener.values()) jobs.closers.noteUncaughtError()
})

process.on('exit', code => {
  for (const { jobs, publisher, state } of running) {
    publisher.appender.endHolds()
    jobs.noteExit(Number(code))
    state.saveNotes()
  }
  for (const jobs of closedByListener.values()) jobs.noteExit(Number(code))
  if (![...running].some(each => !finished.has(each) && each.rooms.isPending(Infinity))) return
  console.warn('srpnode: the process exits with unconfirmed events: await close() first')
})

/**
 * Joins the room of a secret, with a client of its own. Without `state`, it throws if the server
 * cannot be reached or refuses the token.
 * @template {import('./rooms/schema.js').Schema} [S={}]
 * @param {import('./network.js').Options['peers']} server  its URL, or several
 * @param {string} application  its name in the server's configuration
 * @param {string} secret  from createSecret()
 * @param {import('./rooms/client.js').ClientOptions &
 *   import('./rooms/client.js').JoinOptions} [options]
 * @returns {Promise<import('./rooms/room.js').Room<S>>}
 */
export const join = (server, application, secret, options) =>
  joinWith(start, server, application, secret, options)

/**
 * Starts a client for many rooms, like join().
 * @param {import('./network.js').Options['peers']} server
 * @param {string} application
 * @param {import('./rooms/client.js').ClientOptions} [options]
 * @returns {Promise<import('./rooms/client.js').Client>}
 */
export const connect = (server, application, options) =>
  connectWith(start, server, application, options)

/**
 * Starts a peer over UDP.
 * @param {import('./network.js').Options & {address?: string, port?: number}} options
 */
export async function network(options) {
  return start(options, { writeChange: line => console.warn(line) }) // console.info() would write to stdout
}

/**
 * @param {import('./network.js').Options} options
 * @param {object} use
 * @param {(line: string) => void} [use.writeChange]  the rooms of join() have their status instead
 * @param {number} [use.contactMs]  for a client of join(); see Wiring
 */
async function start(options, { writeChange, contactMs }) {
  const timeoutMs = milliseconds(options?.timeoutMs ?? STATE_MS, 'timeoutMs')
  /** @param {string} folder */
  const openStorage = folder => openWhenFree(() => openFolder(folder), timeoutMs)
  const started = await startNetwork(options, openWithFallback, openStorage, contactMs)
  if (options.state) confirmClosers(options.state)
  started.jobs.closers = new Closers()
  started.jobs.hasExitCode = () => Boolean(Number(process.exitCode))
  // The timer keeps no process alive, because the exit status then decides.
  started.jobs.awaitCrash = outlived => void setTimeout(outlived, CRASH_MS).unref()
  if (writeChange) logChanges(started, writeChange)
  await followUrls(started, () => import('./nodejs/web.js'))
  if (options.state) started.standby.withPeer(() => keepAcquaintances(started))
  running.add(started)
  started.on('#closed', () => {
    finished.add(started)
    if (started.jobs.closers.saved.size) closedByListener.set(resolve(options.state), started.jobs)
    started.released.then(() => running.delete(started))
  })
  return started
}

/**
 * Deletes a state with its identity, room keys and unconfirmed events. Throws StateError while a
 * network uses it.
 * @param {string} folder
 */
export async function removeState(folder) {
  await removeStateWith(folder, removeFolder)
  confirmClosers(folder)
}
