/**
 * Many pages in virtual time: the shipped mesh.js and links.js, with channels, NATs and nodes that
 * are simulated. A seed repeats a run exactly.
 */

import { Mesh } from '../src/browser/mesh.js'

const HARD = 0.25 // of all pages are behind NATs that give each destination another port
const ADDRESS = 0.25 // let everybody in from an address that they know
const PRESERVING = 0.5 // of the others keep the port: these can be called without a STUN server
const OPEN_TRIPS = 6 // from an answer to an open channel
const GIVE_UP_MS = 2000
const NOTICED_MS = [7000, 12_000] // after which a channel to a page that vanished is closed
const INTRODUCED = 5 // members that a node tells the sender of a join of
const JOIN_MS = 30_000

/** A generator of numbers that a seed repeats (xorshift128). */
export function randomOf(seed) {
  let [a, b, c, d] = [seed ^ 0x9e3779b9, 0x243f6a88, 0xb7e15162, seed * 0x85ebca6b]
  const next = () => {
    const t = d ^ (d << 11)
    ;[d, c, b] = [c, b, a]
    a = a ^ (a >>> 19) ^ t ^ (t >>> 8)
    return (a >>> 0) / 2 ** 32
  }
  for (let i = 0; i < 32; i++) next()
  return next
}

/** Events in the order of their time. */
class Agenda {
  constructor() {
    this.heap = []
    this.count = 0
  }

  add(ms, work) {
    const entry = { ms, number: this.count++, work }
    const { heap } = this
    let at = heap.push(entry) - 1
    while (at > 0) {
      const above = (at - 1) >> 1
      if (!isBefore(entry, heap[above])) break
      heap[at] = heap[above]
      at = above
    }
    heap[at] = entry
  }

  take() {
    const { heap } = this
    const first = heap[0]
    const last = heap.pop()
    if (!heap.length) return first
    let at = 0
    for (;;) {
      let below = 2 * at + 1
      if (below >= heap.length) break
      if (below + 1 < heap.length && isBefore(heap[below + 1], heap[below])) below++
      if (!isBefore(heap[below], last)) break
      heap[at] = heap[below]
      at = below
    }
    heap[at] = last
    return first
  }
}

const isBefore = (a, b) => a.ms < b.ms || (a.ms === b.ms && a.number < b.number)

export class World {
  constructor(seed, servers = 5) {
    this.random = randomOf(seed)
    this.servers = servers
    this.nowMs = 0
    this.agenda = new Agenda()
    /** @type {Map<string, Page>} */
    this.pages = new Map() // that are there
    this.hasNodes = true
    this.isSplit = false
    this.messages = 0
    this.calls = 0
  }

  after(ms, work) {
    this.agenda.add(this.nowMs + ms, work)
  }

  between([least, most]) {
    return least + this.random() * (most - least)
  }

  run(untilMs) {
    while (this.agenda.heap.length && this.agenda.heap[0].ms <= untilMs) {
      const { ms, work } = this.agenda.take()
      this.nowMs = ms
      work()
    }
    this.nowMs = untilMs
  }

  /** A page is opened. A node tells it of some members, and them of it. */
  open(Kind = Mesh) {
    const page = new Page(this, Kind)
    this.pages.set(page.record.id, page)
    page.meetByNode()
    return page
  }

  /** For so long one half of all pages cannot reach the other. */
  split(ms) {
    this.isSplit = true
    for (const page of this.pages.values()) {
      for (const id of page.channels) {
        const other = this.pages.get(id)
        if (other && other.side !== page.side) page.loseChannel(other, this.between(NOTICED_MS))
      }
    }
    this.after(ms, () => {
      this.isSplit = false
    })
  }

  /** Whether a datagram from one page reaches the other. */
  isPossible(one, other) {
    return this.pages.has(other.record.id) && !(this.isSplit && one.side !== other.side)
  }
}

export class Page {
  constructor(world, Kind) {
    const draw = world.random
    this.world = world
    this.record = {
      id: Math.floor(draw() * 2 ** 48)
        .toString(16)
        .padStart(12, '0'),
      position: Kind.choosePosition?.(world) ?? Math.floor(draw() * 2 ** 48)
    }
    this.bornMs = world.nowMs
    this.place = [draw(), draw()]
    this.side = draw() < 0.5
    this.server = Math.floor(draw() * world.servers)
    const kind = draw()
    this.nat = kind < HARD ? 'hard' : kind < HARD + ADDRESS ? 'address' : 'port'
    this.keepsPort = this.nat !== 'hard' && draw() < PRESERVING
    this.channels = new Set()
    this.dialling = 0
    this.introduced = new Set()
    this.mesh = new Kind(this.record, this.host())
  }

  /** The page's side of mesh.js. */
  host() {
    const { world } = this
    return {
      now: () => world.nowMs,
      random: world.random,
      after: (ms, work) => world.after(ms, work),
      send: (id, message) => this.send(id, message),
      reaches: id => this.isServed(id),
      accepts: () => true,
      dial: id => this.dial(id),
      connections: () => this.channels.size + this.dialling,
      offer: (record, use) => {
        world.calls++
        use({ nat: this.nat, keepsPort: this.keepsPort })
      },
      answer: (record, offer, use) => use({ nat: this.nat, keepsPort: this.keepsPort }),
      open: (record, answer, use) => this.openChannel(record, use),
      close: id => this.closeChannel(id)
    }
  }

  meetByNode() {
    const { world } = this
    if (!world.hasNodes || !world.pages.has(this.record.id)) return
    world.after(JOIN_MS, () => this.meetByNode())
    const others = [...world.pages.values()].filter(
      other => other !== this && world.isPossible(this, other)
    )
    for (let i = 0; i < INTRODUCED && others.length; i++) {
      const [other] = others.splice(Math.floor(world.random() * others.length), 1)
      this.discover(other.record.id)
      other.discover(this.record.id)
    }
  }

  /** As #join in a page: once for each member. */
  discover(id) {
    if (this.introduced.has(id)) return
    this.introduced.add(id)
    this.world.after(100, () => this.mesh.meet(id))
  }

  /** As call() in direct.js. */
  dial(id) {
    const { world } = this
    const other = world.pages.get(id)
    if (!other || this.channels.has(id)) return
    world.calls++
    world.messages += 2
    this.dialling++
    world.after(2 * this.delayTo(other), () =>
      this.openChannel(other.record, () => this.dialling--)
    )
  }

  /** Whether servers carry messages to another page. */
  isServed(id) {
    const other = this.world.pages.get(id)
    if (!this.world.hasNodes || !other) return false
    return this.introduced.has(id) || this.server === other.server
  }

  delayTo(other) {
    const [dx, dy] = [this.place[0] - other.place[0], this.place[1] - other.place[1]]
    return 5 + 120 * Math.hypot(dx, dy)
  }

  send(id, message) {
    const { world } = this
    const other = world.pages.get(id)
    world.messages++
    if (!other || !world.isPossible(this, other)) return
    if (!this.channels.has(id) && !this.isServed(id)) return
    world.after(this.delayTo(other), () => {
      if (world.isPossible(this, other)) other.take(this.record.id, message)
    })
  }

  /** As takeMesh() in direct.js. */
  take(id, message) {
    if (message.type === 'near' && this.channels.has(id)) this.mesh.add(message.record)
    this.mesh.receive(id, message)
  }

  /** Whether their NATs let two pages meet. Without a STUN server a new port must be the old one. */
  mayMeet(other) {
    const kinds = [this.nat, other.nat].sort().join(' ')
    const isPossible = !kinds.includes('hard') || kinds === 'address hard'
    if (this.world.hasNodes) return isPossible
    return isPossible && (this.keepsPort || other.keepsPort)
  }

  openChannel(record, use) {
    const { world } = this
    const other = world.pages.get(record.id)
    if (!other || !this.mayMeet(other)) return world.after(GIVE_UP_MS, () => use(false))
    world.after(OPEN_TRIPS * this.delayTo(other), () => {
      const isOpen = world.pages.has(this.record.id) && world.isPossible(this, other)
      if (isOpen) {
        this.channels.add(record.id)
        other.channels.add(this.record.id)
        this.mesh.onOpened(record.id)
        other.mesh.onOpened(this.record.id)
      }
      use(isOpen)
    })
  }

  closeChannel(id) {
    const other = this.world.pages.get(id)
    if (this.channels.delete(id) && other) other.loseChannel(this, this.delayTo(other))
  }

  /** The channel to another page ends, or is found dead. */
  loseChannel({ record }, ms) {
    this.world.after(ms, () => {
      if (this.channels.delete(record.id)) this.mesh.remove(record.id)
    })
  }

  /** The page is closed, or its machine vanishes. */
  leave(isSudden) {
    const { world } = this
    this.mesh.close()
    world.pages.delete(this.record.id)
    for (const id of this.channels) {
      const other = world.pages.get(id)
      other?.loseChannel(this, isSudden ? world.between(NOTICED_MS) : this.delayTo(other))
    }
  }
}
