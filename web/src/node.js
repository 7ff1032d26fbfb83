/** srpnode.js in Node.js. */

import { milliseconds } from './base/parse.js'
import { logChanges } from './changes.js'
import { followUrls } from './directory.js'
import { keepAcquaintances } from './nodejs/acquaintances.js'
import { useNativeExchange } from './nodejs/exchange.js'
import { openWithFallback } from './nodejs/fallback.js'
import { openFolder, removeFolder } from './nodejs/folder.js'
import { openWhenFree } from './nodejs/lock.js'
import { removeStateWith, startNetwork } from './network.js'

export * from './api.js'
export { mint } from './nodejs/mint.js'

const STATE_MS = 15_000

useNativeExchange()

/** @type {Set<import('./network.js').Network>} */
const running = new Set() // until their state is closed
const finished = new WeakSet()

process.on('exit', code => {
  for (const { jobs, state } of running) {
    if (!code) jobs.finishLeftLoops()
    state.saveNotes()
  }
  if (![...running].some(each => !finished.has(each) && each.rooms.isPending(Infinity))) return
  console.warn('srpnode: the process exits with unconfirmed events: await close() first')
})

/**
 * Starts a peer over UDP.
 * @param {import('./network.js').Options & {address?: string, port?: number}} options
 */
export async function network(options) {
  const timeoutMs = milliseconds(options?.timeoutMs ?? STATE_MS, 'timeoutMs')
  const started = await startNetwork(options, openWithFallback, folder =>
    openWhenFree(() => openFolder(folder), timeoutMs)
  )
  logChanges(started, line => console.warn(line)) // console.info() would write to stdout
  await followUrls(started, () => import('./nodejs/web.js'))
  if (options.state) keepAcquaintances(started)
  running.add(started)
  started.on('#closed', () => {
    finished.add(started)
    started.released.then(() => running.delete(started))
  })
  return started
}

/**
 * Deletes a state with its identity, room keys and unconfirmed events. Throws StateError while a
 * network uses it.
 * @param {string} folder
 */
export const removeState = folder => removeStateWith(folder, removeFolder)
