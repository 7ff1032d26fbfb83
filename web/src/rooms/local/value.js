/** The local copy of one onValue(): the record of the last version that came from the server. */

import sodium from 'libsodium-wrappers'

/** @internal */
export class ValueCopy {
  /** @type {string | undefined} */
  #text // as in the file
  #copy
  #register

  /**
   * @param {import('./copy.js').Copy} copy
   * @param {import('../values/register.js').Register} register
   */
  constructor(copy, register) {
    this.#copy = copy
    this.#register = register
  }

  /**
   * The version, with `synced` false. A deletion is none, because null must come from the server.
   * @returns {Promise<import('../values/schema.js').ValueOf | null>}
   */
  async load() {
    const { name, packer } = this.#register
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
   * @param {import('../values/register.js').Reading} reading
   */
  save({ record }) {
    if (!record?.bytes) return this.#copy.remove()
    const text = sodium.to_base64(record.bytes)
    const isSaved = text === this.#text && this.#copy.exists
    if (isSaved || !this.#copy.mayReplace) return
    this.#text = text
    this.#copy.replace(text)
  }
}
