// The module that applications import. It sends only to the peers that the application names, and to those introduced to it.
process.env.JSREF_NETS ??= '0.0.0.0/0'
process.env.SRPNODE_REFERENCE ??= '0.5.4'
const { api, events, makeDgram, Encryption, Packet, sha256 } = await import('../load.mjs')

function refusePublicServers (peer) {
  // Hole punching opens further sockets, after socket-relay.js has removed `config.peers`.
  if (peer.isListening) return
  if (!peer.config.peers) throw new Error('Pass the output of `srpnode info --json` as `peers`.')
}

let dgram = makeDgram({ address: '0.0.0.0', onPeer: refusePublicServers })

/** Gives the following peers other sockets, such as those of the model. */
export function useDgram (other) {
  dgram = other
}

const network = options => api(options, events, dgram)

export { network, Encryption, Packet, sha256 }
