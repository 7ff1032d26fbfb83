/** Reads a ticket of `srpnode send`, and finds its host. See docs/internals/transfer-protocol.md. */

import { blake2b } from '@noble/hashes/blake2.js'
import { network } from 'srpnode'
import { crc32 } from './zip.js'

const BASE32 = 'abcdefghijklmnopqrstuvwxyz234567'
const [VERSION, RECEIVE, NODES, TOKEN] = [2, 1, 1, 2]
const [SECRET_AT, FINGERPRINT_AT, FIELDS_AT, FIELD_HEAD, CRC_BYTES] = [2, 18, 34, 3, 4]
const [SIDE_ROOMS, SIDE_ROOM_MS, POLL_MS] = [12, 2000, 100]
const SERVER = 'srpnode files 2'

/** @type {(purpose: string, key: Uint8Array, dkLen?: number) => Uint8Array} */
const derive = (purpose, key, dkLen = 32) => {
  const personalization = new TextEncoder().encode('srpnode ticket\0\0')
  return blake2b(new TextEncoder().encode(purpose), { key, dkLen, personalization })
}

/** @param {string} text */
export function readTicket(text) {
  const digits = /^srp([a-z2-7]+)$/.exec(text.toLowerCase())?.[1] ?? ''
  const bits = [...digits].map(digit => BASE32.indexOf(digit).toString(2).padStart(5, '0'))
  const bytes = Uint8Array.from(bits.join('').match(/.{8}/g) ?? [], byte => parseInt(byte, 2))
  const [view, end] = [new DataView(bytes.buffer), bytes.length - CRC_BYTES]
  if (end < FIELDS_AT || view.getUint32(end) !== crc32(bytes.subarray(0, end))) {
    throw new Error('The link is truncated or mistyped: copy all of it again.')
  }
  if (bytes[0] !== VERSION || bytes[1] !== RECEIVE) {
    throw new Error('This page cannot use the ticket: pass it to the srpnode command.')
  }
  const fields = new Map()
  for (let at = FIELDS_AT; at < end; at += FIELD_HEAD + view.getUint16(at + 1)) {
    const value = bytes.subarray(at + FIELD_HEAD).subarray(0, view.getUint16(at + 1))
    fields.set(bytes[at], new TextDecoder().decode(value))
  }
  return {
    secret: bytes.slice(SECRET_AT, FINGERPRINT_AT),
    fingerprint: bytes.slice(FINGERPRINT_AT, FIELDS_AT),
    token: fields.get(TOKEN) || undefined,
    urls: (fields.get(NODES) ?? '').split(',').filter(node => node.includes('://'))
  }
}

/**
 * Joins the ticket's room. Returns it, and a function that opens a byte stream to the host.
 * @param {ReturnType<typeof readTicket>} ticket
 */
export async function join({ secret, fingerprint, urls, token }) {
  const clusterId = derive('cluster', secret)
  const net = await network({ clusterId, peers: urls, token, metered: true, direct: false })
  const enter = purpose => net.subcluster({ sharedKey: derive(purpose, secret) })
  const rooms = [await enter('room')]
  const isHost = ({ reliable, publicKey }) =>
    reliable && `${derive('fingerprint', publicKey, fingerprint.length)}` === `${fingerprint}`
  let offline = 'The node does not respond.'
  net.on('#offline', error => (offline = error.message))
  let refusal = null
  net.on('#error', error => (refusal = error)).on('#ready', () => (refusal = null))

  const dial = async (/** @type {number} */ timeoutMs) => {
    for (const startMs = Date.now(); Date.now() < startMs + timeoutMs;) {
      if (refusal) throw refusal
      const host = rooms.flatMap(room => [...room.peers.values()]).findLast(isHost)
      const connection = await host?.openConnection(SERVER).catch(() => null)
      if (connection) return connection
      if (Date.now() > startMs + SIDE_ROOM_MS) {
        rooms[1] ??= await enter(`room ${Math.floor(Math.random() * SIDE_ROOMS)}`)
      }
      await new Promise(resolve => setTimeout(resolve, POLL_MS))
    }
    const absent = 'The sender does not respond: check that `srpnode send` is still running.'
    throw new Error(net.online ? absent : offline)
  }
  return { room: rooms[0], dial }
}
