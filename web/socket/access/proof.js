// Proves the access token to the servers.

import { Buffer } from 'socket:buffer'
import { Packet, sha256 } from 'socket:network'
import { PONG, TYPE_AT, findAt } from '../base/base.js'
import { KEEPS_TO_ROOMS } from '../members/gossip.js'

const HAS_MODULE = 1 // in `nextId`: we request our missed events, and repeat our unsent ones
const POSTPONES_PUNCHES = 2 // in `previousId`: we read the marks of direct/postponed.js

/**
 * Changes each response to a server's ping. All of them say that we keep to our rooms, because a
 * linked server also serves us without being an entry. Only those to a server have the proof.
 * We add no cookie, because the server would then stop working around the faults of this peer.
 */
export class Prover {
  #core
  /** @type {Entry[]} */
  #entries
  #relays
  #credential
  #lastResponses = new Map() // by entry, without a proof

  /**
   * @param {Core} core
   * @param {Entry[]} entries
   * @param {Relays} relays
   * @param {TokenSupply} credential
   */
  constructor(core, entries, relays, credential) {
    this.#core = core
    this.#entries = entries
    this.#relays = relays
    this.#credential = credential
    // A server accepts a further response to its last ping, so a new token need not wait.
    credential.onChange = () => {
      if (core.closing) return
      for (const [entry, data] of this.#lastResponses) core.send(data, entry.port, entry.address)
      for (const entry of entries) entry.verdict.reset()
    }
  }

  /** @type {(entry: Entry) => Uint8Array | undefined} the last one to its ping, without a proof */
  findResponse(entry) {
    return this.#lastResponses.get(entry)
  }

  /**
   * Returns the changed datagram, or undefined if it is no such response.
   * @type {(data: Uint8Array, to: Endpoint) => Promise<Uint8Array> | undefined}
   */
  prove(data, to) {
    const pong = data[TYPE_AT] === PONG && Packet.decode(data)
    if (!pong?.message?.pingId) return undefined
    pong.nextId = Buffer.from([HAS_MODULE])
    pong.previousId = Buffer.from([POSTPONES_PUNCHES])
    pong.usr4 = Buffer.from([KEEPS_TO_ROOMS])
    pong.message.cacheSize = countCurrent(this.#core)
    const entry = findAt(this.#entries, to)
    if (entry) this.#lastResponses.set(entry, data)
    const { token } = this.#credential
    if (!token || !(entry ?? this.#relays.findLinked(to))) return Packet.encode(pong)
    // Only a shipped entry gets a proof without its endpoint. Any other host, such as one that a
    // false DNS answer or a join names, must not be able to pass the proof on to the real server.
    const isShipped = entry?.isAsShipped(pong.message.requesterPeerId)
    return addProof(pong, token, isShipped ? undefined : to)
  }
}

/**
 * The size of the cache for a pong. A server that has lost its own cache invites uploads while ours
 * seems larger, so the expired packets that we keep but never offer must not count.
 * @type {(core: Core) => number}
 */
function countCurrent({ cache }) {
  const isCurrent = ({ timestamp, ttl }) => Date.now() < timestamp + Math.min(ttl, Packet.ttl)
  return [...cache.data.values()].filter(isCurrent).length
}

/**
 * @param {Decoded} pong
 * @param {TokenSupply['token']} token
 * @param {Endpoint | undefined} destination where alone the proof is valid
 * @returns {Promise<Uint8Array>}
 */
async function addProof(pong, { claims, key }, destination) {
  const { pingId, requesterPeerId, responderPeerId } = pong.message
  const ids = Buffer.from(requesterPeerId + responderPeerId, 'hex')
  const context = [Buffer.from(`srp-access1${pingId}`), ids]
  if (destination) {
    const { address, port } = destination
    const mappedAddress = [...Array(10).fill(0), 0xff, 0xff, ...address.split('.')]
    pong.usr3 = Buffer.from([...mappedAddress, port >> 8, port & 0xff].map(Number))
    context.push(pong.usr3)
  }
  return Packet.encode({ ...pong, sig: Buffer.from(claims), usr1: await hmac(key, context) })
}

/**
 * HMAC-SHA-256 of RFC 2104, for a key of at most one block.
 * @type {(key: Uint8Array, parts: Uint8Array[]) => Promise<Uint8Array>}
 */
async function hmac(key, parts) {
  const pad = byte => Buffer.from(Array.from({ length: 64 }, (_, at) => (key[at] ?? 0) ^ byte))
  const hash = async (...all) => Buffer.from(await sha256(Buffer.concat(all), { bytes: true }))
  return hash(pad(0x5c), await hash(pad(0x36), ...parts))
}
