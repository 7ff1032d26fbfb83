/** What all handles of one room share within a client. */

import { deriveMembersKey, fingerprintOf } from './keys.js'
import { Positions } from './positions.js'
import { Reader } from './reader.js'
import { Sender } from './sender.js'
import { RoomStatus } from './status.js'

/** @internal */
export class SharedRoom {
  /** @type {Set<import('./room.js').Room<any>>} */
  handles = new Set() // that are open

  /**
   * @param {import('./status.js').Server} server
   * @param {import('../wire/packing.js').Packer} packer
   * @param {Uint8Array} key
   */
  constructor(server, packer, key) {
    this.server = server
    this.network = server.network
    this.packer = packer
    this.membersKey = deriveMembersKey(key)
    this.fingerprint = fingerprintOf(packer)
    this.status = new RoomStatus(server, packer.roomId, this.fingerprint)
    this.sender = new Sender(server, packer, this.status)
    this.positions = new Positions(this.network, packer.roomId)
    this.positions.touch()
  }

  /** @param {import('./arguments.js').Names} names */
  createReader(names) {
    this.status.usesEvents = true
    return new Reader(this.server, this.packer, names, this.sender.lastCursor)
  }

  /**
   * The last handle is closed, and has flushed.
   * @param {Error} [loss]  if the client gives the queued events up
   */
  async close(loss) {
    await this.sender.close(loss)
  }
}
