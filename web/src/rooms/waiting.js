/** Waits that a signal or a timeout ends. */

const { setImmediate } = globalThis // an application's tests may install fake timers later

/** @type {WeakMap<AbortSignal, Set<() => void>>} */
const callbacksOf = new WeakMap() // Node.js warns of more than ten listeners for one signal

/**
 * Calls back when a signal is aborted, or at once if it is. Returns the function that cancels.
 * @param {AbortSignal | undefined} signal
 * @param {() => void} callback
 * @returns {() => void}
 */
export function onAbort(signal, callback) {
  if (signal?.aborted) callback()
  if (!signal || signal.aborted) return () => {}
  const callbacks = callbacksOf.get(signal) ?? watchSignal(signal)
  callbacks.add(callback)
  return () => void callbacks.delete(callback)
}

/** @param {AbortSignal} signal */
function watchSignal(signal) {
  const callbacks = new Set()
  callbacksOf.set(signal, callbacks)
  signal.addEventListener('abort', () => callbacks.forEach(each => each()), { once: true })
  return callbacks
}

/**
 * Rejects with the signal's reason as soon as it is aborted.
 * @template T
 * @param {Promise<T>} promise
 * @param {AbortSignal} [signal]
 * @returns {Promise<T>}
 */
export function abortable(promise, signal) {
  if (!signal) return promise
  return new Promise((resolve, reject) => {
    const cancel = onAbort(signal, () => reject(signal.reason))
    promise.then(resolve, reject).finally(cancel)
  })
}

/**
 * Calls back at the timeout or the abort. Returns the function that cancels.
 * @param {import('../base/clock.js').Clock} clock
 * @param {import('./arguments.js').Wait} wait
 * @param {() => void} callback
 */
export function onExpiry(clock, { timeoutMs, signal }, callback) {
  let isCancelled = false // a simulated clock cannot cancel
  const expire = () => isCancelled || callback()
  const cancelTimer = Number.isFinite(timeoutMs) && clock.after(timeoutMs, expire)
  const cancelAbort = onAbort(signal, callback)
  return () => {
    isCancelled = true
    if (cancelTimer) cancelTimer()
    cancelAbort()
  }
}

/**
 * Returns whether a condition was met in time. Throws the signal's reason.
 * @param {import('../base/waiters.js').Waiters} waiters  which are notified of its changes
 * @param {() => unknown} isMet
 * @param {import('./arguments.js').Wait} wait
 */
export async function until(waiters, isMet, { timeoutMs, signal }) {
  const cancel = onAbort(signal, () => waiters.notifySoon())
  const isDone = await waiters.until(() => Boolean(signal?.aborted || isMet()), timeoutMs)
  cancel()
  signal?.throwIfAborted()
  return isDone
}

/** Lets Node.js handle pending signals. Its loop is certain to poll only between two immediates. */
export async function pollSignals() {
  if (!setImmediate) return
  await new Promise(resolve => setImmediate(resolve))
  await new Promise(resolve => setImmediate(resolve))
}
