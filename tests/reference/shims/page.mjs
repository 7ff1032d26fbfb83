// What the runtime gives each page: its network(), which in 0.5.4 has one peer, and its resolver.
// A process is one page, except in the model.
import dns from 'node:dns/promises'

process.env.JSREF_NETS ??= '0.0.0.0/0'
process.env.SRPNODE_REFERENCE ??= '0.5.4'
const { events, makeDgram, makeNetwork } = await import('../load.mjs')

function refusePublicServers (peer) {
  // Hole punching opens further sockets, after socket-relay.js has removed `config.peers`.
  if (peer.isListening) return
  if (!peer.config.peers) throw new Error('Pass the output of `srpnode info --json` as `peers`.')
}

/** `resolve(name, { family })` returns a promise of the first address, as { address, family }. */
export function makePage (dgram, resolve) {
  return { network: makeNetwork(dgram, events), resolve }
}

const sockets = makeDgram({ address: '0.0.0.0', onPeer: refusePublicServers, isRuntime: true })

export let page = makePage(sockets, dns.lookup)

/** The code that runs from now on belongs to this page. */
export function enterPage (other) {
  page = other
}
