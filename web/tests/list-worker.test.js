/** Orders of events in the list's service worker that tests/browser/test_list.py cannot force. */

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { runInNewContext } from 'node:vm'

const CODE = readFileSync(new URL('../examples/list/worker.js', import.meta.url), 'utf8')
const NAVIGATION = { request: { url: './', mode: 'navigate' }, resultingClientId: 'page' }
const SCRIPT = { request: { url: 'page.js' }, clientId: 'page' }

/** Each file's text is `world.release`. The Cache API awaits `world.before()` for a change. */
function startWorker(world, findClient = async () => ({})) {
  const stored = new Map()
  const listeners = {}
  const timers = []
  const open = files => ({
    addAll: async requests => requests.forEach(({ url }) => files.set(url, world.release)),
    keys: async () => [...files.keys()].map(url => ({ url })),
    delete: async key => files.delete(key),
    async put(key, response) {
      await world.before('put', key)
      files.set(key, await response.text())
    }
  })
  const caches = {
    open: async name => open(stored.get(name) ?? stored.set(name, new Map()).get(name)),
    has: async name => stored.has(name),
    keys: async () => [...stored.keys()],
    async delete(name) {
      await world.before('delete', name)
      stored.delete(name)
    },
    async match(request, { cacheName }) {
      const text = stored.get(cacheName)?.get(request.url ?? request)
      return text && new Response(text)
    }
  }
  runInNewContext(CODE, {
    caches,
    crypto,
    Response,
    Request: function (url) {
      this.url = url
    },
    fetch: async () => new Response(world.release),
    navigator: { locks: { request: (name, work) => work() } },
    self: { registration: { scope: '/' }, clients: { get: findClient }, skipWaiting() {} },
    setTimeout: callback => timers.push(callback),
    addEventListener: (type, listener) => (listeners[type] = listener)
  })
  return {
    fireTimers: () => timers.splice(0).forEach(callback => callback()),
    run: type => new Promise(waitUntil => listeners[type]({ waitUntil })),
    load: event =>
      new Promise(respondWith => listeners.fetch({ ...event, respondWith, waitUntil() {} }))
  }
}

test('a page that opens while its release is being pruned gets one release', async () => {
  const world = { release: 'old', before() {} }
  const worker = startWorker(world)
  await worker.run('install')
  let pruning, finishPruning
  world.before = async (access, key) => {
    if (access !== 'put' || key !== 'page') return
    world.before = () => {}
    world.release = 'new'
    await worker.run('message')
    await new Promise(isAboutToDelete => {
      world.before = access => {
        if (access !== 'delete' || finishPruning) return
        isAboutToDelete()
        return new Promise(resolve => (finishPruning = resolve))
      }
      pruning = worker.run('message')
    })
  }

  const page = await worker.load(NAVIGATION)
  finishPruning()
  await pruning
  const script = await worker.load(SCRIPT)

  assert.deepEqual([await page.text(), await script.text()], ['new', 'new'])
})

test('a page that the browser does not find yet keeps its release for a while', async () => {
  const world = { release: 'old', before() {} }
  const worker = startWorker(world, async () => undefined)
  await worker.run('install')
  await worker.load(NAVIGATION)
  world.release = 'new'

  await worker.run('message')
  const early = await worker.load(SCRIPT)
  worker.fireTimers()
  await worker.run('message')
  const late = await worker.load(SCRIPT)

  assert.deepEqual([await early.text(), await late.text()], ['old', 'new'])
})
