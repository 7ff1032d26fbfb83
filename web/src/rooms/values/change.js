/** One call on a value: what it makes of the version before it, and how it ends. */

import { isEqual } from '../../base/bytes.js'
import { StalledError } from '../../base/errors.js'
import { encode } from '../data.js'
import { UnknownOutcomeError, toPayload } from './layout.js'

const NO_RESULT =
  'the function of updateValue() returned nothing: return the new data, also after changing it ' +
  'in place. To remove the value, use deleteValue()'
const NO_ASYNC =
  'the function of updateValue() must not be async: await what it needs before the call'
const PUSHED =
  "the function of updateValue() returned its list's new length, as push() does: return the list"

/** @typedef {Uint8Array | ((data: any) => any) | null} Edit  a payload, a function, or a read */

/**
 * What a call makes of the data before it. Without a payload, it stores nothing.
 * @typedef {{payload?: Uint8Array | null, error?: unknown}} Effect
 */

/**
 * @typedef {object} Outcome
 * @property {import('./schema.js').ValueOf | null} [value]
 * @property {unknown} [error]  any value can be thrown, so the presence of this key counts
 * @property {import('./register.js').Reading} [kept]  the reading that it returns as it is
 */

/** @internal */
export class Call {
  /** @type {string | null} the head named by a request with this change, which may be stored */
  replaces = null
  conflicts = 0
  isPreviewed = false // its function's last run was for a listener, so it has no outcome
  /** @type {(outcome: Outcome) => void} */
  end
  /** @type {(job: () => void) => void} */
  #post
  /** @type {{before: Uint8Array, effect: Effect} | null} unless it was for a preview */
  #lastRun = null
  #edit

  /**
   * @param {Edit} edit
   * @param {object} [handle]
   * @param {boolean} [allowsExpired]
   */
  constructor(edit, handle, allowsExpired = false) {
    this.allowsExpired = allowsExpired
    this.#edit = edit
    this.isChange = edit !== null
    this.handle = handle
    /** @type {PromiseWithResolvers<Outcome>} */
    const { promise, resolve } = Promise.withResolvers()
    this.ended = promise
    this.end = resolve
    this.#runJobs()
  }

  /**
   * The payload that a listener sees while the change is pending.
   * @param {() => any} readData
   */
  preview(readData) {
    return this.#apply(readData, true).payload
  }

  /**
   * The function sees its own caller's AsyncLocalStorage, and not another's.
   * @param {() => any} readData
   * @returns {Promise<Effect>}
   */
  applyAsCaller(readData) {
    return new Promise(resolve => this.#post(() => resolve(this.#apply(readData, false))))
  }

  /**
   * What the caller must see when this error ends the call.
   * @param {any} error
   * @param {import('./register.js').Register} register
   */
  explain(error, { log, name }) {
    if (this.replaces) {
      const problem = `the change of the value '${name}' may or may not be stored`
      const reason = error?.message ?? error
      return new UnknownOutcomeError(`${problem} (${reason}): read the value before you repeat it`)
    }
    if (error instanceof StalledError && this.conflicts && log.connection) {
      const problem = `other members changed the value '${name}' first, ${this.conflicts} times`
      return new StalledError(`${problem}: raise timeoutMs, or use events for so many changes`)
    }
    return error
  }

  /**
   * For the same data, a preview reuses the last run. So does an attempt, if that stored nothing.
   * @param {() => any} readData
   * @param {boolean} isPreview
   * @returns {Effect}
   */
  #apply(readData, isPreview) {
    if (typeof this.#edit !== 'function') return { payload: this.#edit }
    if (!isPreview) this.isPreviewed = false
    try {
      const data = readData()
      const before = encode(data)
      const last = this.#lastRun
      const isReusable = last && (isPreview || !last.effect.payload)
      if (isReusable && isEqual(last.before, before)) return last.effect
      const effect = run(this.#edit, data)
      this.isPreviewed = isPreview
      this.#lastRun = isPreview ? null : { before, effect }
      return effect
    } catch (error) {
      return { error }
    }
  }

  async #runJobs() {
    for (;;) {
      const job = await new Promise(resolve => (this.#post = resolve))
      job()
    }
  }
}

function refuseDataField() {
  throw new TypeError('the function of updateValue() gets the data itself: leave out `.data`')
}

/** @type {(edit: (data: any) => any, data: any) => Effect} */
function run(edit, data) {
  try {
    return { payload: update(edit, data) }
  } catch (error) {
    return { error }
  }
}

/**
 * The new payload, or null if the data stays the same.
 * @param {(data: any) => any} edit
 * @param {any} data
 */
function update(edit, data) {
  const before = encode(data) // the function may change it in place
  // `list?.data ?? []`, as in a listener, would silently wipe the list.
  if (Array.isArray(data)) Object.defineProperty(data, 'data', { get: refuseDataField })
  const result = edit(data)
  if (result === undefined) throw new TypeError(NO_RESULT)
  if (typeof result?.then === 'function') throw new TypeError(NO_ASYNC)
  if (Array.isArray(data) && result === data.length && !isEqual(encode(data), before)) {
    throw new TypeError(PUSHED)
  }
  const payload = toPayload(result)
  return isEqual(payload, before) ? null : payload
}
