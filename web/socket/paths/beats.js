// Keeps the direct path to a member open with one small datagram, which needs no response.
//
// The peer's heartbeat, a ping and a pong in each direction, takes nine times as many bytes. It
// stays for members that do not have this module. Any packet is a sign of life for the peer, and a
// missing beat causes real pings before the peer gives the path up.
//
// A beat also says whether its sender wants the members' copies of events (copies.js).

import { Buffer } from 'socket:buffer'
import { NAT, Packet } from 'socket:network'
import { SYNC, TICK_MS, findAt, isHeartbeat, isOnline, steadyMs } from '../base/base.js'
import { shortenPeerId } from '../servers/polls.js'

const BEAT_LABEL = 22 // in `usr1`
const BEAT_SHARE = 5 / 6 // of a heartbeat, after which the peer removes a silent partner
const OVERDUE_PING_TICKS = [1, 2, 3]

export class Beats {
  #parts
  #turn
  /** @type {WeakMap<Partner, {heardMs: number, wantsCopies: boolean}>} */
  #received = new WeakMap()
  /** @type {WeakMap<Partner, boolean>} what our last beat has said */
  #told = new WeakMap()

  /** @param {Pick<Parts, 'core' | 'entries' | 'relays' | 'rosters' | 'direct' | 'members'>} parts */
  constructor(parts) {
    this.#parts = parts
  }

  /** @param {Partner} partner */
  wantsCopies(partner) {
    return Boolean(this.#received.get(partner)?.wantsCopies)
  }

  /** @param {Partner} partner */
  #takesBeats(partner) {
    return !partner.indexed && this.#parts.direct.sendsReceipts(partner.peerId)
  }

  /**
   * A member that uses a relay may still be reachable at its own endpoint.
   * @param {Partner} partner
   */
  #mayBeReached(partner) {
    const { core, entries, relays } = this.#parts
    if (findAt(entries, partner) || relays.findLinked(partner)) return false
    return (
      !partner.proxy || NAT.connectionStrategy(core.natType, partner.natType) !== NAT.STRATEGY_PROXY
    )
  }

  /**
   * A partner may have the endpoint of a linked server, which gets no other heartbeat from us.
   * @type {Wrapper}
   */
  skipHeartbeats = async (ping, to, withRetry, fields, socket) => {
    const isReplaced =
      to && isHeartbeat(fields) && this.#takesBeats(to) && !this.#parts.relays.findLinked(to)
    if (!isReplaced) return ping(to, withRetry, fields, socket)
  }

  /** @type {Wrapper} */
  takeBeats = async (onSync, packet, port, address) => {
    const isBeat = packet.usr1.length === 1 && packet.usr1[0] === BEAT_LABEL
    if (!isBeat) return onSync(packet, port, address)
    const { core, members } = this.#parts
    // A program may start again at the same endpoint, with another peer ID.
    const shortId = packet.packetId.toString('hex')
    const named = core.peers.filter(each => shortenPeerId(each.peerId) === shortId)
    /** @type {Partner} */
    const partner = findAt(named, { address, port })
    if (!partner || partner.indexed) return
    // Without a ping or a pong for one heartbeat, the peer would discover its NAT anew.
    core.lastUpdate = partner.lastUpdate = Date.now()
    this.#received.set(partner, { heardMs: steadyMs(), wantsCopies: packet.message[0] === 1 })
    members.noteAlive(partner.peerId, 0)
  }

  /** Runs once a tick. All members beat in the same second, which lets a radio rest. */
  async check() {
    const { core, rosters } = this.#parts
    const everyMs = BEAT_SHARE * core.config.keepalive
    const turn = Math.floor(Date.now() / everyMs)
    if (turn !== this.#turn) this.#told = new WeakMap()
    this.#turn = turn
    if (!isOnline() || !core.natType) return

    const { isLossy } = rosters.line
    const partners = core.peers.filter(each => this.#takesBeats(each) && this.#mayBeReached(each))
    for (const partner of partners) {
      const heardMs = this.#received.get(partner)?.heardMs ?? -Infinity
      const silentMs = partner.proxy ? steadyMs() - heardMs : Date.now() - partner.lastUpdate
      const overdueTicks = Math.floor((silentMs - everyMs) / TICK_MS)
      if (OVERDUE_PING_TICKS.includes(overdueTicks)) core.ping(partner, false, { message: {} })
    }
    const due = partners.filter(each => this.#told.get(each) !== isLossy)
    const beat = due.length > 0 && (await encodeBeat(core.peerId, isLossy))
    for (const partner of due) {
      this.#told.set(partner, isLossy)
      core.send(beat, partner.port, partner.address)
    }
  }
}

/** @type {(peerId: string, wantsCopies: boolean) => Promise<Uint8Array>} */
function encodeBeat(peerId, wantsCopies) {
  const packetId = Buffer.from(shortenPeerId(peerId), 'hex')
  const message = [Number(wantsCopies)]
  return Packet.encode(new Packet({ type: SYNC, packetId, usr1: [BEAT_LABEL], message }))
}
