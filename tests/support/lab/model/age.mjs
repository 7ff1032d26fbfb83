/** Fills the caches with the events of earlier hours, which would take too long to play. */

import { createHash } from 'node:crypto'
import { Packet, PacketPublish } from '../../../reference/load.mjs'
import { ask } from './pipe.mjs'
import { randomId, uniform } from './standins.mjs'

const HOUR_S = 3600
const MESSAGE_BYTES = 200 // as in a sealed event of member.mjs

const hash = bytes => createHash('sha256').update(bytes).digest()
const NAME = hash('aged')

function makePacket(ids) {
  const message = Buffer.alloc(MESSAGE_BYTES)
  message.write(randomId(), 'hex')
  const packetId = hash(message)
  const fields = { type: PacketPublish.type, packetId, message, hops: 2, usr1: NAME }
  return Packet.from({ ...ids, ...fields })
}

/** Each member has published at the population's pace. The servers must be nodes. */
export async function age(clock, { aged_hours, every_s, turns_per_publish }, members) {
  const everyS = every_s * turns_per_publish
  const events = []
  for (const { roomIds, host } of members) {
    for (const [room, ids] of roomIds) {
      for (let ageS = uniform(1, everyS); ageS < aged_hours * HOUR_S; ageS += everyS) {
        const packet = makePacket(ids)
        events.push({ room, ageS: Math.floor(ageS), address: host.address, packet })
      }
    }
  }
  events.sort((a, b) => b.ageS - a.ageS)
  for (const member of members) member.remember(events.filter(e => member.roomIds.has(e.room)))

  const packets = []
  for (const { ageS, address, packet } of events.filter(e => 1000 * e.ageS < Packet.ttl)) {
    packets.push([ageS, address, (await Packet.encode(packet)).toString('hex')])
  }
  ask('age', packets, Math.ceil(clock.ms * 1000), clock.wallMs)
}
