/** The start page: checks each step of a connection, and shows first programs for this server. */

import { offerCopy } from './copy.js'

const TIMEOUT_MS = 15_000
const SERVER = new URL('..', location.href).href.slice(0, -1) // a proxy may add a path
const TRANSPORTS = {
  udp: 'WebRTC',
  tcp: 'WebRTC over TCP; UDP did not get through',
  websocket: 'WebSocket, the last resort; WebRTC did not get through'
}
const NO_HISTORY =
  'off for `hello`, which the team chat, the shopping list and the programs for Node.js and ' +
  'Python need. To try them, set `history` in an `[[application]]` with that `name`.'
const NEEDS_TOKEN = 'the server requires an access token, which this page and its examples lack'
const CHECK_SERVER = 'check `srpnode status` on the server'

/** The server works, but its configuration limits the examples. */
class Limitation extends Error {}

/**
 * Shows the parts between backticks as code.
 * @param {HTMLElement} element
 * @param {string} text
 */
function showText(element, text) {
  const toCode = textContent => Object.assign(document.createElement('code'), { textContent })
  element.replaceChildren(...text.split('`').map((part, i) => (i % 2 ? toCode(part) : part)))
}

/**
 * Shows the result of one step, or why it failed. Returns false if it failed.
 * @param {string} title
 * @param {() => Promise<string>} step
 */
async function check(title, step) {
  const [line, text, detail, mark] = ['li', 'div', 'p', 'b'].map(tag => document.createElement(tag))
  detail.className = 'faint'
  detail.textContent = 'checking …'
  text.append(title, detail)
  line.append(text, mark)
  document.getElementById('checks').append(line)
  try {
    showText(detail, await step())
    mark.textContent = 'OK'
    mark.className = 'good'
    return true
  } catch (error) {
    const hasFailed = !(error instanceof Limitation)
    showText(detail, error.message)
    detail.classList.toggle('alarm', hasFailed)
    mark.textContent = hasFailed ? 'failed' : 'limited'
    mark.className = hasFailed ? 'faint alarm' : 'faint'
    return !hasFailed
  }
}

/** Browsers do not tell a page why a request failed. */
function throwUnreachable() {
  throw new Error(`cannot reach ${SERVER}: check your network, and ${CHECK_SERVER}`)
}

const loadLibrary = () => import('../dist/srpnode.js').catch(throwUnreachable)

/**
 * Fetches JSON, or throws the server's explanation.
 * @param {string} route
 */
async function get(route) {
  const signal = AbortSignal.timeout(TIMEOUT_MS)
  const response = await fetch(route, { cache: 'no-store', signal }).catch(throwUnreachable)
  const body = await response.json().catch(() => null)
  if (response.ok && body) return body
  const remedy =
    response.status >= 500 ? CHECK_SERVER : 'check that the reverse proxy forwards /srp/'
  throw new Error(body?.message ?? `${response.url} returned status ${response.status}: ${remedy}`)
}

async function checkEntries() {
  const { peers, client, untrustedProxy } = await get('peers')
  if (untrustedProxy) {
    const remedy = "if that is the server's reverse proxy, add it to http.trusted_proxies"
    throw new Error(`the server sees you at ${client}, so clients may share one limit: ${remedy}`)
  }
  return `${peers.length} bootstrap nodes; the server sees you at ${client}`
}

async function checkWebSocket() {
  const url = new URL('tunnel', location.href).href.replace('http', 'ws')
  const socket = new WebSocket(url, 'srp-tunnel-1')
  const isOpen = await new Promise(resolve => {
    socket.onopen = () => resolve(true)
    socket.onerror = () => resolve(false)
    setTimeout(resolve, TIMEOUT_MS, false)
  })
  socket.close()
  // The handshake also succeeds if the gateway hangs, and browsers hide why one has failed. So ask
  // the server, which has noticed a missing gateway by the time that the node's check gives up.
  await connected
  const { tunnel } = await get('peers')
  if (!tunnel) throw new Error(`the gateway is not running: ${CHECK_SERVER}`)
  if (isOpen) return 'available for networks that block WebRTC'
  throw new Error(
    'a proxy blocks it: a reverse proxy must pass on the headers Upgrade and Connection'
  )
}

async function checkNode() {
  const { Encryption, network } = await loadLibrary()
  const clusterId = await Encryption.createClusterId('hello')
  const net = await network({ clusterId, peers: SERVER })
  try {
    await net.ready(TIMEOUT_MS)
    return `connected by ${TRANSPORTS[net.transport]}`
  } catch (error) {
    throw error.code === 'token_missing' ? new Limitation(NEEDS_TOKEN) : error
  } finally {
    net.close()
  }
}

/** The first programs use `hello`. Examples with another cluster report their own history. */
async function checkHistory() {
  const { log } = await get('peers')
  if (log && (await hasHistory('hello'))) return 'on for `hello`'
  offerLowerLayer()
  throw new Limitation(NO_HISTORY)
}

/** The events of join() need history, and those of network() do not. */
function offerLowerLayer() {
  document.getElementById('chat').href = 'examples/chat.html'
  shown.then(() => showFirstPage('hello.html'))
}

/** @param {string} cluster */
async function hasHistory(cluster) {
  if (!(await connected)) throw new Limitation('not checked without a connection to the node')
  const { Encryption, network } = await loadLibrary()
  const clusterId = await Encryption.createClusterId(cluster)
  const net = await network({ clusterId, peers: SERVER, direct: false })
  try {
    const room = await net.subcluster({ sharedKey: await Encryption.createSharedKey() })
    const refused = room.once('#error', TIMEOUT_MS).then(error => Promise.reject(error))
    refused.catch(() => {})
    return room.hasHistory ?? (await Promise.race([room.once('#history', TIMEOUT_MS), refused]))
  } catch (error) {
    throw error.reason === 'token_missing' ? new Limitation('not checked without a token') : error
  } finally {
    net.close()
  }
}

/** @param {string} name */
async function showFirstPage(name) {
  const page = await (await fetch(`examples/${name}`)).text()
  snippet.textContent = page
    .replace('../dist/', `${SERVER}/srp/`)
    .replace(/const (peers|server) = .*/, `const $1 = '${SERVER}'`)
}

/** Each visitor gets a room of their own. */
function showFirstPrograms() {
  const bytes = crypto.getRandomValues(new Uint8Array(16))
  const secret = Array.from(bytes, byte => byte.toString(16).padStart(2, '0')).join('')
  for (const code of document.querySelectorAll('.sample pre')) {
    code.textContent = code.textContent.replace('SECRET', secret).replace('SERVER', SERVER)
    offerCopy(code.nextElementSibling, () => code.textContent)
  }
}

showFirstPrograms()
const snippet = document.getElementById('snippet')
const shown = showFirstPage('first.html')
check('Server', checkEntries)
check('WebSocket', checkWebSocket)
const connected = check('Node', checkNode)
check('History', () => connected.then(checkHistory))
