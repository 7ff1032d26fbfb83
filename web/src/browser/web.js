/** Requests and WebSockets in a page or a worker. */

import { ServiceError } from '../base/errors.js'
import { CHECK_ROUTE } from '../core/service.js'

const LAN =
  '. If the server has a private address, a public page needs HTTPS and the permission for ' +
  'local network access in the site settings'

/** @type {import('../core/service.js').Web['get']} */
export async function get(url, signal) {
  try {
    const response = await fetch(url, { cache: 'no-store', signal })
    return { status: response.status, chunks: readChunks(response) }
  } catch (cause) {
    // Browsers report a response without CORS headers like a network failure.
    await fetch(url, { cache: 'no-store', signal, mode: 'no-cors', method: 'HEAD' })
    const problem = 'returned an error or a page that is not from srpnode'
    throw new ServiceError(`${url} ${problem}: ${CHECK_ROUTE}`, 'opaque', { cause })
  }
}

/**
 * Safari cannot iterate over a stream, and the Socket runtime's responses have none.
 * @param {Response} response
 */
async function* readChunks(response) {
  const reader = response.body?.getReader?.()
  if (!reader) return yield new Uint8Array(await response.arrayBuffer())
  for (let chunk; (chunk = (await reader.read()).value);) yield chunk
}

/** @type {import('../core/service.js').Web['explain']} */
export function explain(url, cause) {
  let remedy = 'check the network, and that the server runs'
  if (url.startsWith('https:')) remedy += '; open the URL in a tab to check its certificate'
  else if (globalThis.origin?.startsWith('https:')) remedy = 'a secure page needs an https:// URL'
  return new ServiceError(`cannot reach ${url} (${cause.message}): ${remedy}${LAN}`, 'connection', {
    cause
  })
}

/** @type {import('../core/service.js').Web['dial']} */
export const dial = (url, protocol) => new WebSocket(url, protocol)
