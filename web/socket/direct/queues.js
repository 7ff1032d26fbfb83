// The limits of the messages that wait for receipts.

export const SHORT_QUEUE_BYTES = 256_000 // beyond it, an emit waits
export const QUEUE_BYTES = 24_000_000 // two messages of the largest size, with their headers
const ALL_QUEUES_BYTES = 200_000_000 // a photo of 1 MB for each of 150 members

/**
 * Gives up whole queues until the others fit. Silent members must not crowd out those who respond,
 * and a file must not crowd out a chat.
 * @param {import('./channel.js').Channel[]} channels
 */
export function limitQueues(channels) {
  let totalBytes = channels.reduce((sum, channel) => sum + channel.waitingBytes, 0)
  if (totalBytes <= ALL_QUEUES_BYTES) return
  const longestFirst = [...channels].sort((a, b) => b.waitingBytes - a.waitingBytes)
  const isHoarding = channel => channel.isSilent && channel.waitingBytes > SHORT_QUEUE_BYTES
  for (const channel of [...longestFirst.filter(isHoarding), ...longestFirst]) {
    if (totalBytes <= ALL_QUEUES_BYTES) return
    totalBytes -= channel.waitingBytes
    channel.giveUp()
  }
}
