// Keeps a short visit cheap: a pair that would have to guess ports uses the relay at first.
//
// Such a punch costs the end behind the symmetric NAT up to 0.5 MB. If both ends have this file,
// the server marks their introductions (core/meeting/punch_marks.pxd):
//
// 1. At WAIT, both take the relay.
// 2. Within a minute, the end behind the port-restricted NAT asks that server for a rendezvous.
// 3. The server introduces the two again, with PUNCH, and both punch.
//
// Only that end asks, because it pays just 30 kB if the other has quit meanwhile. While the pair
// stays relayed, it asks again at growing intervals, which a restart or a new address resets.

import { Buffer } from 'socket:buffer'
import { NAT, Packet } from 'socket:network'
import { JOIN, REMEMBERED_MEMBERS, setNewest } from '../base/base.js'

export const WAIT_MARK = 3 // in `usr4`
export const PUNCH_MARK = 4
// A random time spreads the punches of a large room, which would otherwise spoil each other.
const LEAST_WAIT_TICKS = 40
const LONGEST_WAIT_TICKS = 55
const WAIT_GROWTH = 3
const REMEMBERED_ADDRESSES = 8 // a NAT may show each server another one

export class PostponedPunches {
  #core
  #isDirect
  /** @type {Map<string, PostponedPunch>} by peer ID */
  #pending = new Map()

  /**
   * @param {Core} core
   * @param {(peerId: string) => boolean} isDirect
   */
  constructor(core, isDirect) {
    this.#core = core
    this.#isDirect = isDirect
  }

  /** @type {(introduction: Decoded, server: Endpoint) => void} one with WAIT_MARK */
  add(introduction, server) {
    const core = this.#core
    const { requesterPeerId: peerId, natType, address } = introduction.message
    if (NAT.connectionStrategy(core.natType, natType) !== NAT.STRATEGY_TRAVERSAL_OPEN) {
      return this.remove(peerId)
    }
    const earlier = this.#pending.get(peerId) ?? { ...planPunch(0), addresses: new Map() }
    const addresses = `${core.address} ${address}`
    const hasMoved = earlier.attempts > 0 && !earlier.addresses.has(addresses)
    setNewest(earlier.addresses, addresses, true, REMEMBERED_ADDRESSES)
    setNewest(this.#pending, peerId, { ...earlier, introduction, server }, REMEMBERED_MEMBERS)
    if (hasMoved) this.restart(peerId)
  }

  /** @param {string} peerId */
  restart(peerId) {
    const punch = this.#pending.get(peerId)
    if (punch) Object.assign(punch, planPunch(0))
  }

  /** @param {string} peerId */
  remove(peerId) {
    this.#pending.delete(peerId)
  }

  /** Runs once a tick. */
  check() {
    for (const [peerId, punch] of this.#pending) {
      punch.leftTicks -= 1
      const isDue = punch.leftTicks <= 0
      // Right after an introduction, a direct path may be that of the member's last start.
      if ((isDue || punch.attempts > 0) && this.#isDirect(peerId)) this.remove(peerId)
      else if (isDue) this.#ask(punch)
    }
  }

  /** @param {PostponedPunch} punch */
  async #ask(punch) {
    Object.assign(punch, planPunch(punch.attempts + 1))
    const { peerId: requesterPeerId, natType, address, port } = this.#core
    const { clusterId, subclusterId, message: member } = punch.introduction
    const rendezvousRequesterPeerId = member.requesterPeerId
    const message = { requesterPeerId, natType, address, port, rendezvousRequesterPeerId }
    const usr4 = Buffer.from([PUNCH_MARK])
    const join = new Packet({ type: JOIN, clusterId, subclusterId, usr4, message })
    this.#core.send(await Packet.encode(join), punch.server.port, punch.server.address)
  }
}

/** @type {(attempts: number) => {attempts: number, leftTicks: number}} after so many have failed */
function planPunch(attempts) {
  const firstTicks = LEAST_WAIT_TICKS + Math.random() * (LONGEST_WAIT_TICKS - LEAST_WAIT_TICKS)
  return { attempts, leftTicks: firstTicks * WAIT_GROWTH ** attempts }
}
