// Asks each entry who is in our rooms. One poll covers many rooms, and renews our memberships.

import { Buffer } from 'socket:buffer'
import { randomBytes } from 'socket:crypto'
import { findAt, isHeartbeat, isOnline, splitInto, steadyMs } from '../base/base.js'
import { Line } from './line.js'
import { POLL_TOKEN_BYTES, ROOMS_PER_POLL, decodeRosters, encodePoll, isRosters } from './polls.js'
import { isLost } from './servers.js'
import { TAKES_POLLS } from './verdict.js'

const POLL_TIMEOUT_MS = 750

export class Rosters {
  line = new Line()
  #core
  #entries
  /** @type {Map<Entry, number>} */
  #cookies = new Map()
  /** @type {Map<Entry, Map<string, Roster>>} by room */
  #rosters = new Map()
  /** @type {Map<string, (rosters: Map<number, Roster>) => void>} by the token of an open poll */
  #readers = new Map()

  /**
   * @param {Core} core
   * @param {Entry[]} entries
   */
  constructor(core, entries) {
    this.#core = core
    this.#entries = entries
  }

  /** @type {(entry: Entry, pong: Decoded) => void} */
  readPong(entry, pong) {
    if (pong.message.rejected === undefined) this.#cookies.set(entry, pong.clock)
  }

  /** @returns {Entry[]} */
  listPolled() {
    const takesPolls = entry => entry.verdict.features & TAKES_POLLS && this.#cookies.has(entry)
    return this.#entries.filter(entry => takesPolls(entry) && !isLost(this.#core, entry))
  }

  /** @type {(entry: Entry, room: RoomIds) => Roster | undefined} from the last poll */
  find(entry, room) {
    return this.#rosters.get(entry)?.get(keyOfRoom(room))
  }

  /**
   * A poll shows that an entry responds, so the identities of a server take turns to get the ping.
   * Each pong still shows our endpoint, and brings a cookie that outlasts two heartbeats.
   * @type {Wrapper}
   */
  skipSparePings = async (ping, to, withRetry, fields, socket) => {
    const isSpare = isHeartbeat(fields) && to === this.#findResting(to?.address)
    if (!isSpare || !to) return ping(to, withRetry, fields, socket)
  }

  /** @type {(address: string) => Entry | undefined} the identity with the newest pong */
  #findResting(address) {
    const siblings = this.#entries.filter(each => each.address === address)
    const isSound = each => this.#rosters.get(each)?.size > 0 && each.verdict.isAdmitted
    if (siblings.length < 2 || !siblings.every(isSound) || this.line.isLossy) return undefined
    const [newest] = siblings.sort((a, b) => b.verdict.lastPongMs - a.verdict.lastPongMs)
    const ageMs = steadyMs() - newest.verdict.lastPongMs
    return ageMs < this.#core.config.keepalive + POLL_TIMEOUT_MS ? newest : undefined
  }

  forget() {
    this.#rosters.clear()
  }

  /** Resolves when each entry has responded, or has failed twice. It then has no rosters. */
  async refresh() {
    const polled = isOnline() && this.#core.natType ? this.listPolled() : []
    for (const entry of this.#entries) if (!polled.includes(entry)) this.#rosters.delete(entry)
    await Promise.all(polled.map(entry => this.#refreshAt(entry)))
  }

  /** @param {Entry} entry */
  async #refreshAt(entry) {
    const rosters = new Map()
    const polls = listPolls(this.#core)
    const pollTwice = async rooms => {
      const isAnswered = await this.#poll(entry, rooms, rosters)
      this.line.note(isAnswered)
      if (isAnswered || this.#core.closing) return
      // It may have restarted, or we may have moved.
      if (rooms === polls[0]) this.#core.ping(entry, false, { message: {} })
      await this.#poll(entry, rooms, rosters)
    }
    await Promise.all(polls.map(pollTwice))
    this.#rosters.set(entry, rosters)
  }

  /**
   * Adds the response to `found`, and resolves with whether it covers all the rooms.
   * @type {(entry: Entry, rooms: RoomIds[], found: Map<string, Roster>) => Promise<boolean>}
   */
  async #poll(entry, rooms, found) {
    const token = randomBytes(POLL_TOKEN_BYTES).toString('hex')
    const keys = rooms.map(keyOfRoom)
    const data = await encodePoll(rooms, token, this.#cookies.get(entry))
    let timer
    const isAnswered = await new Promise(resolve => {
      timer = this.#core._setTimeout(() => resolve(false), POLL_TIMEOUT_MS)
      this.#readers.set(token, rosters => {
        for (const [position, roster] of rosters) found.set(keys[position], roster)
        if (keys.every(key => found.has(key))) resolve(true)
      })
      this.#core.send(data, entry.port, entry.address)
    })
    this.#core._clearTimeout(timer)
    this.#readers.delete(token)
    return isAnswered
  }

  /** @type {Wrapper} */
  takeRosters = async (onSync, packet, port, address) => {
    if (!isRosters(packet)) return onSync(packet, port, address)
    if (!findAt(this.#entries, { address, port })) return
    const { token, rosters } = decodeRosters(packet)
    // It replaces a pong, without which the peer would discover its NAT anew.
    if (this.#readers.has(token)) this.#core.lastUpdate = Date.now()
    this.#readers.get(token)?.(rosters)
  }
}

/** @type {(room: RoomIds) => string} */
export function keyOfRoom({ clusterId, subclusterId }) {
  return [clusterId, subclusterId].map(id => Buffer.from(id).toString('base64')).join(' ')
}

/** @type {(core: Core) => RoomIds[][]} the rooms of each poll */
function listPolls({ clusters }) {
  const decode = id => Buffer.from(id, 'base64')
  return Object.entries(clusters).flatMap(([cluster, rooms]) => {
    const toIds = room => ({ clusterId: decode(cluster), subclusterId: decode(room) })
    return splitInto(Object.keys(rooms).map(toIds), ROOMS_PER_POLL)
  })
}
