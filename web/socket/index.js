/*! From srpnode 0.16.0. SPDX-License-Identifier: Apache-2.0 */
// Connects a Socket application to your own servers, and keeps it going when one of them is lost.
// It relies on the internals of Socket 0.5.4 and 0.6.0-rc.8.

import { watchAdmission } from './admission.js'
import { warnOnce } from './base.js'
import { Credential } from './credential.js'
import { supervise } from './discovery.js'
import { Entry } from './entry.js'
import { repeatEvents } from './events.js'
import { wrapMcast, wrapSend } from './outgoing.js'
import { leaveSilentRelays } from './partners.js'
import { copyJoin, meetInEveryRoom, watchedRooms } from './rooms.js'
import { DISCOVERY_ENTRIES, onServerPong } from './servers.js'
import { start } from './start.js'

const CORE_METHODS = ['mcast', 'ping', 'requestReflection', 'send', '_clearTimeout', '_setTimeout']
let calls = 0

/**
 * @typedef {object} Emitter
 * @property {(event: string, listener: (...values: any[]) => unknown) => unknown} on
 * @property {(event: string, value: any, options?: object) => Promise<any>} emit
 */
/** @typedef {Emitter & {peerId: string, [key: string]: any}} Member */
/** @typedef {Emitter & {peers: Map<string, Member>, [key: string]: any}} Room */
/** @typedef {Emitter & {subcluster(options: object): Promise<Room>, [key: string]: any}} Peer */
/** @typedef {string | (() => string | Promise<string>)} Token */

/**
 * Use this in place of `network(options)`.
 *
 * @param {object} options those of `network()`, or a saved state
 * @param {object[]} nodes the output of `srpnode info --json`
 * @param {{token?: Token}} [access] for a private server
 * @returns {Promise<Peer>} the peer that `network()` returns. A refusal fires its `#error`.
 */
export async function connect(options, nodes, access) {
  if (!Array.isArray(nodes) || nodes.length < DISCOVERY_ENTRIES) {
    throw new TypeError('connect() needs two entries or more: pass all of `srpnode info --json`')
  }
  const credential = new Credential(access?.token)
  const entries = nodes.map(node => new Entry(node))
  calls += 1
  const isFirstCall = calls === 1
  const { peer, core } = await start(options, entries)
  if (!core && !isFirstCall) return peer // 0.5.4 creates only one peer, and returns it again
  if (!CORE_METHODS.every(name => core?.[name])) {
    warnOnce('failover is off. Use Socket 0.5.4 or 0.6.0-rc.8, and do not call network() yourself.')
    return peer
  }

  core.getMetrics ??= async () => core.metrics // rc.8 has this method only with its worker
  onServerPong(peer, entries, (entry, pong) => entry.readPong(core, pong))
  wrapSend(core, entries, credential)
  watchAdmission(core, entries, credential)
  if (peer.peer === core) meetInEveryRoom(peer, core, entries) // only 0.5.4 has `peer.peer`
  const onJoin = join => peer.peer === core && copyJoin(peer, core, entries, join)
  wrapMcast(core, onJoin, repeatEvents(peer, core, entries))
  leaveSilentRelays(peer, core, entries)
  supervise(core, entries)
  return peer
}

/**
 * Call this right after `subcluster()`. It keeps `room.peers` empty, because 0.5.4 encrypts an
 * event once more for each member there, and keeps that member's first path for ever.
 * That disables `member.on()`, and rc.8's `room.stream()`.
 * It also lets members of 0.5.4 meet here if they have first met in another room.
 *
 * @param {Room} room
 * @returns {Map<string, Member>} everybody who has fired `#join`, by peer ID. That is no roster: it
 *   keeps those who have left, and can include peers of other rooms and applications.
 */
export function watchMembers(room) {
  const members = new Map()
  watchedRooms.set(room, members)
  room.on('#join', member => {
    members.set(member.peerId, member)
    room.peers.clear()
  })
  return members
}
