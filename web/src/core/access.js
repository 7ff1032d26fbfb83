/** Proves our access token to nodes, and knows whether they admit us or why they do not. */

import { readUint, toText } from '../base/bytes.js'
import { AccessError } from '../base/errors.js'
import { BoundedMap } from '../base/limits.js'
import { EXPLANATIONS, VERDICTS, showsAdmission } from '../wire/token.js'
import { keyOf } from './peers.js'

const TICK_MS = 1000
const RETRY_MAX_MS = 30_000
const NODES_MAX = 256
const COOKIE_BYTES = 4
const RENDEZVOUS_KEEP_ALIVES = 4
const JOIN_KEEP_ALIVES = 1.25 // a refusal holds until that of the next join is due
const QUOTA_MS = 60_000 // a node at its quota responds to few pings
export const RENEWABLE = ['token_invalid', 'token_expired', 'token_revoked']
export const OF_TOKEN = [...RENEWABLE, 'token_missing']
const CLONED = 16 // a verdict that refuses nothing
const OF_JOINS = ['cluster', 'application_full']

/** @typedef {import('./core.js').Received} Received */
/** @typedef {import('./core.js').Endpoint} Endpoint */
/** @typedef {import('./peers.js').Known} Known */

export class Access {
  /** @type {WeakMap<Known, string>} */
  #verdicts = new WeakMap() // of the nodes that do not admit us
  /** @type {WeakMap<Known, {verdict: string, untilMs: number}>} */
  #refusedJoins = new WeakMap()
  /** @type {Map<string, number>} */
  #rendezvous = new BoundedMap(NODES_MAX) // other servers that may challenge us, and until when
  #quotaUntilMs = 0
  #clonedUntilMs = -Infinity
  #pauseMs = TICK_MS
  #retryMs = 0
  #mayRenew = false // a new token may still undo a refusal unnoticed
  /** @type {AccessError | null} */
  refusal = null // why all nodes refuse us or our joins

  /** @param {import('./core.js').Core} core */
  constructor(core) {
    this.core = core
    core.clock.every(TICK_MS, () => this.#tick())
    core.credential.watchers.add(() => this.#askAgain())
  }

  /** @param {Endpoint} server  named in a join that a bootstrap node relayed */
  expectChallenge(server) {
    const { clock, keepAliveMs } = this.core
    this.#rendezvous.set(keyOf(server), clock.now() + RENDEZVOUS_KEEP_ALIVES * keepAliveMs)
  }

  /**
   * The fields for our pong, or null: other peers do not learn our claims.
   * @param {Received} challenge
   */
  prove({ json, source }) {
    const { clock, credential, id, peers } = this.core
    const node = peers.at(source)
    if (!credential.token) return null
    if (node?.isIndexed && node.id === json.requesterPeerId) {
      return credential.token.proveToNode(json, id)
    }
    if (clock.now() >= (this.#rendezvous.get(keyOf(source)) ?? 0)) return null
    this.expectChallenge(source)
    return credential.token.proveToNode(json, id, source)
  }

  /** @param {Known} node */
  isAdmittedBy(node) {
    return !this.#verdicts.has(node)
  }

  /**
   * @param {Known} node
   * @param {Received} pong  a valid one
   */
  readMark(node, pong) {
    this.#quotaUntilMs = 0
    if (showsAdmission(pong)) this.#note(node, 'admitted')
    else if (['quota', undefined].includes(this.#verdicts.get(node))) this.#note(node, 'pending')
  }

  /** Whether a node has lately said that another running client holds our peer ID. */
  get isCloned() {
    return this.core.clock.now() < this.#clonedUntilMs
  }

  noteQuota() {
    this.#quotaUntilMs = this.core.clock.now() + QUOTA_MS
  }

  /** @param {Received} packet */
  onVerdict(packet) {
    const { clock, credential, keepAliveMs, peers } = this.core
    const verdict = packet.usr1[0] === CLONED ? 'cloned' : VERDICTS[packet.usr1[0]]
    const node = peers.at(packet.source)
    if (!verdict || !this.#isAuthentic(packet)) return this.core.count('drop_pong_unasked')
    if (verdict === 'quota') this.noteQuota()
    if (!node?.isIndexed) return this.#review()
    const untilMs = clock.now() + JOIN_KEEP_ALIVES * keepAliveMs
    if (verdict === 'cloned') {
      this.#clonedUntilMs = untilMs
      return
    }
    if (OF_JOINS.includes(verdict)) {
      this.#refusedJoins.set(node, { verdict, untilMs })
      return this.#review()
    }
    const isEarly = OF_TOKEN.includes(verdict) && credential.renewAfterOutage()
    const isRenewable = RENEWABLE.includes(verdict)
    const lacksToken = verdict === 'token_missing' && credential.failure
    if (isRenewable || lacksToken) credential.reject()
    const mayRecover = isRenewable && credential.isRenewing && this.#mayRenew
    const isAskedAgain = verdict === 'token_missing' && credential.token
    this.#note(node, isEarly || mayRecover || isAskedAgain ? 'pending' : verdict)
  }

  /**
   * Nobody off the path knows our cookie or pingId.
   * @param {Received} verdict
   */
  #isAuthentic({ source, usr3 }) {
    const { contacts, nodes, peers } = this.core
    if (!peers.at(source)?.isIndexed && !nodes.bootstrap.searchesFor(source).length) return false
    if (usr3.length !== COOKIE_BYTES) return contacts.isOwnPingId(toText(usr3), source)
    return [0, 1].some(age => readUint(usr3, 0, COOKIE_BYTES) === contacts.cookieFor(source, age))
  }

  /**
   * @param {Known} node
   * @param {string} verdict
   */
  #note(node, verdict) {
    const { contacts, joins, link } = this.core
    this.#mayRenew ||= verdict === 'admitted'
    if (verdict !== 'admitted') this.#verdicts.set(node, verdict)
    else if (this.#verdicts.delete(node) && link.natType) {
      contacts.greet(node)
      joins.joinAt(node) // it has forgotten our memberships
    }
    this.#review()
  }

  #tick() {
    const { clock, nodes } = this.core
    if (nodes.answering.every(node => this.isAdmittedBy(node))) {
      this.#pauseMs = TICK_MS
      this.#retryMs = 0
    } else if (clock.now() >= this.#retryMs) {
      this.#retryMs = clock.now() + this.#pauseMs
      this.#pauseMs = Math.min(2 * this.#pauseMs, RETRY_MAX_MS)
      this.#askAgain()
    }
    this.#review()
  }

  #askAgain() {
    const { contacts, nodes } = this.core
    for (const node of nodes.all.filter(each => !this.isAdmittedBy(each))) {
      this.#mayRenew = false
      contacts.greet(node)
    }
  }

  /** Tells the program of a new reason. */
  #review() {
    const { nodes, program } = this.core
    const code = this.#findReason()
    if (code === this.refusal?.code) return
    this.refusal = code ? new AccessError(EXPLANATIONS[code], code) : null
    if (!code) return
    this.core.credential.addCause(this.refusal)
    const isShutOut = !OF_JOINS.includes(code)
    if (isShutOut) nodes.isReady = false
    program.refused?.(this.refusal, isShutOut)
  }

  #findReason() {
    const { clock, joins, nodes } = this.core
    const verdicts = nodes.answering.map(node => this.#verdicts.get(node))
    if (!verdicts.length) {
      const hasOthers = nodes.all.some(node => this.isAdmittedBy(node) && !node.timeouts)
      return clock.now() < this.#quotaUntilMs && !hasOthers ? 'quota' : undefined
    }
    if (verdicts.every(Boolean)) {
      return verdicts.includes('pending') ? this.refusal?.code : verdicts[0]
    }
    const refusals = joins.nodes
      .filter(node => this.isAdmittedBy(node))
      .map(node => this.#refusedJoins.get(node))
    return refusals.every(each => each?.untilMs > clock.now()) ? refusals[0]?.verdict : undefined
  }
}
