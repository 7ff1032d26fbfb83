/**
 * Keeps known peers in the state of a Node.js peer, for a start without DNS or without any node.
 * A page needs a gateway to dial anybody, so it has no use for them.
 */

const KEY = 'peers'
const TICK_MS = 3000
const GREETINGS = 20 // ticks during which stored members are tried
const MEMBERS_MAX = 32

/** @typedef {import('../core/core.js').Endpoint} Endpoint */
/** @typedef {import('../network.js').Network} Network */

/**
 * @typedef {object} Known
 * @property {Endpoint & {natType: number}} mapping  ours
 * @property {Record<string, Endpoint[]>} nodes  what each bootstrap entry resolved to
 * @property {(Endpoint & {rooms: string[]})[]} members
 */

/** @param {import('../core/bootstrap.js').Search} search */
const nameOf = ({ entry }) => `${entry.address} ${entry.port}`

/** @param {Network} network */
export function keepAcquaintances(network) {
  const { clock, core, state } = network
  /** @type {Known | undefined} */
  const known = state.entries.get(KEY)
  let greetings = known?.members.length ? GREETINGS : 0
  for (const search of core.nodes.bootstrap.searches) {
    if (!search.endpoints.length) search.endpoints = known?.nodes[nameOf(search)] ?? []
  }
  network.on('#ready', () => save(network))
  clock.every(TICK_MS, () => {
    if (core.nodes.wasReady) save(network)
    else if (greetings-- > 0) greetMembers(network, known)
  })
}

/** @param {Network} network */
function save({ core, link, state }) {
  const before = state.entries.get(KEY)
  const members = [...core.peers]
    .filter(peer => peer.subclusters.size)
    .slice(0, MEMBERS_MAX)
    .map(({ address, port, subclusters }) => ({ address, port, rooms: [...subclusters] }))
  const { searches } = core.nodes.bootstrap
  const known = {
    mapping: { address: link.address, port: link.port, natType: link.natType },
    nodes: Object.fromEntries(searches.map(search => [nameOf(search), search.endpoints])),
    members: members.length ? members : (before?.members ?? [])
  }
  if (JSON.stringify(known) !== JSON.stringify(before)) state.note(KEY, known)
}

/**
 * @param {Network} network
 * @param {Known} known
 */
function greetMembers({ core, link }, { mapping, members }) {
  if (!link.natType) Object.assign(link, mapping) // until a node lets us discover it
  for (const { rooms, ...endpoint } of members) {
    for (const room of rooms) if (core.subclusters.has(room)) core.contacts.greet(endpoint, room)
  }
}
