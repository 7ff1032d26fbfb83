/** writer.py for Node.js and pages: writer.mjs LIBRARY */

const PAUSE_MS = 500
const WORK_MS = 20
const FAILS_EVERY = 50 // calls in a strict room
const BATCH = 5
const BATCH_MS = 300
const RESTART_MS = 200

const isPage = Boolean(globalThis.document)
const sleep = ms => new Promise(resolve => setTimeout(resolve, ms))
const unposted = []
let posted = Promise.resolve()

/** Takes all waiting messages, because a busy page makes them faster than it can post each. */
async function post() {
  const body = unposted.splice(0).join('\n')
  const response = await fetch('/say?page=page', { method: 'POST', body })
  await response.text() // an unread response keeps its resources until a garbage collection
}

/** Resolves once the test has the message. Messages keep their order. */
function send(message) {
  const line = JSON.stringify(message)
  if (!isPage) return console.log(line)
  if (!unposted.length) posted = posted.then(post)
  unposted.push(line)
  return posted
}

const say = (event, ...facts) => send({ event, client: '', facts })

class Writer {
  rooms = new Map()
  running = new Set() // the events of unfinished callbacks

  async start({ run, peers, state, strict, skew_s: skewS }) {
    const realNow = Date.now
    Date.now = () => realNow() + 1000 * skewS
    const { Encryption, network } = await import(isPage ? '/dist/srpnode.js' : process.argv[2])
    const clusterId = await Encryption.createClusterId('chat')
    this.net = await network({ clusterId, peers, state })
    this.net.on('#undelivered', lost => say('problem', `undelivered: ${lost.reason}`))
    for (const [name, ordered] of Object.entries(strict)) {
      const sharedKey = await Encryption.createSharedKey(name)
      this.listen(name, await this.net.subcluster({ sharedKey, ordered }), run)
    }
    this.isWriting = true
    this.writing = this.write(run).catch(error => this.isClosing || say('problem', error.stack))
  }

  /** Reports the work on one event. */
  async handle(name, message, work) {
    const facts = [name, String(message).trim(), message.cursor ?? null]
    this.running.add(facts)
    say('started', ...facts)
    if (this.isClosed) say('unfinished', ...facts) // gossip that waited; the reload may cut it off
    await work()
    await say('handled', ...facts)
    this.running.delete(facts)
    return facts
  }

  listenAndFail(name, room) {
    let calls = 0
    room.on('said', message => {
      if (++calls % FAILS_EVERY === 0) throw new Error('the database is down')
      return this.handle(name, message, () => sleep(WORK_MS))
    })
  }

  listenInBatches(name, room) {
    const rows = []
    const write = () => rows.splice(0).forEach(resolve => resolve())
    const add = resolve => (rows.push(resolve) < BATCH ? setTimeout(write, BATCH_MS) : write())
    room.on('said', message => this.handle(name, message, () => new Promise(add)))
  }

  /** Fails only while events wait for it. A loop that has caught up leaves no backlog. */
  async loopAndRestart(name, room) {
    let waiting = 0
    room.on('said', () => void waiting++)
    const consume = async () => {
      let taken = 0
      for await (const message of room.events('said')) {
        const facts = await this.handle(name, message, () => sleep(WORK_MS))
        waiting--
        if (++taken <= FAILS_EVERY / 5 || !waiting) continue
        say('unfinished', ...facts)
        throw new Error('the database is down')
      }
    }
    for (;;) {
      try {
        return await consume()
      } catch {
        await sleep(RESTART_MS)
      }
    }
  }

  listen(name, room, run) {
    this.rooms.set(name, room)
    if (room.ordered) this.listenAndFail(name, room)
    else if (run.split(' ')[1] % 2) this.listenInBatches(name, room)
    else this.loopAndRestart(name, room)
    room.on('#warning', ({ code, message }) => code === 'no_listener' && say('problem', message))
    room.on('#gap', () => say('problem', `a gap in ${name}`))
  }

  async write(run) {
    for (let batch = 0; this.isWriting; batch++) {
      const [name, room] = [...this.rooms][batch % 2]
      const sizes = [1, batch % 15 === 1 ? 70_000 : 2000, 1]
      const texts = sizes.map((size, i) => `${run} ${batch} ${i} ${size}`)
      for (const [i, text] of texts.entries()) await room.emit('said', text.padEnd(sizes[i]))
      await room.flush('1h')
      say('confirmed', name, texts)
      await sleep(PAUSE_MS)
    }
  }

  async finish() {
    this.isWriting = false
    await this.writing
    await this.net.flush('1h')
  }

  async close({ timeout_s: timeoutS }) {
    this.isClosing = true
    await this.net.close(1000 * timeoutS)
    this.isClosed = true
    for (const facts of this.running) say('unfinished', ...facts)
  }

  describe() {
    const { counters, online } = this.net
    const rooms = [...this.rooms.values()].map(({ synced, peers }) => [synced, peers.size])
    const { attempt, link, patience, problem } = this.net.log
    const log = { ...link, ...patience, problem: problem?.message, inFlight: attempt?.inFlight }
    return { counters, online, rooms, log }
  }

  ping() {
    say('pong', '')
  }

  /** The page gets no chance to finish or save anything. */
  reload() {
    location.reload()
  }
}

const writer = new Writer()

async function handle({ id, op, ...request }) {
  try {
    send({ id, result: (await writer[op](request)) ?? null })
  } catch (error) {
    send({ id, error: error.stack })
  }
}

if (isPage) {
  const { serve } = await import('/tests/driven.js')
  addEventListener('unhandledrejection', ({ reason }) => say('problem', reason.stack))
  serve(handle)
} else {
  const { createInterface } = await import('node:readline')
  for await (const line of createInterface({ input: process.stdin })) handle(JSON.parse(line))
  process.exit(0)
}
