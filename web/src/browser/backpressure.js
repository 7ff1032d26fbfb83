/** Paces senders by the send buffer of a data channel. Hidden pages run timers once a second. */

const LOW_WATER_BYTES = 32 * 1024

/**
 * Resolves once the channel can take more data, or has closed.
 * @param {RTCDataChannel | null | undefined} channel
 * @returns {Promise<void>}
 */
export async function drained(channel) {
  while (channel?.readyState === 'open' && channel.bufferedAmount > LOW_WATER_BYTES) {
    const listening = new AbortController()
    channel.bufferedAmountLowThreshold = LOW_WATER_BYTES
    // Closing a connection need not fire an event on its channels, hence the timeout.
    const timeout = AbortSignal.timeout(1000)
    await new Promise(resolve => {
      channel.addEventListener('bufferedamountlow', resolve, { signal: listening.signal })
      timeout.addEventListener('abort', resolve, { signal: listening.signal })
    })
    listening.abort()
  }
}
