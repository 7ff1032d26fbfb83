/**
 * A service worker that opens the page from a cache, without a request.
 *
 * Each navigation also looks for changed files, so even a page that cannot start gets its repair.
 * A page and its library must match. So each release has a cache of its own, and a page keeps the
 * release that was the newest at its navigation. The next visit uses the new one.
 */

const FILES = [
  './',
  'page.js',
  'list.js',
  'manifest.json',
  'icon.svg',
  '../copy.js',
  '../focus.js',
  '../keyboard.js',
  '../style.css',
  '../../dist/srpnode.js'
]
const SCOPE = self.registration.scope // starts the name of each cache, as paths share an origin
const INDEX = `${SCOPE} index` // has the name of a release for NEWEST, and for each page's ID
const NEWEST = 'newest'
const OPENING_MS = 10_000

const opening = new Set() // IDs of new pages, which Firefox finds only once they run

const lookUp = async key => (await caches.match(key, { cacheName: INDEX }))?.text()
const note = async (key, release) => (await caches.open(INDEX)).put(key, new Response(release))
const find = (request, release) => caches.match(request, { cacheName: release, ignoreSearch: true })

/** A redirect may lead to a login page. */
const toRequest = file => new Request(file, { cache: 'no-cache', redirect: 'error' })

/** @param {string} release */
async function isCurrent(release) {
  const matches = FILES.map(toRequest).map(async request => {
    const [cached, served] = await Promise.all([find(request, release), fetch(request)])
    return (await cached?.text()) === (await served.text())
  })
  return !(await Promise.all(matches)).includes(false)
}

async function download() {
  const newest = await lookUp(NEWEST)
  if (newest && (await isCurrent(newest))) return
  const release = `${SCOPE} ${crypto.randomUUID()}`
  const cache = await caches.open(release)
  await cache.addAll(FILES.map(toRequest))
  // The server may have been upgraded between two of these requests.
  if (!(await isCurrent(release))) await cache.addAll(FILES.map(toRequest))
  await note(NEWEST, release)
}

/** Forgets the pages that are gone, and deletes the releases that nobody needs. */
async function prune() {
  const index = await caches.open(INDEX)
  const needed = [INDEX]
  for (const { url } of await index.keys()) {
    const key = url.split('/').pop()
    const isNeeded = key === NEWEST || opening.has(key) || (await self.clients.get(key))
    if (isNeeded) needed.push(await lookUp(key))
    else await index.delete(key)
  }
  const ours = (await caches.keys()).filter(name => name.split(' ')[0] === SCOPE)
  for (const name of ours) if (!needed.includes(name)) await caches.delete(name)
}

/** The lock also covers a new version of this worker, which installs while the old one runs. */
const inTurn = work => navigator.locks.request(SCOPE, work)
const update = () => inTurn(() => prune().then(download)).catch(() => {}) // fails offline

/** A page that an earlier worker has opened may still load from the cache named SCOPE. */
async function chooseRelease({ request, clientId }) {
  const own = request.mode === 'navigate' ? null : ((await lookUp(clientId)) ?? SCOPE)
  return own && (await caches.has(own)) ? own : lookUp(NEWEST)
}

/** @param {FetchEvent} event */
async function respond(event) {
  const { request, resultingClientId } = event
  const release = await chooseRelease(event)
  if (!release) return fetch(request)
  if (resultingClientId) {
    opening.add(resultingClientId)
    setTimeout(() => opening.delete(resultingClientId), OPENING_MS)
    await note(resultingClientId, release).catch(() => {}) // a full disk
    // If an update has finished meanwhile, prune() may have missed this note.
    if (release !== (await chooseRelease(event))) return respond(event)
  }
  return (await find(request, release)) ?? fetch(request)
}

addEventListener('install', event =>
  event.waitUntil(inTurn(download).then(() => self.skipWaiting()))
)
addEventListener('message', event => event.waitUntil(update())) // a page that stays open can ask
addEventListener('fetch', event => {
  const response = respond(event)
  event.respondWith(response)
  if (event.request.mode === 'navigate') event.waitUntil(response.then(update, update))
})
