/** srpnode.js in Node.js. */

import { followUrls } from './directory.js'
import { keepAcquaintances } from './nodejs/acquaintances.js'
import { useNativeExchange } from './nodejs/exchange.js'
import { openWithFallback } from './nodejs/fallback.js'
import { openFolder } from './nodejs/folder.js'
import { startNetwork } from './network.js'

export * from './api.js'

useNativeExchange()

/** @type {Set<import('./network.js').Network>} */
const running = new Set()

process.on('exit', () => {
  if (![...running].some(each => each.rooms.isPending(Infinity))) return
  console.warn('srpnode: the process exits with unconfirmed events: await close() first')
})

/**
 * Starts a peer over UDP.
 * @param {import('./network.js').Options & {address?: string, port?: number}} options
 */
export async function network(options) {
  const started = await startNetwork(options, openWithFallback, openFolder)
  await followUrls(started, () => import('./nodejs/web.js'))
  if (options.state) keepAcquaintances(started)
  running.add(started)
  started.on('#closed', () => running.delete(started))
  return started
}
