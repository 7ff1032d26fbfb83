// The module that applications import. It sends only to the peers that the application names, and to those introduced to it.
import { page } from './page.mjs'

// A static import would choose the version before page.mjs has set its default.
const { Cache, Encryption, NAT, Packet, sha256 } = await import('../load.mjs')

const network = options => page.network(options)

export { network, Cache, Encryption, NAT, Packet, sha256 }
export default network
