/** The errors that rooms add to those of the lower layer. */

import { ClosedError, NetworkError } from '../base/errors.js'

/** @internal */
export const DAILY_LIMIT =
  'this address has stored too much today; the operator can raise history_source_bytes'

/** @internal */
export const closedRoom = () => new ClosedError('this room is closed: join it again')

/** The event is neither stored nor queued, so the application may send it again. */
export class NotAcceptedError extends NetworkError {
  name = 'NotAcceptedError'

  /**
   * @param {string} message
   * @param {string} [code]  such as 'quota', 'denied', 'outbox_full', 'too_large' or 'no_history'
   */
  constructor(message, code = '') {
    super(message)
    this.code = code
  }
}

/** Events need history, and the server has none for this application. */
export class NoHistoryError extends NotAcceptedError {
  name = 'NoHistoryError'

  /** @param {string} message */
  constructor(message) {
    super(message, 'no_history')
  }
}

/** The server has not confirmed the event yet. The client keeps trying: do not send it again. */
export class StillQueuedError extends NetworkError {
  name = 'StillQueuedError'

  /**
   * @param {string} message
   * @param {import('./schema.js').RoomEvent<string, any, null>} event
   */
  constructor(message, event) {
    super(message)
    this.event = event
  }
}

/** The server no longer has some events that a reader has not read. */
export class GapError extends NetworkError {
  name = 'GapError'
  /** @type {'expired' | 'restored' | ''} the cause, where it is certain */
  code = ''
}
