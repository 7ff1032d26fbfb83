// The steps of client.py, for pages and Node.js: client.mjs LIBRARY STEP ARGUMENTS-AS-JSON

const DEADLINE_MS = 240_000 // as in tests/support/base/waiting.py
const KEY = new Uint8Array(32).fill(7)
const SECRET = 'the secret of the stored room'
const LINGER_MS = 3000 // to notice further events
const SAVE_MS = 4000 // Node.js peers save their known members periodically

const realNow = Date.now
const sleep = ms => new Promise(resolve => setTimeout(resolve, ms))
const hex = bytes => Array.from(bytes, byte => byte.toString(16).padStart(2, '0')).join('')

/** The owner reads `inbox`, and others write to it as `letterbox`. */
async function join(net, name, Encryption) {
  const owner = await Encryption.createKeyPair('owner')
  if (name === 'inbox') return net.inbox(owner)
  if (name === 'letterbox') return net.inbox(owner.publicKey)
  const key = await Encryption.createSharedKey(name)
  if (['feed', 'photo'].includes(name)) return net.subcluster({ key, writer: owner })
  return net.subcluster({ key, presence: name === 'week' }) // that room has no history
}

/** A room without presence. Its methods are the actions of a plan. */
class Visit {
  delivered = []
  cursor = null

  constructor(room) {
    this.room = room
    room.on('news', message => {
      const text = String(message).trimEnd()
      this.delivered.push(message.verified ? text : `unverified ${text}`)
      this.cursor = message.cursor
    })
    room.on('#gap', () => this.delivered.push('#gap'))
    room.on('#warning', ({ code }) => code === 'events_missed' && this.delivered.push(`#${code}`))
  }

  async receive(count) {
    while (this.delivered.length < count) await sleep(50)
    await sleep(LINGER_MS)
  }

  async read() {
    while (!this.room.synced) await sleep(50)
  }

  /** Receives `count` events, and never finishes the one with this text. */
  async stall(text, count) {
    this.room.on('news', message => String(message) === text && new Promise(() => {}))
    while (this.delivered.length < count) await sleep(50)
  }

  emit(text, size = 0) {
    return this.room.emit('news', text.padEnd(size))
  }

  flush() {
    return this.room.flush(DEADLINE_MS)
  }

  erase() {
    return this.room.erase({ through: this.cursor })
  }

  /** Resolves once the outbox has it. */
  async snapshot(text, cursor = this.cursor) {
    this.room.snapshot('news', text, { replaces: cursor }).catch(() => {})
    while (!this.room.history().map(String).includes(text)) await sleep(50)
  }
}

const steps = {
  async queue(member, { sender, text }) {
    const { room } = await member(sender)
    await room.emit('news', text)
    return room.history().at(-1).clock
  },

  async deliver(member, { sender, reader, count }) {
    const delivered = []
    const { net: reading, room } = await member(reader)
    room.on('news', message => delivered.push(String(message)))
    await reading.ready(DEADLINE_MS)
    const { net: sending } = await member(sender)
    while (room.history().length < count || !room.peers.size) await sleep(50)
    await sending.flush(DEADLINE_MS)
    if (sender.port) await sleep(SAVE_MS)
    return {
      identities: [sending, reading].map(net => [net.peerId, hex(net.publicKey)]),
      history: room.history().map(each => [String(each), each.clock, hex(each.author)]),
      delivered
    }
  },

  async read(member, { reader }) {
    const delivered = []
    const { room } = await member(reader)
    room.on('news', message => delivered.push(String(message)))
    room.on('#gap', () => delivered.push('#gap'))
    while (!room.synced) await sleep(50)
    await room.flush(DEADLINE_MS)
    return delivered
  },

  /** Saves each edit of a Yjs document in turn, and returns the result. Only in Node.js. */
  async edit(member, { editor, edits }, library) {
    const load = file => import(library.replace('src/node.js', file))
    const { SrpProvider } = await load('src/yjs.js')
    const { Doc } = await load('node_modules/yjs/dist/yjs.mjs')
    const { net: network } = await member(editor)
    const options = { network, password: 'secret', public: true }
    const provider = new SrpProvider('notes', new Doc(), options)
    const content = provider.doc.getText()
    while (!provider.synced) await sleep(50)
    for (const { remove = 0, append = '' } of edits) {
      content.insert(content.length, append)
      content.delete(content.length - remove, remove)
      await provider.flush()
    }
    const text = String(content)
    const events = provider.room.history().map(each => each.event)
    await provider.destroy()
    return { text, events }
  },

  async follow(_, { client, plan }, library) {
    const { Encryption, network } = await import(library)
    const net = await network({ clusterId: await Encryption.createClusterId('rooms'), ...client })
    const visits = {}
    for (const [name, action, ...values] of plan) {
      visits[name] ??= new Visit(await join(net, name, Encryption))
      await visits[name][action](...values)
    }
    await net.close(0)
    const collect = key =>
      Object.fromEntries(Object.entries(visits).map(([name, visit]) => [name, visit[key]]))
    return { delivered: collect('delivered'), cursors: collect('cursor') }
  },

  async work(_, { server, state, send = [], queue = [], upload, consume }, library) {
    const srpnode = await import(library)
    const room = await srpnode.join(server, 'rooms', SECRET, { state })
    const handled = []
    async function handle({ name, data }) {
      if (name === 'job') return handled.push(data)
      const blob = name === 'file' ? await room.download(data) : new Blob([data])
      return handled.push({ [name]: await blob.text() })
    }
    for (const data of send) await room.send('job', data)
    if (upload) {
      await room.send('bytes', new TextEncoder().encode('raw'))
      await room.send('file', await room.upload(new Blob([upload])))
    }
    for (const data of queue) await room.queue('job', data)
    if (consume) {
      await room.flush({ timeoutMs: DEADLINE_MS })
      await room.consume(['job', 'bytes', 'file'], handle, { until: 'end' })
    }
    await room.close({ timeoutMs: 0 })
    return { id: room.client.id, handled }
  },

  async values(_, { server, store = {}, read = [] }, library) {
    const room = await (await import(library)).join(server, 'rooms', SECRET)
    for (const [name, data] of Object.entries(store)) {
      if (data === null) await room.deleteValue(name)
      else if (name.startsWith('bytes')) await room.setValue(name, new TextEncoder().encode(data))
      else await room.setValue(name, data)
    }
    const found = {}
    for (const name of read) {
      const data = (await room.getValue(name))?.data ?? null
      found[name] = name.startsWith('bytes') ? new TextDecoder().decode(data) : data
    }
    await room.close({ timeoutMs: 0 })
    return found
  },

  /** Also shows the events `job` as two lists, `all` and `latest`. */
  async show(_, { server, state, names, synced }, library) {
    const srpnode = await import(library)
    const room = await srpnode.join(server, 'rooms', SECRET, { state, localFirst: true })
    const shown = {}
    const lists = { all: {}, latest: { latest: 2 } }
    for (const name of names) {
      room.onValue(name, ({ data, synced: isSynced }) => {
        if (isSynced !== synced) return
        shown[name] ??= name.startsWith('bytes') ? new TextDecoder().decode(data) : data
      })
    }
    for (const [name, options] of Object.entries(lists)) {
      const note = events => {
        if (events.synced === synced) shown[name] ??= events.map(event => event.data)
      }
      room.watch('job', note, options)
    }
    while (![...names, ...Object.keys(lists)].every(name => name in shown)) await sleep(50)
    await room.close({ timeoutMs: 0 })
    return shown
  },

  async idle(member, { reader }) {
    await member(reader)
    await sleep(90_000)
  }
}

export async function run(library, step, request) {
  const shiftMs = 1000 * request.time_s - realNow()
  Date.now = () => realNow() + shiftMs
  const { network } = await import(library)
  const started = []
  const member = async options => {
    const net = await network({ clusterId: KEY, ...options })
    started.push(net)
    return { net, room: await net.subcluster({ sharedKey: KEY }) }
  }
  const result = await steps[step](member, request, library)
  for (const net of started) await net.close(0)
  return result
}

if (globalThis.process) {
  const [library, step, request] = process.argv.slice(2)
  console.log(JSON.stringify(await run(library, step, JSON.parse(request))))
}
