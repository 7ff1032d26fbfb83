// Keeps a pair whose punches fail from repeating them every minute. It serves the pairs
// whose introductions have no mark for direct/postponed.js.

import { NAT } from 'socket:network'
import { findAt } from '../base/base.js'

const PUNCHING = [NAT.STRATEGY_TRAVERSAL_OPEN, NAT.STRATEGY_TRAVERSAL_CONNECT]
export const FALLBACK_ATTEMPTS = 2 // with this count, the peer takes the introducer as its relay
const FALLBACK_MS = 3000 // by then the peer has taken the relay
const PAUSE_HEARTBEATS = 60

/**
 * 0.5.4 removes an idle relayed partner, and punches again at the next introduction. The two ends
 * do so at different times, so a NAT that forgets quickly makes each attempt fail. After two
 * failures, a pair gets one attempt in PAUSE_HEARTBEATS, until either end has another address.
 *
 * A NAT may show each entry another address. The end behind it then pauses first, and takes the
 * relay at once. So our punch has also failed if the partner arrives through the relay meanwhile.
 * @type {(core: Core, entries: Entry[]) => Wrapper}
 */
export function pauseFailingPunches(core, entries) {
  const countFailure = (peerId, key) => {
    const partner = core.getPeer(peerId)
    const isDirect = partner && !partner.proxy && !findAt(entries, partner)
    if (!isDirect) core.gate.set(key, (core.gate.get(key) ?? 0) + PAUSE_HEARTBEATS)
  }

  return (introduce, ...values) => {
    const [packet, port, address, data, progress] = values
    const { requesterPeerId: peerId, natType, address: itsAddress } = packet.message
    const isTrying = () => core.gate.has(`CONN${peerId}`) // the peer ignores further introductions
    const needsPunch = PUNCHING.includes(NAT.connectionStrategy(core.natType, natType))
    if (progress || !needsPunch || core.getPeer(peerId)) return introduce(...values)
    const key = `punch ${core.address} ${itsAddress} ${peerId}`
    if (core.gate.get(key) > PAUSE_HEARTBEATS) {
      return introduce(packet, port, address, data, { attempts: FALLBACK_ATTEMPTS })
    }
    const wasTrying = isTrying()
    const attempt = introduce(packet, port, address, data)
    if (isTrying() && !wasTrying) core._setTimeout(() => countFailure(peerId, key), FALLBACK_MS)
    return attempt
  }
}
