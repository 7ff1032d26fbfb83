/** srpnode.js in Node.js. */

import { keepAcquaintances } from './acquaintances.js'
import { openWithFallback } from './fallback.js'
import { openFolder } from './folder.js'
import { startNetwork } from './network.js'

export * from './api.js'

/**
 * Starts a peer over UDP.
 * @param {import('./network.js').Options & {address?: string, port?: number}} options
 */
export async function network(options) {
  const started = await startNetwork(options, openWithFallback, openFolder)
  if (options.state) keepAcquaintances(started)
  return started
}
