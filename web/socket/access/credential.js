// Keeps the access token fresh.

import { Buffer } from 'socket:buffer'
import { TICK_MS, steadyMs, warnOnce } from '../base/base.js'

const RETRY_MAX_MS = 30_000
const RENEW_AT = 0.8 // of the time that a token has left
// ISSUER:EXPIRY:SUBJECT in at most 52 characters, a guest's /EXPIRY, and .KEY
const TOKEN = /^(?=[^/.]{1,52}[/.])([\w-]+:(\d{1,10}):[\w-]+(?:\/(\d{1,10}))?)\.([\da-f]{64})$/i

/**
 * What the next call of a function does to the current token. With `keep`, the token serves until a
 * call succeeds. With `end`, a call that fails ends it too. With `same user`, the token has come
 * after the function, which stays only if its next token is for that user.
 * @typedef {'keep' | 'end' | 'same user'} Handover
 */

/** One text or function that the program has given us, and when to call that function. */
class TokenSource {
  dueMs = 0
  earliestMs = 0
  pauseMs = TICK_MS
  awaitedUntilMs = 0
  wasRefused = false

  /**
   * @param {Function | undefined} fetch
   * @param {Handover} handover
   */
  constructor(fetch, handover) {
    this.fetch = fetch
    this.handover = handover
    this.startAfresh()
  }

  /** The next call is due at once, and a refusal is no error until that call has ended. */
  startAfresh() {
    this.earliestMs = 0
    this.pauseMs = TICK_MS
    if (this.fetch) this.awaitedUntilMs = steadyMs() + RETRY_MAX_MS
  }
}

/** The token, and its current source. */
export class TokenSupply {
  /** @type {ReturnType<typeof readToken> | null} */
  token = null
  onChange = () => {}
  onUser = () => {}
  serial = 0 // counts the sources
  /** @type {TokenSource} */
  #source

  /** @param {import('../index.js').Token} given */
  constructor(given) {
    this.use(given)
  }

  /** @returns {string | undefined} '' without a token, and undefined until a function has one */
  get user() {
    const { fetch, handover } = this.#source
    const isUnknown = fetch && (!this.token || handover === 'end')
    return isUnknown ? undefined : (this.token?.user ?? '')
  }

  get isAwaited() {
    return steadyMs() < this.#source.awaitedUntilMs
  }

  /**
   * @param {import('../index.js').Token} given
   * @param {Handover} [handover]
   */
  use(given, handover = 'keep') {
    const isFunction = typeof given === 'function'
    const token = given && !isFunction ? readToken(given) : null
    this.serial += 1
    this.#source = new TokenSource(isFunction ? given : undefined, handover)
    if (isFunction) this.onUser()
    else this.#change(token)
  }

  /**
   * Like `use()`, but a text for the current user neither ends the renewal nor shortens the access.
   * @param {import('../index.js').Token} given
   */
  offer(given) {
    const token = typeof given === 'string' && readToken(given)
    if (!token || (this.token && token.user !== this.token.user)) return this.use(given)
    this.#source.handover = 'same user'
    if (!this.token || token.expiresMs >= this.token.expiresMs) this.#change(token)
  }

  /** @param {boolean} isRefused */
  async renewIfDue(isRefused) {
    const source = this.#source
    const isDue = steadyMs() >= source.dueMs
    // A new refusal proves that the network works. Earlier calls may have failed in an outage.
    if (isDue && isRefused && !source.wasRefused && !this.isAwaited) source.startAfresh()
    source.wasRefused = isRefused
    if (!source.fetch || !(isDue || isRefused) || steadyMs() < source.earliestMs) return
    source.earliestMs = steadyMs() + RETRY_MAX_MS // in case the call hangs
    const token = await fetchToken(source.fetch)
    if (source !== this.#source) return // another user has logged in meanwhile
    source.awaitedUntilMs = 0

    if (token && source.handover === 'same user' && token.user !== this.token.user) {
      source.fetch = undefined
      return
    }
    if (token || source.handover === 'end') {
      source.handover = 'keep'
      if (token || this.token) this.#change(token)
    }
    if (token) {
      const leftMs = token.expiresMs - Date.now() // negative if our clock is ahead
      source.dueMs = steadyMs() + (leftMs > 0 ? RENEW_AT * leftMs : RETRY_MAX_MS)
      if (!isRefused) source.pauseMs = TICK_MS
    }
    source.earliestMs = steadyMs() + source.pauseMs
    source.pauseMs = Math.min(2 * source.pauseMs, RETRY_MAX_MS)
  }

  /** @param {TokenSupply['token']} token */
  #change(token) {
    this.token = token
    this.onUser()
    this.onChange()
  }
}

/** @type {(fetch: Function) => Promise<TokenSupply['token']>} */
async function fetchToken(fetch) {
  try {
    return readToken(await fetch())
  } catch (error) {
    warnOnce('the token function failed, and will be called again.', error)
    return null
  }
}

/** @type {(text: string) => {claims: string, user: string, key: Uint8Array, expiresMs: number}} */
function readToken(text) {
  const match = TOKEN.exec(String(text).trim())
  if (!match) throw new RangeError('this is no access token: pass all that `srpnode token` prints')
  const [, claims, expiry, guestExpiry = expiry, key] = match
  const expiresMs = 1000 * Math.min(Number(expiry), Number(guestExpiry))
  const [issuer, , subject] = claims.split(/[:/]/)
  return { claims, user: `${issuer}:${subject}`, key: Buffer.from(key, 'hex'), expiresMs }
}
