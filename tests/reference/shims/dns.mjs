// socket:dns/promises. The runtime returns one address, prefers IPv4, and reports every failure as
// EAI_AGAIN, also for a name that does not exist.
import { page } from './page.mjs'

export async function lookup (hostname, options) {
  if (typeof hostname !== 'string') {
    const error = new TypeError('The "hostname" argument must be of type string.')
    throw Object.assign(error, { code: 'ERR_INVALID_ARG_TYPE' })
  }
  const family = (typeof options === 'number' ? options : options?.family) || 4
  try {
    return await page.resolve(hostname, { family })
  } catch (cause) {
    const error = new Error(`getaddrinfo EAI_AGAIN ${hostname}`, { cause })
    throw Object.assign(error, { code: 'EAI_AGAIN', syscall: 'getaddrinfo', hostname })
  }
}

export default { lookup }
