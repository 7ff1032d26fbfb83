/**
 * Short keep-alives: one small exchange in place of pings, pongs and renewals. They only prolong
 * what pings have set up: a peer that has restarted or forgotten us does not respond, and
 * liveness.js repeats with pings. srpnode/core/contact/keepalive.pxd explains the rules.
 */

import {
  SHORT_KEEP_ALIVES,
  TO_NODE,
  readRequest,
  readResponse,
  writeRequest,
  writeResponse
} from '../wire/keepalive.js'

const CURRENT_KEEP_ALIVES = 1.5 // so soon after a proof, neither end can have forgotten the other
const STALE_TIMEOUTS = 2 // then only a pong shows what has changed

/** @typedef {import('./core.js').Received} Received */
/** @typedef {import('./peers.js').Known} Known */
/** @typedef {import('../wire/keepalive.js').Common} Common */

export class KeepAlives {
  /** @param {import('./core.js').Core} core */
  constructor(core) {
    this.core = core
  }

  /** @param {Known} peer */
  areTakenBy(peer) {
    return (peer.traits & SHORT_KEEP_ALIVES) !== 0 && this.core.access.isAdmittedBy(peer)
  }

  /**
   * Whether a ping would tell neither end more than a keep-alive.
   * @param {Known} peer
   */
  maySend(peer) {
    const { nodes, sync } = this.core
    if (!this.areTakenBy(peer) || !this.#isCurrent(peer) || !peer.natType) return false
    return !sync.comparesWith(peer) && !(peer.isIndexed && nodes.needsPongs)
  }

  /** @param {Known} peer */
  send(peer) {
    const { agreements } = this.core
    const common = this.#describe(peer)
    const nodes = peer.isIndexed ? TO_NODE : 0
    this.core.send(peer, writeRequest(common, nodes, agreements.digest(peer, common.challenge)))
  }

  /** @param {Received} packet */
  onRequest(packet) {
    const { agreements, clock } = this.core
    const { sender } = packet
    const request = readRequest(packet.message)
    if (!this.#accept(packet, request)) return
    sender.challenge = request.challenge
    sender.pingedMs = clock.now()
    if (!sender.check && this.#isCurrent(sender) && this.#hasEcho(sender, request)) {
      this.#noteProof(sender, request)
    }
    sender.isDependant ||= Boolean(request.nodes)
    const same = agreements.compare(sender, request)
    this.core.send(sender, writeResponse(this.#describe(sender), same))
  }

  /** @param {Received} packet */
  onResponse(packet) {
    const { agreements, liveness, nodes, paths } = this.core
    const { sender } = packet
    const response = readResponse(packet.message)
    if (!this.#accept(packet, response)) return
    if (!this.#hasEcho(sender, response)) return this.core.count('drop_pong_unasked')
    sender.challenge = response.challenge
    this.#noteProof(sender, response)
    liveness.onPong(sender)
    paths.update(sender.id)
    agreements.note(sender, response.same)
    if (sender.isIndexed) nodes.noteServing(sender)
  }

  /** @param {Known} peer */
  #isCurrent(peer) {
    const { clock, keepAliveMs } = this.core
    return clock.now() - peer.provenMs < CURRENT_KEEP_ALIVES * keepAliveMs
  }

  /**
   * @param {Known} peer
   * @returns {Common}
   */
  #describe(peer) {
    const { clock, contacts } = this.core
    return {
      challenge: contacts.challengeFor(peer),
      echo: peer.challenge,
      cookie: contacts.cookieFor(peer),
      uptimeS: Math.floor(clock.now() / 1000),
      traits: contacts.traits,
      timeMs: Math.round(clock.time())
    }
  }

  /**
   * Whether a keep-alive is whole, authentic and of a peer in good standing (counted if not).
   * @param {Received} packet
   * @param {Common | null} message
   */
  #accept(packet, message) {
    const { core } = this
    const { id, natType, timeouts } = packet.sender
    if (!message) core.count('drop_malformed')
    else if (!core.contacts.checkCookie(packet)) core.count('drop_forged')
    else if (timeouts >= STALE_TIMEOUTS || (id && !natType)) core.count('drop_stale')
    else return true
    return false
  }

  /**
   * @param {Known} peer
   * @param {Common} message
   */
  #hasEcho(peer, { echo }) {
    return [0, 1].some(age => echo === this.core.contacts.challengeFor(peer, age))
  }

  /**
   * @param {Known} peer
   * @param {Common} message
   */
  #noteProof(peer, { cookie, uptimeS, traits, timeMs }) {
    const provenMs = this.core.clock.now()
    const clockOffsetMs = timeMs - provenMs
    Object.assign(peer, { provenMs, cookie, uptime: 1000 * uptimeS, traits, clockOffsetMs })
  }
}
