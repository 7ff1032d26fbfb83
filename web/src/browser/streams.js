/**
 * Byte streams between pages: servers, connections and limits.
 *
 * The first message on a new data channel names the server. The response accepts or refuses it.
 */

import { randomBytes, toHex } from '../base/bytes.js'
import { ByteStream } from './bytestream.js'
import { Conduit, STREAM_SIGNAL } from './conduit.js'
import {
  ClosedError,
  StreamRefusedError,
  StreamsUnsupportedError,
  UnreachableError
} from '../base/errors.js'

export const PAGE_STREAMS = 2 // the capability
const PROTOCOL = 'srp-stream/1'
const ACCEPT = 'accept'
const REFUSE = 'refuse'
const NAME_MAX = 255
const STREAMS_MAX = 64 // of one connection
const CONDUITS_MAX = 32 // in each direction
const TICK_MS = 1000

/** @typedef {import('../subcluster.js').Peer} Peer */
/** @typedef {import('../subcluster.js').Subcluster} Subcluster */
/** @typedef {Pick<ByteStream, 'readable' | 'writable'> & {peer: Peer}} Connection */
/** @typedef {(connection: Connection) => unknown} Handler */

/** @param {unknown} name */
function checkName(name) {
  if (typeof name === 'string' && name && name.length <= NAME_MAX) return
  throw new TypeError(`name: must be a string of 1 to ${NAME_MAX} characters`)
}

/** @param {string} reason */
const unreachable = reason =>
  new UnreachableError(`cannot open a stream because ${reason}: try again, or use peer.emit()`)

export class Streams {
  /** @type {WeakMap<Subcluster, Map<string, {handler: Handler}>>} */
  servers = new WeakMap()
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
   * @returns {Promise<Connection>}
   */
  async open(peer, name, timeoutMs) {
    checkName(name)
    if (peer.subcluster.isClosed) throw new ClosedError('this subcluster was left')
    if (peer.isClosed) throw unreachable('the peer has left')
    if (!(peer.capabilities & PAGE_STREAMS)) {
      throw new StreamsUnsupportedError(
        'this peer is not a page that takes streams: use peer.emit()'
      )
    }
    const { conduit, channel } = this.createChannel(peer)
    let timer
    try {
      return await new Promise((resolve, reject) => {
        const fail = (/** @type {string} */ reason) => reject(unreachable(reason))
        timer = setTimeout(fail, Math.min(timeoutMs, 2 ** 31 - 1), `${timeoutMs} ms have passed`)
        conduit.track(channel, fail)
        channel.onopen = () => channel.send(name)
        channel.onclose = () => fail('the peer has closed the connection')
        channel.onmessage = ({ data }) => {
          if (data === ACCEPT) resolve(this.start(conduit, channel, 'streams_opened'))
          else
            reject(new StreamRefusedError(`the peer has no server "${name}", or is at its limit`))
        }
      })
    } catch (error) {
      channel.close()
      throw error
    } finally {
      clearTimeout(timer)
    }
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
  async accept(conduit, channel, name) {
    const server = this.servers.get(conduit.peer.subcluster)?.get(name)
    if (channel.readyState !== 'open') return
    if (!server || conduit.streams.size >= STREAMS_MAX) {
      this.core.count('streams_refused')
      channel.onmessage = null
      return channel.send(REFUSE)
    }
    channel.send(ACCEPT)
    try {
      await server.handler(this.start(conduit, channel, 'streams_accepted'))
    } catch (error) {
      conduit.streams.get(channel)?.('its handler threw')
      console.error(`srpnode: the handler of "${name}" failed:`, error)
    }
  }

  /**
   * @param {Conduit} conduit
   * @param {RTCDataChannel} channel
   * @param {string} counter
   */
  start(conduit, channel, counter) {
    const stream = new ByteStream(channel)
    conduit.track(channel, reason => stream.reset(reason))
    this.core.count(counter)
    return { readable: stream.readable, writable: stream.writable, peer: conduit.peer }
  }

  /**
   * @param {Subcluster} room
   * @param {string} name
   * @param {Handler} handler
   */
  serve(room, name, handler) {
    checkName(name)
    if (typeof handler !== 'function') throw new TypeError('handler: must be a function')
    if (room.isClosed) throw new ClosedError('this subcluster was left')
    const servers = this.servers.get(room) ?? new Map()
    if (servers.has(name)) throw new RangeError(`a server "${name}" is running: close it first`)
    const server = { handler }
    this.servers.set(room, servers.set(name, server))
    return {
      /** Refuses new streams. Open ones go on. */
      close() {
        if (servers.get(name) === server) servers.delete(name)
      }
    }
  }
}
