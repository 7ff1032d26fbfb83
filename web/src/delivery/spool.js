/** Keeps the events of the outbox in the state, so that they survive a restart. */

import sodium from 'libsodium-wrappers'
import { decode } from '../wire/packet.js'

const PREFIX = 'outbox/'
const SEED_BYTES = 32

/** @typedef {import('../wire/packing.js').Packer} Packer */

/**
 * @typedef {object} Spooled
 * @property {string} [key]  in the state, once it is stored
 * @property {string} event
 * @property {Packer} packer
 * @property {import('../wire/packet.js').Packet[]} packets
 * @property {number | null} expiresMs  since 1970
 * @property {boolean} [mark]  Archive.find() can find it
 * @property {{replaces: string, partial: boolean}} [snapshot]  only the log takes it
 */

export class Spool {
  number = 0 // in the newest key

  /**
   * @param {import('./state.js').State} state
   * @param {(keys: import('../wire/seal.js').KeyPair) => Packer} createPacker
   */
  constructor(state, createPacker) {
    this.state = state
    this.createPacker = createPacker
  }

  get isDurable() {
    return Boolean(this.state.storage)
  }

  /** The events of earlier runs, oldest first. Throws StateError. */
  load() {
    const stored = this.state.list(PREFIX).sort(([a], [b]) => Number(a) - Number(b))
    this.number = Math.floor(Number(stored.at(-1)?.[0] ?? 0))
    return stored.map(([number, value]) => this.read(PREFIX + number, value))
  }

  /**
   * @param {string} key
   * @param {any} stored
   * @returns {Spooled}
   */
  read(key, stored) {
    try {
      const { event, expiresMs, mark, snapshot, sharedKey, datagrams } = stored
      const keys = sodium.crypto_sign_seed_keypair(sodium.from_base64(sharedKey))
      const packer = this.createPacker(keys)
      const packets = datagrams.map(text => decode(sodium.from_base64(text)))
      if (!packer.payloadOf(packets)) throw new RangeError('the event does not open')
      return { key, event, packer, packets, expiresMs, mark, snapshot }
    } catch {
      throw this.state.damaged(key)
    }
  }

  /** @param {Spooled} entry */
  async store(entry) {
    const { event, expiresMs, mark, snapshot, packer, packets } = entry
    const sharedKey = sodium.to_base64(packer.sealer.keys.privateKey.subarray(0, SEED_BYTES))
    const datagrams = packets.map(({ datagram }) => sodium.to_base64(datagram))
    const { tabs } = this.state
    const key = (entry.key = PREFIX + ++this.number + (tabs ? `.${tabs.id}` : ''))
    const value = { event, expiresMs, mark, snapshot, sharedKey, datagrams }
    await this.state.commit(key, value)
    tabs?.post({ type: 'stored', key, value })
  }

  /** @param {Spooled} entry */
  remove({ key }) {
    this.state.note(key, null)
    this.state.tabs?.post({ type: 'removed', key })
  }
}
