/**
 * Who a page is, for the mesh of its subcluster: its key and its endpoint, signed by itself, with a
 * tag that only members can make.
 */

import sodium from 'libsodium-wrappers'
import { fromHex, toBytes, toHex } from '../base/bytes.js'
import { BoundedMap } from '../base/limits.js'
import { positionOf } from './links.js'
import { isAddress } from '../wire/message.js'

const AGE_MAX_MS = 3_600_000
const ACCEPTED_MAX = 4096
const SIZE_MAX = 600 // as JSON: others pass it on

/**
 * @typedef {import('./mesh.js').PeerRecord & {
 *   key: string, address: string, port: number, time: number, tag: string, signature: string
 * }} SignedRecord
 */

/** Makes and checks the records of one subcluster. */
export class Records {
  /**
   * @param {import('../core/core.js').Core} core
   * @param {import('../wire/crypto.js').KeyPair} signingKeys
   * @param {{packer: import('../wire/packing.js').Packer, peers?: Map<string, any>}} room
   */
  constructor(core, signingKeys, { packer, peers = new Map() }) {
    this.core = core
    this.signingKeys = signingKeys
    this.packer = packer
    this.members = peers
    /** @type {Map<string, true>} */
    this.accepted = new BoundedMap(ACCEPTED_MAX) // as JSON
  }

  /** @param {any} record */
  text({ id, key, address, port, time }) {
    return toBytes([toHex(this.packer.subclusterId), id, key, address, port, time].join(' '))
  }

  /** @returns {SignedRecord} */
  own() {
    const { signingKeys } = this
    const { clock, id, link } = this.core
    const { address, port } = link
    const key = toHex(signingKeys.publicKey)
    const record = { id, key, address, port, time: Math.round(clock.time()) }
    const text = this.text(record)
    return {
      ...record,
      position: positionOf(this.packer.subclusterId, signingKeys.publicKey),
      tag: toHex(this.packer.sealer.authenticate(text)),
      signature: toHex(sodium.crypto_sign_detached(text, signingKeys.privateKey))
    }
  }

  /**
   * Whether a record is right and fresh.
   * @param {any} record
   */
  accepts(record) {
    const text = JSON.stringify(record) ?? ''
    const isRight =
      text.length <= SIZE_MAX &&
      this.isFresh(record) &&
      (this.accepted.has(text) || this.isSigned(record))
    if (isRight) this.accepted.set(text, true)
    else this.core.count('drop_record')
    return isRight
  }

  /**
   * Pages take the time from their gateways, which may disagree: the clock of any member counts.
   * @param {any} record
   */
  isFresh(record) {
    const { clock, peers } = this.core
    const isFreshAt = timeMs => Math.abs(timeMs - record?.time) < AGE_MAX_MS
    const timeOf = id => clock.now() + peers.byId.get(id)?.clockOffsetMs
    return isFreshAt(clock.time()) || [...this.members.keys()].map(timeOf).some(isFreshAt)
  }

  /** @param {any} record */
  isSigned(record) {
    const { id, key, address, port, position, tag, signature } = record
    if (!isAddress(address) || !Number.isInteger(port)) return false
    if ([id, key, signature].some(each => typeof each !== 'string')) return false
    if (![id, key].every(each => /^[\da-f]{64}$/.test(each))) return false
    if (!/^[\da-f]{128}$/.test(signature)) return false
    const text = this.text(record)
    return (
      position === positionOf(this.packer.subclusterId, fromHex(key)) &&
      tag === toHex(this.packer.sealer.authenticate(text)) &&
      sodium.crypto_sign_verify_detached(fromHex(signature), text, fromHex(key))
    )
  }
}
