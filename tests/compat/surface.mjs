// Lists the public surface of srpnode.js: node surface.mjs WEB-FOLDER BOOTSTRAP-ENTRIES URL

import { readFileSync, readdirSync } from 'node:fs'

import { findExports } from './declared.mjs'

// The declarations have these members, but the manual does not offer them.
const INTERNAL = [
  /\.(constructor|isClosed|capabilities)\b/,
  /^Catalog\.(network|list|emitted|hear|isFresh|isKept|announce|emitFiles|renew|find|joinFiles)$/,
  /Provider\.(options|listeners|changing|inTurn|emit)\b/
]
const REST_PARAMETERS = 8

const [web, entries, url] = process.argv.slice(2)
const facts = []

/** The public members of each exported class and type. */
const declared = {}
for (const file of ['node', 'yjs']) {
  for (const [owner, members] of findExports(`${web}/dist/types/${file}.d.ts`)) {
    declared[owner] = members.filter(name => !INTERNAL.some(each => each.test(`${owner}.${name}`)))
    facts.push(`declares ${owner}`, ...declared[owner].map(name => `declares ${owner}.${name}`))
  }
}

/** Unlike Function.length, this includes parameters that have a default. */
function countParameters(method) {
  const head = String(method).match(/^[\w ]*\((.*?)\) (?:\{|=>)/s)
  if (!head) return method.length
  const list = head[1].replace(/\{.*?\}/gs, 'object')
  return list.includes('...') ? REST_PARAMETERS : list.split(',').filter(Boolean).length
}

function describe(owner, object, names = Object.keys(object)) {
  for (const name of names.filter(name => name in object)) {
    const value = object[name]
    facts.push(`${owner}.${name} is ${typeof value}`)
    if (typeof value !== 'function' || /^[A-Z]/.test(name)) continue
    for (let position = countParameters(value); position > 0; position--) {
      facts.push(`${owner}.${name} takes argument ${position}`)
    }
  }
}

/** Lists the exports, options and events of srpnode/yjs. Returns a connected provider. */
async function describeYjs() {
  const library = await import(`${web}/${exports['./yjs'].default}`)
  const { Doc } = await import(`${web}/node_modules/yjs/dist/yjs.mjs`)
  const open = options => new library.SrpProvider('notes', new Doc(), options)
  const provider = open({ network: net, password: 'secret' })
  const events = ['status', 'peers', 'synced'].map(async name => {
    describe(`SrpProvider event ${name}`, await new Promise(done => provider.once(name, done)))
  })
  open({ network: other, password: 'secret' })
  await Promise.all(events)
  describe('yjs', library)
  facts.push(`SrpProvider room of a name and a password is ${provider.room.id}`)
  const { awareness } = provider
  const unusable = open({ awareness, peers: 7 })
  if (unusable.awareness === awareness) facts.push('SrpProvider option awareness')
  describe('SrpProvider event error', await new Promise(done => unusable.on('error', done)), [
    'message'
  ])
  return provider
}

globalThis.parent = { postMessage() {} } // hosted.js greets the page around its frame
for (const file of ['index', 'node', 'hosted']) {
  const library = await import(`${web}/src/${file}.js`)
  describe(file, library)
  describe(`${file}.Encryption`, library.Encryption, declared.Encryption)
}
const { exports } = JSON.parse(readFileSync(`${web}/package.json`))
facts.push(...Object.keys(exports).map(path => `export ${path}`))

// Counters appear only once they count, and options only in type declarations.
for (const file of readdirSync(`${web}/src`, { recursive: true })) {
  const text = file.endsWith('.js') ? readFileSync(`${web}/src/${file}`, 'utf8') : ''
  for (const [name] of text.matchAll(/\bdrop_\w+/g)) facts.push(`counter ${name}`)
  for (const [, name] of text.matchAll(/'(#[a-z]+)'/g)) facts.push(`event ${name}`)
  const options = text.match(/@typedef \{object\} Options\b.*?\*\//s)?.[0] ?? ''
  for (const [, name] of options.matchAll(/\} \[(\w+)\]/g)) facts.push(`option ${name}`)
  const ofJoin =
    /@typedef \{object\} ((?:Client|Wait|Consume|Broadcast|Transfer)Options)\b.*?\*\//gs
  for (const [block, type] of text.matchAll(ofJoin)) {
    for (const [, name] of block.matchAll(/\} \[(\w+)\]/g)) facts.push(`${type}.${name}`)
  }
}

const { createSecret, join, network, openCatalog } = await import(`${web}/src/node.js`)
const key = new Uint8Array(32).fill(7)
const start = () => network({ clusterId: key, peers: JSON.parse(entries) })
const [net, other] = await Promise.all([start(), start()])
await Promise.all([net.ready(), other.ready()])
const room = await net.subcluster({ sharedKey: key })
const [joined, received] = [room.once('#join'), room.once('news')]
const otherRoom = await other.subcluster({ sharedKey: key })
const peer = await joined
await otherRoom.emit('news', 'text')
const objects = {
  Network: net,
  Subcluster: room,
  Peer: peer,
  Message: await received,
  Catalog: await openCatalog(net)
}
if (exports['./yjs']) objects.SrpProvider = await describeYjs()
if (join) {
  objects.Room = await join(url, 'chat', createSecret())
  objects.Client = objects.Room.client
  objects.RoomEvent = await objects.Room.send('news', 'text')
  objects.Status = objects.Room.status
  objects.Attachment = await objects.Room.upload(key, { name: 'key', type: 'text/plain' })
}
for (const [name, object] of Object.entries(objects)) describe(name, object, declared[name])
describe('Network.info', net.info)
describe('Peer.place', peer.place, ['address', 'port', 'natType', 'isProxied'])
process.stdout.write(facts.map(fact => `javascript ${fact}\n`).join(''), () => process.exit(0))
