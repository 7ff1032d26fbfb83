/** Access tokens, their proofs, and the verdicts of nodes: docs/server/access.md. */

import { hmac } from '@noble/hashes/hmac.js'
import { sha256 } from '@noble/hashes/sha2.js'
import { concat, fromHex, toBytes, toHex } from '../base/bytes.js'
import { isIpv6, writeEndpoint } from './address.js'
import { readTrailer } from './pathwire.js'

const TOKEN = /^(([\w-]+:(\d{1,10}):[\w-]+)(?:\/(\d{1,10}))?)\.([\da-f]{64})$/i
export const CLAIMS_MAX = 52 // without a guest's expiry
const IPV4_MAPPED = fromHex('00000000000000000000ffff')
const CHALLENGE = 0x41
const FEATURES_AT = 18
const TAKES_LISTS = 1
const MARK_FEATURES = 128
const MARK_AT = 25
const MARK_CHECKS = 1
const MARK_ADMITTED = 2

/**
 * What is wrong with a text that is no token: the first pattern that matches.
 * @type {[RegExp, string][]}
 */
const MISTAKES = [
  [
    /^(Bearer )?eyJ[^.]*\.[^.]*\.[^.]*$/,
    'this is a JWT, not an access token: mint() makes one for the user who has logged in'
  ],
  [
    /^[^:]+:(\d{11,}|\d+\.\d+):.*\.[\da-f]{64}$/i,
    "the access token's expiry must be whole seconds since 1970, not milliseconds: use mint()"
  ],
  [
    /^[\w-]+:\d+:[\w-]+(\/\d{1,10})?\.[\da-f]{64}$/i,
    `the access token's ISSUER:EXPIRY:SUBJECT has more than ${CLAIMS_MAX} characters: ` +
      'mint() takes any user ID'
  ],
  [
    /^[^:]+:\d+:.+\.[\da-f]{64}$/i,
    "the access token's issuer and subject may have only letters, digits, - and _: " +
      'mint() takes any user ID'
  ],
  [/^/, 'the access token is truncated or mistyped: copy all of it again']
]

export const READS_VERDICTS = 16 // a trait

/**
 * History sends these sentences too.
 * @type {Record<string, string>}
 */
export const EXPLANATIONS = {
  token_missing: 'the node requires an access token: ask its operator for one',
  token_invalid: 'the node does not accept this access token: check that it is for this node',
  token_expired: 'the access token has expired: get a new one',
  token_revoked: "the access token was revoked: ask the node's operator",
  subject_full: "too many peers use this access token: close one, or ask the node's operator",
  node_full: 'the node has no room for another peer: try later, or ask its operator',
  quota: 'the node has used up its monthly traffic quota: ask its operator, or use another',
  cluster: 'the node does not serve this cluster: check the cluster ID, or ask its operator',
  application_full: 'the application is at its peer limit on the node: try later'
}

/** By their number on the wire. */
export const VERDICTS = ['admitted', 'pending', ...Object.keys(EXPLANATIONS)]

/** @typedef {import('./packet.js').Packet} Packet */

/** @param {Packet} ping */
export const isChallenge = ({ usr1, json }) =>
  usr1.length === 1 && usr1[0] === CHALLENGE && Boolean(json.pingId)

/** @param {Packet} pong */
export const isVerdict = ({ json }) => 'rejected' in json && !json.pingId && !json.reflectionId

/**
 * Whether a pong's sender responds to the lists of an outbox. core/access/verdicts.pxd has the bits.
 * @param {Packet} pong
 */
export const takesLists = ({ packetId }) =>
  Boolean(readTrailer(packetId) && packetId[MARK_AT] & MARK_FEATURES) &&
  Boolean(packetId[FEATURES_AT + 1] & TAKES_LISTS)

/** @param {Packet} pong */
export const showsAdmission = ({ packetId }) =>
  !readTrailer(packetId) || (packetId[MARK_AT] & (MARK_CHECKS | MARK_ADMITTED)) !== MARK_CHECKS

/** @param {{address: string, port: number}} to */
const writeMapped = to =>
  isIpv6(to.address) ? writeEndpoint(to) : concat(IPV4_MAPPED, writeEndpoint(to))

export class Token {
  #key

  /**
   * Throws RangeError, whose message does not show the text.
   * @param {unknown} text
   */
  constructor(text) {
    const trimmed = typeof text === 'string' ? text.trim() : ''
    const match = TOKEN.exec(trimmed)
    if (!match || match[2].length > CLAIMS_MAX) {
      throw new RangeError(MISTAKES.find(([pattern]) => pattern.test(trimmed))[1])
    }
    const [, claims, , expiry, guestExpiry = expiry, key] = match
    this.claims = claims
    this.expiresMs = 1000 * Math.min(Number(expiry), Number(guestExpiry))
    this.#key = fromHex(key.toLowerCase())
  }

  /**
   * The fields that a pong adds in response to a challenge.
   * @param {Packet['json']} ping
   * @param {string} ownId
   * @param {{address: string, port: number}} [to]  unless the challenger is a bootstrap node
   */
  proveToNode({ pingId, requesterPeerId }, ownId, to) {
    const endpoint = to ? [writeMapped(to)] : []
    const ids = fromHex(requesterPeerId + ownId)
    const context = concat(toBytes(`srp-access1${pingId}`), ids, ...endpoint)
    return { sig: toBytes(this.claims), usr1: hmac(sha256, this.#key, context), usr3: endpoint[0] }
  }

  /**
   * The key `access` of the log's `hello`.
   * @param {Uint8Array} nonce
   * @param {Uint8Array} clusterId
   * @param {string} host
   */
  proveToLog(nonce, clusterId, host) {
    const context = concat(toBytes('srp-log-access1'), nonce, clusterId, toBytes(host))
    return { claims: this.claims, proof: toHex(hmac(sha256, this.#key, context)) }
  }
}
