// Acts on the verdicts of the servers: joins again, renews the token, and tells the program.

import { isOnline, reportError, steadyMs, warnOnce } from '../base/base.js'
import { GRACE_MS, isSilent } from '../servers/servers.js'

const TOKEN_REMEDY = "Give connect() a valid `token`, or ask the server's operator."
const OTHER_REMEDY = "It keeps trying. Ask the server's operator."

/**
 * Returns a check that settles doubts, and joins the rooms where a server may have forgotten them.
 * It runs once a tick, so forged pongs cannot cause more.
 * @type {(core: Core, entries: Entry[]) => () => void}
 */
export function rejoinWhenAdmitted(core, entries) {
  let known = {}
  let hasRejoined = false
  return () => {
    const rooms = listRooms(core)
    const added = Object.keys(rooms).filter(key => !(key in known))
    known = rooms
    // Only a later pong tells whether a server has refused a join.
    const hasJoined = hasRejoined || added.length > 0
    for (const entry of entries) {
      const { isInDoubt, doubtedMs } = entry.verdict
      const mayRespond = !isSilent(core, entry) || steadyMs() - doubtedMs < GRACE_MS
      if (mayRespond && (isInDoubt || hasJoined) && isOnline()) entry.ping(core)
    }

    const forgetful = entries.filter(entry => entry.verdict.needsJoin)
    for (const entry of forgetful) entry.verdict.needsJoin = false
    hasRejoined = forgetful.length > 0 && Boolean(core.natType)
    for (const entry of hasRejoined ? forgetful : []) {
      core.ping(entry, false, { message: { natType: core.natType, isConnection: true } })
    }
    // The first join of a room may be lost, and the next one would wait for the heartbeat.
    for (const key of hasRejoined ? Object.keys(rooms) : added) {
      core.join(rooms[key].sharedKey, rooms[key])
    }
  }
}

/** @type {(core: Core) => Record<string, {sharedKey: Uint8Array}>} by cluster and subcluster */
function listRooms({ clusters }) {
  const listIn = id => Object.entries(clusters[id]).map(([key, room]) => [`${id} ${key}`, room])
  return Object.fromEntries(Object.keys(clusters).flatMap(listIn))
}

/**
 * Returns a check that sends our challenge when no heartbeat gets a pong. A server that has used up
 * its quota ignores heartbeats, but still sends pings. A NAT discovery sends the challenge itself.
 * @type {(core: Core, entries: Entry[]) => () => void}
 */
export function askAboutQuota(core, entries) {
  let askedMs = 0
  return () => {
    const sinceMs = Math.max(askedMs, ...entries.map(entry => entry.verdict.lastPongMs))
    const isOverdue = steadyMs() - sinceMs > core.config.keepalive + GRACE_MS
    if (!isOverdue || !core.natType || core.reflectionId || !isOnline()) return
    askedMs = steadyMs()
    for (const entry of entries) entry.ping(core)
  }
}

/**
 * Returns a check that renews the token, and fires `#error` if all servers that respond refuse us.
 * @type {(core: Core, entries: Entry[], credential: TokenSupply) => () => void}
 */
export function reportRefusals(core, entries, credential) {
  let reported
  let refusedBefore = false
  return () => {
    const responds = entry => !isSilent(core, entry) || entry.verdict.refusal === 'quota'
    const verdicts = entries.filter(responds).map(entry => entry.verdict)
    const refusing = verdicts.filter(verdict => verdict.refusal)
    credential.renewIfDue(refusing.some(verdict => verdict.isDenied))

    // A ping between two heartbeats reaches only one entry, so the other verdicts may be stale.
    const isNews = refusing.length > 0 && !refusedBefore
    refusedBefore = refusing.length > 0
    if (isNews) verdicts.filter(verdict => verdict.isAdmitted).forEach(verdict => verdict.doubt())

    if (verdicts.some(verdict => verdict.isAdmitted)) {
      reported = undefined
      if (refusing.length > 0) warnOnce('only some servers admit this program.')
    }
    if (refusing.length === 0 || refusing.length < verdicts.length) return
    const [{ isDenied, refusal }] = refusing
    const code = isDenied && !credential.token ? 'token_missing' : refusal
    const report = `${code} ${credential.serial}`
    if (report === reported || (isDenied && credential.isAwaited)) return
    reported = report
    const remedy = isDenied ? TOKEN_REMEDY : OTHER_REMEDY
    const text = `the server does not admit this program (${code}). ${remedy}`
    reportError(core, text, { name: 'AccessError', code })
  }
}
