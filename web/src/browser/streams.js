/**
 * Byte streams on native data channels between pages: connections and limits.
 *
 * The first message on a new data channel names the server. The response accepts or refuses it.
 */

import { randomBytes, toHex } from '../base/bytes.js'
import { ByteStream, awaitOpening, refused, unreachable } from '../base/bytestream.js'
import { UnreachableError } from '../base/errors.js'
import { eventIdOf } from '../base/events.js'
import { Conduit, STREAM_SIGNAL } from './conduit.js'

export const PAGE_STREAMS = 2 // the capability
const PROTOCOL = 'srp-stream/1'
const ACCEPT = 'accept'
const REFUSE = 'refuse'
const STREAMS_MAX = 64 // of one connection
const CONDUITS_MAX = 32 // in each direction
const GRACE_MS = 3000 // for a connection, before a stream takes the session
const TICK_MS = 1000

/** @typedef {import('../subcluster.js').Peer} Peer */

export class NativeStreams {
  /** @type {WeakSet<Peer>} */
  distant = new WeakSet() // no connection came about in time, so streams do not wait for the next
  /** @type {Map<Peer, Conduit>} */
  outbound = new Map()
  /** @type {Map<Peer, Conduit>} */
  inbound = new Map()

  /**
   * @param {Pick<import('../core/core.js').Core, 'clock' | 'count'>} core
   * @param {Pick<import('./direct.js').Direct, 'answers' | 'configuration' | 'read'>} direct
   */
  constructor(core, direct) {
    this.core = core
    this.clock = core.clock
    this.direct = direct
    this.clock.every(TICK_MS, () => this.maintain())
  }

  /** @param {Peer} peer */
  meet(peer) {
    peer.on(STREAM_SIGNAL, message =>
      this.onSignal(peer, message).catch(() => this.core.count('drop_signal'))
    )
  }

  // --- connections ---

  /**
   * @param {Map<Peer, Conduit>} table
   * @param {Peer} peer
   * @param {string} id
   */
  add(table, peer, id) {
    table.get(peer)?.ended()
    if (table.size >= CONDUITS_MAX) throw new RangeError('too many pages are connected')
    const conduit = new Conduit(peer, id, this.direct.configuration, this.clock)
    table.set(peer, conduit)
    conduit.ended = (/** @type {string} */ reason = undefined) => {
      if (table.get(peer) === conduit) table.delete(peer)
      conduit.close(reason)
    }
    return conduit
  }

  maintain() {
    for (const conduit of [...this.outbound.values(), ...this.inbound.values()]) {
      if (conduit.peer.isClosed) conduit.ended('one of the peers has left')
      else conduit.maintain().catch(() => conduit.ended())
    }
  }

  /**
   * @param {Peer} peer
   * @param {import('../base/events.js').Message} message
   */
  async onSignal(peer, message) {
    if (!message.author || toHex(message.author) !== toHex(peer.publicKey)) return
    const signal = message.json()
    const description = this.direct.read(signal)
    if (description?.type === 'offer') return this.onOffer(peer, signal.id, description)
    const conduit = this.outbound.get(peer)
    if (conduit?.id !== signal.id) return
    if (description) await conduit.accept(description)
    else conduit.ended('the peer has too many connections')
  }

  /**
   * @param {Peer} peer
   * @param {string} id
   * @param {RTCSessionDescriptionInit} offer  the first one, or an ICE restart
   */
  async onOffer(peer, id, offer) {
    const { clock, core, direct } = this
    const isNew = this.inbound.get(peer)?.id !== id
    if (isNew && (this.inbound.size >= CONDUITS_MAX || !direct.answers.take(clock.now()))) {
      core.count('streams_refused')
      return peer.emit(STREAM_SIGNAL, { id, type: REFUSE })
    }
    const conduit = isNew ? this.add(this.inbound, peer, id) : this.inbound.get(peer)
    const answering = conduit.answer(offer)
    conduit.connection.ondatachannel = ({ channel }) => {
      if (channel.protocol !== PROTOCOL) conduit.listen(channel)
      else channel.onmessage = ({ data }) => this.accept(conduit, channel, data)
    }
    await conduit.tell(await answering)
  }

  // --- streams ---

  /**
   * @param {Peer} peer
   * @param {string} name
   * @param {number} timeoutMs
   * @param {boolean} hasFallback  the session can carry the stream instead
   * @returns {Promise<ByteStream | null>} null: not on a native channel
   */
  async open(peer, name, timeoutMs, hasFallback) {
    const known = this.outbound.get(peer)
    const isUnfit = known && (known.streams.size >= STREAMS_MAX || this.isHopeless(known))
    if (!(peer.capabilities & PAGE_STREAMS) || (hasFallback && isUnfit)) return null
    const endMs = this.clock.now() + timeoutMs
    let conduit, channel
    try {
      ;({ conduit, channel } = this.createChannel(peer))
      const graceMs = this.isHopeless(conduit) ? 0 : Math.min(GRACE_MS, timeoutMs / 2)
      await awaitOpening(channel, hasFallback ? graceMs : timeoutMs, (resolve, reject) => {
        conduit.track(channel, reason => reject(unreachable(reason)))
        channel.onopen = resolve
      })
    } catch (error) {
      if (!hasFallback) throw error
      conduit?.streams.delete(channel)
      this.distant.add(peer)
      return null
    }
    this.distant.delete(peer)
    const leftMs = endMs - this.clock.now()
    try {
      return await this.request(conduit, channel, name, hasFallback ? leftMs / 2 : leftMs)
    } catch (error) {
      if (!hasFallback || !(error instanceof UnreachableError)) throw error
      return null // the channel has closed or stays silent, but the session may still work
    }
  }

  /**
   * @param {Conduit} conduit
   * @param {RTCDataChannel} channel  open
   * @param {string} name
   * @param {number} timeoutMs
   * @returns {Promise<ByteStream>}
   */
  request(conduit, channel, name, timeoutMs) {
    return awaitOpening(channel, timeoutMs, (resolve, reject) => {
      conduit.track(channel, reason => reject(unreachable(reason)))
      channel.onmessage = ({ data }) =>
        data === ACCEPT ? resolve(this.start(conduit, channel)) : reject(refused(name))
      channel.send(name)
    })
  }

  /** @param {Conduit} conduit */
  isHopeless({ isConnected, peer }) {
    return !isConnected && this.distant.has(peer)
  }

  /** @param {Peer} peer */
  createChannel(peer) {
    try {
      const conduit =
        this.outbound.get(peer) ?? this.add(this.outbound, peer, toHex(randomBytes(8)))
      if (!conduit.isOutbound) conduit.dial().catch(error => conduit.ended(error.message))
      return { conduit, channel: conduit.connection.createDataChannel('', { protocol: PROTOCOL }) }
    } catch (error) {
      this.core.count('dial_failed')
      throw unreachable(error.message)
    }
  }

  /**
   * @param {Conduit} conduit
   * @param {RTCDataChannel} channel
   * @param {string} name
   */
  accept(conduit, channel, name) {
    const { peer, streams } = conduit
    if (channel.readyState !== 'open') return
    channel.onmessage = null
    peer.subcluster.streams.respond(peer, streams.size < STREAMS_MAX ? eventIdOf(`${name}`) : '', {
      refuse: () => channel.send(REFUSE),
      accept: () => {
        channel.send(ACCEPT)
        return this.start(conduit, channel)
      }
    })
  }

  /**
   * @param {Conduit} conduit
   * @param {RTCDataChannel} channel
   */
  start(conduit, channel) {
    const stream = new ByteStream(channel)
    conduit.track(channel, reason => stream.reset(reason))
    this.core.count('streams_native')
    return stream
  }
}
