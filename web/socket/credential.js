// Keeps the access token fresh.

import { Buffer } from 'socket:buffer'
import { TICK_MS, warnOnce } from './base.js'

const RETRY_MAX_MS = 30_000
const RENEW_AT = 0.8 // of the time that a token has left
// ISSUER:EXPIRY:SUBJECT in at most 52 characters, a guest's /EXPIRY, and .KEY
const TOKEN = /^(?=[^/.]{1,52}[/.])([\w-]+:(\d{1,10}):[\w-]+(?:\/(\d{1,10}))?)\.([\da-f]{64})$/i

/** The token, and when to call the function that supplies it. */
export class TokenSupply {
  /** @type {ReturnType<typeof readToken> | null} */
  token = null
  onChange = () => {}
  serial = 0 // counts the sources
  awaitedUntilMs = 0 // a refusal is no error during the first call of a function
  #source
  #endsOldToken = false
  #offeredUser // the function stays only if its next token is for this user
  #dueMs = 0
  #earliestMs = 0
  #pauseMs = TICK_MS

  /** @param {import('./index.js').Token} source */
  constructor(source) {
    this.use(source)
  }

  /**
   * With a function, the old token serves until a call succeeds.
   * @param {import('./index.js').Token} source
   * @param {{endsOldToken?: boolean}} [options] whether a first call that fails ends it too
   */
  use(source, { endsOldToken = false } = {}) {
    const isFunction = typeof source === 'function'
    if (!isFunction) this.#change(source ? readToken(source) : null)
    this.serial += 1
    this.awaitedUntilMs = isFunction ? Date.now() + RETRY_MAX_MS : 0
    this.#source = isFunction ? source : undefined
    this.#endsOldToken = endsOldToken
    this.#offeredUser = undefined
    this.#dueMs = 0
    this.#earliestMs = 0
    this.#pauseMs = TICK_MS
  }

  /**
   * Like `use()`, but a text for the current user neither ends the renewal nor shortens the access.
   * @param {import('./index.js').Token} source
   */
  offer(source) {
    const token = typeof source === 'string' && readToken(source)
    if (!token || (this.token && token.user !== this.token.user)) return this.use(source)
    this.#offeredUser = token.user
    this.#endsOldToken = false
    if (!this.token || token.expiresMs >= this.token.expiresMs) this.#change(token)
  }

  /** @param {boolean} isRefused */
  async renewIfDue(isRefused) {
    const isDue = isRefused || Date.now() >= this.#dueMs
    if (!this.#source || !isDue || Date.now() < this.#earliestMs) return
    this.#earliestMs = Date.now() + RETRY_MAX_MS // in case the call hangs
    const { serial } = this
    const token = await fetchToken(this.#source)
    if (serial !== this.serial) return // another user has logged in meanwhile
    if (token && this.#offeredUser && token.user !== this.#offeredUser) {
      this.#source = undefined
      this.awaitedUntilMs = 0
      return
    }

    if (token) {
      this.#offeredUser = undefined
      const leftMs = token.expiresMs - Date.now() // negative if our clock is ahead
      this.#dueMs = Date.now() + (leftMs > 0 ? RENEW_AT * leftMs : RETRY_MAX_MS)
      if (!isRefused) this.#pauseMs = TICK_MS
    }
    if (token || (this.#endsOldToken && this.token)) this.#change(token)
    this.#endsOldToken = false
    this.awaitedUntilMs = 0
    this.#earliestMs = Date.now() + this.#pauseMs
    this.#pauseMs = Math.min(2 * this.#pauseMs, RETRY_MAX_MS)
  }

  /** @param {TokenSupply['token']} token */
  #change(token) {
    this.token = token
    this.onChange()
  }
}

/** @type {(source: () => string | Promise<string>) => Promise<TokenSupply['token']>} */
async function fetchToken(source) {
  try {
    return readToken(await source())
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
