// What `sent()` can wait for, and the errors of `sent()` and `emit()`.
//
// Whoever sends a message registers the result of its `emit()` here, with the message's outcome.

export const MESSAGE_BYTES = 8_000_000 // as in srpnode's own clients

/** The text for each code. Any outcome but `confirmed` is such a code. */
const SEND_ERRORS = {
  too_large: 'A message may have at most 8 MB. Shrink it, or split it into several.',
  outbox_full: 'Too many events wait for a server. Await sent(peer), and emit this one again.',
  unconfirmed: 'No server has confirmed an event, so it may be lost. Emit it again.',
  expired: "The event's ttl has passed before a server confirmed it. Emit it again if needed.",
  closed: 'The peer has closed, so its unconfirmed events wait for the next start.'
}

/** @type {WeakMap<object, () => Promise<string | Error>>} */
const sendings = new WeakMap()

/**
 * @param {object} subject a peer, or the result of an `emit()`
 * @param {() => Promise<string | Error>} awaitOutcome resolves to `confirmed`, to a code of the
 *   table above, or to the error for `sent()`
 */
export function trackSending(subject, awaitOutcome) {
  sendings.set(subject, awaitOutcome)
}

/** @type {(subject: unknown) => Promise<void>} */
export async function awaitSending(subject) {
  const awaitOutcome = sendings.get(/** @type {object} */ (await subject))
  if (!awaitOutcome) {
    throw new TypeError('sent() needs the result of `await connect()`, or that of an emit()')
  }
  const outcome = await awaitOutcome()
  if (outcome instanceof Error) throw outcome
  if (outcome !== 'confirmed') throw makeSendError(outcome)
}

/** @type {(code: string, text?: string) => Error} */
export function makeSendError(code, text = SEND_ERRORS[code]) {
  return Object.assign(new Error(text), { code })
}

/** @param {number} bytes of a payload, before it is sealed */
export function checkMessageSize(bytes) {
  if (bytes > MESSAGE_BYTES) throw makeSendError('too_large')
}
