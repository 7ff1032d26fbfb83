import assert from 'node:assert/strict'
import { test } from 'node:test'
import { simulate } from '../sim/run.js'
import { World } from '../sim/world.js'
import { LINKS_MAX } from '../src/browser/links.js'
import { Mesh } from '../src/browser/mesh.js'

const PAGES = 60
const FLOOD = 1000

test('pages that come and go stay connected, in order, and find each other', () => {
  const result = simulate('churn', 1, PAGES)
  assert.equal(result.connected, 1)
  assert.ok(result.order > 0.98, `order ${result.order}`)
  assert.ok(result.found > 0.99, `found ${result.found}`)
  assert.ok(result.messagesPerSecond < 3)
})

test('pages go on when every server is gone for good', () => {
  const result = simulate('no nodes', 1, PAGES)
  assert.equal(result.connected, 1)
  assert.ok(result.found > 0.99, `found ${result.found}`)
})

test('a page that floods makes others send little', () => {
  const world = new World(1)
  for (let i = 0; i < PAGES; i++) world.open()
  world.run(60_000)
  const [flooder] = world.pages.values()
  const [victim] = flooder.channels
  const before = world.messages
  for (let number = 0; number < FLOOD; number++) {
    const position = Math.floor(world.random() * 2 ** 48)
    flooder.send(victim, { type: 'ask', number, position, from: flooder.record, hops: 0 })
  }
  world.run(61_000)
  assert.ok(world.messages - before < 1.5 * FLOOD)
})

test('a run repeats exactly from its seed', () => {
  const run = () => simulate('half killed', 7, PAGES / 2)
  assert.deepEqual(run(), run())
})

test('a page keeps few links, however many others come ever nearer and cling to theirs', () => {
  const world = new World(1)
  const victim = world.open()
  class Clinging extends Mesh {
    static choosePosition() {
      return victim.record.position + 2 * PAGES - world.pages.size
    }

    get isPoor() {
      return true
    }

    trim() {}
  }
  for (let i = 0; i < PAGES; i++) world.after(1000 * i, () => world.open(Clinging))
  world.run(1000 * PAGES + 20_000)
  assert.ok(victim.mesh.links.size <= LINKS_MAX, `${victim.mesh.links.size} links`)
})

test('a small, stable mesh stops its lookups, and still takes in a newcomer', t => {
  const world = new World(1)
  const pages = Array.from({ length: 5 }, () => world.open())
  world.run(300_000)
  const asks = pages.map(({ mesh }) => t.mock.method(mesh, 'ask').mock)

  world.run(900_000)
  const counts = asks.map(mock => mock.callCount())
  const newcomer = world.open()
  world.run(960_000)

  assert.deepEqual(counts, [0, 0, 0, 0, 0])
  assert.equal(newcomer.mesh.links.size, pages.length)
})
