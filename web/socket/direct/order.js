// Keeps a direct message from overtaking the small events that were emitted before it.
//
// An event takes the way through a server, and a direct message often a shorter one. So a member
// gets its own copy of each event that is still on its way, just ahead of the message. An event is
// on its way until a server sends it back to us. One that the outbox holds back gets no copy.

import { Packet } from 'socket:network'
import { TICK_MS, waitAtMost } from '../base/base.js'
import { shortenId } from '../base/saved.js'

const ORDERED_BYTES = 4096 // of a small event
const ORDERED_PACKETS = 64 // of all events on their way
const EARLIER_EMIT_MS = 100 // a direct message waits no longer for an earlier emit
const COPY_HOPS = 2 // the member need not carry it to a server
const NOTE_PACKETS = Symbol('note') // in the fields of an event
const TURN = Symbol('turn') // among the options of an emit

let turns = 0

/** Counts the program's emits. The peer takes them at a pace of its own. */
export function takeTurn() {
  return ++turns
}

/** @type {Wrapper} for the `emit` of a room or the peer */
export function noteTurn(emit, name, value, options) {
  return emit(name, value, { ...options, [TURN]: takeTurn() })
}

export class EventsAhead {
  #core
  #outbox
  /** @type {Map<Promise<unknown>, number>} the turns of the small events whose emit has not ended */
  #emits = new Map()
  /** @type {Map<string, {packet: Decoded, turn: number, copies: Map<string, Promise<void>>}>} */
  #onTheirWay = new Map() // by short ID

  /** @param {{core: Core, outbox: Outbox}} parts */
  constructor({ core, outbox }) {
    this.#core = core
    this.#outbox = outbox
  }

  /** @type {Wrapper} for `publish` */
  noteEvents = async (publish, sharedKey, fields) => {
    if (!(fields.message?.length <= ORDERED_BYTES)) return publish(sharedKey, fields)
    let packets = []
    const emit = publish(sharedKey, {
      ...fields,
      [NOTE_PACKETS]: made => (packets = made.map(copyPacket))
    })
    const noted = emit.then(
      () => packets.forEach(each => this.#add(each, fields[TURN])),
      () => {} // our own promise rejects too, so a program that ignores it still hears of it
    )
    this.#emits.set(noted, fields[TURN])
    noted.finally(() => this.#emits.delete(noted))
    return emit
  }

  /** @param {Decoded} event one that a server has sent to us */
  noteReturned(event) {
    this.#onTheirWay.delete(shortenId(event))
  }

  /**
   * Resolves when the copies have left.
   * @param {{peerId: string, turn: number}} emit of the direct message
   * @param {Decoded} message
   * @param {(copy: Uint8Array) => void} send
   */
  async sendCopies({ peerId, turn: ourTurn }, { subclusterId }, send) {
    const earlier = [...this.#emits].filter(([, turn]) => turn < ourTurn).map(([emit]) => emit)
    if (earlier.length > 0) await waitAtMost(this.#core, Promise.all(earlier), EARLIER_EMIT_MS)
    for (const { packet, turn, copies } of [...this.#onTheirWay.values()]) {
      if (turn > ourTurn || packet.subclusterId.join() !== subclusterId.join()) continue
      const copy = copies.get(peerId) ?? Packet.encode({ ...packet, hops: COPY_HOPS }).then(send)
      copies.set(peerId, copy)
      await copy
    }
  }

  /** @type {(packet: Decoded, turn: number) => void} */
  #add(packet, turn) {
    const id = shortenId(packet)
    const isHeld = this.#outbox.find(id)?.event.isHeld
    if (isHeld || this.#onTheirWay.size === ORDERED_PACKETS) return
    this.#onTheirWay.set(id, { packet, turn, copies: new Map() })
    this.#core._setTimeout(() => this.#onTheirWay.delete(id), TICK_MS)
  }
}

/** @type {(packet: Decoded) => Decoded} composing an event changes its head's `meta` */
function copyPacket(packet) {
  const message = packet.index === 0 ? JSON.parse(JSON.stringify(packet.message)) : packet.message
  return { ...packet, message }
}

/** @type {Wrapper} for `_message2packets`; publish() of rc.8 returns no fragments */
export async function noteEventsPackets(split, type, message, fields) {
  const packets = await split(type, message, fields)
  fields[NOTE_PACKETS]?.(packets)
  return packets
}
