/**
 * Decides who is in a room, and keeps a session with each member that supports them.
 *
 * The core only reports candidates. A candidate is listed once it completes the handshake, which
 * needs the room key. Reference peers have no handshake: they are listed, as best effort,
 * on their own join, seen by us or by a bootstrap node.
 *
 * Handshake: each side offers an ephemeral key, and has a session when a HELLO echoes that key.
 * No clock is involved, and a replayed HELLO cannot echo a fresh key.
 * A goodbye can be lost, so the last HELLO is repeated now and then. Only a peer that has left
 * responds.
 */

import { isEqual, toHex } from '../../base/bytes.js'
import { Channel, GOODBYE } from './channel.js'
import { SESSION_STREAMS } from './multiplex.js'
import { TAKES_PARTS } from './parts.js'
import { BoundedMap, Bucket } from '../../base/limits.js'
import { BEST_EFFORT, HAS_SESSIONS, NOT_MEMBER, UNKNOWN } from '../../core/membership.js'
import { Framer, HELLO, NO_ECHO, REFUSE, SEALED, createEphemeral } from '../../wire/session.js'

const RETRY_MS = [250, 250, 250, 250, 500, 1000, 2000, 4000, 8000]
const PATIENCE = 5 // unanswered HELLOs, after which a candidate is taken for a reference peer
const CHECK_MS = 6 * 3_600_000 // each check makes an idle path busy for a moment
const CLAIMS_MAX = 4096
const HELLOS_PER_SECOND = 10 // that we check of one peer

/** @typedef {import('../../core/core.js').Received} Received */
/** @typedef {import('../../subcluster.js').Peer} Peer */
/** @typedef {import('../../subcluster.js').Place} Place */
/** @typedef {import('../../wire/session.js').Hello} Hello */

/**
 * @typedef {object} Offer
 * @property {import('../../wire/crypto.js').KeyPair} keys
 * @property {Uint8Array} echo  NO_ECHO if we initiate
 * @property {number} sinceMs
 * @property {Map<string, true>} sent  packetIds of its HELLOs
 */

/**
 * @typedef {object} Candidate
 * @property {string} id
 * @property {Place} place
 * @property {Framer} framer
 * @property {Bucket} hellos
 * @property {Offer | null} offer
 * @property {Channel | null} channel
 * @property {string} [checkId]  the packetId of the last check in this session
 * @property {(() => void) | void} [cancelCheck]
 * @property {boolean} hasLeft  it said goodbye, so stray frames start no handshake
 */

/**
 * Handles the messages of sessions.
 * @typedef {object} Traffic
 * @property {(peer: Peer) => boolean} isPending
 * @property {(peer: Peer, framer: Framer, frame: import('../../wire/session.js').Frame,
 *   isReliable: boolean) => void} transmit
 * @property {(peer: Peer) => object | null} callTo
 * @property {(peer: Peer, content: import('./channel.js').Content) => void} deliver
 * @property {(peer: Peer, message: import('./channel.js').Outgoing, reason: string) => void} fail
 */

export class Roster {
  /**
   * @param {import('./courier.js').Audience} room
   * @param {import('../../wire/packing.js').Packer} packer
   * @param {Pick<import('../rooms.js').Parts, 'capabilities' | 'core' | 'progress'>} parts
   * @param {Traffic} traffic
   */
  constructor(room, packer, { capabilities, core, progress }, traffic) {
    this.room = room
    this.packer = packer
    this.capabilities = capabilities
    this.core = core
    this.progress = progress
    this.traffic = traffic
    /** @type {Map<string, Candidate>} */
    this.candidates = new Map()
    /** @type {Map<string, number>} */
    this.claims = new BoundedMap(CLAIMS_MAX)
  }

  /** A closing writer still meets members while it must learn whether they depend on gossip. */
  get isLeaving() {
    return this.room.isClosed && !this.room.census.isRunning()
  }

  // --- candidates ---

  /**
   * @param {string} id
   * @param {number} claim
   */
  noteClaim(id, claim) {
    if (claim !== NOT_MEMBER && id !== this.core.id) this.room.census.noteNamed(id)
    const before = this.claims.get(id)
    if (claim === before || (claim === UNKNOWN && before !== undefined)) return
    if (claim === NOT_MEMBER && before > NOT_MEMBER) return
    this.claims.set(id, claim)
    if (this.candidates.has(id)) this.consider(this.candidates.get(id))
  }

  /**
   * The core can reach a peer that is said to be in this room.
   * @param {string} id
   * @param {Place} place
   */
  reach(id, place) {
    const candidate = this.admit(id, place)
    if (!candidate) return
    candidate.place = place
    if (this.room.peers.has(id)) this.room.meet(id, place)
    this.consider(candidate)
  }

  /**
   * A stream outside any session has opened with the room key.
   * @param {string} id
   * @param {Received} packet
   */
  noteStream(id, packet) {
    if (this.claims.get(id) === HAS_SESSIONS) return
    this.claims.set(id, BEST_EFFORT)
    const candidate = this.follow(id, packet)
    if (candidate) this.consider(candidate)
  }

  /**
   * The sender of a packet, which can arrive before its introduction.
   * @param {string} id
   * @param {Received} packet
   */
  follow(id, packet) {
    const place = this.core.paths.follow(id, packet, this.room.id)
    return place && this.admit(id, place)
  }

  /**
   * @param {string} id
   * @param {Place} place
   */
  admit(id, place) {
    const { candidates, core, room } = this
    if (candidates.has(id)) return candidates.get(id)
    if (candidates.size >= 2 * core.peers.most) {
      core.count('drop_roster_full')
      const unlisted = [...candidates.keys()].find(other => !room.peers.has(other))
      if (!unlisted) return null
      this.lose(unlisted)
    }
    const framer = new Framer(this.packer, core.id, id)
    const hellos = new Bucket(HELLOS_PER_SECOND, 2 * HELLOS_PER_SECOND)
    candidates.set(id, { id, place, framer, hellos, offer: null, channel: null, hasLeft: false })
    return candidates.get(id)
  }

  /** @param {Candidate} candidate */
  consider(candidate) {
    const { id, channel, place } = candidate
    const claim = this.claims.get(id)
    if (channel || claim === NOT_MEMBER || this.isLeaving) return
    if (claim === BEST_EFFORT && !this.packer.isSessionsOnly) this.room.meet(id, place)
    else if (claim === HAS_SESSIONS || !this.room.peers.has(id)) this.offer(candidate, NO_ECHO)
  }

  /** @param {string} id  of a peer to which the core has chosen another path */
  changePath(id) {
    this.candidates.get(id)?.channel?.sender.changePath()
  }

  /** @param {string} id */
  lose(id, reason = 'no path to the peer works') {
    const candidate = this.candidates.get(id)
    if (!candidate) return
    this.candidates.delete(id)
    candidate.offer = null
    this.endSession(candidate, reason)
  }

  /** Says goodbye to each member that has all our messages. Returns whether none is left. */
  dismissDrained() {
    this.room.census.freeze()
    for (const peer of this.room.peers.values()) {
      if (this.traffic.isPending(peer)) continue
      this.candidates.get(peer.peerId)?.channel?.sayGoodbye()
      this.lose(peer.peerId)
    }
    return !this.room.peers.size
  }

  /** @param {string} reason */
  sayGoodbye(reason) {
    if (this.room.isClosed) this.room.census.freeze()
    for (const { id, channel } of this.candidates.values()) {
      channel?.sayGoodbye()
      this.lose(id, reason)
    }
  }

  // --- the handshake ---

  /**
   * @param {Candidate} candidate
   * @param {Uint8Array} echo
   */
  offer(candidate, echo) {
    if (candidate.offer || this.isLeaving) return
    const sent = new BoundedMap(RETRY_MS.length)
    candidate.offer = { keys: createEphemeral(), echo, sinceMs: this.core.clock.now(), sent }
    this.repeatOffer(candidate, candidate.offer, 0)
  }

  /**
   * @param {Candidate} candidate
   * @param {Offer} offer
   * @param {number} tries
   */
  repeatOffer(candidate, offer, tries) {
    if (candidate.offer !== offer) return
    const { id, channel, hasLeft, place } = candidate
    const claim = this.claims.get(id)
    const mayBeOlder = claim === UNKNOWN && !this.packer.isSessionsOnly
    if (tries >= PATIENCE && mayBeOlder) this.room.meet(id, place)
    if (tries === RETRY_MS.length) {
      const isExpected = claim === HAS_SESSIONS && !channel && !hasLeft && !this.isLeaving
      // The key stays, because a slow member may be about to echo it.
      offer.echo = NO_ECHO
      if (isExpected) this.repeatOffer(candidate, offer, tries - 1)
      else candidate.offer = null
      return
    }
    this.sendHello(candidate, offer.keys.publicKey, offer.echo, false)
    const isAwaited = () => candidate.offer === offer
    const repeat = () => this.repeatOffer(candidate, offer, tries + 1)
    this.core.timeouts.after(RETRY_MS[tries], isAwaited, repeat)
  }

  /**
   * @param {Candidate} candidate
   * @param {Uint8Array} ephemeral
   * @param {Uint8Array} echo
   * @param {boolean} isDone
   */
  sendHello({ id, framer, offer }, ephemeral, echo, isDone) {
    const { core } = this
    const capabilities = this.capabilities() | SESSION_STREAMS | TAKES_PARTS
    const frame = framer.writeHello({ capabilities, ephemeral, echo, isDone })
    offer?.sent.set(toHex(frame.packetId), true)
    core.paths.send(id, framer.encode(frame), true)
    return toHex(frame.packetId)
  }

  /** @param {Received} packet  a session frame for this room */
  receive(packet) {
    const id = toHex(packet.usr4)
    const candidate = this.candidates.get(id)
    const [kind] = packet.message
    if (kind === SEALED) {
      this.onSealed(candidate, packet)
    } else if (kind === HELLO) {
      const { core } = this
      const { clock, id: peerId } = core
      if (candidate?.hellos.wait(clock.now())) return core.count('drop_hello')
      const hello = (candidate?.framer ?? new Framer(this.packer, peerId, id)).readHello(packet)
      const sender = hello && this.follow(id, packet)
      if (!sender?.hellos.take(clock.now())) return core.count('drop_hello')
      this.claims.set(id, HAS_SESSIONS)
      this.onHello(sender, hello)
    } else if (kind === REFUSE && candidate) {
      this.onRefusal(candidate, toHex(packet.message.subarray(1)))
    }
  }

  /**
   * @param {Candidate} candidate
   * @param {string} packetId  of the HELLO
   */
  onRefusal(candidate, packetId) {
    if (packetId === candidate.checkId) {
      this.onGoodbye(candidate, GOODBYE)
    } else if (candidate.offer?.sent.has(packetId)) {
      candidate.offer = null
      this.claims.set(candidate.id, HAS_SESSIONS)
      if (!candidate.channel) this.room.lose(candidate.id)
    }
  }

  /**
   * @param {Candidate} candidate
   * @param {Hello} hello
   */
  onHello(candidate, hello) {
    const { ephemeral, echo, isDone } = hello
    const { offer } = candidate
    const isCurrent = () => candidate.channel && isEqual(candidate.channel.cipher.theirs, ephemeral)
    if (!isCurrent() && offer && isEqual(echo, offer.keys.publicKey)) {
      this.startSession(candidate, hello)
    }
    if (isCurrent()) {
      if (!isDone) this.sendHello(candidate, candidate.channel.cipher.ours, ephemeral, true)
    } else if (isEqual(echo, NO_ECHO)) {
      if (!offer) return this.offer(candidate, ephemeral)
      if (offer.echo !== NO_ECHO) offer.echo = ephemeral
      this.sendHello(candidate, offer.keys.publicKey, ephemeral, false)
    }
  }

  // --- sessions ---

  /**
   * @param {Candidate} candidate
   * @param {Hello} hello
   */
  startSession(candidate, hello) {
    const { publicKey, capabilities } = hello
    const { core, traffic } = this
    const { id, framer, offer, place } = candidate
    let cipher
    try {
      cipher = framer.deriveCipher(offer.keys, hello)
    } catch {
      return core.count('drop_hello')
    }
    if (candidate.channel) this.endSession(candidate, 'the peer started a new session')
    const peer = this.room.meet(id, place, { reliable: true, publicKey, capabilities })
    core.paths.noteDelay(id, core.clock.now() - offer.sinceMs)
    candidate.offer = null
    candidate.hasLeft = false
    const isSessionRoom = this.packer.rules.publishes === false
    candidate.channel = new Channel(cipher, core.clock, {
      send: (frame, isReliable) => traffic.transmit(peer, framer, frame, isReliable),
      carrier: () => traffic.callTo(peer),
      maxDatagram: () => (isSessionRoom ? core.paths.requestMtu(id) : core.paths.maxDatagram(id)),
      timeouts: core.timeouts,
      acknowledged: timeoutMs => core.paths.noteAck(id, timeoutMs),
      doubt: () => core.paths.doubt(id),
      deliver: content => traffic.deliver(peer, content),
      // A closed SessionRoom discards messages, so two members who leave wait for no timeout.
      isListening: () => !this.room.isClosed || isSessionRoom,
      batches: isSessionRoom,
      progress: () => this.progress.noteConfirmation(),
      refill: () => this.room.streams.pump(peer),
      count: name => core.count(name),
      end: (reason, isGoodbye) => {
        if (isGoodbye) return this.onGoodbye(candidate, reason)
        this.endSession(candidate, reason)
        candidate.hasLeft = false
        this.consider(candidate)
      }
    })
    this.checkLater(candidate)
  }

  /**
   * Asks a member whether it has left.
   * @param {Candidate} candidate
   */
  checkLater(candidate, afterMs = CHECK_MS) {
    const { channel } = candidate
    candidate.cancelCheck = this.core.clock.after(afterMs, () => {
      if (candidate.channel !== channel) return
      const { ours, theirs } = channel.cipher
      candidate.checkId = this.sendHello(candidate, ours, theirs, true)
      this.checkLater(candidate)
    })
  }

  /**
   * @param {Candidate} candidate
   * @param {string} reason
   */
  onGoodbye(candidate, reason) {
    this.endSession(candidate, reason)
    candidate.hasLeft = true
    this.core.paths.release(this.room.id, candidate.id)
  }

  /**
   * @param {Candidate | undefined} candidate
   * @param {Received} packet
   */
  onSealed(candidate, packet) {
    const plain = candidate?.channel?.cipher.open(packet)
    if (plain && candidate.channel.isConfirmation(plain)) {
      this.core.paths.confirm(candidate.id, packet.sender)
    }
    if (plain) return candidate.channel.receive(plain)
    this.core.count('drop_sealed')
    if (candidate && !candidate.channel && !candidate.hasLeft) this.offer(candidate, NO_ECHO)
  }

  /**
   * @param {Candidate} candidate
   * @param {string} reason
   */
  endSession(candidate, reason) {
    const peer = this.room.peers.get(candidate.id)
    for (const message of candidate.channel?.close() ?? []) this.traffic.fail(peer, message, reason)
    candidate.channel = null
    candidate.checkId = undefined
    if (candidate.cancelCheck) candidate.cancelCheck()
    this.room.lose(candidate.id)
    this.progress.notifySoon()
  }
}
