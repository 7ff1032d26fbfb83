/** Members of rooms with history, for tests/history/test_clients.py, in Node.js or a page. */

import * as owners from './owners.js'
import { createScenes } from './stateful.js'

const isPage = Boolean(globalThis.document)
const srpnode = await import(isPage ? '../dist/srpnode.js' : '../src/node.js')
const { Encryption, network } = srpnode

const members = new Map()
const errors = []
const label = message => String(message).trimEnd()

const operations = {
  async join(member, { url, entries, application, key, state, latest, iterate }) {
    const clusterId = await Encryption.createClusterId(application)
    const net = await network({ clusterId, peers: url ?? entries, state })
    const room = await net.subcluster({ sharedKey: await Encryption.createSharedKey(key), latest })
    Object.assign(member, { net, room, heard: [], iterator: iterate && room.events('said') })
    if (!iterate) room.on('said', message => member.heard.push(label(message)))
    for (const name of ['#synced', '#gap']) room.on(name, () => member.heard.push(name))
  },
  async emit({ room }, { texts, size = 0 }) {
    for (const text of texts) await room.emit('said', text.padEnd(size))
  },
  flush: ({ room }, { timeout }) =>
    room.flush(timeout).then(
      () => '',
      error => error.undelivered?.[0].error.code ?? error.name
    ),
  async snapshot({ room }, { text, replaces, size = 0, partial, wait = true }) {
    const result = room.snapshot('said', text.padEnd(size), { replaces, partial }).then(
      () => '',
      error => error.code
    )
    return wait ? result : ''
  },
  cursors: ({ room }) => room.history().map(message => message.cursor),
  async take({ iterator }, { count }) {
    const texts = []
    while (texts.length < count) texts.push(label((await iterator.next()).value))
    return texts
  },
  older: async ({ room }, { count }) => (await room.older(count)).map(label),
  heard: ({ heard }) => heard,
  status: ({ net, room }) => ({
    has_history: room.hasHistory,
    synced: room.synced,
    gossip_skipped: net.counters.gossip_skipped ?? 0
  }),
  origins: ({ room }) =>
    room.history().map(each => [each.verified, [...each.author], [...(each.parent ?? [])]]),
  close: ({ net }) => net.close(0),
  play: (_, { scene, ...where }) => createScenes(srpnode)[scene](where),
  playOwners: (_, { scene, ...where }) => owners.createScenes(srpnode)[scene](where),
  fetch: async (_, { url }) => (await fetch(url)).ok,
  errors: () => errors
}

async function handle({ id, op, member, ...request }) {
  if (!members.has(member)) members.set(member, {})
  try {
    return { id, result: (await operations[op](members.get(member), request)) ?? null }
  } catch (error) {
    return { id, error: error.stack }
  }
}

if (isPage) {
  const { say, serve } = await import('./driven.js')
  addEventListener('unhandledrejection', ({ reason }) => errors.push(reason.stack))
  addEventListener('error', ({ message }) => errors.push(message))
  serve(request => handle(request).then(say))
} else {
  const { createInterface } = await import('node:readline')
  for await (const line of createInterface({ input: process.stdin })) {
    handle(JSON.parse(line)).then(response => console.log(JSON.stringify(response)))
  }
  process.exit(0)
}
