/**
 * Our calls to other members.
 *
 *     waiting --a link responds and has space--> sent --result, error, or end of the link--> ended
 *
 * A timeout or a signal ends either state, and tells the handler of a sent call.
 * Invariant: a call is sent once, on one link, so it runs at most once.
 */

import { fromHex, toText } from '../../base/bytes.js'
import { ClosedError } from '../../base/errors.js'
import { oneLine } from '../../base/text.js'
import * as data from '../data.js'
import { BACKLOG_BYTES } from './links.js'
import { CallError } from './values.js'
import * as wire from './wire.js'

export const PENDING_MAX = 1024
export const PENDING_BYTES_MAX = 64_000_000
const LOOKUP_MS = 1000
const LOOKUP_MAX_MS = 4000
const REASONS = {
  not_found:
    'was not found: check that it runs, has called handle() and has the same room.fingerprint. ' +
    'A client cannot call itself',
  no_handler: 'has no such handler: check the name in its handle()',
  busy: 'has too many calls in progress: try again later, with fewer at once',
  failed: 'failed to handle it: see its log, or let its handler throw a CallError with a text',
  left: 'left before it responded, and the call may have run',
  timeout: 'did not respond in time, and the call may have run or may yet: see timeoutMs'
}

/** @typedef {import('./links.js').Link} Link */
/** @typedef {import('./links.js').Target} Target */

class Pending {
  /** @type {Link | null} while its handler may be running */
  link = null
  lookupDueMs = 0
  lookupPauseMs = LOOKUP_MS
  hasEnded = false

  /**
   * @param {object} owner
   * @param {Target} target
   * @param {string} name
   * @param {Uint8Array} payload
   */
  constructor(owner, target, name, payload) {
    this.owner = owner
    this.target = target
    this.name = name
    this.payload = payload
    const { promise, resolve, reject } = Promise.withResolvers()
    this.result = promise
    this.resolve = resolve
    this.reject = (/** @type {unknown} */ error) => {
      this.hasEnded = true
      reject(error)
    }
  }

  /** @param {import('./values.js').CallCode} code */
  explain(code) {
    const member = this.target.id.slice(0, 8)
    return new CallError(`call '${this.name}': the member ${member} ${REASONS[code]}`, code)
  }
}

/** @internal */
export class Caller {
  /** @type {Map<number, Pending>} */
  #pending = new Map()
  #pendingBytes = 0
  #number = 0
  #room
  #links
  #waiting
  #clock
  #reach

  /**
   * @param {import('../../session_room.js').SessionRoom} room
   * @param {import('./links.js').Links} links
   * @param {import('./waiting.js').Waiting} waiting
   * @param {import('../../base/clock.js').Clock} clock
   * @param {import('./reach.js').Reach} reach
   */
  constructor(room, links, waiting, clock, reach) {
    this.#reach = reach
    this.#room = room
    this.#links = links
    this.#waiting = waiting
    this.#clock = clock
  }

  /**
   * @param {Target} target
   * @param {string} name
   * @param {Uint8Array} body
   * @param {import('./waiting.js').Terms} terms
   */
  async call(target, name, body, terms) {
    const number = this.#admit(name)
    const call = new Pending(terms.owner, target, name, wire.encode(wire.CALL, number, name, body))
    const queue = target.device ?? target.id
    const attempt = () => this.#tryToSend(call)
    const stopWatching = this.#waiting.onExpiry(terms, () =>
      call.reject(terms.signal?.aborted ? terms.signal.reason : this.#expire(call))
    )
    this.#pending.set(number, call)
    this.#pendingBytes += call.payload.length
    try {
      this.#waiting.add(queue, attempt)
      return await call.result
    } finally {
      this.#pending.delete(number)
      this.#pendingBytes -= call.payload.length
      this.#waiting.remove(queue, attempt)
      stopWatching()
      if (call.link) {
        this.#links.send(call.link, wire.encode(wire.CANCEL, number))
        this.#room.bundle(call.link.peer)
      }
    }
  }

  /**
   * @param {Link} link
   * @param {wire.Frame} frame
   */
  takeResponse(link, { kind, number, name, body }) {
    const call = this.#pending.get(number)
    if (call?.link !== link) return
    call.link = null
    if (kind === wire.RESULT) call.resolve(data.decode(body))
    else if (name === 'no_handler' || name === 'busy') call.reject(call.explain(name))
    else if (!body.length) call.reject(call.explain('failed'))
    else call.reject(new CallError(oneLine(toText(body.subarray(0, wire.ERROR_BYTES_MAX)))))
  }

  /** @param {Link} link */
  endLink(link) {
    for (const call of this.#pending.values()) {
      if (call.link !== link) continue
      call.link = null
      call.reject(this.#explainUnreached(call, 'left'))
    }
  }

  /** @param {object} owner */
  release(owner) {
    for (const call of this.#pending.values()) {
      if (call.owner !== owner) continue
      call.reject(new ClosedError('the room was closed during the call'))
    }
  }

  /**
   * Returns the number of a new call.
   * @param {string} name
   */
  #admit(name) {
    if (this.#pending.size >= PENDING_MAX || this.#pendingBytes >= PENDING_BYTES_MAX) {
      this.#room.count('calls_busy')
      const text = `call '${name}': ${PENDING_MAX} calls or 64 MB are pending: make fewer at once`
      throw new CallError(text, 'busy')
    }
    do this.#number = (this.#number + 1) % wire.NUMBERS
    while (this.#pending.has(this.#number))
    return this.#number
  }

  /** @param {Pending} call */
  #tryToSend(call) {
    if (call.hasEnded) return true
    const link = this.#chooseLink(call.target)
    if (!link) this.#lookUp(call)
    if (!link || this.#room.queuedBytes(link.peer) >= BACKLOG_BYTES) return false
    call.link = link
    this.#links.send(link, call.payload)
    return true
  }

  /**
   * A crashed member stays listed for a while. Its successor is newer, and responds.
   * @param {Target} target
   */
  #chooseLink(target) {
    const newestFirst = this.#links.find(target).reverse()
    return newestFirst.find(link => !this.#room.isSilent(link.peer))
  }

  /** @param {Pending} call */
  #lookUp(call) {
    const { id, device } = call.target
    if (this.#clock.now() < call.lookupDueMs || !this.#room.lookUp(device ?? fromHex(id))) return
    call.lookupDueMs = this.#clock.now() + call.lookupPauseMs
    call.lookupPauseMs = Math.min(2 * call.lookupPauseMs, LOOKUP_MAX_MS)
  }

  /** @param {Pending} call */
  #expire(call) {
    if (call.link) return this.#explainUnreached(call, 'timeout')
    if (!this.#chooseLink(call.target)) return this.#explainUnreached(call, 'not_found')
    this.#room.count('calls_busy')
    return call.explain('busy')
  }

  /**
   * Blames the member only if our own side works.
   * @param {Pending} call
   * @param {import('./values.js').CallCode} code
   */
  #explainUnreached(call, code) {
    const { obstacle } = this.#reach
    if (!obstacle) return call.explain(code)
    const fate = code === 'not_found' ? 'was not sent' : 'got no response, and may have run'
    const reason = `This client cannot find members: ${obstacle.message}`
    return new CallError(`call '${call.name}' ${fate}. ${reason}`, code)
  }
}
