// Deletes what the peer would keep for ever.

const LEFTOVER_MS = 120_000 // the peer counts its rates for each minute

/**
 * The peer has a rate for each sender. For each former partner, 0.5.4 has a connection, and rc.8
 * the time of a comparison.
 * @param {Core} core
 */
export function dropLeftovers({ connections, peers, rates, syncs }) {
  const isOld = ms => Date.now() - ms > LEFTOVER_MS
  for (const [sender, rate] of rates) {
    if (isOld(rate.mtime)) rates.delete(sender)
  }
  for (const partner of connections?.keys() ?? []) {
    if (isOld(partner.lastUpdate) && !peers.includes(partner)) connections.delete(partner)
  }
  for (const [endpoint, comparedMs] of Object.entries(syncs ?? {})) {
    if (isOld(comparedMs)) delete syncs[endpoint]
  }
}
