// Keeps the access token fresh.

import { Buffer } from 'socket:buffer'
import { TICK_MS, warnOnce } from './base.js'

const RETRY_MAX_MS = 30_000
const RENEW_AT = 0.8 // of the time that a token has left
// ISSUER:EXPIRY:SUBJECT in at most 52 characters, a guest's /EXPIRY, and .KEY
const TOKEN = /^(?=[^/.]{1,52}[/.])([\w-]+:(\d{1,10}):[\w-]+(?:\/(\d{1,10}))?)\.([\da-f]{64})$/i

/** The token, and when to call the function that supplies it. */
export class Credential {
  token = null
  awaitedUntilMs = 0 // a refusal is no error during the first call
  #source
  #dueMs = 0
  #earliestMs = 0
  #pauseMs = TICK_MS

  constructor(source) {
    if (typeof source === 'function') {
      this.#source = source
      this.awaitedUntilMs = Date.now() + RETRY_MAX_MS
    } else if (source) {
      this.token = readToken(source)
    }
  }

  async renewIfDue(isRefused, onToken) {
    const isDue = isRefused || Date.now() >= this.#dueMs
    if (!this.#source || !isDue || Date.now() < this.#earliestMs) return
    this.#earliestMs = Date.now() + RETRY_MAX_MS // in case the call hangs
    try {
      this.token = readToken(await this.#source.call(undefined))
      const leftMs = this.token.expiresMs - Date.now() // negative if our clock is ahead
      this.#dueMs = Date.now() + (leftMs > 0 ? RENEW_AT * leftMs : RETRY_MAX_MS)
      if (!isRefused) this.#pauseMs = TICK_MS
      onToken()
    } catch (error) {
      warnOnce('the token function failed, and will be called again.', error)
    }
    this.awaitedUntilMs = 0
    this.#earliestMs = Date.now() + this.#pauseMs
    this.#pauseMs = Math.min(2 * this.#pauseMs, RETRY_MAX_MS)
  }
}

function readToken(text) {
  const match = TOKEN.exec(String(text).trim())
  if (!match) throw new RangeError('this is no access token: pass all that `srpnode token` prints')
  const [, claims, expiry, guestExpiry = expiry, key] = match
  return {
    claims,
    key: Buffer.from(key, 'hex'),
    expiresMs: 1000 * Math.min(Number(expiry), Number(guestExpiry))
  }
}
