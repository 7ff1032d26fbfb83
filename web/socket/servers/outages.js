// Notices an outage, so that the program joins its rooms again as soon as a server responds.

import { isOnline } from '../base/base.js'
import { isSilent } from './servers.js'

/**
 * Returns a check that puts the verdicts in doubt. The joins that follow also fetch missed events.
 * @type {(core: Core, entries: Entry[]) => () => void}
 */
export function noticeOutages(core, entries) {
  let wasOnline = isOnline()
  let wereSilent = false
  return () => {
    const hasReturned = isOnline() && !wasOnline
    const areSilent = Boolean(core.natType) && entries.every(entry => isSilent(core, entry))
    if (hasReturned || (areSilent && !wereSilent)) for (const each of entries) each.verdict.doubt()
    // The peer does this after a long silence, but not once our pings have been answered.
    if (hasReturned) core.requestReflection()
    wasOnline = isOnline()
    wereSilent = areSilent
  }
}
