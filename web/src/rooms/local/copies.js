/** Hands out the local copies of one room, for the option `localFirst`. */

import { describeNames } from '../arguments.js'
import { Copy } from './copy.js'
import { ListCopy } from './list.js'
import { ValueCopy } from './value.js'

/** @internal */
export class RoomCopies {
  /** @type {WeakMap<import('../values/register.js').Register, ValueCopy>} */
  #values = new WeakMap()
  #open

  /**
   * @param {import('../../network.js').Network} network
   * @param {string} roomId
   * @param {Uint8Array} roomKey
   */
  constructor(network, roomId, roomKey) {
    /** @param {unknown[]} label */
    this.#open = (...label) => new Copy(network, roomId, roomKey, label)
  }

  /**
   * Listeners share a copy only if they have the same names and the same `latest`.
   * @param {import('../arguments.js').Names} names
   * @param {number} [latest]
   */
  openList(names, latest) {
    const copy = this.#open('list', [...names.values()].sort(), latest ?? null)
    return new ListCopy(copy, latest, `watch(${describeNames(names)})`)
  }

  /** @param {import('../values/register.js').Register} register  whose listeners share the copy */
  openValue(register) {
    if (!this.#values.has(register)) {
      this.#values.set(register, new ValueCopy(this.#open('value', register.name), register))
    }
    return this.#values.get(register)
  }
}
