/** Requests and WebSockets in Node.js, through `https_proxy` if it is set. */

import http from 'node:http'
import https from 'node:https'
import { HttpsProxyAgent } from 'https-proxy-agent'
import { WebSocket, createWebSocketStream } from 'ws'
import { ServiceError } from '../base/errors.js'
import { proxyFor } from './proxy.js'

const MESSAGE_BYTES = 1 << 20 // above those of the tunnel and the log
const VERSION = '0.22.0'
const HEADERS = { 'User-Agent': `srpnode/${VERSION}` } // some firewalls block requests without it
// Node.js would give up each address of a name but the last after 250 ms.
const CONNECTING = { autoSelectFamilyAttemptTimeout: 2500 }

/**
 * @param {string} url
 * @param {AbortSignal} signal  ends a connection to a proxy that does not respond
 */
function agentFor(url, signal) {
  const proxy = proxyFor(url)
  return proxy ? new HttpsProxyAgent(proxy, { ...CONNECTING, signal }) : false
}

/** @type {import('../core/service.js').Web['get']} */
export const get = (url, signal) =>
  new Promise((resolve, reject) => {
    const client = url.startsWith('https:') ? https : http
    const agent = agentFor(url, signal)
    const request = client.get(url, { ...CONNECTING, agent, headers: HEADERS, signal })
    request.on('response', chunks => resolve({ status: chunks.statusCode, chunks }))
    request.on('error', reject)
    request.on('proxyConnect', ({ statusCode }) => {
      if (statusCode !== 200) reject(new Error(`status ${statusCode}`))
    })
  })

/** @type {import('../core/service.js').Web['explain']} */
export function explain(url, cause) {
  if (/CERT|UNABLE_TO_VERIFY/.test(cause.code)) {
    const remedy = 'renew it, or name its authority in NODE_EXTRA_CA_CERTS'
    const text = `${url} has a bad certificate (${cause.code}): ${remedy}`
    return new ServiceError(text, 'certificate', { cause })
  }
  const reason =
    cause.code === 'EPROTO' ? 'the TLS handshake failed' : (cause.code ?? cause.message)
  if (proxyFor(url)) {
    // Without the cause, which may quote the password of the proxy.
    const remedy = `check ${url.split(':')[0]}_proxy and the URL`
    return new ServiceError(`cannot reach ${url} through the proxy (${reason}): ${remedy}`, 'proxy')
  }
  const text = `cannot reach ${url} (${reason}): check the URL and the network`
  return new ServiceError(text, 'connection', { cause })
}

/** @type {import('../core/service.js').Web['dial']} */
export function dial(url, protocol) {
  const connecting = new AbortController()
  const agent = agentFor(url, connecting.signal) || undefined
  const options = { agent, perMessageDeflate: false, maxPayload: MESSAGE_BYTES, closeTimeout: 1000 }
  const socket = new WebSocket(url, protocol, { ...CONNECTING, ...options, headers: HEADERS })
  socket.on('upgrade', ({ socket: tcp }) => {
    if (tcp) socket.countReceived = () => tcp.bytesRead // Bun hides the connection, as browsers do
  })
  return socket.on('error', () => connecting.abort())
}

/** @type {import('../core/service.js').Web['toStream']} */
export const toStream = socket => createWebSocketStream(socket)
