// The operations of member.py for srpnode.js: member.mjs LIBRARY

import { createInterface } from 'node:readline'

const { Encryption, NetworkError, network } = await import(process.argv[2])

const hex = bytes => Buffer.from(bytes).toString('hex')
const label = bytes => Buffer.from(bytes).toString().trimEnd()
const nameOf = error => error.code ?? error.name

class Member {
  seen = { events: [], cursors: [], authors: [], errors: [], undelivered: [] }

  async start({ application, ...options }) {
    const clusterId = await Encryption.createClusterId(application)
    this.net = await network({ clusterId, ...options })
    this.net.on('#undelivered', lost => this.seen.undelivered.push(label(lost.value)))
  }

  async join({ key, role, owner = '', is_owner: isOwner, latest }) {
    const keys = await Encryption.createKeyPair(owner)
    const known = isOwner ? keys : keys.publicKey
    if (role === 'reader') this.room = await this.net.inbox(known)
    else {
      const options = role ? { writer: known } : { latest }
      this.room = await this.net.subcluster({
        key: await Encryption.createSharedKey(key),
        ...options
      })
    }
    this.room.on('said', message => this.noteMessage(message))
    this.room.on('#gap', () => this.seen.events.push('#gap'))
    this.room.on('#error', error => this.seen.errors.push(nameOf(error)))
  }

  noteMessage(message) {
    this.seen.events.push(label(message))
    this.seen.cursors.push(message.cursor)
    if (message.author) this.seen.authors.push([label(message), hex(message.author)])
  }

  look({ what }) {
    return this.seen[what]
  }

  status() {
    return { synced: this.room.synced, peers: this.room.peers.size }
  }

  identity() {
    return [this.net.peerId, hex(this.net.publicKey)]
  }

  async ready({ timeout }) {
    await this.net.ready(timeout)
  }

  async emit({ text, size = 0, ttl }) {
    await this.room.emit('said', text.padEnd(size), { ttlMs: ttl })
  }

  async whisper({ text }) {
    const [peer] = this.room.peers.values()
    await peer.emit('said', text)
  }

  async flush({ timeout }) {
    await this.net.flush(timeout)
  }

  explain_stall({ timeout }) {
    return this.net.flush(timeout).then(() => '', String)
  }

  async snapshot({ text, replaces }) {
    await this.room.snapshot('said', text, { replaces })
  }

  async older() {
    return (await this.room.older()).map(label)
  }

  async erase() {
    await this.room.erase()
  }

  async close() {
    await this.net?.close(0)
  }

  pid() {
    return process.pid
  }

  errors() {
    return [] // an uncaught error ends the process
  }
}

const members = new Map()

async function handle({ id, op, member, ...request }) {
  if (!members.has(member)) members.set(member, new Member())
  try {
    return { id, result: (await members.get(member)[op](request)) ?? null }
  } catch (error) {
    if (error instanceof NetworkError) return { id, result: nameOf(error) }
    return { id, error: error.stack }
  }
}

for await (const line of createInterface({ input: process.stdin })) {
  console.log(JSON.stringify(await handle(JSON.parse(line))))
}
process.exit(0)
