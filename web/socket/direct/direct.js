// Connects member.emit() and the peer's packets to the channel of each member (channel.js).
//
// The peer still seals and splits a message. We take its packets away before they are sent, and
// hand the peer each received message whole.

import { Buffer } from 'socket:buffer'
import { Packet } from 'socket:network'
import { REMEMBERED_MEMBERS, TICK_MS, setNewest, steadyMs, warnOnce } from '../base/base.js'
import { Channel } from './channel.js'
import { takeTurn } from './order.js'
import { FALLBACK_ATTEMPTS } from '../paths/retries.js'
import { PUNCH_MARK, PostponedPunches, WAIT_MARK } from './postponed.js'
import { limitQueues } from './queues.js'
import { isStamped } from './stamps.js'
import { liftRateLimit } from '../messages/reassembly.js'
import { makeSendError, trackSending } from '../messages/sent.js'
import { UnconfirmedMembers } from './unconfirmed.js'
import { Ways } from './ways.js'

/** In a received message that has come through a channel, as by `steadyMs()`. */
export const TTL_END = Symbol('end')
/** Among the options of an emit, if the channel will notice a dead path by itself. */
export const HAS_PATH_CHECK = Symbol('path check')
const FLEETING_MS = 1000 // a message with a shorter ttl goes out once, past the channel
const LONGEST_TTL_MS = 86_400_000
const FILL_MESSAGE = Symbol('fill') // among the options of an emit
const DIRECT_ERRORS = {
  undelivered: 'The member has not confirmed a direct message, so it may be lost.',
  unconfirmable:
    'The direct message went out once, and cannot be confirmed: its ttl is under a second, ' +
    'or the member lacks the current socket-relay.js.',
  closed: 'The peer has closed before the member confirmed a direct message.'
}

export class DirectMessages {
  #core
  #budget
  #partners
  #ways
  #postponed
  #eventsAhead
  #unconfirmed
  /** @type {Map<string, Channel>} by peer ID, for the members that are there */
  #channels = new Map()
  /** @type {Map<string, Channel>} those that have ended before they opened, for their successors */
  #unopened = new Map()
  /** @type {Set<Promise<void>>} of the packets that are still being encoded */
  #sends = new Set()
  /** @type {Set<string>} the peer IDs whose `undelivered` is due, at first those of the last start */
  #untold
  #startMs = steadyMs()

  /** @param {Pick<Parts, 'core' | 'entries' | 'budget' | 'relays' | 'partners' | 'eventsAhead'>} parts */
  constructor(parts) {
    this.#core = parts.core
    this.#budget = parts.budget
    this.#partners = parts.partners
    this.#ways = new Ways(parts)
    this.#postponed = new PostponedPunches(parts.core, peerId => this.#ways.isDirect(peerId))
    this.#eventsAhead = parts.eventsAhead
    this.#unconfirmed = new UnconfirmedMembers(parts.core)
    this.#untold = new Set(this.#unconfirmed.takeFormer())
  }

  /** @type {(peerId: string, sayHello: () => void) => void} it replaces the member's channel */
  beginChannel(peerId, sayHello) {
    const core = this.#core
    const former = this.#channels.get(peerId) ?? this.#unopened.get(peerId)
    this.#unopened.delete(peerId)
    former?.end('undelivered')
    this.#postponed.restart(peerId)
    const [usr3, usr4] = [peerId, core.peerId].map(id => Buffer.from(id, 'hex'))
    let delivery = Promise.resolve()
    const hooks = {
      route: { clusterId: Buffer.from(core.clusterId, 'base64'), usr3, usr4 },
      timers: {
        set: (action, ms) => core._setTimeout(action, ms),
        clear: timer => core._clearTimeout(timer)
      },
      budget: this.#budget,
      paths: this.#ways.bindTo(peerId),
      send: (packet, to) => this.#send(peerId, packet, to),
      deliver: (packets, from, ttlEndMs) => {
        delivery = delivery.then(() => this.#deliver(peerId, packets, from, ttlEndMs))
      },
      isOfOpenRoom: packet => core.encryption.has(packet.subclusterId.toString('base64')),
      sayHello,
      noteUnconfirmed: isUnconfirmed => this.#unconfirmed.note(peerId, isUnconfirmed),
      reportLoss: () => this.#reportLoss(peerId)
    }
    this.#channels.set(peerId, new Channel(hooks, former))
  }

  /** @type {(peerId: string, wasAbsent: boolean) => void} */
  endChannel(peerId, wasAbsent) {
    const channel = this.#channels.get(peerId)
    if (channel && !channel.isOpen) setNewest(this.#unopened, peerId, channel, REMEMBERED_MEMBERS)
    channel?.end('undelivered')
    if (wasAbsent) this.noteAbsent(peerId)
    this.#channels.delete(peerId)
    this.#postponed.remove(peerId)
  }

  /** @param {string} peerId of a member that has not been there since we met it */
  noteAbsent(peerId) {
    this.#channels.get(peerId)?.reportUnconfirmable()
  }

  /** @type {Wrapper} for `close`; the last packets need the socket for a few more microtasks */
  endAll = close => {
    for (const channel of this.#channels.values()) channel.end('closed')
    if (this.#sends.size === 0) return close()
    return Promise.allSettled(this.#sends).then(() => close())
  }

  /** @type {(peerId: string) => boolean} */
  sendsReceipts(peerId) {
    return Boolean(this.#channels.get(peerId)?.isOpen)
  }

  /** @type {(peerId: string, ourId: string, hello: Hello, from: Endpoint) => void} */
  readHello(peerId, ourId, hello, from) {
    this.#ways.noteSource(peerId, from)
    this.#channels.get(peerId).readHello(ourId, hello)
  }

  /** Runs once a tick. */
  check() {
    for (const channel of this.#channels.values()) channel.tick()
    this.#postponed.check()
  }

  /** Call this while the program listens to `#error`. It has a tick to add further listeners. */
  tellLosses() {
    if (steadyMs() < this.#startMs + TICK_MS) return
    for (const peerId of this.#untold) this.tellLoss(peerId)
  }

  /**
   * Fires `undelivered` if it is due. Programs take that for a departure, so it must not follow the
   * member's next `#join`. A member that quits is ordinary, so this prints nothing.
   * @param {string} peerId
   */
  async tellLoss(peerId) {
    if (this.#untold.delete(peerId)) this.#core.onError(makeDirectError('undelivered', peerId))
  }

  /**
   * A program may keep the object of a member that has left, and that may return.
   * @type {(peerId: string) => Wrapper} for the member's `emit`
   */
  makeEmitter(peerId) {
    let channel = this.#channels.get(peerId)
    return async (emit, name, value, options) => {
      channel = this.#channels.get(peerId) ?? channel
      const ttlMs = options?.ttl > 0 ? Math.min(options.ttl, LONGEST_TTL_MS) : undefined
      const emitWith = more => emit(name, value, { ...options, ...more })
      if (ttlMs < FLEETING_MS) {
        channel.noteFleeting()
        const marks = { [HAS_PATH_CHECK]: channel.isOpen && this.#ways.isDirect(peerId) }
        return trackDirect(await emitWith(marks), 'unconfirmable', peerId)
      }
      const turn = takeTurn()
      const sendEarlier = head =>
        this.#eventsAhead.sendCopies({ peerId, turn }, head, copy => this.#ways.send(peerId, copy))
      return emitThrough(channel, emitWith, { ttlMs, peerId, sendEarlier })
    }
  }

  /** @type {Wrapper} for `_message2packets` */
  takePackets = async (split, type, sealed, fields) => {
    const packets = await split(type, sealed, fields)
    if (!fields[FILL_MESSAGE]) return packets
    const toSend = await fields[FILL_MESSAGE](packets)
    limitQueues([...this.#channels.values()])
    return toSend
  }

  /** @type {Wrapper} for `_onStream` */
  takeStamped = async (onStream, packet, port, address, ...rest) => {
    const isForUs = packet.usr3.toString('hex') === this.#core.peerId
    if (!isForUs || !isStamped(packet)) return onStream(packet, port, address, ...rest)
    const peerId = packet.usr4.toString('hex')
    const from = { address, port }
    if (!this.#channels.get(peerId)?.read(packet, from)) return
    this.#ways.noteSource(peerId, from)
    liftRateLimit(this.#core, from) // the window is limit enough
  }

  /** @type {Wrapper} for `_onIntro`; the peer passes its `progress` when it repeats the call */
  punchAgain = (onIntro, ...values) => {
    const [packet, port, address, data, progress] = values
    const introduce = (given = progress) => onIntro(packet, port, address, data, given)
    if (progress) return introduce()
    const mark = this.#ways.isServer({ address, port }) && packet.usr4[0]
    if (mark === PUNCH_MARK) return this.#ways.punchNow(packet, () => introduce({ attempts: 0 }))
    if (mark === WAIT_MARK) {
      this.#postponed.add(packet, { address, port })
      return introduce({ attempts: FALLBACK_ATTEMPTS })
    }
    // Only a member with a channel does the same at its end.
    const hasChannel = this.sendsReceipts(packet.message.requesterPeerId)
    return hasChannel ? this.#ways.punchAgain(packet, introduce) : introduce()
  }

  /** @type {Wrapper} for `_onConnection` */
  notePunched = async (accept, ...values) => {
    const [, peerId, port, address, proxy] = values
    await accept(...values)
    if (!proxy) this.#ways.noteConnection(peerId, { address, port })
  }

  /** @type {(peerId: string, packet: Decoded, to?: Endpoint) => void} */
  #send(peerId, packet, to) {
    const sending = Packet.encode(packet).then(data => {
      if (!this.#core.closing) this.#ways.send(peerId, data, to)
    })
    this.#sends.add(sending)
    sending.finally(() => this.#sends.delete(sending))
  }

  /** @type {(id: string, packets: Decoded[], from: Endpoint, endMs: number) => Promise<void>} */
  async #deliver(peerId, packets, { address, port }, endMs) {
    const core = this.#core
    const partner = core.getPeer(peerId) ?? this.#partners.find(peerId)
    if (!partner) return
    try {
      const packet = Object.assign(joinParts(packets), { [TTL_END]: endMs })
      await core.onStream(packet, partner, port, address)
    } catch (error) {
      warnOnce('a direct message could not be delivered.', error)
    }
  }

  /**
   * A listener must not run amid a change of the channel.
   * @param {string} peerId
   */
  async #reportLoss(peerId) {
    this.#untold.add(peerId)
    await Promise.resolve()
    this.tellLoss(peerId)
  }
}

/**
 * The peer hashes and seals at a pace of its own, so the message gets its place before that.
 * @param {Channel} channel
 * @param {(options: object) => Promise<any>} emitWith
 * @param {{ttlMs?: number, peerId: string, sendEarlier: (head: Decoded) => Promise<void>}} details
 */
async function emitThrough(channel, emitWith, { ttlMs, peerId, sendEarlier }) {
  const message = channel.reserve(ttlMs)
  let taken
  const fill = async packets => {
    await Packet.encode(packets[0]) // it throws if the program's options do not fit
    await sendEarlier(packets[0])
    taken = packets
    return channel.fill(message, packets)
  }
  let result
  try {
    result = await emitWith({ [FILL_MESSAGE]: fill })
  } catch (error) {
    channel.cancel(message, 'rejected')
    throw error
  }
  if (!taken) channel.cancel(message, 'undelivered') // the peer knows no way to the member
  await channel.awaitRoom(message)
  return trackDirect(result?.[0] ? result : taken, message.outcome, peerId)
}

/** @type {(result: any, outcome: DirectOutcome | Promise<DirectOutcome>, peerId: string) => object} */
function trackDirect(result, outcome, peerId) {
  const subject = result ?? []
  trackSending(subject, async () => {
    const code = await outcome
    return code === 'confirmed' ? code : makeDirectError(code, peerId)
  })
  return subject
}

/** @type {(code: string, peerId: string) => Error} */
function makeDirectError(code, peerId) {
  const text = `${DIRECT_ERRORS[code]} The member is ${peerId}.`
  return Object.assign(makeSendError(code, text), { peerId })
}

/** @type {(packets: Decoded[]) => Decoded} as the peer composes them */
function joinParts([head, ...fragments]) {
  if (head.index < 0) return head
  const { meta, ts } = head.message
  meta.ts ||= ts
  const message = Buffer.concat(fragments.map(each => each.message))
  return Object.assign(head.copy(), { message, meta, index: -1, isComposed: true })
}
