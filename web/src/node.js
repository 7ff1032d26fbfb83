/** srpnode.js in Node.js. */

import { openFolder } from './folder.js'
import { startNetwork } from './network.js'
import { openUdp } from './udp.js'

export * from './api.js'

/**
 * Starts a peer over UDP.
 * @param {import('./network.js').Options & {address?: string, port?: number}} options
 */
export const network = options => startNetwork(options, openUdp, openFolder)
