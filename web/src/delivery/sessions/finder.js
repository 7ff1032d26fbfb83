/** Finds a member by its peer ID or public key, also in a room that is too large to list it. */

import { fromHex, isEqual, toBytes } from '../../base/bytes.js'
import { startTimer } from '../../base/clock.js'
import { ClosedError, UnreachableError } from '../../base/errors.js'
import { checkLength } from '../../base/keys.js'
import { hexId } from '../../base/parse.js'

const TAG_BYTES = 8
const EARLY_MS = 100 // until our first join has left
const RETRY_MS = 1000
const RETRY_MAX_MS = 4000
const CHANGES = /** @type {const} */ (['#join', '#session', '#closed'])

/** @typedef {import('../../subcluster.js').Peer} Peer */
/** @typedef {import('../../wire/packing.js').Packer} Packer */

/**
 * What the nodes know a member's public key by. It differs from room to room.
 * @param {Packer} packer
 * @param {Uint8Array} publicKey
 */
export const tagOf = ({ sealer }, publicKey) =>
  sealer.authenticate(toBytes('member'), publicKey).subarray(0, TAG_BYTES)

/**
 * @param {Map<string, Peer>} peers
 * @param {string | Uint8Array} member
 */
function findListed(peers, member) {
  if (typeof member === 'string') return peers.get(member)
  // Only a session proves a key. After a crash, the newest peer is the one that runs.
  return [...peers.values()].findLast(p => p.reliable && isEqual(p.publicKey, member))
}

/**
 * Asks the nodes for a member until it is no longer wanted.
 * @param {import('../../core/core.js').Core} core
 * @param {Packer} packer
 * @param {string | Uint8Array} member
 * @param {() => boolean} isWanted
 */
export function lookUp(core, packer, member, isWanted, waitMs = RETRY_MS) {
  if (!isWanted()) return
  const wanted = typeof member === 'string' ? fromHex(member) : tagOf(packer, member)
  const isSent = core.joins.lookUp(packer.roomId, wanted)
  const nextMs = isSent ? Math.min(2 * waitMs, RETRY_MAX_MS) : waitMs
  core.clock.after(isSent ? waitMs : EARLY_MS, () => lookUp(core, packer, member, isWanted, nextMs))
}

/**
 * See Subcluster.find().
 * @param {Pick<import('../../subcluster.js').Subcluster, 'peers' | 'isClosed' | 'on' | 'off'>} room
 * @param {string | Uint8Array} given
 * @param {number} timeoutMs
 * @param {(member: string | Uint8Array, isWanted: () => boolean) => void} ask
 * @returns {Promise<Peer>}
 */
export function find(room, given, timeoutMs, ask) {
  const member =
    typeof given === 'string' ? hexId(given, 'peer ID') : checkLength(given, 32, 'public key')
  return new Promise((resolve, reject) => {
    let isWanted = true
    /** @param {Peer | Error} outcome */
    const finish = outcome => {
      isWanted = false
      cancel()
      for (const event of CHANGES) room.off(/** @type {any} */ (event), check)
      if (outcome instanceof Error) reject(outcome)
      else resolve(outcome)
    }
    /** @param {Peer} [changed]  none if the room is closing */
    const check = changed => {
      const outcome = changed ? findListed(room.peers, member) : closed()
      if (outcome) finish(outcome)
    }
    const cancel = startTimer(timeoutMs, () => finish(notFound(member, timeoutMs)))
    const known = room.isClosed ? closed() : findListed(room.peers, member)
    if (known) return finish(known)
    for (const event of CHANGES) room.on(/** @type {any} */ (event), check)
    ask(member, () => isWanted)
  })
}

const closed = () => new ClosedError('this peer is closed, or this room was left')

/**
 * @param {string | Uint8Array} member
 * @param {number} timeoutMs
 */
function notFound(member, timeoutMs) {
  let remedy = 'check that it runs and is in this room'
  if (typeof member === 'string') {
    remedy += ". If this is a member's `id` from join(), decode its hex digits to a Uint8Array"
  }
  return new UnreachableError(`the member was not found within ${timeoutMs} ms: ${remedy}`)
}
