/** What programs catch. Each text says what happened, then what to do. */

/** Base class of connection and delivery errors. */
export class NetworkError extends Error {
  name = 'NetworkError'
}

/** A key or an id has the wrong length. */
export class KeyLengthError extends NetworkError {
  name = 'KeyLengthError'
}

/** A sealed box is for another key, or was changed. */
export class SealError extends NetworkError {
  name = 'SealError'
}

/** No peers are given, or an entry describes none. */
export class NoPeersError extends NetworkError {
  name = 'NoPeersError'
}

/** The given peers did not answer in time. */
export class NotReadyError extends NetworkError {
  name = 'NotReadyError'
}

/** No way to a peer is known, or it does not answer. */
export class UnreachableError extends NetworkError {
  name = 'UnreachableError'
}

/** A URL in `peers` does not lead to the HTTP service of a node. */
export class ServiceError extends UnreachableError {
  name = 'ServiceError'

  /**
   * @param {string} message
   * @param {string} [code]  'connection', 'proxy', 'certificate', 'status', 'content',
   *   'unavailable', 'opaque' (the browser hides the response), or the service's reason for a
   *   refusal, such as 'denied'
   * @param {{cause?: unknown}} [options]
   */
  constructor(message, code = '', options = {}) {
    super(message, options)
    this.code = code
  }
}

/** The nodes refuse this peer or its cluster. The peer keeps trying. */
export class AccessError extends NetworkError {
  name = 'AccessError'

  /**
   * @param {string} message
   * @param {string} [code]  'token_missing', 'token_invalid', 'token_expired', 'token_revoked',
   *   'subject_full', 'node_full', 'quota', 'cluster' or 'application_full'
   */
  constructor(message, code = '') {
    super(message)
    this.code = code
  }
}

/** A server has another certificate than its entry says. */
export class FingerprintError extends NetworkError {
  name = 'FingerprintError'
}

/** A server has no place for another browser. */
export class FullError extends NetworkError {
  name = 'FullError'
}

/** The message is larger than peers keep. */
export class TooLargeError extends NetworkError {
  name = 'TooLargeError'
}

/** Every path drops datagrams of the size that a message needs. */
export class PathMtuError extends NetworkError {
  name = 'PathMtuError'
}

/** This peer or the other one cannot be an end of a byte stream. */
export class StreamsUnsupportedError extends NetworkError {
  name = 'StreamsUnsupportedError'
}

/** The peer has no stream server of that name, or is at its limit. */
export class StreamRefusedError extends NetworkError {
  name = 'StreamRefusedError'
}

/** A byte stream ended before all of it was transferred. */
export class StreamResetError extends NetworkError {
  name = 'StreamResetError'
}

/** An application breaks the rules, or its author has not signed it so. */
export class BundleError extends NetworkError {
  name = 'BundleError'
}

/** No event of this name came in time. */
export class SilentError extends NetworkError {
  name = 'SilentError'
}

/** An event could not leave in time. */
export class StalledError extends NetworkError {
  name = 'StalledError'
}

/** The peer is closed, or the subcluster is left. */
export class ClosedError extends NetworkError {
  name = 'ClosedError'
}

/** The outbox is full and makes no progress, so the event was not accepted. */
export class OutboxFullError extends StalledError {
  name = 'OutboxFullError'
}

/** The stored state is damaged, too new or in use, or the disk is full. */
export class StateError extends NetworkError {
  name = 'StateError'
  /** @type {string | undefined} 'no_storage' in a #warning */
  code
}

/** The environment forbids something that srpnode.js needs. */
export class PlatformError extends NetworkError {
  name = 'PlatformError'
}

/** Events were accepted, but no receiver confirmed them. */
export class DeliveryError extends NetworkError {
  name = 'DeliveryError'

  /**
   * @param {string} message
   * @param {import('../delivery/failures.js').Undelivered[]} undelivered
   */
  constructor(message, undelivered = []) {
    super(message)
    this.undelivered = undelivered
  }
}

/** The history service refused a request, or cannot be reached. */
export class HistoryError extends NetworkError {
  name = 'HistoryError'
  /** @internal */
  isOff = false // with 'no_history': the operator has turned history off
  /** @internal */
  isUnstored = false // with 'conflict': no repeat of the request has been stored either
  /** @internal */
  reason = '' // if the server does not admit this client: a code of AccessError
  /** @type {string[]} of the events that a #warning is about */
  cursors = []
  /** @internal @type {number | undefined} */
  retryMs // with 'busy': a limit that refills by itself lets the append in after this time

  /**
   * @param {string} message
   * @param {string} [code]  such as 'quota' or 'denied'
   */
  constructor(message, code = '') {
    super(message)
    this.code = code
  }
}
