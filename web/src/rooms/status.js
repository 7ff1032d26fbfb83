/** Says whether a room works now, and if not, why. */

import { AccessError, StalledError } from '../base/errors.js'
import { warnOnce } from '../base/warn.js'
import { isTransient } from '../delivery/log/connection.js'
import { NoHistoryError } from './errors.js'
import { ReadHealth } from './read_health.js'

const FIELDS = ['code', 'message', 'membersProblem']
const WAITING_MAX = 64 // changes for a slow listener, which then gets only the newest

/** @typedef {import('./schema.js').Status} Status */
/** @typedef {import('./listener.js').Listener<Status>} Listener */

/** @type {(code: Status['code'], message: string) => Status} */
const toStatus = (code, message) => Object.freeze({ ok: code === 'online', code, message })

/** @param {import('../base/errors.js').HistoryError} error */
function statusOf(error) {
  if (error.code === 'quota') return toStatus('quota', error.message)
  return toStatus(isTransient(error) ? 'offline' : 'denied', error.message)
}

const ONLINE = toStatus('online', 'online')
const CONNECTING = toStatus('connecting', 'connecting to the server')
export const CLOSED = toStatus('closed', 'the room is closed')

/** What all rooms of a client know of the server. @internal */
export class Server {
  #logged = new Set() // the codes of the problems since it was last online

  /**
   * @param {import('../network.js').Network} network
   * @param {string} application
   */
  constructor(network, application) {
    this.network = network
    this.application = application
  }

  /** Why a call must fail, unless waiting is likely to help. */
  findObstacle() {
    return this.network.log.isSettled ? this.findLastObstacle() : null
  }

  /** For a status: the same, even while the client is asking whether that still holds. */
  findLastObstacle() {
    const { core, log } = this.network
    if (log.connection) return null
    if (log.isUsed && core.access.refusal) return core.credential.addCause(core.access.refusal)
    if (!log.isUsed || log.isAbsent || log.isMissing) return this.#explainNoHistory()
    if (!log.refusal) return null
    const { code, message, reason } = log.refusal
    return core.credential.addCause(new AccessError(message, reason || code))
  }

  /** @param {number} timeoutMs */
  explainStall(timeoutMs) {
    const { code, message } = this.status
    const reason = code === 'offline' ? message : 'check the connection'
    return new StalledError(`the server did not respond within ${timeoutMs} ms: ${reason}`)
  }

  #explainNoHistory() {
    if (!this.network.log.isUsed) {
      return new NoHistoryError(
        "events need the server's history: pass its URL, such as 'https://node.example.org', " +
          'instead of a host name, and leave the setting `history` on'
      )
    }
    const name = JSON.stringify(this.application)
    return new NoHistoryError(
      `the server stores no events for the application ${name}. Check that name, or add these ` +
        "lines to the server's configuration and run `srpnode reload` there:\n\n" +
        `[[application]]\nname = ${name}\nhistory = "7d"`
    )
  }

  /** @returns {Status} */
  get status() {
    const { log, problem } = this.network
    if (log.connection) return ONLINE
    const obstacle = this.findLastObstacle()
    const refusal = [obstacle, problem].find(each => each instanceof AccessError)
    if (refusal) return toStatus('denied', refusal.message)
    if (!obstacle && log.isRenewing) return CONNECTING
    if (obstacle && !problem) return toStatus('no_history', obstacle.message)
    const failure = obstacle ? problem : (log.problem ?? problem)
    return failure ? toStatus('offline', failure.message) : CONNECTING
  }

  /**
   * Logs each kind of problem once for all rooms, and then its end.
   * @param {Status} status
   */
  logOnce({ ok, code, message }) {
    if (ok) {
      if (this.#logged.size) console.warn('srpnode: online again')
      this.#logged.clear()
    } else if (code !== 'connecting' && !this.#logged.has(code)) {
      console.warn(`srpnode: ${code}: ${message}`)
      this.#logged.add(code)
    }
  }
}

/** @internal */
export class RoomStatus {
  /** @type {Set<Listener>} */
  listeners = new Set()
  usesEvents = false // a room that only meets members does not miss history
  /** @type {import('./members/reach.js').Reach | null} while the room uses members */
  reach = null
  #logged = '' // the room's own problem, until its queue is empty

  /**
   * @param {Server} server
   * @param {string} roomId
   * @param {string} fingerprint
   */
  constructor(server, roomId, fingerprint) {
    this.server = server
    this.roomId = roomId
    this.fingerprint = fingerprint
    this.reads = new ReadHealth(server.network.clock)
    this.current = this.#find()
  }

  get #queue() {
    return this.server.network.publisher.promised.queues.get(this.roomId)
  }

  /** @returns {Status} */
  #find() {
    const status = this.#findForEvents()
    const failure = this.reach?.review(this.server.status)
    if (!failure) return status
    const shown = this.usesEvents || this.#queue ? status : toStatus(failure.code, failure.message)
    return Object.freeze({ ...shown, membersProblem: failure.message })
  }

  #findForEvents() {
    const { network, status } = this.server
    const needsHistory = this.usesEvents || this.#queue
    const isServed = network.online || network.standby.isActive
    if (status.code === 'no_history' && !needsHistory) return isServed ? ONLINE : CONNECTING
    if (!status.ok) return status
    const reading = this.reads.problem ? statusOf(this.reads.problem) : status
    if (!this.#queue) return reading
    const { refusal, limit } = this.#queue
    const { hasEngineFailed, problem } = network.publisher.appender
    if (refusal) return toStatus(refusal.code === 'quota' ? 'quota' : 'denied', refusal.message)
    if (limit) return toStatus('quota', limit.message)
    return hasEngineFailed && problem ? toStatus('offline', problem.message) : reading
  }

  update() {
    const status = this.#find()
    if (FIELDS.every(field => status[field] === this.current[field])) return
    this.current = status
    for (const listener of this.listeners) {
      if (listener.size < WAITING_MAX) listener.put(status)
      else listener.replace(status)
    }
  }

  logIfUnheard() {
    const { code, membersProblem, message, ok } = this.current
    // A listener may look only at `ok`.
    if (membersProblem) warnOnce(`this client cannot find members: ${membersProblem}`)
    if (!this.#queue && !this.reads.problem) this.#logged = ''
    const { status } = this.server
    if (this.listeners.size || (status.code === 'no_history' && code !== 'no_history')) return
    this.server.logOnce(status)
    if (ok || !status.ok || this.#logged === code || message === membersProblem) return
    this.#logged = code
    console.warn(`srpnode: the events of room ${this.fingerprint} wait: ${message}`)
  }
}
