// Follows whether the servers admit the program.

import { waitOneTick, warnOnce } from './base.js'
import { isSilent } from './servers.js'

/** Renews the token, and tells the program if all servers that respond refuse it. */
export async function watchAdmission(core, entries, credential) {
  let reported
  for (; !core.closing; await waitOneTick(core)) {
    const live = entries.filter(entry => !isSilent(core, entry))
    const refusals = live.map(entry => entry.refusal).filter(Boolean)
    const isShutOut = refusals.length > 0 && refusals.length === live.length
    const isAdmitted = live.some(entry => entry.isAdmitted)
    const code = credential.token ? refusals[0] : 'token_missing'
    if (isAdmitted) reported = undefined
    if (isAdmitted && refusals.length > 0) warnOnce('only some servers admit this program.')
    if (isShutOut && code !== reported && Date.now() >= credential.awaitedUntilMs) {
      reported = code
      reportRefusal(core, code)
    }
    for (const entry of live) entry.pingIfInDoubt(core)
    credential.renewIfDue(refusals.length > 0, () => {
      for (const entry of entries) entry.offerNewToken(core)
    })
  }
}

/** It is asynchronous, so that a listener that throws does not end the caller's loop. */
async function reportRefusal(core, code) {
  const remedy = "Give connect() a valid `token`, or ask the server's operator."
  const error = new Error(`the server does not admit this program (${code}). ${remedy}`)
  warnOnce(error.message)
  core.onError(Object.assign(error, { name: 'AccessError', code }))
}

/** A server forgets the rooms of a peer that it has not admitted. */
export function joinAgain(core, entry) {
  if (!core.natType) return
  core.ping(entry, false, { message: { natType: core.natType, isConnection: true } })
  for (const room of Object.values(core.clusters).flatMap(Object.values)) {
    core.join(room.sharedKey, room)
  }
}
