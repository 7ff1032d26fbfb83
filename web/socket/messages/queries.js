// Hands each query to the program once.
//
// rc.8 notes a query only after it has encoded the answer, or the copies that it passes on. That
// takes a task for each hash, and the copy from a server's other identity often arrives meanwhile.

const QUESTION = '1' // in `usr4`

/** @returns {Wrapper} for `_onQuery` */
export function skipCopiesOfQueries() {
  /** @type {Set<string>} the IDs of those that the peer is handling */
  const pending = new Set()
  return async (onQuery, packet, ...rest) => {
    if (packet.usr4.toString() !== QUESTION) return onQuery(packet, ...rest)
    const id = packet.packetId.toString('hex')
    if (pending.has(id)) return undefined
    pending.add(id)
    return onQuery(packet, ...rest).finally(() => pending.delete(id))
  }
}
