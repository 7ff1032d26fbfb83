/** Keeps the access token current, by calling the application's function. */

import { warnOnce } from '../base/warn.js'
import { Token } from '../wire/token.js'

const TICK_MS = 1000
const RETRY_MS = 1000
const RETRY_MAX_MS = 30_000
const CALLBACK_MS = 30_000
const AWAY_MS = 8000 // without a refusal; history repeats one every five seconds, unless we are idle
const RENEW_AT = 0.8 // of the time that a token has left

/** @typedef {string | (() => string | Promise<string>)} TokenOption */

export class Credential {
  /** @type {Token | null} */
  token = null
  /** @type {Set<() => void>} */
  watchers = new Set() // called after each call of the function
  isAwaited = false // its first call, or the first after an outage, has not ended
  isAway = false // the server was unreachable, and has not judged our token since
  isRenewing = false
  /** @type {unknown} */
  failure // what its last call threw
  #isOwed = false // a call that begins after the outage
  #rejectedMs = -Infinity
  #renewMs = 0 // on the wall clock, which also runs during a suspend
  #earliestMs = 0
  #pauseMs = RETRY_MS
  #clock
  #source

  /**
   * @param {TokenOption | Token | undefined} given
   * @param {import('../base/clock.js').Clock} clock
   */
  constructor(given, clock) {
    this.#clock = clock
    if (typeof given === 'function') {
      this.#source = given
      this.isAwaited = true
      clock.every(TICK_MS, () => this.#renewIfDue())
      this.#renewIfDue()
    } else if (given) {
      this.token = given instanceof Token ? given : new Token(given)
    }
  }

  /** Returns whether a refusal of the token is early: the function needs the network too. */
  renewAfterOutage() {
    if (this.#source && this.isAway) {
      this.isAwaited = this.#isOwed = true
      this.#renewMs = this.#earliestMs = 0
      this.#renewIfDue()
    }
    this.isAway = false
    return this.isAwaited
  }

  /** A node has refused the token. Asks for another, with backoff; returns false if it cannot. */
  reject() {
    const nowMs = this.#clock.now()
    // The function has probably failed for want of the network, which has just returned.
    if (this.failure && nowMs - this.#rejectedMs > AWAY_MS) {
      this.#earliestMs = 0
      this.#pauseMs = RETRY_MS
    }
    this.#rejectedMs = nowMs
    this.#renewMs = 0
    if (this.#source) this.#renewIfDue()
    return Boolean(this.#source)
  }

  /**
   * Makes a failure of the token function the cause of an error.
   * @template {Error} T
   * @param {T} error
   */
  addCause(error) {
    if (this.failure) error.cause = this.failure
    return error
  }

  async #renewIfDue() {
    const clock = this.#clock
    if (this.isRenewing || clock.time() < this.#renewMs || clock.now() < this.#earliestMs) return
    const isRetry = clock.now() < this.#earliestMs + RETRY_MAX_MS && !this.#renewMs
    this.#pauseMs = isRetry ? Math.min(2 * this.#pauseMs, RETRY_MAX_MS) : RETRY_MS
    this.isRenewing = true
    this.#isOwed = false
    try {
      this.token = new Token(await this.#call())
      this.failure = undefined
      const leftMs = this.token.expiresMs - clock.time() // negative if our clock is ahead
      this.#renewMs = clock.time() + (leftMs > 0 ? RENEW_AT * leftMs : RETRY_MAX_MS)
    } catch (error) {
      this.failure = error
      this.#renewMs = 0
      warnOnce(`the token function failed and will be called again: ${error}`)
    }
    this.isRenewing = false
    this.isAwaited = this.#isOwed && this.#renewMs === 0
    this.#earliestMs = this.isAwaited ? 0 : clock.now() + this.#pauseMs
    clock.after(0, () => this.watchers.forEach(watcher => watcher())) // not after close()
  }

  #call() {
    return new Promise((resolve, reject) => {
      this.#clock.after(CALLBACK_MS, () => reject(new Error('it did not return in time')))
      Promise.resolve().then(this.#source).then(resolve, reject)
    })
  }
}
