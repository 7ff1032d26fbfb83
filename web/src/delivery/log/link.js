/**
 * Decides when a client dials a log service, and what it knows of history. No I/O.
 *
 *   dialling, rechecking --accepted--> connected --storage_failed, for a while--> leaving
 *   any phase --outage, refused, lacking, off--> paused --due--> dialling
 *   paused, dialling --call, after an old refusal--> rechecking, in which calls wait for the result
 *
 * If a service refuses a token that client.js can renew, client.js dials again and reports no
 * event. The phase then stays dialling or rechecking.
 *
 * link.py is its twin, with the invariants and the meaning of each phase, ending and value of
 * `history`. Two events exist only here: 'roamed' restarts the pauses after a change of network,
 * and 'listed' brings the URLs of the services that offer history.
 */

/**
 * Each row is [first pause, factor, step, longest pause]. A pause is the one before it, times the
 * factor, plus the step.
 */
const PAUSES_MS = {
  // Short pauses let a client return within seconds after a restart of the server.
  outage: [250, 1, 250, 5000],
  // A refusal can last for days, and each attempt costs a TLS handshake.
  refused: [250, 1, 250, 30_000],
  // The application never had history. Early attempts, as in Python, would cost every visitor.
  absent: [600_000, 1, 0, 600_000],
  // The operator has turned history off, and may soon turn it on again.
  off: [2000, 1.07, 0, 600_000],
  // This is the stay: how long a client keeps a connection whose storage fails, before it tries
  // the next service. The stay grows, because each new connection opens every room again.
  storage: [9000, 1.5, 0, 3_600_000]
}
// A pause is shortened at random by up to this time, and by at most half, so that the clients of a
// restarted server do not all dial at once.
const JITTER_MAX_MS = 2500
// Only a connection that has lasted this long resets the pauses. Otherwise a service that accepts
// and then fails would be dialled four times a second.
const LASTING_MS = 5000
// For this long after a call, a refused client dials as often as in an outage, so that the call
// does not wait half a minute for a refusal that has ended.
const BUSY_MS = 30_000
// Once the storage has worked for the stay plus this time, the stay is reset. Otherwise an old
// fault could keep the client at a failing service for an hour.
const CALM_MS = 300_000

/** @type {(row: keyof typeof PAUSES_MS, pauseMs: number) => number} */
function grow(row, pauseMs) {
  const [firstMs, factor, stepMs, longestMs] = PAUSES_MS[row]
  return Math.min(Math.max(firstMs, factor * pauseMs + stepMs), longestMs)
}

export class Link {
  /** @type {'dialling' | 'rechecking' | 'connected' | 'leaving' | 'paused'} */
  phase = 'dialling' // also while the owner waits for a URL or a token
  urls = /** @type {string[]} */ ([])
  turn = 0 // counts the endings
  dueMs = -Infinity // the end of the pause
  // The URLs that have lacked history since the last connection, and whether each said "off".
  #lacking = new Map()
  #pauseMs = 0 // the last pause, before its limit for calls and its jitter
  #isRefused = false
  #connectedMs = Infinity
  #calledMs = -Infinity
  #failedMs = -Infinity // when the storage last failed
  #stayMs = grow('storage', 0)

  /** @param {boolean | null} hadHistory */
  constructor(hadHistory, random = Math.random) {
    /** @type {'unknown' | 'expected' | 'present' | 'missing' | 'unlikely' | 'absent'} */
    this.history = hadHistory ? 'expected' : 'unknown'
    this.hadHistory = hadHistory
    this.random = random
  }

  get isExpected() {
    return ['expected', 'present', 'missing'].includes(this.history)
  }

  get hasHistory() {
    return ['unknown', 'expected'].includes(this.history) ? null : this.isExpected
  }

  /** @type {(event: string, nowMs: number, urls?: string[] | null) => void} */
  handle(event, nowMs, urls) {
    const isIdle = nowMs > this.#calledMs + BUSY_MS
    const connectedMs = nowMs - this.#connectedMs
    if (event === 'accepted') {
      this.phase = 'connected'
      this.history = 'present'
      this.#lacking.clear()
      this.#isRefused = false
      this.#connectedMs = nowMs
    } else if (event === 'storage_failed') {
      if (nowMs > this.#failedMs + this.#stayMs + CALM_MS) this.#stayMs = grow('storage', 0)
      this.#failedMs = nowMs
      if (this.phase !== 'connected' || connectedMs < this.#stayMs) return
      this.#stayMs = grow('storage', this.#stayMs)
      this.phase = 'leaving'
    } else if (['outage', 'refused', 'lacking', 'off'].includes(event)) {
      this.phase = 'paused'
      this.turn++
      this.#learn(event, urls[0])
      this.#isRefused = event === 'refused' || this.history === 'missing'
      this.#connectedMs = Infinity
      this.dueMs = nowMs + this.#choosePauseMs(connectedMs > LASTING_MS, isIdle)
    } else if (event === 'due') {
      if (this.phase === 'paused') this.phase = 'dialling'
    } else if (event === 'call') {
      this.#calledMs = nowMs
      if (this.phase === 'connected') this.#stayMs = grow('storage', 0) // the next service may work
      if (this.#isRefused && isIdle && this.hasHistory !== false) this.phase = 'rechecking'
    } else if (event === 'roamed') {
      if (this.history !== 'absent') this.#pauseMs = 0
    } else if (event === 'listed') {
      if (!this.isExpected && urls?.length === 0) this.history = 'absent'
      else if (!this.isExpected && !this.urls.length) this.history = 'unknown'
      this.urls = urls ?? [] // null until the services are known
    }
  }

  /** @type {(ending: string, url: string) => void} one service does not overrule another */
  #learn(ending, url) {
    const isLacking = ending === 'lacking' || ending === 'off'
    if (isLacking) this.#lacking.set(url, ending === 'off')
    const lackAll = isLacking && this.urls.every(each => this.#lacking.has(each))
    const haveAllFailed = this.#lacking.size && this.turn >= this.urls.length
    const wasAbsent = this.hadHistory === false && !isLacking
    if (lackAll && (!this.isExpected || [...this.#lacking.values()].includes(true))) {
      if (this.history !== 'absent') this.#pauseMs = 0
      this.history = 'absent'
    } else if (this.isExpected && (isLacking || this.history === 'missing')) {
      this.history = lackAll ? 'missing' : 'present'
    } else if (this.history === 'unknown' && (haveAllFailed || wasAbsent)) this.history = 'unlikely'
  }

  /** @type {(isAfresh: boolean, isIdle: boolean) => number} */
  #choosePauseMs(isAfresh, isIdle) {
    const absent = [...this.#lacking.values()].includes(true) ? 'off' : 'absent'
    const row = this.history === 'absent' ? absent : this.#isRefused ? 'refused' : 'outage'
    this.#pauseMs = grow(row, isAfresh ? 0 : this.#pauseMs)
    const longestMs = PAUSES_MS[row === 'refused' && !isIdle ? 'outage' : row].at(-1)
    const pauseMs = Math.min(this.#pauseMs, longestMs)
    return pauseMs - this.random() * Math.min(pauseMs / 2, JITTER_MAX_MS)
  }
}
