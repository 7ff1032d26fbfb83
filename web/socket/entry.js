// What we know of one identity of a server.

import { randomBytes } from 'socket:crypto'
import { joinAgain } from './admission.js'

const REFUSALS = 5 // in a row, because the first pongs after a start say "not admitted" too
const REFLECTION_ID_BYTES = 6
const CODES = {
  3: 'token_invalid',
  4: 'token_expired',
  5: 'token_revoked',
  6: 'subject_full',
  7: 'node_full'
}

/**
 * One identity of a server. Anybody can forge a pong, so a pong without our random challenge can
 * only put the entry in doubt. We then send the challenge once a tick, until a pong with it admits
 * us, or REFUSALS such pongs refuse us. Private fields stay out of the saved state.
 */
export class Entry {
  #shippedId
  #challenge = randomBytes(REFLECTION_ID_BYTES).toString('hex')
  #isInDoubt = false
  #refusals = 0
  #code

  constructor(node) {
    // An entry without `clusters` causes a TypeError. Without `lastUpdate: 0`, the peer keeps
    // probing the first entry, even if only others respond.
    Object.assign(this, node, { clusters: {}, lastUpdate: 0 })
    this.#shippedId = node.peerId
    // The peer moves an entry to any sender that claims its ID. That sender would get our proofs.
    for (const [key, value] of Object.entries({ address: node.address, port: node.port })) {
      Object.defineProperty(this, key, { get: () => value, set() {} })
    }
  }

  /** The code of a lasting refusal. Servers up to 0.14.0 seldom tell it. */
  get refusal() {
    return this.#refusals >= REFUSALS ? (this.#code ?? 'denied') : undefined
  }

  get isAdmitted() {
    return this.#refusals === 0 && !this.#isInDoubt
  }

  isShippedId(peerId) {
    return peerId === this.#shippedId
  }

  isEchoedIn(pong) {
    return pong.message.reflectionId === this.#challenge
  }

  /** A server that has not admitted us responds to a ping by asking for the token. */
  ping(core) {
    core.ping(this, false, { message: { reflectionId: this.#challenge } })
  }

  pingIfInDoubt(core) {
    if (this.#isInDoubt) this.ping(core)
  }

  offerNewToken(core) {
    if (this.#refusals > 0) this.#doubt(core)
    this.#refusals = 0
  }

  readPong(core, pong) {
    const { responderPeerId, rejected } = pong.message
    const isRefused = showsRefusal(pong)
    if (rejected !== undefined) this.#code = CODES[pong.usr1[0]]

    if (this.isEchoedIn(pong)) {
      // A server that is installed again has new IDs. The peer would not use it as a relay.
      this.peerId = responderPeerId
      if (!isRefused && !this.isAdmitted) joinAgain(core, this)
      this.#refusals = isRefused ? this.#refusals + 1 : 0
      this.#isInDoubt = isRefused && !this.refusal
    } else if (responderPeerId !== this.peerId || isRefused !== Boolean(this.refusal)) {
      this.#doubt(core)
    }
  }

  #doubt(core) {
    if (!this.#isInDoubt) this.ping(core)
    this.#isInDoubt = true
  }
}

/** A server's packet ID has "srp1", and later the bits "checks tokens" and "admits you". */
function showsRefusal({ packetId }) {
  return packetId.toString('latin1', 20, 24) === 'srp1' && (packetId[25] & 0b11) === 0b01
}
