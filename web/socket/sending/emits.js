// Wraps the methods through which the peer makes, receives and sends events, for the outbox.

import { Buffer } from 'socket:buffer'
import { Packet } from 'socket:network'
import { measureAgeMs } from '../base/ages.js'
import { PUBLISH, TYPE_AT, findAt } from '../base/base.js'
import { HAS_NO_TTL, HAS_TTL, countDownTtl, readGivenTtl } from './deadlines.js'
import { shortenId } from '../base/saved.js'
import { PAYLOAD_BYTES, SEALING_BYTES } from '../messages/assembly.js'
import { checkMessageSize, trackSending } from '../messages/sent.js'

const KEEP_EVENT = Symbol('keep') // in the fields of an event

/**
 * An event is stored when its `emit()` resolves, and `sent()` takes the result.
 * @type {(core: Core, outbox: Outbox, uploads: Uploads) => Wrapper}
 */
export function admitEvents(core, outbox, uploads) {
  return async (publish, sharedKey, fields) => {
    const bytes = fields.message?.length ?? 0
    checkMessageSize(bytes)
    return outbox.admit(estimatePackets(bytes, fields.meta), async admission => {
      const ttl = readGivenTtl(fields)
      let event
      let made = []
      const keep = async packets => {
        made = packets
        for (const each of packets) each.usr3 = Buffer.from([ttl ? HAS_TTL : HAS_NO_TTL])
        event = await outbox.add(packets, admission, () => uploads.isCutOff)
      }
      const result = await publish(sharedKey, { ...fields, ttl, [KEEP_EVENT]: keep })
      if (event.isHeld)
        for (const each of made) delete core.unpublished[each.packetId.toString('hex')]
      if (event.isHeld) uploads.wake()
      if (core.closing) event.settle('closed')
      trackSending(result, () => {
        event.isAwaited = true
        return event.outcome
      })
      return result
    })
  }
}

/** @type {(bytes: number, meta: unknown) => number} a `meta` needs a head */
function estimatePackets(bytes, meta) {
  const fragments = Math.ceil((bytes + SEALING_BYTES) / PAYLOAD_BYTES)
  return fragments > 1 || meta ? fragments + 1 : 1
}

/**
 * The peer sends the packets of an event as soon as this returns.
 * @type {Wrapper}
 */
export async function keepOwnEvents(split, type, message, fields) {
  const packets = await split(type, message, fields)
  await fields[KEEP_EVENT]?.(packets)
  return packets
}

/** @type {(outbox: Outbox) => Wrapper} */
export function skipHeldEvents(outbox) {
  return async (mcast, packet, ...rest) => {
    const isHeld = packet.type === PUBLISH && outbox.find(shortenId(packet))?.event.isHeld
    if (!isHeld) await mcast(packet, ...rest)
  }
}

/**
 * Each copy of an event passes here. It must be of the current user, and before its deadline.
 * @type {(core: Core, outbox: Outbox) => Wrapper}
 */
export function releaseEvents(core, outbox) {
  return (send, data, ...rest) => {
    const packet = data[TYPE_AT] === PUBLISH && Packet.decode(data)
    if (!packet) return send(data, ...rest)
    const event = outbox.find(shortenId(packet))?.event
    if (event && !outbox.mayLeave(event)) return
    const cached = core.cache.get(packet.packetId.toString('hex'))
    const heldMs = event?.ageMs ?? (cached ? measureAgeMs(cached, cached.timestamp) : 0)
    const released = countDownTtl(data, packet.ttl, heldMs)
    if (released) send(released, ...rest)
  }
}

/**
 * An event with one hop comes from its sender, unless a comparison of caches has brought it.
 * @type {(outbox: Outbox, core: Core, gossip: Gossip, eviction: Eviction) => Wrapper}
 */
export function carryFreshEvents(outbox, core, gossip, eviction) {
  return (onPublish, packet, port, address, data) => {
    const isFromServer = findAt(core.peers, { address, port })?.indexed
    const isFresh = packet.hops === 0 || (packet.hops === 1 && !gossip.isOld(packet))
    const isNew = !eviction.has(packet)
    const isOfOurRoom = core.encryption.has(packet.subclusterId.toString('base64'))
    if (isFromServer) outbox.stopCarrying(shortenId(packet))
    else if (isFresh && isNew && isOfOurRoom) outbox.carry(data)
    return onPublish(packet, port, address, data)
  }
}
