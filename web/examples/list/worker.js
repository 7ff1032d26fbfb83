/**
 * A service worker that opens the page from a cache, without a request.
 *
 * Once the page has started, it asks for an update. Changed files are replaced all together or not
 * at all, because a page and its library must match. The next visit uses them.
 */

const FILES = [
  './',
  'page.js',
  'list.js',
  'manifest.json',
  'icon.svg',
  '../copy.js',
  '../keyboard.js',
  '../style.css',
  '../../dist/srpnode.js'
]
const CACHE = self.registration.scope // each path of an origin has a cache of its own

/** @param {Request} request */
async function hasChanged(request) {
  const cached = await caches.match(request, { cacheName: CACHE })
  const served = await fetch(request)
  return (await cached?.text()) !== (await served.text())
}

/** Most visits find no change, and then write nothing. A redirect may lead to a login page. */
async function update() {
  const requests = FILES.map(file => new Request(file, { cache: 'no-cache', redirect: 'error' }))
  const changes = await Promise.all(requests.map(hasChanged))
  if (!changes.includes(true)) return
  const cache = await caches.open(CACHE)
  await cache.addAll(requests)
}

/** @param {Request} request */
async function respond(request) {
  const cached = await caches.match(request, { cacheName: CACHE, ignoreSearch: true })
  return cached ?? fetch(request)
}

addEventListener('install', event => event.waitUntil(update().then(() => self.skipWaiting())))
addEventListener('message', event => event.waitUntil(update().catch(() => {}))) // fails offline
addEventListener('fetch', event => event.respondWith(respond(event.request)))
