/** What a simulation measures: whether pages hang together, are in order and find each other. */

import { Mesh } from '../src/browser/mesh.js'

const OLD_MS = 15_000 // pages that are younger do not count

/** While the network is split, one half counts. */
const present = world => [...world.pages.values()].filter(page => !world.isSplit || page.side)

/** Whom a page reaches now: by a direct channel, or through a node while there are some. */
const reached = page => [
  ...page.channels,
  ...[...page.mesh.links.keys()].filter(id => page.isServed(id))
]

/** Pages of the largest part that hangs together, among those that count. */
export function connected(world) {
  const pages = present(world)
  const old = pages.filter(page => world.nowMs - page.bornMs > OLD_MS)
  const seen = new Set()
  let largest = 0
  for (const start of pages) {
    if (seen.has(start)) continue
    const stack = [start]
    let size = 0
    seen.add(start)
    while (stack.length) {
      const page = stack.pop()
      if (world.nowMs - page.bornMs > OLD_MS) size++
      for (const id of reached(page)) {
        const other = world.pages.get(id)
        if (!other || seen.has(other) || !world.isPossible(page, other)) continue
        seen.add(other)
        stack.push(other)
      }
    }
    largest = Math.max(largest, size)
  }
  return old.length ? largest / old.length : 1
}

/** The part of all pages that know the next one on the ring. */
export function order(world) {
  const ring = present(world).sort((a, b) => a.record.position - b.record.position)
  const isOld = page => world.nowMs - page.bornMs > OLD_MS
  const pairs = ring
    .map((page, i) => [page, ring[(i + 1) % ring.length]])
    .filter(pair => pair.every(isOld))
  const right = pairs.filter(([page, next]) => page.mesh.links.has(next.record.id))
  return pairs.length ? right.length / pairs.length : 1
}

export function linksPerPage(world) {
  const counts = [...world.pages.values()].map(page => page.mesh.links.size).sort((a, b) => a - b)
  return { mean: counts.reduce((a, b) => a + b, 0) / counts.length, most: counts.at(-1) }
}

/** Has random honest pages look for others; the results are in `found` some time later. */
export function lookUp(world, count, found) {
  const pages = [...world.pages.values()].filter(
    page => world.nowMs - page.bornMs > OLD_MS && page.mesh.constructor === Mesh
  )
  const pick = () => pages[Math.floor(world.random() * pages.length)]
  for (let i = 0; i < count && pages.length > 1; i++) {
    const [from, to] = [pick(), pick()]
    if (from === to || !world.isPossible(from, to)) continue
    const startMs = world.nowMs
    from.mesh.find(to.record, (record, hops) => {
      if (!world.pages.has(from.record.id) || (!record && !world.isPossible(from, to))) return
      found.push({ isFound: record !== null, hops, ms: world.nowMs - startMs, atMs: startMs })
    })
  }
}
