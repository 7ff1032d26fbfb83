/**
 * Simulates the mesh of pages: node sim/run.js SCENARIO [SEED] [PAGES], or `all`. It prints a line of
 * JSON for each run.
 */

import { Mesh } from '../src/browser/mesh.js'
import { connected, linksPerPage, lookUp, order } from './measure.js'
import { World } from './world.js'

const ARRIVE_S = 60 // in which all pages come
const START_S = 100 // of what a scenario does
const STEP_S = 10
const LOOK_UPS = 40 // at each step

const FLOOD_MS = [1000, 1000]
const PAGES_PER_VICTIM = 40 // so the attackers are eight around each victim: all its neighbours

/**
 * Peers that drop half of what they should pass on, claim to be nearest to all else, and hide their
 * neighbours. They ask all the time, and have tried keys until they stand beside a victim.
 */
class Malicious extends Mesh {
  constructor(record, host) {
    super(record, host)
    this.repeat(FLOOD_MS, () => {
      this.ask({ position: Math.floor(host.random() * 2 ** 48), tries: 1 }, () => {})
    })
  }

  /** @param {World} world */
  static choosePosition(world) {
    const victims = [...world.pages.values()].slice(0, world.pages.size / PAGES_PER_VICTIM)
    const victim = victims[Math.floor(world.random() * victims.length)]
    if (victim) return victim.record.position + Math.floor((world.random() - 0.5) * 2 ** 24)
  }

  forward(request, ...more) {
    if (request.from.id === this.record.id) return super.forward(request, ...more)
    if (this.host.random() < 0.5) this.arrive(request)
  }

  tell(id, isQuestion) {
    if (this.host.random() < 0.5) super.tell(id, isQuestion)
  }
}

/**
 * lifeS: mean life of a page. event: what happens after START_S. isReplaced: whether new pages come.
 * seconds: how long it goes on. judgedFromS: from when on the ring must be right again.
 */
export const SCENARIOS = {
  churn: { lifeS: 600, seconds: 200 },
  'fast churn': { lifeS: 300, seconds: 200 },
  'half killed': { lifeS: Infinity, seconds: 120, event: killHalf, judgedFromS: 30 },
  partition: { lifeS: Infinity, seconds: 200, event: part, judgedFromS: 180 },
  'no nodes': { lifeS: 600, seconds: 600, isReplaced: false, event: killNodes },
  malicious: { lifeS: 600, seconds: 200, malicious: 0.2 }
}

function killHalf(world) {
  for (const page of [...world.pages.values()]) if (world.random() < 0.5) page.leave(true)
}

function part(world) {
  world.split(120_000)
}

function killNodes(world) {
  world.hasNodes = false
}

/** Lets pages come, live and go. */
function populate(world, pages, { lifeS, isReplaced = true, malicious = 0 }) {
  const come = () => {
    const page = world.open(world.random() < malicious ? Malicious : Mesh)
    const lifeMs = -Math.log(1 - world.random()) * lifeS * 1000
    const leave = () => {
      if (!world.pages.has(page.record.id)) return
      page.leave(world.random() < 0.5)
      if (isReplaced || world.nowMs < START_S * 1000) come()
    }
    world.after(Math.max(0, START_S * 1000 - world.nowMs) + lifeMs, leave)
  }
  for (let i = 0; i < pages; i++) world.after((ARRIVE_S * 1000 * i) / pages, come)
}

/**
 * @param {string} name
 * @param {number} seed
 * @param {number} pages
 */
export function simulate(name, seed, pages) {
  const scenario = SCENARIOS[name]
  const world = new World(seed)
  const found = []
  const rows = []
  populate(world, pages, scenario)
  world.run(START_S * 1000)
  const before = { messages: world.messages, calls: world.calls }
  scenario.event?.(world)
  let pageSeconds = 0
  for (let s = STEP_S; s <= scenario.seconds; s += STEP_S) {
    world.run((START_S + s) * 1000)
    pageSeconds += world.pages.size * STEP_S
    if (s <= scenario.seconds - 2 * STEP_S) lookUp(world, LOOK_UPS, found)
    rows.push({ s, pages: world.pages.size, connected: connected(world), order: order(world) })
  }
  const reached = found.filter(({ isFound }) => isFound)
  const hops = reached.map(({ hops }) => hops).sort((a, b) => a - b)
  const links = linksPerPage(world)
  const judged = rows.filter(({ s }) => s >= (scenario.judgedFromS ?? 0))
  return {
    scenario: name,
    seed,
    pages,
    lookUps: found.length,
    found: reached.length / found.length,
    hops: hops[hops.length >> 1],
    connected: Math.min(...judged.map(row => row.connected)),
    order: judged.reduce((sum, row) => sum + row.order, 0) / judged.length,
    messagesPerSecond: (world.messages - before.messages) / pageSeconds,
    callsPerMinute: ((world.calls - before.calls) / pageSeconds) * 60,
    links: links.mean,
    linksMost: links.most,
    rows
  }
}

if (process.argv[1]?.endsWith('run.js')) {
  const [, , name = 'churn', seed = '1', pages = '1000'] = process.argv
  for (const each of name === 'all' ? Object.keys(SCENARIOS) : [name]) {
    console.log(JSON.stringify(simulate(each, Number(seed), Number(pages))))
  }
}
