// Repeats a NAT discovery that hangs.

import { waitOneTick, warnOnce } from './base.js'
import { canSpare, isSilent, skipEntries } from './servers.js'

const DISCOVERY_TICKS = 4 // a NAT discovery normally takes one second
const OFFLINE_TICKS = 30 // after that long without a response, fewer pings spare the battery
const OFFLINE_PING_TICKS = 4
const PAUSED = 'paused'

export async function supervise(core, entries) {
  let ticks = 0
  while (!core.closing) {
    try {
      skipEntries(entries, entry => isSilent(core, entry))
      const isDiscovering = !core.natType || core.reflectionId || core.reflectionStage
      ticks = isDiscovering ? ticks + 1 : 0
      if (ticks > DISCOVERY_TICKS) {
        ticks = 0
        await repeatDiscovery(core, entries)
        continue
      }
    } catch (error) {
      warnOnce('a check of the servers failed, and will be repeated.', error)
    }
    await waitOneTick(core)
  }
}

/** A NAT discovery hangs if the entry that it probes has died, and in 0.5.4 if a pong is lost. */
async function repeatDiscovery(core, entries) {
  // Any ID stops the peer's own attempts, which multiply while no entry responds.
  core.reflectionId = PAUSED
  core.reflectionStage = 0
  core._clearTimeout(core.reflectionFirstReponderTimeout) // Socket spells it this way

  // 0.5.4 pings its entries only once, so it would miss a network that comes up late.
  const askedMs = Date.now()
  const isDead = entry => entry.lastUpdate < askedMs
  let ticks = 0
  do {
    if (ticks < OFFLINE_TICKS || ticks % OFFLINE_PING_TICKS === 0) {
      for (const entry of entries) core.ping(entry, false, { message: {} })
    }
    await waitOneTick(core)
    ticks += 1
    const hasSucceeded = core.reflectionId !== PAUSED
    if (hasSucceeded || core.closing) return
  } while (!canSpare(entries, isDead))
  skipEntries(entries, isDead)

  // The discovery needs one entry that it has never probed.
  for (const other of core.peers) other.probed = 0
  core.reflectionId = null
  core.lastUpdate = 0
  core.requestReflection()
}
