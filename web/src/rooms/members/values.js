/** What the application's listeners, handlers and callers get. */

import { NetworkError } from '../../base/errors.js'

/**
 * Another present member, as it was when this entry was made.
 * @template [Presence=any]
 * @typedef {object} Member
 * @property {string} id  its proven ID, as in an event's `author`
 * @property {string} device  tells apart the clients with one ID
 * @property {Presence | null} presence  its last value of setPresence()
 */

/**
 * What onBroadcast() gets.
 * @template [Data=any]
 * @template [Presence=any]
 * @template {string} [Name=string]
 * @typedef {object} Broadcast
 * @property {Name} name
 * @property {Data} data
 * @property {string} author  the sender's proven ID
 * @property {Member<Presence>} member  the sender
 */

/**
 * What a handler gets. `signal` aborts when the caller gives up or leaves.
 * @template [Data=any]
 * @template [Presence=any]
 * @typedef {Broadcast<Data, Presence> & {readonly signal: AbortSignal}} Call
 */

/**
 * @typedef {object} BroadcastOptions
 * @property {Member | string | readonly (Member | string)[]} [to]  only these entries or IDs
 * @property {boolean} [reliable]  false: no retransmission and no order, as for a cursor position
 * @property {number | string} [timeoutMs]  for the discovery, or a slow member: 30 s
 * @property {AbortSignal} [signal]  ends that wait
 */

/** @typedef {'not_found' | 'no_handler' | 'busy' | 'failed' | 'left' | 'timeout'} CallCode */

/** A call has no result. A handler throws `new CallError(text)` to send the text to its caller. */
export class CallError extends NetworkError {
  name = 'CallError'

  /**
   * @param {string} message
   * @param {CallCode} [code]  'not_found', 'no_handler' or 'busy' if the handler did not run,
   *   'failed' if it threw, and 'left' or 'timeout' if it may have run
   */
  constructor(message, code = 'failed') {
    super(message)
    this.code = code
  }
}
