/** What all handles of one room share within a client. */

import { BoundedMap } from '../base/limits.js'
import { deriveMembersKey, fingerprintOf } from './keys.js'
import { RoomCopies } from './local/copies.js'
import { Members } from './members/members.js'
import { Positions } from './positions.js'
import { Reader } from './reader.js'
import { Sender } from './sender.js'
import { RoomStatus } from './status.js'
import { Values } from './values/values.js'

const EVENT_NAMES_MAX = 64

/** @internal */
export class SharedRoom {
  /** @type {Set<import('./room.js').Room<any>>} */
  handles = new Set() // that are open
  /** @type {Map<string, true>} the latest given to on(), to notice one that means a broadcast */
  eventNames = new BoundedMap(EVENT_NAMES_MAX)
  /** @type {Members | null} */
  #members = null

  /**
   * @param {import('./status.js').Server} server
   * @param {import('../wire/packing.js').Packer} packer
   * @param {Uint8Array} key
   * @param {import('./values/register.js').Setbacks} setbacks
   * @param {boolean} isLocalFirst
   */
  constructor(server, packer, key, setbacks, isLocalFirst) {
    this.server = server
    this.network = server.network
    this.packer = packer
    this.membersKey = deriveMembersKey(key)
    this.fingerprint = fingerprintOf(packer)
    this.status = new RoomStatus(server, packer.roomId, this.fingerprint)
    this.sender = new Sender(server, packer, this.status)
    this.copies = isLocalFirst ? new RoomCopies(this.network, packer.roomId, key) : null
    this.values = new Values(server, key, this.status.reads, setbacks, this.copies)
    this.positions = new Positions(this.network, packer.roomId)
    this.positions.touch()
  }

  /** @param {import('./arguments.js').Names} names */
  createReader(names) {
    this.status.usesEvents = true
    const reader = new Reader(this.server, this.packer, names, this.sender.lastCursor)
    reader.archive.onOutcome = error => this.status.reads.note(error)
    return reader
  }

  /** The client is present from the first call on, until the last handle closes. */
  useMembers() {
    this.#members ??= new Members(this.network, this.membersKey, this.eventNames, this.sender.hold)
    this.status.reach = this.#members.reach
    return this.#members
  }

  /** @param {import('./room.js').Room<any>} handle  which is closing */
  release(handle) {
    this.handles.delete(handle)
    this.#members?.release(handle)
    if (this.handles.size) return
    this.#members?.close()
    this.#members = null
    this.status.reach = null
  }

  /**
   * The last handle is closed, and has flushed.
   * @param {Error} [loss]  if the client gives the queued events up
   */
  async close(loss) {
    await this.sender.close(loss)
  }
}
