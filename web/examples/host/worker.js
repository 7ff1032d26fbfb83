/** Keeps this page for times without its server. Applications run in frames that it never sees. */

const FILES = [
  './',
  'host.js',
  'frame.js',
  'store.js',
  '../focus.js',
  '../style.css',
  '../peers.json',
  '../../dist/srpnode.js',
  '../../dist/hosted.js'
]

const save = async () => (await caches.open('host')).addAll(FILES)

addEventListener('install', event => event.waitUntil(save()))
addEventListener('fetch', event => {
  event.respondWith(
    fetch(event.request).catch(() => caches.match(event.request, { ignoreSearch: true }))
  )
  if (event.request.mode === 'navigate') event.waitUntil(save().catch(() => {}))
})
