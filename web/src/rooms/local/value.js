/** The local copy of a value: the record of the last version that the server has sent or stored. */

import sodium from 'libsodium-wrappers'
import { positionOf } from '../../wire/logwire.js'

/** @import { Reading } from '../values/register.js' */

/** @internal */
export class ValueCopy {
  /** @type {string | undefined} */
  #text // as in the file
  #hadListener = false
  /** @type {{head?: string, connection?: unknown}} */
  #saved = {} // the version, and where it came from
  #copy
  #register

  /**
   * @param {import('./copy.js').Copy} copy
   * @param {import('../values/register.js').Register} register
   */
  constructor(copy, register) {
    this.#copy = copy
    this.#register = register
    register.watchers.add(stored => this.#saveOwn(stored))
  }

  /**
   * The version, with `synced` false. A deletion is none, because null must come from the server.
   * @returns {Promise<import('../values/schema.js').ValueOf | null>}
   */
  async load() {
    const { name, packer } = this.#register
    this.#hadListener = true
    this.#text = (await this.#copy.read()).at(0)
    try {
      const version = this.#text ? packer.unpackValue(name, sodium.from_base64(this.#text)) : null
      return version && Object.defineProperty(version, 'synced', { value: false })
    } catch {
      return null // the server's record was unreadable too
    }
  }

  /**
   * Writes nothing for the same record, as after a renewal or a reconnection.
   * @param {Reading} reading
   */
  save({ head, record }) {
    this.#saved = { head, connection: this.#register.log.connection }
    if (!record?.bytes) return this.#copy.remove()
    const text = sodium.to_base64(record.bytes)
    if (text === this.#text && this.#copy.exists) return
    this.#text = text
    this.#copy.replace(text)
  }

  /**
   * Our change counts even without a listener, as during close(). Positions from another
   * connection do not compare, because the server may have been restored.
   * @param {Reading} stored
   */
  #saveOwn(stored) {
    const { head, connection } = this.#saved
    const isOutdated =
      connection === this.#register.log.connection && positionOf(stored.head) < positionOf(head)
    if (!isOutdated && (this.#hadListener || this.#copy.exists)) this.save(stored)
  }
}
