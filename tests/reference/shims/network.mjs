// The module that applications import. It sends only to the peers that the application names, and to those introduced to it.
process.env.JSREF_NETS ??= '0.0.0.0/0'
const { api, events, makeDgram, Encryption, sha256 } = await import('../load.mjs')

const network = options => api(options, events, makeDgram({ address: '0.0.0.0' }))

export { network, Encryption, sha256 }
