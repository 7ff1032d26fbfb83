/** NAT type discovery with two bootstrap nodes (the draft's STATE_0 and STATE_2). */

import { isIpv6 } from '../wire/address.js'
import { randomBytes, toHex } from '../base/bytes.js'
import { PING, PONG, decode, encode } from '../wire/packet.js'
import { describedIn } from '../wire/pathwire.js'
import { EMPTY } from '../wire/summary.js'

const PINGS_MS = [0, 300, 600]
const ANSWER_MS = 2048
const KNOCK_MS = 256
// NAT types: one bit for each thing known of the mapping and of the firewall.
const MAPPING_DEPENDENT = 0b00001
const MAPPING_INDEPENDENT = 0b00011
const FIREWALLS = [0b00100, 0b01100, 0b11100] // by knocks that arrive: known port, address, anybody

/** @typedef {import('../core/core.js').Endpoint} Endpoint */
/** @typedef {'main' | 'probe'} Role */

export class Reflection {
  /**
   * @param {string} peerId
   * @param {import('../base/clock.js').Clock} clock
   * @param {(to: Endpoint, datagram: Uint8Array, role: Role) => void} send
   */
  constructor(peerId, clock, send) {
    this.peerId = peerId
    this.clock = clock
    this.send = send
    /** @type {Map<string, {role: Role, answer: (seen: Endpoint) => void, hasKnocked: boolean}>} */
    this.queries = new Map() // by reflectionId
  }

  /**
   * Asks two nodes where they see us. Each also knocks at our probe socket, to test the firewall.
   * @param {Endpoint[]} nodes
   * @returns {Promise<import('../core/route.js').Mapping | null>} null: a node did not answer
   */
  async discover(nodes) {
    const ipv4 = nodes.filter(({ address }) => !isIpv6(address))
    const [first, ...others] = ipv4.length ? ipv4 : nodes
    const second = others.find(({ address }) => address !== first.address) ?? others[0] ?? first
    try {
      const probed = await this.ask(first, 'probe', { isProbe: true })
      if (!probed) return null
      const keys = { probeExternalPort: probed.port }
      const [seen, alsoSeen] = await Promise.all(
        [first, second].map(n => this.ask(n, 'main', keys))
      )
      if (!seen || !alsoSeen) return null
      await new Promise(resolve => this.clock.after(KNOCK_MS, () => resolve(null)))
      const knocks = [...this.queries.values()].filter(query => query.hasKnocked).length
      const mapping = seen.port === alsoSeen.port ? MAPPING_INDEPENDENT : MAPPING_DEPENDENT
      return { ...seen, natType: mapping | FIREWALLS[knocks] }
    } finally {
      this.queries.clear()
    }
  }

  /**
   * @param {Endpoint} node
   * @param {Role} role
   * @param {object} keys
   * @returns {Promise<Endpoint | null>} where the node sees the socket
   */
  async ask(node, role, keys) {
    const reflectionId = toHex(randomBytes(6))
    // A node answers with at most three bytes for each of ours: the summary makes room.
    const common = { requesterPeerId: this.peerId, cacheSummaryHash: EMPTY, isReflection: true }
    const ping = encode({ type: PING, json: { ...common, reflectionId, ...keys } })
    let seen = null
    for (const ms of PINGS_MS) this.clock.after(ms, () => seen || this.send(node, ping, role))
    seen = await new Promise(answer => {
      this.queries.set(reflectionId, { role, answer, hasKnocked: false })
      this.clock.after(ANSWER_MS, () => answer(null))
    })
    return seen
  }

  /**
   * @param {Uint8Array} datagram
   * @param {Role} role  of the socket that received it
   * @returns {boolean} whether it belongs to the discovery
   */
  take(datagram, role) {
    const packet = this.queries.size ? decode(datagram) : null
    const query = packet?.type === PONG && this.queries.get(packet.json.reflectionId)
    if (!query) return false
    if (role === query.role) query.answer(describedIn(packet))
    else if (role === 'probe') query.hasKnocked = true
    return true
  }
}
