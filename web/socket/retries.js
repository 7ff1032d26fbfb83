// Keeps a pair whose punches fail from repeating them every minute.

import { NAT } from 'socket:network'

const PUNCHING = [NAT.STRATEGY_TRAVERSAL_OPEN, NAT.STRATEGY_TRAVERSAL_CONNECT]
const FALLBACK_ATTEMPTS = 2 // with this count, the peer takes the introducer as its relay
const PAUSE_HEARTBEATS = 60

/**
 * 0.5.4 removes an idle relayed partner, and punches again at the next introduction. The two ends
 * do so at different times, so a NAT that forgets quickly makes each attempt fail. After two
 * failures, a pair gets one attempt in PAUSE_HEARTBEATS, until either end has another address.
 * @param {Core} core
 */
export function pauseFailingPunches(core) {
  const introduce = core._onIntro.bind(core)
  core._onIntro = (packet, port, address, data, progress) => {
    const { requesterPeerId, natType, address: itsAddress } = packet.message
    const mayPunch = PUNCHING.includes(NAT.connectionStrategy(core.natType, natType))
    if (mayPunch && !core.getPeer(requesterPeerId)) {
      const key = `punch ${core.address} ${itsAddress} ${requesterPeerId}`
      const heartbeats = core.gate.get(key) ?? 0
      const hasFailed = progress?.attempts >= FALLBACK_ATTEMPTS
      if (hasFailed) core.gate.set(key, heartbeats + PAUSE_HEARTBEATS)
      else if (heartbeats > PAUSE_HEARTBEATS) progress = { attempts: FALLBACK_ATTEMPTS }
    }
    return introduce(packet, port, address, data, progress)
  }
}
