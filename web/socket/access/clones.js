// Tells the program if another running device has its peer ID.
//
// A server leaves a peer ID with the endpoint that has had it longer, for as long as that endpoint
// responds. The later device then enters no room. So if a roster does not list us, we ask why.
//
// A server sends the verdict `cloned` only for a pong that shows a trait and a cookie. It would
// then stop working around the faults of this peer, so an ordinary pong follows each question.
//
// One verdict may be about our own former endpoint, as after a reload or a change of network. But
// each question makes the server ping that endpoint, which loses the ID unless it responds. So only
// a device that is still running can cause VERDICTS of them.

import { Buffer } from 'socket:buffer'
import { randomBytes } from 'socket:crypto'
import { Packet } from 'socket:network'
import { reportError } from '../base/base.js'

const VERDICTS = 3
const QUESTION_TICKS = 3 // a silent endpoint loses the ID within a second
const UNANSWERED_QUESTIONS = 2 // in a row; the next roster may then begin another inquiry
const CLONED_CODE = 16
const QUESTION_TRAITS = 0x11 // we read verdicts, and stay metered (core/contact/traits.pxd)
const TAKEN =
  'another running device has this peer ID, so this one gets no members and no direct messages. ' +
  'Give each device a peer ID of its own.'

/**
 * @typedef {object} Inquiry
 * @property {Entry} entry
 * @property {number} ticks
 * @property {number} verdicts
 * @property {number} unanswered
 * @property {number} [cookie] of the open question, which its verdict echoes
 */

export class Clones {
  #core
  #entries
  #rosters
  #prover
  /** @type {WeakSet<Roster>} those that have begun an inquiry */
  #doubted = new WeakSet()
  /** @type {Inquiry | undefined} */
  #inquiry
  /** @type {Entry | undefined} whose verdicts the program has got, until it lists us again */
  #reported

  /** @param {Pick<Parts, 'core' | 'entries' | 'rosters' | 'prover'>} parts */
  constructor({ core, entries, rosters, prover }) {
    this.#core = core
    this.#entries = entries
    this.#rosters = rosters
    this.#prover = prover
  }

  /** Runs once a tick. */
  async check() {
    if (this.#reported && this.#findRoster(this.#reported)?.isJoined) this.#reported = undefined
    if (!this.#reported) this.#inquiry ??= this.#beginInquiry()
    const inquiry = this.#inquiry
    if (!inquiry) return
    const step = inquiry.ticks % QUESTION_TICKS
    inquiry.ticks += 1
    if (step === 1) this.#repeatResponse(inquiry.entry) // in case the line has lost it
    if (step !== 0) return
    if (inquiry.unanswered === UNANSWERED_QUESTIONS) this.#inquiry = undefined
    else await this.#ask(inquiry)
  }

  /** @type {(entry: Entry, pong: Decoded) => void} */
  readPong(entry, { message, usr1, usr3 }) {
    const inquiry = this.#inquiry
    const isVerdict = message.rejected === true && usr1[0] === CLONED_CODE && usr3.length === 4
    if (!isVerdict || entry !== inquiry?.entry || usr3.readUInt32BE(0) !== inquiry.cookie) return
    inquiry.cookie = undefined
    inquiry.unanswered = 0
    inquiry.verdicts += 1
    if (inquiry.verdicts < VERDICTS) return
    this.#inquiry = undefined
    this.#reported = entry
    reportError(this.#core, TAKEN, { code: 'peer_id_taken' })
  }

  #beginInquiry() {
    for (const entry of this.#entries) {
      const roster = entry.verdict.isAdmitted && this.#findRoster(entry)
      if (!roster || roster.isJoined || this.#doubted.has(roster)) continue
      this.#doubted.add(roster)
      return { entry, ticks: 0, verdicts: 0, unanswered: 0 }
    }
    return undefined
  }

  /** @type {(entry: Entry) => Roster | undefined} of our first room */
  #findRoster(entry) {
    const [[cluster, rooms] = []] = Object.entries(this.#core.clusters)
    const [room] = Object.keys(rooms ?? {})
    if (!room) return undefined
    const [clusterId, subclusterId] = [cluster, room].map(id => Buffer.from(id, 'base64'))
    return this.#rosters.find(entry, { clusterId, subclusterId })
  }

  /** @param {Inquiry} inquiry */
  async #ask(inquiry) {
    const { entry } = inquiry
    inquiry.unanswered += 1
    inquiry.cookie = 1 + (Buffer.from(randomBytes(4)).readUInt32BE(0) >>> 2)
    const response = this.#prover.findResponse(entry)
    if (!response) return
    const pong = { ...Packet.decode(response), packetId: showTraits(), clock: inquiry.cookie }
    this.#core.send(await Packet.encode(pong), entry.port, entry.address)
    this.#core.send(response, entry.port, entry.address)
  }

  /** @param {Entry} entry */
  #repeatResponse(entry) {
    const response = this.#prover.findResponse(entry)
    if (response) this.#core.send(response, entry.port, entry.address)
  }
}

/** @returns {Uint8Array} a packet ID that ends with a label, the traits, no mark, and our time */
function showTraits() {
  const time = Buffer.from(Date.now().toString(16).padStart(12, '0'), 'hex')
  const parts = [randomBytes(20), 'srp1', [QUESTION_TRAITS, 0], time]
  return Buffer.concat(parts.map(part => Buffer.from(part)))
}
