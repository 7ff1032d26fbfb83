// Whether one entry admits the program.

import { TICK_MS, steadyMs } from '../base/base.js'

const REFUSALS = 5 // in a row, because the first pongs after a start say "not admitted" too
const DENIED = 'denied' // a refusal of the token, for any reason
const QUOTA_CODE = 8
const DENIAL_CODES = {
  3: 'token_invalid',
  4: 'token_expired',
  5: 'token_revoked',
  6: 'subject_full',
  7: 'node_full'
}
// The packet ID of a server's pong has the label, its traits, and a mark with these bits.
const LABEL = 'srp1'
const FEATURES_AT = 18
const LABEL_AT = 20
const TRAITS_AT = 24
const MARK_AT = 25
const MARK_CHECKS_TOKENS = 0x01
const MARK_ADMITTED = 0x02
const MARK_CLUSTER_REFUSED = 0x20
const MARK_APPLICATION_FULL = 0x40
const MARK_FEATURES = 0x80 // without it, random bytes are in their place
export const TAKES_LISTS = 1 // a feature; core/access/verdicts.pxd has all
export const TAKES_POLLS = 4
export const AWAITS_COMMITS = 8

/**
 * The states are admitted, in doubt and refused.
 *
 * Anybody can forge a pong, so one without our challenge can only put the verdict in doubt. The
 * entry then gets the challenge once a tick. One echo without a refusal admits us, and REFUSALS
 * echoes with the same refusal refuse us. One echo is enough for the quota, which is told seldom.
 */
export class Verdict {
  /** A server forgets the rooms of a peer that it has not admitted. */
  needsJoin = false
  isInDoubt = false
  doubtedMs = 0
  lastPongMs = 0
  /** @type {number | undefined} the server's bits, such as TAKES_LISTS, from its first pong on */
  features
  #shown // the refusal in the last echo
  #refusals = 0
  #countedMs = 0
  #denialCode

  get isAdmitted() {
    return !this.#shown && !this.isInDoubt
  }

  get isDenied() {
    return this.#believed === DENIED
  }

  /** @returns {string | undefined} its code, or a general one if the server has told none */
  get refusal() {
    return this.isDenied ? (this.#denialCode ?? DENIED) : this.#believed
  }

  /** The refusal `cluster` may concern only one of several rooms. */
  get refusesAll() {
    return Boolean(this.#believed) && this.#believed !== 'cluster'
  }

  get #believed() {
    return this.#refusals >= REFUSALS ? this.#shown : undefined
  }

  doubt() {
    this.isInDoubt = true
    this.doubtedMs = steadyMs()
  }

  /** Earlier refusals say nothing about a new token or a new address. */
  reset() {
    this.#refusals = 0
    this.doubt()
  }

  /** @type {(pong: Decoded, isEchoed: boolean) => void} */
  readPong(pong, isEchoed) {
    this.lastPongMs = steadyMs()
    const shown = readRefusal(pong)
    const isNews = shown !== this.#believed
    if (pong.message.rejected === undefined) this.features = readFeatures(pong)
    else this.#denialCode = DENIAL_CODES[pong.usr1[0]]
    if (!isEchoed) {
      if (isNews) this.doubt()
      return
    }
    // A forged join can cause the mark of a refused join. A real join then clears it.
    if ((isNews || this.isInDoubt) && shown !== DENIED) this.needsJoin = true
    if (shown !== this.#shown) this.#refusals = 0
    this.#countEcho()
    if (shown === 'quota') this.#refusals = REFUSALS
    this.#shown = shown
    this.isInDoubt = Boolean(shown) && !this.#believed
  }

  /** After a pause, the line delivers many echoes at once, before we can answer with our proof. */
  #countEcho() {
    if (this.#refusals > 0 && steadyMs() - this.#countedMs < TICK_MS / 10) return
    this.#refusals += 1
    this.#countedMs = steadyMs()
  }
}

/** @type {(pong: Decoded) => boolean} */
export function showsQuota(pong) {
  return pong.message.rejected === true && pong.usr1[0] === QUOTA_CODE
}

/** @type {(pong: Decoded) => {traits: number, mark: number}} */
export function readTrailer({ packetId }) {
  const hasLabel = packetId.toString('latin1', LABEL_AT, LABEL_AT + LABEL.length) === LABEL
  return hasLabel
    ? { traits: packetId[TRAITS_AT], mark: packetId[MARK_AT] }
    : { traits: 0, mark: 0 }
}

/** @type {(pong: Decoded) => number} */
export function readFeatures(pong) {
  const [high, low] = pong.packetId.subarray(FEATURES_AT)
  return readTrailer(pong).mark & MARK_FEATURES ? (high << 8) | low : 0
}

/** @type {(pong: Decoded) => string | undefined} */
function readRefusal(pong) {
  if (showsQuota(pong)) return 'quota'
  const { mark } = readTrailer(pong)
  if (mark & MARK_CHECKS_TOKENS && !(mark & MARK_ADMITTED)) return DENIED
  if (mark & MARK_CLUSTER_REFUSED) return 'cluster'
  if (mark & MARK_APPLICATION_FULL) return 'application_full'
}
