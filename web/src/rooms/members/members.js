/** This client as a present member of one room: checks arguments, and routes the messages. */

import { warnOnce } from '../../base/warn.js'
import { GOODBYE } from '../../delivery/sessions/channel.js'
import { WAIT_OPTIONS, checkFunction, checkOptions, readWait } from '../arguments.js'
import { Audience } from './audience.js'
import { Broadcaster } from './broadcaster.js'
import { Caller } from './caller.js'
import { Handlers } from './handlers.js'
import { Links, readTarget } from './links.js'
import { Reach } from './reach.js'
import { Waiting } from './waiting.js'
import * as wire from './wire.js'

const BROADCAST_OPTIONS = ['to', 'reliable', ...WAIT_OPTIONS]

/** @import { Peer } from '../../subcluster.js' */
/** @import { WaitOptions } from '../schema.js' */
/** @import { Link } from './links.js' */
/** @import { Broadcast, BroadcastOptions, Call, Member } from './values.js' */

/**
 * @param {object} owner
 * @param {WaitOptions} options
 */
function readTerms(owner, options) {
  const { timeoutMs, signal } = readWait(options)
  signal?.throwIfAborted()
  return { owner, timeoutMs, signal }
}

/**
 * Room documents the methods. An `owner` is the handle whose release() ends the wait.
 * @internal
 */
export class Members {
  /** @type {{link: Link, frame: wire.Frame}[]} */
  #held = []
  #room
  #links
  #waiting
  #audience
  #broadcaster
  #caller
  #handlers
  #hold
  #log

  /**
   * @param {import('../../network.js').Network} network
   * @param {Uint8Array} key
   * @param {Map<string, true>} eventNames
   * @param {import('../hold.js').Hold} hold
   */
  constructor(network, key, eventNames, hold) {
    const { clock } = network
    const room = network.sessionRoom(key, {
      joined: peer => this.#onJoin(peer),
      left: peer => this.#onLeave(peer),
      received: (peer, payload) => this.#onMessage(peer, payload),
      undelivered: failure => this.#onUndelivered(failure)
    })
    this.reach = new Reach(network)
    this.#room = room
    this.#hold = hold
    this.#log = network.log
    this.#links = new Links(room, clock)
    const mayBeOffline = network.state.storage && !network.log.connection
    this.#waiting = new Waiting(clock, () => room.isPeerStarting && !mayBeOffline)
    this.#audience = new Audience(room, this.#links, this.#waiting, clock, eventNames)
    this.#broadcaster = new Broadcaster(room, this.#links, this.#waiting, this.reach)
    this.#caller = new Caller(room, this.#links, this.#waiting, clock, this.reach)
    this.#handlers = new Handlers(room, this.#links)
  }

  /** @param {unknown} data */
  setPresence(data) {
    this.#links.setPresence(data)
  }

  /** @param {(members: Member[]) => unknown} callback */
  onMembers(callback) {
    checkFunction(callback, 'the callback of onMembers()')
    return this.#audience.onMembers(callback)
  }

  /**
   * @param {object} owner
   * @param {WaitOptions} [options]
   */
  waitForList(owner, options = {}) {
    checkOptions(options, WAIT_OPTIONS, 'members')
    return this.#broadcaster.waitForList(readTerms(owner, options))
  }

  /**
   * @param {object} owner
   * @param {string} name
   * @param {unknown} data
   * @param {BroadcastOptions} [options]
   */
  broadcast(owner, name, data, options = {}) {
    wire.checkName(name)
    checkOptions(options, BROADCAST_OPTIONS, 'broadcast')
    const payload = wire.encode(wire.BROADCAST, 0, name, wire.encodeBody(data))
    // `to: undefined` is refused: a member that was not found must not turn into everybody.
    const to = 'to' in options ? [options.to].flat().map(each => readTarget(each, 'to')) : undefined
    const route = { to, isReliable: options.reliable ?? true }
    return this.#broadcaster.broadcast(payload, route, readTerms(owner, options))
  }

  /**
   * @param {string | readonly string[]} names
   * @param {(broadcast: Broadcast) => unknown} callback
   */
  onBroadcast(names, callback) {
    const all = [names].flat()
    if (!all.length) throw new RangeError('the list of names is empty: pass at least one')
    all.forEach(wire.checkName)
    checkFunction(callback, 'the callback of onBroadcast()')
    if (this.#room.isPeerStarting) {
      this.#hold.begin()
      this.#waiting.add('hold', () => this.#endHoldIfKnown())
    }
    return this.#audience.onBroadcast(all, callback)
  }

  /** In an outage the events wait anyway, so their timeouts should run. */
  #endHoldIfKnown() {
    const isOver = this.#links.areWeKnown || Boolean(this.#log.problem)
    if (isOver) this.#hold.end()
    return isOver
  }

  /**
   * @param {string} name
   * @param {(call: Call) => unknown} handler
   */
  handle(name, handler) {
    wire.checkName(name)
    checkFunction(handler, 'the handler of handle()')
    this.#handlers.add(name, handler)
    return () => this.#handlers.remove(name)
  }

  /**
   * @param {object} owner
   * @param {Member | string} member
   * @param {string} name
   * @param {unknown} data
   * @param {WaitOptions} [options]
   */
  call(owner, member, name, data, options = {}) {
    const target = readTarget(member, 'member')
    wire.checkName(name)
    checkOptions(options, WAIT_OPTIONS, 'call')
    return this.#caller.call(target, name, wire.encodeBody(data), readTerms(owner, options))
  }

  /** @param {object} owner */
  release(owner) {
    this.#hold.end()
    this.#broadcaster.release(owner)
    this.#caller.release(owner)
  }

  /** Follows the release() of every owner. Queued messages are still sent. */
  close() {
    for (const link of this.#links.byPeer.values()) this.#handlers.endLink(link)
    this.#links.byPeer.clear()
    this.#waiting.close()
    this.#room.leave()
  }

  // --- what the sessions tell ---

  /** @param {Peer} peer */
  #onJoin(peer) {
    if (this.#room.isClosed) return
    this.#links.add(peer)
    this.#waiting.check()
  }

  /** @param {Peer} peer */
  #onLeave(peer) {
    this.#routeHeld()
    const link = this.#links.byPeer.get(peer)
    if (!this.#links.byPeer.delete(peer)) return
    this.#caller.endLink(link)
    this.#handlers.endLink(link)
    if (link.isListed) this.#audience.announceMembers()
  }

  /**
   * @param {Peer} peer
   * @param {Uint8Array} payload
   */
  #onMessage(peer, payload) {
    const link = this.#links.byPeer.get(peer)
    if (!link) return // we have closed
    const frame = wire.decode(payload)
    if (!frame) {
      this.#room.count('drop_member_malformed')
    } else if (this.#held.length) {
      this.#held.push({ link, frame })
    } else if (frame.kind === wire.CALL) {
      this.#held.push({ link, frame })
      queueMicrotask(() => this.#routeHeld())
    } else {
      this.#route(link, frame)
    }
  }

  /** A call waits for the messages that have arrived with it, since one may cancel it. */
  #routeHeld() {
    const held = this.#held.splice(0)
    /** @param {typeof held[0]} message */
    const keyOf = ({ link, frame }) => `${link.member.device} ${frame.number}`
    const cancelled = new Set(held.filter(({ frame }) => frame.kind === wire.CANCEL).map(keyOf))
    for (const message of held) {
      const { link, frame } = message
      const isWithdrawn = frame.kind === wire.CALL && cancelled.has(keyOf(message))
      if (isWithdrawn) this.#room.count('calls_withdrawn')
      else if (this.#links.byPeer.has(link.peer)) this.#route(link, frame)
    }
  }

  /**
   * @param {Link} link
   * @param {wire.Frame} frame
   */
  #route(link, frame) {
    if (frame.kind === wire.PRESENCE) {
      this.#links.takePresence(link, frame)
      this.#audience.announceMembers()
    } else if (!link.isListed) {
      this.#room.count('drop_unreliable') // nothing else can overtake the first presence
    } else if (frame.kind === wire.BROADCAST) {
      this.#audience.takeBroadcast(link, frame)
    } else if (frame.kind === wire.PACE) {
      this.#links.takePace(link, frame)
      this.#waiting.check()
    } else if (frame.kind === wire.CALL) {
      this.#handlers.takeCall(link, frame)
    } else if (frame.kind === wire.CANCEL) {
      this.#handlers.cancel(link, frame.number)
    } else {
      this.#caller.takeResponse(link, frame)
    }
  }

  /**
   * A call reports its own failure, and presence is sent again in the next session.
   * @param {import('../../delivery/failures.js').Undelivered} failure
   */
  #onUndelivered({ value, reason }) {
    if (value[0] !== wire.BROADCAST) return
    this.#room.count('broadcasts_unconfirmed')
    if (reason === GOODBYE) return
    warnOnce(
      'a member lost its connection, and may have missed broadcasts: ' +
        'use send() for data that must arrive'
    )
  }
}
