// Encodes the polls of a room's members, and decodes the rosters. core/meeting/roster.pxd has the
// format.

import { Buffer } from 'socket:buffer'
import { Packet } from 'socket:network'
import { SYNC } from '../base/base.js'

export const POLL_TOKEN_BYTES = 4
export const ROOMS_PER_POLL = 31
export const IDS_PER_LOOKUP = 10
const POLL_LABEL = 20 // in `usr1`
const ROSTERS_LABEL = 21
const SHORT_PEER_ID_BYTES = 3
const RECORD_BYTES = 6
const TOO_LARGE = 254 // in place of the number of members
const NO_MEMBER = 255
const HARD_NAT = 0x80

/** @type {(peerId: string) => string} how a roster names the peer */
export function shortenPeerId(peerId) {
  return peerId.slice(0, 2 * SHORT_PEER_ID_BYTES).toLowerCase()
}

/** @type {(rooms: RoomIds[], token: string, cookie: number) => Promise<Uint8Array>} of one cluster */
export function encodePoll(rooms, token, cookie) {
  const head = Buffer.from(token + cookie.toString(16).padStart(8, '0'), 'hex')
  const message = Buffer.concat([head, ...rooms.map(each => Buffer.from(each.subclusterId))])
  const label = [POLL_LABEL] // an unset packet ID would become a hash of 32 bytes
  const { clusterId } = rooms[0]
  return Packet.encode(new Packet({ type: SYNC, clusterId, packetId: label, usr1: label, message }))
}

/** @type {(join: Decoded, shortIds: string[]) => Promise<Uint8Array>} for these members only */
export function encodeLookup(join, shortIds) {
  const digits = shortIds.join('').padEnd(2 * SHORT_PEER_ID_BYTES * IDS_PER_LOOKUP, shortIds[0])
  return Packet.encode({ ...join, hops: 1, usr4: Buffer.from(digits, 'hex') })
}

/** @type {(sync: Decoded) => boolean} */
export function isRosters({ usr1 }) {
  return usr1.length === 1 && usr1[0] === ROSTERS_LABEL
}

/** @type {(sync: Decoded) => {token: string, rosters: Map<number, Roster>}} by position in the poll */
export function decodeRosters({ message }) {
  const readShortId = at => message.toString('hex', at, at + SHORT_PEER_ID_BYTES)
  const links = new Set()
  const rosters = new Map()
  let at = POLL_TOKEN_BYTES + 1
  for (let left = message[POLL_TOKEN_BYTES]; left > 0; left--, at += SHORT_PEER_ID_BYTES) {
    links.add(readShortId(at))
  }
  while (at + RECORD_BYTES <= message.length) {
    const count = message[at + 1]
    const members = new Map()
    const digest = message.toString('hex', at + 2, at + RECORD_BYTES)
    const [isJoined, isWhole] = [count !== NO_MEMBER, count < TOO_LARGE]
    rosters.set(message[at], { isJoined, isWhole, digest, members, links })
    at += RECORD_BYTES
    for (let left = isWhole ? count : 0; left > 0; left--, at += SHORT_PEER_ID_BYTES + 1) {
      const state = message[at + SHORT_PEER_ID_BYTES]
      members.set(readShortId(at), { silentS: state & ~HARD_NAT, isHard: state >= HARD_NAT })
    }
  }
  return { token: message.toString('hex', 0, POLL_TOKEN_BYTES), rosters }
}
